//! A machine that is a node of a cluster that was started elsewhere: what it remembers of that cluster, and its process.

use std::path::PathBuf;

use anyhow::{Context, Result, bail};
use base::Tasks;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::access::{Access, Part};
use crate::layout::Layout;
use crate::node::{self, Networking, Node};
use crate::options::NodeOptions;
use crate::{daemon, servers, signals, versions};

/// What a node that joined was started with, so that it starts again without asking anybody.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Member {
    pub options: NodeOptions,
    /// The API server's URL.
    pub endpoint: String,
    /// The one that was typed, where that is another.
    pub typed: String,
    pub networking: Networking,
}

impl Member {
    pub fn write(&self) -> Result<()> {
        Ok(crate::layout::write(&self.options.layout().member_file(), &serde_json::to_vec_pretty(self)?)?)
    }
}

/// Whether the node's certificate has ended, as it does on a machine that was off for months. It cannot ask for another one with that.
pub fn has_lapsed(layout: &Layout, now: jiff::Timestamp) -> bool {
    let pem = pki::files::read(&layout.kubelet().join("pki/kubelet-client-current.pem")).ok().flatten();
    pem.and_then(|pem| pki::Certificate::from_pem(&pem).ok()).is_some_and(|own| own.not_after < now)
}

/// Runs the node until it is told to stop or a part of it fails.
pub async fn run(member: Member) -> Result<()> {
    let tasks = Tasks::new();
    let pid_file = member.options.layout().pid_file();
    // Before all else: whoever ends a node that is still starting must find it.
    daemon::write_pid(&pid_file, std::process::id())?;
    let started = start(&member, &tasks).await;
    let failed = if started.is_ok() { signals::end_or_failure(&tasks).await } else { false };
    tasks.stop();
    tasks.join().await;
    versions::leave_copy(&member.options.layout());
    daemon::remove_pid(&pid_file);
    started?;
    if failed {
        bail!("a component failed: see the log above");
    }
    Ok(())
}

async fn start(member: &Member, tasks: &Tasks) -> Result<()> {
    let options = &member.options;
    let layout = options.layout();
    let name = options.name();
    let addresses = member.networking.addresses(options.node_ip.as_ref())?;
    // The runtime starts while the node asks for its credentials.
    let runtime = tokio::spawn(node::ensure_runtime(options.clone()));
    let common = node::kubelet_options(options, &name, &addresses, &member.networking)?;
    let kubelet = kubelet::Options {
        kubeconfig: Some(layout.kubelet_conf()),
        bootstrap_kubeconfig: Some(layout.bootstrap_conf()),
        cert_dir: Some(layout.kubelet().join("pki")),
        given: common.given.clone().with(&json!({"rotateCertificates": true, "serverTLSBootstrap": true}))?,
        node_labels: vec![node::dns_label()],
        ..common
    };
    kubelet::bootstrap::ensure(&kubelet)
        .await
        .context("this node cannot get its credentials. Join again with a new token (on the cluster's machine: oxikube token)")?;
    forget_token(&layout)?;
    let access = network_access(layout.kubelet_conf()).await?;
    servers::follow(access.client(Part::Network, &name), member.endpoint.clone(), layout.clone(), tasks);
    let config = client::config(&layout.kubelet_conf()).await?;
    tasks.spawn_critical("a ready api server", client::servers::tend(config));
    let network_folder = runtime.await.context("starting the container runtime")??;
    let node = Node { options, tasks, name, addresses, networking: member.networking.clone(), access, nodes: None };
    node.start(network_folder, kubelet).await
}

/// With the node's own certificate, also after it was renewed.
async fn network_access(kubeconfig: PathBuf) -> Result<Access> {
    let client = client::from_kubeconfig(&kubeconfig, "kubelet", None).await?;
    Ok(Access::Network { client: kubelet::renewal::follow(client, kubeconfig).await })
}

/// The node has its own credentials; the token is a password of the cluster.
fn forget_token(layout: &Layout) -> Result<()> {
    let path = layout.bootstrap_conf();
    match std::fs::remove_file(&path) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(error).with_context(|| format!("removing {}", path.display())),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_that_has_ended() {
        let folder = tempfile::tempdir().unwrap();
        let (layout, now) = (Layout { data: folder.path().into(), run: PathBuf::new(), config: PathBuf::new() }, base::clock::now());
        assert!(!has_lapsed(&layout, now), "it has none yet");
        let (pem, key) = pki::authority::self_signed(&pki::Leaf::client("system:node:a", None), 1, now).unwrap();
        crate::layout::write(&folder.path().join("kubelet/pki/kubelet-client-current.pem"), (pem + &key.to_pem()).as_bytes()).unwrap();
        assert!(!has_lapsed(&layout, now) && has_lapsed(&layout, now + jiff::SignedDuration::from_hours(25)));
    }
}

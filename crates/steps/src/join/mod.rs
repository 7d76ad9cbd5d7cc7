//! Joining an existing cluster, as a worker or as a control plane.

pub mod certificates;
pub mod control_plane;
pub mod discovery;
pub mod rejoin;
pub mod worker;

use anyhow::{Context, Result, anyhow, ensure};
use node_state::Installation;
use node_state::config::{self, Config, Scope, Shape};
use node_state::identity::Joined;
use serde_json::json;

use self::discovery::Found;

/// Discovers and verifies the cluster at `url`, and gives `node` its identity and settings. Writes nothing.
pub async fn prepare(node: &mut Installation, url: &str) -> Result<Found, Vec<anyhow::Error>> {
    let (mut problems, kubeconfig) = (Vec::new(), node.layout.kubelet_conf());
    let was_node = node.layout.identity_file().exists();
    let was_member = was_node && node.is_control_plane();
    if kubeconfig.exists() && !was_node && !node.layout.entering_file().exists() {
        let path = kubeconfig.display();
        problems
            .push(anyhow!("{path} exists, so this host is a node of another cluster. Run `kubeadm reset`, or choose another --config-dir"));
    }
    if node.config.control_plane != node.config.certificate_key.is_some() {
        let flag = if node.is_witness() { "--witness" } else { "--control-plane" };
        problems.push(anyhow!("{flag} and --certificate-key must be set together; `oxikube token {flag}` prints the whole command"));
    }
    discovery::wait_for_restart(&node.config, url).await;
    match discovery::discover(&node.config, url, (!was_member).then_some(node.name())).await {
        Ok(found) => {
            if was_member {
                problems.extend(rejoin::check_name(node, &found).await.err());
            }
            problems.extend(inherit(node, &found, url).err());
            if problems.is_empty() { Ok(found) } else { Err(problems) }
        }
        Err(more) => Err(problems.into_iter().chain(more).collect()),
    }
}

fn inherit(node: &mut Installation, found: &Found, url: &str) -> Result<()> {
    if let Some(expected) = &node.config.cluster_id {
        ensure!(
            found.settings.id.as_ref() == Some(expected),
            "--cluster-id {expected}: the API server at {url} belongs to another cluster"
        );
    }
    let mut sources = config::Sources { inherited: found.settings.values.clone(), ..node.sources.clone() };
    sources.record_release(found.settings.release.clone().context("this binary cannot serve the cluster's version")?);
    if node.is_control_plane() {
        ensure!(
            found.settings.id.is_some(),
            "a control plane of this cluster runs an older oxikube, which cannot share its settings and encryption keys. Upgrade it first"
        );
        // The Service `kubernetes` has one port for all API servers.
        sources.inherited.set("apiserver-bind-port", json!(found.endpoint.parse::<http::Uri>()?.port_u16().unwrap_or(443)));
    }
    let cluster = Config::from_values(&sources.inherited)?;
    *node = node.with_sources(sources)?;
    // Lists and switches are compared with the shared settings later, item by item.
    let is_fixed = |name: &String| {
        config::key(name).is_some_and(|key| key.scope == Scope::Cluster && matches!(key.shape, Shape::Text | Shape::Number))
    };
    let differing: Vec<String> = node.config.changed_from(&cluster).into_iter().filter(is_fixed).collect();
    ensure!(
        differing.is_empty(),
        "these settings differ from the cluster's: {}. Leave them out to use the cluster's",
        differing.join(", ")
    );
    node.identity.cluster_id = found.settings.id.clone();
    node.identity.joined = Some(Joined { endpoint: found.endpoint.clone(), server: url.to_owned(), members: Vec::new() });
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_control_plane_waits_for_an_api_server_that_is_restarting() {
        let (directory, listener) = (tempfile::tempdir().unwrap(), tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap());
        let (mut node, url) = (Installation::example(directory.path(), ""), format!("https://{}", listener.local_addr().unwrap()));
        (node.config.control_plane, node.config.token) = (true, Some("abcdef.0123456789abcdef".into()));
        let hangs_up = async {
            for _ in 0..4 {
                drop(listener.accept().await);
            }
        };
        tokio::select! {
            () = hangs_up => {}
            result = prepare(&mut node, &url) => panic!("it gave up: {:?}", result.err()),
        }
    }
}

//! The steps that connect a worker to its cluster: for the first time, at a new address, or with a new certificate.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use api::core::v1::Node;
use client::Api;
use node_state::config::Config;
use node_state::epoch::Record;
use node_state::{Installation, layout, servers};

use super::discovery::Found;
use super::{certificates, rejoin};
use crate::probe;

/// Covers the default `node-monitor-grace-period` after the control plane's start.
const NOT_READY_TIMEOUT: Duration = Duration::from_secs(120);
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(15);

/// The daemon exchanges the token for a certificate, and then deletes it.
pub fn join(node: &Installation, found: &Found) -> Result<()> {
    node.layout.claim()?;
    // A clone has the original's.
    layout::remove(&node.layout.kubelet_conf())?;
    Record::new(node, found.epoch.clone()).write(node)?;
    pki::files::write(&node.layout.pki().join("ca.crt"), found.ca_pem.as_bytes(), pki::files::CERTIFICATE_MODE)?;
    found.credentials.write(&node.layout.bootstrap_conf())?;
    remember_server(node)
}

fn remember_server(node: &Installation) -> Result<()> {
    let joined = node.identity.joined.as_ref().context("the node has not joined")?;
    servers::remember(&node.layout, &joined.endpoint, &[joined.server.trim_start_matches("https://").to_owned()]);
    Ok(())
}

/// Discovers the cluster at `url`, which must be the node's own: the same ID, or where there is none, the same CA. A rotation or a
/// restore changes the CA, and the join command authenticates the new one.
async fn own_cluster(node: &Installation, request: &Config, url: &str) -> Result<Found> {
    let found = rejoin::discover(node, request, url).await?;
    let trusted = pki::certificate::bundle_from_pem(&pki::files::read_required(&node.layout.pki().join("ca.crt"))?)?;
    let has_our_ca = pki::certificate::bundle_from_pem(&found.ca_pem)?.iter().any(|ca| trusted.contains(ca));
    if !node.identity.cluster_id.as_ref().zip(found.settings.id.as_ref()).map_or(has_our_ca, |(own, other)| own == other) {
        bail!(
            "this host is a node of the cluster at {}, and {url} is another cluster. To move it, run `oxikube leave` first",
            node.endpoint()?
        );
    }
    rejoin::check_epoch(node, &found, url)?;
    Ok(found)
}

pub async fn relocate(node: &mut Installation, request: &Config, url: &str) -> Result<()> {
    let Found { endpoint, .. } = own_cluster(node, request, url).await?;
    let joined = node.identity.joined.get_or_insert_default();
    if endpoint != joined.endpoint {
        say!("The cluster has moved from {} to {endpoint}.", joined.endpoint);
    }
    (joined.endpoint, joined.server) = (endpoint, url.to_owned());
    remember_server(node)
}

/// Adopts the cluster's CA and epoch. The next start requests the certificates that the node lacks, with the token.
pub async fn renew_credentials(node: &Installation, request: &Config, url: &str) -> Result<()> {
    let found = own_cluster(node, request, url).await?;
    if certificates::usable_client(node, &found.ca_pem).is_none() {
        say!("This node's certificate has expired, is not valid yet or is from another CA; requesting a new one with the token.");
        wait_until_not_ready(node.name(), &found).await?;
    }
    found.credentials.write(&node.layout.bootstrap_conf())?;
    certificates::trust(node, &found.ca_pem)?;
    servers::remember(&node.layout, &node.endpoint()?, client::servers::authority(url).as_slice());
    Record::update(node, |record| (record.epoch, record.notice) = (found.epoch, None))
}

/// A token gets no certificate for a Ready node, and a restored Node is Ready until its heartbeats are missed.
async fn wait_until_not_ready(name: &str, found: &Found) -> Result<()> {
    let (nodes, started) = (Api::<Node>::all(kubeadm::discovery::connect(&found.credentials).await?), base::clock::monotonic());
    let mut progress = Some("Waiting up to a minute until the cluster notices that this node is disconnected.");
    while nodes.get_opt(name).await?.is_some_and(|node| probe::ready_since(&node).is_ok()) {
        ensure!(
            started.elapsed() < NOT_READY_TIMEOUT,
            "node {name} is still Ready. Check this host's clock, and that no other host runs the node"
        );
        if let Some(text) = progress.take() {
            say!("{text}");
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    Ok(())
}

/// The daemon's report says that a worker was ready once, which may have been before a restore or a rotation.
pub async fn confirm_connected(node: &Installation) -> Result<()> {
    let started = base::clock::monotonic();
    while !node.is_control_plane() {
        // The daemon may be moving to a new epoch.
        node.register_servers();
        match async { super::discovery::settings(&probe::connect(&node.kubeconfig()).await?).await }.await {
            Ok(_) => break,
            Err(error) if started.elapsed() > RECONNECT_TIMEOUT => bail!(
                "this node is running, but is not connected to its cluster: {}. If the cluster was restored or its CA has changed, run a new \
                 command from `oxikube token` here",
                probe::explain(&error)
            ),
            Err(_) => tokio::time::sleep(Duration::from_millis(500)).await,
        }
    }
    Ok(())
}

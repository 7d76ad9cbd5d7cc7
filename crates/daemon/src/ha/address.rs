//! Registers a member's new address with the other members, which cannot reach it until then.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Result, ensure};
use node_state::Installation;
use node_state::report::Check;
use steps::{etcd_config, probe};
use store::Engine;
use tracing::instrument::WithSubscriber;
use tracing::subscriber::NoSubscriber;

use crate::supervisor::Supervisor;

const CHECK: &str = "etcd address";
const INTERVAL: Duration = Duration::from_secs(1);

/// Returns when this member has a leader, and is listed at its current address. The plan of the start has ruled out a cloned disk.
pub async fn announce(node: Installation, engine: Engine, supervisor: Supervisor) {
    let (Some(status), Ok(address), true) = (engine.raft_status(), node.address(), node.identity.initialized) else { return };
    let (id, url) = (status.member_id, etcd_config::url(address, node.config.etcd_peer_port));
    loop {
        tokio::time::sleep(INTERVAL).await;
        let has_moved = engine.members().iter().any(|member| member.id == id && other_address(&member.peer_urls, &url).is_some());
        // After a move that was undone, only the other members' list may be wrong.
        if !has_moved && engine.raft_status().is_some_and(|status| status.leader != 0) {
            return supervisor.publish(CHECK, Vec::new());
        }
        // At a cold start the others are down too, and the client library logs each failure as an error.
        let updated = update(&node, &engine, id, &url).with_subscriber(NoSubscriber::new()).await;
        if let (Err(error), true) = (updated, has_moved) {
            let text = format!("cannot register {url} with the other members, which need quorum: {}", probe::explain(&error));
            tracing::warn!("{text}");
            supervisor.publish(CHECK, vec![Check::warning(CHECK, text)]);
        }
    }
}

/// Several URLs, or a DNS name, were set by the operator and stay.
fn other_address(registered: &[String], url: &str) -> Option<SocketAddr> {
    match registered {
        [only] if only != url => client::servers::authority(only)?.parse().ok(),
        _ => None,
    }
}

async fn update(node: &Installation, engine: &Engine, id: u64, url: &str) -> Result<()> {
    let others = engine.members().into_iter().filter(|member| member.id != id && !member.is_learner);
    let mut urls: Vec<String> = others.flat_map(|member| member.client_urls).collect();
    if urls.is_empty() {
        urls.push(etcd_config::url(node.address()?, node.config.etcd_client_port));
    }
    let etcd = kubeadm::members::among(&node.layout.pki(), &urls).await?;
    let Some(registered) = other_address(&etcd.peer_urls(id).await?, url) else { return Ok(()) };
    let is_in_use = matches!(tokio::time::timeout(INTERVAL, tokio::net::TcpStream::connect(registered)).await, Ok(Ok(_)));
    ensure!(!is_in_use, "this member is registered at {registered}, where another host responds");
    etcd.update(id, url).await
}

//! Follows a change of the node's address.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use base::address::outward;
use host::{LinuxNet, Net};

use node_state::Installation;

use crate::supervisor::{Exit, Supervisor};

const INTERVAL: Duration = Duration::from_secs(2);

/// Restarts the daemon when one of its addresses has left the host and there is another.
pub fn follow(node: &Installation, supervisor: &Supervisor) -> Result<()> {
    if node.config.node_ip.is_some() {
        return Ok(());
    }
    let addresses = node.addresses()?;
    let current = node_state::node_address::pin(addresses);
    let (node, net, handle) = (Arc::new(node.clone()), Arc::new(LinuxNet::here()?), supervisor.clone());
    supervisor.keep("node-address", move || watch(node.clone(), current, net.clone(), handle.clone()));
    Ok(())
}

async fn watch(node: Arc<Installation>, current: &[IpAddr], net: Arc<LinuxNet>, supervisor: Supervisor) {
    let has_default_route = || outward(current[0].is_ipv6()).is_some();
    let (had_default_route, mut previous) = (has_default_route(), None);
    loop {
        tokio::time::sleep(INTERVAL).await;
        let Ok(present) = net.addresses() else { continue };
        let is_lost = current.iter().any(|ip| !present.iter().any(|address| address.net.addr() == *ip));
        // While the uplink is merely down, another interface's address is no replacement.
        let may_move = is_lost && (!had_default_route || has_default_route());
        let detected = if may_move { node.networking().addresses(None).ok() } else { None };
        // Seen twice, because DHCP clients configure addresses and routes in several steps.
        let is_stable = std::mem::replace(&mut previous, detected.clone()) == detected;
        let Some(new) = detected.filter(|new| is_stable && new != current) else { continue };
        supervisor.exit(Exit::Restart(format!("the node's address changed from {current:?} to {new:?}")));
    }
}

//! The request that converts a standalone datastore for high availability, and whether it can be granted.

use std::net::TcpListener;

use anyhow::Result;
use node_state::{Installation, layout};

use crate::preflight;

/// The ConfigMap in kube-system with which a joining control plane requests the conversion.
pub const REQUEST: &str = "oxikube-control-plane";
/// Its key for the reason of a refusal.
pub const PROBLEM: &str = "problem";

pub fn uses_loopback(node: &Installation) -> bool {
    let foreign: Option<u16> = layout::read_json(&node.layout.foreign_etcd_port_file()).ok().flatten();
    !node.is_etcd_member() && foreign != Some(node.config.etcd_client_port)
}

/// Whether nothing but this node's own loopback listener occupies `port`.
pub fn owns_port(node: &Installation, port: u16) -> bool {
    port == node.config.etcd_client_port && uses_loopback(node) && node.address().is_ok_and(|ip| TcpListener::bind((ip, port)).is_ok())
}

/// Whether another control plane could join this one.
pub fn check(node: &Installation) -> Result<()> {
    if node.is_etcd_member() {
        return Ok(());
    }
    let ports = preflight::etcd_ports(&node.config).into_iter();
    ports.filter(|(port, _)| !owns_port(node, *port)).try_for_each(|(port, flag)| preflight::port_free_now(port, flag))
}

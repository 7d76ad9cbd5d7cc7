//! The request that converts a standalone datastore for high availability, and whether it can be granted.

use anyhow::Result;
use node_state::Installation;

use crate::preflight;

/// The ConfigMap in kube-system with which a joining control plane requests the conversion.
pub const REQUEST: &str = "oxikube-control-plane";
/// Its key for the reason of a refusal.
pub const PROBLEM: &str = "problem";

/// Whether another control plane could join this one.
pub fn check(node: &Installation) -> Result<()> {
    if node.is_etcd_member() {
        return Ok(());
    }
    let ports = preflight::etcd_ports(&node.config).into_iter();
    ports.filter(|(port, _)| !preflight::owns_port(node, *port)).try_for_each(|(port, flag)| preflight::port_free_now(port, flag))
}

//! What the controller needs to know about Nodes: which of them serve, and which addresses are theirs. Pure.

use std::net::IpAddr;

use api::core::v1::Node;
use ipnet::IpNet;

/// Set by a node that runs with `--ingress`.
pub const ENABLED_LABEL: &str = "oxikube.io/ingress";
/// Set by an administrator to let a worker read certificates. NodeRestriction keeps nodes from setting it.
pub const APPROVAL_LABEL: &str = "node-role.kubernetes.io/ingress";
const CONTROL_PLANE_LABEL: &str = "node-role.kubernetes.io/control-plane";

#[derive(PartialEq)]
pub struct NodeFacts {
    pub is_control_plane: bool,
    pub is_approved: bool,
    /// For the status of Ingresses and Gateways; empty unless it serves them and is Ready.
    pub published: Vec<IpAddr>,
    /// Including those of its pod bridge and overlay device.
    pub addresses: Vec<IpAddr>,
    pub bridge: Vec<IpAddr>,
}

impl NodeFacts {
    pub fn of(node: &Node) -> Self {
        let has = |label| node.metadata.labels.as_ref().is_some_and(|labels| labels.contains_key(label));
        let (is_control_plane, is_approved) = (has(CONTROL_PLANE_LABEL), has(APPROVAL_LABEL));
        let mut conditions = node.status.iter().flat_map(|status| status.conditions.iter().flatten());
        let is_ready = conditions.any(|condition| condition.type_ == "Ready" && condition.status == "True");
        let serves = is_ready && has(ENABLED_LABEL) && (is_control_plane || is_approved);
        let listed = || node.status.iter().flat_map(|status| status.addresses.iter().flatten());
        let cidrs = node.spec.iter().flat_map(|spec| spec.pod_cidrs.iter().flatten()).filter_map(|cidr| cidr.parse::<IpNet>().ok());
        let bridge: Vec<IpAddr> = cidrs.clone().filter_map(|cidr| cidr.hosts().find(|host| *host != cidr.network())).collect();
        let devices = cidrs.map(|cidr| cidr.network()).chain(bridge.clone());
        Self {
            is_control_plane,
            is_approved,
            published: listed()
                .filter(|entry| serves && entry.type_ == "InternalIP")
                .filter_map(|entry| entry.address.parse().ok())
                .collect(),
            addresses: listed().filter_map(|entry| entry.address.parse().ok()).chain(devices).collect(),
            bridge,
        }
    }
}

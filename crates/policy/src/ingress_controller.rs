//! Lets ingress rules that admit ingress-nginx's pods admit the built-in ingress controller, which runs on the host network.
//!
//! The controller connects from the address of its node's pod bridge, which no other traffic to another node has. Egress rules never
//! match that address, because it leads to every port of the node.

use std::net::IpAddr;
use std::sync::LazyLock;

use api::core::v1::Node;
use ipnet::IpNet;

use crate::model::{Labels, Pod, Selection};

pub const NAMESPACE: &str = "ingress-nginx";
/// Set by a node that runs with `--ingress`.
pub const ENABLED_LABEL: &str = "oxikube.io/ingress";
/// A worker cannot give itself either of these.
const APPROVALS: [&str; 2] = ["node-role.kubernetes.io/control-plane", "node-role.kubernetes.io/ingress"];

/// The labels from ingress-nginx's manifests and from `helm install --create-namespace`.
static DEFAULTS: LazyLock<(Labels, Pod)> = LazyLock::new(|| {
    let named = |keys: &[&str]| -> Labels {
        keys.iter().chain(&["app.kubernetes.io/name", "app.kubernetes.io/instance"]).map(|key| ((*key).into(), NAMESPACE.into())).collect()
    };
    let mut labels = named(&["app.kubernetes.io/part-of"]);
    labels.insert("app.kubernetes.io/component".into(), "controller".into());
    (named(&["kubernetes.io/metadata.name", "name"]), Pod { labels, ..Pod::default() })
});

/// `namespace`: the labels of [`NAMESPACE`], if it exists.
pub fn is_selected(selection: &Selection, namespace: Option<&Labels>) -> bool {
    selection.holds(NAMESPACE, namespace.or(Some(&DEFAULTS.0)), &DEFAULTS.1)
}

/// For a node with [`ENABLED_LABEL`].
pub fn addresses(node: &Node) -> Vec<IpAddr> {
    let is_approved = node.metadata.labels.iter().any(|labels| APPROVALS.iter().any(|key| labels.contains_key(*key)));
    let cidrs = node.spec.iter().filter(|_| is_approved).flat_map(|spec| spec.pod_cidrs.iter().flatten());
    cidrs.filter_map(|cidr| cidr.parse::<IpNet>().ok()).filter_map(|cidr| cidr.hosts().find(|host| *host != cidr.network())).collect()
}

//! What a worker may read to serve Ingresses, once an administrator has labelled it. It writes nothing.

use api::core::v1::{ConfigMap, Node};

use crate::Objects;
use crate::auth::Attributes;

/// NodeRestriction keeps a node from setting this label.
const APPROVAL_LABEL: &str = "node-role.kubernetes.io/ingress";
/// The ingress controller of a control plane lists here what Ingresses and Gateways refer to: one name per line, under `RESOURCE.NAMESPACE`.
const REFERENCES: &str = "oxikube-ingress-references";
/// Needed before the controller can compute any references.
const SETTINGS: [&str; 2] = ["oxikube-ingress-hosts", "ingress-nginx-controller"];

pub fn allows(objects: &Objects, node: &str, request: &Attributes<'_>) -> bool {
    let is_approved = || objects.labels::<Node>(None, node, APPROVAL_LABEL).is_some_and(|labels| labels.contains_key(APPROVAL_LABEL));
    match (request.group, request.resource) {
        _ if !matches!(request.verb, "get" | "list" | "watch") => false,
        ("networking.k8s.io", "ingresses" | "ingressclasses") | ("gateway.networking.k8s.io", _) => is_approved(),
        ("", "configmaps") if request.namespace == "kube-system" && SETTINGS.contains(&request.name) => is_approved(),
        ("", "configmaps" | "secrets") => !request.name.is_empty() && is_approved() && is_referenced(objects, request),
        _ => false,
    }
}

fn is_referenced(objects: &Objects, request: &Attributes<'_>) -> bool {
    let index = objects.get::<ConfigMap>(Some("kube-system"), REFERENCES);
    let names = index.as_ref().and_then(|index| index.data.as_ref()?.get(&format!("{}.{}", request.resource, request.namespace)));
    names.is_some_and(|names| names.lines().any(|name| name == request.name))
}

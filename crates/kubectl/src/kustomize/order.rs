//! The order in which the objects of a kustomization are printed and created: what others need comes first.

use super::fields::SortOptions;
use super::resource::Resource;

const FIRST: &[&str] = &[
    "Namespace",
    "ResourceQuota",
    "StorageClass",
    "CustomResourceDefinition",
    "ServiceAccount",
    "PodSecurityPolicy",
    "Role",
    "ClusterRole",
    "RoleBinding",
    "ClusterRoleBinding",
    "ConfigMap",
    "Secret",
    "Endpoints",
    "Service",
    "LimitRange",
    "PriorityClass",
    "PersistentVolume",
    "PersistentVolumeClaim",
    "Deployment",
    "StatefulSet",
    "CronJob",
    "PodDisruptionBudget",
];
const LAST: &[&str] = &["MutatingWebhookConfiguration", "ValidatingWebhookConfiguration"];

pub fn sort(resources: &mut [Resource], options: &SortOptions) {
    if options.order == "fifo" {
        return;
    }
    let own = &options.legacy_sort_options;
    let is_own = !own.order_first.is_empty() || !own.order_last.is_empty();
    let first: Vec<&str> = if is_own { own.order_first.iter().map(String::as_str).collect() } else { FIRST.to_vec() };
    let last: Vec<&str> = if is_own { own.order_last.iter().map(String::as_str).collect() } else { LAST.to_vec() };
    let place = |kind: &str| {
        let early = first.iter().position(|known| *known == kind);
        let late = last.iter().position(|known| *known == kind);
        early.unwrap_or_else(|| late.map_or(first.len(), |at| first.len() + 1 + at))
    };
    let or = |text: &str, none: &str| if text.is_empty() { none.to_owned() } else { text.to_owned() };
    resources.sort_by_cached_key(|resource| {
        let version = resource.text("apiVersion").rsplit('/').next().unwrap_or_default().to_owned();
        let kind = format!("{}_{version}_{}", or(resource.group(), "~G"), resource.kind());
        (place(resource.kind()), kind, format!("{}|{}", or(resource.namespace(), "~X"), resource.name()))
    });
}

//! The order in which the objects of a kustomization are printed and created: what others need comes first.

use super::fields::{Order, SortOptions};
use super::resource::{Gvk, Resource, or};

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
    if options.order == Order::Fifo {
        return;
    }
    resources.sort_by_cached_key(|resource| {
        let id = resource.id();
        let custom = options.legacy_sort_options.as_ref().map(|custom| rank_in(id.gvk, &custom.order_first, &custom.order_last));
        (custom.unwrap_or_else(|| rank(id.gvk)), format!("{}|{}", or(id.namespace, "~X"), id.name))
    });
}

pub fn rank(gvk: Gvk<'_>) -> (usize, String) {
    rank_in(gvk, FIRST, LAST)
}

fn rank_in<T: AsRef<str>>(Gvk { group, version, kind }: Gvk<'_>, first: &[T], last: &[T]) -> (usize, String) {
    let position = |kinds: &[T]| kinds.iter().position(|known| known.as_ref() == kind);
    let rank = position(last).map(|index| first.len() + 1 + index).or(position(first)).unwrap_or(first.len());
    // The core group sorts last, but a real Namespace must precede custom resources of the same kind.
    let group = or(group, if kind == "Namespace" { "!" } else { "~G" });
    (rank, format!("{group}_{}_{}", or(version, "~V"), or(kind, "~K")))
}

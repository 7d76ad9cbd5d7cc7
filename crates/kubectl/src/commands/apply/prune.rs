//! `--prune`: objects that `apply` made once and that no file has any more.

use std::collections::BTreeSet;

use anyhow::{Result, anyhow};
use serde_json::Value;

use crate::changes::logged;
use crate::last_applied;
use crate::resources::{Resource, encoded};
use crate::session::Session;

const NAMESPACED: &[&str] = &[
    "core/v1/ConfigMap",
    "core/v1/Endpoints",
    "core/v1/PersistentVolumeClaim",
    "core/v1/Pod",
    "core/v1/ReplicationController",
    "core/v1/Secret",
    "core/v1/Service",
    "batch/v1/Job",
    "batch/v1/CronJob",
    "networking.k8s.io/v1/Ingress",
    "apps/v1/DaemonSet",
    "apps/v1/Deployment",
    "apps/v1/ReplicaSet",
    "apps/v1/StatefulSet",
];
const CLUSTER_WIDE: &[&str] = &["core/v1/Namespace", "core/v1/PersistentVolume"];

/// The kinds that are looked through: those of `--prune-allowlist`, or else upstream's.
pub async fn kinds(session: &Session, allowed: &[String]) -> Result<Vec<Resource>> {
    if allowed.is_empty() {
        return find(session, NAMESPACED.iter().chain(CLUSTER_WIDE).copied()).await;
    }
    find(session, allowed.iter().map(String::as_str)).await
}

/// Upstream warns where a namespace is given and cluster-wide objects may go all the same.
pub fn warn(session: &Session, allowed: &[String]) {
    if allowed.is_empty() && session.namespace_is_given {
        logged(
            'W',
            "prune.go:71",
            "Deprecated: kubectl apply will no longer prune non-namespaced resources by default when used with the --namespace flag in a future \
             release. To preserve the current behaviour, list the resources you want to target explicitly in the --prune-allowlist flag.",
        );
    }
}

async fn find<'a>(session: &Session, names: impl Iterator<Item = &'a str>) -> Result<Vec<Resource>> {
    let mut kinds = Vec::new();
    for name in names {
        let [group, version, kind] = name.split('/').collect::<Vec<_>>()[..] else {
            return Err(anyhow!("invalid GroupVersionKind format: {name}, please follow <group/version/kind>"));
        };
        let api_version = if matches!(group, "core" | "") { version.to_owned() } else { format!("{group}/{version}") };
        let found = session.resources().await?.of_kind(&api_version, kind);
        kinds.push(found.map_err(|_| anyhow!("no matches for kind {kind:?} in version {api_version:?}"))?.clone());
    }
    Ok(kinds)
}

/// What was applied once, matches the selector and has none of the UIDs.
pub async fn leftovers(
    session: &Session,
    kinds: &[Resource],
    namespaces: &BTreeSet<String>,
    selector: &str,
    applied: &BTreeSet<String>,
) -> Result<Vec<(Resource, Value)>> {
    let mut found = unapplied(session, kinds, namespaces, selector, applied).await?;
    found.retain(|(_, object)| last_applied::text(object).is_some());
    Ok(found)
}

/// The objects that match the selector and have none of the UIDs.
pub async fn unapplied(
    session: &Session,
    kinds: &[Resource],
    namespaces: &BTreeSet<String>,
    selector: &str,
    applied: &BTreeSet<String>,
) -> Result<Vec<(Resource, Value)>> {
    let query = if selector.is_empty() { String::new() } else { format!("?labelSelector={}", encoded(selector)) };
    let in_namespaces =
        namespaces.iter().flat_map(|namespace| kinds.iter().filter(|kind| kind.is_namespaced).map(move |kind| (kind, namespace.as_str())));
    let places: Vec<_> = in_namespaces.chain(kinds.iter().filter(|kind| !kind.is_namespaced).map(|kind| (kind, ""))).collect();
    let mut found = Vec::new();
    for (kind, namespace) in places {
        let mut list = session.get(&format!("{}{query}", kind.path(namespace))).await?;
        for mut object in list["items"].as_array_mut().map(std::mem::take).unwrap_or_default() {
            let is_kept = object["metadata"]["uid"].as_str().is_some_and(|uid| applied.contains(uid));
            if !is_kept {
                object["apiVersion"] = kind.api_version().into();
                object["kind"] = kind.kind.clone().into();
                found.push((kind.clone(), object));
            }
        }
    }
    Ok(found)
}

//! Which pods need fencing before they move, and which may be evicted early. Pure.

use api::core::v1::{Pod, Toleration, Volume};
use client::ResourceExt;

pub const OUT_OF_SERVICE: &str = "node.kubernetes.io/out-of-service";
const UNREACHABLE: &str = "node.kubernetes.io/unreachable";
const NOT_READY: &str = "node.kubernetes.io/not-ready";
const MIRROR: &str = "kubernetes.io/config.mirror";
const DEFAULT_TOLERATION_SECONDS: i64 = 300;

fn controller_kind(pod: &Pod) -> Option<&str> {
    pod.owner_references().iter().find(|owner| owner.controller == Some(true)).map(|owner| owner.kind.as_str())
}

/// The UID that the kubelet uses. A static pod's differs from its mirror's.
pub fn local_uid(pod: &Pod) -> String {
    pod.annotations().get(MIRROR).cloned().or_else(|| pod.uid()).unwrap_or_default()
}

/// Whether a replacement on another node could share its identity or its storage.
pub fn is_stateful(pod: &Pod) -> bool {
    let is_local = |volume: &Volume| {
        let Volume { config_map, downward_api, empty_dir, host_path, image, projected, secret, .. } = volume;
        let is_generated = config_map.is_some() || downward_api.is_some() || projected.is_some() || secret.is_some();
        is_generated || empty_dir.is_some() || host_path.is_some() || image.is_some()
    };
    let has_storage = !pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten()).all(is_local);
    !pod.annotations().contains_key(MIRROR) && (has_storage || controller_kind(pod) == Some("StatefulSet"))
}

/// Whether a controller would replace it elsewhere, and its author has not chosen how long it stays.
pub fn may_evict(pod: &Pod) -> bool {
    let is_finished = matches!(pod.status.as_ref().and_then(|status| status.phase.as_deref()), Some("Succeeded" | "Failed"));
    let is_replaced = controller_kind(pod).is_some_and(|kind| !matches!(kind, "DaemonSet" | "Node"));
    let tolerations = pod.spec.as_ref().and_then(|spec| spec.tolerations.as_deref()).unwrap_or_default();
    is_replaced && !is_finished && pod.metadata.deletion_timestamp.is_none() && !has_explicit_toleration(tolerations)
}

/// Admission appends its toleration of `unreachable` after one of `not-ready`. Any other that applies is the author's.
fn has_explicit_toleration(tolerations: &[Toleration]) -> bool {
    let mut follows_not_ready = false;
    tolerations.iter().filter(|toleration| matches!(toleration.effect.as_deref(), None | Some("" | "NoExecute"))).any(|toleration| {
        let key = toleration.key.as_deref().unwrap_or_default();
        follows_not_ready |= key == NOT_READY;
        let is_default = key == UNREACHABLE && follows_not_ready && toleration.toleration_seconds == Some(DEFAULT_TOLERATION_SECONDS);
        matches!(key, "" | UNREACHABLE | OUT_OF_SERVICE) && !is_default
    })
}

#[cfg(test)]
mod tests {
    use codec::Codec;
    use serde_json::{Value, json};

    use super::*;

    fn pod(kind: &str, field: &str, value: Value) -> Pod {
        let owner = json!({"apiVersion": "v1", "kind": kind, "name": "o", "uid": "u", "controller": !kind.is_empty()});
        Pod::decode_value(&json!({"metadata": {"ownerReferences": [owner]}, "spec": {"containers": [], field: value}})).unwrap()
    }

    #[test]
    fn identity_or_storage_makes_a_pod_stateful() {
        for (kind, volume, expected) in [
            ("ReplicaSet", json!({"name": "v", "emptyDir": {}}), false),
            ("StatefulSet", json!({"name": "v", "emptyDir": {}}), true),
            ("ReplicaSet", json!({"name": "v", "persistentVolumeClaim": {"claimName": "c"}}), true),
            ("Job", json!({"name": "v", "nfs": {"server": "s", "path": "/"}}), true),
        ] {
            assert_eq!(is_stateful(&pod(kind, "volumes", json!([volume]))), expected, "{kind} {volume}");
        }
    }

    #[test]
    fn explicit_tolerations_and_irreplaceable_pods_are_respected() {
        let of = |key: &str, seconds: Option<i64>| json!({"key": key, "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": seconds});
        let (not_ready, unreachable) = (of(NOT_READY, Some(300)), of(UNREACHABLE, Some(300)));
        for (kind, tolerations, expected) in [
            ("ReplicaSet", json!([not_ready, unreachable]), true),
            ("StatefulSet", json!([{"operator": "Exists", "effect": "NoSchedule"}, not_ready, unreachable]), true),
            ("ReplicaSet", json!([unreachable, not_ready]), false),
            ("ReplicaSet", json!([not_ready, of(UNREACHABLE, Some(60))]), false),
            ("ReplicaSet", json!([not_ready, of(UNREACHABLE, None)]), false),
            ("ReplicaSet", json!([of(OUT_OF_SERVICE, None), not_ready, unreachable]), false),
            ("ReplicaSet", json!([{"operator": "Exists"}]), false),
            ("DaemonSet", json!([]), false),
            ("", json!([]), false),
        ] {
            assert_eq!(may_evict(&pod(kind, "tolerations", tolerations.clone())), expected, "{kind} {tolerations}");
        }
    }
}

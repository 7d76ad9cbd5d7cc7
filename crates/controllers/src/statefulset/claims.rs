//! The volume claims of a StatefulSet's pods: their names, and who owns them, so that they go or stay as
//! `persistentVolumeClaimRetentionPolicy` says (pkg/controller/statefulset/stateful_set_utils.go, KEP-1847). Pure.

use api::apps::v1::StatefulSet;
use api::core::v1::PersistentVolumeClaim;
use api::meta::v1::{ObjectMeta, OwnerReference};
use client::known::KnownPod;

pub fn templates(set: &StatefulSet) -> &[PersistentVolumeClaim] {
    set.spec.volume_claim_templates.as_deref().unwrap_or_default()
}

/// `data-web-0`.
pub fn name(set: &StatefulSet, template: &PersistentVolumeClaim, ordinal: i32) -> String {
    let part = |meta: &ObjectMeta| meta.name.clone().unwrap_or_default();
    format!("{}-{}-{ordinal}", part(&template.metadata), part(&set.metadata))
}

/// Whether claims go when the set is deleted, and when their pods are scaled away.
fn goes(set: &StatefulSet) -> (bool, bool) {
    let policy = set.spec.persistent_volume_claim_retention_policy.as_ref();
    let deletes = |policy: Option<&String>| policy.is_some_and(|policy| policy == "Delete");
    (deletes(policy.and_then(|policy| policy.when_deleted.as_ref())), deletes(policy.and_then(|policy| policy.when_scaled.as_ref())))
}

pub fn new_claim(set: &StatefulSet, template: &PersistentVolumeClaim, ordinal: i32) -> PersistentVolumeClaim {
    let mut labels = template.metadata.labels.clone().unwrap_or_default();
    labels.extend(set.spec.selector.match_labels.clone().unwrap_or_default());
    PersistentVolumeClaim {
        metadata: ObjectMeta {
            name: Some(name(set, template, ordinal)),
            labels: (!labels.is_empty()).then_some(labels),
            annotations: template.metadata.annotations.clone(),
            finalizers: template.metadata.finalizers.clone(),
            owner_references: goes(set).0.then(|| vec![client::owner_reference(set)]),
            ..ObjectMeta::default()
        },
        spec: template.spec.clone(),
        status: None,
    }
}

fn same(one: &OwnerReference, other: &OwnerReference) -> bool {
    one.api_version == other.api_version && one.kind == other.kind && one.name == other.name
}

/// The owners that the claim of an existing pod should have; `None` if it is as it should be, or not to be touched.
pub fn new_owners(set: &StatefulSet, pod: &KnownPod, scaled_away: bool, claim: &PersistentVolumeClaim) -> Option<Vec<OwnerReference>> {
    let (by_set, by_pod) = (client::owner_reference(set), client::owner_reference(pod));
    let known = claim.metadata.owner_references.clone().unwrap_or_default();
    let (ours, mut owners): (Vec<_>, Vec<_>) = known.into_iter().partition(|owner| same(owner, &by_set) || same(owner, &by_pod));
    // Owners that are gone: the garbage collector deletes the claim.
    if ours.iter().any(|owner| owner.uid != by_set.uid && owner.uid != by_pod.uid) {
        return None;
    }
    let wanted = match goes(set) {
        _ if owners.iter().any(|owner| owner.controller == Some(true)) => None,
        (_, true) if scaled_away => Some(by_pod),
        (true, _) => Some(by_set),
        _ => None,
    };
    let marks = |owner: &OwnerReference| (owner.uid.clone(), owner.controller == Some(true));
    if ours.iter().map(marks).eq(wanted.iter().map(marks)) {
        return None;
    }
    owners.extend(wanted);
    Some(owners)
}

/// Whether the claim goes with an earlier pod of this name: a new pod has to wait for a new claim.
pub fn is_stale(set: &StatefulSet, pod_name: &str, claim: &PersistentVolumeClaim) -> bool {
    let mut owners = claim.metadata.owner_references.iter().flatten();
    goes(set).1 && owners.any(|owner| owner.kind == "Pod" && owner.api_version == "v1" && owner.name == pod_name)
}

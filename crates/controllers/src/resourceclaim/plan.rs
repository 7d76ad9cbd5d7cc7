//! What a claim from a template is, and what becomes of a claim that pods have left. Pure.

use api::meta::v1::{ObjectMeta, OwnerReference};
use api::resource::v1::{ResourceClaim, ResourceClaimConsumerReference, ResourceClaimTemplate};
use api::scheduling::v1beta1::PodGroup;
use api::volumes::{annotate, annotation};
use client::Object;
use client::known::KnownPod;

const POD_CLAIM: &str = "resource.kubernetes.io/pod-claim-name";
/// Keeps a claim while it has devices; whoever allocated them set it.
const FINALIZER: &str = "resource.kubernetes.io/delete-protection";
/// The API server takes no more in `reservedFor`.
const MAX_USERS: usize = 256;

/// The pod's claims that are to be made: their names in the pod, and the templates.
pub fn claims_of(pod: &KnownPod) -> impl Iterator<Item = (&str, &str)> {
    let all = pod.spec.iter().flat_map(|spec| spec.resource_claims.iter().flatten());
    all.filter_map(|claim| Some((claim.name.as_str(), claim.resource_claim_template_name.as_deref()?)))
}

/// What the pod's status says of the claims that were made: their names in the pod, and their own. `None`: it needs none.
pub fn shown(pod: &KnownPod) -> impl Iterator<Item = (&str, Option<&str>)> {
    let all = pod.status.iter().flat_map(|status| status.resource_claim_statuses.iter().flatten());
    all.map(|claim| (claim.name.as_str(), claim.resource_claim_name.as_deref()))
}

/// The names of all claims that the pod uses, as far as they are known.
pub fn used(pod: &KnownPod) -> impl Iterator<Item = &str> {
    let all = pod.spec.iter().flat_map(|spec| spec.resource_claims.iter().flatten());
    all.filter_map(|claim| claim.resource_claim_name.as_deref()).chain(shown(pod).filter_map(|(_, claim)| claim))
}

/// Whether the claim is yet to be reserved for a pod that came to its node without the scheduler: the kubelet starts it only then.
pub fn is_to_reserve(claim: &ResourceClaim, pod: &KnownPod) -> bool {
    let Some(status) = claim.status.as_ref().filter(|status| status.allocation.is_some()) else { return false };
    let users = status.reserved_for.as_deref().unwrap_or_default();
    let group = pod.spec.as_ref().and_then(|spec| spec.scheduling_group.as_ref()?.pod_group_name.as_ref());
    let is_it = |user: &ResourceClaimConsumerReference| {
        Some(&user.uid) == pod.metadata.uid.as_ref() || (user.resource == "podgroups" && Some(&user.name) == group)
    };
    pod.node_name().is_some() && claim.metadata.deletion_timestamp.is_none() && users.len() < MAX_USERS && !users.iter().any(is_it)
}

pub fn owner(claim: &ResourceClaim) -> Option<&OwnerReference> {
    claim.metadata.owner_references.iter().flatten().find(|owner| owner.controller == Some(true) && owner.kind == "Pod")
}

/// Which of the pod's claims this is; `None` if it was not made for the pod.
pub fn made_for<'c>(claim: &'c ResourceClaim, pod: &KnownPod) -> Option<&'c str> {
    owner(claim).filter(|owner| Some(&owner.uid) == pod.metadata.uid.as_ref())?;
    annotation(&claim.metadata, POD_CLAIM)
}

/// The claims that are to be made for all pods of the group together.
pub fn claims_of_group(group: &PodGroup) -> impl Iterator<Item = (&str, &str)> {
    let all = group.spec.resource_claims.iter().flatten();
    all.filter_map(|claim| Some((claim.name.as_str(), claim.resource_claim_template_name.as_deref()?)))
}

/// Which of the group's claims this is.
pub fn made_for_group<'c>(claim: &'c ResourceClaim, group: &PodGroup) -> Option<&'c str> {
    let is_owned = client::is_controlled_by(&claim.metadata, group.metadata.uid.as_deref()?);
    annotation(&claim.metadata, POD_CLAIM).filter(|_| is_owned)
}

/// A claim of the pod or group from a template; `name` is what it is called there.
pub fn claim<K: Object<DynamicType = ()>>(of: &K, name: &str, template: &ResourceClaimTemplate) -> ResourceClaim {
    let template = template.spec.clone().unwrap_or_default();
    let given = template.metadata.unwrap_or_default();
    let owner = client::owner_reference(of);
    let mut metadata = ObjectMeta {
        generate_name: Some(format!("{}-{name}-", owner.name)),
        labels: given.labels,
        annotations: given.annotations,
        owner_references: Some(vec![owner]),
        ..ObjectMeta::default()
    };
    annotate(&mut metadata, POD_CLAIM, name);
    ResourceClaim { metadata, spec: template.spec, status: None }
}

#[derive(Debug, PartialEq)]
pub enum Free {
    Nothing,
    Status(Box<ResourceClaim>),
    /// It has no devices any more, so it may go.
    LetGo(Box<ResourceClaim>),
    Delete,
}

/// The next step for a claim that only `users` need. `is_over`: the pod that it was made for has ended.
pub fn free(claim: &ResourceClaim, users: Vec<ResourceClaimConsumerReference>, is_over: bool) -> Free {
    let mut changed = claim.clone();
    if let Some(status) = &mut changed.status {
        if users.is_empty() {
            status.allocation = None;
            status.devices = None;
        }
        status.reserved_for = Some(users).filter(|users| !users.is_empty());
    }
    // An allocation that nobody uses yet belongs to a pod that is being bound.
    let had_users = claim.status.as_ref().is_some_and(|status| status.reserved_for.as_ref().is_some_and(|users| !users.is_empty()));
    let is_leaving = claim.metadata.deletion_timestamp.is_some();
    if changed.status != claim.status && (had_users || is_leaving) {
        return Free::Status(Box::new(changed));
    }
    let has_devices = claim.status.as_ref().is_some_and(|status| status.allocation.is_some());
    if is_leaving && !has_devices && claim.metadata.finalizers.iter().flatten().any(|known| known == FINALIZER) {
        changed.metadata.finalizers.get_or_insert_default().retain(|known| known != FINALIZER);
        return Free::LetGo(Box::new(changed));
    }
    if is_over && !is_leaving { Free::Delete } else { Free::Nothing }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn made_from_a_template() {
        let wanted = json!([{"name": "gpu", "resourceClaimTemplateName": "t"}, {"name": "own", "resourceClaimName": "c"}]);
        let pod = json!({"metadata": {"name": "p", "uid": "u"}, "spec": {"containers": [], "resourceClaims": wanted.clone()}});
        let pod: KnownPod = serde_json::from_value(pod).unwrap();
        assert_eq!(claims_of(&pod).collect::<Vec<_>>(), [("gpu", "t")]);
        let template = json!({"metadata": {}, "spec": {"metadata": {"labels": {"a": "b"}}, "spec": {}}});
        let template: ResourceClaimTemplate = serde_json::from_value(template).unwrap();
        let of_pod = claim(&pod, "gpu", &template);
        let group = json!({"metadata": {"name": "g", "uid": "g"}, "spec": {"schedulingPolicy": {"basic": {}}, "resourceClaims": wanted}});
        let group: PodGroup = serde_json::from_value(group).unwrap();
        assert_eq!(claims_of_group(&group).collect::<Vec<_>>(), [("gpu", "t")]);
        let shared = claim(&group, "gpu", &template);
        assert_eq!((made_for_group(&shared, &group), made_for_group(&of_pod, &group), made_for(&shared, &pod)), (Some("gpu"), None, None));
        let claim = of_pod;
        assert_eq!((claim.metadata.generate_name.as_deref(), made_for(&claim, &pod)), (Some("p-gpu-"), Some("gpu")));
        assert_eq!(claim.metadata.labels.unwrap()["a"], "b");
    }

    #[test]
    fn devices_are_freed_step_by_step() {
        let user = || json!({"resource": "pods", "name": "p", "uid": "u"});
        let check = |status: Value, deleted: bool, users: Value, is_over: bool, wanted: &str| {
            let mut claim = json!({"metadata": {"name": "c", "finalizers": [FINALIZER]}, "spec": {}, "status": status});
            if deleted {
                claim["metadata"]["deletionTimestamp"] = "2026-01-01T00:00:00Z".into();
            }
            let step = free(&serde_json::from_value(claim).unwrap(), serde_json::from_value(users).unwrap(), is_over);
            let seen = match step {
                Free::Nothing => "nothing",
                Free::Status(claim) if claim.status.as_ref().unwrap().allocation.is_some() => "fewer users",
                Free::Status(_) => "devices",
                Free::LetGo(_) => "finalizer",
                Free::Delete => "delete",
            };
            assert_eq!(seen, wanted);
        };
        let used = json!({"allocation": {}, "reservedFor": [user()]});
        check(used.clone(), false, json!([user()]), false, "nothing");
        check(used, false, json!([]), true, "devices");
        check(json!({"allocation": {}, "reservedFor": [user(), user()]}), false, json!([user()]), false, "fewer users");
        check(json!({"allocation": {}}), false, json!([]), false, "nothing");
        check(json!({"allocation": {}}), true, json!([]), false, "devices");
        check(json!({}), false, json!([]), true, "delete");
        check(json!({}), true, json!([]), true, "finalizer");
    }
}

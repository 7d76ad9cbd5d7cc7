//! Quota for devices that pods can request both with a ResourceClaim and as an extended resource (KEP-5004). Pure.

use std::borrow::Borrow;

use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::resource::v1::{DeviceClass, ResourceClaim};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;

use super::{DEVICES, Usage, add, resource_claim};

const GENERATED: &str = "resource.kubernetes.io/extended-resource-claim";

/// Whether a quota's name limits an extended resource, which claims may be charged to as well as pods.
pub fn is_extended(name: &str) -> bool {
    name.starts_with("requests.") && name.contains('/')
}

/// The pod for whose extended resources the claim says it was generated.
pub fn owner(claim: &ResourceClaim) -> Option<&OwnerReference> {
    crate::volumes::annotation(&claim.metadata, GENERATED).filter(|value| *value == "true")?;
    claim.metadata.owner_references.iter().flatten().find(|owner| owner.controller == Some(true) && owner.kind == "Pod")
}

/// Whether the pod's own requests already account for the claim. Users can forge the annotation, so only one of the `stored` claims qualifies.
pub fn is_covered(claim: &ResourceClaim, pod: &Pod, stored: &[impl Borrow<ResourceClaim>]) -> bool {
    let is_owned = |claim: &ResourceClaim| owner(claim).is_some_and(|owner| Some(&owner.uid) == pod.metadata.uid.as_ref());
    let recorded = pod.status.as_ref().and_then(|status| Some(&status.extended_resource_claim_status.as_ref()?.resource_claim_name));
    let first = || {
        stored.iter().map(Borrow::<ResourceClaim>::borrow).filter(|one| is_owned(one)).filter_map(|one| one.metadata.name.as_ref()).min()
    };
    is_owned(claim) && recorded.or_else(first).is_none_or(|name| Some(name) == claim.metadata.name.as_ref())
}

/// The claim's usage, with its devices also under the extended resource names of their classes, less what its pod was `charged`.
pub fn usage(claim: &ResourceClaim, classes: &[impl Borrow<DeviceClass>], charged: &Usage) -> Usage {
    let mut usage = resource_claim(claim);
    let mut extended = Usage::new();
    for (class, count) in usage.iter().filter_map(|(name, count)| Some((name.strip_suffix(DEVICES)?, *count))) {
        add(&mut extended, format!("requests.deviceclass.resource.kubernetes.io/{class}"), count);
        let class = classes.iter().map(Borrow::<DeviceClass>::borrow).find(|one| one.metadata.name.as_deref() == Some(class));
        if let Some(name) = class.and_then(|class| class.spec.as_ref()?.extended_resource_name.as_ref()) {
            add(&mut extended, format!("requests.{name}"), count);
        }
    }
    for (name, count) in &mut extended {
        *count -= charged.get(name).copied().unwrap_or_default();
    }
    usage.extend(extended.into_iter().filter(|(_, count)| count.sign() > 0));
    usage
}

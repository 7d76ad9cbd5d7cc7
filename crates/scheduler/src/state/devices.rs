//! Devices that drivers offer, and the claims on them, as the API has them.

use std::collections::HashMap;
use std::sync::Arc;

use api::core::v1::PodResourceClaim;
use api::resource::v1::{AllocationResult, DeviceClass, ResourceClaim, ResourceSlice};
use api::resource::v1beta2::DeviceTaintRule;
use client::known::KnownPod;
use parking_lot::Mutex;

use super::volumes::Known;

#[derive(Default)]
pub struct Devices {
    pub claims: Known<ResourceClaim>,
    pub slices: Known<ResourceSlice>,
    pub classes: Known<DeviceClass>,
    pub rules: Known<DeviceTaintRule>,
    /// Allocations that are being written: the claim (`claim_id`), the UID of its pod, and what it gets.
    pub pending: Mutex<Vec<(String, String, AllocationResult)>>,
    /// Extended resources come from the plugins of nodes alone: the feature gate DRAExtendedResource is off.
    pub plugins_only: bool,
}

/// On a claim that the scheduler made for the extended resources of a pod.
pub const FOR_RESOURCES: &str = "resource.kubernetes.io/extended-resource-claim";
/// Before the name of a class: the extended resource that each class stands for, whatever else it says.
const CLASS_PREFIX: &str = "deviceclass.resource.kubernetes.io/";

/// The UID; of a claim for extended resources that of its pod, as it is chosen for before it exists.
pub fn claim_id(claim: &ResourceClaim) -> &str {
    let is_own = api::volumes::annotation(&claim.metadata, FOR_RESOURCES) == Some("true");
    let owner = claim.metadata.owner_references.iter().flatten().find(|owner| is_own && owner.controller == Some(true));
    owner.map(|owner| owner.uid.as_str()).or(claim.metadata.uid.as_deref()).unwrap_or_default()
}

/// On a claim that was made from a template: which of the pod's claims it is.
const POD_CLAIM: &str = "resource.kubernetes.io/pod-claim-name";

/// A status entry without a claim name means that the pod needs no claim for that template.
pub fn needed_claims(pod: &KnownPod) -> impl Iterator<Item = &PodResourceClaim> {
    let statuses = pod.status.as_ref().and_then(|status| status.resource_claim_statuses.as_deref()).unwrap_or_default();
    pod.spec.iter().flat_map(|spec| spec.resource_claims.iter().flatten()).filter(move |claim| {
        claim.resource_claim_name.is_some()
            || !statuses.iter().any(|status| status.name == claim.name && status.resource_claim_name.is_none())
    })
}

impl Devices {
    /// The class whose devices the extended resource stands for: the newest of those that name it (KEP-5004).
    pub fn class_of(&self, resource: &str) -> Option<&Arc<DeviceClass>> {
        if self.plugins_only {
            return None;
        }
        if let Some(name) = resource.strip_prefix(CLASS_PREFIX) {
            return self.classes.get("", name);
        }
        let naming = self
            .classes
            .iter()
            .filter(|class| class.spec.as_ref().and_then(|spec| spec.extended_resource_name.as_deref()) == Some(resource));
        let age = |class: &DeviceClass| class.metadata.creation_timestamp.as_ref().map(|time| time.0);
        naming.max_by(|one, other| age(one).cmp(&age(other)).then_with(|| other.metadata.name.cmp(&one.metadata.name)))
    }

    /// The claim that was made for the pod's extended resources.
    pub fn for_resources(&self, pod_uid: &str) -> Option<&Arc<ResourceClaim>> {
        self.claims.iter().find(|claim| claim_id(claim) == pod_uid)
    }

    /// The pod's claims by the names that it gives them; the error is one that is not there.
    pub fn of_pod<'p>(&self, pod: &'p KnownPod) -> Result<Vec<Arc<ResourceClaim>>, &'p PodResourceClaim> {
        let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
        let wanted = needed_claims(pod);
        let mut made: Option<HashMap<String, Arc<ResourceClaim>>> = None;
        let mut find = |wanted: &PodResourceClaim| match &wanted.resource_claim_name {
            Some(name) => self.claims.get(namespace, name).cloned(),
            None => made.get_or_insert_with(|| self.made_for(pod)).get(&wanted.name).cloned().or_else(|| self.shown(pod, &wanted.name)),
        };
        wanted.map(|wanted| find(wanted).ok_or(wanted)).collect()
    }

    /// The claim that the pod's status names: it may have been made for its group.
    fn shown(&self, pod: &KnownPod, name: &str) -> Option<Arc<ResourceClaim>> {
        let shown = pod.status.as_ref()?.resource_claim_statuses.as_ref()?.iter().find(|shown| shown.name == name)?;
        self.claims.get(pod.metadata.namespace.as_deref()?, shown.resource_claim_name.as_deref()?).cloned()
    }

    fn made_for(&self, pod: &KnownPod) -> HashMap<String, Arc<ResourceClaim>> {
        let owned = |claim: &Arc<ResourceClaim>| {
            let mut owners = claim.metadata.owner_references.iter().flatten();
            owners.any(|owner| owner.controller == Some(true) && Some(&owner.uid) == pod.metadata.uid.as_ref())
        };
        let named = |claim: Arc<ResourceClaim>| Some((api::volumes::annotation(&claim.metadata, POD_CLAIM)?.to_owned(), claim));
        self.claims.list().into_iter().filter(owned).filter_map(named).collect()
    }
}

//! Devices that a pod's claims have: their drivers prepare them before the pod starts, and put them away when the last pod of the node with such a claim
//! has ended (pkg/kubelet/cm/dra). What was prepared lies in the pod's folder, so a new kubelet knows it too.

mod drivers;
mod health;
mod recovery;
pub mod slices;

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::path::Path;

use api::core::v1::{Container, Pod, PodExtendedResourceClaimStatus, PodResourceClaim};
use api::resource::v1::{ResourceClaim, ResourceClaimConsumerReference};
use client::Api;
use container_api::cri as pb;
use parking_lot::Mutex;
use plugins::dra::{
    Claim, NodePrepareResourcesRequest, NodePrepareResourcesResponse, NodeUnprepareResourcesRequest, NodeUnprepareResourcesResponse,
};
use plugins::podresources::{CdiDevice, ClaimResource, DynamicResource};
use serde::{Deserialize, Serialize};

use crate::context::Context;
use crate::locks::NamedLocks;
use crate::objects::api_text;
use crate::paths;
use crate::pod::{namespace, uid};
use crate::run_blocking;

const FILE: &str = "claims.json";

/// A claim that drivers have prepared for a pod.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Prepared {
    /// The pod's name for it.
    name: String,
    namespace: String,
    claim: String,
    uid: String,
    drivers: BTreeSet<String>,
    devices: Vec<PreparedDevice>,
    /// Of a claim that the pod does not name, as it is for extended resources: containers with the requests that are theirs.
    #[serde(default)]
    of_containers: Vec<(String, String)>,
}

/// Earlier versions kept the first two alone, as a pair.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct PreparedDevice {
    /// None: all of the claim.
    requests: Vec<String>,
    /// The names that the runtime knows.
    cdi: Vec<String>,
    #[serde(default)]
    driver: String,
    #[serde(default)]
    pool: String,
    #[serde(default)]
    name: String,
}

impl PreparedDevice {
    /// An empty request stands for the whole claim.
    fn serves(&self, request: &str) -> bool {
        request.is_empty() || self.requests.is_empty() || self.requests.iter().any(|name| name.split('/').next() == Some(request))
    }
}

pub struct Claims {
    pub drivers: drivers::Drivers,
    /// By pod UID: the claims that drivers may have prepared, and must therefore unprepare.
    prepared: Mutex<HashMap<String, Vec<Prepared>>>,
    /// Pods whose checkpoint is unreadable, by UID. `prepared` may have their claims, but not their devices.
    damaged: Mutex<HashMap<String, crate::files::Damaged>>,
    /// The pods for which every driver reported success. Not checkpointed, because devices do not stay prepared across a reboot.
    confirmed: Mutex<HashSet<String>>,
    /// By claim UID: one pod must not unprepare a shared claim while another prepares it.
    locks: NamedLocks,
}

impl Claims {
    /// Finds what the pods of an earlier kubelet have.
    pub fn load(root: &Path, pod_uids: &[String]) -> Self {
        let (prepared, damaged) = crate::files::restore_pods(root, pod_uids, FILE);
        Self {
            drivers: drivers::Drivers::default(),
            prepared: Mutex::new(prepared),
            damaged: Mutex::new(damaged),
            confirmed: Mutex::default(),
            locks: NamedLocks::default(),
        }
    }

    /// Locks in a fixed order, to avoid deadlocks.
    async fn lock(&self, claims: &[Prepared]) -> Vec<tokio::sync::OwnedRwLockWriteGuard<()>> {
        let uids: BTreeSet<&str> = claims.iter().map(|claim| claim.uid.as_str()).collect();
        let mut held = Vec::new();
        for uid in uids {
            held.push(self.locks.lock(uid).await);
        }
        held
    }

    /// Whether drivers may still hold devices for the pod.
    pub fn needs_unprepare(&self, pod_uid: &str) -> bool {
        self.is_damaged(pod_uid) || self.prepared.lock().contains_key(pod_uid)
    }

    /// After a force deletion, a recreated claim can be allocated the devices that its predecessor still uses.
    fn check_predecessor(&self, pod_uid: &str, new: &Prepared) -> Result<(), String> {
        let all = self.prepared.lock();
        let mut others = all.iter().filter(|(other, _)| *other != pod_uid).flat_map(|(_, claims)| claims);
        match others.find(|old| old.namespace == new.namespace && old.claim == new.claim && old.uid != new.uid) {
            Some(old) => Err(format!("old ResourceClaim with same name {} and different UID {} still exists", old.claim, old.uid)),
            None => Ok(()),
        }
    }
}

/// The name of the ResourceClaim; `None` if the pod's status says that it needs none.
fn name_of(pod: &Pod, wanted: &PodResourceClaim) -> Result<Option<String>, String> {
    if wanted.resource_claim_name.is_some() {
        return Ok(wanted.resource_claim_name.clone());
    }
    let status = crate::pod::api_status(pod).resource_claim_statuses.iter().flatten().find(|status| status.name == wanted.name);
    Ok(status.ok_or_else(|| format!("pod claim {:?}: ResourceClaim not created yet", wanted.name))?.resource_claim_name.clone())
}

/// The drivers of the claim's devices, if the pod may use them.
fn drivers_of(claim: &ResourceClaim, pod: &Pod) -> Result<BTreeSet<String>, String> {
    let name = claim.metadata.name.as_deref().unwrap_or_default();
    let status = claim.status.as_ref();
    let allocation = status.and_then(|status| status.allocation.as_ref()).ok_or_else(|| format!("claim {name} is not allocated"))?;
    let group = crate::pod::spec(pod).scheduling_group.as_ref().and_then(|group| group.pod_group_name.as_ref());
    let is_user = |user: &ResourceClaimConsumerReference| {
        user.uid == uid(pod) || user.resource == "podgroups" && group.is_some_and(|group| user.name == *group)
    };
    if !status.is_some_and(|status| status.reserved_for.iter().flatten().any(is_user)) {
        return Err(format!(
            "pod {}({}) is not allowed to use resource claim {name}({})",
            crate::pod::name(pod),
            uid(pod),
            claim.metadata.uid.as_deref().unwrap_or_default()
        ));
    }
    let results = allocation.devices.iter().flat_map(|devices| devices.results.iter().flatten());
    Ok(results.map(|result| result.driver.clone()).collect())
}

fn for_resources(pod: &Pod) -> Option<&PodExtendedResourceClaimStatus> {
    pod.status.as_ref()?.extended_resource_claim_status.as_ref()
}

/// Whether the pod has devices of a claim for this extended resource, and none of a device plugin.
pub fn stands_for(pod: &Pod, resource: &str) -> bool {
    for_resources(pod).is_some_and(|shown| shown.request_mappings.iter().any(|mapping| mapping.resource_name == resource))
}

/// All claims of the pod, still without devices.
fn wanted(pod: &Pod) -> Result<Vec<Prepared>, String> {
    let named = crate::pod::spec(pod).resource_claims.iter().flatten().filter_map(|wanted| {
        Some(name_of(pod, wanted).transpose()?.map(|claim| Prepared { name: wanted.name.clone(), claim, ..Prepared::default() }))
    });
    let own = for_resources(pod).map(|shown| {
        let of_containers = shown.request_mappings.iter().map(|one| (one.container_name.clone(), one.request_name.clone())).collect();
        Ok(Prepared { claim: shown.resource_claim_name.clone(), of_containers, ..Prepared::default() })
    });
    named.chain(own).collect()
}

/// Has all devices of the pod's claims made ready; called again it does nothing more.
/// A running sandbox proves that the previous kubelet completed the pod's checkpoint.
pub async fn prepare(context: &Context, pod: &Pod, has_sandbox: bool) -> Result<(), String> {
    recovery::recover(context, pod).await?;
    let is_damaged = context.claims.is_damaged(uid(pod));
    let is_adopted = has_sandbox && !is_damaged && context.claims.prepared.lock().contains_key(uid(pod));
    if is_adopted || context.claims.confirmed.lock().contains(uid(pod)) {
        return Ok(());
    }
    let mut prepared = wanted(pod)?;
    if prepared.is_empty() {
        return Ok(());
    }
    let api = Api::<ResourceClaim>::namespaced(context.client.clone(), namespace(pod));
    let mut by_driver: BTreeMap<String, Vec<usize>> = BTreeMap::new();
    for (place, wanted) in prepared.iter_mut().enumerate() {
        let name = &wanted.claim;
        let claim = api.get(name).await.map_err(|error| format!("failed to fetch ResourceClaim {name}: {}", api_text(&error)))?;
        wanted.drivers = drivers_of(&claim, pod)?;
        wanted.drivers.iter().for_each(|driver| by_driver.entry(driver.clone()).or_default().push(place));
        wanted.namespace = namespace(pod).to_owned();
        wanted.uid = claim.metadata.uid.unwrap_or_default();
        context.claims.check_predecessor(uid(pod), wanted)?;
    }
    // Before the checkpoint, so that deleting the pod does not wait for a driver that was never called.
    by_driver.keys().try_for_each(|driver| context.claims.drivers.get(driver)?.check_connected())?;
    let _held = context.claims.lock(&prepared).await;
    let _shield = context.shields.raise(uid(pod)).await;
    // First the file: what is half done must be undone too. A damaged one stays, or a restart would adopt a checkpoint without devices.
    if !is_damaged {
        save(context, pod, &prepared).await?;
    }
    for (driver, places) in by_driver {
        prepare_with(context, &driver, places, &mut prepared).await?;
    }
    save(context, pod, &prepared).await?;
    context.claims.damaged.lock().remove(uid(pod));
    context.claims.confirmed.lock().insert(uid(pod).to_owned());
    Ok(())
}

/// Calls one driver for the claims at the indexes `places`, and adds its devices to them.
async fn prepare_with(context: &Context, driver: &str, places: Vec<usize>, prepared: &mut [Prepared]) -> Result<(), String> {
    // A pod can reference one claim under several names.
    let unique: BTreeMap<_, _> = places.iter().map(|place| (prepared[*place].uid.clone(), message(&prepared[*place]))).collect();
    let request = NodePrepareResourcesRequest { claims: unique.into_values().collect() };
    let response: NodePrepareResourcesResponse = context.claims.drivers.get(driver)?.call("NodePrepareResources", request).await?;
    for place in places {
        let claim = &mut prepared[place];
        let of_claim = response
            .claims
            .get(&claim.uid)
            .cloned()
            .ok_or_else(|| format!("NodePrepareResources of {driver} left out claim {}", claim.claim))?;
        if !of_claim.error.is_empty() {
            return Err(format!("NodePrepareResources of {driver} failed for claim {}: {}", claim.claim, of_claim.error));
        }
        claim.devices.extend(of_claim.devices.into_iter().map(|device| PreparedDevice {
            requests: device.request_names,
            cdi: device.cdi_device_ids,
            driver: driver.to_owned(),
            pool: device.pool_name,
            name: device.device_name,
        }));
    }
    Ok(())
}

fn message(claim: &Prepared) -> Claim {
    Claim { namespace: claim.namespace.clone(), uid: claim.uid.clone(), name: claim.claim.clone() }
}

async fn save(context: &Context, pod: &Pod, prepared: &[Prepared]) -> Result<(), String> {
    let path = paths::pod(&context.settings.root_dir, uid(pod)).join(FILE);
    let bytes = serde_json::to_vec(prepared).map_err(|error| error.to_string())?;
    context.claims.prepared.lock().insert(uid(pod).to_owned(), prepared.to_vec());
    run_blocking(move || crate::files::checkpoint(&path, &bytes)).await.map_err(|error| error.to_string())
}

/// Puts the devices of the claims that the container names into its configuration.
pub fn add(context: &Context, pod: &Pod, container: &Container, config: &mut pb::ContainerConfig) {
    let prepared = context.claims.prepared.lock().get(uid(pod)).cloned().unwrap_or_default();
    config.cdi_devices.extend(devices_of(container, &prepared).into_iter().map(|name| pb::CdiDevice { name }));
}

fn devices_of(container: &Container, prepared: &[Prepared]) -> BTreeSet<String> {
    used_by(container, prepared).flat_map(|(_, device)| device.cdi.clone()).collect()
}

/// The claims that the container names or has by its extended resources, each with a device of what is the container's.
fn used_by<'p>(container: &Container, prepared: &'p [Prepared]) -> impl Iterator<Item = (&'p Prepared, &'p PreparedDevice)> {
    let references = container.resources.iter().flat_map(|resources| resources.claims.iter().flatten());
    let mut found: Vec<_> = references.flat_map(|reference| referenced_by(reference, prepared)).collect();
    for claim in prepared {
        let own = claim.of_containers.iter().filter(|(name, _)| *name == container.name).map(|(_, request)| request);
        let is_own = |device: &&PreparedDevice| own.clone().any(|request| device.serves(request));
        found.extend(claim.devices.iter().filter(is_own).map(|device| (claim, device)));
    }
    found.into_iter()
}

fn referenced_by<'p>(reference: &api::core::v1::ResourceClaim, prepared: &'p [Prepared]) -> Vec<(&'p Prepared, &'p PreparedDevice)> {
    let claims = prepared.iter().filter(|claim| claim.name == reference.name);
    let devices = claims.flat_map(|claim| claim.devices.iter().map(move |device| (claim, device)));
    devices.filter(|(_, device)| device.serves(reference.request.as_deref().unwrap_or_default())).collect()
}

/// For monitors of the node.
pub fn told(context: &Context, pod: &Pod, container: &Container) -> Vec<DynamicResource> {
    let prepared = context.claims.prepared.lock().get(uid(pod)).cloned().unwrap_or_default();
    dynamic_resources(container, &prepared)
}

fn dynamic_resources(container: &Container, prepared: &[Prepared]) -> Vec<DynamicResource> {
    let mut told: Vec<DynamicResource> = Vec::new();
    for (claim, device) in used_by(container, prepared) {
        let resource = ClaimResource {
            cdi_devices: device.cdi.iter().map(|name| CdiDevice { name: name.clone() }).collect(),
            driver_name: device.driver.clone(),
            pool_name: device.pool.clone(),
            device_name: device.name.clone(),
        };
        match told.iter_mut().find(|known| known.claim_name == claim.claim) {
            Some(known) => known.claim_resources.push(resource),
            None => told.push(DynamicResource {
                class_name: String::new(),
                claim_name: claim.claim.clone(),
                claim_namespace: claim.namespace.clone(),
                claim_resources: vec![resource],
            }),
        }
    }
    told
}

/// Nothing of the pod runs any more: its devices are put away, but for those that another pod of the node uses too.
pub async fn unprepare(context: &Context, pod: &Pod) -> Result<(), String> {
    recovery::recover(context, pod).await?;
    context.claims.check_recovered().map_err(|damaged| format!("{damaged}; that pod may share a claim with this one"))?;
    let pod_uid = uid(pod);
    let path = paths::pod(&context.settings.root_dir, pod_uid).join(FILE);
    let Some(prepared) = context.claims.prepared.lock().get(pod_uid).cloned() else { return Ok(()) };
    let _held = context.claims.lock(&prepared).await;
    context.claims.confirmed.lock().remove(pod_uid);
    for claim in prepared {
        let is_shared = {
            let all = context.claims.prepared.lock();
            all.iter().any(|(other, claims)| other != pod_uid && claims.iter().any(|used| used.uid == claim.uid))
        };
        for driver in claim.drivers.iter().filter(|_| !is_shared) {
            let request = NodeUnprepareResourcesRequest { claims: vec![message(&claim)] };
            let response: NodeUnprepareResourcesResponse =
                context.claims.drivers.get(driver)?.call("NodeUnprepareResources", request).await?;
            let error = response.claims.get(&claim.uid).map_or("it is missing from the response", |result| &result.error);
            if !error.is_empty() {
                return Err(format!("NodeUnprepareResources of {driver} failed for claim {}: {error}", claim.claim));
            }
        }
    }
    context.claims.damaged.lock().remove(pod_uid);
    context.claims.prepared.lock().remove(pod_uid);
    match run_blocking(move || std::fs::remove_file(path)).await {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(error.to_string()),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn containers_get_what_they_name() {
        // As earlier versions wrote them.
        let devices = serde_json::from_value(json!([[["big"], ["x=0"]], [["small/a"], ["x=1"]]])).unwrap();
        let prepared = [Prepared { name: "gpus".into(), devices, ..Prepared::default() }];
        let check = |claims: Value, wanted: &[&str]| {
            let container = serde_json::from_value(json!({"name": "c", "resources": {"claims": claims}})).unwrap();
            assert_eq!(devices_of(&container, &prepared).iter().map(String::as_str).collect::<Vec<_>>(), wanted);
            let reported = dynamic_resources(&container, &prepared).into_iter().flat_map(|claim| claim.claim_resources);
            assert_eq!(reported.flat_map(|device| device.cdi_devices).map(|cdi| cdi.name).collect::<Vec<_>>(), wanted);
        };
        check(json!([{"name": "gpus"}]), &["x=0", "x=1"]);
        check(json!([{"name": "gpus", "request": "small"}]), &["x=1"]);
        check(json!([{"name": "gpus", "request": "big"}]), &["x=0"]);
        check(json!([{"name": "other"}]), &[]);
        check(json!([]), &[]);
    }

    #[test]
    fn extended_resources_may_be_devices_of_a_claim() {
        let mappings = json!([{"containerName": "a", "resourceName": "example.com/gpu", "requestName": "container-0-request-0"}]);
        let shown = json!({"resourceClaimName": "c", "requestMappings": mappings});
        let pod: Pod = serde_json::from_value(json!({"metadata": {}, "status": {"extendedResourceClaimStatus": shown}})).unwrap();
        assert_eq!((stands_for(&pod, "example.com/gpu"), stands_for(&pod, "example.com/nic")), (true, false));
        let mut prepared = wanted(&pod).unwrap();
        assert_eq!(prepared[0].claim, "c");
        prepared[0].devices =
            serde_json::from_value(json!([[["container-0-request-0"], ["x=0"]], [["container-1-request-0"], ["x=1"]]])).unwrap();
        let devices = |name: &str| devices_of(&Container { name: name.into(), ..Container::default() }, &prepared);
        assert_eq!((devices("a"), devices("b")), (["x=0".to_owned()].into(), BTreeSet::new()));
    }

    #[test]
    fn only_claims_that_are_reserved() {
        let spec = json!({"containers": [], "schedulingGroup": {"podGroupName": "g"}});
        let pod: Pod = serde_json::from_value(json!({"metadata": {"name": "p", "uid": "u"}, "spec": spec})).unwrap();
        let check = |status: Value, wanted: bool| {
            let claim = serde_json::from_value(json!({"metadata": {"name": "c", "uid": "c"}, "spec": {}, "status": status})).unwrap();
            assert_eq!(drivers_of(&claim, &pod).is_ok_and(|drivers| drivers.contains("d")), wanted);
        };
        let allocation = json!({"devices": {"results": [{"driver": "d", "pool": "p", "device": "x", "request": "r"}]}});
        let user = |uid: &str| json!([{"resource": "pods", "name": "p", "uid": uid}]);
        check(json!({"allocation": allocation, "reservedFor": user("u")}), true);
        check(json!({"allocation": allocation, "reservedFor": user("other")}), false);
        check(json!({"allocation": allocation, "reservedFor": [{"resource": "podgroups", "name": "g", "uid": "of-g"}]}), true);
        check(json!({"reservedFor": user("u")}), false);
    }

    #[test]
    fn a_recreated_claim_waits_for_its_predecessor() {
        let claims = Claims::load(tempfile::tempdir().unwrap().path(), &[]);
        let claim = |uid: &str| Prepared { claim: "gpu".into(), uid: uid.into(), ..Prepared::default() };
        claims.prepared.lock().insert("deleted".into(), vec![claim("old")]);
        assert!(claims.check_predecessor("pod", &claim("old")).is_ok());
        assert!(claims.check_predecessor("pod", &claim("new")).unwrap_err().contains("different UID old"));
    }
}

//! Devices that a pod's claims have: their drivers prepare them before the pod starts, and put them away when the last pod of the node with such a claim
//! has ended (pkg/kubelet/cm/dra). What was prepared lies in the pod's folder, so a new kubelet knows it too.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::path::{Path, PathBuf};

use api::core::v1::{Container, Pod, PodExtendedResourceClaimStatus, PodResourceClaim};
use api::resource::v1::{ResourceClaim, ResourceClaimConsumerReference};
use client::Api;
use container_api::cri as pb;
use parking_lot::{Mutex, RwLock};
use plugins::dra::dra_plugin_client::DraPluginClient;
use plugins::dra::{Claim, NodePrepareResourcesRequest, NodeUnprepareResourcesRequest};
use plugins::podresources::{CdiDevice, ClaimResource, DynamicResource};
use serde::{Deserialize, Serialize};
use tonic::transport::Channel;

use crate::context::Context;
use crate::csi::driver::call;
use crate::locks::NamedLocks;
use crate::objects::api_text;
use crate::paths;
use crate::pod::{namespace, uid};
use crate::run_blocking;
use crate::runtime::cri::channel;

const FILE: &str = "claims.json";
/// What a driver says it speaks, in its registration.
const SERVICE: &str = "v1.DRAPlugin";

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

pub struct Claims {
    drivers: RwLock<HashMap<String, DraPluginClient<Channel>>>,
    /// By pod UID: the claims that drivers may have prepared, and must therefore unprepare.
    prepared: Mutex<HashMap<String, Vec<Prepared>>>,
    /// The pods for which every driver reported success. Not checkpointed, because devices do not stay prepared across a reboot.
    confirmed: Mutex<HashSet<String>>,
    /// By claim UID: one pod must not unprepare a shared claim while another prepares it.
    locks: NamedLocks,
}

impl Claims {
    /// Finds what the pods of an earlier kubelet have.
    pub fn load(root: &Path) -> Self {
        let pods = std::fs::read_dir(paths::pods(root)).into_iter().flatten().filter_map(Result::ok);
        let prepared = pods.filter_map(|entry| {
            let prepared = serde_json::from_slice(&std::fs::read(entry.path().join(FILE)).ok()?).ok()?;
            Some((entry.file_name().to_string_lossy().into_owned(), prepared))
        });
        Self {
            drivers: RwLock::default(),
            prepared: Mutex::new(prepared.collect()),
            confirmed: Mutex::default(),
            locks: NamedLocks::default(),
        }
    }

    /// Locks in a fixed order, to avoid deadlocks.
    async fn lock(&self, claims: &[Prepared]) -> Vec<tokio::sync::OwnedMutexGuard<()>> {
        let uids: BTreeSet<&str> = claims.iter().map(|claim| claim.uid.as_str()).collect();
        let mut held = Vec::new();
        for uid in uids {
            held.push(self.locks.lock(uid).await);
        }
        held
    }

    fn driver(&self, name: &str) -> Result<DraPluginClient<Channel>, String> {
        self.drivers.read().get(name).cloned().ok_or_else(|| format!("DRA driver {name} is not registered"))
    }
}

pub fn register(context: &Context, name: &str, versions: &[String], socket: PathBuf) -> Result<(), String> {
    if !versions.iter().any(|version| version == SERVICE) {
        return Err(format!("DRA driver {name}: none of the gRPC services {versions:?} is supported, which {SERVICE} is"));
    }
    context.claims.drivers.write().insert(name.to_owned(), DraPluginClient::new(channel(socket)));
    tracing::info!(driver = name, "registered a DRA driver");
    Ok(())
}

pub fn deregister(context: &Context, name: &str) {
    context.claims.drivers.write().remove(name);
}

/// The name of the claim that the pod means.
fn name_of<'p>(pod: &'p Pod, wanted: &'p PodResourceClaim) -> Option<&'p str> {
    let made = || {
        let mut statuses = pod.status.iter().flat_map(|status| status.resource_claim_statuses.iter().flatten());
        statuses.find(|status| status.name == wanted.name)?.resource_claim_name.as_deref()
    };
    wanted.resource_claim_name.as_deref().or_else(made)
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
    let named = crate::pod::spec(pod).resource_claims.iter().flatten().map(|wanted| {
        let claim = name_of(pod, wanted).ok_or_else(|| format!("pod claim {:?}: ResourceClaim not created yet", wanted.name))?;
        Ok(Prepared { name: wanted.name.clone(), claim: claim.to_owned(), ..Prepared::default() })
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
    let is_adopted = has_sandbox && context.claims.prepared.lock().contains_key(uid(pod));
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
    }
    // Before the checkpoint, so that deleting the pod does not wait for a driver that was never called.
    by_driver.keys().try_for_each(|driver| context.claims.driver(driver).map(drop))?;
    let _held = context.claims.lock(&prepared).await;
    // First the file: what is half done must be undone too.
    save(context, pod, &prepared).await?;
    for (driver, places) in by_driver {
        prepare_with(context, &driver, places, &mut prepared).await?;
    }
    save(context, pod, &prepared).await?;
    context.claims.confirmed.lock().insert(uid(pod).to_owned());
    Ok(())
}

/// Calls one driver for the claims at the indexes `places`, and adds its devices to them.
async fn prepare_with(context: &Context, driver: &str, places: Vec<usize>, prepared: &mut [Prepared]) -> Result<(), String> {
    let claims = places.iter().map(|place| message(&prepared[*place])).collect();
    let answer = call(context.claims.driver(driver)?.node_prepare_resources(NodePrepareResourcesRequest { claims })).await;
    let mut answer = answer.map_err(|cause| format!("NodePrepareResources of {driver}: {cause}"))?.claims;
    for place in places {
        let claim = &mut prepared[place];
        let of_claim =
            answer.remove(&claim.uid).ok_or_else(|| format!("NodePrepareResources of {driver} left out claim {}", claim.claim))?;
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
    let mut found = Vec::new();
    for wanted in container.resources.iter().flat_map(|resources| resources.claims.iter().flatten()) {
        let request = wanted.request.as_deref().unwrap_or_default();
        let is_meant = |requests: &[String]| {
            let is = |name: &String| name == request || name.split_once('/').is_some_and(|(name, _)| name == request);
            request.is_empty() || requests.is_empty() || requests.iter().any(is)
        };
        let claims = prepared.iter().filter(|claim| claim.name == wanted.name);
        let devices = claims.flat_map(|claim| claim.devices.iter().map(move |device| (claim, device)));
        found.extend(devices.filter(|(_, device)| is_meant(&device.requests)));
    }
    for claim in prepared {
        let own = claim.of_containers.iter().filter(|(name, _)| *name == container.name).map(|(_, request)| request);
        let is_own = |device: &&PreparedDevice| own.clone().any(|request| device.requests.contains(request));
        found.extend(claim.devices.iter().filter(is_own).map(|device| (claim, device)));
    }
    found.into_iter()
}

/// For monitors of the node.
pub fn told(context: &Context, pod: &Pod, container: &Container) -> Vec<DynamicResource> {
    let prepared = context.claims.prepared.lock().get(uid(pod)).cloned().unwrap_or_default();
    let mut told: Vec<DynamicResource> = Vec::new();
    for (claim, device) in used_by(container, &prepared) {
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
pub async fn unprepare(context: &Context, pod_uid: &str) -> Result<(), String> {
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
            let mut answer = call(context.claims.driver(driver)?.node_unprepare_resources(request)).await?.claims;
            if let Some(error) = answer.remove(&claim.uid).map(|answer| answer.error).filter(|error| !error.is_empty()) {
                return Err(format!("NodeUnprepareResources of {driver} failed for claim {}: {error}", claim.claim));
            }
        }
    }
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
}

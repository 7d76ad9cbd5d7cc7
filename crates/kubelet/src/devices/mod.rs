//! Devices that plugins offer, counted as a resource of the node (pkg/kubelet/cm/devicemanager): who has which, and what its containers need for it. What a
//! pod was given lies in its folder, so a new kubelet knows it too.

mod allocate;
mod authority;
mod choose;
mod damage;
mod draft;
mod lister;
mod server;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::Path;
use std::time::Duration;

use api::Quantity;
use api::core::v1::{ResourceHealth, ResourceStatus};
use parking_lot::Mutex;
use plugins::devices::DevicePluginOptions;
use plugins::devices::device_plugin_client::DevicePluginClient;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use tonic::transport::Channel;

use crate::context::Context;
use crate::files::{self, Damaged};
use crate::topology::hints::Mask;
pub use allocate::{add, release, unavailable};
pub use damage::Blocked;
pub use draft::Draft;
pub use lister::run as tell;
pub use server::{is_extended, register, run, serve_socket};

/// How long the devices of a plugin that has left are still counted in the node's capacity (upstream's endpointStopGracePeriod).
const GRACE: Duration = Duration::from_secs(300);
const FILE: &str = "devices.json";
/// The names of all resources that plugins offered here.
const KNOWN: &str = "device-plugins/resources.json";

/// What a plugin wants a container to have for its devices.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct Given {
    ids: BTreeSet<String>,
    envs: BTreeMap<String, String>,
    /// Inside, on the host, read-only.
    mounts: Vec<(String, String, bool)>,
    /// Inside, on the host, permissions.
    devices: Vec<(String, String, String)>,
    annotations: BTreeMap<String, String>,
    cdi: Vec<String>,
}

/// By container and resource.
type OfPod = BTreeMap<String, BTreeMap<String, Given>>;

struct Resource {
    /// Whether each device is healthy.
    devices: BTreeMap<String, bool>,
    /// The NUMA nodes of the devices that have any.
    nodes: BTreeMap<String, Mask>,
    client: DevicePluginClient<Channel>,
    options: DevicePluginOptions,
    /// Counts registrations: what an earlier plugin says late is void.
    turn: u64,
    lost: Option<Instant>,
}

#[derive(Default)]
struct State {
    resources: BTreeMap<String, Resource>,
    /// Their plugins may still be starting: a pod must not go without.
    known: BTreeSet<String>,
    /// By the pod's UID.
    given: HashMap<String, OfPod>,
    /// Pods whose checkpoint is unreadable, by UID. They may hold any device.
    damaged: HashMap<String, Damaged>,
    /// Set if the checkpoint of `known` was unreadable.
    known_lost: Option<(Instant, Damaged)>,
    turns: u64,
    has_changed: bool,
}

#[derive(Default)]
pub struct Devices {
    state: Mutex<State>,
}

impl Devices {
    /// Finds what the pods of an earlier kubelet have.
    pub fn load(root: &Path, pod_uids: &[String]) -> Self {
        let (given, damaged) = files::restore_pods::<OfPod>(root, pod_uids, FILE);
        let known = files::restore::<BTreeSet<String>>(&root.join(KNOWN));
        let known_lost = known.clone().err().map(|error| (base::clock::monotonic(), error));
        let mut known = known.ok().flatten().unwrap_or_default();
        known.extend(given.values().flat_map(BTreeMap::values).flat_map(BTreeMap::keys).cloned());
        let state = State { given, damaged, known, known_lost, ..State::default() };
        Self { state: Mutex::new(state) }
    }

    /// The container's entries in `allocatedResourcesStatus`.
    pub fn health(&self, pod_uid: &str, container: &str) -> Vec<ResourceStatus> {
        let state = self.state.lock();
        let health = |name: &String, id: &String| {
            let health = match state.resources.get(name).and_then(|resource| Some(*resource.devices.get(id)? && resource.lost.is_none())) {
                Some(true) => "Healthy",
                Some(false) => "Unhealthy",
                None => "Unknown",
            };
            ResourceHealth { resource_id: id.clone(), health: Some(health.into()), message: None }
        };
        let allocated = state.given.get(pod_uid).and_then(|of_pod| of_pod.get(container)).into_iter().flatten();
        allocated
            .map(|(name, given)| ResourceStatus {
                name: name.clone(),
                resources: Some(given.ids.iter().map(|id| health(name, id)).collect()),
            })
            .collect()
    }

    pub fn is_used_by(&self, pod_uid: &str) -> bool {
        self.state.lock().given.contains_key(pod_uid)
    }

    /// Whether a plugin has reported or disconnected since the last call.
    pub fn take_health_change(&self) -> bool {
        std::mem::take(&mut self.state.lock().has_changed)
    }
}

impl State {
    fn taken(&self, resource: &str) -> BTreeSet<String> {
        let all = self.given.values().flat_map(BTreeMap::values).filter_map(|of_container| of_container.get(resource));
        all.flat_map(|given| given.ids.iter().cloned()).collect()
    }

    /// Each resource with its devices, and the healthy ones of them. A plugin that left long ago counts as one without devices.
    fn counts(&self) -> Vec<(String, usize, usize)> {
        let count = |(name, resource): (&String, &Resource)| {
            if resource.lost.is_some_and(|lost| lost.elapsed() >= GRACE) {
                return (name.clone(), 0, 0);
            }
            let healthy = resource.devices.values().filter(|healthy| **healthy && resource.lost.is_none()).count();
            (name.clone(), resource.devices.len(), healthy)
        };
        let missing = self.known.iter().filter(|name| !self.resources.contains_key(*name));
        self.resources.iter().map(count).chain(missing.map(|name| (name.clone(), 0, 0))).collect()
    }
}

/// Puts the counts into what the node offers.
fn count(context: &Context) {
    let counts = context.devices.state.lock().counts();
    let mut machine = context.machine.write();
    let mut changed = false;
    for (name, all, healthy) in counts {
        let (all, healthy) = (Quantity(all.to_string()), Quantity(healthy.to_string()));
        changed |= machine.capacity.insert(name.clone(), all.clone()).as_ref() != Some(&all);
        changed |= machine.allocatable.insert(name, healthy.clone()).as_ref() != Some(&healthy);
    }
    if changed {
        context.csi.news.notify_one();
    }
}

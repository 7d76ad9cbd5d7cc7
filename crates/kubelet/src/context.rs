//! What every part of the kubelet shares. Holds no logic.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use api::Quantity;
use api::core::v1::{Node, ObjectReference, Pod, Service};
use api::features::Gate;
use api::release::{Change, Release};
use client::{Client, EventType, Informer, Recorder};
use parking_lot::{Mutex, RwLock};

use crate::cgroups::Cgroups;
use crate::claims::Claims;
use crate::cpus::Cpus;
use crate::csi::Csi;
use crate::devices::Devices;
use crate::eviction::thresholds::Pressure;
use crate::objects::Objects;
use crate::options::Settings;
use crate::pod;
use crate::pod::images::Images;
use crate::runtime::Cri;
use crate::runtime::pleg::Pleg;
use crate::status_manager::StatusManager;
use crate::volumes::certificates::Certificates;
use crate::volumes::tokens::Tokens;

/// What the machine offers, found once at start, and the node's own addresses.
#[derive(Clone, Debug, Default)]
pub struct Machine {
    pub capacity: BTreeMap<String, Quantity>,
    pub allocatable: BTreeMap<String, Quantity>,
    pub memory_bytes: i64,
    pub swap_bytes: i64,
    pub addresses: Vec<String>,
    pub apparmor: bool,
    pub selinux: bool,
}

pub struct Context {
    pub settings: Settings,
    pub client: Client,
    pub cri: Cri,
    pub cgroups: Cgroups,
    pub pleg: Arc<Pleg>,
    pub images: Images,
    pub image_access: crate::image_access::ImageAccess,
    pub objects: Objects,
    pub tokens: Tokens,
    pub certificates: Certificates,
    pub csi: Arc<Csi>,
    pub devices: Devices,
    pub cpus: Cpus,
    pub memory: crate::memory::Memory,
    pub topology: crate::topology::Topology,
    pub traces: crate::traces::Traces,
    pub sync_loop: crate::watchdog::Heartbeat,
    pub claims: Claims,
    pub services: Informer<Service>,
    pub node: Informer<Node>,
    pub pods: Informer<Pod>,
    pub statuses: StatusManager,
    pub recorder: Recorder,
    pub machine: RwLock<Machine>,
    pub pressure: RwLock<Pressure>,
    /// The machine is about to stop.
    pub going_down: AtomicBool,
    /// Pod workers are paused while this is not zero (`stop::pause`).
    pub pauses: tokio::sync::watch::Sender<usize>,
    pub shields: crate::shield::Shields,
    pub image_use: Mutex<crate::gc::ImageUse>,
    /// Probe attempts by their labels in `/metrics/probes`.
    pub probe_totals: Mutex<HashMap<base::scrape::Labels, u64>>,
    pub tasks: base::Tasks,
}

impl Context {
    pub fn has(&self, gate: Gate) -> bool {
        self.settings.features.has(gate)
    }

    pub fn includes(&self, change: Change) -> bool {
        self.settings.features.includes(change)
    }

    pub fn release(&self) -> Release {
        self.settings.features.release()
    }

    pub fn rules(&self) -> pod::resources::Rules {
        let machine = self.machine.read();
        self.cgroups.rules(&machine)
    }

    /// Records an event about the pod, or about one of its containers by `field_path`.
    pub fn event(&self, about: &Pod, field_path: Option<&str>, kind: EventType, reason: &str, note: impl Into<String>) {
        let reference = ObjectReference {
            api_version: Some("v1".into()),
            kind: Some("Pod".into()),
            namespace: about.metadata.namespace.clone(),
            name: about.metadata.name.clone(),
            uid: Some(pod::uid(about).to_owned()),
            resource_version: about.metadata.resource_version.clone(),
            field_path: field_path.map(str::to_owned),
        };
        self.recorder.event(&reference, kind, reason, "", note);
    }

    /// Records an event about this node. Where the UID is not used or not known yet, the name stands in for it.
    pub fn node_event(&self, kind: EventType, reason: &str, note: impl Into<String>) {
        let node = self.node.get(None, &self.settings.node_name).filter(|_| self.includes(crate::changes::NODE_EVENTS_HAVE_THE_UID));
        let reference = ObjectReference {
            kind: Some("Node".into()),
            name: Some(self.settings.node_name.clone()),
            uid: node.and_then(|node| node.metadata.uid.clone()).or_else(|| Some(self.settings.node_name.clone())),
            ..ObjectReference::default()
        };
        self.recorder.event(&reference, kind, reason, "", note);
    }
}

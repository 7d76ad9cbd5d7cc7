//! Volumes of drivers that speak the Container Storage Interface (pkg/volume/csi): which drivers are here, and which of their volumes are in use. What is
//! mounted stands on disk beside the mount, so a new kubelet goes on where an old one ended.

pub mod driver;
mod expansion;
mod mount;
pub mod record;
mod selinux;
pub mod source;
mod state;
mod unmount;
pub mod usage;

use std::collections::{BTreeSet, HashMap, HashSet};
use std::path::Path;
use std::sync::Arc;

use api::core::v1::Node;
use api::storage::v1::CSIDriver;
use client::Informer;
use parking_lot::{Mutex, RwLock};
use tokio::sync::{Notify, watch};

use crate::locks::NamedLocks;
use driver::Driver;
pub use mount::{ATTACH_LIMIT, Published, mount};
use record::Record;
pub use source::Source;
use state::MountState;
pub use unmount::{is_only_staged, tear_down};

/// The plugin's name in paths.
pub const PLUGIN: &str = "kubernetes.io/csi";

pub struct Csi {
    drivers: RwLock<HashMap<String, Driver>>,
    /// What the API says of drivers.
    objects: Informer<CSIDriver>,
    /// Volumes that a controller attached, or shall, by their names in the node's status.
    in_use: Mutex<BTreeSet<String>>,
    /// Volumes whose NodeStageVolume succeeded. Any other volume with a staging directory is uncertain.
    staged: Mutex<HashSet<String>>,
    /// By pod UID and `Record::name`.
    states: Mutex<HashMap<(String, String), MountState>>,
    /// What pods have of drivers: the pod's uid, its name for the volume, the volume.
    published: Mutex<Vec<(String, String, Record)>>,
    /// Calls about one volume come one after the other.
    locks: NamedLocks,
    /// The Node or a CSIDriver has changed.
    changes: watch::Sender<()>,
    /// The node's status has news that others wait for.
    pub news: Notify,
}

impl Csi {
    pub fn new(objects: Informer<CSIDriver>, node: &Informer<Node>, root: &Path) -> Arc<Self> {
        // One damaged pod directory must not keep the node from starting.
        let warn = |error: &String| tracing::warn!(error, "cannot reconstruct a pod's CSI volumes");
        let records: Vec<_> = record::scan(root).into_iter().filter_map(|record| record.inspect_err(warn).ok()).collect();
        let states = records.iter().map(|(uid, record)| ((uid.clone(), record.name.clone()), MountState::Uncertain)).collect();
        let in_use = records.into_iter().filter(|(_, record)| !record.attachment.is_empty()).map(|(_, record)| record.unique_name());
        let csi = Arc::new(Self {
            drivers: RwLock::default(),
            objects,
            in_use: Mutex::new(in_use.collect()),
            staged: Mutex::default(),
            published: Mutex::default(),
            states: Mutex::new(states),
            locks: NamedLocks::default(),
            changes: watch::Sender::new(()),
            news: Notify::new(),
        });
        let changes = csi.changes.clone();
        csi.objects.on_change(move |_| changes.send_replace(()));
        let told = Arc::downgrade(&csi);
        node.on_change(move |delta| {
            if let Some(csi) = told.upgrade() {
                csi.changes.send_replace(());
                let [old, new] = [delta.old(), delta.current()].map(|node| node?.status.as_ref()?.capacity.as_ref());
                if old != new {
                    csi.news.notify_one();
                }
            }
        });
        csi
    }

    /// For `node.status.volumesInUse`: what must not be detached.
    pub fn in_use(&self) -> Vec<String> {
        self.in_use.lock().iter().cloned().collect()
    }

    /// The volume that a pod has under this name, if a driver brought it.
    pub fn published(&self, pod_uid: &str, volume: &str) -> Option<Record> {
        self.published.lock().iter().find(|(pod, name, _)| pod == pod_uid && name == volume).map(|(.., record)| record.clone())
    }

    fn driver(&self, name: &str) -> Result<Driver, String> {
        let known = self.drivers.read().get(name).cloned();
        known.ok_or_else(|| format!("driver name {name} not found in the list of registered CSI drivers"))
    }

    /// Whether a volume that the pod had is no longer mounted. A new container would write to the node's disk instead.
    pub fn is_lost(&self, pod_uid: &str, volume: &str) -> bool {
        self.published(pod_uid, volume).is_some_and(|record| self.state(pod_uid, &record) != MountState::Mounted)
    }

    fn state(&self, pod_uid: &str, record: &Record) -> MountState {
        self.states.lock().get(&(pod_uid.to_owned(), record.name.clone())).copied().unwrap_or(MountState::NotMounted)
    }

    fn set_state(&self, pod_uid: &str, record: &Record, state: MountState) {
        let key = (pod_uid.to_owned(), record.name.clone());
        match state {
            MountState::NotMounted => self.states.lock().remove(&key),
            MountState::Uncertain | MountState::Mounted => self.states.lock().insert(key, state),
        };
    }
}

//! The memory manager (`memoryManagerPolicy: Static`): pins the containers of Guaranteed pods to NUMA nodes that have room for them.

mod checkpoint;
mod pool;

use std::io;
use std::path::PathBuf;

use api::core::v1::Pod;
use container_api::cri as pb;
use host::cpus::{CpuSet, NumaNode};
use parking_lot::Mutex;

use crate::node::info;
use crate::options::{MemoryPolicy, Settings};
use crate::pod::resources::qos;
use crate::pod::{pod_level, regular_containers, uid};
use crate::run_blocking;
use pool::Pool;
pub use pool::{Block, Draft, Reservation};

#[derive(Debug, thiserror::Error)]
pub enum MemoryError {
    #[error("the reserved memory configuration references a NUMA node {0} that does not exist on this machine")]
    UnknownNode(usize),
    #[error("reservedMemory: {resource:?} on NUMA node {node} must be given once, be positive, and not exceed what the node has")]
    Reservation { node: usize, resource: String },
    #[error(
        "reservedMemory: the total amount {reserved:?} of type {resource:?} is not equal to the value {expected:?} determined by Node Allocatable feature"
    )]
    Total { resource: String, reserved: String, expected: String },
    #[error("[memorymanager] you should specify the system reserved memory")]
    NothingReserved,
    #[error(
        "could not restore state from checkpoint: {cause}, please drain this node and delete the memory manager checkpoint file {path:?} before restarting Kubelet"
    )]
    Checkpoint { path: PathBuf, cause: io::Error },
}

struct Manager {
    pool: Mutex<Pool>,
    path: PathBuf,
    /// Keeps an older state from overwriting a newer one.
    saving: tokio::sync::Mutex<()>,
}

impl Manager {
    async fn save(&self) -> io::Result<()> {
        let _held = self.saving.lock().await;
        let (path, pool) = (self.path.clone(), self.pool.lock().clone());
        run_blocking(move || checkpoint::save(&path, &pool)).await
    }
}

/// Empty with the policy `None`.
pub struct Memory(Option<Manager>);

impl Memory {
    pub fn load(settings: &Settings, host: &[NumaNode]) -> Result<Self, MemoryError> {
        let config = &settings.config;
        if config.memory_manager_policy == MemoryPolicy::None {
            return Ok(Self(None));
        }
        let total = host.iter().map(|node| node.memory_bytes).sum();
        let expected = |resource: &str| {
            let threshold = config.eviction_hard.get(&format!("{resource}.available")).and_then(|text| info::threshold(text, total));
            (info::reserved(settings, resource) / 1000).unsigned_abs() + threshold.unwrap_or(0)
        };
        let (mut pool, path) = (Pool::new(host, &config.reserved_memory, expected)?, settings.root_dir.join("memory_manager_state"));
        pool.assignments = checkpoint::load(&path, pool.nodes()).map_err(|cause| MemoryError::Checkpoint { path: path.clone(), cause })?;
        Ok(Self(Some(Manager { pool: Mutex::new(pool), path, saving: tokio::sync::Mutex::default() })))
    }

    pub fn pins(&self, pod: &Pod) -> bool {
        self.0.is_some() && qos(pod) == "Guaranteed" && !pod_level::is_set(pod)
    }

    /// Whether the pod needs NUMA nodes and has none yet.
    pub fn is_missing(&self, pod: &Pod) -> bool {
        self.pins(pod) && regular_containers(pod).iter().any(|container| self.blocks(uid(pod), &container.name).is_empty())
    }

    pub fn draft(&self, pod: &Pod) -> Option<Draft> {
        self.0.as_ref().filter(|_| self.pins(pod)).map(|manager| Draft { pool: manager.pool.lock().clone(), exited: Vec::new() })
    }

    pub async fn commit(&self, pod_uid: &str, draft: Option<Draft>) -> io::Result<()> {
        let (Some(manager), Some(mut draft)) = (&self.0, draft) else { return Ok(()) };
        manager.pool.lock().assignments.extend(draft.pool.assignments.remove_entry(pod_uid));
        manager.save().await
    }

    /// Releases the memory of all other pods.
    pub async fn keep_only(&self, keep: impl Fn(&str) -> bool) {
        let Some(manager) = &self.0 else { return };
        let released = manager.pool.lock().assignments.extract_if(.., |uid, _| !keep(uid)).count();
        if released > 0
            && let Err(error) = manager.save().await
        {
            tracing::warn!(path = %manager.path.display(), %error, "cannot write the memory manager checkpoint");
        }
    }

    pub fn blocks(&self, pod_uid: &str, container: &str) -> Vec<Block> {
        self.0.as_ref().and_then(|manager| manager.pool.lock().assignments.get(pod_uid)?.get(container).cloned()).unwrap_or_default()
    }

    pub fn allocatable(&self) -> Vec<Block> {
        let capacity = self.0.as_ref().map(|manager| manager.pool.lock().capacity.clone()).unwrap_or_default();
        let blocks = capacity.into_iter().flat_map(|(id, node)| {
            node.into_iter().map(move |(resource, capacity)| Block { nodes: vec![id].into(), resource, size: capacity.allocatable })
        });
        blocks.filter(|block| block.size > 0).collect()
    }

    pub fn pin(&self, pod: &Pod, container: &str, config: &mut pb::ContainerConfig) {
        if let Some(resources) = config.linux.as_mut().and_then(|linux| linux.resources.as_mut()) {
            resources.cpuset_mems =
                CpuSet(self.blocks(uid(pod), container).iter().flat_map(|block| block.nodes.nodes()).collect()).to_string();
        }
    }
}

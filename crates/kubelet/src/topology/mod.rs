//! The topology manager: gives a pod its exclusive CPUs, pinned memory and devices, on the same NUMA nodes if the policy asks for that.
//! Each manager works on a draft, so a pod that does not fit takes nothing from the others.

pub mod hints;
mod policy;
#[cfg(test)]
mod tests;

use api::core::v1::Pod;
use host::cpus::{Cpu, NumaNode};

use crate::context::Context;
use crate::options::{MemoryPolicy, Settings, TopologyPolicy};
use crate::pod::{init_containers, is_sidecar, regular_containers, uid};
use crate::{cpus, devices, memory};
use hints::{Hint, Mask, Subject};
pub use policy::Policy;

/// Hints enumerate every subset of the nodes.
const MAX_POPULATED_NODES: usize = 16;

#[derive(Debug, thiserror::Error)]
pub enum TopologyError {
    #[error("topologyManagerScope (--topology-manager-scope) {0:?} must be one of: \"container\", or \"pod\"")]
    Scope(String),
    #[error("unknown Topology Manager Policy option: {0:?}")]
    UnknownOption(String),
    #[error("topology manager policy beta-level options not enabled, but option {0:?} provided")]
    BetaOption(String),
    #[error("bad value for option {name:?}: it must be {expected}")]
    OptionValue { name: String, expected: &'static str },
    #[error("the topology manager is unsupported on machines with more than {0} NUMA Nodes; see the option max-allowable-numa-nodes")]
    TooManyNodes(usize),
    #[error("the topology and memory managers support at most {MAX_POPULATED_NODES} NUMA nodes with CPUs or memory, with IDs below 64")]
    Unsupported,
    #[error("cannot discover NUMA topology: {0}")]
    Discovery(#[from] std::io::Error),
}

/// Why a pod is rejected.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("Resources cannot be allocated with Topology locality")]
    Affinity,
    #[error("SMT Alignment Error: {0}")]
    SmtAlignment(String),
    #[error("Allocate failed due to {0}, which is unexpected")]
    Allocation(String),
}

impl Refusal {
    pub fn reason(&self) -> &'static str {
        match self {
            Self::Affinity => "TopologyAffinityError",
            Self::SmtAlignment(_) => "SMTAlignmentError",
            Self::Allocation(_) => "UnexpectedAdmissionError",
        }
    }
}

impl From<std::io::Error> for Refusal {
    fn from(error: std::io::Error) -> Self {
        Self::Allocation(error.to_string())
    }
}

#[derive(Default)]
pub struct Topology {
    /// Those with CPUs or memory. Empty unless a policy needs them.
    pub nodes: Vec<NumaNode>,
    /// Held from the draft to its commit. Releases need no lock: they only free more.
    admitting: tokio::sync::Mutex<()>,
}

impl Topology {
    pub fn discover(settings: &Settings) -> Result<Self, TopologyError> {
        if settings.topology.is_none() && settings.config.memory_manager_policy == MemoryPolicy::None {
            return Ok(Self::default());
        }
        let mut nodes = host::cpus::numa_nodes()?;
        if nodes.is_empty() {
            nodes.push(crate::node::info::whole_host());
        }
        Self::new(settings.topology, nodes, &host::cpus::topology()?)
    }

    fn new(policy: Option<Policy>, mut nodes: Vec<NumaNode>, cpus: &[Cpu]) -> Result<Self, TopologyError> {
        if let Some(policy) = policy.filter(|policy| nodes.len() > policy.max_nodes) {
            return Err(TopologyError::TooManyNodes(policy.max_nodes));
        }
        nodes.retain(|node| node.memory_bytes > 0 || cpus.iter().any(|cpu| cpu.node == node.id));
        if nodes.len() > MAX_POPULATED_NODES || nodes.iter().any(|node| node.id >= 64) {
            return Err(TopologyError::Unsupported);
        }
        Ok(Self { nodes, ..Self::default() })
    }
}

/// Copies of the state of those managers that the pod needs.
struct Draft {
    cpus: Option<cpus::Draft>,
    memory: Option<memory::Draft>,
    devices: devices::Draft,
}

impl Draft {
    async fn place(&mut self, pod: &Pod, policy: Option<Policy>, host: &[NumaNode]) -> Result<(), Refusal> {
        let of_pod = self.affinity(Subject { pod, container: None }, policy, host)?;
        // An init container that exits passes its resources on to the next containers.
        let init = init_containers(pod).iter().map(|container| (container, !is_sidecar(container)));
        let containers: Vec<_> = init.chain(regular_containers(pod).iter().map(|container| (container, false))).collect();
        for (container, passes_on) in containers {
            let affinity = self.affinity(Subject { pod, container: Some(container) }, policy, host)?.or(of_pod);
            let nodes = affinity.map(|hint| hint.nodes).unwrap_or_default();
            self.devices.assign(container, nodes).await.map_err(Refusal::Allocation)?;
            if let Some(cpus) = &mut self.cpus {
                cpus.assign(pod, container, passes_on, nodes)?;
            }
            if let Some(memory) = &mut self.memory {
                memory.assign(pod, container, passes_on, affinity)?;
            }
        }
        Ok(())
    }

    fn affinity(&self, subject: Subject<'_>, policy: Option<Policy>, host: &[NumaNode]) -> Result<Option<Hint>, Refusal> {
        let Some(policy) = policy.filter(|policy| policy.aligns_whole_pods == subject.container.is_none()) else { return Ok(None) };
        let mut hints = self.devices.hints(subject, host.iter().map(|node| node.id).collect::<Mask>());
        hints.extend(self.cpus.as_ref().and_then(|cpus| cpus.hints(subject)));
        hints.extend(self.memory.as_ref().map(|memory| memory.hints(subject)));
        policy.merge(host, &hints)
    }
}

/// Gives the pod what it still lacks. A pod that was started before a policy was set keeps running: its memory stays where it is,
/// and it is not rejected for its alignment.
pub async fn admit(context: &Context, pod: &Pod, is_running: bool) -> Result<(), Refusal> {
    if !(context.cpus.is_missing(pod) || context.devices.is_missing(pod) || !is_running && context.memory.is_missing(pod)) {
        return Ok(());
    }
    let _held = context.topology.admitting.lock().await;
    let _shield = context.shields.raise(uid(pod)).await;
    let memory = context.memory.draft(pod).filter(|_| !is_running);
    let mut draft = Draft { cpus: context.cpus.draft(pod), memory, devices: context.devices.draft(pod) };
    let policy =
        context.settings.topology.map(|policy| if is_running { Policy { kind: TopologyPolicy::BestEffort, ..policy } } else { policy });
    draft.place(pod, policy, &context.topology.nodes).await?;
    // After a crash between these, the assignments on disk are the hints for the rest.
    context.cpus.commit(uid(pod), draft.cpus).await?;
    context.memory.commit(uid(pod), draft.memory).await?;
    draft.devices.commit(context, pod).await.map_err(Refusal::Allocation)
}

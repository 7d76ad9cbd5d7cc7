//! The memory and huge pages of each NUMA node, and the containers that are pinned to them. Pure.
//!
//! The kernel may satisfy a container from any of its nodes. So that every guarantee holds, the node sets in use never overlap in part.

use std::collections::BTreeMap;

use api::Quantity;
use api::core::v1::{Container, Pod};
use host::cpus::NumaNode;
use serde::{Deserialize, Serialize};

use super::MemoryError;
use crate::node::info::binary;
use crate::pod::resources::{limit, request, units};
use crate::pod::uid;
use crate::topology::Refusal;
use crate::topology::hints::{Hint, Mask, Subject};

/// An entry of `reservedMemory`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct Reservation {
    numa_node: usize,
    limits: BTreeMap<String, Quantity>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Block {
    #[serde(rename = "numaAffinity")]
    pub nodes: Mask,
    /// `memory` or `hugepages-2Mi`.
    #[serde(rename = "type")]
    pub resource: String,
    pub size: u64,
}

/// By pod UID and container.
pub type Assignments = BTreeMap<String, BTreeMap<String, Vec<Block>>>;

#[derive(Clone, Copy, Debug)]
pub struct Capacity {
    pub total: u64,
    pub reserved: u64,
    pub allocatable: u64,
}

#[derive(Clone, Debug)]
pub struct Pool {
    /// By NUMA node and resource.
    pub capacity: BTreeMap<usize, BTreeMap<String, Capacity>>,
    pub assignments: Assignments,
}

fn capacity(node: &NumaNode) -> BTreeMap<String, Capacity> {
    let whole = |total| Capacity { total, reserved: 0, allocatable: total };
    let pools = node.huge_pages.iter().map(|(size, count)| (format!("hugepages-{}", binary(size.cast_signed()).0), whole(size * count)));
    let mut all: BTreeMap<String, Capacity> = pools.collect();
    let allocatable = node.memory_bytes.saturating_sub(all.values().map(|pool| pool.total).sum());
    all.insert("memory".into(), Capacity { allocatable, ..whole(node.memory_bytes) });
    all
}

impl Pool {
    /// The reservations must add up to `expected`, which the scheduler has subtracted from the node's capacity.
    pub fn new(host: &[NumaNode], reservations: &[Reservation], expected: impl Fn(&str) -> u64) -> Result<Self, MemoryError> {
        let mut capacity: BTreeMap<_, _> = host.iter().filter(|node| node.memory_bytes > 0).map(|node| (node.id, capacity(node))).collect();
        let mut sums = BTreeMap::from([("memory", 0)]);
        for Reservation { numa_node, limits } in reservations {
            let node = capacity.get_mut(numa_node).ok_or(MemoryError::UnknownNode(*numa_node))?;
            for (resource, quantity) in limits {
                let invalid = || MemoryError::Reservation { node: *numa_node, resource: resource.clone() };
                let own = node.get_mut(resource).filter(|own| own.reserved == 0).ok_or_else(invalid)?;
                own.reserved = u64::try_from(units(Some(quantity))).ok().filter(|bytes| *bytes > 0).ok_or_else(invalid)?;
                own.allocatable = own.allocatable.checked_sub(own.reserved).ok_or_else(invalid)?;
                *sums.entry(resource).or_default() += own.reserved;
            }
        }
        if let Some((resource, sum)) = sums.iter().find(|(resource, sum)| **sum != expected(resource)) {
            let [reserved, expected] = [*sum, expected(resource)].map(|bytes| binary(bytes.cast_signed()).0);
            return Err(MemoryError::Total { resource: (*resource).into(), reserved, expected });
        }
        if sums["memory"] == 0 {
            return Err(MemoryError::NothingReserved);
        }
        Ok(Self { capacity, assignments: Assignments::new() })
    }

    pub fn nodes(&self) -> Mask {
        self.capacity.keys().copied().collect()
    }

    pub fn blocks(&self) -> impl Iterator<Item = &Block> {
        self.assignments.values().flat_map(BTreeMap::values).flatten()
    }

    pub fn allocatable(&self, nodes: Mask, resource: &str) -> u64 {
        self.capacity.iter().filter(|(id, _)| nodes.has(**id)).filter_map(|(_, node)| Some(node.get(resource)?.allocatable)).sum()
    }

    pub fn used(&self, nodes: Mask, resource: &str) -> u64 {
        size_of(self.blocks(), nodes, resource)
    }
}

fn size_of<'a>(blocks: impl Iterator<Item = &'a Block>, nodes: Mask, resource: &str) -> u64 {
    blocks.filter(|block| block.nodes == nodes && block.resource == resource).fold(0, |sum, block| sum.saturating_add(block.size))
}

/// A copy of the pool, on which one pod's containers are placed.
pub struct Draft {
    pub(super) pool: Pool,
    /// Init containers whose blocks the next containers can take over.
    pub(super) exited: Vec<String>,
}

impl Draft {
    fn requests(&self, subject: Subject<'_>) -> BTreeMap<String, u64> {
        let bytes = |name| subject.amount(|container| units(request(container, name).or(limit(container, name))).max(0).unsigned_abs());
        let resources = self.pool.capacity.values().flat_map(BTreeMap::keys);
        resources.map(|name| (name.clone(), bytes(name))).filter(|(_, bytes)| *bytes > 0).collect()
    }

    fn blocks_of(&self, pod: &Pod, containers: impl Fn(&String) -> bool) -> impl Iterator<Item = &Block> {
        self.pool.assignments.get(uid(pod)).into_iter().flatten().filter(move |(name, _)| containers(name)).flat_map(|(_, blocks)| blocks)
    }

    fn candidates(&self, subject: Subject<'_>) -> Vec<Hint> {
        let (pool, requests) = (&self.pool, self.requests(subject));
        let free = |mask: Mask, resource: &str| {
            let reusable = size_of(self.blocks_of(subject.pod, |name| self.exited.contains(name)), mask, resource);
            pool.allocatable(mask, resource).saturating_sub(pool.used(mask, resource) - reusable)
        };
        let keeps_groups = |mask: Mask| pool.blocks().all(|block| block.nodes == mask || !block.nodes.overlaps(mask));
        Hint::all(
            pool.nodes(),
            |mask| requests.iter().all(|(resource, bytes)| pool.allocatable(mask, resource) >= *bytes),
            |mask| keeps_groups(mask) && requests.iter().all(|(resource, bytes)| free(mask, resource) >= *bytes),
        )
    }

    pub fn hints(&self, subject: Subject<'_>) -> Vec<Hint> {
        let own = self.blocks_of(subject.pod, |name| subject.includes(name)).flat_map(|block| block.nodes.nodes());
        Hint::fixed(own.collect()).unwrap_or_else(|| self.candidates(subject))
    }

    /// Uses the narrowest set of nodes that includes the affinity.
    pub fn assign(&mut self, pod: &Pod, container: &Container, passes_on: bool, affinity: Option<Hint>) -> Result<(), Refusal> {
        if self.blocks_of(pod, |name| *name == container.name).next().is_none() {
            let subject = Subject { pod, container: Some(container) };
            let wanted = affinity.map(|hint| hint.nodes.intersection(self.pool.nodes())).unwrap_or_default();
            let is_exact = affinity.is_some_and(|hint| hint.is_preferred);
            let found = self.candidates(subject).into_iter().find(|hint| hint.nodes == wanted || !is_exact && hint.nodes.contains(wanted));
            let nodes =
                found.ok_or_else(|| Refusal::Allocation("[memorymanager] no NUMA nodes with enough memory are available".into()))?.nodes;
            let blocks = self.requests(subject).into_iter().map(|(resource, size)| Block { nodes, resource, size }).collect();
            self.insert(uid(pod), &container.name, blocks);
        }
        self.exited.extend(passes_on.then(|| container.name.clone()));
        Ok(())
    }

    /// Shrinks the blocks of init containers by what is reused, so that a pod's blocks add up to its peak.
    fn insert(&mut self, pod_uid: &str, container: &str, blocks: Vec<Block>) {
        let of_pod = self.pool.assignments.entry(pod_uid.to_owned()).or_default();
        for block in &blocks {
            let earlier = of_pod.iter_mut().filter(|(name, _)| self.exited.contains(name)).flat_map(|(_, blocks)| blocks);
            let mut left = block.size;
            for old in earlier.filter(|old| old.nodes == block.nodes && old.resource == block.resource) {
                let reused = left.min(old.size);
                (old.size, left) = (old.size - reused, left - reused);
            }
        }
        of_pod.insert(container.to_owned(), blocks);
    }
}

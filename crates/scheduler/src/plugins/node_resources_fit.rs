//! NodeResourcesFit: what a pod asks for must be free; nodes are scored by how much is left or used (LeastAllocated by default).

use std::borrow::Cow;

use api::core::v1::Node;

use super::shares::{Demand, Strategy, Weighted};
use crate::framework::{ClusterEvent, Events, Filter, Plugin, Points, PreFilter, Refusal};
use crate::state::{Cache, NodeInfo, PodInfo, Resources};

pub struct NodeResourcesFit {
    pub strategy: Strategy,
    pub resources: Vec<Weighted>,
    /// Extended resources that somebody else looks after, by name or by what is before the slash.
    pub ignored: Vec<String>,
    pub ignored_groups: Vec<String>,
}

impl Default for NodeResourcesFit {
    fn default() -> Self {
        Self { strategy: Strategy::LeastAllocated, resources: Weighted::defaults(), ignored: Vec::new(), ignored_groups: Vec::new() }
    }
}

impl NodeResourcesFit {
    fn ignores(&self, name: &str) -> bool {
        let group = name.split_once('/').map(|(group, _)| group);
        self.ignored.iter().any(|known| known == name) || group.is_some_and(|group| self.ignored_groups.iter().any(|known| known == group))
    }
}

fn allocatable(node: &Node) -> Resources {
    node.status.as_ref().and_then(|status| status.allocatable.as_ref()).map(Resources::from_map).unwrap_or_default()
}

/// Bits of a refusal's code; the extended resources follow.
const PODS: u32 = 1;
const CPU: u32 = 2;
const MEMORY: u32 = 4;
const STORAGE: u32 = 8;
const EXTENDED: u32 = 16;

struct Fits<'a> {
    wanted: &'a Resources,
    /// The extended resources that count. More than there are bits for share the last one.
    extended: Vec<Extended<'a>>,
}

struct Extended<'a> {
    name: &'a str,
    wanted: i64,
    /// A class of devices stands for it: nodes without a plugin for it are the business of DynamicResources.
    has_class: bool,
}

impl Filter for Fits<'_> {
    fn test(&self, node: &NodeInfo, _cluster: &Cache) -> Result<(), Refusal> {
        let (want, have, used) = (self.wanted, &node.allocatable, &node.requested);
        let mut refusal = Refusal::resolvable(if node.pods.len() as i64 + 1 > node.allowed_pods { PODS } else { 0 });
        let mut check = |code: u32, wanted: i64, total: i64, used: i64| {
            if wanted > 0 && wanted > total - used {
                refusal.code |= code;
                refusal.resolvable &= wanted <= total;
            }
        };
        check(CPU, want.milli_cpu, have.milli_cpu, used.milli_cpu);
        check(MEMORY, want.memory, have.memory, used.memory);
        check(STORAGE, want.ephemeral_storage, have.ephemeral_storage, used.ephemeral_storage);
        for (at, one) in self.extended.iter().enumerate() {
            let total = have.get(one.name);
            if total > 0 || !one.has_class {
                check(EXTENDED << at.min(27), one.wanted, total, used.get(one.name));
            }
        }
        if refusal.code == 0 { Ok(()) } else { Err(refusal) }
    }

    fn is_local(&self) -> bool {
        true
    }

    fn reasons(&self, code: u32) -> Vec<Cow<'static, str>> {
        let plain = [
            (PODS, "Too many pods"),
            (CPU, "Insufficient cpu"),
            (MEMORY, "Insufficient memory"),
            (STORAGE, "Insufficient ephemeral-storage"),
        ];
        let plain = plain.into_iter().filter(|(bit, _)| code & bit != 0).map(|(_, reason)| reason.into());
        let extended = self.extended.iter().enumerate().filter(|(at, _)| code & (EXTENDED << at.min(&27)) != 0);
        plain.chain(extended.map(|(_, one)| format!("Insufficient {}", one.name).into())).collect()
    }
}

impl Plugin for NodeResourcesFit {
    fn name(&self) -> &'static str {
        "NodeResourcesFit"
    }

    fn points(&self) -> Points {
        Points::PRE_FILTER.and(Points::FILTER).and(Points::PRE_SCORE).and(Points::SCORE)
    }

    fn waits_for(&self) -> Events {
        Events::NODES.and(Events::POD_LEFT).and(Events::VOLUMES)
    }

    fn may_help(&self, event: &ClusterEvent<'_>, pod: &PodInfo) -> bool {
        match event {
            ClusterEvent::NodeAdded(node) => {
                let there = allocatable(node);
                let mut wanted = pod.requests.extended.iter().filter(|(name, _)| !self.ignores(name));
                pod.requests.milli_cpu <= there.milli_cpu
                    && pod.requests.memory <= there.memory
                    && wanted.all(|(name, wanted)| *wanted <= there.get(name))
            }
            ClusterEvent::PodLeft(_) => true,
            ClusterEvent::NodeUpdated { old, new } => {
                old.status.as_ref().map(|status| &status.allocatable) != new.status.as_ref().map(|status| &status.allocatable)
            }
            // A class of devices may stand for a resource that no node has.
            ClusterEvent::VolumesChanged => pod.requests.extended.iter().any(|(name, _)| name.contains('/')),
            _ => false,
        }
    }

    fn pre_filter<'a>(&'a self, pod: &'a PodInfo, cluster: &mut Cache) -> PreFilter<'a> {
        let extended = pod.requests.extended.iter().filter(|(name, _)| !self.ignores(name));
        let extended = extended.map(|(name, wanted)| {
            let has_class = cluster.devices.class_of(name).is_some();
            Extended { name, wanted: *wanted, has_class }
        });
        PreFilter::Ask(Box::new(Fits { wanted: &pod.requests, extended: extended.collect() }))
    }

    fn scores_resources(&self) -> bool {
        true
    }

    fn score(&self, pod: &PodInfo, nodes: &[u32], cluster: &mut Cache, scores: &mut [i64]) -> bool {
        let demand = Demand::new(pod, &self.resources, true);
        for (score, place) in scores.iter_mut().zip(nodes) {
            *score = self.strategy.score(demand.on(cluster.at(*place)));
        }
        true
    }
}

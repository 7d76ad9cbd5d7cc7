//! The topology manager's settings, and the merge of the managers' hints into one NUMA affinity. Pure.

use std::collections::BTreeSet;

use api::features::{Features, Gate, boolean};
use host::cpus::NumaNode;

use super::hints::{Hint, Mask};
use super::{Refusal, TopologyError};
use crate::changes::MAX_NUMA_NODES_IS_STABLE;
use crate::options::{KubeletConfiguration, TopologyPolicy};

const DEFAULT_MAX_NODES: usize = 8;
/// Bounds the search for a compromise. With up to eight NUMA nodes, these are all hints.
const MAX_HINTS: usize = 256;

#[derive(Clone, Copy, Debug)]
pub struct Policy {
    pub kind: TopologyPolicy,
    pub aligns_whole_pods: bool,
    pub max_nodes: usize,
    pub prefers_closest: bool,
}

impl Policy {
    /// With the policy `none`, the scope and the options are not read.
    pub fn read(config: &KubeletConfiguration, features: &Features) -> Result<Option<Self>, TopologyError> {
        let kind = config.topology_manager_policy;
        let aligns_whole_pods = match config.topology_manager_scope.as_str() {
            _ if kind == TopologyPolicy::None => return Ok(None),
            "container" => false,
            "pod" => true,
            other => return Err(TopologyError::Scope(other.into())),
        };
        let mut policy = Self { kind, aligns_whole_pods, max_nodes: DEFAULT_MAX_NODES, prefers_closest: false };
        let may_set_max = features.includes(MAX_NUMA_NODES_IS_STABLE) || features.has(Gate::TopologyManagerPolicyBetaOptions);
        for (name, text) in &config.topology_manager_policy_options {
            let invalid = |expected| TopologyError::OptionValue { name: name.clone(), expected };
            match name.as_str() {
                "prefer-closest-numa-nodes" => policy.prefers_closest = boolean(text).ok_or_else(|| invalid("true or false"))?,
                "max-allowable-numa-nodes" if !may_set_max => return Err(TopologyError::BetaOption(name.clone())),
                "max-allowable-numa-nodes" => {
                    policy.max_nodes = text.parse().ok().filter(|max| *max >= DEFAULT_MAX_NODES).ok_or_else(|| invalid("8 or more"))?;
                }
                _ => return Err(TopologyError::UnknownOption(name.clone())),
            }
        }
        Ok(Some(policy))
    }

    /// `resources` has the hints for each resource that has a location. `None` means any NUMA node.
    pub fn merge(&self, host: &[NumaNode], resources: &[Vec<Hint>]) -> Result<Option<Hint>, Refusal> {
        let preferred = |hints: &Vec<Hint>| hints.iter().filter(|hint| hint.is_preferred).map(|hint| hint.nodes).collect::<BTreeSet<_>>();
        let Some(agreed) = resources.iter().map(preferred).reduce(|one, other| &one & &other) else { return Ok(None) };
        let allowed = agreed.into_iter().filter(|mask| self.kind != TopologyPolicy::SingleNumaNode || mask.len() == 1);
        match allowed.min_by_key(|mask| (self.distance(host, *mask), *mask)) {
            Some(nodes) => Ok(Some(Hint { nodes, is_preferred: true })),
            None if self.kind == TopologyPolicy::BestEffort => {
                Ok(self.compromise(host, resources).map(|nodes| Hint { nodes, is_preferred: false }))
            }
            None => Err(Refusal::Affinity),
        }
    }

    /// The intersection of one hint per resource that is as wide as the most demanding resource needs, else narrower, else wider.
    fn compromise(&self, host: &[NumaNode], resources: &[Vec<Hint>]) -> Option<Mask> {
        let width = resources.iter().filter_map(|hints| Some(hints.first()?.nodes.len())).max()?;
        let masks = |hints: &Vec<Hint>| hints.iter().take(MAX_HINTS).map(|hint| hint.nodes).collect::<BTreeSet<_>>();
        let combine = |ones: BTreeSet<Mask>, others: BTreeSet<Mask>| {
            let mut combined = BTreeSet::new();
            ones.iter().for_each(|one| combined.extend(others.iter().map(|other| one.intersection(*other))));
            combined
        };
        let candidates = resources.iter().filter(|hints| !hints.is_empty()).map(masks).reduce(combine)?;
        let rank = |mask: &Mask| (mask.len() > width, mask.len().abs_diff(width), self.distance(host, *mask), *mask);
        candidates.into_iter().filter(|mask| !mask.is_empty()).min_by_key(rank)
    }

    /// A sum suffices, because only masks of one width are compared.
    fn distance(&self, host: &[NumaNode], mask: Mask) -> u64 {
        let nodes = host.iter().filter(|node| self.prefers_closest && mask.has(node.id));
        nodes.flat_map(|node| &node.distances).filter(|(other, _)| mask.has(**other)).map(|(_, distance)| distance).sum()
    }
}

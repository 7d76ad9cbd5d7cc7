//! TopologyPlacementGenerator: a group whose PodGroup names a topology stays within one domain of it, such as a rack (KEP-5732).

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use client::ObjectKey;

use crate::framework::{Events, Plugin, Points};
use crate::state::{Cache, NodeInfo};

pub const NAME: &str = "TopologyPlacementGenerator";

pub struct TopologyPlacement;

/// The nodes of one value of the label, and what is taken of them.
#[derive(Default)]
struct Domain {
    nodes: Vec<String>,
    used: [i64; 2],
    all: [i64; 2],
}

impl Domain {
    fn add(&mut self, node: &NodeInfo) {
        self.nodes.push(node.name.to_string());
        for (sum, of) in [(&mut self.used, &node.requested), (&mut self.all, &node.allocatable)] {
            sum[0] += of.milli_cpu;
            sum[1] = sum[1].saturating_add(of.memory);
        }
    }

    /// In thousandths of CPU and memory together.
    fn fullness(&self) -> i64 {
        let share = |at: usize| i128::from(self.used[at]) * 1000 / i128::from(self.all[at].max(1));
        i64::try_from(share(0) + share(1)).unwrap_or(i64::MAX)
    }
}

impl Plugin for TopologyPlacement {
    fn name(&self) -> &'static str {
        NAME
    }

    fn points(&self) -> Points {
        Points::PLACEMENT_GENERATE
    }

    fn waits_for(&self) -> Events {
        Events::NODES.and(Events::POD_LEFT)
    }

    /// The fullest domains come first. Where some pods of the group run, the others can only follow them.
    fn placements(&self, group: &ObjectKey, cluster: &Cache) -> Option<Vec<Vec<String>>> {
        let group = cluster.groups.get(group)?;
        let constraints = group.object.as_ref()?.spec.scheduling_constraints.as_ref()?;
        let topology = &constraints.topology.as_ref()?.first()?.key;
        let domain_of = |node: &NodeInfo| node.labels().get(topology).cloned();
        let settled: BTreeSet<Option<String>> = group.with_node().filter_map(|uid| cluster.node_of(uid)).map(domain_of).collect();
        let mut domains: BTreeMap<String, Domain> = BTreeMap::new();
        for node in cluster.order().iter().map(|place| cluster.at(*place)) {
            if let Some(domain) = domain_of(node) {
                domains.entry(domain).or_default().add(node);
            }
        }
        if !settled.is_empty() {
            domains.retain(|name, _| settled.iter().all(|settled| settled.as_ref() == Some(name)));
        }
        let mut domains: Vec<Domain> = domains.into_values().collect();
        domains.sort_by_key(|domain| Reverse(domain.fullness()));
        Some(domains.into_iter().map(|domain| domain.nodes).collect())
    }
}

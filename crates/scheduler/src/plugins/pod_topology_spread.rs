//! PodTopologySpread: zones, nodes or other domains share the pods of a kind. This file has the constraints that must hold, `score` the wishes.

mod score;

use std::borrow::Cow;
use std::sync::Arc;

use api::core::v1::TopologySpreadConstraint;

use super::taint_toleration::bears;
use crate::framework::{ClusterEvent, Events, Filter, Plugin, Points, PreFilter, Refusal};
use crate::state::selection::Selection;
use crate::state::sparse::SparseVec;
use crate::state::spread::Spread;
use crate::state::topology::TopologyId;
use crate::state::{Cache, NodeInfo, PodInfo};

pub struct PodTopologySpread {
    /// For pods that have none themselves.
    pub default_constraints: Vec<TopologySpreadConstraint>,
    /// They are the system's own, which also hold where nodes lack a label.
    pub is_system_defaulted: bool,
}

impl Default for PodTopologySpread {
    fn default() -> Self {
        let wish = |topology_key: &str, max_skew| TopologySpreadConstraint {
            topology_key: topology_key.into(),
            max_skew,
            when_unsatisfiable: "ScheduleAnyway".into(),
            ..TopologySpreadConstraint::default()
        };
        let default_constraints = vec![wish("kubernetes.io/hostname", 3), wish("topology.kubernetes.io/zone", 5)];
        Self { default_constraints, is_system_defaulted: true }
    }
}

impl PodTopologySpread {
    /// The pod's constraints of one sort, or the defaults.
    fn constraints(&self, pod: &PodInfo, cluster: &Cache, required: bool) -> Vec<Spread> {
        if !pod.spread.is_empty() {
            return pod.spread.iter().filter(|spread| spread.required == required).cloned().collect();
        }
        let action = if required { "DoNotSchedule" } else { "ScheduleAnyway" };
        let mut defaults = self.default_constraints.iter().filter(|raw| raw.when_unsatisfiable == action).peekable();
        if defaults.peek().is_none() {
            return Vec::new();
        }
        let Some(selector) = cluster.owners.selector_for(pod) else { return Vec::new() };
        let selection = Arc::new(Selection::living(&pod.key.namespace, Some(&selector)));
        defaults.map(|raw| Spread::new(raw, selection.clone())).collect()
    }
}

/// Whether the pods on a node count for a constraint, by the constraint's policies.
fn counts(spread: &Spread, pod: &PodInfo, node: &NodeInfo) -> bool {
    (!spread.honors_affinity || !pod.affinity.is_required() || pod.affinity.required_holds(&node.name, node.labels()))
        && (!spread.honors_taints || !node.is_tainted || bears(pod, node.taints()))
}

const SKEWED: u32 = 0;
const NO_LABEL: u32 = 1;
/// Empty domains that suffice to know that the minimum is zero: a trial adds pods to only one node at a time.
const ENOUGH_EMPTY: usize = 2;

/// One constraint with the pods of each domain.
struct Constraint {
    spread: Spread,
    topology: TopologyId,
    pods: SparseVec<Option<i64>>,
    /// The eligible domains that have pods, and up to `ENOUGH_EMPTY` others.
    domains: Vec<usize>,
    least: i64,
    /// 1 when the pod itself will count.
    own: i64,
}

struct Constraints<'a> {
    pod: &'a PodInfo,
    list: Vec<Constraint>,
}

impl Constraint {
    /// Returns the previous count.
    fn add(&mut self, value: usize, count: i64) -> i64 {
        let pods = self.pods.get_mut(value).get_or_insert_with(|| {
            self.domains.push(value);
            0
        });
        std::mem::replace(pods, *pods + count)
    }

    fn summarize(&mut self) {
        self.least = self.domains.iter().filter_map(|value| self.pods.get(*value)).min().unwrap_or(0);
    }

    /// What the emptiest domain has; with too few domains, another one would be empty.
    fn floor(&self) -> i64 {
        if self.domains.len() < self.spread.min_domains { 0 } else { self.least }
    }
}

impl<'a> Constraints<'a> {
    fn new(pod: &'a PodInfo, spreads: Vec<Spread>, cluster: &mut Cache) -> Self {
        let list = spreads.into_iter().map(|spread| {
            let topology = cluster.follow_topology(&spread.topology);
            let own = i64::from(spread.selection.includes(pod, &cluster.namespaces));
            Constraint { spread, topology, pods: SparseVec::new(cluster.topology(topology).limit()), domains: Vec::new(), least: 0, own }
        });
        let mut all = Self { pod, list: list.collect() };
        for at in 0..all.list.len() {
            let count = cluster.follow_count(&all.list[at].spread.selection);
            for (place, count) in cluster.count(count).iter() {
                if let Some(value) = all.domain(at, cluster.at(place), cluster) {
                    all.list[at].add(value, count);
                }
            }
            all.find_empty_domains(at, cluster);
            all.list[at].summarize();
        }
        all
    }

    /// Zones alternate in the order of nodes, so the search is short unless the pod's policies exclude a whole domain.
    fn find_empty_domains(&mut self, at: usize, cluster: &mut Cache) {
        let affinity = self.pod.affinity.numbered(cluster).filter(|_| self.list[at].spread.honors_affinity);
        let topology = cluster.topology(self.list[at].topology);
        let enough = topology.domains().min(self.list[at].domains.len() + ENOUGH_EMPTY);
        let mut places = cluster.order().iter();
        while self.list[at].domains.len() < enough
            && let Some(&place) = places.next()
        {
            if topology.of(place).is_some_and(|value| self.list[at].pods.get(value).is_none())
                && affinity.as_ref().is_none_or(|affinity| affinity.holds(place, cluster))
                && let Some(value) = self.domain(at, cluster.at(place), cluster)
            {
                self.list[at].add(value, 0);
            }
        }
        client::visits::add(cluster.order().len() - places.len());
    }

    /// The node's domain, if its pods count: it has the labels of all constraints, and the policies let it.
    fn domain(&self, at: usize, node: &NodeInfo, cluster: &Cache) -> Option<usize> {
        let value = cluster.topology(self.list[at].topology).of(node.place)?;
        let labelled = self.list.iter().all(|one| cluster.topology(one.topology).of(node.place).is_some());
        (labelled && counts(&self.list[at].spread, self.pod, node)).then_some(value)
    }
}

impl Filter for Constraints<'_> {
    fn test(&self, node: &NodeInfo, cluster: &Cache) -> Result<(), Refusal> {
        for one in &self.list {
            let Some(value) = cluster.topology(one.topology).of(node.place) else { return Err(Refusal::last(NO_LABEL)) };
            if one.pods.get(value).unwrap_or(0) + one.own - one.floor() > one.spread.max_skew {
                return Err(Refusal::resolvable(SKEWED));
            }
        }
        Ok(())
    }

    fn reasons(&self, code: u32) -> Vec<Cow<'static, str>> {
        let reason = match code {
            SKEWED => "node(s) didn't match pod topology spread constraints",
            _ => "node(s) didn't match pod topology spread constraints (missing required label)",
        };
        vec![reason.into()]
    }

    fn pod_moved(&mut self, other: &PodInfo, node: &NodeInfo, cluster: &Cache, by: i64) {
        for at in 0..self.list.len() {
            if !self.list[at].spread.selection.includes(other, &cluster.namespaces) {
                continue;
            }
            let Some(value) = self.domain(at, node, cluster) else { continue };
            let one = &mut self.list[at];
            let old = one.add(value, by);
            if old + by < one.least {
                one.least = old + by;
            } else if old == one.least {
                one.summarize();
            }
        }
    }
}

impl Plugin for PodTopologySpread {
    fn name(&self) -> &'static str {
        "PodTopologySpread"
    }

    fn points(&self) -> Points {
        Points::PRE_FILTER.and(Points::FILTER).and(Points::PRE_SCORE).and(Points::SCORE)
    }

    fn waits_for(&self) -> Events {
        Events::NODES.and(Events::POD_LEFT).and(Events::POD_PLACED)
    }

    fn may_help(&self, event: &ClusterEvent<'_>, pod: &PodInfo) -> bool {
        let mut required = pod.spread.iter().filter(|spread| spread.required);
        match event {
            ClusterEvent::PodPlaced(other) | ClusterEvent::PodLeft(other) => {
                let counts = |spread: &Spread| other.is_terminating() || spread.selection.may_include(other);
                other.key.namespace == pod.key.namespace && (pod.spread.is_empty() || required.any(counts))
            }
            ClusterEvent::PodChanged(other) => other.key.namespace == pod.key.namespace,
            ClusterEvent::NodeUpdated { old, new } => {
                old.metadata.labels != new.metadata.labels || old.spec.as_ref().map(|s| &s.taints) != new.spec.as_ref().map(|s| &s.taints)
            }
            ClusterEvent::NodeAdded(_) | ClusterEvent::NodeGone(_) => true,
            _ => false,
        }
    }

    fn pre_filter<'a>(&'a self, pod: &'a PodInfo, cluster: &mut Cache) -> PreFilter<'a> {
        let spreads = self.constraints(pod, cluster, true);
        if spreads.is_empty() { PreFilter::Skip } else { PreFilter::Ask(Box::new(Constraints::new(pod, spreads, cluster))) }
    }

    fn score(&self, pod: &PodInfo, nodes: &[u32], cluster: &mut Cache, scores: &mut [i64]) -> bool {
        let wishes = self.constraints(pod, cluster, false);
        if wishes.is_empty() {
            return false;
        }
        let all_labels = !pod.spread.is_empty() || !self.is_system_defaulted;
        score::spread(pod, &wishes, all_labels, nodes, cluster, scores);
        true
    }
}

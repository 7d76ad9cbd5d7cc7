//! InterPodAffinity: pods that must or would like to be near others, or apart from them. What placed pods say about the new one counts, too.

mod score;

use std::borrow::Cow;

use crate::framework::{ClusterEvent, Events, Filter, Plugin, Points, PreFilter, Refusal};
use crate::state::pod_affinity::Kind;
use crate::state::sparse::SparseVec;
use crate::state::topology::TopologyId;
use crate::state::{Cache, NodeInfo, PodInfo};

/// Numbers by the value of a topology key, such as the pods in each zone.
pub(super) struct Domains {
    topology: TopologyId,
    counts: SparseVec<i64>,
}

impl Domains {
    pub(super) fn new(topology: TopologyId, cluster: &Cache) -> Self {
        Self { topology, counts: SparseVec::new(cluster.topology(topology).limit()) }
    }

    /// The domains of one topology key, made when they are missing.
    pub(super) fn of<'a>(list: &'a mut Vec<Self>, topology: TopologyId, cluster: &Cache) -> &'a mut Self {
        let at = list.iter().position(|domains| domains.topology == topology).unwrap_or(list.len());
        if at == list.len() {
            list.push(Self::new(topology, cluster));
        }
        &mut list[at]
    }

    /// False where the node is in no domain.
    pub(super) fn add(&mut self, cluster: &Cache, node: u32, count: i64) -> bool {
        let value = cluster.topology(self.topology).of(node);
        value.is_some_and(|value| {
            *self.counts.get_mut(value) += count;
            true
        })
    }

    /// `None` where the node is in no domain.
    pub(super) fn at(&self, cluster: &Cache, node: u32) -> Option<i64> {
        cluster.topology(self.topology).of(node).map(|value| self.counts.get(value))
    }
}

pub struct InterPodAffinity {
    /// How much a placed pod's required affinity attracts the pods it speaks of.
    pub hard_pod_affinity_weight: i64,
    /// Wishes of placed pods do not count for pods that have none themselves.
    pub ignore_preferred_terms_of_existing_pods: bool,
}

impl Default for InterPodAffinity {
    fn default() -> Self {
        Self { hard_pod_affinity_weight: 1, ignore_preferred_terms_of_existing_pods: false }
    }
}

const NOT_NEAR: u32 = 0;
const NOT_APART: u32 = 1;
const KEPT_AWAY: u32 = 2;

struct Neighbours<'a> {
    pod: &'a PodInfo,
    /// For each term of required affinity the pods that fulfil all of them.
    company: Vec<Domains>,
    /// How many there are at all.
    found: i64,
    /// The pod fulfils its own terms, so it may be the first of its kind.
    is_own_company: bool,
    /// For each term of required anti-affinity the pods to avoid.
    avoided: Vec<Domains>,
    /// Placed pods that avoid this one.
    avoiding: Vec<Domains>,
}

impl<'a> Neighbours<'a> {
    fn new(pod: &'a PodInfo, cluster: &mut Cache) -> Self {
        let mut all = Self { pod, company: Vec::new(), found: 0, is_own_company: false, avoided: Vec::new(), avoiding: Vec::new() };
        if let Some(between) = &pod.between {
            if let Some(company) = &between.company {
                let count = cluster.follow_count(company);
                for term in &between.together {
                    let mut domains = Domains::new(cluster.follow_topology(&term.topology), cluster);
                    let here = cluster.count(count).iter().filter(|(node, count)| domains.add(cluster, *node, *count));
                    all.found += here.map(|(_, count)| count).sum::<i64>();
                    all.company.push(domains);
                }
                all.is_own_company = company.includes(pod, &cluster.namespaces);
            }
            for term in &between.apart {
                let count = cluster.follow_count(&term.selection);
                let mut domains = Domains::new(cluster.follow_topology(&term.topology), cluster);
                cluster.count(count).iter().for_each(|(node, count)| _ = domains.add(cluster, node, count));
                all.avoided.push(domains);
            }
        }
        for (term, nodes) in cluster.counts().about(pod, &cluster.namespaces).filter(|(term, _)| term.kind == Kind::Apart) {
            if let Some(topology) = cluster.find_topology(&term.topology) {
                let domains = Domains::of(&mut all.avoiding, topology, cluster);
                nodes.iter().for_each(|(node, count)| _ = domains.add(cluster, node, count));
            }
        }
        all
    }

    fn says_nothing(&self) -> bool {
        self.company.is_empty() && self.avoided.is_empty() && self.avoiding.is_empty()
    }

    fn has_company(&self, node: u32, cluster: &Cache) -> bool {
        let mut near = true;
        for domains in &self.company {
            match domains.at(cluster, node) {
                None => return false,
                Some(count) => near &= count > 0,
            }
        }
        near || self.found == 0 && self.is_own_company
    }
}

impl Filter for Neighbours<'_> {
    fn test(&self, node: &NodeInfo, cluster: &Cache) -> Result<(), Refusal> {
        let some = |domains: &Domains| domains.at(cluster, node.place).is_some_and(|count| count > 0);
        if !self.has_company(node.place, cluster) {
            return Err(Refusal::last(NOT_NEAR));
        }
        if self.avoided.iter().any(some) {
            return Err(Refusal::resolvable(NOT_APART));
        }
        if self.avoiding.iter().any(some) { Err(Refusal::resolvable(KEPT_AWAY)) } else { Ok(()) }
    }

    fn reasons(&self, code: u32) -> Vec<Cow<'static, str>> {
        let reason = match code {
            NOT_NEAR => "node(s) didn't match pod affinity rules",
            NOT_APART => "node(s) didn't match pod anti-affinity rules",
            _ => "node(s) didn't satisfy existing pods anti-affinity rules",
        };
        vec![reason.into()]
    }

    fn pod_moved(&mut self, other: &PodInfo, node: &NodeInfo, cluster: &Cache, by: i64) {
        if let Some(between) = &self.pod.between {
            if between.company.as_ref().is_some_and(|company| company.includes(other, &cluster.namespaces)) {
                let here = self.company.iter_mut().filter_map(|domains| domains.add(cluster, node.place, by).then_some(by));
                self.found += here.sum::<i64>();
            }
            for (term, domains) in between.apart.iter().zip(&mut self.avoided) {
                if term.selection.includes(other, &cluster.namespaces) {
                    domains.add(cluster, node.place, by);
                }
            }
        }
        for term in other.between.iter().flat_map(|between| &between.apart) {
            if let Some(topology) = cluster.find_topology(&term.topology)
                && term.selection.includes(self.pod, &cluster.namespaces)
            {
                Domains::of(&mut self.avoiding, topology, cluster).add(cluster, node.place, by);
            }
        }
    }
}

impl Plugin for InterPodAffinity {
    fn name(&self) -> &'static str {
        "InterPodAffinity"
    }

    fn points(&self) -> Points {
        Points::PRE_FILTER.and(Points::FILTER).and(Points::PRE_SCORE).and(Points::SCORE)
    }

    fn waits_for(&self) -> Events {
        Events::NODES.and(Events::POD_LEFT).and(Events::POD_PLACED)
    }

    fn may_help(&self, event: &ClusterEvent<'_>, pod: &PodInfo) -> bool {
        let between = pod.between.as_deref();
        match event {
            ClusterEvent::PodPlaced(new) => {
                between.is_some_and(|between| between.together.iter().any(|term| term.selection.may_include(new)))
            }
            ClusterEvent::PodLeft(gone) => {
                between.is_some_and(|between| between.apart.iter().any(|term| term.selection.may_include(gone)))
                    || gone.between.iter().flat_map(|between| &between.apart).any(|term| term.selection.may_include(pod))
            }
            ClusterEvent::NodeUpdated { old, new } => old.metadata.labels != new.metadata.labels,
            ClusterEvent::NodeAdded(_) | ClusterEvent::PodChanged(_) => true,
            _ => false,
        }
    }

    fn pre_filter<'a>(&'a self, pod: &'a PodInfo, cluster: &mut Cache) -> PreFilter<'a> {
        let neighbours = Neighbours::new(pod, cluster);
        // Where room is kept for pods, these may have something against this one.
        if neighbours.says_nothing() && !cluster.nominations().speak_of_others() {
            PreFilter::Skip
        } else {
            PreFilter::Ask(Box::new(neighbours))
        }
    }

    fn score(&self, pod: &PodInfo, nodes: &[u32], cluster: &mut Cache, scores: &mut [i64]) -> bool {
        self.attraction(pod, nodes, cluster, scores)
    }
}

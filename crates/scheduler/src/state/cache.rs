//! The nodes and the pods on them, kept up to date by events and by assumed placements that no event has confirmed yet.

use std::collections::HashMap;
use std::sync::Arc;

use api::core::v1::{Namespace, Node};
use api::features::Features;
use client::ObjectKey;
use client::known::KnownPod;

use super::budgets::Budgets;
use super::counts::{CountId, Counts, PerNode};
use super::devices::Devices;
use super::groups::Groups;
use super::journal::Journal;
use super::names::Names;
use super::node::NodeInfo;
use super::nominations::Nominations;
use super::order::Order;
use super::owners::Owners;
use super::pod::{self, PodInfo};
use super::selection::{Namespaces, Selection};
use super::tally::{Tallies, Tally};
use super::topology::{Topologies, Topology, TopologyId};
use super::volumes::Volumes;
use crate::filter_cache::{FilterCache, asks_the_same};
use crate::score_cache::{NodeScores, ScoreCache, requests_the_same};

/// Topology keys that are followed without being needed.
const MAX_TOPOLOGIES: usize = 256;

/// Every node has a place that it keeps: all arrays about nodes are indexed by it.
#[derive(Default)]
pub struct Cache {
    pub features: Features,
    nodes: Vec<NodeInfo>,
    free: Vec<u32>,
    by_name: HashMap<Arc<str>, u32>,
    order: Order,
    /// Pod uid to the place of the node it counts on.
    placed: HashMap<String, u32>,
    /// How many placed pods use a claim.
    claims_used: HashMap<ObjectKey, u32>,
    topologies: Topologies,
    counts: Counts,
    pub images: Names,
    pub namespaces: Namespaces,
    nominations: Nominations,
    journal: Journal,
    /// What was found out for pods that fit nowhere.
    pub looks: FilterCache,
    pub score_cache: ScoreCache,
    /// Nodes that filters have let through are worth something here.
    pub passes: ScoreCache,
    pub tallies: Tallies,
    /// How many nodes have taints that pods would rather avoid.
    disliked: usize,
    pub volumes: Volumes,
    pub devices: Devices,
    pub owners: Owners,
    pub budgets: Budgets,
    pub groups: Groups,
}

impl Cache {
    /// The places of the nodes that exist, in the order in which they are tried: zones take turns.
    pub fn order(&self) -> &Arc<Vec<u32>> {
        self.order.places()
    }

    pub fn at(&self, place: u32) -> &NodeInfo {
        &self.nodes[place as usize]
    }

    /// More than any place.
    pub fn limit(&self) -> usize {
        self.nodes.len()
    }

    pub fn node(&self, name: &str) -> Option<&NodeInfo> {
        self.by_name.get(name).map(|place| self.at(*place))
    }

    /// How many nodes there are, and how many pods on them.
    pub fn sizes(&self) -> (usize, usize) {
        (self.order().len(), self.placed.len())
    }

    /// The node that the pod counts on.
    pub fn node_of(&self, uid: &str) -> Option<&NodeInfo> {
        self.placed.get(uid).map(|place| self.at(*place))
    }

    /// Whether the pod counts on a node, assumed or seen.
    pub fn is_placed(&self, uid: &str) -> bool {
        self.placed.contains_key(uid)
    }

    /// Gets ready for a placement: what is followed but hardly needed is dropped. Numbers of topologies and counts from before are void.
    pub fn begin(&mut self) {
        self.order.refresh(&self.nodes);
        self.counts.trim();
        if self.topologies.count() > MAX_TOPOLOGIES && self.nominations.is_empty() {
            let counts = &self.counts;
            self.topologies.retain(|key| counts.carries(key));
            self.tallies = Tallies::default();
        }
    }

    pub fn follow_topology(&mut self, key: &str) -> TopologyId {
        self.topologies.follow(key, &self.nodes)
    }

    pub fn find_topology(&self, key: &str) -> Option<TopologyId> {
        self.topologies.find(key)
    }

    pub fn topology(&self, id: TopologyId) -> &Topology {
        self.topologies.get(id)
    }

    pub fn follow_count(&mut self, selection: &Arc<Selection>) -> CountId {
        self.counts.follow(selection, &self.nodes, &self.namespaces)
    }

    /// How many pods of a selection each node has.
    pub fn count(&self, id: CountId) -> &PerNode {
        self.counts.of(id)
    }

    pub fn counts(&self) -> &Counts {
        &self.counts
    }

    fn entry(&mut self, name: &str) -> u32 {
        if let Some(place) = self.by_name.get(name) {
            return *place;
        }
        let place = self.free.pop().unwrap_or(self.nodes.len() as u32);
        let node = NodeInfo { is_promised: !self.nominations.on(name).is_empty(), ..NodeInfo::new(name, place) };
        self.by_name.insert(node.name.clone(), place);
        match self.nodes.get_mut(place as usize) {
            Some(vacant) => *vacant = node,
            None => self.nodes.push(node),
        }
        place
    }

    pub fn set_node(&mut self, node: &Arc<Node>) {
        let place = self.entry(node.metadata.name.as_deref().unwrap_or_default()) as usize;
        let known = &mut self.nodes[place];
        let moved = known.node.as_ref().is_none_or(|old| old.metadata.labels != node.metadata.labels);
        self.disliked -= usize::from(known.is_disliked);
        known.set_node(node.clone(), &mut self.images);
        self.disliked += usize::from(known.is_disliked);
        self.journal.note(place as u32);
        if moved {
            self.topologies.node_changed(known);
            self.order.changed(known);
        }
    }

    /// The node is gone; it stays as an empty place while pods count on it.
    pub fn remove_node(&mut self, name: &str) {
        let Some(place) = self.by_name.get(name).copied() else { return };
        let node = &mut self.nodes[place as usize];
        self.disliked -= usize::from(std::mem::take(&mut node.is_disliked));
        node.unset_node(&mut self.images);
        self.journal.note(place);
        self.topologies.node_changed(node);
        self.order.changed(node);
        self.vacate_if_empty(place);
    }

    fn vacate_if_empty(&mut self, place: u32) {
        let node = &mut self.nodes[place as usize];
        if node.node.is_none() && node.pods.is_empty() {
            self.by_name.remove(&node.name);
            *node = NodeInfo::new("", place);
            self.free.push(place);
        }
    }

    /// Counts the pod on the node that was chosen, before the binding is written.
    pub fn assume(&mut self, pod: Arc<PodInfo>, node: &str) {
        self.remove_pod(&pod.uid);
        let place = self.entry(node);
        self.journal.note(place);
        self.placed.insert(pod.uid.clone(), place);
        self.forget_nomination(&pod.uid);
        self.groups.pod_moved(&pod.pod, true);
        self.counts.pod_came(&pod, place, &self.namespaces);
        for term in pod.between.iter().flat_map(|between| between.terms()) {
            self.topologies.follow(&term.topology, &self.nodes);
        }
        for (claim, _) in &pod.claims {
            *self.claims_used.entry(ObjectKey::new(&*pod.key.namespace, &**claim)).or_default() += 1;
        }
        self.nodes[place as usize].add_pod(pod);
    }

    /// What an event says of a pod that is bound. A pod that is over takes nothing.
    pub fn set_pod(&mut self, pod: &Arc<KnownPod>) {
        let Some(node) = pod.node_name() else { return };
        let uid = pod.metadata.uid.as_deref().unwrap_or_default();
        if pod::is_over(pod) {
            self.remove_pod(uid);
            return;
        }
        // Most events are reports of the kubelet, which change nothing that counts.
        let place = self.placed.get(uid).copied().filter(|place| &*self.at(*place).name == node);
        if let Some(place) = place
            && let Some(known) = self.nodes[place as usize].pods.iter_mut().find(|known| known.uid == uid)
            && let Some(renewed) = known.renewed(pod)
        {
            *known = Arc::new(renewed);
            self.journal.note(place);
            return;
        }
        self.assume(Arc::new(PodInfo::new(pod.clone())), node);
    }

    /// Forgets the pod, and tells what was known of it.
    pub fn remove_pod(&mut self, uid: &str) -> Option<Arc<PodInfo>> {
        let place = self.placed.remove(uid)?;
        let pod = self.nodes[place as usize].remove_pod(uid)?;
        self.journal.note(place);
        self.groups.pod_moved(&pod.pod, false);
        self.counts.pod_left(&pod, place, &self.namespaces);
        for (claim, _) in &pod.claims {
            let key = ObjectKey::new(&*pod.key.namespace, &**claim);
            if let Some(count) = self.claims_used.get_mut(&key) {
                *count -= 1;
                if *count == 0 {
                    self.claims_used.remove(&key);
                }
            }
        }
        self.vacate_if_empty(place);
        Some(pod)
    }

    /// How many placed pods use the claim.
    pub fn users_of_claim(&self, namespace: &str, name: &str) -> u32 {
        self.claims_used.get(&ObjectKey::new(namespace, name)).copied().unwrap_or(0)
    }

    pub fn set_namespace(&mut self, namespace: &Namespace) {
        if self.namespaces.set(namespace) {
            self.counts.namespaces_changed();
        }
    }

    pub fn remove_namespace(&mut self, name: &str) {
        self.namespaces.remove(name);
        self.counts.namespaces_changed();
    }

    /// Room was made for the pod on a node: others count it there until it is placed.
    pub fn nominate(&mut self, pod: &Arc<PodInfo>, node: &str) {
        for term in pod.between.iter().flat_map(|between| between.terms()) {
            self.topologies.follow(&term.topology, &self.nodes);
        }
        self.forget_nomination(&pod.uid);
        self.nominations.set(pod, node);
        self.promises_changed(node);
    }

    pub fn forget_nomination(&mut self, uid: &str) {
        if let Some(node) = self.nominations.remove(uid) {
            self.promises_changed(&node);
        }
    }

    fn promises_changed(&mut self, node: &str) {
        if let Some(place) = self.by_name.get(node) {
            self.nodes[*place as usize].is_promised = !self.nominations.on(node).is_empty();
            self.journal.note(*place);
        }
    }

    pub fn nominations(&self) -> &Nominations {
        &self.nominations
    }

    pub fn journal(&self) -> &Journal {
        &self.journal
    }

    /// What nodes are worth for such a pod, as far as it is known; to be put back into `score_cache`.
    pub fn take_worth(&mut self, pod: &Arc<PodInfo>) -> NodeScores {
        self.score_cache.take(pod, requests_the_same, &self.journal, self.nodes.len())
    }

    /// The nodes that such a pod is known to fit, by filters that look at the single node; to be put back into `passes`.
    pub fn take_passes(&mut self, pod: &Arc<PodInfo>) -> NodeScores {
        self.passes.take(pod, asks_the_same, &self.journal, self.nodes.len())
    }

    /// For a selection that names no labels of namespaces; to be put back into `tallies`.
    pub fn take_tally(&mut self, selection: &Arc<Selection>, topology: TopologyId) -> Tally {
        let (count, mut tally) = (self.follow_count(selection), self.tallies.take(selection.key(), topology));
        tally.refresh(self.count(count), self.topology(topology), &self.journal, self.nodes.len());
        tally
    }

    pub fn has_disliked(&self) -> bool {
        self.disliked > 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn pod(uid: &str, node: &str, phase: &str) -> Arc<KnownPod> {
        let value = json!({ "metadata": { "name": uid, "namespace": "d", "uid": uid }, "status": { "phase": phase },
            "spec": { "nodeName": node, "containers": [{ "name": "c", "resources": { "requests": { "cpu": "1" } } }] } });
        Arc::new(serde_json::from_value(value).unwrap())
    }

    fn node(name: &str) -> Arc<Node> {
        Arc::new(
            serde_json::from_value(json!({ "metadata": { "name": name }, "status": { "allocatable": { "cpu": "4", "pods": "10" } } }))
                .unwrap(),
        )
    }

    #[test]
    fn pods_count_once_and_are_given_back() {
        let mut cache = Cache::default();
        cache.set_node(&node("a"));
        cache.assume(Arc::new(PodInfo::new(pod("1", "", "Pending"))), "a");
        assert_eq!(cache.node("a").unwrap().requested.milli_cpu, 1000);
        cache.set_pod(&pod("1", "a", "Running"));
        assert_eq!(cache.node("a").unwrap().requested.milli_cpu, 1000, "the event confirms the assumed pod");
        cache.set_pod(&pod("1", "a", "Succeeded"));
        assert_eq!(cache.node("a").unwrap().requested.milli_cpu, 0);
    }

    #[test]
    fn a_pod_before_its_node_and_a_node_before_its_pods_go() {
        let mut cache = Cache::default();
        cache.set_pod(&pod("1", "late", "Running"));
        cache.set_node(&node("late"));
        cache.set_node(&node("b"));
        assert_eq!(cache.node("late").unwrap().requested.milli_cpu, 1000);
        cache.remove_node("late");
        assert!(cache.node("late").unwrap().node.is_none(), "its pod still counts");
        cache.remove_pod("1");
        assert!(cache.node("late").is_none());
        cache.set_node(&node("c"));
        assert_eq!((cache.node("b").unwrap().place, cache.node("c").unwrap().place), (1, 0), "a free place is used again");
        cache.begin();
        assert_eq!(cache.order().len(), 2);
    }
}

//! The state of a DaemonSet on all nodes, updated one node at a time, and from it the next pods to create and delete and the status. Pure.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use api::IntOrString;
use api::apps::v1::{DaemonSet, DaemonSetStatus};
use api::core::v1::Node;
use client::known::KnownPod;
use jiff::Timestamp;

use super::node::{Fact, NodeState, Target};

/// Pods created, and pods deleted, in one sync.
pub const BURST: usize = 250;

#[derive(Debug, Default)]
pub struct Plan {
    /// Names of nodes.
    pub create: Vec<String>,
    pub delete: Vec<Arc<KnownPod>>,
    /// Finished pods, to be deleted with an event; failed ones not too often.
    pub replace: Vec<Arc<KnownPod>>,
}

pub struct Rollout {
    pub target: Target,
    nodes: HashMap<String, NodeState>,
    counts: BTreeMap<Fact, usize>,
    /// The nodes that have each fact that calls for an action.
    actions: BTreeMap<Fact, BTreeSet<String>>,
    /// How many nodes have a pod of each revision.
    revisions: BTreeMap<String, usize>,
    /// The second in which maturing pods were last checked.
    checked: i64,
}

impl Rollout {
    pub fn new(set: Arc<DaemonSet>, hash: String) -> Self {
        let target = Target { surges: limits(&set, 1).0 > 0, set, hash };
        Self { target, nodes: HashMap::new(), counts: BTreeMap::new(), actions: BTreeMap::new(), revisions: BTreeMap::new(), checked: 0 }
    }

    /// Whether the states of the nodes are valid for this version of the DaemonSet.
    pub fn is_for(&self, set: &DaemonSet, hash: &str) -> bool {
        let (old, new) = (&self.target.set.metadata, &set.metadata);
        (&old.uid, old.generation, &old.annotations) == (&new.uid, new.generation, &new.annotations) && self.target.hash == hash
    }

    /// `pods`: all that the DaemonSet has on the node or waiting for it.
    pub fn update(&mut self, name: &str, node: Option<&Node>, pods: Vec<Arc<KnownPod>>, now: Timestamp) {
        let (old, new) = (self.nodes.remove(name).unwrap_or_default(), NodeState::new(&self.target, node, pods, now));
        for fact in old.facts {
            *self.counts.entry(fact).or_default() -= 1;
            self.actions.entry(fact).or_default().remove(name);
        }
        for &fact in &new.facts {
            *self.counts.entry(fact).or_default() += 1;
            self.actions.entry(fact).or_default().extend((fact >= Fact::Missing).then(|| name.to_owned()));
        }
        old.revisions.into_iter().for_each(|hash| *self.revisions.entry(hash).or_default() -= 1);
        new.revisions.iter().for_each(|hash| *self.revisions.entry(hash.clone()).or_default() += 1);
        if !new.facts.is_empty() || !new.revisions.is_empty() {
            self.nodes.insert(name.to_owned(), new);
        }
    }

    /// The nodes whose state may have changed by time alone since the last call.
    pub fn due(&mut self, now: Timestamp) -> Vec<String> {
        let is_new_second = std::mem::replace(&mut self.checked, now.as_second()) != now.as_second();
        if is_new_second { self.with(Fact::Maturing).cloned().collect() } else { Vec::new() }
    }

    pub fn count(&self, fact: Fact) -> usize {
        self.counts.get(&fact).copied().unwrap_or(0)
    }

    pub fn uses_revision(&self, hash: &str) -> bool {
        self.target.hash == hash || self.revisions.get(hash).is_some_and(|nodes| *nodes > 0)
    }

    fn with(&self, fact: Fact) -> impl Iterator<Item = &String> {
        self.actions.get(&fact).into_iter().flatten()
    }

    pub fn plan(&self) -> Plan {
        let mut plan = Plan { create: self.with(Fact::Missing).take(BURST).cloned().collect(), ..Plan::default() };
        for state in self.with(Fact::Untidy).map(|name| &self.nodes[name]) {
            plan.delete.extend_from_slice(&state.surplus);
            plan.replace.extend_from_slice(&state.finished);
            if plan.delete.len() >= BURST {
                break;
            }
        }
        if plan.create.is_empty() && is_rolling(&self.target.set) {
            self.roll(&mut plan);
        }
        plan
    }

    fn roll(&self, plan: &mut Plan) {
        let (max_surge, max_unavailable) = limits(&self.target.set, self.count(Fact::Desired));
        let old = |fact| self.with(fact).take(BURST).filter_map(|name| self.nodes[name].old.clone());
        if self.target.surges {
            // Surge promises that nothing is missing: a pod that gets no successor goes when the other nodes serve without it.
            let spare = self.count(Fact::Serving).saturating_sub(self.count(Fact::Desired));
            plan.delete.extend(old(Fact::Superseded).chain(old(Fact::Stranded).take(spare)));
            let room = max_surge.saturating_sub(self.count(Fact::Surging));
            plan.create.extend(self.with(Fact::Broken).chain(self.with(Fact::Outdated).take(room)).take(BURST).cloned());
        } else {
            // What does not work may be replaced at any time.
            let room = max_unavailable.saturating_sub(self.count(Fact::Disrupted) + self.count(Fact::Broken));
            plan.delete.extend(old(Fact::Broken).chain(old(Fact::Outdated).take(room)));
        }
        let mut seen = HashSet::new();
        plan.delete.retain(|pod| seen.insert(pod.metadata.uid.clone()));
    }

    pub fn status(&self, set: &DaemonSet) -> DaemonSetStatus {
        let count = |fact| i32::try_from(self.count(fact)).unwrap_or(i32::MAX);
        DaemonSetStatus {
            observed_generation: set.metadata.generation,
            desired_number_scheduled: count(Fact::Desired),
            current_number_scheduled: count(Fact::Scheduled),
            number_misscheduled: count(Fact::Misscheduled),
            number_ready: count(Fact::Ready),
            number_available: Some(count(Fact::Available)),
            number_unavailable: Some(count(Fact::Desired) - count(Fact::Available)),
            updated_number_scheduled: Some(count(Fact::Updated)),
            ..set.status.clone().unwrap_or_default()
        }
    }
}

fn is_rolling(set: &DaemonSet) -> bool {
    let strategy = set.spec.update_strategy.as_ref().and_then(|strategy| strategy.type_.as_deref());
    strategy != Some("OnDelete")
}

/// Surplus and missing pods that an update may cause.
fn limits(set: &DaemonSet, desired: usize) -> (usize, usize) {
    if !is_rolling(set) {
        return (0, 0);
    }
    let rolling = set.spec.update_strategy.as_ref().and_then(|strategy| strategy.rolling_update.as_ref());
    let surge = rolling.and_then(|rolling| rolling.max_surge.as_ref()).map_or(0, |value| scaled(value, desired));
    let unavailable = rolling.and_then(|rolling| rolling.max_unavailable.as_ref()).map_or(1, |value| scaled(value, desired));
    if surge == 0 && unavailable == 0 && desired > 0 { (0, 1) } else { (surge, unavailable) }
}

/// Rounded up, as upstream for both limits of a DaemonSet.
fn scaled(value: &IntOrString, total: usize) -> usize {
    match value {
        IntOrString::Int(number) => usize::try_from(*number).unwrap_or(0),
        IntOrString::String(text) => {
            let percent: usize = text.strip_suffix('%').and_then(|digits| digits.parse().ok()).unwrap_or(0);
            (percent * total).div_ceil(100)
        }
    }
}

/// Absent and zero are the same.
pub fn is_current(old: Option<&DaemonSetStatus>, new: &DaemonSetStatus) -> bool {
    let full = |status: &DaemonSetStatus| DaemonSetStatus {
        number_available: status.number_available.or(Some(0)),
        number_unavailable: status.number_unavailable.or(Some(0)),
        updated_number_scheduled: status.updated_number_scheduled.or(Some(0)),
        ..status.clone()
    };
    old.is_some_and(|old| full(old) == full(new))
}

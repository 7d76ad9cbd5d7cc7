//! Room for a group as a whole (KEP-5710): whose going, on whichever nodes, lets all of it start. Pods that go together are taken together.

use std::cmp::Reverse;
use std::collections::HashSet;
use std::sync::Arc;

use api::meta::v1::Time;
use client::ObjectKey;
use tokio::time::Instant;

use super::Turn;
use crate::no_fit::NoFit;
use crate::placer::Placer;
use crate::preemption::{self, Room, started};
use crate::state::queue::QueuedPod;
use crate::state::{PodInfo, groups};

/// What the pods of a group are told until others have left.
pub(super) const WAITS: &str = "pod group is waiting for preemption to complete";

/// As `preemption::started`.
type Start = (bool, Option<Time>);

/// Pods that are driven away together or not at all, each with its node.
struct Unit {
    pods: Vec<(Arc<PodInfo>, String)>,
    /// What keeps it, the strongest first: a budget, its priority, that it is a group, its size, its age.
    worth: (bool, i32, bool, usize, Reverse<Start>),
}

impl Placer {
    /// As `try_all`, and where the group does not fit it looks for room. `None`: others are on their way out for it already, and it waits on.
    pub(super) fn try_as_a_whole(&mut self, pods: Vec<QueuedPod>, key: &ObjectKey, now: Instant) -> Option<Turn> {
        let node_of = |uid: &str| self.cluster.nominations().node_of(uid).map(str::to_owned);
        let promised: Vec<(Arc<PodInfo>, String)> =
            pods.iter().filter_map(|queued| Some((queued.pod.clone(), node_of(&queued.pod.uid)?))).collect();
        let turn = self.try_all(pods.clone());
        if self.is_enough(&turn, key) {
            return Some(turn);
        }
        self.take_back(&turn);
        let is_clearing = |node: &str| {
            let pods = self.cluster.node(node).into_iter().flat_map(|node| &node.pods);
            pods.into_iter().any(|pod| pod.is_terminating() && preemption::is_victim(&pod.pod))
        };
        if promised.iter().any(|(_, node)| is_clearing(node)) {
            promised.iter().for_each(|(pod, node)| self.cluster.nominate(pod, node));
            pods.into_iter().for_each(|queued| self.queue.put_unschedulable(queued, Vec::new(), false, now));
            return None;
        }
        Some(match self.with_room(&pods, key) {
            Some(turn) => turn,
            None => self.try_all(pods),
        })
    }

    fn is_enough(&self, turn: &Turn, key: &ObjectKey) -> bool {
        let has_quorum = self.cluster.groups.get(key).is_some_and(|group| group.has_quorum(0));
        turn.error.is_none() && !turn.placed.is_empty() && has_quorum
    }

    fn take_back(&mut self, turn: &Turn) {
        for (queued, node) in &turn.placed {
            self.release(&queued.pod, node);
            self.cluster.remove_pod(&queued.pod.uid);
        }
    }

    /// Whether the group would fit now.
    fn would_fit(&mut self, pods: &[QueuedPod], key: &ObjectKey) -> bool {
        let turn = self.try_all(pods.to_vec());
        let fits = self.is_enough(&turn, key);
        self.take_back(&turn);
        fits
    }

    fn put_back(&mut self, units: &[Unit]) {
        units.iter().flat_map(|unit| &unit.pods).for_each(|(pod, node)| self.cluster.assume(pod.clone(), node));
    }

    fn put_away(&mut self, units: &[Unit]) {
        units.iter().flat_map(|unit| &unit.pods).for_each(|(pod, _)| _ = self.cluster.remove_pod(&pod.uid));
    }

    /// All that are less important go; then they come back, the most worth first, as far as the group still fits.
    fn with_room(&mut self, pods: &[QueuedPod], key: &ObjectKey) -> Option<Turn> {
        let is_modest =
            |queued: &QueuedPod| queued.pod.pod.spec.as_ref().and_then(|spec| spec.preemption_policy.as_deref()) == Some("Never");
        let priority = self.cluster.groups.get(key)?.priority()?;
        let units = if pods.iter().any(is_modest) { Vec::new() } else { self.less_important(priority) };
        if units.is_empty() {
            return None;
        }
        self.put_away(&units);
        if !self.would_fit(pods, key) {
            self.put_back(&units);
            return None;
        }
        let (mut leaving, mut at) = (Vec::new(), 0);
        while at < units.len() {
            // More pods never make room: so many of the next ones may stay.
            let (mut stay, mut too_many) = (0, units.len() - at + 1);
            while stay + 1 < too_many {
                let middle = stay + (too_many - stay) / 2;
                self.put_back(&units[at..at + middle]);
                let fits = self.would_fit(pods, key);
                self.put_away(&units[at..at + middle]);
                if fits { stay = middle } else { too_many = middle }
            }
            self.put_back(&units[at..at + stay]);
            at += stay;
            leaving.extend(units.get(at));
            at += 1;
        }
        let mut turn = self.try_all(pods.to_vec());
        leaving.iter().flat_map(|unit| &unit.pods).for_each(|(pod, node)| self.cluster.assume(pod.clone(), node));
        let violations = leaving.iter().filter(|unit| unit.worth.0).count();
        let (victims, nodes): (Vec<_>, Vec<_>) = leaving.iter().flat_map(|unit| &unit.pods).cloned().unzip();
        if victims.is_empty() || turn.placed.is_empty() {
            return Some(turn);
        }
        // One of the group's pods sees to it that they go.
        let (queued, node) = turn.placed.remove(0);
        self.release(&queued.pod, &node);
        self.cluster.remove_pod(&queued.pod.uid);
        self.cluster.nominate(&queued.pod, &node);
        turn.promised.push((queued, NoFit::new(WAITS.into(), []), Room::across(node, victims, nodes, violations)));
        Some(turn)
    }

    /// What may go for a group of this priority, the most worth first.
    fn less_important(&self, priority: i32) -> Vec<Unit> {
        let (mut seen, mut units) = (HashSet::new(), Vec::new());
        let all: Vec<(Arc<PodInfo>, String)> = {
            let nodes = self.cluster.order().iter().map(|place| self.cluster.at(*place));
            nodes.flat_map(|node| node.pods.iter().map(|pod| (pod.clone(), node.name.to_string()))).collect()
        };
        for (pod, node) in &all {
            let of = groups::of(&pod.pod).and_then(|key| Some((self.cluster.groups.get(&key)?, key)));
            let own = of.as_ref().and_then(|(group, _)| group.priority()).unwrap_or(pod.priority);
            if own >= priority || pod.is_terminating() {
                continue;
            }
            let pods = match of.filter(|(group, _)| group.goes_as_a_whole()) {
                Some((_, key)) if !seen.insert(key.clone()) => continue,
                Some((_, key)) => all.iter().filter(|(pod, _)| groups::of(&pod.pod).as_ref() == Some(&key)).cloned().collect(),
                None => vec![(pod.clone(), node.clone())],
            };
            let oldest = pods.iter().map(|(pod, _)| started(pod)).min().map(|(waits, start)| (waits, start.cloned()));
            let is_group = groups::of(&pod.pod).is_some();
            units.push(Unit { worth: (false, own, is_group, pods.len(), Reverse(oldest.unwrap_or_default())), pods });
        }
        units.sort_by(|one, other| other.worth.cmp(&one.worth));
        let in_order: Vec<Arc<PodInfo>> = units.iter().flat_map(|unit| &unit.pods).map(|(pod, _)| pod.clone()).collect();
        let mut violations = self.cluster.budgets.violations(&in_order).into_iter();
        for unit in &mut units {
            unit.worth.0 = violations.by_ref().take(unit.pods.len()).fold(false, |any, one| any | one);
        }
        units.sort_by(|one, other| other.worth.cmp(&one.worth));
        units
    }
}

//! What a DaemonSet needs on one node, regardless of the other nodes (pkg/controller/daemon). Pure.

use std::sync::Arc;

use api::apps::v1::DaemonSet;
use api::core::v1::Node;
use client::known::KnownPod;
use jiff::Timestamp;

use super::pod::{belongs, is_updated};
use crate::common::{history, pods};

/// What a node's state depends on, apart from the node and its pods.
pub struct Target {
    pub set: Arc<DaemonSet>,
    /// Of the current revision.
    pub hash: String,
    pub surges: bool,
}

/// What nodes are counted by. Those from `Missing` on call for an action.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fact {
    Desired,
    Misscheduled,
    Scheduled,
    Ready,
    Available,
    Updated,
    /// Has an available pod of any revision.
    Serving,
    /// Counts against `maxUnavailable`.
    Disrupted,
    /// Counts against `maxSurge`.
    Surging,
    /// Needs a pod.
    Missing,
    /// Has surplus or finished pods.
    Untidy,
    /// Has a pod that is ready but not available yet.
    Maturing,
    /// Its only pod is old and available.
    Outdated,
    /// Its only pod is old and unavailable.
    Broken,
    /// Its old pod is no longer needed.
    Superseded,
    /// Its old pod is available, but no new one may start.
    Stranded,
}

#[derive(Default)]
pub struct NodeState {
    pub facts: Vec<Fact>,
    /// The revision hashes of its pods.
    pub revisions: Vec<String>,
    pub surplus: Vec<Arc<KnownPod>>,
    pub finished: Vec<Arc<KnownPod>>,
    /// The pod that a rolling update replaces.
    pub old: Option<Arc<KnownPod>>,
}

impl Target {
    fn is_available(&self, pod: &KnownPod, now: Timestamp) -> bool {
        pods::is_available(pod, self.set.spec.min_ready_seconds.unwrap_or(0), now)
    }

    fn is_updated(&self, pod: &KnownPod) -> bool {
        is_updated(pod, &self.set, &self.hash)
    }
}

impl NodeState {
    pub fn new(target: &Target, node: Option<&Node>, mut here: Vec<Arc<KnownPod>>, now: Timestamp) -> Self {
        let mut state = Self { revisions: history::of_pods(&here).into_iter().map(str::to_owned).collect(), ..Self::default() };
        // A pod that has ended and is deleted only waits for a finalizer: its place is free.
        here.retain(|pod| !(pods::is_finished(pod) && pods::is_terminating(pod)));
        here.sort_by_key(|pod| (pod.node_name().is_none(), pod.metadata.creation_timestamp.as_ref().map(|time| time.0)));
        let mut living: Vec<_> = here.iter().filter(|pod| !pods::is_terminating(pod)).cloned().collect();
        let (start, stay) = node.map_or((false, false), |node| belongs(&target.set, node));
        state.note(Fact::Desired, start);
        state.note(Fact::Missing, start && here.is_empty());
        state.note(Fact::Misscheduled, !start && node.is_some() && !here.is_empty());
        state.note(Fact::Maturing, here.iter().any(|pod| pods::is_ready(pod) && !target.is_available(pod, now)));
        if let Some(first) = here.first().filter(|_| start) {
            state.facts.push(Fact::Scheduled);
            state.note(Fact::Ready, pods::is_ready(first));
            state.note(Fact::Available, target.is_available(first, now));
            state.note(Fact::Updated, target.is_updated(first));
        }
        if stay {
            state.keep_one(target, &living);
            state.roll(target, &living, start, now);
        } else {
            // The pod garbage collector deletes those that are bound to a node that is gone.
            living.retain(|pod| node.is_some() || pod.node_name().is_none());
            state.surplus = living;
        }
        state.note(Fact::Untidy, !state.surplus.is_empty() || !state.finished.is_empty());
        state
    }

    fn note(&mut self, fact: Fact, applies: bool) {
        self.facts.extend(applies.then_some(fact));
    }

    /// One pod per node, the oldest; with surge one of each revision.
    fn keep_one(&mut self, target: &Target, living: &[Arc<KnownPod>]) {
        let mut is_taken = [false; 2];
        for pod in living {
            if pods::is_finished(pod) {
                self.finished.push(pod.clone());
            } else if std::mem::replace(&mut is_taken[usize::from(target.surges && target.is_updated(pod))], true) {
                self.surplus.push(pod.clone());
            }
        }
    }

    fn roll(&mut self, target: &Target, living: &[Arc<KnownPod>], start: bool, now: Timestamp) {
        let (new, old): (Vec<_>, Vec<_>) = living.iter().partition(|pod| target.is_updated(pod));
        if new.len() > 1 || old.len() > 1 {
            return self.facts.push(Fact::Disrupted);
        }
        self.old = old.first().copied().cloned();
        let [new_available, old_available] = [new, old].map(|pods| pods.first().map(|pod| target.is_available(pod, now)));
        self.note(Fact::Serving, old_available.or(new_available) == Some(true));
        self.facts.extend(match (new_available, old_available) {
            // No pod is missed where none may start.
            (None, None) => start.then_some(Fact::Disrupted),
            (None, Some(available)) if target.surges && !start => Some(if available { Fact::Stranded } else { Fact::Superseded }),
            (Some(available), Some(_)) if target.surges => Some(if available { Fact::Superseded } else { Fact::Surging }),
            (Some(available), _) => (!available).then_some(Fact::Disrupted),
            (None, Some(available)) => Some(if available { Fact::Outdated } else { Fact::Broken }),
        });
    }
}

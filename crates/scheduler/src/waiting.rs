//! Permit, the last word before a binding: a plugin may have a pod wait, which keeps its node meanwhile. The plugins are asked again whenever the cluster
//! changed; a pod that is not allowed in time gives its node up (framework/runtime/waiting_pods_map.go).

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use tokio::time::Instant;

use crate::cycle;
use crate::framework::{ClusterEvent, Permit};
use crate::no_fit::availability;
use crate::placer::{Next, Outcome, Placer};
use crate::state::PodInfo;
use crate::state::queue::QueuedPod;

/// By the pod's uid.
pub(crate) type Waiting = HashMap<String, Waiter>;

pub(crate) struct Waiter {
    pub queued: QueuedPod,
    pub node: String,
    since: Instant,
    /// Who has it wait, and how long at the most.
    by: Vec<(&'static str, Duration)>,
}

impl Waiter {
    fn next_due(&self) -> Option<Instant> {
        self.by.iter().map(|(_, at_most)| self.since + *at_most).min()
    }
}

/// Why a pod may not be bound, and which plugin says so.
type Refused = (&'static str, String);

impl Placer {
    /// The pod counts on the node: it may be bound, waits, or gives the node up.
    pub(crate) fn admit(&mut self, queued: QueuedPod, node: String, now: Instant) {
        match self.ask(&queued.pod, &node) {
            Ok(by) if by.is_empty() => self.done.push_back(Next::Decided(queued, Ok(node))),
            Ok(by) => {
                self.call_others(&queued.pod, now);
                self.waiting.insert(queued.pod.uid.clone(), Waiter { queued, node, since: now, by });
            }
            Err(refused) => self.give_up(queued, &node, refused, now),
        }
    }

    /// The plugins that have the pod wait.
    fn ask(&self, pod: &PodInfo, node: &str) -> Result<Vec<(&'static str, Duration)>, Refused> {
        let mut by = Vec::new();
        for plugin in self.rules.profile(pod).into_iter().flat_map(|profile| profile.at(&profile.stages.permit)) {
            match plugin.permit(pod, node, &self.cluster) {
                Permit::Allow => {}
                Permit::Wait(at_most) => by.push((plugin.name(), at_most)),
                Permit::Reject(rejection) => return Err((plugin.name(), rejection.reason)),
            }
        }
        Ok(by)
    }

    /// Looks at all that wait: who is allowed now, who waited too long, who is gone.
    pub(crate) fn review_waiting(&mut self, now: Instant) {
        for (uid, mut waiter) in std::mem::take(&mut self.waiting) {
            if !self.cluster.is_placed(&uid) {
                self.release(&waiter.queued.pod, &waiter.node);
                continue;
            }
            let late = waiter.by.iter().find(|(_, at_most)| waiter.since + *at_most <= now).copied();
            match (self.ask(&waiter.queued.pod, &waiter.node), late) {
                (Ok(by), _) if by.is_empty() => self.done.push_back(Next::Decided(waiter.queued, Ok(waiter.node))),
                (Ok(_), Some((plugin, at_most))) => {
                    let waited = base::duration::format(at_most);
                    let reason = format!("rejected due to timeout after waiting {waited} at plugin {plugin}");
                    self.give_up(waiter.queued, &waiter.node, (plugin, reason), now);
                }
                (Ok(by), None) => {
                    waiter.by.retain(|(plugin, _)| by.iter().any(|(still, _)| still == plugin));
                    self.waiting.insert(uid, waiter);
                }
                (Err(refused), _) => self.give_up(waiter.queued, &waiter.node, refused, now),
            }
        }
    }

    fn give_up(&mut self, queued: QueuedPod, node: &str, (plugin, reason): Refused, now: Instant) {
        self.release(&queued.pod, node);
        self.cluster.remove_pod(&queued.pod.uid);
        self.queue.put_unschedulable(queued.clone(), vec![plugin], false, now);
        self.wake_others(&ClusterEvent::PodLeft(&queued.pod));
        let message = availability(1, &BTreeMap::from([(reason, 1)]));
        self.done.push_back(Next::Decided(queued, Err(Outcome { reason: "Unschedulable", message, ..Outcome::default() })));
    }

    pub(crate) fn release(&self, pod: &PodInfo, node: &str) {
        if let Some(profile) = self.rules.profile(pod) {
            cycle::release(profile, pod, node);
        }
    }

    /// When something is to be done without any event; may be too early, never too late.
    pub fn next_due(&self) -> Option<Instant> {
        self.queue.next_due().into_iter().chain(self.waiting.values().filter_map(Waiter::next_due)).min()
    }
}

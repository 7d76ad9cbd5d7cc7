//! What the scheduler knows, and its decisions: events come in, placements come out. No I/O: the API is up to `scheduler`.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use api::core::v1::{Node, PodResourceClaimStatus};
use api::scheduling::v1beta1::PodGroup;
use base::clock;
use client::known::KnownPod;
use client::{Delta, ObjectKey};
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::advice::EXTENDER;
use crate::changes;
use crate::cycle::{self, Chance};
use crate::framework::{ClusterEvent, Events, VolumeWrite};
use crate::gangs::Report;
use crate::no_fit::NoFit;
use crate::plugins::dynamic_resources;
use crate::preemption::{self, Room};
use crate::profile::Profile;
use crate::state::queue::QueuedPod;
use crate::state::{Cache, PodInfo, Queue, groups, pod};
use crate::waiting::Waiting;

/// What stays the same for as long as the scheduler runs.
pub struct Rules {
    pub(crate) profiles: Vec<Profile>,
    /// What pods wait for that a plugin rejected, by its name.
    waits_for: Vec<(&'static str, Events)>,
}

impl Rules {
    /// `extended`: extenders may reject pods, too.
    pub fn new(profiles: Vec<Profile>, extended: bool) -> Arc<Self> {
        let plugins = profiles.iter().flat_map(|profile| &profile.plugins);
        let mut waits_for: Vec<_> = plugins.map(|plugin| (plugin.name(), plugin.waits_for())).collect();
        waits_for.sort_unstable_by_key(|(name, _)| *name);
        waits_for.dedup_by_key(|(name, _)| *name);
        waits_for.extend(extended.then_some((EXTENDER, Events::ALL)));
        Arc::new(Self { profiles, waits_for })
    }

    /// `None`: the pod is for another scheduler.
    pub fn profile(&self, pod: &PodInfo) -> Option<&Profile> {
        self.named(pod.scheduler())
    }

    fn named(&self, scheduler: &str) -> Option<&Profile> {
        self.profiles.iter().find(|profile| profile.scheduler_name == scheduler)
    }
}

/// Everything that a decision looks at or changes.
pub struct Placer {
    pub cluster: Cache,
    pub queue: Queue,
    /// Where the next search for nodes begins.
    pub start: usize,
    /// Pods that have a node and may not be bound yet.
    pub(crate) waiting: Waiting,
    /// The uids of pods that have a node and wait for their volumes and devices; true for those that are about to give the node up.
    pub(crate) preparing: HashMap<String, bool>,
    /// What is decided and was not told yet.
    pub(crate) done: VecDeque<Next>,
    pub(crate) rules: Arc<Rules>,
    /// Told when a pod may be ready to be tried.
    wake: Arc<Notify>,
}

pub enum Next {
    Nothing,
    Decided(QueuedPod, Result<String, Outcome>),
    /// What became of a group as a whole; its pods are told one by one.
    Group(Report),
    /// Others have a say, which takes time.
    Ask(QueuedPod),
}

/// What is told, and done, about a pod that got no node.
#[derive(Default)]
pub struct Outcome {
    pub reason: &'static str,
    pub message: String,
    /// The node that is promised to the pod; empty: none any more; `None`: as before.
    pub promised: Option<String>,
    pub room: Option<Arc<Room>>,
    pub writes: Vec<VolumeWrite>,
}

/// The claims that were made for the pod or its group.
fn claims(pod: &KnownPod) -> Option<&[PodResourceClaimStatus]> {
    pod.status.as_ref()?.resource_claim_statuses.as_deref()
}

impl Placer {
    pub fn new(rules: Arc<Rules>, wake: Arc<Notify>, initial_backoff: Duration, max_backoff: Duration) -> Self {
        let queue = Queue::new(initial_backoff, max_backoff);
        Self {
            cluster: Cache::default(),
            queue,
            start: 0,
            waiting: Waiting::new(),
            preparing: HashMap::new(),
            done: VecDeque::new(),
            rules,
            wake,
        }
    }

    /// Goes on until something is decided; a placement already counts when this returns. `others`: whether somebody else has a say on the pod.
    pub fn next(&mut self, now: Instant, others: impl Fn(&PodInfo) -> bool) -> Next {
        let rules = self.rules.clone();
        if !self.waiting.is_empty() {
            self.review_waiting(now);
        }
        loop {
            if let Some(done) = self.done.pop_front() {
                return done;
            }
            let Some(queued) = self.queue.pop(now) else { return Next::Nothing };
            let Some(profile) = rules.profile(&queued.pod) else { continue };
            if others(&queued.pod) {
                self.queue.put_unschedulable(queued.clone(), Vec::new(), true, now);
                return Next::Ask(queued);
            }
            if let Some(group) = self.group_of(&queued.pod) {
                self.take_turn(queued, &group, now);
                continue;
            }
            let mut chance = Chance { start: &mut self.start, random: &mut rand::random::<u64> };
            let decision = cycle::decide(profile, &mut self.cluster, &queued.pod, &mut chance, None);
            self.settle(queued, decision, now);
        }
    }

    /// What was decided counts from now on: the pod on its node, or the room that is made for it. `next` tells it.
    pub fn settle(&mut self, queued: QueuedPod, decision: Result<String, NoFit>, now: Instant) {
        let guest = self.guest(&queued.pod.uid);
        match decision {
            Ok(node) => {
                if !base::simulation::injected_bug("scheduler-forgets-placement") {
                    self.cluster.assume(queued.pod.clone(), &node);
                }
                self.wake_others(&ClusterEvent::PodPlaced(&queued.pod));
                self.admit(queued, node, now);
            }
            Err(no_fit) if self.is_too_early(&queued.pod, &no_fit) => {
                self.queue.put_unschedulable(queued, vec![dynamic_resources::NAME], false, now);
            }
            Err(no_fit) => self.reject(queued, no_fit, now),
        }
        self.see_off(guest);
    }

    /// A controller has yet to make a claim from its template. That is how every such pod begins, and no failure to tell of.
    fn is_too_early(&self, pod: &PodInfo, no_fit: &NoFit) -> bool {
        no_fit.rejected_by.contains(dynamic_resources::NAME)
            && self.cluster.devices.of_pod(&pod.pod).is_err_and(|missing| missing.resource_claim_name.is_none())
    }

    /// The pod with the node on which room is kept for it.
    pub(crate) fn guest(&self, uid: &str) -> Option<(Arc<PodInfo>, String)> {
        let nominations = self.cluster.nominations();
        let node = nominations.node_of(uid)?;
        Some((nominations.on(node).iter().find(|pod| pod.uid == uid)?.clone(), node.to_owned()))
    }

    /// Room that was kept in vain is for others.
    pub(crate) fn see_off(&mut self, guest: Option<(Arc<PodInfo>, String)>) {
        let Some((pod, node)) = guest else { return };
        let now = self.cluster.nominations().node_of(&pod.uid).or_else(|| Some(&*self.cluster.node_of(&pod.uid)?.name));
        if now != Some(&node) {
            self.wake_others(&ClusterEvent::PodLeft(&pod));
        }
    }

    /// A pod that is in the way and not bound yet need not be deleted: it looks for another node. False: it is too late for that.
    pub(crate) fn call_off(&mut self, uid: &str, node: &str) -> bool {
        // It has made way for another pod since it was chosen.
        if self.cluster.node_of(uid).is_none_or(|now| &*now.name != node) {
            return true;
        }
        if let Some(waiter) = self.waiting.remove(uid) {
            self.undo(&waiter.queued, &waiter.node, true);
            return true;
        }
        self.preparing.get_mut(uid).map(|gives_up| *gives_up = true).is_some()
    }

    pub(crate) fn reject(&mut self, queued: QueuedPod, no_fit: NoFit, now: Instant) {
        let mut message = no_fit.message;
        if no_fit.is_error {
            self.queue.put_back(queued.clone(), now);
            let outcome = Outcome { reason: "SchedulerError", message, ..Outcome::default() };
            return self.done.push_back(Next::Decided(queued, Err(outcome)));
        }
        let room = preemption::best(no_fit.rooms);
        if let Some(room) = room.as_ref().filter(|_| self.cluster.features.includes(changes::REPORTS_PREEMPTION)) {
            let (node, victims) = (&room.node, room.victims.len());
            message += &format!(" preemption: found a potential placement for pod on node {node}, preempting {victims} victims");
        }
        match &room {
            Some(room) => self.cluster.nominate(&queued.pod, &room.node),
            None if no_fit.forget_nomination => self.cluster.forget_nomination(&queued.pod.uid),
            None => {}
        }
        let rejected_by = no_fit.rejected_by.into_iter().collect();
        self.queue.put_unschedulable(queued.clone(), rejected_by, room.is_some(), now);
        let promised = room.as_ref().map(|room| room.node.clone()).or(no_fit.forget_nomination.then(String::new));
        let outcome = Outcome { reason: "Unschedulable", message, promised, room, writes: no_fit.writes };
        self.done.push_back(Next::Decided(queued, Err(outcome)));
    }

    /// The placement did not come about: the node is free again. `again`: the pod waits, unless events have told that it is gone or bound.
    pub fn undo(&mut self, queued: &QueuedPod, node: &str, again: bool) {
        self.preparing.remove(&queued.pod.uid);
        self.release(&queued.pod, node);
        let known = self.cluster.node_of(&queued.pod.uid).and_then(|node| node.pods.iter().find(|pod| pod.uid == queued.pod.uid));
        if known.is_none_or(|known| known.node_name().is_some()) {
            return;
        }
        self.cluster.remove_pod(&queued.pod.uid);
        if again {
            self.queue.put_back(queued.clone(), clock::monotonic());
        }
        self.wake_others(&ClusterEvent::PodLeft(&queued.pod));
        self.wake.notify_one();
    }

    /// Tries again the pods that the event may help, by the hints of the plugins that rejected them.
    pub fn wake_others(&mut self, event: &ClusterEvent<'_>) {
        if !self.queue.somebody_waits() {
            return;
        }
        let rules = &self.rules;
        let plugins: Vec<&'static str> = rules.waits_for.iter().filter(|(_, events)| events.have(event)).map(|(name, _)| *name).collect();
        let woken = self.queue.wake(clock::monotonic(), event.label(), &plugins, |pod, name| {
            if name == EXTENDER {
                return true;
            }
            let plugins = rules.profile(pod).into_iter().flat_map(|profile| &profile.plugins);
            plugins.filter(|plugin| plugin.name() == name).any(|plugin| plugin.may_help(event, pod))
        });
        if woken > 0 {
            self.wake.notify_one();
        }
    }

    pub fn node_changed(&mut self, delta: &Delta<Node>) {
        match delta {
            Delta::Added(node) => {
                self.cluster.set_node(node);
                self.wake_others(&ClusterEvent::NodeAdded(node));
            }
            Delta::Updated { old, new } => {
                self.cluster.set_node(new);
                self.wake_others(&ClusterEvent::NodeUpdated { old, new });
            }
            Delta::Deleted(node) => {
                self.cluster.remove_node(node.metadata.name.as_deref().unwrap_or_default());
                self.wake_others(&ClusterEvent::NodeGone(node));
            }
        }
    }

    /// True when the pod is gone or over.
    pub fn pod_changed(&mut self, delta: &Delta<KnownPod>) -> bool {
        let guest = self.guest(delta.object().metadata.uid.as_deref().unwrap_or_default());
        let has_ended = self.take_in(delta);
        self.see_off(guest);
        has_ended
    }

    fn take_in(&mut self, delta: &Delta<KnownPod>) -> bool {
        let (old, pod) = match delta {
            Delta::Added(pod) => (None, pod),
            Delta::Updated { old, new } => (Some(old), new),
            Delta::Deleted(pod) => {
                self.pod_left(pod);
                return true;
            }
        };
        let is_over = pod::is_over(pod);
        match pod.node_name() {
            Some(_) if is_over => self.pod_left(pod),
            Some(_) => self.pod_is_bound(old, pod),
            None => self.pod_waits(old, pod, is_over),
        }
        is_over
    }

    fn pod_is_bound(&mut self, old: Option<&Arc<KnownPod>>, pod: &Arc<KnownPod>) {
        let uid = pod.metadata.uid.as_deref().unwrap_or_default();
        self.queue.remove(uid);
        let is_new = !self.cluster.is_placed(uid);
        self.cluster.set_pod(pod);
        let same = |old: &Arc<KnownPod>| {
            old.metadata.labels == pod.metadata.labels && old.metadata.deletion_timestamp == pod.metadata.deletion_timestamp
        };
        if !self.queue.somebody_waits() {
            return;
        }
        if is_new {
            self.wake_others(&ClusterEvent::PodPlaced(&PodInfo::new(pod.clone())));
        } else if !old.is_none_or(same) {
            self.wake_others(&ClusterEvent::PodChanged(&PodInfo::new(pod.clone())));
        }
        // It may have become smaller.
        if let Some(old) = old.filter(|old| old.node_name().is_some() && !old.has_size_of(pod)) {
            self.wake_others(&ClusterEvent::PodLeft(&PodInfo::new(old.clone())));
        }
    }

    fn pod_waits(&mut self, old: Option<&Arc<KnownPod>>, pod: &Arc<KnownPod>, is_over: bool) {
        let uid = pod.metadata.uid.as_deref().unwrap_or_default();
        // Placed but not yet seen as bound: the event is older than our decision.
        if self.cluster.is_placed(uid) {
            return;
        }
        if pod.metadata.deletion_timestamp.is_some() || is_over {
            self.cluster.forget_nomination(uid);
            self.queue.remove(uid);
            return self.in_group(pod, |groups| groups.pod_left(pod));
        }
        if self.rules.named(pod::scheduler(pod)).is_none() {
            return;
        }
        let info = Arc::new(PodInfo::new(pod.clone()));
        self.follow_nomination(old, &info);
        self.in_group(pod, |groups| groups.pod_waits(pod));
        let gated = self.is_gated(&info);
        // Only a change of what the user wrote, or news of its claims, is worth another try: our own status report is not.
        let retry = old.is_none_or(|old| !old.has_spec_of(pod) || old.metadata.labels != pod.metadata.labels || claims(old) != claims(pod));
        self.queue.update(info, gated, retry, clock::monotonic());
        self.wake.notify_one();
    }

    /// A PreEnqueue plugin holds it back.
    fn is_gated(&self, pod: &PodInfo) -> bool {
        let mut plugins = self.rules.profile(pod).into_iter().flat_map(|profile| profile.at(&profile.stages.pre_enqueue));
        plugins.any(|plugin| plugin.pre_enqueue(pod, &self.cluster).is_err())
    }

    /// Changes which pods a group has. Those that wait for the group to be complete are looked at again when that changes.
    fn in_group(&mut self, pod: &KnownPod, change: impl FnOnce(&mut groups::Groups)) {
        if let Some(key) = groups::of(pod) {
            self.change_group(&key, change);
        }
    }

    fn change_group(&mut self, key: &ObjectKey, change: impl FnOnce(&mut groups::Groups)) {
        let is_complete = |placer: &Self| placer.cluster.groups.get(key).is_some_and(|group| group.is_complete());
        let before = is_complete(self);
        change(&mut self.cluster.groups);
        if is_complete(self) == before {
            return;
        }
        let now = clock::monotonic();
        let uids: Vec<String> = self.cluster.groups.get(key).into_iter().flat_map(|group| group.without_node()).cloned().collect();
        for pod in uids.iter().filter_map(|uid| self.queue.get(uid).cloned()).collect::<Vec<_>>() {
            let gated = self.is_gated(&pod);
            self.queue.update(pod, gated, false, now);
        }
        self.wake.notify_one();
    }

    pub fn group_changed(&mut self, delta: &Delta<PodGroup>) {
        let key = client::key_of(&**delta.object());
        self.change_group(&key, |groups| groups.changed(delta));
        // The group may fit with a lower minCount.
        if matches!(delta, Delta::Updated { old, new } if old.spec != new.spec)
            && let Some(group) = self.cluster.groups.get(&key)
        {
            group.without_node().for_each(|uid| _ = self.queue.retry(uid, clock::monotonic()));
            self.wake.notify_one();
        }
    }

    /// Somebody else may promise a node, too. What an event does not know yet of our own promises stays.
    fn follow_nomination(&mut self, old: Option<&Arc<KnownPod>>, pod: &Arc<PodInfo>) {
        let before = old.and_then(|old| old.status.as_ref()?.nominated_node_name.as_ref()).is_some_and(|name| !name.is_empty());
        match (pod.nominated_node(), before) {
            (Some(node), _) => self.cluster.nominate(pod, node),
            (None, true) => self.cluster.forget_nomination(&pod.uid),
            (None, false) => {
                if let Some(node) = self.cluster.nominations().node_of(&pod.uid).map(str::to_owned) {
                    self.cluster.nominate(pod, &node);
                }
            }
        }
    }

    fn pod_left(&mut self, pod: &Arc<KnownPod>) {
        let uid = pod.metadata.uid.as_deref().unwrap_or_default();
        self.queue.remove(uid);
        self.cluster.forget_nomination(uid);
        let gone = self.cluster.remove_pod(uid);
        self.in_group(pod, |groups| groups.pod_left(pod));
        if let Some(gone) = gone {
            self.wake_others(&ClusterEvent::PodLeft(&gone));
        }
    }
}

#[cfg(test)]
mod tests;

//! The turn of a group of pods: each gets a node as if it were alone, with those before it in place; then all of them keep it, or none does
//! (schedule_one_podgroup.go). Nobody is driven away for a group that does not fit as a whole.

use std::cmp::Reverse;
use std::sync::Arc;

use api::scheduling::v1beta1::PodGroup;
use client::ObjectKey;
use tokio::time::Instant;

use crate::changes;
use crate::cycle::{self, Chance};
use crate::framework::ClusterEvent;
use crate::no_fit::NoFit;
use crate::placer::{Next, Outcome, Placer};
use crate::plugins::gang_scheduling::{ALONE, NAME};
use crate::preemption::{self, Room};
use crate::state::queue::QueuedPod;
use crate::state::{PodInfo, groups};

/// What is written to a PodGroup's condition PodGroupScheduled.
pub struct Report {
    pub group: Arc<PodGroup>,
    pub condition: &'static str,
    pub is_scheduled: bool,
    pub reason: &'static str,
    pub message: String,
}

/// How far a group came.
#[derive(Default)]
struct Turn {
    placed: Vec<(QueuedPod, String)>,
    /// For these others have to go first.
    promised: Vec<(QueuedPod, NoFit, Arc<Room>)>,
    failed: Vec<(QueuedPod, NoFit)>,
    /// Nothing that the cluster can change: why no pod of the group is placed.
    error: Option<String>,
    /// So many sets of nodes were tried, where the group has to stay within one.
    placements: Option<usize>,
}

impl Placer {
    /// The group of the pod, where the pod's scheduler looks at groups.
    pub(crate) fn group_of(&self, pod: &PodInfo) -> Option<ObjectKey> {
        let key = groups::of(&pod.pod)?;
        let profile = self.rules.profile(pod)?;
        profile.at(&profile.stages.permit).any(|plugin| plugin.name() == NAME).then_some(key)
    }

    fn group_condition(&self) -> &'static str {
        if self.cluster.features.includes(changes::INITIALLY_SCHEDULED) { "PodGroupInitiallyScheduled" } else { "PodGroupScheduled" }
    }

    /// Others of the group may fit beside a pod that waits for them.
    pub(crate) fn call_others(&mut self, pod: &PodInfo, now: Instant) {
        let Some(group) = self.group_of(pod).and_then(|key| self.cluster.groups.get(&key)) else { return };
        group.without_node().for_each(|uid| _ = self.queue.retry(uid, now));
    }

    pub(crate) fn take_turn(&mut self, first: QueuedPod, key: &ObjectKey, now: Instant) {
        let uids: Vec<String> = self.cluster.groups.get(key).into_iter().flat_map(|group| group.without_node()).cloned().collect();
        let Some(mut pods) = self.queue.take_together(&uids, now) else {
            // Room is being made for one of them, whose return brings the others along.
            return self.queue.put_unschedulable(first, vec![NAME], false, now);
        };
        pods.push(first);
        pods.sort_by(|one, other| {
            let order = |queued: &QueuedPod| (Reverse(queued.pod.priority), queued.since);
            order(one).cmp(&order(other)).then_with(|| one.pod.uid.cmp(&other.pod.uid))
        });
        let guests: Vec<_> = pods.iter().filter_map(|queued| self.guest(&queued.pod.uid)).collect();
        let turn = match self.placements(&pods, key) {
            Some(placements) => self.try_placements(pods, key, &placements),
            None if self.cluster.groups.make_room => match self.try_as_a_whole(pods, key, now) {
                Some(turn) => turn,
                None => return,
            },
            None => self.try_all(pods),
        };
        self.end_turn(turn, key, now);
        guests.into_iter().for_each(|guest| self.see_off(Some(guest)));
    }

    /// What it places and promises counts for those that come after.
    fn try_all(&mut self, pods: Vec<QueuedPod>) -> Turn {
        let mut turn = Turn { error: different_schedulers(&pods), ..Turn::default() };
        let rules = self.rules.clone();
        for queued in pods {
            let profile = rules.profile(&queued.pod).filter(|_| turn.error.is_none());
            let Some(profile) = profile else {
                turn.failed.push((queued, NoFit::default()));
                continue;
            };
            let mut chance = Chance { start: &mut self.start, random: &mut rand::random::<u64> };
            match cycle::decide(profile, &mut self.cluster, &queued.pod, &mut chance, None) {
                Ok(node) => {
                    self.cluster.assume(queued.pod.clone(), &node);
                    turn.placed.push((queued, node));
                }
                Err(no_fit) if no_fit.is_error => {
                    turn.error = Some(format!("failed to schedule other pod from a pod group: {}", no_fit.message));
                    turn.failed.push((queued, no_fit));
                }
                Err(mut no_fit) => match preemption::best(std::mem::take(&mut no_fit.rooms)) {
                    Some(room) => {
                        self.cluster.nominate(&queued.pod, &room.node);
                        turn.promised.push((queued, no_fit, room));
                    }
                    None => turn.failed.push((queued, no_fit)),
                },
            }
        }
        turn
    }

    fn end_turn(&mut self, turn: Turn, key: &ObjectKey, now: Instant) {
        let group = self.cluster.groups.get(key);
        let fits = turn.error.is_none() && group.is_some_and(|group| group.has_quorum(turn.promised.len()));
        let object = group.and_then(|group| group.object.clone());
        let (reason, message) = match &turn.error {
            Some(error) => ("SchedulerError", error.clone()),
            None if !fits || turn.placed.is_empty() && turn.promised.is_empty() => ("Unschedulable", no_place(turn.placements)),
            None if !turn.promised.is_empty() => ("Unschedulable", room::WAITS.into()),
            None => ("Scheduled", String::new()),
        };
        let is_scheduled = reason == "Scheduled";
        for (queued, node) in turn.placed {
            if is_scheduled {
                self.wake_others(&ClusterEvent::PodPlaced(&queued.pod));
                self.admit(queued, node, now);
                continue;
            }
            // Nobody may be woken by this: nothing has changed.
            self.release(&queued.pod, &node);
            self.cluster.remove_pod(&queued.pod.uid);
            let (message, promised) = match (&turn.error, fits) {
                (Some(error), _) => (error.as_str(), None),
                (None, true) => (message.as_str(), Some(node)),
                (None, false) => (ALONE, None),
            };
            self.keep_out(queued, reason, message, promised, now);
        }
        for (queued, no_fit, room) in turn.promised {
            if fits {
                self.queue.put_unschedulable(queued.clone(), no_fit.rejected_by.into_iter().collect(), true, now);
                let (message, promised) = (no_fit.message, Some(room.node.clone()));
                let outcome = Outcome { reason, message, promised, room: Some(room), ..Outcome::default() };
                self.done.push_back(Next::Decided(queued, Err(outcome)));
            } else {
                self.keep_out(queued, reason, turn.error.as_deref().unwrap_or(ALONE), None, now);
            }
        }
        for (queued, no_fit) in turn.failed {
            match &turn.error {
                Some(error) => self.keep_out(queued, reason, error, None, now),
                None => self.reject(queued, no_fit, now),
            }
        }
        let report = object.map(|group| Report { group, condition: self.group_condition(), is_scheduled, reason, message });
        self.done.extend(report.filter(Report::is_news).map(Next::Group));
    }

    /// The pod waits on, perhaps with a node where room is kept for it.
    fn keep_out(&mut self, queued: QueuedPod, reason: &'static str, message: &str, node: Option<String>, now: Instant) {
        match &node {
            Some(node) => self.cluster.nominate(&queued.pod, node),
            None => self.cluster.forget_nomination(&queued.pod.uid),
        }
        match reason {
            "SchedulerError" => self.queue.put_back(queued.clone(), now),
            _ => self.queue.put_unschedulable(queued.clone(), vec![NAME], false, now),
        }
        let outcome = Outcome { reason, message: message.to_owned(), promised: Some(node.unwrap_or_default()), ..Outcome::default() };
        self.done.push_back(Next::Decided(queued, Err(outcome)));
    }
}

impl Report {
    /// A group that was scheduled once stays so, whatever becomes of pods that come later.
    fn is_news(&self) -> bool {
        let conditions = self.group.status.iter().flat_map(|status| status.conditions.iter().flatten());
        let known = conditions.into_iter().find(|condition| condition.type_ == self.condition);
        known.is_none_or(|known| known.status != "True" && (known.reason != self.reason || known.message != self.message))
    }
}

fn no_place(placements: Option<usize>) -> String {
    let why = "pod group is unschedulable";
    match placements {
        Some(count) => format!("0/{count} placements are available, first placement status: {why}"),
        None => why.into(),
    }
}

fn different_schedulers(pods: &[QueuedPod]) -> Option<String> {
    let name = |queued: &QueuedPod| queued.pod.pod.spec.as_ref().and_then(|spec| spec.scheduler_name.clone()).unwrap_or_default();
    let first = pods.first().map(&name)?;
    let other = pods.iter().map(name).find(|other| *other != first)?;
    Some(format!("all pods in a single pod group should have the same .spec.schedulerName set, got: {other:?} and {first:?}"))
}

mod placements;
mod room;
#[cfg(test)]
mod tests;

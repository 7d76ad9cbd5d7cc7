//! The status of a Job. No pod is counted twice or missed, whatever fails in between: first the status notes the uids of ended pods, then they lose their
//! finalizer, then they are counted (`trackJobStatusAndRemoveFinalizers` in pkg/controller/job/job_controller.go). Pure.

use std::collections::HashSet;
use std::sync::Arc;

use api::batch::v1::{JobCondition, JobStatus};
use api::meta::v1::Time;
use client::EventType;
use client::known::KnownPod;
use jiff::Timestamp;

use super::failures::Verdict;
use super::plan::{Plan, condition};
use super::view::{View, contains_uid, has_finalizer, index_of, number, uncounted};
use crate::common::pods;

/// Pods noted in one go, so that the status stays small (`MaxUncountedPods`).
const MAX_NOTED: usize = 500;

/// What came of a plan's creations and deletions.
#[derive(Default)]
pub struct Managed {
    pub created: usize,
    pub deleted: Vec<Arc<KnownPod>>,
}

/// Type, reason and message.
pub type Event = (EventType, String, String);

pub struct Tracking {
    /// To be written before any finalizer goes.
    pub status: JobStatus,
    /// The pods whose finalizer goes then.
    pub release: Vec<Arc<KnownPod>>,
    pub events: Vec<Event>,
    /// `Complete` or `Failed`, once the last pod is counted and gone.
    last: Option<JobCondition>,
}

pub fn track(view: &View, plan: &Plan, managed: &Managed, now: Timestamp) -> Tracking {
    let mut status = view.job.status.clone().unwrap_or_default();
    if status.start_time.is_none() && !view.is_suspended() {
        status.start_time = Some(Time(now));
    }
    let ready = |pods: &[Arc<KnownPod>]| number(pods.iter().filter(|pod| pods::is_ready(pod)).count());
    let (created, deleted) = (number(managed.created), number(managed.deleted.len()));
    let active = number(view.active.len()) + created - deleted;
    status.active = not_zero(active);
    status.ready = Some(ready(&view.active) - ready(&managed.deleted));
    status.terminating = Some(view.terminating + deleted);

    let mut tracking = Tracking { status, release: Vec::new(), events: Vec::new(), last: None };
    let end = match &plan.end {
        // Some pod could not be deleted: the end comes next time.
        Some(_) if managed.deleted.len() < plan.delete.len() => None,
        Some(end) => Some(end.clone()),
        None if active == 0 && view.succeeded >= view.spec.completions.unwrap_or(1) => {
            Some(condition("SuccessCriteriaMet", "True", "CompletionsReached", "Reached expected number of succeeded pods", now))
        }
        None => None,
    };
    if plan.end.is_none() && end.is_none() && view.job.metadata.deletion_timestamp.is_none() {
        tracking.suspend_or_resume(view.is_suspended(), now);
    }
    let all_noted = tracking.note_ended(view, end.as_ref());
    if let Some(end) = end {
        let kind = if end.type_ == "FailureTarget" { "Failed" } else { "Complete" };
        let (reason, message) = (end.reason.clone().unwrap_or_default(), end.message.clone().unwrap_or_default());
        set_condition(&mut tracking.status, end);
        tracking.last = Some(condition(kind, "True", &reason, message, now)).filter(|_| all_noted);
    }
    tracking
}

impl Tracking {
    fn suspend_or_resume(&mut self, suspended: bool, now: Timestamp) {
        let (state, reason, event, message) = if suspended {
            ("True", "JobSuspended", "Suspended", "Job suspended")
        } else {
            ("False", "JobResumed", "Resumed", "Job resumed")
        };
        if set_condition(&mut self.status, condition("Suspended", state, reason, message, now)) {
            // The time for the deadline counts from the last start.
            self.status.start_time = (!suspended).then_some(Time(now));
            self.events.push((EventType::Normal, event.into(), message.into()));
        }
    }

    /// Notes the pods that ended. Says whether all could be noted.
    fn note_ended(&mut self, view: &View, end: Option<&JobCondition>) -> bool {
        let tracked: HashSet<String> =
            view.pods.iter().filter(|pod| has_finalizer(pod)).filter_map(|pod| pod.metadata.uid.clone()).collect();
        count(&mut self.status, &tracked);
        let failing = end.is_some_and(|end| end.type_ == "FailureTarget");
        let (succeeded, failed) = uncounted(&self.status);
        let (mut succeeded, mut failed) = (succeeded.to_vec(), failed.to_vec());
        let mut indexes = 0;
        let mut all = true;
        for pod in view.pods.iter().filter(|pod| has_finalizer(pod)) {
            let (is_done, is_failed) = (pods::phase(pod) == "Succeeded", view.is_failed(pod));
            let leaves =
                view.job.metadata.deletion_timestamp.is_some() || end.is_some() || is_done || (is_failed && !is_replaced(view, pod));
            if !leaves {
                continue;
            }
            if succeeded.len() + failed.len() + indexes >= MAX_NOTED {
                all = false;
                break;
            }
            self.release.push(pod.clone());
            let uid = || pod.metadata.uid.clone().unwrap_or_default();
            if contains_uid(&failed, pod) || contains_uid(&succeeded, pod) {
                continue;
            }
            match &view.indexed {
                // The index is enough not to count it again.
                Some(indexed) if is_done => indexes += usize::from(index_of(pod).is_some_and(|index| !indexed.counted.contains(index))),
                None if is_done => succeeded.push(uid()),
                _ if (is_failed || failing) && view.is_in_range(pod) && view.judge(pod) != Verdict::Ignore => failed.push(uid()),
                _ => {}
            }
        }
        let noted = self.status.uncounted_terminated_pods.get_or_insert_default();
        noted.succeeded = Some(succeeded).filter(|uids| !uids.is_empty());
        noted.failed = Some(failed).filter(|uids| !uids.is_empty());
        if let Some(indexed) = &view.indexed {
            self.status.succeeded = not_zero(indexed.succeeded.total());
            self.status.completed_indexes = Some(indexed.succeeded.to_string()).filter(|text| !text.is_empty());
            self.status.failed_indexes = indexed.failed.as_ref().map(ToString::to_string);
        }
        all
    }

    /// The status after finalizers went; `tracked` are the uids of the pods that still have theirs. The second value is how the job ended, if it did.
    pub fn settle(mut self, view: &View, tracked: &HashSet<String>) -> (JobStatus, Vec<Event>) {
        count(&mut self.status, tracked);
        let (succeeded, failed) = uncounted(&self.status);
        let all_gone = succeeded.is_empty() && failed.is_empty() && self.status.terminating == Some(0);
        let Some(last) = self.last.filter(|_| all_gone) else { return (self.status, Vec::new()) };
        let mut events = Vec::new();
        if last.type_ == "Complete" {
            self.status.completion_time.clone_from(&last.last_transition_time);
            if view.spec.completions.is_some_and(|completions| self.status.succeeded.unwrap_or(0) > completions) {
                let message = "Too many succeeded pods running after completion count reached";
                events.push((EventType::Warning, "TooManySucceededPods".into(), message.into()));
            }
            events.push((EventType::Normal, "Completed".into(), "Job completed".into()));
        } else {
            events.push((EventType::Warning, last.reason.clone().unwrap_or_default(), last.message.clone().unwrap_or_default()));
        }
        set_condition(&mut self.status, last);
        (self.status, events)
    }
}

/// Whether a failed pod waits for its successor, which takes over the index's number of failures.
fn is_replaced(view: &View, pod: &KnownPod) -> bool {
    let waiting = view.indexed.as_ref().zip(index_of(pod)).and_then(|(indexed, index)| indexed.replaced.get(&index));
    waiting.is_some_and(|waiting| waiting.metadata.uid == pod.metadata.uid)
}

/// Counts the noted pods that have no finalizer any more.
fn count(status: &mut JobStatus, tracked: &HashSet<String>) {
    let Some(noted) = &mut status.uncounted_terminated_pods else { return };
    for (uids, counter) in [(&mut noted.succeeded, &mut status.succeeded), (&mut noted.failed, &mut status.failed)] {
        let before = uids.as_ref().map_or(0, Vec::len);
        if let Some(uids) = uids {
            uids.retain(|uid| tracked.contains(uid));
        }
        uids.take_if(|uids| uids.is_empty());
        *counter = not_zero(counter.unwrap_or(0).saturating_add(number(before - uids.as_ref().map_or(0, Vec::len))));
    }
}

/// Whether that changed anything. What never held needs no condition that says so.
fn set_condition(status: &mut JobStatus, new: JobCondition) -> bool {
    let known = status.conditions.iter_mut().flatten().find(|condition| condition.type_ == new.type_);
    match known {
        Some(known) if (&known.status, &known.reason, &known.message) == (&new.status, &new.reason, &new.message) => return false,
        Some(known) => *known = new,
        None if new.status == "False" => return false,
        None => status.conditions.get_or_insert_default().push(new),
    }
    true
}

/// Zero counters are left out, as upstream writes them.
fn not_zero(count: i32) -> Option<i32> {
    Some(count).filter(|count| *count != 0)
}

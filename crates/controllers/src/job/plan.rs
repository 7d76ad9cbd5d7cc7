//! What a Job needs: whether it has reached its end, which pods to create and to delete (`syncJob` and `manageJob` in
//! pkg/controller/job/job_controller.go). Pure.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use api::batch::v1::{Job, JobCondition};
use api::meta::v1::Time;
use client::known::KnownPod;
use jiff::Timestamp;

use super::failures::{Backoff, Verdict, finished_at};
use super::indexes::Indexes;
use super::view::{View, all_index_failures, holding, index_of, number};
use crate::common::pods;

/// Pods created or deleted in one go (`MaxPodCreateDeletePerSync`).
const BURST: usize = 500;
/// The longest delay after a failed reconcile (`MaxJobApiBackOff`).
const MAX_RETRY: Duration = Duration::from_secs(60);

#[derive(Default)]
pub struct Plan {
    /// `SuccessCriteriaMet` or `FailureTarget`: nothing runs from now on, and when the last pod is gone the job is `Complete` or `Failed`.
    pub end: Option<JobCondition>,
    pub delete: Vec<Arc<KnownPod>>,
    /// Pods that go because the job ends are counted; surplus ones never were.
    pub count_deleted: bool,
    pub create: Vec<NewPod>,
    /// When to look again if nothing happens.
    pub wait: Option<Duration>,
}

/// A pod to create.
#[derive(Clone, Default)]
pub struct NewPod {
    pub index: Option<i32>,
    /// The last failed pod of the index.
    pub replaces: Option<Arc<KnownPod>>,
}

pub fn plan(view: &View, now: Timestamp) -> Plan {
    if let Some(end) = end(view, now) {
        return Plan { end: Some(end), delete: view.active.clone(), count_deleted: true, ..Plan::default() };
    }
    let mut plan = if view.job.metadata.deletion_timestamp.is_none() { manage(view, now) } else { Plan::default() };
    plan.wait = plan.wait.into_iter().chain(deadline(view.job, now)).min();
    plan
}

pub fn condition(kind: &str, status: &str, reason: &str, message: impl Into<String>, now: Timestamp) -> JobCondition {
    JobCondition {
        type_: kind.into(),
        status: status.into(),
        reason: Some(reason.into()),
        message: Some(message.into()),
        last_probe_time: Some(Time(now)),
        last_transition_time: Some(Time(now)),
    }
}

/// The reason for which the job ends: one that stands already, or the first new one.
fn end(view: &View, now: Timestamp) -> Option<JobCondition> {
    if let Some(standing) = holding(view.job, "SuccessCriteriaMet").or_else(|| holding(view.job, "FailureTarget")) {
        return Some(standing.clone());
    }
    let failure = |(reason, message): (&str, String)| condition("FailureTarget", "True", reason, message, now);
    let success = |message: String| condition("SuccessCriteriaMet", "True", "SuccessPolicy", message, now);
    failure_cause(view, now).map(failure).or_else(|| success_rule(view).map(success))
}

fn failure_cause(view: &View, now: Timestamp) -> Option<(&'static str, String)> {
    let by_policy = view.pods.iter().filter(|pod| view.is_failed(pod)).find_map(|pod| match view.judge(pod) {
        Verdict::FailJob(message) => Some(message),
        _ => None,
    });
    if let Some(message) = by_policy {
        return Some(("PodFailurePolicy", message));
    }
    let limit = view.spec.backoff_limit.unwrap_or(6);
    if view.failed > limit || restarts_reach(view, limit) {
        return Some(("BackoffLimitExceeded", "Job has reached the specified backoff limit".into()));
    }
    if deadline(view.job, now).is_some_and(|left| left.is_zero()) {
        return Some(("DeadlineExceeded", "Job was active longer than specified deadline".into()));
    }
    let indexed = view.indexed.as_ref()?;
    let failed = indexed.failed.as_ref()?.total();
    if view.spec.max_failed_indexes.is_some_and(|limit| failed > limit) {
        return Some(("MaxFailedIndexesExceeded", "Job has exceeded the specified maximal number of failed indexes".into()));
    }
    let all_done = failed > 0 && failed + indexed.succeeded.total() >= view.spec.completions.unwrap_or(0);
    all_done.then(|| ("FailedIndexes", "Job has failed indexes".into()))
}

/// Pods that restart their containers themselves fail the job by the sum of their restarts.
fn restarts_reach(view: &View, limit: i32) -> bool {
    if view.spec.template.spec.as_ref().and_then(|spec| spec.restart_policy.as_deref()) != Some("OnFailure") {
        return false;
    }
    let running = view.pods.iter().filter(|pod| matches!(pods::phase(pod), "Running" | "Pending")).filter_map(|pod| pod.status.as_ref());
    let containers =
        running.flat_map(|status| status.init_container_statuses.iter().flatten().chain(status.container_statuses.iter().flatten()));
    let restarts: i32 = containers.map(|container| container.restart_count).sum();
    restarts >= limit.max(1)
}

/// When to try again at the latest after a failed reconcile. A deadline that is over does not count: the tries would have no pause.
pub fn retry_within(job: Option<&Job>, now: Timestamp) -> Duration {
    job.and_then(|job| deadline(job, now)).filter(|left| !left.is_zero()).map_or(MAX_RETRY, |left| left.min(MAX_RETRY))
}

/// What is left of `activeDeadlineSeconds`.
fn deadline(job: &Job, now: Timestamp) -> Option<Duration> {
    let allowed = job.spec.as_ref().filter(|spec| spec.suspend != Some(true))?.active_deadline_seconds?;
    // A Job that is being resumed may still have the start time of its previous run.
    let mut conditions = job.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let is_resuming = conditions.any(|condition| condition.type_ == "Suspended" && condition.status == "True");
    let start = job.status.as_ref().filter(|_| !is_resuming).and_then(|status| status.start_time.as_ref()).map_or(now, |time| time.0);
    let passed = Duration::try_from(now.duration_since(start)).unwrap_or_default();
    Some(Duration::from_secs(u64::try_from(allowed).unwrap_or(0)).saturating_sub(passed))
}

/// The first rule of the success policy that holds (pkg/controller/job/success_policy.go).
fn success_rule(view: &View) -> Option<String> {
    let succeeded = &view.indexed.as_ref()?.succeeded;
    let rules = &view.spec.success_policy.as_ref()?.rules;
    let holds = |wanted: Option<&str>, count: Option<i32>| match wanted {
        None => count.is_some_and(|count| succeeded.total() >= count),
        Some(text) => {
            let wanted = Indexes::parse(text, view.spec.completions.unwrap_or(0));
            let reached = wanted.shared(succeeded);
            !wanted.is_empty() && (reached == wanted.total() || count.is_some_and(|count| reached >= count))
        }
    };
    let position = rules.iter().position(|rule| holds(rule.succeeded_indexes.as_deref(), rule.succeeded_count))?;
    Some(format!("Matched rules at index {position}")).filter(|_| !succeeded.is_empty())
}

/// Deletes or creates, never both in one go.
fn manage(view: &View, now: Timestamp) -> Plan {
    let active = number(view.active.len());
    let parallelism = view.spec.parallelism.unwrap_or(1);
    let wanted = match view.spec.completions {
        _ if view.is_suspended() => 0,
        // A work queue: after the first success no pod is added.
        None if view.succeeded > 0 => active,
        None => parallelism,
        Some(completions) => completions.saturating_sub(view.succeeded).clamp(0, parallelism.max(0)),
    };
    let mut delete = surplus(view, usize::try_from(active - wanted).unwrap_or(0), now);
    if !delete.is_empty() || view.is_suspended() {
        delete.truncate(if view.is_suspended() { usize::MAX } else { BURST });
        return Plan { delete, ..Plan::default() };
    }
    let leaving = if view.replaces_only_failed() { view.terminating } else { 0 };
    match usize::try_from(wanted - active - leaving) {
        Ok(missing @ 1..) => create(view, missing.min(BURST), now),
        _ => Plan::default(),
    }
}

/// At least so many pods; of an Indexed job also those without a valid index and all but one of each index.
fn surplus(view: &View, at_least: usize, now: Timestamp) -> Vec<Arc<KnownPod>> {
    let mut candidates = view.active.clone();
    pods::sort_for_deletion(&mut candidates, pods::deletion_cost, |_| 0, now);
    if view.indexed.is_none() {
        candidates.truncate(at_least);
        return candidates;
    }
    let mut seen = HashSet::new();
    // The best of an index stays, and the best are last.
    let (mut left, mut gone): (Vec<_>, Vec<_>) =
        candidates.into_iter().rev().partition(|pod| view.is_in_range(pod) && seen.insert(index_of(pod)));
    left.reverse();
    let more = at_least.saturating_sub(gone.len());
    gone.extend(left.into_iter().take(more));
    gone
}

fn create(view: &View, missing: usize, now: Timestamp) -> Plan {
    let each_index_waits = view.indexed.as_ref().is_some_and(|indexed| indexed.failed.is_some());
    if let Some(wait) = view.backoff.remaining(now).filter(|_| !each_index_waits) {
        return Plan { wait: Some(wait), ..Plan::default() };
    }
    let Some(indexed) = &view.indexed else {
        return Plan { create: vec![NewPod::default(); missing], ..Plan::default() };
    };
    let leaving = |pod: &&Arc<KnownPod>| pods::is_terminating(pod) && !pods::is_finished(pod) && view.replaces_only_failed();
    let busy: Indexes = view.active.iter().chain(view.pods.iter().filter(leaving)).filter_map(|pod| index_of(pod)).collect();
    let taken = indexed.succeeded.union(&busy).union(indexed.failed.as_ref().unwrap_or(&Indexes::default()));
    let (mut create, mut waiting) = (Vec::new(), Vec::new());
    for index in taken.missing(view.spec.completions.unwrap_or(0)).take(missing) {
        let replaces = indexed.replaced.get(&index).cloned();
        let backoff = replaces.as_ref().map(|pod| Backoff { failures: all_index_failures(pod) + 1, last: Some(finished_at(pod)) });
        match backoff.and_then(|backoff| backoff.remaining(now)) {
            Some(wait) => waiting.push(wait),
            None => create.push(NewPod { index: Some(index), replaces }),
        }
    }
    Plan { create, wait: waiting.into_iter().min(), ..Plan::default() }
}

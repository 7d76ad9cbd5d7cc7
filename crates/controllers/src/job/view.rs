//! A Job and its pods at one moment: what is running, what ended and is not counted yet, which indexes are done (`syncJobCtx` in
//! pkg/controller/job/job_controller.go). Pure.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::batch::v1::{Job, JobCondition, JobSpec, JobStatus};
use client::known::KnownPod;

use super::failures::{self, Backoff, Verdict};
use super::indexes::Indexes;
use crate::common::pods;

/// On pods that are not counted yet: they cannot go before their job's status knows of them.
pub const TRACKING: &str = "batch.kubernetes.io/job-tracking";
pub const INDEX: &str = "batch.kubernetes.io/job-completion-index";
/// How many pods failed before this one for its index, counted and ignored ones.
pub const INDEX_FAILURES: &str = "batch.kubernetes.io/job-index-failure-count";
pub const INDEX_IGNORED: &str = "batch.kubernetes.io/job-index-ignored-failure-count";

pub struct View<'a> {
    pub job: &'a Job,
    pub spec: &'a JobSpec,
    pub pods: &'a [Arc<KnownPod>],
    pub active: Vec<Arc<KnownPod>>,
    pub terminating: i32,
    pub succeeded: i32,
    pub failed: i32,
    pub backoff: Backoff,
    /// Only of Indexed jobs.
    pub indexed: Option<Indexed>,
}

pub struct Indexed {
    /// As the status has them.
    pub counted: Indexes,
    pub succeeded: Indexes,
    /// Only with a limit per index.
    pub failed: Option<Indexes>,
    /// Failed pods whose successor must still learn from them how often its index failed.
    pub replaced: BTreeMap<i32, Arc<KnownPod>>,
}

impl<'a> View<'a> {
    /// `pods` are those that the job owns, `backoff` is what was known before.
    pub fn new(job: &'a Job, spec: &'a JobSpec, pods: &'a [Arc<KnownPod>], backoff: Backoff) -> Self {
        let active: Vec<Arc<KnownPod>> = pods.iter().filter(|pod| pods::is_active(pod)).cloned().collect();
        let terminating = pods.iter().filter(|pod| pods::is_terminating(pod) && !pods::is_finished(pod)).count();
        let none = JobStatus::default();
        let status = job.status.as_ref().unwrap_or(&none);
        let mut view = Self { job, spec, pods, active, terminating: number(terminating), succeeded: 0, failed: 0, backoff, indexed: None };
        let (done_before, failed_before) = uncounted(status);
        let new = |before: &[String], test: &dyn Fn(&KnownPod) -> bool| -> Vec<Arc<KnownPod>> {
            let is_new = |pod: &&Arc<KnownPod>| view.is_tracked(pod) && !contains_uid(before, pod) && test(pod);
            pods.iter().filter(is_new).cloned().collect()
        };
        // A deleted pod is recorded as failed at once, and may still exit with 0 afterwards.
        let succeeded = new(done_before, &|pod| pods::phase(pod) == "Succeeded" && !contains_uid(failed_before, pod));
        let failed = new(failed_before, &|pod| view.is_failed(pod));
        let counting = failed.iter().filter(|pod| view.judge(pod) != Verdict::Ignore).count();
        view.succeeded = status.succeeded.unwrap_or(0).saturating_add(number(succeeded.len() + done_before.len()));
        view.failed = status.failed.unwrap_or(0).saturating_add(number(counting + failed_before.len()));
        view.backoff = backoff.after(&succeeded, &failed);
        if is_indexed(spec) {
            let indexed = view.indexes(status);
            view.succeeded = indexed.succeeded.total();
            view.indexed = Some(indexed);
        }
        view
    }

    fn indexes(&self, status: &JobStatus) -> Indexed {
        let completions = self.spec.completions.unwrap_or(0);
        let parse = |text: &Option<String>| Indexes::parse(text.as_deref().unwrap_or_default(), completions);
        let of = |test: &dyn Fn(&KnownPod) -> bool| -> Indexes {
            self.pods.iter().filter(|pod| self.is_tracked(pod) && test(pod)).filter_map(|pod| index_of(pod)).collect()
        };
        let counted = parse(&status.completed_indexes);
        let succeeded = counted.union(&of(&|pod| pods::phase(pod) == "Succeeded"));
        let limit = self.spec.backoff_limit_per_index;
        let failed = limit.map(|limit| parse(&status.failed_indexes).union(&of(&|pod| self.fails_index(pod, limit))));
        let mut replaced: BTreeMap<i32, Arc<KnownPod>> = BTreeMap::new();
        if let Some(failed) = &failed {
            let running: Indexes = self.active.iter().filter_map(|pod| index_of(pod)).collect();
            let open = |index: i32| !succeeded.contains(index) && !failed.contains(index) && !running.contains(index);
            let order = |pod: &KnownPod| (all_index_failures(pod), failures::finished_at(pod));
            for pod in self.pods.iter().filter(|pod| self.is_tracked(pod) && self.is_failed(pod)) {
                let Some(index) = index_of(pod).filter(|&index| open(index)) else { continue };
                if replaced.get(&index).is_none_or(|other| order(other) <= order(pod)) {
                    replaced.insert(index, pod.clone());
                }
            }
        }
        Indexed { counted, succeeded, failed, replaced }
    }

    fn fails_index(&self, pod: &KnownPod, limit: i32) -> bool {
        self.is_failed(pod)
            && match self.judge(pod) {
                Verdict::FailIndex => true,
                Verdict::Ignore => false,
                _ => annotated(pod, INDEX_FAILURES).unwrap_or(0) >= limit,
            }
    }

    pub fn judge(&self, pod: &KnownPod) -> Verdict {
        failures::judge(self.spec.pod_failure_policy.as_ref(), pod)
    }

    /// A pod that is being deleted has failed too, unless only really failed ones are replaced.
    pub fn is_failed(&self, pod: &KnownPod) -> bool {
        match pods::phase(pod) {
            "Failed" => true,
            "Succeeded" => false,
            _ => pods::is_terminating(pod) && !self.replaces_only_failed(),
        }
    }

    pub fn replaces_only_failed(&self) -> bool {
        self.spec.pod_replacement_policy.as_deref() == Some("Failed") || self.spec.pod_failure_policy.is_some()
    }

    /// Whether a pod is still to be counted: it has the finalizer and, where that matters, an index of this job.
    fn is_tracked(&self, pod: &KnownPod) -> bool {
        has_finalizer(pod) && self.is_in_range(pod)
    }

    pub fn is_in_range(&self, pod: &KnownPod) -> bool {
        !is_indexed(self.spec) || index_of(pod).is_some_and(|index| index < self.spec.completions.unwrap_or(0))
    }

    pub fn is_suspended(&self) -> bool {
        self.spec.suspend == Some(true)
    }
}

/// The uids that the status has noted as succeeded and as failed but not counted yet.
pub fn uncounted(status: &JobStatus) -> (&[String], &[String]) {
    let Some(noted) = &status.uncounted_terminated_pods else { return (&[], &[]) };
    (noted.succeeded.as_deref().unwrap_or_default(), noted.failed.as_deref().unwrap_or_default())
}

pub fn contains_uid(uids: &[String], pod: &KnownPod) -> bool {
    pod.metadata.uid.as_ref().is_some_and(|uid| uids.contains(uid))
}

pub fn has_finalizer(pod: &KnownPod) -> bool {
    pod.metadata.finalizers.iter().flatten().any(|finalizer| finalizer == TRACKING)
}

pub fn is_indexed(spec: &JobSpec) -> bool {
    spec.completion_mode.as_deref() == Some("Indexed")
}

pub fn annotated(pod: &KnownPod, key: &str) -> Option<i32> {
    pod.metadata.annotations.as_ref()?.get(key)?.parse().ok().filter(|number| *number >= 0)
}

pub fn index_of(pod: &KnownPod) -> Option<i32> {
    annotated(pod, INDEX)
}

/// How often a pod's index had failed before it.
pub fn all_index_failures(pod: &KnownPod) -> i32 {
    annotated(pod, INDEX_FAILURES).unwrap_or(0).saturating_add(annotated(pod, INDEX_IGNORED).unwrap_or(0))
}

/// The condition, if it holds.
pub fn holding<'a>(job: &'a Job, kind: &str) -> Option<&'a JobCondition> {
    let conditions = job.status.as_ref()?.conditions.as_ref()?;
    conditions.iter().find(|condition| condition.type_ == kind && condition.status == "True")
}

/// How the job ended.
pub fn finished(job: &Job) -> Option<&JobCondition> {
    holding(job, "Complete").or_else(|| holding(job, "Failed"))
}

pub fn is_finished(job: &Job) -> bool {
    finished(job).is_some()
}

pub fn number(count: usize) -> i32 {
    i32::try_from(count).unwrap_or(i32::MAX)
}

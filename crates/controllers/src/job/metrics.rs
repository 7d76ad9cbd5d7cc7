//! Derives the Job controller's metrics from its plans and status writes.

use std::time::Duration;

use api::batch::v1::Job;

use super::plan::Plan;
use super::view::{finished, is_finished};
use crate::metrics::Metrics;

/// A reason can come from the Job's status, and must not create series without bound.
const REASONS: [&str; 7] = [
    "BackoffLimitExceeded",
    "CompletionsReached",
    "DeadlineExceeded",
    "FailedIndexes",
    "MaxFailedIndexesExceeded",
    "PodFailurePolicy",
    "SuccessPolicy",
];

fn mode(job: &Job) -> (&'static str, &'static str) {
    let is_indexed = job.spec.as_ref().is_some_and(|spec| spec.completion_mode.as_deref() == Some("Indexed"));
    ("completion_mode", if is_indexed { "Indexed" } else { "NonIndexed" })
}

pub fn action(plan: &Plan) -> &'static str {
    match (plan.delete.is_empty(), plan.create.is_empty()) {
        (false, _) => "pods_deleted",
        (true, false) => "pods_created",
        (true, true) => "tracking",
    }
}

pub fn synced(metrics: &Metrics, job: &Job, action: &'static str, is_success: bool, took: Duration) {
    let labels = [("action", action), mode(job), ("result", if is_success { "success" } else { "error" })];
    metrics.job_syncs.get_or_create(&labels).inc();
    metrics.job_sync_seconds.get_or_create(&labels).observe(took.as_secs_f64());
}

pub fn status_written(metrics: &Metrics, old: &Job, new: &Job) {
    let counts = |job: &Job| job.status.as_ref().map_or((0, 0), |status| (status.succeeded.unwrap_or(0), status.failed.unwrap_or(0)));
    let (before, after) = (counts(old), counts(new));
    for (result, added) in [("succeeded", after.0 - before.0), ("failed", after.1 - before.1)] {
        metrics.job_pods_finished.get_or_create(&[mode(new), ("result", result)]).inc_by(u64::try_from(added).unwrap_or(0));
    }
    if let Some(end) = finished(new).filter(|_| !is_finished(old)) {
        let reason = REASONS.into_iter().find(|known| end.reason.as_deref() == Some(*known)).unwrap_or_default();
        let result = if end.type_ == "Complete" { "succeeded" } else { "failed" };
        metrics.jobs_finished.get_or_create(&[mode(new), ("reason", reason), ("result", result)]).inc();
    }
}

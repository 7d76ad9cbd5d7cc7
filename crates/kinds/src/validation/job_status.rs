//! Rules on the status of jobs: what has ended stays so, and has no pods left (pkg/apis/batch/validation: validateJobStatus).

use api::batch::v1::{Job, JobSpec, JobStatus};
use api::features::{Features, Gate};
use api::{FieldErrors, Path};

use super::job_policies::intervals;
use super::{invalid_unseen, not_negative_opt, shown};

fn holds(status: &JobStatus, condition: &str) -> bool {
    status.conditions.iter().flatten().any(|own| own.type_ == condition && own.status == "True")
}

pub fn check(errors: &mut FieldErrors, new: &Job, old: &Job, features: &Features) {
    let (none, no_spec) = (JobStatus::default(), JobSpec::default());
    let (status, before) = (new.status.as_ref().unwrap_or(&none), old.status.as_ref().unwrap_or(&none));
    let spec = new.spec.as_ref().unwrap_or(&no_spec);
    counts(errors, status);
    if !features.has(Gate::JobManagedBy) {
        return;
    }
    rules(errors, status, spec);
    changes(errors, status, before, spec);
}

fn counts(errors: &mut FieldErrors, status: &JobStatus) {
    let path = Path::new("status");
    for (field, count) in [
        ("active", status.active),
        ("succeeded", status.succeeded),
        ("failed", status.failed),
        ("ready", status.ready),
        ("terminating", status.terminating),
    ] {
        not_negative_opt(errors, &path.child(field), count);
    }
    uncounted(errors, &path.child("uncountedTerminatedPods"), status);
}

fn rules(errors: &mut FieldErrors, status: &JobStatus, spec: &JobSpec) {
    let path = Path::new("status");
    conditions(errors, &path.child("conditions"), status, spec);
    times(errors, &path, status);
    indexes(errors, &path, status, spec);
    if status.ready > status.active.or(Some(0)) {
        errors.invalid(&path.child("ready"), status.ready.unwrap_or(0), "cannot set more ready pods than active");
    }
}

fn uncounted(errors: &mut FieldErrors, path: &Path, status: &JobStatus) {
    let Some(pods) = &status.uncounted_terminated_pods else { return };
    let mut seen: Vec<&str> = Vec::new();
    for (field, list) in [("succeeded", &pods.succeeded), ("failed", &pods.failed)] {
        for (index, uid) in list.iter().flatten().enumerate() {
            let path = path.child(field).index(index);
            if uid.is_empty() {
                errors.invalid(&path, uid, "must not be empty");
            } else if seen.contains(&uid.as_str()) {
                errors.duplicate(&path, uid);
            }
            seen.push(uid);
        }
    }
}

fn conditions(errors: &mut FieldErrors, path: &Path, status: &JobStatus, spec: &JobSpec) {
    let (complete, failed) = (holds(status, "Complete"), holds(status, "Failed"));
    let (failing, succeeding) = (holds(status, "FailureTarget"), holds(status, "SuccessCriteriaMet"));
    for (is_wrong, detail) in [
        (complete && failed, "cannot set Complete=True and Failed=true conditions"),
        (complete && failing, "cannot set Complete=True and FailureTarget=true conditions"),
        (failed && !failing, "cannot set Failed=True condition without the FailureTarget=true condition"),
        (complete && !succeeding, "cannot set Complete=True condition without the SuccessCriteriaMet=true condition"),
        (succeeding && failed, "cannot set SuccessCriteriaMet=True and Failed=true conditions"),
        (succeeding && failing, "cannot set SuccessCriteriaMet=True and FailureTarget=true conditions"),
        (
            spec.success_policy.is_some() && complete && !succeeding,
            "cannot set Complete=True for Job with SuccessPolicy unless SuccessCriteriaMet=True",
        ),
    ] {
        if is_wrong {
            invalid_unseen(errors, path, detail);
        }
    }
    if !complete && !failed {
        return;
    }
    let status_path = Path::new("status");
    if status.active.unwrap_or(0) > 0 {
        errors.invalid(&status_path.child("active"), status.active.unwrap_or(0), "active>0 is invalid for finished job");
    }
    if status.terminating.unwrap_or(0) > 0 {
        errors.invalid(&status_path.child("terminating"), status.terminating.unwrap_or(0), "terminating>0 is invalid for finished job");
    }
    if status.start_time.is_none() && !(spec.suspend == Some(true) && spec.completions == Some(0)) {
        errors.required(&status_path.child("startTime"), "startTime is required for finished job");
    }
    let uncounted = status.uncounted_terminated_pods.as_ref();
    if uncounted.is_some_and(|pods| pods.succeeded.iter().chain(&pods.failed).flatten().next().is_some()) {
        let detail = "uncountedTerminatedPods needs to be empty for finished job";
        errors.invalid(&status_path.child("uncountedTerminatedPods"), &shown(&uncounted), detail);
    }
}

fn times(errors: &mut FieldErrors, path: &Path, status: &JobStatus) {
    let (path, complete) = (path.child("completionTime"), holds(status, "Complete"));
    match &status.completion_time {
        None if complete => errors.required(&path, "completionTime is required for Complete jobs"),
        None => {}
        Some(time) => {
            if !complete {
                errors.invalid(&path, &shown(time), "cannot set completionTime when there is no Complete=True condition");
            }
            if status.start_time.as_ref().is_some_and(|start| time.0 < start.0) {
                errors.invalid(&path, &shown(time), "completionTime cannot be set before startTime");
            }
        }
    }
}

fn indexes(errors: &mut FieldErrors, path: &Path, status: &JobStatus, spec: &JobSpec) {
    let (completed_path, failed_path) = (path.child("completedIndexes"), path.child("failedIndexes"));
    let completed = status.completed_indexes.as_deref().unwrap_or_default();
    let failed = status.failed_indexes.as_deref();
    if !completed.is_empty() && spec.completion_mode.as_deref() != Some("Indexed") {
        errors.invalid(&completed_path, completed, "cannot set non-empty completedIndexes when non-indexed completion mode");
    }
    if let Some(failed) = failed.filter(|_| spec.backoff_limit_per_index.is_none()) {
        errors.invalid(&failed_path, failed, "cannot set non-null failedIndexes when backoffLimitPerIndex is null");
    }
    let Some(completions) = spec.completions else { return };
    let mut parse = |path: &Path, field: &str, text: &str| {
        intervals(text, completions).unwrap_or_else(|problem| {
            errors.invalid(path, text, &format!("error parsing {field}: {problem}"));
            Vec::new()
        })
    };
    let done = parse(&completed_path, "completedIndexes", completed);
    let Some(failed) = failed.filter(|_| spec.backoff_limit_per_index.is_some()) else { return };
    let lost = parse(&failed_path, "failedIndexes", failed);
    let shared = done.iter().find_map(|done| lost.iter().find(|lost| done.0 <= lost.1 && lost.0 <= done.1).map(|lost| done.0.max(lost.0)));
    if let Some(index) = shared {
        errors.invalid(&failed_path, failed, &format!("failedIndexes and completedIndexes overlap at index: {index}"));
    }
}

fn changes(errors: &mut FieldErrors, status: &JobStatus, before: &JobStatus, spec: &JobSpec) {
    let path = Path::new("status");
    for condition in ["Failed", "Complete", "FailureTarget"] {
        if holds(before, condition) && !holds(status, condition) {
            invalid_unseen(errors, &path.child("conditions"), &format!("cannot disable the terminal {condition}=True condition"));
        }
    }
    if holds(before, "SuccessCriteriaMet") && !holds(status, "SuccessCriteriaMet") {
        invalid_unseen(errors, &path.child("conditions"), "cannot disable the SuccessCriteriaMet=True condition");
    }
    // Such a Job may be scaled down, below indexes that are done.
    let is_elastic = spec.completion_mode.as_deref() == Some("Indexed") && spec.completions == spec.parallelism;
    for (field, new, old) in [("failed", status.failed, before.failed), ("succeeded", status.succeeded, before.succeeded)] {
        if new.unwrap_or(0) < old.unwrap_or(0) && !(is_elastic && field == "succeeded") {
            errors.invalid(&path.child(field), new.unwrap_or(0), &format!("cannot decrease the {field} counter"));
        }
    }
    if let (Some(new), Some(old)) = (&status.completion_time, &before.completion_time)
        && new != old
    {
        errors.invalid(&path.child("completionTime"), &shown(new), "completionTime cannot be mutated");
    }
    let resumes = holds(before, "Suspended") && !holds(status, "Suspended");
    if before.start_time.is_some() && status.start_time != before.start_time && spec.suspend != Some(true) && !resumes {
        errors.invalid(&path.child("startTime"), &super::shown(&status.start_time), "field is immutable for unsuspended job once set");
    }
}

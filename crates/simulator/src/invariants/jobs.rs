//! A Job counts each pod once: the pod enters `uncountedTerminatedPods`, loses its finalizer, and moves to a counter.

use std::collections::BTreeSet;

use serde_json::Value;

use super::{Verdict, require};
use crate::history::Write;
use crate::object::{Object, Objects, items, number, text};

#[derive(Clone, Default)]
pub struct Jobs {
    /// UIDs of pods.
    recorded: BTreeSet<String>,
    succeeded: BTreeSet<String>,
    /// The UID of the Job and the completion index of each pod that succeeded.
    indexes: BTreeSet<(String, i64)>,
    /// Surplus pods are deleted without being counted, even if they finish at that moment.
    pub may_have_surplus: bool,
}

fn uncounted<'a>(job: &'a Object, outcome: &str) -> &'a [Value] {
    items(&job.status["uncountedTerminatedPods"][outcome])
}

impl Jobs {
    pub fn check(&mut self, write: &Write, objects: &Objects) -> Verdict {
        match (write.object.kind.as_str(), &write.old) {
            ("Pod", _) => self.check_pod(write, objects),
            ("Job", Some(old)) => self.check_job(old, &write.object),
            _ => Ok(()),
        }
    }

    fn check_pod(&mut self, write: &Write, objects: &Objects) -> Verdict {
        let pod = &write.object;
        let Some(job) = objects.owner(pod).filter(|owner| owner.kind == "Job" && pod.is_finished()) else { return Ok(()) };
        if pod.phase() == "Succeeded" {
            self.succeeded.insert(pod.meta.uid.clone());
            self.indexes.insert((job.meta.uid.clone(), number(&pod.meta.labels["batch.kubernetes.io/job-completion-index"])));
        }
        let must_count = !self.may_have_surplus && job.meta.generation == 1 && job.spec["completionMode"] != "Indexed";
        if must_count && write.ends(|pod| pod.has_finalizer("batch.kubernetes.io/job-tracking")) {
            require!(self.recorded.contains(&pod.meta.uid), JobAccounting, [job], "{job} releases {pod} without counting it");
        }
        Ok(())
    }

    fn check_job(&mut self, old: &Object, job: &Object) -> Verdict {
        for outcome in ["succeeded", "failed"] {
            let (before, after, count) = (uncounted(old, outcome), uncounted(job, outcome), number(&job.status[outcome]));
            for uid in after.iter().filter(|uid| !before.contains(uid)).map(text) {
                require!(self.recorded.insert(uid.into()), JobAccounting, [job], "{job} counts pod {uid} twice");
                require!(
                    outcome == "failed" || self.succeeded.contains(uid),
                    JobAccounting,
                    [job],
                    "{job} counts pod {uid}, which did not succeed"
                );
            }
            let is_right = if outcome == "succeeded" && job.spec["completionMode"] == "Indexed" {
                count <= self.indexes.iter().filter(|(uid, _)| *uid == job.meta.uid).count() as i64
            } else {
                count == number(&old.status[outcome]) + before.iter().filter(|uid| !after.contains(uid)).count() as i64
            };
            require!(is_right, JobAccounting, [job], "{job} has {outcome}={count}, which its pods do not explain");
        }
        let is_done = number(&job.status["succeeded"]) >= number(&job.spec["completions"]);
        require!(is_done || !job.has_condition("Complete"), JobAccounting, [job], "{job} is complete too early");
        Ok(())
    }
}

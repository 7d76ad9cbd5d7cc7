//! What failed pods mean for their Job: the pod failure policy (pkg/controller/job/pod_failure_policy.go) and how long new pods wait
//! (pkg/controller/job/backoff_utils.go). Pure.

use std::sync::Arc;
use std::time::Duration;

use api::batch::v1::{PodFailurePolicy, PodFailurePolicyOnExitCodesRequirement, PodFailurePolicyRule};
use client::known::{KnownContainer, KnownPod};
use jiff::{SignedDuration, Timestamp};

use crate::common::pods;

const FIRST_BACKOFF: Duration = Duration::from_secs(10);
const MAX_BACKOFF: Duration = Duration::from_secs(600);

/// What a policy says about a failed pod.
#[derive(Debug, PartialEq, Eq)]
pub enum Verdict {
    Count,
    Ignore,
    FailIndex,
    /// With the condition's message.
    FailJob(String),
}

/// The first rule that matches decides; without one the failure counts.
pub fn judge(policy: Option<&PodFailurePolicy>, pod: &KnownPod) -> Verdict {
    let rules = policy.map(|policy| policy.rules.as_slice()).unwrap_or_default();
    for (position, rule) in rules.iter().enumerate() {
        let Some(cause) = cause(rule, pod) else { continue };
        match rule.action.as_str() {
            "Ignore" => return Verdict::Ignore,
            "Count" => return Verdict::Count,
            "FailIndex" => return Verdict::FailIndex,
            "FailJob" => return Verdict::FailJob(format!("{cause} matching FailJob rule at index {position}")),
            _ => {}
        }
    }
    Verdict::Count
}

fn cause(rule: &PodFailurePolicyRule, pod: &KnownPod) -> Option<String> {
    let meta = &pod.metadata;
    let title = format!("{}/{}", meta.namespace.as_deref().unwrap_or_default(), meta.name.as_deref().unwrap_or_default());
    let status = pod.status.as_ref()?;
    if let Some(wanted) = &rule.on_exit_codes {
        let containers = status.container_statuses.iter().flatten().chain(status.init_container_statuses.iter().flatten());
        let (name, code) = containers.filter_map(|container| matching_exit(wanted, container)).next()?;
        return Some(format!("Container {name} for pod {title} failed with exit code {code}"));
    }
    let patterns = rule.on_pod_conditions.as_ref()?;
    let matches = |type_: &str, state: &str| {
        patterns.iter().any(|pattern| pattern.type_ == type_ && pattern.status.as_deref().unwrap_or("True") == state)
    };
    let condition = status.conditions.iter().flatten().find(|condition| matches(&condition.type_, &condition.status))?;
    Some(format!("Pod {title} has condition {}", condition.type_))
}

fn matching_exit<'a>(wanted: &PodFailurePolicyOnExitCodesRequirement, container: &'a KnownContainer) -> Option<(&'a str, i32)> {
    let code = container.ended.as_ref()?.exit_code;
    let named = wanted.container_name.as_ref().is_none_or(|name| *name == container.name);
    let listed = wanted.values.contains(&code);
    let matches = match wanted.operator.as_str() {
        "In" => listed,
        "NotIn" => !listed,
        _ => false,
    };
    (named && code != 0 && matches).then_some((container.name.as_str(), code))
}

/// When a pod ended: by its containers, by its readiness, by its deletion, or at the latest estimate its creation.
pub fn finished_at(pod: &KnownPod) -> Timestamp {
    let unready =
        || pods::condition(pod, "Ready").filter(|ready| ready.status == "False")?.last_transition_time.as_ref().map(|time| time.0);
    let deleted = || {
        let grace = SignedDuration::from_secs(pod.metadata.deletion_grace_period_seconds.unwrap_or(0));
        pod.metadata.deletion_timestamp.as_ref().map(|time| time.0 - grace)
    };
    let created = || pod.metadata.creation_timestamp.as_ref().map(|time| time.0);
    containers_end(pod).or_else(unready).or_else(deleted).or_else(created).unwrap_or(Timestamp::UNIX_EPOCH)
}

/// The end of the last container, sidecars included; `None` while one runs.
fn containers_end(pod: &KnownPod) -> Option<Timestamp> {
    let status = pod.status.as_ref()?;
    let sidecars = pod.spec.iter().flat_map(|spec| spec.init_containers.iter().flatten());
    let sidecars: Vec<&str> = sidecars
        .filter(|container| container.restart_policy.as_deref() == Some("Always"))
        .map(|container| container.name.as_str())
        .collect();
    let inits = status.init_container_statuses.iter().flatten().filter(|container| sidecars.contains(&container.name.as_str()));
    let ends =
        status.container_statuses.iter().flatten().chain(inits).map(|container| Some(container.ended.as_ref()?.finished_at.as_ref()?.0));
    ends.collect::<Option<Vec<Timestamp>>>()?.into_iter().max()
}

/// The failures since the last success.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Backoff {
    pub failures: i32,
    pub last: Option<Timestamp>,
}

impl Backoff {
    /// With pods that ended since.
    pub fn after(self, succeeded: &[Arc<KnownPod>], failed: &[Arc<KnownPod>]) -> Self {
        let success = succeeded.iter().map(|pod| finished_at(pod)).max();
        let before = if success.is_some() { Self::default() } else { self };
        let failures: Vec<Timestamp> =
            failed.iter().map(|pod| finished_at(pod)).filter(|at| success.is_none_or(|last| *at > last)).collect();
        Self {
            failures: before.failures.saturating_add(i32::try_from(failures.len()).unwrap_or(i32::MAX)),
            last: failures.into_iter().max().or(before.last),
        }
    }

    /// How long the next pod still has to wait: 10 s after the first failure, then twice as long each time, at most 10 minutes.
    pub fn remaining(self, now: Timestamp) -> Option<Duration> {
        let last = self.last.filter(|_| self.failures > 0)?;
        let doublings = u32::try_from(self.failures - 1).unwrap_or(0).min(16);
        let whole = FIRST_BACKOFF.saturating_mul(1 << doublings).min(MAX_BACKOFF);
        let passed = Duration::try_from(now.duration_since(last)).unwrap_or_default();
        whole.checked_sub(passed).filter(|left| !left.is_zero())
    }
}

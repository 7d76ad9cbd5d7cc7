//! How many pods of a PodDisruptionBudget may be evicted now (pkg/controller/disruption/disruption.go). Pure.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use api::IntOrString;
use api::meta::v1::{Condition, OwnerReference, Time};
use api::policy::v1::{PodDisruptionBudget, PodDisruptionBudgetStatus};
use client::known::KnownPod;
use jiff::Timestamp;

use crate::common::pods;

const DISRUPTION_ALLOWED: &str = "DisruptionAllowed";

/// So long an evicted pod may take until its deletion is seen; then it counts again.
const DELETION_TIMEOUT_SECONDS: i64 = 2 * 60;

pub struct Snapshot {
    pub budget: Arc<PodDisruptionBudget>,
    /// The pods that it selects.
    pub pods: Vec<Arc<KnownPod>>,
    /// How many pods their controllers want together; only read if `needs_scale`.
    pub scale: i32,
    /// The names in `disruptedPods` whose evicted pod is known to be gone.
    pub removed: HashSet<String>,
}

pub struct Plan {
    pub status: PodDisruptionBudgetStatus,
    /// Evicted pods that were not deleted in time.
    pub overdue: Vec<Arc<KnownPod>>,
    /// When an evicted pod may become overdue.
    pub look_again: Option<Duration>,
}

/// Whether the budget is a share of what the pods' controllers want.
pub fn needs_scale(budget: &PodDisruptionBudget) -> bool {
    let spec = budget.spec.as_ref();
    let share = spec.and_then(|spec| spec.min_available.as_ref()).is_some_and(|value| matches!(value, IntOrString::String(_)));
    share || spec.is_some_and(|spec| spec.max_unavailable.is_some())
}

/// The controllers of the pods, each once; and whether pods without one are among them.
pub fn managers(pods: &[Arc<KnownPod>]) -> (Vec<&OwnerReference>, bool) {
    let by_uid: BTreeMap<_, _> =
        pods.iter().filter_map(|pod| client::controller_of(&pod.metadata)).map(|owner| (owner.uid.as_str(), owner)).collect();
    (by_uid.into_values().collect(), pods.iter().any(|pod| client::controller_of(&pod.metadata).is_none()))
}

pub fn plan(snapshot: &Snapshot, now: Timestamp) -> Plan {
    let budget = &snapshot.budget;
    let (expected, desired) = goal(snapshot);
    let old = budget.status.clone().unwrap_or_default();
    let (mut disrupted, mut overdue, mut look_again) = (BTreeMap::new(), Vec::new(), None::<i64>);
    let mut healthy = 0;
    for pod in snapshot.pods.iter().filter(|pod| !pods::is_terminating(pod)) {
        let name = pod.metadata.name.as_deref().unwrap_or_default();
        let evicted = old.disrupted_pods.as_ref().and_then(|all| all.get(name));
        if let Some(since) = evicted.filter(|since| !(snapshot.removed.contains(name) && is_successor(pod, since))) {
            let left = DELETION_TIMEOUT_SECONDS - pods::seconds_between(since.0, now);
            if left > 0 {
                look_again = Some(look_again.map_or(left, |other| other.min(left)));
                disrupted.insert(name.to_owned(), since.clone());
                continue;
            }
            overdue.push(pod.clone());
        }
        healthy += i32::from(pods::is_ready(pod));
    }
    // A budget without pods allows nothing: the first ones are safe until they are counted.
    let allowed = if expected > 0 { (healthy - desired).max(0) } else { 0 };
    let reason = if allowed > 0 { "SufficientPods" } else { "InsufficientPods" };
    let status = PodDisruptionBudgetStatus {
        current_healthy: Some(healthy),
        desired_healthy: Some(desired),
        expected_pods: Some(expected),
        disruptions_allowed: Some(allowed),
        disrupted_pods: (!disrupted.is_empty()).then_some(disrupted),
        observed_generation: budget.metadata.generation,
        conditions: Some(conditions(old.conditions, allowed > 0, reason, "", budget.metadata.generation, now)),
    };
    Plan { status, overdue, look_again: look_again.map(|left| Duration::from_secs(u64::try_from(left).unwrap_or(1))) }
}

/// Whether the pod only has the name of the one that was evicted then, as those of StatefulSets do. Both times are whole seconds; in the same one the
/// eviction's mark on the pod tells them apart.
fn is_successor(pod: &KnownPod, evicted: &Time) -> bool {
    let created = pod.metadata.creation_timestamp.as_ref().map(|created| created.0.as_second());
    created >= Some(evicted.0.as_second()) && pods::condition(pod, pods::DISRUPTION_TARGET).is_none()
}

/// How many pods there should be, and how many of them healthy.
fn goal(snapshot: &Snapshot) -> (i32, i32) {
    let spec = snapshot.budget.spec.as_ref();
    if let Some(unavailable) = spec.and_then(|spec| spec.max_unavailable.as_ref()) {
        return (snapshot.scale, (snapshot.scale - scaled(unavailable, snapshot.scale)).max(0));
    }
    match spec.and_then(|spec| spec.min_available.as_ref()) {
        Some(IntOrString::Int(number)) => (i32::try_from(snapshot.pods.len()).unwrap_or(i32::MAX), *number),
        Some(share) => (snapshot.scale, scaled(share, snapshot.scale)),
        None => (0, 0),
    }
}

/// Rounded up, for both kinds of limits.
fn scaled(value: &IntOrString, total: i32) -> i32 {
    match value {
        IntOrString::Int(number) => *number,
        IntOrString::String(text) => {
            let percent = text.strip_suffix('%').and_then(|digits| digits.parse::<i64>().ok()).unwrap_or(0);
            i32::try_from((percent * i64::from(total) + 99) / 100).unwrap_or(i32::MAX)
        }
    }
}

fn conditions(
    old: Option<Vec<Condition>>,
    allowed: bool,
    reason: &str,
    message: &str,
    generation: Option<i64>,
    now: Timestamp,
) -> Vec<Condition> {
    let (mut ours, mut all): (Vec<_>, Vec<_>) =
        old.unwrap_or_default().into_iter().partition(|condition| condition.type_ == DISRUPTION_ALLOWED);
    let status = if allowed { "True" } else { "False" };
    let since = ours.pop().filter(|known| known.status == status).map_or(Time(now), |known| known.last_transition_time);
    all.push(Condition {
        type_: DISRUPTION_ALLOWED.into(),
        status: status.into(),
        reason: reason.into(),
        message: message.into(),
        observed_generation: generation,
        last_transition_time: since,
    });
    all
}

/// How many seconds are left until a pod that was to be disrupted but is not being deleted counts as undisturbed again; `None` if it is not such a pod.
pub fn target_for(pod: &KnownPod, now: Timestamp) -> Option<i64> {
    let marked = pods::condition(pod, pods::DISRUPTION_TARGET).filter(|condition| condition.status == "True")?;
    // The kubelet may take its time.
    let by_kubelet = marked.reason.as_deref() == Some("TerminationByKubelet");
    if by_kubelet || pods::is_finished(pod) || pods::is_terminating(pod) {
        return None;
    }
    let since = marked.last_transition_time.as_ref().map_or(0, |since| pods::seconds_between(since.0, now));
    Some((DELETION_TIMEOUT_SECONDS - since).max(0))
}

/// Nothing may be evicted while the numbers are not known.
pub fn failed(budget: &PodDisruptionBudget, cause: &str, now: Timestamp) -> PodDisruptionBudgetStatus {
    let old = budget.status.clone().unwrap_or_default();
    let conditions = conditions(old.conditions, false, "SyncFailed", cause, old.observed_generation, now);
    PodDisruptionBudgetStatus { disruptions_allowed: Some(0), conditions: Some(conditions), ..budget.status.clone().unwrap_or_default() }
}

//! Readiness, availability and the order in which surplus pods go. Pure: callers pass the time.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use api::core::v1::PodCondition;
use api::meta::v1::Time;
use client::known::KnownPod;
use jiff::Timestamp;
use serde_json::{Value, json};

const DELETION_COST: &str = "controller.kubernetes.io/pod-deletion-cost";
/// The condition of a pod that goes through no fault of its own (KEP-3329).
pub const DISRUPTION_TARGET: &str = "DisruptionTarget";

pub fn phase(pod: &KnownPod) -> &str {
    pod.status.as_ref().and_then(|status| status.phase.as_deref()).unwrap_or("Pending")
}

pub fn condition<'a>(pod: &'a KnownPod, kind: &str) -> Option<&'a PodCondition> {
    pod.status.as_ref()?.conditions.as_ref()?.iter().find(|condition| condition.type_ == kind)
}

pub fn is_ready(pod: &KnownPod) -> bool {
    condition(pod, "Ready").is_some_and(|ready| ready.status == "True")
}

pub fn is_finished(pod: &KnownPod) -> bool {
    matches!(phase(pod), "Succeeded" | "Failed")
}

pub fn is_terminating(pod: &KnownPod) -> bool {
    pod.metadata.deletion_timestamp.is_some()
}

/// The condition `DISRUPTION_TARGET`, to be written before the pod is deleted.
pub fn disrupted(pod: &KnownPod, reason: &str, message: &str, now: Timestamp) -> Value {
    json!({"type": DISRUPTION_TARGET, "status": "True", "reason": reason, "message": message,
        "observedGeneration": pod.metadata.generation, "lastTransitionTime": Time(now)})
}

/// Neither finished nor being deleted.
pub fn is_active(pod: &KnownPod) -> bool {
    !is_finished(pod) && !is_terminating(pod)
}

/// Ready for at least so many seconds.
pub fn is_available(pod: &KnownPod, min_ready_seconds: i32, now: Timestamp) -> bool {
    is_ready(pod)
        && (min_ready_seconds == 0 || ready_since(pod).is_some_and(|since| seconds_between(since, now) >= i64::from(min_ready_seconds)))
}

fn ready_since(pod: &KnownPod) -> Option<Timestamp> {
    condition(pod, "Ready").filter(|ready| ready.status == "True")?.last_transition_time.as_ref().map(|time| time.0)
}

pub fn seconds_between(from: Timestamp, to: Timestamp) -> i64 {
    to.as_second() - from.as_second()
}

/// When the next of the pods that are ready now becomes available, if nothing changes.
pub fn next_available(pods: &[Arc<KnownPod>], min_ready_seconds: i32, now: Timestamp) -> Option<Duration> {
    let waiting = pods.iter().filter(|pod| is_ready(pod) && !is_available(pod, min_ready_seconds, now));
    let left = waiting.filter_map(|pod| ready_since(pod)).map(|since| i64::from(min_ready_seconds) - seconds_between(since, now)).min()?;
    // A longer wait comes from a wrong clock, and would outlast its correction.
    Some(Duration::from_secs(u64::try_from(left.min(min_ready_seconds.into()).max(1)).unwrap_or(1)))
}

fn restarts(pod: &KnownPod) -> i32 {
    let statuses = pod.status.as_ref().and_then(|status| status.container_statuses.as_deref()).unwrap_or_default();
    statuses.iter().map(|status| status.restart_count).max().unwrap_or(0)
}

pub fn deletion_cost(pod: &KnownPod) -> i32 {
    pod.metadata.annotations.as_ref().and_then(|all| all.get(DELETION_COST)).and_then(|text| text.parse().ok()).unwrap_or(0)
}

/// Index of pods by their PersistentVolumeClaims, as `NAMESPACE/NAME`.
pub const BY_CLAIM: &str = "claim";

pub fn by_claim(pod: &KnownPod) -> Vec<String> {
    pod.claims().map(|(name, _)| format!("{}/{name}", pod.metadata.namespace.as_deref().unwrap_or_default())).collect()
}

/// Index of pods by their PodGroup, as `NAMESPACE/NAME`.
pub const BY_GROUP: &str = "group";

pub fn by_group(pod: &KnownPod) -> Vec<String> {
    let group = pod.spec.as_ref().and_then(|spec| spec.scheduling_group.as_ref()?.pod_group_name.as_ref());
    Vec::from_iter(group.map(|name| format!("{}/{name}", pod.metadata.namespace.as_deref().unwrap_or_default())))
}

/// Sorts pods so that those to delete come first (`ActivePodsWithRanks.Less` in pkg/controller/controller_utils.go). `rank` is how many related pods run
/// on the pod's node.
pub fn sort_for_deletion<P: AsRef<KnownPod>>(
    pods: &mut [P],
    cost: fn(&KnownPod) -> i32,
    rank: impl Fn(&KnownPod) -> usize,
    now: Timestamp,
) {
    // One key for each pod: upstream's comparison asks the uid in between for some pairs only, which is no total order, and Rust's sort may panic on that.
    pods.sort_by_cached_key(|pod| {
        let pod: &KnownPod = pod.as_ref();
        let progress: u8 = match phase(pod) {
            "Pending" => 0,
            "Unknown" => 1,
            _ => 2,
        };
        let created = pod.metadata.creation_timestamp.as_ref().map(|time| time.0);
        let first = (pod.node_name().is_some(), progress, is_ready(pod), cost(pod), Reverse(rank(pod)));
        (first, age_bucket(ready_since(pod), now), Reverse(restarts(pod)), age_bucket(created, now), pod.metadata.uid.clone())
    });
}

/// The power of two of an age; within one the uid decides, which is random (KEP-2185). Unknown times count as the youngest.
fn age_bucket(at: Option<Timestamp>, now: Timestamp) -> u32 {
    at.map_or(0, |at| seconds_between(at, now).max(1).ilog2() + 1)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use api::core::v1::{ContainerStatus, Pod, PodSpec, PodStatus};
    use api::meta::v1::ObjectMeta;

    use super::*;

    struct Given(&'static str, Option<&'static str>, &'static str, Option<i64>, i32, i64, i32);

    #[test]
    fn a_clock_that_is_behind_does_not_prolong_the_wait() {
        let pods = [pod(&Given("p", Some("n"), "Running", Some(-3600), 0, 0, 0))];
        assert_eq!(next_available(&pods, 10, Timestamp::from_second(1_000_000).unwrap()), Some(Duration::from_secs(10)));
    }

    /// name, node, phase, seconds ready, restarts, age, cost
    fn pod(given: &Given) -> Arc<KnownPod> {
        let now = Timestamp::from_second(1_000_000).expect("in range");
        let ago = |seconds: i64| Time(Timestamp::from_second(now.as_second() - seconds).expect("in range"));
        let ready = given.3.map(|seconds| PodCondition {
            type_: "Ready".into(),
            status: "True".into(),
            last_transition_time: Some(ago(seconds)),
            ..PodCondition::default()
        });
        Arc::new(KnownPod::from(&Pod {
            metadata: ObjectMeta {
                name: Some(given.0.into()),
                uid: Some(given.0.into()),
                creation_timestamp: Some(ago(given.5)),
                annotations: Some(BTreeMap::from([(DELETION_COST.into(), given.6.to_string())])),
                ..ObjectMeta::default()
            },
            spec: Some(PodSpec { node_name: given.1.map(Into::into), ..PodSpec::default() }),
            status: Some(PodStatus {
                phase: Some(given.2.into()),
                conditions: ready.map(|ready| vec![ready]),
                container_statuses: Some(vec![ContainerStatus { restart_count: given.4, ..ContainerStatus::default() }]),
                ..PodStatus::default()
            }),
        }))
    }

    #[test]
    fn surplus_pods_go_in_upstreams_order() {
        let now = Timestamp::from_second(1_000_000).expect("in range");
        let check = |first: Given, second: Given| {
            let mut pods = vec![pod(&second), pod(&first)];
            sort_for_deletion(&mut pods, deletion_cost, |pod| usize::from(pod.node_name() == Some("full")), now);
            assert_eq!(pods[0].metadata.name.as_deref(), Some(first.0), "{} before {}", first.0, second.0);
        };
        check(Given("unassigned", None, "Running", Some(9), 0, 9, 9), Given("assigned", Some("n"), "Pending", None, 0, 9, 0));
        check(Given("pending", Some("n"), "Pending", None, 0, 9, 9), Given("running", Some("n"), "Running", None, 0, 9, 0));
        check(Given("unready", Some("n"), "Running", None, 0, 9, 9), Given("ready", Some("n"), "Running", Some(9), 0, 9, 0));
        check(Given("cheap", Some("n"), "Running", Some(9000), 0, 9000, -1), Given("dear", Some("full"), "Running", Some(9), 0, 9, 0));
        check(Given("crowded", Some("full"), "Running", Some(9000), 0, 9, 0), Given("alone", Some("n"), "Running", Some(9), 0, 9, 0));
        check(
            Given("newly ready", Some("n"), "Running", Some(9), 0, 9000, 0),
            Given("long ready", Some("n"), "Running", Some(9000), 9, 9000, 0),
        );
        check(Given("restarting", Some("n"), "Running", Some(9), 5, 9000, 0), Given("calm", Some("n"), "Running", Some(9), 0, 9, 0));
        check(Given("young", Some("n"), "Running", Some(9), 0, 9, 0), Given("aged", Some("n"), "Running", Some(9), 0, 9000, 0));
        check(
            Given("a same age by uid", Some("n"), "Running", Some(1000), 0, 9, 0),
            Given("b same", Some("n"), "Running", Some(900), 0, 9, 0),
        );
    }

    #[test]
    fn the_order_of_many_pods_is_total() {
        let now = Timestamp::from_second(1_000_000).expect("in range");
        // All in one bucket of age; some became ready in the same second, some not.
        let numbered = |number: i32| {
            let mut pod = pod(&Given("p", Some("n"), "Running", Some(600 + i64::from(number % 3)), number % 5, 900, 0));
            Arc::make_mut(&mut pod).metadata.uid = Some(format!("{number:03}"));
            pod
        };
        let mut pods: Vec<_> = (0..100).map(|number| numbered(number * 37 % 100)).collect();
        sort_for_deletion(&mut pods, deletion_cost, |_| 0, now);
        assert!(pods.iter().map(|pod| (Reverse(restarts(pod)), &pod.metadata.uid)).is_sorted());
    }

    #[test]
    fn availability_needs_time() {
        let now = Timestamp::from_second(1_000_000).expect("in range");
        let ready = pod(&Given("p", Some("n"), "Running", Some(9), 0, 9, 0));
        assert!(is_available(&ready, 0, now) && is_available(&ready, 9, now) && !is_available(&ready, 10, now));
    }
}

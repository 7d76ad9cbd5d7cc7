//! What budgets allow.

use jiff::Timestamp;
use serde_json::{Value, json};

use super::plan::{Plan, plan};
use super::*;

const NOW: &str = "2026-01-01T12:00:00Z";

/// `r` is a ready pod, `u` one that is not, `d` a ready one that is being deleted; their names are `0`, `1`, ...
fn snapshot(spec: Value, pods: &str, scale: i32, status: Value) -> Snapshot {
    let budget = json!({"metadata": {"name": "b", "namespace": "ns", "generation": 3}, "spec": spec, "status": status});
    let pod = |(index, kind): (usize, char)| {
        let deleted = (kind == 'd').then_some(NOW);
        let status = json!({"conditions": [{"type": "Ready", "status": if kind == 'u' { "False" } else { "True" }}]});
        let pod = json!({"metadata": {"name": index.to_string(), "deletionTimestamp": deleted}, "status": status});
        Arc::new(serde_json::from_value(pod).expect("a pod"))
    };
    Snapshot {
        budget: Arc::new(serde_json::from_value(budget).expect("a budget")),
        pods: pods.chars().enumerate().map(pod).collect(),
        scale,
        removed: (0..pods.len()).map(|index| index.to_string()).collect(),
    }
}

fn run(snapshot: &Snapshot) -> (Plan, [i32; 4]) {
    let plan = plan(snapshot, NOW.parse::<Timestamp>().expect("a time"));
    let status = &plan.status;
    let numbers = [status.expected_pods, status.desired_healthy, status.current_healthy, status.disruptions_allowed];
    let numbers = numbers.map(Option::unwrap_or_default);
    (plan, numbers)
}

#[test]
fn numbers_and_shares() {
    // The pods, the scale of their controllers; expected, desired, healthy, allowed.
    let check = |spec: Value, pods: &str, scale: i32, expected: [i32; 4]| {
        let (plan, numbers) = run(&snapshot(spec.clone(), pods, scale, json!({})));
        assert_eq!(numbers, expected, "{spec} {pods}");
        let condition = &plan.status.conditions.expect("conditions")[0];
        let wanted = if expected[3] > 0 { ("True", "SufficientPods") } else { ("False", "InsufficientPods") };
        assert_eq!((condition.status.as_str(), condition.reason.as_str(), condition.observed_generation), (wanted.0, wanted.1, Some(3)));
    };
    check(json!({"minAvailable": 2}), "rrr", 0, [3, 2, 3, 1]);
    check(json!({"minAvailable": 2}), "rru", 0, [3, 2, 2, 0]);
    check(json!({"minAvailable": 0}), "", 0, [0, 0, 0, 0]);
    check(json!({"minAvailable": "50%"}), "rrr", 3, [3, 2, 3, 1]);
    check(json!({"minAvailable": "100%"}), "rrr", 3, [3, 3, 3, 0]);
    check(json!({"maxUnavailable": 1}), "rrr", 3, [3, 2, 3, 1]);
    check(json!({"maxUnavailable": 1}), "rrd", 3, [3, 2, 2, 0]);
    check(json!({"maxUnavailable": 1}), "rr", 5, [5, 4, 2, 0]);
    check(json!({"maxUnavailable": "30%"}), "rrrr", 4, [4, 2, 4, 2]);
    check(json!({"maxUnavailable": 9}), "r", 1, [1, 0, 1, 1]);
}

#[test]
fn evicted_pods_do_not_count_for_two_minutes() {
    let disrupted = json!({"disruptedPods": {"0": "2026-01-01T11:59:00Z", "1": "2026-01-01T11:57:00Z", "2": NOW, "gone": NOW}});
    let (plan, numbers) = run(&snapshot(json!({"minAvailable": 1}), "rrdr", 0, disrupted));
    assert_eq!(numbers, [4, 1, 2, 1]);
    assert_eq!(plan.status.disrupted_pods.expect("one").into_keys().collect::<Vec<_>>(), ["0"]);
    assert_eq!(plan.overdue[0].metadata.name.as_deref(), Some("1"));
    assert_eq!(plan.look_again, Some(std::time::Duration::from_secs(60)));
}

#[test]
fn a_new_pod_of_an_evicted_name_counts() {
    let check = |created: &str, marked: bool, healthy: i32| {
        let mut snapshot = snapshot(json!({"minAvailable": 1}), "r", 0, json!({"disruptedPods": {"0": NOW}}));
        let mark = json!({"type": "DisruptionTarget", "status": "True"});
        let conditions =
            json!([{"type": "Ready", "status": "True"}, if marked { mark } else { json!({"type": "Other", "status": "True"}) }]);
        let pod = json!({"metadata": {"name": "0", "creationTimestamp": created}, "status": {"conditions": conditions}});
        snapshot.pods = vec![Arc::new(serde_json::from_value(pod).expect("a pod"))];
        assert_eq!(run(&snapshot).1[2], healthy, "{created} {marked}");
    };
    check("2026-01-01T11:59:59Z", false, 0);
    check(NOW, true, 0);
    check(NOW, false, 1);
    check("2026-01-01T12:00:01Z", false, 1);
}

#[test]
fn a_status_that_is_right_stays() {
    let mut snapshot = snapshot(json!({"minAvailable": 1}), "rr", 0, json!({}));
    let (first, _) = run(&snapshot);
    Arc::make_mut(&mut snapshot.budget).status = Some(first.status.clone());
    let later = plan(&snapshot, "2026-01-01T13:00:00Z".parse().expect("a time"));
    assert_eq!(later.status, first.status);
    let failed = plan::failed(&snapshot.budget, "why", NOW.parse().expect("a time"));
    assert_eq!((failed.disruptions_allowed, failed.current_healthy), (Some(0), Some(2)));
    assert_eq!(failed.conditions.expect("one")[0].reason, "SyncFailed");
}

#[test]
fn marks_on_pods_end() {
    let check = |status: &str, reason: &str, phase: &str, since: &str, expected: Option<i64>| {
        let condition = json!({"type": "DisruptionTarget", "status": status, "reason": reason, "lastTransitionTime": since});
        let pod: KnownPod =
            serde_json::from_value(json!({"metadata": {}, "status": {"phase": phase, "conditions": [condition]}})).expect("a pod");
        assert_eq!(plan::target_for(&pod, NOW.parse().expect("a time")), expected, "{status} {reason} {phase} {since}");
    };
    check("True", "EvictionByEvictionAPI", "Running", "2026-01-01T11:59:00Z", Some(60));
    check("True", "EvictionByEvictionAPI", "Running", "2026-01-01T11:50:00Z", Some(0));
    check("True", "TerminationByKubelet", "Running", "2026-01-01T11:50:00Z", None);
    check("True", "EvictionByEvictionAPI", "Failed", "2026-01-01T11:50:00Z", None);
    check("False", "", "Running", "2026-01-01T11:50:00Z", None);
}

#[test]
fn a_pod_evicted_in_the_second_of_its_creation_stays_charged() {
    let mut snapshot = snapshot(json!({"minAvailable": 1}), "rr", 0, json!({"disruptedPods": {"0": NOW}}));
    Arc::make_mut(&mut snapshot.pods[0]).metadata.creation_timestamp = Some(Time(NOW.parse().expect("a time")));
    Arc::make_mut(&mut snapshot.budget).metadata.resource_version = Some("10".into());
    let mut evictions = evictions::Evictions::default();
    evictions.budget_changed(&client::Delta::Added(snapshot.budget.clone()));
    for (removed_at, allowed) in [(9, 0), (11, 1)] {
        evictions.pod_removed(ObjectKey::new("ns", "0"), removed_at);
        snapshot.removed = evictions.completed(&snapshot.budget);
        assert_eq!(run(&snapshot).1[3], allowed);
    }
}

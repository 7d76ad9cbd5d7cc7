//! The lives of simulated pods, on virtual time.

use serde_json::{Value, json};

use super::*;

fn look(pod: &Pod, node_ip: &str, pod_ip: &str, now: Timestamp) -> Option<Look> {
    super::look(pod, node_ip, pod_ip, &Blockers::default(), &Default::default(), now)
}

/// Looks again and again, as the API would have it, until nothing changes by itself or `seconds` are over. Says what was seen: phase, ready, restarts.
fn story(mut pod: Value, seconds: i64) -> Vec<(String, bool, i32)> {
    let (mut now, mut seen) = (1_000_000, Vec::new());
    let end = now + seconds;
    pod["metadata"]["uid"] = "u".into();
    let mut pod: Pod = serde_json::from_value(pod).unwrap();
    while let Some(look) = look(&pod, "198.18.0.1", "100.64.0.1", Timestamp::from_second(now).unwrap()) {
        let first = look.status.container_statuses.iter().flatten().next();
        let fact = (look.status.phase.clone().unwrap(), first.is_some_and(|c| c.ready), first.map_or(0, |c| c.restart_count));
        if seen.last() != Some(&fact) {
            seen.push(fact);
        }
        pod.status = Some(look.status);
        // What the API shows is enough to go on, and changes nothing by itself.
        let again = self::look(&pod, "198.18.0.1", "x", Timestamp::from_second(now).unwrap());
        assert!(again.is_none_or(|again| Some(&again.status) == pod.status.as_ref() && again.events.is_empty()));
        let Some(delay) = look.again else { break };
        now += i64::try_from(delay.as_millis().div_ceil(1000)).unwrap();
        if now > end {
            break;
        }
    }
    seen
}

fn check(pod: Value, seconds: i64, wanted: &[(&str, bool, i32)]) {
    let seen = story(pod.clone(), seconds);
    let wanted: Vec<_> = wanted.iter().map(|(phase, ready, restarts)| ((*phase).to_owned(), *ready, *restarts)).collect();
    assert_eq!(seen, wanted, "{pod}");
}

#[test]
fn lives() {
    let one = json!([{ "name": "c", "image": "i" }]);
    check(json!({ "metadata": {}, "spec": { "containers": one } }), 100, &[("Running", true, 0)]);
    check(
        json!({ "metadata": {}, "spec": { "containers": one, "restartPolicy": "Never", "initContainers": [{ "name": "i", "image": "i" }] } }),
        100,
        &[("Running", true, 0), ("Succeeded", false, 0)],
    );
    let fails = json!({ "annotations": { "hollow.oxikube.io/runs-for": "2s", "hollow.oxikube.io/exit-code": "3" } });
    check(
        json!({ "metadata": fails, "spec": { "containers": one, "restartPolicy": "Never" } }),
        100,
        &[("Running", true, 0), ("Failed", false, 0)],
    );
    check(
        json!({ "metadata": fails, "spec": { "containers": one, "restartPolicy": "Always" } }),
        15,
        &[("Running", true, 0), ("Running", true, 1), ("Running", false, 1), ("Running", true, 2)],
    );
    let probed = json!([{ "name": "c", "image": "i", "startupProbe": { "initialDelaySeconds": 3 }, "readinessProbe": { "initialDelaySeconds": 7 } }]);
    check(json!({ "metadata": {}, "spec": { "containers": probed } }), 100, &[("Running", false, 0), ("Running", true, 0)]);
    check(
        json!({ "metadata": {}, "spec": { "containers": one, "activeDeadlineSeconds": 5 } }),
        100,
        &[("Running", true, 0), ("Failed", false, 0)],
    );
}

#[test]
fn a_clock_that_is_briefly_wrong_does_not_stall_a_pod() {
    let pod = json!({ "metadata": { "uid": "u" }, "spec": { "containers": [{ "name": "c", "image": "i" }], "restartPolicy": "Never" } });
    let (mut pod, at): (Pod, _) = (serde_json::from_value(pod).unwrap(), |second| Timestamp::from_second(second).unwrap());
    pod.status = look(&pod, "n", "p", at(1_000_000)).map(|look| look.status);
    assert_eq!(look(&pod, "n", "p", at(990_000)).unwrap().again, Some(MAX_DELAY));
}

#[test]
fn a_deleted_pod_ends_and_another_image_starts_anew() {
    let pod = json!({ "metadata": { "uid": "u" }, "spec": { "containers": [{ "name": "c", "image": "i" }] } });
    let (mut pod, now): (Pod, _) = (serde_json::from_value(pod).unwrap(), Timestamp::from_second(1_000_000).unwrap());
    pod.status = look(&pod, "n", "p", now).map(|look| look.status);
    let mut newer = pod.clone();
    newer.spec.as_mut().unwrap().containers[0].image = Some("j".into());
    let shown = look(&newer, "n", "p", now).unwrap().status.container_statuses.unwrap();
    assert_eq!((shown[0].image.as_str(), shown[0].restart_count), ("j", 1));
    pod.metadata.deletion_timestamp = Some(api_time(now));
    let last = look(&pod, "n", "p", now).unwrap();
    assert_eq!((last.status.phase.as_deref(), last.again), (Some("Succeeded"), None));
}

#[test]
fn annotations_slow_or_crash_a_pod() {
    let pod = |annotations| json!({ "metadata": { "annotations": annotations }, "spec": { "containers": [{ "name": "c", "image": "i", "readinessProbe": {} }] } });
    let slow = pod(json!({ "hollow.oxikube.io/starts-after": "90s", "hollow.oxikube.io/ready-after": "10s" }));
    let stages = [("Pending", false, 0), ("Running", false, 0), ("Running", true, 0)];
    for (seconds, count) in [(89, 1), (90, 2), (99, 2), (100, 3)] {
        check(slow.clone(), seconds, &stages[..count]);
    }
    check(pod(json!({ "hollow.oxikube.io/exit-code": "1" })), 5, &[("Running", true, 0), ("Running", true, 1), ("Running", false, 1)]);
}

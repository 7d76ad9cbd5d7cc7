//! Elections, preemption and the expiry of candidates.

use serde_json::json;

use super::*;

const NOW: Timestamp = Timestamp::constant(1_000_000, 0);

fn ago(seconds: i64) -> MicroTime {
    MicroTime(NOW - SignedDuration::from_secs(seconds))
}

fn candidate(name: &str, binary: &str, emulation: &str) -> LeaseCandidate {
    let spec = json!({"leaseName": "l", "binaryVersion": binary, "emulationVersion": emulation, "strategy": OLDEST_EMULATION_VERSION,
        "renewTime": ago(0)});
    serde_json::from_value(json!({"metadata": {"name": name}, "spec": spec})).unwrap()
}

fn old_and_new() -> (LeaseCandidate, LeaseCandidate) {
    (candidate("old", "1.9.0", "1.9.0"), candidate("new", "1.10.0", "1.10.0"))
}

fn held(holder: &str, renewed: i64) -> LeaseSpec {
    let spec =
        json!({"holderIdentity": holder, "leaseDurationSeconds": 15, "renewTime": ago(renewed), "strategy": OLDEST_EMULATION_VERSION});
    serde_json::from_value(spec).unwrap()
}

/// `HOLDER/PREFERRED` as written, or nothing.
fn written(candidates: &[&LeaseCandidate], lease: &LeaseSpec) -> String {
    let describe = |spec: LeaseSpec| [spec.holder_identity, spec.preferred_holder].map(Option::unwrap_or_default).join("/");
    plan(candidates, lease, NOW).lease.unwrap().map(describe).unwrap_or_default()
}

#[test]
fn the_oldest_version_wins() {
    let ((old, new), emulating) = (old_and_new(), candidate("emulating", "1.11.0", "1.9.0"));
    assert_eq!(written(&[&new, &emulating], &LeaseSpec::default()), "emulating/");
    assert_eq!(written(&[&new, &emulating, &old], &LeaseSpec::default()), "old/");
}

#[test]
fn a_lease_changes_hands_only_after_it_expires_or_is_released() {
    let (old, new) = old_and_new();
    let leases = [held("old", 1), held("new", 15), held("new", 16), held("", 0), held("uncoordinated", 1), held("uncoordinated", 16)];
    assert_eq!(leases.map(|lease| written(&[&old, &new], &lease)), ["", "new/old", "old/", "old/", "", "old/"]);
    assert_eq!(written(&[&new], &LeaseSpec { preferred_holder: Some("gone".into()), ..held("new", 1) }), "new/");
}

#[test]
fn an_unresponsive_candidate_loses() {
    let ((mut old, new), expired) = (old_and_new(), held("old", 60));
    old.spec.renew_time = Some(ago(60));
    assert_eq!(plan(&[&old, &new], &expired, NOW).ping, [&old]);
    for (pinged, expected) in [(None, ""), (Some(4), ""), (Some(5), "new/")] {
        old.spec.ping_time = pinged.map(ago);
        assert_eq!(written(&[&old, &new], &expired), expected);
    }
}

#[test]
fn a_candidate_is_pinged_before_it_is_deleted() {
    let (old, mut new) = old_and_new();
    for (renewed, pinged, expected) in [(60, None, (0, 0)), (3600, None, (1, 0)), (1000, Some(60), (0, 0)), (3600, Some(60), (0, 1))] {
        (new.spec.renew_time, new.spec.ping_time) = (Some(ago(renewed)), pinged.map(ago));
        let plan = plan(&[&old, &new], &held("old", 1), NOW);
        assert_eq!((plan.ping.len(), plan.delete.len()), expected, "{renewed} {pinged:?}");
    }
}

#[test]
fn the_newest_binaries_choose_the_strategy() {
    let (old, mut new) = old_and_new();
    new.spec.strategy = "example.com/newest".into();
    assert_eq!(written(&[&old, &new], &LeaseSpec::default()), "/");
    let other = candidate("other", "1.10.0", "1.10.0");
    assert!(plan(&[&new, &other], &LeaseSpec::default(), NOW).lease.unwrap_err().contains("different strategies"));
}

//! Trouble in the control plane must not make healthy nodes NotReady.

use super::*;

const MARKED: &str = "NodeStatusUnknown";

fn lease(second: u8) -> Value {
    json!({"metadata": {"name": "a", "namespace": "kube-node-lease"}, "spec": {"renewTime": format!("2020-01-01T00:00:{second:02}.000000Z")}})
}

fn start(flags: &str, live: Value) -> Arc<Fake> {
    let fake = Fake::start(&format!("--controllers=nodelifecycle {flags}"));
    fake.put("nodes", node("a", "True"));
    fake.put("leases", lease(0));
    fake.reads.lock().insert("leases", live);
    fake
}

#[tokio::test(start_paused = true)]
async fn a_stale_lease_cache_marks_no_node() {
    let off = "1.37 --feature-gates=NodeControllerLeaseCircuitBreaker=false";
    for (flags, verifies) in [("1.34", true), ("1.37", true), (off, false)] {
        let fake = start(&format!("--emulated-version={flags}"), json!({"items": [lease(1)]}));
        assert!(!fake.run(49).await.contains(MARKED), "after a start, an old Lease gets the whole grace period");
        assert_eq!(fake.run(50).await.contains(MARKED), !verifies, "{flags}");
        assert!(fake.run(20).await.contains(MARKED), "the live Lease has stopped too");
    }
}

#[tokio::test(start_paused = true)]
async fn nodes_get_time_to_renew_after_a_pause_or_an_outage() {
    let fake = start("", json!({"items": [lease(0)]}));
    fake.run(1).await;
    tokio::time::advance(Duration::from_secs(100)).await;
    assert!(!fake.run(19).await.contains(MARKED));
    let live = fake.reads.lock().insert("leases", status(500, "InternalError")).unwrap();
    assert!(!fake.run(60).await.contains(MARKED));
    fake.reads.lock().insert("leases", live);
    assert!(fake.run(30).await.contains(MARKED));
}

//! Whom events and failed bindings give another try.

use api::features::Features;
use serde_json::{Value, json};

use super::*;
use crate::config::ConfigFile;
use crate::framework::{Permit, Plugin, Points};

fn node(pods: &str) -> Arc<Node> {
    let node = json!({ "metadata": { "name": "a" }, "status": { "allocatable": { "cpu": "4", "memory": "8Gi", "pods": pods } } });
    Arc::new(serde_json::from_value(node).unwrap())
}

fn placer(pods: &str) -> Placer {
    let rules = Rules::new(ConfigFile::default().profiles(&Features::default()).unwrap(), false);
    let mut placer = Placer::new(rules, Arc::default(), Duration::from_secs(1), Duration::from_secs(10));
    placer.node_changed(&Delta::Added(node(pods)));
    placer
}

fn pod(name: &str, cpu: &str, node: Option<&str>, status: Value) -> Arc<KnownPod> {
    let spec = json!({ "nodeName": node, "containers": [{ "name": "c", "resources": { "requests": { "cpu": cpu } } }] });
    Arc::new(serde_json::from_value(json!({ "metadata": { "name": name, "uid": name }, "spec": spec, "status": status })).unwrap())
}

/// After every backoff, but before pods are tried again without a reason.
fn next(placer: &mut Placer) -> Option<(QueuedPod, bool)> {
    match placer.next(clock::monotonic() + Duration::from_secs(20), |_| false) {
        Next::Decided(queued, decision) => Some((queued, decision.is_ok())),
        _ => None,
    }
}

fn is_refused(placer: &mut Placer, pod: Arc<KnownPod>) -> bool {
    placer.pod_changed(&Delta::Added(pod));
    let decided = placer.next(clock::monotonic(), |_| false);
    matches!(decided, Next::Decided(_, Err(_))) && next(placer).is_none()
}

fn is_placed(placer: &mut Placer) -> bool {
    next(placer).is_some_and(|(_, is_placed)| is_placed)
}

#[test]
fn a_pod_that_shrinks_makes_room_once_it_has() {
    let resizing = |type_: &str, reason: &str, cpu: &str| {
        let container = json!({ "name": "c", "allocatedResources": { "cpu": "1" }, "resources": { "requests": { "cpu": cpu } } });
        json!({ "conditions": [{ "type": type_, "status": "True", "reason": reason }], "containerStatuses": [container] })
    };
    let (mut placer, large) = (placer("9"), pod("old", "3", Some("a"), json!({})));
    placer.pod_changed(&Delta::Added(large.clone()));
    assert!(is_refused(&mut placer, pod("new", "2", None, json!({}))));
    let shrinking = pod("old", "1", Some("a"), resizing("PodResizeInProgress", "", "3"));
    placer.pod_changed(&Delta::Updated { old: large, new: shrinking.clone() });
    assert_eq!(placer.cluster.node("a").unwrap().requested.milli_cpu, 3000);
    placer.pod_changed(&Delta::Updated { old: shrinking, new: pod("old", "1", Some("a"), json!({})) });
    assert!(is_placed(&mut placer));

    let asks = |reason| PodInfo::new(pod("old", "100", Some("a"), resizing("PodResizePending", reason, "1"))).requests.milli_cpu;
    assert_eq!((asks("Deferred"), asks("Infeasible")), (100_000, 1000));
}

#[test]
fn a_node_that_takes_more_pods_wakes_them() {
    let mut placer = placer("0");
    assert!(is_refused(&mut placer, pod("new", "1", None, json!({}))));
    placer.node_changed(&Delta::Updated { old: node("0"), new: node("1") });
    assert!(is_placed(&mut placer));
}

#[test]
fn room_that_was_kept_in_vain_is_for_others() {
    let (mut placer, guest) = (placer("9"), pod("guest", "4", None, json!({ "nominatedNodeName": "a" })));
    placer.pod_changed(&Delta::Added(guest.clone()));
    placer.queue.remove("guest");
    assert!(is_refused(&mut placer, pod("new", "1", None, json!({}))));
    placer.pod_changed(&Delta::Deleted(guest));
    assert!(is_placed(&mut placer));
}

#[test]
fn after_a_failed_binding_events_have_the_last_word() {
    let waits = pod("p", "1", None, json!({}));
    let after = |event: Option<Delta<KnownPod>>| {
        let mut placer = placer("9");
        placer.pod_changed(&Delta::Added(waits.clone()));
        let (queued, _) = next(&mut placer).unwrap();
        event.iter().for_each(|event| _ = placer.pod_changed(event));
        placer.undo(&queued, "a", true);
        (placer.cluster.is_placed("p"), next(&mut placer).is_some())
    };
    assert_eq!(after(None), (false, true));
    assert_eq!(after(Some(Delta::Deleted(waits.clone()))), (false, false));
    assert_eq!(after(Some(Delta::Updated { old: waits.clone(), new: pod("p", "1", Some("a"), json!({})) })), (true, false));
}

#[test]
fn a_pod_goes_where_its_features_are_declared() {
    let rules = json!([{ "action": "RestartAllContainers", "exitCodes": { "operator": "In", "values": [42] } }]);
    let asks = json!({ "metadata": { "name": "p", "uid": "p" }, "spec": { "containers": [{ "name": "c", "restartPolicyRules": rules }] } });
    let mut placer = placer("9");
    assert!(is_refused(&mut placer, Arc::new(serde_json::from_value(asks).unwrap())));
    let mut able = Node::clone(&node("9"));
    able.status.as_mut().unwrap().declared_features = Some(vec![api::declared_features::RESTARTS_ALL.into()]);
    placer.node_changed(&Delta::Updated { old: node("9"), new: Arc::new(able) });
    assert!(is_placed(&mut placer));
}

#[test]
fn a_device_that_was_promised_in_vain_is_for_others() {
    fn made<K: serde::de::DeserializeOwned>(object: Value) -> Arc<K> {
        Arc::new(serde_json::from_value(object).unwrap())
    }
    let mut placer = placer("9");
    let devices = &mut placer.cluster.devices;
    let pool = json!({ "name": "a", "generation": 1, "resourceSliceCount": 1 });
    let spec = json!({ "driver": "d.example.com", "nodeName": "a", "pool": pool, "devices": [{ "name": "gpu-0" }] });
    devices.slices.changed(&Delta::Added(made(json!({ "metadata": { "name": "s" }, "spec": spec }))));
    devices.classes.changed(&Delta::Added(made(json!({ "metadata": { "name": "gpu" }, "spec": {} }))));
    let [first, second] = ["first", "second"].map(|name| {
        let named = |uid: &str| json!({ "name": name, "namespace": "n", "uid": uid });
        let spec = json!({ "devices": { "requests": [{ "name": "r", "exactly": { "deviceClassName": "gpu" } }] } });
        devices.claims.changed(&Delta::Added(made(json!({ "metadata": named(&format!("claim-{name}")), "spec": spec }))));
        let spec = json!({ "containers": [], "resourceClaims": [{ "name": "gpu", "resourceClaimName": name }] });
        made::<KnownPod>(json!({ "metadata": named(name), "spec": spec }))
    });
    placer.pod_changed(&Delta::Added(first.clone()));
    assert!(is_placed(&mut placer));
    assert!(is_refused(&mut placer, second));
    placer.pod_changed(&Delta::Deleted(first));
    assert!(is_placed(&mut placer));
}

/// Has every pod wait in Permit.
struct Holds;

impl Plugin for Holds {
    fn name(&self) -> &'static str {
        "Holds"
    }

    fn points(&self) -> Points {
        Points::PERMIT
    }

    fn permit(&self, _pod: &PodInfo, _node: &str, _cluster: &Cache) -> Permit {
        Permit::Wait(Duration::from_secs(600))
    }
}

#[test]
fn a_victim_that_waits_in_permit_goes_back_to_the_queue() {
    let mut profile = ConfigFile::default().profiles(&Features::default()).unwrap().remove(0);
    profile.stages.permit.push(profile.plugins.len());
    profile.plugins.push(Box::new(Holds));
    let mut placer = placer("9");
    placer.rules = Rules::new(vec![profile], false);
    placer.pod_changed(&Delta::Added(pod("victim", "4", None, json!({}))));
    assert!(next(&mut placer).is_none() && placer.cluster.is_placed("victim"));
    assert!(is_refused(&mut placer, pod("new", "1", None, json!({}))));
    assert!(placer.call_off("victim", "a"));
    assert!(placer.call_off("victim", "a"), "a second pod that has chosen it does not delete it");
    assert!(placer.waiting.is_empty() && !placer.cluster.is_placed("victim"));
    // Both are tried again without another event.
    let pending = placer.queue.pending();
    assert_eq!((pending.active + pending.backoff, pending.unschedulable), (2, 0));
}

#[test]
fn a_victim_is_called_off_only_while_it_waits_for_its_volumes() {
    let mut placer = placer("9");
    placer.pod_changed(&Delta::Added(pod("victim", "4", None, json!({}))));
    let (queued, _) = next(&mut placer).unwrap();
    // Its binding may be on the way.
    assert!(!placer.call_off("victim", "a"));
    assert!(placer.call_off("victim", "b"), "it has moved on from where it was in the way");
    placer.preparing.insert("victim".into(), false);
    assert!(placer.call_off("victim", "a") && placer.call_off("victim", "a"), "for two pods");
    // The task that waits for the volumes sees that, and it is the one to give the node up.
    assert!(placer.preparing["victim"] && placer.cluster.is_placed("victim"));
    placer.undo(&queued, "a", true);
    assert!(placer.preparing.is_empty() && placer.call_off("victim", "a"));
    assert!(!placer.cluster.is_placed("victim") && is_placed(&mut placer));
}

#[test]
fn a_pod_waits_in_silence_for_the_claim_of_its_template() {
    let mut placer = placer("9");
    let spec = json!({ "containers": [], "resourceClaims": [{ "name": "gpu", "resourceClaimTemplateName": "t" }] });
    let pod = json!({ "metadata": { "name": "p", "uid": "p" }, "spec": spec });
    placer.pod_changed(&Delta::Added(Arc::new(serde_json::from_value(pod).unwrap())));
    assert!(next(&mut placer).is_none());
    let owner = json!({ "apiVersion": "v1", "kind": "Pod", "name": "p", "uid": "p", "controller": true });
    let metadata =
        json!({ "name": "p-gpu", "annotations": { "resource.kubernetes.io/pod-claim-name": "gpu" }, "ownerReferences": [owner] });
    let claim = serde_json::from_value(json!({ "metadata": metadata, "spec": {} })).unwrap();
    placer.cluster.devices.claims.changed(&Delta::Added(Arc::new(claim)));
    placer.wake_others(&ClusterEvent::VolumesChanged);
    assert!(is_placed(&mut placer));
}

#[test]
fn a_claim_that_its_status_names_wakes_a_pod() {
    let with = |status: Value| -> Arc<KnownPod> {
        let spec = json!({ "containers": [], "resourceClaims": [{ "name": "gpu", "resourceClaimTemplateName": "t" }] });
        let pod = json!({ "metadata": { "name": "p", "namespace": "n", "uid": "p" }, "spec": spec, "status": status });
        Arc::new(serde_json::from_value(pod).unwrap())
    };
    let mut placer = placer("9");
    let claim = serde_json::from_value(json!({ "metadata": { "name": "of-group", "namespace": "n" }, "spec": {} })).unwrap();
    placer.cluster.devices.claims.changed(&Delta::Added(Arc::new(claim)));
    placer.pod_changed(&Delta::Added(with(json!({}))));
    assert!(!is_placed(&mut placer));
    let new = with(json!({ "resourceClaimStatuses": [{ "name": "gpu", "resourceClaimName": "of-group" }] }));
    placer.pod_changed(&Delta::Updated { old: with(json!({})), new });
    assert!(is_placed(&mut placer));
}

#[test]
fn scheduling_gates_hold_a_pod_until_they_are_removed() {
    let with = |gates: Value| {
        Arc::new(serde_json::from_value(json!({ "metadata": { "uid": "p" }, "spec": { "schedulingGates": gates } })).unwrap())
    };
    let (mut placer, gated) = (placer("9"), with(json!([{ "name": "wait" }])));
    placer.pod_changed(&Delta::Added(Arc::clone(&gated)));
    assert!(next(&mut placer).is_none());
    placer.pod_changed(&Delta::Updated { old: gated, new: with(json!([])) });
    assert!(is_placed(&mut placer));
}

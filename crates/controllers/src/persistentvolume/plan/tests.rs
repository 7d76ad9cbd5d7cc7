//! Tables for single steps, and a small cluster of one claim and its volumes that runs until nothing changes.

use serde_json::{Value, json};

use super::*;

fn merge(base: &mut Value, change: Value) {
    match (base, change) {
        (Value::Object(base), Value::Object(change)) => {
            change.into_iter().for_each(|(key, value)| merge(base.entry(key).or_insert(Value::Null), value));
        }
        (base, change) => *base = change,
    }
}

fn claim(change: Value) -> PersistentVolumeClaim {
    let mut claim = json!({"metadata": {"name": "c", "namespace": "n", "uid": "c1"}, "status": {"phase": "Pending"},
        "spec": {"storageClassName": "", "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "5Gi"}}}});
    merge(&mut claim, change);
    serde_json::from_value(claim).expect("a claim")
}

fn volume(name: &str, storage: &str, change: Value) -> Arc<PersistentVolume> {
    let mut volume = json!({"metadata": {"name": name}, "status": {"phase": "Available"},
        "spec": {"capacity": {"storage": storage}, "accessModes": ["ReadWriteOnce"], "persistentVolumeReclaimPolicy": "Retain"}});
    merge(&mut volume, change);
    Arc::new(serde_json::from_value(volume).expect("a volume"))
}

fn class(name: &str, mode: &str, provisioner: &str, default: bool) -> Arc<StorageClass> {
    let class = json!({"metadata": {"name": name, "annotations": {"storageclass.kubernetes.io/is-default-class": default.to_string()}},
        "volumeBindingMode": mode, "provisioner": provisioner});
    Arc::new(serde_json::from_value(class).expect("a class"))
}

/// Reason of the event and what is written.
fn step(plan: &Plan) -> (&str, &str) {
    let written = match &plan.write {
        None => "",
        Some(Write::Claim(_)) => "claim",
        Some(Write::Volume(_)) => "volume",
        Some(Write::ClaimStatus(claim)) => api::volumes::phase(claim),
        Some(Write::VolumeStatus(volume)) => volume_phase(volume),
    };
    (plan.event.as_ref().map_or("", |(_, reason, _)| reason), written)
}

#[test]
fn claims_without_a_volume() {
    let classes = [
        class("later", "WaitForFirstConsumer", "example.com/disk", false),
        class("now", "Immediate", "example.com/disk", false),
        class("none", "Immediate", "kubernetes.io/no-provisioner", false),
        class("default", "Immediate", "example.com/disk", true),
    ];
    let check = |wanted: Value, pods: &[&str], expected: (&str, &str)| {
        let waiting_pods: Vec<String> = pods.iter().map(|&pod| pod.to_owned()).collect();
        let plan = for_claim(&claim(wanted.clone()), &Snapshot { volumes: &[], classes: &classes, waiting_pods: &waiting_pods });
        assert_eq!(step(&plan), expected, "{wanted}");
    };
    let class = |name: &str| json!({"spec": {"storageClassName": name}});
    let selected = json!({"spec": {"storageClassName": "later"}, "metadata": {"annotations": {SELECTED_NODE: "a"}}});
    check(class(""), &[], ("FailedBinding", ""));
    check(class("later"), &[], ("WaitForFirstConsumer", ""));
    check(class("later"), &["p"], ("WaitForPodScheduled", ""));
    check(selected, &[], ("ExternalProvisioning", "claim"));
    check(class("now"), &[], ("ExternalProvisioning", "claim"));
    check(class("none"), &[], ("ProvisioningFailed", ""));
    check(class("unknown"), &[], ("ProvisioningFailed", ""));
    check(json!({"spec": {"storageClassName": null}}), &[], ("", "claim"));
    check(json!({"spec": {"volumeName": "gone"}}), &[], ("", ""));
    let bound = |volume: Option<&str>| json!({"spec": {"volumeName": volume}, "metadata": {"annotations": {BIND_COMPLETED: "yes"}}});
    check(bound(None), &[], ("ClaimLost", "Lost"));
    check(bound(Some("gone")), &[], ("ClaimLost", "Lost"));
}

/// Runs both plans until nothing changes; the claim may be deleted.
fn settle(
    mut claim: Option<PersistentVolumeClaim>,
    mut volume: Arc<PersistentVolume>,
) -> (Option<PersistentVolumeClaim>, Arc<PersistentVolume>) {
    for _ in 0..20 {
        let volumes = [volume.clone()];
        let of_claim = claim.as_ref().map(|claim| for_claim(claim, &Snapshot { volumes: &volumes, classes: &[], waiting_pods: &[] }));
        match of_claim.and_then(|plan| plan.write).or_else(|| for_volume(&volume, claim.as_ref()).write) {
            None => return (claim, volume),
            Some(Write::Claim(new) | Write::ClaimStatus(new)) => claim = Some(*new),
            Some(Write::Volume(new) | Write::VolumeStatus(new)) => volume = Arc::new(*new),
        }
    }
    panic!("it never settles: {claim:?} {volume:?}");
}

#[test]
fn bound_and_released() {
    let check = |wanted: Value, offered: Value, by_controller: (bool, bool), reclaimed: &str| {
        let (bound, there) = settle(Some(claim(wanted)), volume("v", "9Gi", offered));
        let bound = bound.expect("the claim stays");
        assert_eq!((api::volumes::phase(&bound), volume_phase(&there), volume_name(&bound)), ("Bound", "Bound", Some("v")));
        assert_eq!(bound.status.and_then(|status| Some(status.capacity?["storage"].0.clone())).as_deref(), Some("9Gi"));
        let marked = |meta| annotation(meta, BOUND_BY_CONTROLLER).is_some();
        assert_eq!((marked(&bound.metadata), marked(&there.metadata)), by_controller);
        let (_, left) = settle(None, there);
        assert_eq!(volume_phase(&left), reclaimed);
    };
    let policy = |policy: &str| json!({"spec": {"persistentVolumeReclaimPolicy": policy}});
    check(json!({}), json!({}), (true, true), "Released");
    check(json!({"spec": {"volumeName": "v"}}), json!({}), (false, true), "Released");
    check(json!({}), json!({"spec": {"claimRef": {"namespace": "n", "name": "c"}}}), (true, false), "Released");
    check(json!({}), policy("Delete"), (true, true), "Failed");
    check(json!({}), policy("Recycle"), (true, true), "Failed");
    let mut provisioned = policy("Delete");
    provisioned["metadata"] = json!({"annotations": {PROVISIONED_BY: "example.com/disk"}});
    check(json!({}), provisioned, (true, true), "Released");
}

#[test]
fn a_static_volume_of_a_driver_waits_for_its_deleter() {
    let spec = json!({"persistentVolumeReclaimPolicy": "Delete", "csi": {"driver": "d", "volumeHandle": "h"},
        "claimRef": {"namespace": "n", "name": "c", "uid": "c1"}});
    let (_, left) = settle(None, volume("v", "9Gi", json!({"spec": spec})));
    assert_eq!(volume_phase(&left), "Released");
}

#[test]
fn a_volume_of_another_claim() {
    let other = json!({"spec": {"claimRef": {"namespace": "n", "name": "other", "uid": "o"}}});
    let named = claim(json!({"spec": {"volumeName": "v"}}));
    let seen = |volumes: &[Arc<PersistentVolume>], claim: &PersistentVolumeClaim| {
        let plan = for_claim(claim, &Snapshot { volumes, classes: &[], waiting_pods: &[] });
        let (reason, written) = step(&plan);
        format!("{reason} {written}")
    };
    assert_eq!(seen(&[volume("v", "9Gi", other.clone())], &named), "FailedBinding ");
    assert_eq!(seen(&[volume("v", "1Gi", json!({}))], &named), "VolumeMismatch ");
    let completed = claim(json!({"spec": {"volumeName": "v"}, "metadata": {"annotations": {BIND_COMPLETED: "yes"}}}));
    assert_eq!(seen(&[volume("v", "9Gi", other)], &completed), "ClaimMisbound Lost");
    // The claim went elsewhere: what the controller bound is free again, what a user wrote stays without the uid.
    let elsewhere = claim(json!({"spec": {"volumeName": "w"}}));
    let held = json!({"spec": {"claimRef": {"namespace": "n", "name": "c", "uid": "c1"}}});
    let Some(Write::Volume(freed)) = for_volume(&volume("v", "9Gi", held.clone()), Some(&elsewhere)).write else { panic!("it is freed") };
    assert!(volume_spec(&freed).claim_ref.as_ref().is_some_and(|reference| reference.uid.is_none()));
    let mut by_controller = held;
    by_controller["metadata"] = json!({"annotations": {BOUND_BY_CONTROLLER: "yes"}});
    let Some(Write::Volume(freed)) = for_volume(&volume("v", "9Gi", by_controller), Some(&elsewhere)).write else { panic!("it is freed") };
    assert!(volume_spec(&freed).claim_ref.is_none());
}

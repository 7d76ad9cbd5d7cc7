//! A pod with claims on its way to a node.

use client::{Delta, Object};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::*;

fn added<K: Object + DeserializeOwned>(object: Value) -> Delta<K> {
    Delta::Added(Arc::new(serde_json::from_value(object).unwrap()))
}

fn pod(name: &str, claims: Value) -> PodInfo {
    let pod = json!({"metadata": {"name": name, "namespace": "n", "uid": name}, "spec": {"containers": [], "resourceClaims": claims}});
    PodInfo::new(Arc::new(serde_json::from_value(pod).unwrap()))
}

/// One GPU on node `a`, and a claim on any.
fn cluster() -> Cache {
    let mut cluster = Cache::default();
    let slice = json!({"metadata": {"name": "s"}, "spec": {"driver": "d.example.com", "nodeName": "a", "devices": [{"name": "gpu-0"}],
        "pool": {"name": "a", "generation": 1, "resourceSliceCount": 1}}});
    cluster.devices.slices.changed(&added(slice));
    cluster.devices.classes.changed(&added(json!({"metadata": {"name": "gpu"}, "spec": {}})));
    for name in ["one", "two"] {
        let request = json!({"name": "gpu", "exactly": {"deviceClassName": "gpu", "allocationMode": "ExactCount", "count": 1}});
        let claim = json!({"metadata": {"name": name, "namespace": "n", "uid": name}, "spec": {"devices": {"requests": [request]}}});
        cluster.devices.claims.changed(&added(claim));
    }
    cluster
}

fn says(plugin: &DynamicResources, cluster: &mut Cache, pod: &PodInfo, node: &str) -> String {
    match plugin.pre_filter(pod, cluster) {
        PreFilter::Reject(rejection) => rejection.reason,
        PreFilter::Ask(filter) => match filter.test(&NodeInfo::new(node, 0), cluster) {
            Ok(()) => "fits".into(),
            Err(refusal) => filter.reasons(refusal.code).join(", "),
        },
        _ => "skipped".into(),
    }
}

#[test]
fn a_pod_gets_a_device() {
    let (plugin, mut cluster) = (DynamicResources::default(), cluster());
    let first = pod("first", json!([{"name": "gpu", "resourceClaimName": "one"}]));
    let second = pod("second", json!([{"name": "gpu", "resourceClaimName": "two"}]));
    assert_eq!(says(&plugin, &mut cluster, &pod("none", json!([])), "a"), "skipped");
    assert_eq!(says(&plugin, &mut cluster, &first, "b"), "cannot allocate all claims");
    assert_eq!(says(&plugin, &mut cluster, &first, "a"), "fits");
    cluster.assume(Arc::new(first.clone()), "a");
    let mut seen = Vec::new();
    loop {
        let writes = match plugin.pre_bind(&first, &NodeInfo::new("a", 0), &cluster) {
            PreBind::Wait(writes) => writes,
            PreBind::Ready => break,
            PreBind::Fail(cause) => panic!("{cause}"),
        };
        // The device counts as taken before the API says so.
        assert_eq!(says(&plugin, &mut cluster, &second, "a"), "cannot allocate all claims");
        for write in writes {
            let (step, claim) = match write {
                VolumeWrite::Devices(claim) => ("finalizer", claim),
                VolumeWrite::Allocation(claim) => ("allocation", claim),
                _ => panic!("no volumes here"),
            };
            seen.push(step);
            cluster.devices.claims.written(*claim);
        }
    }
    assert_eq!(seen, ["finalizer", "allocation"]);
    let claim = cluster.devices.claims.get("n", "one").unwrap();
    let result = &allocation(claim).unwrap().devices.as_ref().unwrap().results.as_ref().unwrap()[0];
    assert_eq!((result.pool.as_str(), result.device.as_str(), users(claim)[0].name.as_str()), ("a", "gpu-0", "first"));
    assert_eq!(says(&plugin, &mut cluster, &first, "b"), "resourceclaim not available on the node");
    let missing = pod("missing", json!([{"name": "gpu", "resourceClaimTemplateName": "t"}]));
    assert_eq!(says(&plugin, &mut cluster, &missing, "a"), "pod claim \"gpu\": ResourceClaim not created yet");
    let misspelt = pod("misspelt", json!([{"name": "gpu", "resourceClaimName": "on"}]));
    assert_eq!(says(&plugin, &mut cluster, &misspelt, "a"), "could not find ResourceClaim \"n/on\"");
}

/// A driver attaches the device first, and says so.
#[test]
fn devices_that_have_to_come() {
    let user = |name: &str| json!({"resource": "pods", "name": name, "uid": name});
    let claim = |condition: &str, users: &[Value]| -> ResourceClaim {
        let result = json!({"request": "r", "driver": "d", "pool": "p", "device": "x",
            "bindingConditions": ["Attached"], "bindingFailureConditions": ["Broken"]});
        let condition =
            json!({"type": condition, "status": "True", "reason": "r", "message": "", "lastTransitionTime": "2026-01-01T00:00:00Z"});
        let devices = json!([{"driver": "d", "pool": "p", "device": "x", "conditions": [condition]}]);
        serde_json::from_value(json!({"metadata": {"name": "c", "namespace": "n"}, "spec": {},
            "status": {"allocation": {"devices": {"results": [result]}}, "reservedFor": users, "devices": devices}}))
        .unwrap()
    };
    let (first, own) = (pod("first", json!([])), [user("first")]);
    assert_eq!(readiness::is_ready(&claim("Other", &own)), Ok(false));
    assert_eq!(readiness::is_ready(&claim("Attached", &own)), Ok(true));
    assert_eq!(readiness::is_ready(&claim("Broken", &own)), Err("claim n/c: device x has the condition Broken".into()));
    let is_given_back = |claim: &ResourceClaim| readiness::given_back(claim, &first).is_some();
    assert!(is_given_back(&claim("Broken", &own)) && is_given_back(&claim("Other", &own)));
    assert!(!is_given_back(&claim("Attached", &own)) && !is_given_back(&claim("Broken", &[user("first"), user("second")])));
}

/// Between the choice of a node and the first write others decide, too.
#[test]
fn a_device_is_taken_with_the_decision() {
    let (plugin, mut cluster) = (DynamicResources::default(), cluster());
    let first = pod("first", json!([{"name": "gpu", "resourceClaimName": "one"}]));
    let second = pod("second", json!([{"name": "gpu", "resourceClaimName": "two"}]));
    assert!(plugin.reserve(&first, &NodeInfo::new("a", 0), &cluster).is_ok());
    cluster.assume(Arc::new(first), "a");
    assert_eq!(says(&plugin, &mut cluster, &second, "a"), "cannot allocate all claims");
    cluster.remove_pod("first");
    assert_eq!(says(&plugin, &mut cluster, &second, "a"), "fits");
}

/// A pod that asks for `example.com/gpu` as it would of a device plugin.
#[test]
fn a_class_stands_for_an_extended_resource() {
    let (plugin, mut cluster) = (DynamicResources::default(), cluster());
    let class = |name: &str, created: &str| json!({"metadata": {"name": name, "creationTimestamp": created}, "spec": {"extendedResourceName": "example.com/gpu"}});
    cluster.devices.classes.changed(&added(class("older", "2026-01-01T00:00:00Z")));
    cluster.devices.classes.changed(&added(class("gpus", "2026-01-02T00:00:00Z")));
    let named = |resource: &str| cluster.devices.class_of(resource).and_then(|class| class.metadata.name.as_deref());
    assert_eq!(named("example.com/gpu"), Some("gpus"));
    assert_eq!((named("deviceclass.resource.kubernetes.io/gpu"), named("example.com/nic")), (Some("gpu"), None));
    let asks = json!({"metadata": {"name": "p", "namespace": "n", "uid": "p"},
        "spec": {"containers": [{"name": "c", "resources": {"requests": {"example.com/gpu": "1"}}}]}});
    let asks = PodInfo::new(Arc::new(serde_json::from_value(asks).unwrap()));
    assert_eq!(
        (says(&plugin, &mut cluster, &asks, "a"), says(&plugin, &mut cluster, &asks, "b")),
        ("fits".into(), "cannot allocate all claims".into())
    );
    let node = NodeInfo::new("a", 0);
    assert!(plugin.reserve(&asks, &node, &cluster).is_ok());
    cluster.assume(Arc::new(asks.clone()), "a");
    let mut seen = Vec::new();
    loop {
        let writes = match plugin.pre_bind(&asks, &node, &cluster) {
            PreBind::Wait(writes) => writes,
            PreBind::Ready => break,
            PreBind::Fail(cause) => panic!("{cause}"),
        };
        for write in writes {
            match write {
                VolumeWrite::New(mut claim) => {
                    seen.push(claim.metadata.generate_name.clone().unwrap());
                    (claim.metadata.name, claim.metadata.uid) = (Some("made".into()), Some("made".into()));
                    cluster.devices.claims.changed(&Delta::Added(Arc::new(*claim)));
                }
                VolumeWrite::Shown(_, uid, shown) => {
                    seen.push(format!("{uid} {} {}", shown.resource_claim_name, shown.request_mappings[0].request_name));
                }
                VolumeWrite::Allocation(claim) => {
                    seen.push(allocation(&claim).unwrap().devices.as_ref().unwrap().results.as_ref().unwrap()[0].device.clone());
                    cluster.devices.claims.written(*claim);
                }
                other => panic!("{other:?}"),
            }
        }
    }
    assert_eq!(seen, ["p-extended-resources-", "p made container-0-request-0", "gpu-0"]);
}

/// The claim was given a device on a node that is full by now.
#[test]
fn devices_that_keep_a_pod_away_are_given_back() {
    let mut cluster = cluster();
    for (name, cpu) in [("a", "1"), ("b", "4")] {
        let node = json!({"metadata": {"name": name}, "status": {"allocatable": {"cpu": cpu, "memory": "8Gi", "pods": "9"}}});
        cluster.set_node(&Arc::new(serde_json::from_value(node).unwrap()));
    }
    let here = json!({"nodeSelectorTerms": [{"matchFields": [{"key": "metadata.name", "operator": "In", "values": ["a"]}]}]});
    let asks = json!({"metadata": {"name": "p", "namespace": "n", "uid": "p"}, "spec": {"resourceClaims": [{"name": "gpu", "resourceClaimName": "one"}],
        "containers": [{"name": "c", "resources": {"requests": {"cpu": "2"}}}]}});
    let asks = Arc::new(PodInfo::new(Arc::new(serde_json::from_value(asks).unwrap())));
    let profile = crate::config::ConfigFile::default().profiles(&Default::default()).unwrap().remove(0);
    for (user, wanted) in [("p", 1), ("other", 0)] {
        let mut claim = ResourceClaim::clone(cluster.devices.claims.get("n", "one").unwrap());
        let status = json!({"allocation": {"nodeSelector": here}, "reservedFor": [{"resource": "pods", "name": user, "uid": user}]});
        claim.status = serde_json::from_value(status).unwrap();
        cluster.devices.claims.changed(&Delta::Added(Arc::new(claim)));
        let mut chance = crate::cycle::Chance { start: &mut 0, random: &mut || 1 };
        let no_fit = crate::cycle::decide(&profile, &mut cluster, &asks, &mut chance, None).unwrap_err();
        let freed = |write: &VolumeWrite| matches!(write, VolumeWrite::Allocation(claim) if claim.status.is_none());
        assert_eq!((no_fit.writes.len(), no_fit.writes.iter().all(freed)), (wanted, true), "{}", no_fit.message);
    }
}

/// Node `a` has one GPU, `b` has two.
#[test]
fn nodes_with_earlier_alternatives_score_higher() {
    let (plugin, mut cluster) = (DynamicResources::default(), cluster());
    let slice = json!({"metadata": {"name": "t"}, "spec": {"driver": "d.example.com", "nodeName": "b",
        "devices": [{"name": "gpu-0"}, {"name": "gpu-1"}], "pool": {"name": "b", "generation": 1, "resourceSliceCount": 1}}});
    cluster.devices.slices.changed(&added(slice));
    let some = |name: &str, count: i64| json!({"name": name, "deviceClassName": "gpu", "count": count});
    let request = json!({"name": "gpu", "firstAvailable": [some("pair", 2), some("single", 1)]});
    let claim = json!({"metadata": {"name": "either", "namespace": "n", "uid": "either"}, "spec": {"devices": {"requests": [request]}}});
    cluster.devices.claims.changed(&added(claim));
    let mut scores_of = |claims: Value| {
        let (pod, mut scores) = (pod("p", claims), [0; 2]);
        if let PreFilter::Ask(filter) = plugin.pre_filter(&pod, &mut cluster) {
            assert!([NodeInfo::new("a", 0), NodeInfo::new("b", 1)].iter().all(|node| filter.test(node, &cluster).is_ok()));
        }
        plugin.score(&pod, &[0, 1], &mut cluster, &mut scores).then_some(scores)
    };
    assert_eq!(scores_of(json!([{"name": "gpu", "resourceClaimName": "either"}])), Some([87, 100]));
    assert_eq!(scores_of(json!([])), None);
    assert_eq!(scores_of(json!([{"name": "gpu", "resourceClaimName": "one"}])), None);
}

#[test]
fn a_cel_error_on_one_node_fails_the_cycle_but_a_missing_class_does_not() {
    let mut cluster = cluster();
    for name in ["a", "b"] {
        let node = json!({"metadata": {"name": name}, "status": {"allocatable": {"pods": "9"}}});
        cluster.set_node(&Arc::new(serde_json::from_value(node).unwrap()));
    }
    cluster.devices.slices.changed(&added(json!({"metadata": {"name": "b"}, "spec": {"driver": "d.example.com", "nodeName": "b",
        "devices": [{"name": "gpu-0", "attributes": {"fast": {"bool": true}}}],
        "pool": {"name": "b", "generation": 1, "resourceSliceCount": 1}}})));
    let profile = crate::config::ConfigFile::default().profiles(&Default::default()).unwrap().remove(0);
    let pod = Arc::new(pod("p", json!([{"name": "gpu", "resourceClaimName": "one"}])));
    for (class, is_error, message) in [("gpu", true, "CEL runtime error"), ("none", false, "device class none does not exist")] {
        let exactly = json!({"deviceClassName": class, "selectors": [{"cel": {"expression": "device.attributes['d.example.com'].fast"}}]});
        let spec = json!({"devices": {"requests": [{"name": "gpu", "exactly": exactly}]}});
        cluster.devices.claims.changed(&added(json!({"metadata": {"name": "one", "namespace": "n", "uid": "one"}, "spec": spec})));
        let mut chance = crate::cycle::Chance { start: &mut 0, random: &mut || 1 };
        let no_fit = crate::cycle::decide(&profile, &mut cluster, &pod, &mut chance, None).unwrap_err();
        assert!(no_fit.is_error == is_error && no_fit.message.contains(message), "{no_fit:?}");
    }
}

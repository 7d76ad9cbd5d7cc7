//! What is kept of pods, and what they share.

use std::sync::Arc;

use serde_json::json;

use super::*;

fn whole(node: &str, token: &str) -> Value {
    let container = json!({"name": "c", "image": "i", "ports": [{"containerPort": 80}], "env": [{"name": "A", "value": "\"\\"}],
        "resources": {"requests": {"cpu": "1"}}, "volumeMounts": [{"name": token, "mountPath": "/t"}], "securityContext": {"runAsUser": 1}});
    let volumes =
        json!([{"name": token, "projected": {"sources": []}}, {"name": "v", "secret": null, "persistentVolumeClaim": {"claimName": "c"}}]);
    let conditions = ["PodScheduled", "Initialized", "Ready", "example.com/gate"].map(|type_| json!({"type": type_, "status": "True"}));
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p", "labels": {"a": "b"}, "managedFields": [{"manager": "m"}]},
        "spec": {"nodeName": node, "hostname": "h", "serviceAccountName": "x", "overhead": null, "containers": [container], "volumes": volumes},
        "status": {"phase": "Running", "podIP": "10.0.0.1", "conditions": conditions,
            "containerStatuses": [{"name": "c", "restartCount": 3, "image": "i", "imageID": "", "ready": true}]}})
}

/// By the quick way, which must agree with the other one.
fn known(whole: &Value) -> KnownPod {
    let json = serde_json::to_vec_pretty(whole).unwrap();
    let known = KnownPod::quickly(&json).unwrap();
    assert_eq!(known, KnownPod::from(&Pod::decode_unowned(&json).unwrap()));
    known
}

fn conditions(whole: &Value) -> Vec<String> {
    known(whole).status.unwrap().conditions.unwrap().into_iter().map(|condition| condition.type_).collect()
}

#[test]
fn what_plans_read_is_kept() {
    let pod = known(&whole("n", "t"));
    let spec = pod.spec.as_ref().unwrap();
    let container = json!({"name": "c", "image": "i", "ports": [{"containerPort": 80}], "resources": {"requests": {"cpu": "1"}}});
    assert_eq!(
        spec.alike.encode_value(),
        json!({"containers": [container], "volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "c"}}]})
    );
    assert_eq!((pod.node_name(), spec.hostname.as_deref(), &pod.metadata.managed_fields), (Some("n"), Some("h"), &None));
    assert_eq!(pod.status.unwrap().container_statuses.unwrap()[0].restart_count, 3);
}

#[test]
fn pods_share_only_what_is_equal() {
    let (one, mut other) = (known(&whole("a", "token-1")), whole("b", "token-2"));
    assert!(Arc::ptr_eq(&one.spec.as_ref().unwrap().alike, &known(&other).spec.unwrap().alike));
    other["spec"]["containers"][0]["resources"]["requests"]["cpu"] = "500m".into();
    assert!(!one.has_spec_of(&known(&other)));
}

#[test]
fn daemons_share_once_they_are_bound() {
    let daemon = |bound: &str, node: &str| {
        let (mut pod, term) = (whole(bound, "t"), json!({"matchFields": [{"key": "metadata.name", "operator": "In", "values": [node]}]}));
        pod["spec"]["affinity"] = json!({"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [term]}},
            "podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [{"topologyKey": "zone"}]}});
        known(&pod)
    };
    assert!(!daemon("", "a").has_spec_of(&daemon("", "b")));
    assert!(daemon("a", "a").has_spec_of(&daemon("b", "b")));
    assert!(daemon("a", "a").spec.unwrap().affinity.as_ref().unwrap().pod_anti_affinity.is_some());
}

#[test]
fn labelled_pods_keep_their_mounts() {
    let mut pod = whole("n", "t");
    pod["spec"]["securityContext"] = json!({"seLinuxOptions": {"level": "s0"}});
    let spec = known(&pod).spec.unwrap();
    assert!(spec.security_context.is_some() && spec.containers[0].volume_mounts.is_some() && spec.containers[0].security_context.is_some());
}

#[test]
fn failure_policies_find_every_condition() {
    let (mut failed, mut deleted) = (whole("n", "t"), whole("n", "t"));
    assert_eq!(conditions(&failed), ["Ready", "example.com/gate"]);
    failed["status"]["phase"] = "Failed".into();
    deleted["metadata"]["deletionTimestamp"] = "2026-01-01T00:00:00Z".into();
    assert_eq!((conditions(&failed).len(), conditions(&deleted).len()), (4, 4));
}

#[test]
fn odd_texts_are_read_as_whole_pods_are() {
    let odd = [r#"{"spec":{"containers":[null]}}"#, r#"{"spec":null,"status":null}"#, r#"{"spec":{"affinity":{}}}"#, r#"{"spec":{}}"#];
    for json in odd.map(str::as_bytes) {
        assert_eq!(KnownPod::decode(json).unwrap(), KnownPod::from(&Pod::decode(json).unwrap()));
    }
    for json in [r#"{"spec":{"priority":"high"}}"#, r#"{"kind":"Node"}"#, r#"{"spec":{"containers":["#, "{} x"].map(str::as_bytes) {
        assert_eq!(KnownPod::decode(json).unwrap_err().to_string(), Pod::decode(json).unwrap_err().to_string());
    }
}

//! What is stored and printed of objects, as upstream's API server answered to the same.

use super::*;
use api::features::Features;

/// The kind's fixture with a merge patch, after a create.
fn made(kind: &str, patch: Value) -> (&'static dyn Row, Box<dyn Object>) {
    let row = *rows().iter().find(|row| row.info().kind == kind).expect("a row");
    let mut value = complete(row);
    json_patch::merge(&mut value, &patch);
    (row, created(row, &value))
}

fn stored(kind: &str, patch: Value) -> Value {
    made(kind, patch).1.to_value()
}

/// Cells of the stored object with a merge patch, which may give it a status.
fn cells(kind: &str, patch: Value) -> Value {
    let (row, object) = made(kind, json!({}));
    let mut value = object.to_value();
    json_patch::merge(&mut value, &patch);
    row.cells(decode(row, &value).as_ref(), "2026-01-01T00:00:05Z".parse().expect("a time")).into()
}

#[test]
fn a_pod_requests_what_its_containers_need_at_once() {
    let container = |name: &str, cpu: &str, memory: &str| json!({"name": name, "resources": {"requests": {"cpu": cpu, "memory": memory}}});
    let requests = |init: Value| {
        let spec = json!({"resources": {"limits": {"cpu": "2"}}, "initContainers": [init], "containers": [container("a", "100m", "5Mi")]});
        stored("Pod", json!({ "spec": spec }))["spec"]["resources"]["requests"].take()
    };
    let mut init = container("i", "300m", "1Mi");
    assert_eq!(requests(init.clone()), json!({"cpu": "300m", "memory": "5Mi"}));
    init["restartPolicy"] = json!("Always");
    assert_eq!(requests(init), json!({"cpu": "400m", "memory": "6Mi"}));
}

#[test]
fn a_job_without_labels_gets_the_generated_ones() {
    let job = stored("Job", json!({"metadata": {"labels": null}}));
    assert_eq!(job["metadata"]["labels"]["job-name"], job["metadata"]["name"]);
    assert_eq!(job["metadata"]["labels"], job["spec"]["template"]["metadata"]["labels"]);
    assert_eq!(stored("Job", json!({"metadata": {"labels": {"own": "a"}}}))["metadata"]["labels"]["job-name"], Value::Null);
}

#[test]
fn a_daemon_set_counts_its_templates() {
    let (row, first) = made("DaemonSet", json!({}));
    let count = |object: &dyn Object| object.to_value()["metadata"]["annotations"]["deprecated.daemonset.template.generation"].take();
    let after = |old: &dyn Object, spec: Value| {
        let mut value = old.to_value();
        json_patch::merge(&mut value, &json!({"metadata": {"annotations": null}, "spec": spec}));
        let mut new = decode(row, &value);
        row.prepare_update(new.as_mut(), old, &Features::default());
        count(new.as_ref())
    };
    assert_eq!(count(first.as_ref()), "1");
    assert_eq!(after(first.as_ref(), json!({"minReadySeconds": 1})), "1");
    assert_eq!(after(first.as_ref(), json!({"template": {"spec": {"hostPID": true}}})), "2");
    let mut earlier = first.clone_object();
    earlier.meta_mut().annotations = None;
    assert_eq!(after(earlier.as_ref(), json!({})), Value::Null);
}

#[test]
fn a_service_that_is_no_balancer_any_more_loses_its_addresses() {
    let (row, made) = made("Service", json!({"spec": {"type": "LoadBalancer"}}));
    let (mut value, given) = (made.to_value(), json!({"ingress": [{"ip": "10.0.0.1"}]}));
    value["status"]["loadBalancer"] = given.clone();
    let old = decode(row, &value);
    for (type_, expected) in [("LoadBalancer", given), ("NodePort", json!({}))] {
        value["spec"]["type"] = json!(type_);
        let mut new = decode(row, &value);
        row.prepare_update(new.as_mut(), old.as_ref(), &Features::default());
        assert_eq!(new.to_value()["status"]["loadBalancer"], expected);
    }
}

#[test]
fn what_says_nothing_is_dropped() {
    assert_eq!(stored("ServiceAccount", json!({"secrets": [{"name": "a", "namespace": "b"}]}))["secrets"], json!([{"name": "a"}]));
    let external = json!({"spec": {"type": "ExternalName", "internalTrafficPolicy": "Cluster"}});
    assert_eq!(stored("Service", external)["spec"]["internalTrafficPolicy"], Value::Null);
    assert_eq!(stored("Node", json!({"spec": {"podCIDRs": ["10.1.0.0/16"]}}))["spec"]["podCIDRs"], json!(["10.244.0.0/24"]));
}

#[test]
fn cells_are_upstreams() {
    let named = || json!({"metadata": {"name": "a"}});
    let annotated = |key: &str, value: &str| json!({"metadata": {"name": "a", "annotations": {key: value}}});
    assert_eq!(cells("ServiceAccount", named()), json!(["a", "5s"]));
    assert_eq!(cells("PriorityClass", named())[4], "PreemptLowerPriority");
    assert!(cells("PriorityLevelConfiguration", named())[2].is_number());
    assert_eq!(cells("IngressClass", annotated("ingressclass.kubernetes.io/is-default-class", "true"))[0], "a (default)");
    assert_eq!(cells("Node", json!({"status": {"nodeInfo": {"kernelVersion": "6.8", "architecture": "amd64"}}}))[8], "6.8 (amd64)");
    assert_eq!(cells("PersistentVolume", annotated("volume.beta.kubernetes.io/storage-class", "old"))[6], "old");
    assert_eq!(cells("PersistentVolumeClaim", annotated("volume.beta.kubernetes.io/storage-class", "old"))[5], "old");
    assert_eq!(cells("PersistentVolumeClaim", json!({"spec": {"volumeName": "v"}}))[3], "0");
    assert_eq!(cells("Endpoints", json!({"subsets": [{"notReadyAddresses": [{"ip": "10.0.0.1"}]}]}))[1], "");
    assert_eq!(cells("Endpoints", json!({"subsets": []}))[1], "<none>");
    assert_eq!(cells("EndpointSlice", json!({"ports": [{"name": "a"}, {"name": "b", "port": 1}]}))[2], "a,1");
}

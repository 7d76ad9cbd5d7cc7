//! What defaults and prepare hooks store, by release.

use api::features::Features;
use api::release::Release;
use serde_json::{Value, json};

/// The object after a create, or after an update of `old`.
fn stored(minor: u8, kind: &str, value: &Value, old: Option<&Value>) -> Value {
    let features = Features::of(Release::of(minor));
    let row = crate::rows::rows().iter().find(|row| row.info().kind == kind).unwrap();
    let mut object = row.from_value(value).unwrap();
    row.default_fields(object.as_mut(), &features);
    match old {
        Some(old) => row.prepare_update(object.as_mut(), row.from_value(old).unwrap().as_ref(), &features),
        None => row.prepare_create(object.as_mut(), &features),
    }
    object.to_value()
}

fn pod(own: &Value, container: &Value) -> Value {
    json!({"spec": {"resources": own, "containers": [{"name": "a", "resources": container}]}})
}

#[test]
fn new_objects_follow_the_release() {
    let (limits, none) = (json!({"limits": {"cpu": "1", "memory": "1Gi"}}), Value::Null);
    for (minor, kind, value, pointer, before, after) in [
        (36, "ServiceCIDR", json!({"status": {"conditions": [{"type": "a"}]}}), "/status/conditions/0/type", &json!("a"), &none),
        (37, "CSIDriver", json!({}), "/spec/preventPodSchedulingIfMissing", &none, &json!(false)),
        (37, "StatefulSet", json!({}), "/spec/updateStrategy/rollingUpdate/maxUnavailable", &none, &json!(1)),
        (37, "HorizontalPodAutoscaler", json!({}), "/metadata/generation", &none, &json!(1)),
        (37, "Pod", pod(&json!({}), &limits), "/status/qosClass", &json!("BestEffort"), &json!("Guaranteed")),
        (
            37,
            "Pod",
            pod(&json!({"requests": {"cpu": "2"}}), &limits),
            "/spec/resources/limits",
            &none,
            &json!({"cpu": "2", "memory": "1Gi"}),
        ),
    ] {
        for (minor, expected) in [(minor - 1, before), (minor, after)] {
            assert_eq!(stored(minor, kind, &value, None).pointer(pointer).unwrap_or(&none), expected, "1.{minor} {kind} {pointer}");
        }
    }
}

#[test]
fn unusual_objects_are_stored_as_upstream_stores_them() {
    let zero = json!({"limits": {"cpu": "1", "memory": "1Gi"}, "requests": {"cpu": "0"}});
    let huge = pod(&json!({"limits": {"cpu": "1"}}), &json!({"limits": {"hugepages-2Mi": "4Mi"}}));
    for (kind, value, pointer, expected) in [
        ("Pod", pod(&Value::Null, &zero), "/status/qosClass", Some("Burstable")),
        ("Pod", huge, "/spec/resources/requests/hugepages-2Mi", Some("4Mi")),
        ("Pod", json!({"spec": {"containers": [{"image": "a".repeat(64)}]}}), "/spec/containers/0/imagePullPolicy", Some("IfNotPresent")),
        ("Node", json!({"spec": {"configSource": {}}}), "/spec/configSource", None),
    ] {
        assert_eq!(stored(36, kind, &value, None).pointer(pointer), expected.map(Value::from).as_ref(), "{pointer}");
    }
}

#[test]
fn the_generation_of_an_autoscaler_counts_changes() {
    let old = stored(37, "HorizontalPodAutoscaler", &json!({}), None);
    let mut new = old.clone();
    new["spec"]["maxReplicas"] = json!(2);
    let generations = [&old, &new].map(|value| stored(37, "HorizontalPodAutoscaler", value, Some(&old))["metadata"]["generation"].take());
    assert_eq!(generations, [1, 2]);
}

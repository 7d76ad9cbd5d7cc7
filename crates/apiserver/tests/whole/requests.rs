//! Options and corners of requests, with the answers that upstream's server gives.

use http::Method;
use http_body_util::BodyExt;
use serde_json::{Value, json};

use crate::server::{Running, start};

const JSON: &str = "application/json";
const MERGE: &str = "application/merge-patch+json";
const APPLY: &str = "application/apply-patch+yaml";
const MAPS: &str = "/api/v1/namespaces/default/configmaps";
const PODS: &str = "/api/v1/namespaces/default/pods";

/// `what` is a method and a path.
async fn ask(server: &Running, what: &str, kind: &str, body: Value) -> (u16, Value, Vec<String>) {
    let (method, path) = what.split_once(' ').unwrap();
    server.send(method.parse().unwrap(), path, kind, body).await
}

async fn refused(server: &Running, what: &str, kind: &str, body: Value, code: u16, words: &str) {
    let (seen, status, _) = ask(server, what, kind, body).await;
    assert!(seen == code && status["message"].as_str().is_some_and(|message| message.contains(words)), "{what}: {seen} {status}");
}

fn pod_spec() -> Value {
    json!({"containers": [{"name": "c", "image": "i"}]})
}

async fn with_pod(spec: Value) -> Running {
    let server = start(|options| options.admission.disable_admission_plugins = vec!["ServiceAccount".into()]).await;
    server.make(PODS, json!({"metadata": {"name": "p"}, "spec": spec})).await;
    server
}

#[tokio::test]
async fn options_are_checked() {
    let server = with_pod(pod_spec()).await;
    let long = format!("POST {MAPS}?fieldManager={}", "a".repeat(129));
    for (what, kind, code, words) in [
        (format!("POST {MAPS}?dryRun="), JSON, 422, r#"CreateOptions.meta.k8s.io "" is invalid: dryRun: Unsupported value: [""]"#),
        (long, JSON, 422, "fieldManager: Too long: may not be more than 128 bytes"),
        (format!("POST {MAPS}?fieldManager=%01"), JSON, 422, "invalid character U+0001 (at position 0)"),
        (format!("PATCH {PODS}/p?force=true"), MERGE, 422, "force: Forbidden: may not be specified for non-apply patch"),
        (format!("GET {MAPS}?timeoutSeconds=x"), JSON, 400, "timeoutSeconds"),
        (format!("GET {MAPS}?resourceVersion=9999&resourceVersionMatch=Exact"), JSON, 504, "Too large resource version: 9999, current: "),
        (format!("GET {PODS}/p/log?tailLines=-1"), JSON, 422, r#"PodLogOptions "p" is invalid: tailLines: Invalid value: -1"#),
        (format!("GET {PODS}/p/log?sinceSeconds=1&sinceTime=2020-01-01T00:00:00Z"), JSON, 422, "at most one of"),
        (format!("GET {PODS}/p/odd"), JSON, 404, "the server could not find the requested resource"),
        ("GET /apis/policy/v1beta1/podsecuritypolicies".into(), JSON, 404, "the server could not find the requested resource"),
        ("GET /api/v2".into(), JSON, 404, "the server could not find the requested resource"),
    ] {
        refused(&server, &what, kind, json!({"metadata": {"name": "p"}}), code, words).await;
    }
    assert_eq!(server.page(&format!("{PODS}/p/log")).await.0, 204);
}

#[tokio::test]
async fn tables_come_in_the_version_that_is_asked_for() {
    let server = with_pod(pod_spec()).await;
    let (_, _, table) = server.ask(Method::GET, PODS, &[("accept", "application/json;as=Table;v=v1beta1;g=meta.k8s.io")], "").await;
    let table: Value = serde_json::from_slice(&table).unwrap();
    assert_eq!([&table["apiVersion"], &table["rows"][0]["object"]["apiVersion"]], ["meta.k8s.io/v1beta1"; 2]);
}

#[tokio::test]
async fn reviews_are_placed_as_other_objects() {
    let server = start(|_| {}).await;
    let local = "POST /apis/authorization.k8s.io/v1/namespaces/default/localsubjectaccessreviews";
    let spec = json!({"user": "a", "resourceAttributes": {"namespace": "default", "verb": "get"}});
    assert_eq!(ask(&server, local, JSON, json!({"spec": spec})).await.0, 201);
    refused(&server, local, JSON, json!({"metadata": {"namespace": "x"}, "spec": spec}), 400, "does not match the namespace").await;
    let review = json!({"metadata": {"name": "", "namespace": "x", "labels": {}, "generation": 0, "uid": "x"}, "spec": spec});
    assert_eq!(ask(&server, "POST /apis/authorization.k8s.io/v1/subjectaccessreviews", JSON, review).await.0, 201);
    refused(&server, "POST /apis/authentication.k8s.io/v1/tokenreviews", JSON, json!({}), 400, "token is required").await;
}

#[tokio::test]
async fn a_pod_that_goes_at_once_has_its_marks() {
    let server = with_pod(pod_spec()).await;
    let mut watch = server.watch(&format!("{PODS}?watch=1")).await;
    let (code, pod, _) = ask(&server, &format!("DELETE {PODS}/p"), JSON, Value::Null).await;
    assert_eq!((code, &pod["metadata"]["deletionGracePeriodSeconds"], &pod["metadata"]["generation"]), (200, &json!(0), &json!(2)));
    let mut told = String::new();
    while !told.contains("DELETED") {
        told += str::from_utf8(&watch.frame().await.unwrap().unwrap().into_data().unwrap()).unwrap();
    }
    assert!(told.lines().last().unwrap().contains("deletionTimestamp"), "{told}");
    assert_eq!(server.page(&format!("{PODS}/p")).await.0, 404);
}

#[tokio::test]
async fn deletes_say_what_becomes_of_the_object() {
    let server = start(|_| {}).await;
    server.make(MAPS, json!({"metadata": {"name": "a", "finalizers": ["a/b"]}})).await;
    let (_, map, _) = ask(&server, &format!("DELETE {MAPS}/a?dryRun=All"), JSON, Value::Null).await;
    assert!(map["metadata"]["deletionTimestamp"].is_string(), "{map}");
    assert!(!server.page(&format!("{MAPS}/a")).await.1.contains("deletionTimestamp"));
    refused(&server, &format!("DELETE {MAPS}/a"), JSON, json!({"preconditions": {"uid": "x"}}), 409, r#"on ConfigMap "a""#).await;
    server.make("/api/v1/namespaces", json!({"metadata": {"name": "n"}})).await;
    let (_, namespace, _) = ask(&server, "DELETE /api/v1/namespaces/n", JSON, Value::Null).await;
    assert!(namespace["metadata"]["deletionTimestamp"].is_string() && namespace["metadata"]["deletionGracePeriodSeconds"].is_null());
    for (query, count) in [("", 1), ("?propagationPolicy=Orphan", 0)] {
        let (_, _, warnings) = ask(&server, &format!("DELETE /apis/batch/v1/namespaces/default/jobs{query}"), JSON, Value::Null).await;
        assert_eq!(warnings.iter().filter(|text| text.contains("child pods are preserved")).count(), count);
    }
}

#[tokio::test]
async fn writes_name_the_object_that_they_mean() {
    let server = with_pod(pod_spec()).await;
    let other = json!({"metadata": {"name": "p", "uid": "x"}});
    refused(&server, &format!("PATCH {PODS}/p"), MERGE, other.clone(), 422, r#"metadata.uid: Invalid value: "x": field is immutable"#)
        .await;
    refused(&server, "PUT /apis/coordination.k8s.io/v1/namespaces/default/leases/p", JSON, other, 409, "UID in precondition: x,").await;
    let (bind, binding) =
        (format!("POST {PODS}/p/binding"), |uid: &str| json!({"metadata": {"name": "p", "uid": uid}, "target": {"name": "n"}}));
    refused(&server, &bind, JSON, binding("x"), 409, "UID in precondition: x,").await;
    assert_eq!(ask(&server, &bind, JSON, binding("")).await.0, 201);
    refused(&server, &bind, JSON, binding(""), 409, r#"on pods/binding "p": pod p is already assigned"#).await;
    let accounts = "/api/v1/namespaces/default/serviceaccounts";
    server.make(accounts, json!({"metadata": {"name": "a"}})).await;
    refused(&server, &format!("POST {accounts}/a/token"), JSON, json!({"metadata": {"name": "b"}}), 422, "must match the service account")
        .await;
}

#[tokio::test]
async fn only_a_real_create_minds_a_version() {
    let server = start(|_| {}).await;
    let map = |name: &str, version: &str| json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name, "resourceVersion": version}});
    assert_eq!(ask(&server, &format!("POST {MAPS}"), JSON, map("a", "0")).await.0, 201);
    assert_eq!(ask(&server, &format!("PATCH {MAPS}/b?fieldManager=m"), APPLY, map("b", "7")).await.0, 201);
    refused(&server, &format!("POST {MAPS}"), JSON, map("c", "7"), 400, "resourceVersion should not be set").await;
    let (code, dry, _) = ask(&server, &format!("POST {MAPS}?dryRun=All"), JSON, map("c", "")).await;
    assert_eq!((code, dry["metadata"].get("resourceVersion")), (201, None));
}

#[tokio::test]
async fn lists_of_owners_are_tidied() {
    let server = start(|_| {}).await;
    let owner = json!({"apiVersion": "v1", "kind": "Node", "name": "n", "uid": "u", "controller": true});
    let (code, map, warnings) =
        ask(&server, &format!("POST {MAPS}"), JSON, json!({"metadata": {"name": "a", "ownerReferences": [owner, owner]}})).await;
    assert_eq!((code, &map["metadata"]["ownerReferences"]), (201, &json!([owner])));
    assert!(warnings.len() == 1 && warnings[0].contains("duplicate UID(s) observed: u"), "{warnings:?}");
    for (method, kind, name) in [("PATCH", MERGE, "b"), ("PUT", JSON, "c")] {
        server.make(MAPS, json!({"metadata": {"name": name}, "data": {"a": "b"}})).await;
        let wish = json!({"metadata": {"name": name, "managedFields": []}, "data": {"a": "b"}});
        let (code, map, _) = ask(&server, &format!("{method} {MAPS}/{name}"), kind, wish).await;
        assert_eq!((code, map["metadata"].get("managedFields")), (200, None), "{method}");
    }
}

#[tokio::test]
async fn an_applied_scale_conflicts_with_the_owner_of_the_count() {
    let server = start(|_| {}).await;
    let all = "/apis/apps/v1/namespaces/default/deployments";
    let template = json!({"metadata": {"labels": {"a": "b"}}, "spec": pod_spec()});
    server.make(all, json!({"metadata": {"name": "d"}, "spec": {"selector": {"matchLabels": {"a": "b"}}, "template": template}})).await;
    let scale = |name: &str| json!({"apiVersion": "autoscaling/v1", "kind": "Scale", "metadata": {"name": name}, "spec": {"replicas": 6}});
    refused(&server, &format!("PUT {all}/d/scale"), JSON, scale("e"), 400, "the name of the object (e) does not match").await;
    refused(&server, &format!("PATCH {all}/d/scale?fieldManager=m"), APPLY, scale("d"), 409, ": .spec.replicas").await;
    assert_eq!(ask(&server, &format!("PATCH {all}/d/scale?fieldManager=m&force=true"), APPLY, scale("d")).await.1["spec"]["replicas"], 6);
    let (_, deployment, _) = ask(&server, &format!("GET {all}/d"), JSON, Value::Null).await;
    let own = deployment["metadata"]["managedFields"].as_array().unwrap().iter().find(|entry| entry["manager"] == "m").unwrap();
    assert_eq!(json!([own["operation"], own["subresource"], own["fieldsV1"]]), json!(["Apply", "scale", {"f:spec": {"f:replicas": {}}}]));
}

//! Options and corners of requests, with the answers that upstream's server gives.

use http::Method;
use http_body_util::BodyExt;
use serde_json::{Value, json};

use crate::server::{DEFINITIONS, Running, THINGS, start, things};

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

async fn warned(server: &Running, what: &str, kind: &str, body: Value, words: &str) -> Value {
    let (code, answer, warnings) = ask(server, what, kind, body).await;
    assert!(code < 300 && warnings.len() == 1 && warnings[0].contains(words), "{what}: {code} {answer} {warnings:?}");
    answer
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
    for (what, kind, code, words) in [
        (format!("POST {MAPS}?dryRun=x"), JSON, 422, r#"CreateOptions.meta.k8s.io "" is invalid: dryRun: Unsupported value: ["x"]"#),
        (format!("PATCH {PODS}/p"), APPLY, 422, "fieldManager: Required value: is required for apply patch"),
        (format!("GET {MAPS}?resourceVersion=9999&resourceVersionMatch=Exact"), JSON, 504, "Too large resource version: 9999, current: "),
        (format!("GET {PODS}/p/log?tailLines=-2"), JSON, 422, r#"PodLogOptions "p" is invalid: tailLines: Invalid value: -2"#),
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
    refused(&server, &format!("PATCH {all}/d/scale?fieldManager=m"), APPLY, scale("d"), 409, ": .spec.replicas").await;
    assert_eq!(ask(&server, &format!("PATCH {all}/d/scale?fieldManager=m&force=true"), APPLY, scale("d")).await.1["spec"]["replicas"], 6);
    let (_, deployment, _) = ask(&server, &format!("GET {all}/d"), JSON, Value::Null).await;
    let own = deployment["metadata"]["managedFields"].as_array().unwrap().iter().find(|entry| entry["manager"] == "m").unwrap();
    assert_eq!(json!([own["operation"], own["subresource"], own["fieldsV1"]]), json!(["Apply", "scale", {"f:spec": {"f:replicas": {}}}]));
    warned(&server, &format!("PUT {all}/d/scale"), JSON, scale("e"), "the name of the object (e) does not match").await;
    let mut fewer = scale("d");
    fewer["spec"]["replicas"] = 2.into();
    assert_eq!(warned(&server, &format!("PATCH {all}/d/scale"), APPLY, fewer, "fieldManager: Required").await["spec"]["replicas"], 2);
}

/// Upstream refuses these.
#[tokio::test]
async fn what_earlier_versions_took_is_only_warned_of() {
    let server = with_pod(pod_spec()).await;
    let accounts = "/api/v1/namespaces/default/serviceaccounts";
    server.make(accounts, json!({"metadata": {"name": "a"}})).await;
    for (what, kind, words) in [
        (format!("POST {MAPS}?dryRun=&dryRun=All"), JSON, "dryRun: Unsupported value"),
        (format!("POST {MAPS}?dryRun="), JSON, "dryRun: Unsupported value"),
        (format!("PATCH {MAPS}/p?fieldManager={}", "a".repeat(129)), MERGE, "fieldManager: Too long"),
        (format!("PATCH {MAPS}/p?fieldManager=%01"), MERGE, "invalid character U+0001 (at position 0)"),
        (format!("PATCH {PODS}/p?force=true"), MERGE, "force has no effect"),
        (format!("GET {MAPS}?timeoutSeconds=5.0"), JSON, "timeoutSeconds"),
        (format!("GET {PODS}/p/log?tailLines=-1"), JSON, "tailLines: Invalid value: -1"),
        (format!("GET {PODS}/p/log?sinceSeconds=0"), JSON, "sinceSeconds: Invalid value: 0"),
        (format!("GET {PODS}/p/log?sinceSeconds=1&sinceTime=2020-01-01T00:00:00Z"), JSON, "at most one of"),
        (format!("POST {accounts}/a/token"), JSON, "must match the service account"),
    ] {
        warned(&server, &what, kind, json!({"metadata": {"name": "p"}}), words).await;
    }
}

#[tokio::test]
async fn admission_sees_a_call_once_and_as_it_came() {
    let server = with_pod(pod_spec()).await;
    let accounts = "/api/v1/namespaces/default/serviceaccounts";
    server.make(accounts, json!({"metadata": {"name": "a"}})).await;
    let all = "/apis/admissionregistration.k8s.io/v1/validatingadmission";
    let rule = json!({"operations": ["*"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["*/*"]});
    let seen = "'saw ' + request.resource.resource + '/' + request.?subResource.orValue('') + ' ' + request.name + ' in ' \
        + object.metadata.namespace + ' ' + string(object.?spec.?expirationSeconds.orValue(0))";
    for (name, action, validation) in [
        ("creates", "Deny", json!({"expression": "request.operation == 'CREATE'"})),
        ("tells", "Warn", json!({"expression": "false", "messageExpression": seen})),
    ] {
        let spec = json!({"matchConstraints": {"resourceRules": [rule]}, "validations": [validation]});
        server.make(&format!("{all}policies"), json!({"metadata": {"name": name}, "spec": spec})).await;
        let spec = json!({"policyName": name, "validationActions": [action]});
        server.make(&format!("{all}policybindings"), json!({"metadata": {"name": name}, "spec": spec})).await;
    }
    refused(&server, &format!("DELETE {PODS}/p"), JSON, Value::Null, 422, "denied request").await;
    let binding = json!({"metadata": {"name": "p"}, "target": {"name": "n"}});
    warned(&server, &format!("POST {PODS}/p/binding?dryRun=All"), JSON, binding.clone(), "saw pods/binding p in default").await;
    warned(&server, "POST /api/v1/namespaces/default/bindings", JSON, binding, "saw bindings/ p in default").await;
    warned(&server, &format!("POST {PODS}/p/eviction"), JSON, json!({"metadata": {"name": "p"}}), "saw pods/eviction p in default").await;
    let (_, pod) = server.page(&format!("{PODS}/p")).await;
    assert!(pod.contains("DisruptionTarget") && pod.contains("deletionTimestamp"), "{pod}");
    warned(&server, &format!("POST {accounts}/a/token"), JSON, json!({}), "saw serviceaccounts/token a in default 3600").await;
}

#[tokio::test]
async fn an_empty_text_in_a_new_object_is_not_set() {
    let server = start(|_| {}).await;
    let event = json!({"metadata": {"name": "e"}, "eventTime": "2020-01-01T00:00:00.000000Z", "type": "Normal", "action": "a", "reason": "r",
        "reportingController": "a.b/c", "reportingInstance": "i", "regarding": {"namespace": "default"}, "deprecatedSource": {"component": ""}});
    server.make("/apis/events.k8s.io/v1/namespaces/default/events", event).await;
}

#[tokio::test]
async fn broken_letters_are_replaced() {
    let server = start(|_| {}).await;
    server.define_things(json!({"type": "string"})).await;
    server.make(MAPS, json!({"metadata": {"name": "a"}, "data": {"a": "b"}})).await;
    let (map, thing) = (format!("{MAPS}/a"), r#"{"apiVersion":"example.com/v1","kind":"Thing","metadata":{"name":"a"},"spec":"x?"}"#);
    for (method, path, kind, body) in [
        (Method::POST, THINGS, JSON, thing),
        (Method::PATCH, &map, MERGE, r#"{"data":{"a":"x?"}}"#),
        (Method::PATCH, &map, "application/strategic-merge-patch+json", r#"{"data":{"a":"x?"}}"#),
        (Method::PATCH, &map, "application/json-patch+json", r#"[{"op":"add","path":"/data/a","value":"x?"}]"#),
    ] {
        let (before, after) = body.split_once('?').unwrap();
        for broken in [&b"\xff"[..], br"\ud800"] {
            let body = [before.as_bytes(), broken, after.as_bytes()].concat();
            let (code, _, answer) = server.ask(method.clone(), &format!("{path}?dryRun=All"), &[("content-type", kind)], body).await;
            let answer = str::from_utf8(&answer).unwrap();
            assert!(code < 300 && answer.contains("\"x\u{fffd}\""), "{kind}: {answer}");
        }
    }
}

#[tokio::test]
async fn an_applied_item_without_its_key_is_invalid() {
    let server = with_pod(pod_spec()).await;
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "spec": {"containers": [{"image": "i"}]}});
    refused(&server, &format!("PATCH {PODS}/q?fieldManager=m"), APPLY, pod, 422, "spec.containers[0].name: Required value").await;
}

#[tokio::test]
async fn the_address_of_a_conversion_webhook_is_checked() {
    let server = start(|_| {}).await;
    for (client, words) in [
        (json!({"url": "http://127.0.0.1"}), r#"webhookClientConfig.url: Invalid value: "http": 'https' is the only allowed URL scheme"#),
        (json!({"service": {"name": "a", "namespace": ""}}), "webhookClientConfig.service.namespace: Required value"),
        (json!({"service": {"name": "a", "namespace": "b", "path": "c"}}), "must start with a '/'"),
    ] {
        let mut definition = things(json!({"type": "string"}));
        definition["spec"]["conversion"] =
            json!({"strategy": "Webhook", "webhook": {"clientConfig": client, "conversionReviewVersions": ["v1"]}});
        refused(&server, &format!("POST {DEFINITIONS}"), JSON, definition, 422, words).await;
    }
}

//! Custom resources in two versions that a webhook turns into each other.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use apiserver::{ApiServer, Options, Service};
use base64::Engine as _;
use bytes::Bytes;
use http::{Method, Request};
use http_body_util::{BodyExt, Full};
use serde_json::{Value, json};
use store::{Engine, EngineOptions};
use testkit::answers::{Answer, Server as Converter};
use tower::ServiceExt;

use crate::server::{Running, start, until};

const CRDS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";

fn hosts(version: &str) -> String {
    format!("/apis/example.com/{version}/namespaces/default/hosts")
}

async fn send(service: &Service, method: Method, path: &str, body: Value) -> (u16, Value) {
    let kind = if method == Method::PATCH { "application/merge-patch+json" } else { "application/json" };
    let text = if body.is_null() { String::new() } else { body.to_string() };
    let request = Request::builder().method(method).uri(path).header("content-type", kind).body(Full::new(Bytes::from(text))).unwrap();
    let (parts, body) = service.clone().oneshot(request).await.unwrap().into_parts();
    (parts.status.as_u16(), serde_json::from_slice(&body.collect().await.unwrap().to_bytes()).unwrap_or(Value::Null))
}

/// v1 has `spec.host` and `spec.port`, v2 `spec.address`. The annotation `label` becomes one.
fn convert(mut object: Value, wanted: &str) -> Value {
    let spec = object["spec"].take();
    object["spec"] = if wanted.ends_with("v2") {
        json!({"address": format!("{}:{}", spec["host"].as_str().unwrap_or_default(), spec["port"])})
    } else {
        let address = spec["address"].as_str().unwrap_or_default().to_owned();
        let (host, port) = address.split_once(':').unwrap_or((&address, "0"));
        json!({"host": host, "port": port.parse::<u16>().unwrap_or(0)})
    };
    object["apiVersion"] = wanted.into();
    if let Some(label) = object["metadata"]["annotations"].get("label").cloned() {
        object["metadata"]["labels"] = json!({"given": label});
    }
    object
}

async fn definition(converter: &Converter, stored: &str) -> Value {
    let version = |name: &str, fields: Value| {
        let spec = json!({"type": "object", "properties": fields});
        let selectable = json!([{"jsonPath": if name == "v1" { ".spec.host" } else { ".spec.address" }}]);
        json!({"name": name, "served": true, "storage": name == stored, "selectableFields": selectable,
            "schema": {"openAPIV3Schema": {"type": "object", "properties": {"spec": spec}}}})
    };
    let versions = [
        version("v1", json!({"host": {"type": "string"}, "port": {"type": "integer"}})),
        version("v2", json!({"address": {"type": "string"}})),
    ];
    let bundle = base64::engine::general_purpose::STANDARD.encode(&converter.ca_pem);
    let webhook = json!({"conversionReviewVersions": ["v1"], "clientConfig": {"url": converter.url("/convert"), "caBundle": bundle}});
    json!({"metadata": {"name": "hosts.example.com"}, "spec": {"group": "example.com", "scope": "Namespaced",
        "names": {"plural": "hosts", "singular": "host", "kind": "Host", "listKind": "HostList"}, "versions": versions,
        "conversion": {"strategy": "Webhook", "webhook": webhook}}})
}

/// With how often it was asked.
async fn converter() -> (Converter, Arc<AtomicUsize>) {
    let asked = Arc::new(AtomicUsize::new(0));
    let count = asked.clone();
    let answer: Arc<Answer> = Arc::new(move |_, mut review| {
        count.fetch_add(1, Ordering::Relaxed);
        let wanted = review["request"]["desiredAPIVersion"].as_str().unwrap().to_owned();
        let Value::Array(objects) = review["request"]["objects"].take() else { return (400, Value::Null) };
        if objects.iter().any(|object| object["metadata"]["name"] == "broken") {
            let response = json!({"uid": review["request"]["uid"], "result": {"status": "Failure", "message": "no such address"}});
            return (200, json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "ConversionReview", "response": response}));
        }
        let converted: Vec<Value> = objects.into_iter().map(|object| convert(object, &wanted)).collect();
        let response = json!({"uid": review["request"]["uid"], "result": {"status": "Success"}, "convertedObjects": converted});
        (200, json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "ConversionReview", "response": response}))
    });
    (Converter::start(SocketAddr::from((Ipv4Addr::LOCALHOST, 0)), &[], answer).await.unwrap(), asked)
}

#[tokio::test]
async fn versions_are_made_by_the_webhook() {
    let (converter, asked) = converter().await;
    let tasks = base::Tasks::new();
    let engine = Engine::in_memory(EngineOptions::default(), &tasks);
    let server = ApiServer::for_tests(Options::default(), Arc::new(engine)).unwrap();
    server.start(&tasks).await.unwrap();
    let service = server.service();
    let (code, made) = send(&service, Method::POST, CRDS, definition(&converter, "v1").await).await;
    assert_eq!(code, 201, "{made}");
    while send(&service, Method::GET, &hosts("v2"), Value::Null).await.0 != 200 {
        tokio::task::yield_now().await;
    }

    let old = json!({"metadata": {"name": "a"}, "spec": {"host": "x", "port": 1}});
    assert_eq!(send(&service, Method::POST, &hosts("v1"), old).await.0, 201);
    assert_eq!(asked.load(Ordering::Relaxed), 0, "nobody is asked for the stored version");
    let (code, new) = send(&service, Method::POST, &hosts("v2"), json!({"metadata": {"name": "b"}, "spec": {"address": "y:2"}})).await;
    assert_eq!((code, &new["spec"]), (201, &json!({"address": "y:2"})), "{new}");
    let (_, stored) = send(&service, Method::GET, &format!("{}/b", hosts("v1")), Value::Null).await;
    assert_eq!((&stored["spec"], &stored["metadata"]["uid"]), (&json!({"host": "y", "port": 2}), &new["metadata"]["uid"]));
    let (code, patched) = send(&service, Method::PATCH, &format!("{}/a", hosts("v2")), json!({"spec": {"address": "z:3"}})).await;
    assert_eq!((code, &patched["spec"]), (200, &json!({"address": "z:3"})), "{patched}");

    // A new version to store: both are in the store now, and a list asks once for those that need it.
    let (_, current) = send(&service, Method::GET, &format!("{CRDS}/hosts.example.com"), Value::Null).await;
    let mut changed = definition(&converter, "v2").await;
    changed["metadata"]["resourceVersion"] = current["metadata"]["resourceVersion"].clone();
    let (code, changed) = send(&service, Method::PUT, &format!("{CRDS}/hosts.example.com"), changed).await;
    assert_eq!(code, 200, "{changed}");
    let version = changed["metadata"]["resourceVersion"].as_str().unwrap();
    send(&service, Method::GET, &format!("{CRDS}/hosts.example.com?resourceVersion={version}"), Value::Null).await;
    let (code, _) = send(&service, Method::POST, &hosts("v2"), json!({"metadata": {"name": "c"}, "spec": {"address": "w:4"}})).await;
    assert_eq!(code, 201);
    let before = asked.load(Ordering::Relaxed);
    let (_, list) = send(&service, Method::GET, &hosts("v2"), Value::Null).await;
    let specs: Vec<&str> = list["items"].as_array().unwrap().iter().filter_map(|item| item["spec"]["address"].as_str()).collect();
    assert_eq!((specs, asked.load(Ordering::Relaxed) - before), (vec!["z:3", "y:2", "w:4"], 1));

    // Each version has its own fields to select by, whichever is stored.
    for (version, selector, expected) in [("v2", "spec.address=y:2", "b"), ("v1", "spec.host=w", "c"), ("v1", "spec.host=z", "a")] {
        let (_, list) = send(&service, Method::GET, &format!("{}?fieldSelector={selector}", hosts(version)), Value::Null).await;
        let names: Vec<_> = list["items"].as_array().unwrap().iter().map(|item| item["metadata"]["name"].as_str().unwrap()).collect();
        assert_eq!(names, [expected], "{selector}");
    }
    let watch = Request::get(format!("{}?watch=true&fieldSelector=spec.host=w", hosts("v1"))).body(Full::<Bytes>::default()).unwrap();
    let mut events = service.clone().oneshot(watch).await.unwrap().into_body();
    for (change, expected) in [(None, ("ADDED", "c")), (Some(("b", "w:5")), ("ADDED", "b")), (Some(("c", "v:4")), ("DELETED", "c"))] {
        if let Some((name, address)) = change {
            send(&service, Method::PATCH, &format!("{}/{name}", hosts("v2")), json!({"spec": {"address": address}})).await;
        }
        let event: Value = serde_json::from_slice(&events.frame().await.unwrap().unwrap().into_data().unwrap()).unwrap();
        assert_eq!((event["type"].as_str().unwrap(), event["object"]["metadata"]["name"].as_str().unwrap()), expected);
        assert_eq!(event["object"]["spec"]["host"], "w");
    }

    let (code, refused) = send(&service, Method::POST, &hosts("v1"), json!({"metadata": {"name": "broken"}, "spec": {}})).await;
    let expected = "Internal error occurred: conversion webhook for example.com/v1, Kind=Host failed: no such address";
    assert_eq!((code, refused["message"].as_str()), (500, Some(expected)));
    // More than one, where a question came before the first connection was free again.
    assert!(converter.connections() <= 3 && asked.load(Ordering::Relaxed) > 8, "connections are kept");
    tasks.stop();
}

/// A server with all its admission, whose hosts are stored in v1.
async fn with_hosts(converter: &Converter) -> Running {
    let server = start(|_| {}).await;
    server.make(CRDS, definition(converter, "v1").await).await;
    until("hosts are served", async || server.page(&hosts("v2")).await.0 == 200).await;
    server
}

#[tokio::test]
async fn labels_that_the_webhook_gives_must_be_valid() {
    let (converter, _) = converter().await;
    let server = with_hosts(&converter).await;
    for name in ["good", "-bad"] {
        server.make(&hosts("v1"), json!({"metadata": {"name": name.trim_matches('-'), "annotations": {"label": name}}, "spec": {}})).await;
    }
    let get = async |path: String| server.send(Method::GET, &path, "", Value::Null).await;
    assert_eq!(get(format!("{}/good", hosts("v2"))).await.1["metadata"]["labels"], json!({"given": "good"}));
    for (path, what) in [(format!("{}/bad", hosts("v2")), "metadata"), (hosts("v2"), "metadata in object at index 0")] {
        let (code, refused, _) = get(path).await;
        let expected = format!(r#"for example.com/v1, Kind=Host returned invalid {what}: metadata.labels: Invalid value: "-bad": "#);
        assert!(code == 500 && refused["message"].as_str().unwrap().contains(&expected), "{refused}");
    }
}

#[tokio::test]
async fn a_policy_gets_its_parameters_in_the_version_that_it_names() {
    let (converter, _) = converter().await;
    let server = with_hosts(&converter).await;
    server.make(&hosts("v1"), json!({"metadata": {"name": "a"}, "spec": {"host": "x", "port": 1}})).await;
    let rule = json!({"operations": ["CREATE"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["secrets"]});
    let policy = json!({"paramKind": {"apiVersion": "example.com/v2", "kind": "Host"}, "matchConstraints": {"resourceRules": [rule]},
        "validations": [{"expression": "object.type == params.spec.address", "messageExpression": "'only ' + params.spec.address"}]});
    let binding =
        json!({"policyName": "p", "validationActions": ["Deny"], "paramRef": {"selector": {}, "parameterNotFoundAction": "Deny"}});
    for (resource, spec) in [("validatingadmissionpolicies", policy), ("validatingadmissionpolicybindings", binding)] {
        server.make(&format!("/apis/admissionregistration.k8s.io/v1/{resource}"), json!({"metadata": {"name": "p"}, "spec": spec})).await;
    }
    let check = async |kind: &str, expected: Option<&str>| {
        let secret = json!({"metadata": {"generateName": "a"}, "type": kind});
        let (code, answer, _) = server.send(Method::POST, "/api/v1/namespaces/default/secrets", "application/json", secret).await;
        let is_refused = |why: &str| code == 422 && answer["message"].as_str().unwrap().ends_with(why);
        assert!(expected.map_or(code == 201, is_refused), "{answer}");
    };
    check("x:1", None).await;
    check("y:2", Some("denied request: only x:1")).await;
    // One that cannot be converted is an error of the policy, whose failure policy is to refuse.
    server.make(&hosts("v1"), json!({"metadata": {"name": "broken"}, "spec": {}})).await;
    check("x:1", Some("conversion webhook for example.com/v1, Kind=Host failed: no such address")).await;
}

#[tokio::test]
async fn a_watch_converts_only_the_objects_of_its_namespace() {
    let (converter, asked) = converter().await;
    let server = with_hosts(&converter).await;
    let mut watch = server.watch(&format!("{}?watch=1", hosts("v2"))).await;
    server.make(&hosts("v1").replace("default", "kube-system"), json!({"metadata": {"name": "broken"}, "spec": {}})).await;
    server.make(&hosts("v1"), json!({"metadata": {"name": "a"}, "spec": {}})).await;
    let event: Value = serde_json::from_slice(&watch.frame().await.unwrap().unwrap().into_data().unwrap()).unwrap();
    assert_eq!((&event["object"]["metadata"]["name"], asked.load(Ordering::Relaxed)), (&json!("a"), 1), "{event}");
}

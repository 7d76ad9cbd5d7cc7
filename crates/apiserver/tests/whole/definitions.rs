//! What becomes of watches and objects when their definition changes or goes.

use std::time::Duration;

use bytes::Bytes;
use http::Method;
use http_body_util::BodyExt;
use serde_json::{Value, json};
use store::{KeyRange, Kv, RangeRequest};

use crate::server::{DEFINITIONS, Running, THINGS, start, things, until};

fn thing(name: &str, spec: Value) -> Value {
    json!({"apiVersion": "example.com/v1", "kind": "Thing", "metadata": {"name": name}, "spec": spec})
}

/// Type and name of all events of a watch that must end by itself.
async fn events(watch: impl http_body::Body<Data = Bytes, Error: std::fmt::Debug>) -> Vec<String> {
    let all = tokio::time::timeout(Duration::from_secs(30), watch.collect()).await.unwrap().unwrap().to_bytes();
    let told = |event: Value| format!("{} {}", event["type"], event["object"]["metadata"]["name"]).replace('"', "");
    serde_json::Deserializer::from_slice(&all).into_iter().map(|event| told(event.unwrap())).collect()
}

/// Patches the definition of things and waits until that holds.
async fn change(server: &Running, path: &str, value: Value) {
    let patch = json!([{"op": "add", "path": path, "value": value}]);
    let (code, answer, _) =
        server.send(Method::PATCH, &format!("{DEFINITIONS}/things.example.com"), "application/json-patch+json", patch).await;
    assert_eq!((code, server.page(DEFINITIONS).await.0), (200, 200), "{answer}");
}

async fn undefine(server: &Running, name: &str) {
    let path = format!("{DEFINITIONS}/{name}");
    assert_eq!(server.ask(Method::DELETE, &path, &[], "").await.0, 200);
    until("the definition is gone", async || server.page(&path).await.0 == 404).await;
}

async fn established(server: &Running, name: &str) -> bool {
    let mut found = None;
    until("its names are looked at", async || {
        let (_, definition, _) = server.send(Method::GET, &format!("{DEFINITIONS}/{name}"), "", Value::Null).await;
        let mut conditions = definition["status"]["conditions"].as_array().into_iter().flatten();
        found = conditions.find(|condition| condition["type"] == "Established").map(|condition| condition["status"] == "True");
        found.is_some()
    })
    .await;
    server.page(DEFINITIONS).await;
    found.unwrap()
}

#[tokio::test]
async fn watches_end_before_they_would_prune_new_fields() {
    let server = start(|_| {}).await;
    server.define_things(json!({"type": "object"})).await;
    let watch = server.watch(&format!("{THINGS}?watch=1")).await;
    let old = server.make(THINGS, thing("old", json!({}))).await;
    change(&server, "/spec/versions/0/schema/openAPIV3Schema/properties/spec/properties", json!({"size": {"type": "string"}})).await;
    server.make(THINGS, thing("new", json!({"size": "large"}))).await;
    assert_eq!(events(watch).await, ["ADDED old"]);

    let mut watch =
        server.watch(&format!("{THINGS}?watch=1&resourceVersion={}", old["metadata"]["resourceVersion"].as_str().unwrap())).await;
    let event: Value = serde_json::from_slice(&watch.frame().await.unwrap().unwrap().into_data().unwrap()).unwrap();
    assert_eq!(event["object"]["spec"], json!({"size": "large"}));
    // With these the objects are cached anew.
    change(&server, "/spec/versions/0/selectableFields", json!([{"jsonPath": ".spec.size"}])).await;
    assert_eq!(events(watch).await, [""; 0]);
}

#[tokio::test]
async fn a_definition_goes_whatever_admission_says_and_its_watches_see_it() {
    let server = start(|_| {}).await;
    server.define_things(json!({"type": "string"})).await;
    let watch = server.watch(&format!("{THINGS}?watch=1")).await;
    server.make(THINGS, thing("a", json!(""))).await;
    let rule = json!({"operations": ["DELETE"], "apiGroups": ["example.com"], "apiVersions": ["*"], "resources": ["things"]});
    let policy = json!({"matchConstraints": {"resourceRules": [rule]}, "validations": [{"expression": "false"}]});
    let binding = json!({"policyName": "p", "validationActions": ["Deny"]});
    for (resource, spec) in [("validatingadmissionpolicies", policy), ("validatingadmissionpolicybindings", binding)] {
        server.make(&format!("/apis/admissionregistration.k8s.io/v1/{resource}"), json!({"metadata": {"name": "p"}, "spec": spec})).await;
    }
    assert_eq!(server.ask(Method::DELETE, &format!("{THINGS}/a"), &[], "").await.0, 422);
    undefine(&server, "things.example.com").await;
    assert_eq!(events(watch).await, ["ADDED a", "DELETED a"]);
}

#[tokio::test]
async fn objects_go_though_no_version_is_served() {
    let server = start(|_| {}).await;
    server.define_things(json!({"type": "string"})).await;
    server.make(THINGS, thing("a", json!(""))).await;
    change(&server, "/spec/versions/0/served", json!(false)).await;
    undefine(&server, "things.example.com").await;
    assert_eq!(server.engine.range(RangeRequest::new(KeyRange::prefix("/registry/example.com/"))).await.unwrap().count, 0);
}

#[tokio::test]
async fn built_in_resources_keep_their_paths_and_objects() {
    let server = start(|_| {}).await;
    server.define_things(json!({"type": "string"})).await;
    let classes = "/apis/storage.k8s.io/v1/storageclasses";
    server.make(classes, json!({"metadata": {"name": "a"}, "provisioner": "a.b/c"})).await;
    for (plural, group, kept) in
        [("storageclasses", "storage.k8s.io", "a"), ("customresourcedefinitions", "apiextensions.k8s.io", "things.example.com")]
    {
        let (name, mut rival) = (format!("{plural}.{group}"), things(json!({"type": "string"})));
        rival["metadata"] = json!({"name": name, "annotations": {"api-approved.kubernetes.io": "unapproved"}});
        (rival["spec"]["group"], rival["spec"]["names"]["plural"], rival["spec"]["scope"]) =
            (json!(group), json!(plural), json!("Cluster"));
        server.make(DEFINITIONS, rival).await;
        assert!(established(&server, &name).await);
        let check = async || {
            let (code, text) = server.page(&format!("/apis/{group}/v1/{plural}/{kept}")).await;
            assert!(code == 200 && !text.contains("deletionTimestamp"), "{text}");
        };
        check().await;
        undefine(&server, &name).await;
        check().await;
    }
}

#[tokio::test]
async fn of_two_that_come_at_once_one_gets_the_name() {
    let server = start(|_| {}).await;
    let named = |plural: &str| {
        let mut definition = things(json!({"type": "string"}));
        (definition["apiVersion"], definition["kind"]) = (json!("apiextensions.k8s.io/v1"), json!("CustomResourceDefinition"));
        (definition["metadata"]["name"], definition["spec"]["names"]["plural"]) = (json!(format!("{plural}.example.com")), json!(plural));
        definition["status"] = json!({"storedVersions": ["v1"]});
        let key = format!("/registry/apiextensions.k8s.io/customresourcedefinitions/{plural}.example.com");
        store::Op::Put(store::PutRequest::new(key, definition.to_string()))
    };
    server
        .engine
        .txn(store::Txn { compare: Vec::new(), success: vec![named("ones"), named("others")], failure: Vec::new() })
        .await
        .unwrap();
    assert_eq!([established(&server, "ones.example.com").await, established(&server, "others.example.com").await], [true, false]);
}

#[tokio::test]
async fn lists_have_the_defined_kind_and_all_answers_the_warning() {
    let server = start(|_| {}).await;
    let mut definition = things(json!({"type": "string"}));
    (definition["spec"]["names"]["listKind"], definition["spec"]["versions"][0]["deprecated"]) = (json!("Heap"), json!(true));
    server.make(DEFINITIONS, definition).await;
    assert!(established(&server, "things.example.com").await);
    for (rest, kind) in [("", json!("Heap")), ("/missing", json!("Status")), ("?watch=1&timeoutSeconds=1", Value::Null)] {
        let (_, answer, warnings) = server.send(Method::GET, &format!("{THINGS}{rest}"), "", Value::Null).await;
        assert_eq!((&answer["kind"], warnings), (&kind, vec![r#"299 - "example.com/v1 Thing is deprecated""#.to_owned()]));
    }
}

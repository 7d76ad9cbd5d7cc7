//! Details of responses that clients depend on, as upstream's server sends them.

use http::Method;
use serde_json::json;

use crate::server::{DEFINITIONS, THINGS, start};

const MAPS: &str = "/api/v1/namespaces/default/configmaps";

#[tokio::test]
async fn a_status_has_upstreams_bytes() {
    let (server, object) = (start(|_| {}).await, json!({"metadata": {"name": "c"}}));
    server.make(MAPS, object.clone()).await;
    let expected = concat!(
        r#"{"kind":"Status","apiVersion":"v1","metadata":{},"status":"Failure","message":"configmaps \"c\" already exists","#,
        r#""reason":"AlreadyExists","details":{"name":"c","kind":"configmaps"},"code":409}"#,
        "\n"
    );
    assert_eq!(server.ask(Method::POST, MAPS, &[("content-type", "application/json")], object.to_string()).await.2, expected);
    assert!(server.page(&format!("{MAPS}/none?pretty=true")).await.1.starts_with("{\n  \"kind\": \"Status\",\n"));
}

#[tokio::test]
async fn updating_a_missing_custom_resource_is_not_found() {
    let server = start(|_| {}).await;
    server.define_things(json!({"type": "object"})).await;
    let (path, thing) = (format!("{THINGS}/a"), json!({"apiVersion": "example.com/v1", "kind": "Thing", "metadata": {"name": "a"}}));
    assert_eq!(server.send(Method::PUT, &path, "application/json", thing.clone()).await.0, 404);
    server.make(THINGS, thing.clone()).await;
    assert_eq!(server.send(Method::PUT, &path, "application/json", thing).await.0, 422);
}

#[tokio::test]
async fn whole_numbers_in_a_schema_have_no_fraction() {
    let server = start(|_| {}).await;
    server.define_things(json!({"type": "number", "minimum": 1, "maximum": 2.5})).await;
    let (_, text) = server.page(DEFINITIONS).await;
    assert!(text.contains(r#""maximum":2.5,"minimum":1,"#), "{text}");
}

#[tokio::test]
async fn unknown_fields_of_embedded_metadata_are_dropped() {
    let server = start(|_| {}).await;
    server
        .define_things(json!({"type": "object", "x-kubernetes-embedded-resource": true, "x-kubernetes-preserve-unknown-fields": true}))
        .await;
    let spec = json!({"apiVersion": "v1", "kind": "A", "metadata": {"name": "b", "unknown": 1}});
    let created =
        server.make(THINGS, json!({"apiVersion": "example.com/v1", "kind": "Thing", "metadata": {"name": "a"}, "spec": spec})).await;
    assert_eq!(created["spec"]["metadata"], json!({"name": "b"}));
}

#[tokio::test]
async fn an_update_creates_a_runtime_class() {
    let (server, class) = (start(|_| {}).await, json!({"metadata": {"name": "a"}, "handler": "a"}));
    assert_eq!(server.send(Method::PUT, "/apis/node.k8s.io/v1/runtimeclasses/a", "application/json", class).await.0, 201);
}

#[tokio::test]
async fn labels_count_for_the_generation_of_an_endpoint_slice() {
    let (server, slices) = (start(|_| {}).await, "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices");
    server.make(slices, json!({"metadata": {"name": "a"}, "addressType": "IPv4"})).await;
    for (field, generation) in [("annotations", 1), ("labels", 2)] {
        let patch = json!({"metadata": {field: {"a": "b"}}});
        let (_, patched, _) = server.send(Method::PATCH, &format!("{slices}/a"), "application/merge-patch+json", patch).await;
        assert_eq!(patched["metadata"]["generation"], generation);
    }
}

#[tokio::test]
async fn the_last_page_of_custom_resources_has_an_empty_token() {
    let server = start(|_| {}).await;
    server.define_things(json!({"type": "object"})).await;
    assert!(server.page(THINGS).await.1.contains(r#""continue":"""#));
    assert!(!server.page(MAPS).await.1.contains("continue"));
}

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

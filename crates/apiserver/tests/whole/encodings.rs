//! Cached encodings and the shortcuts of reads and applies, compared with the general paths; the shape of list items and bookmarks; large objects.

use client::InProcessUser;
use http::Method;
use http_body_util::BodyExt;
use rand::{Rng, SeedableRng};
use serde_json::{Value, json};
use tower::ServiceExt;

use crate::server::{DEFINITIONS, Running, THINGS, start, things, until};

const MAPS: &str = "/api/v1/namespaces/default/configmaps";
const JSON: &str = "application/json";
const PROTOBUF: &str = "application/vnd.kubernetes.protobuf";
const TABLE: &str = "application/json;as=Table;g=meta.k8s.io;v=v1";
const APPLY: &str = "application/apply-patch+yaml";
const MERGE: &str = "application/merge-patch+json";

async fn read(server: &Running, path: &str, accept: &str) -> Value {
    let (code, _, body) = server.ask(Method::GET, path, &[("accept", accept)], "").await;
    assert_eq!(code, 200, "{body:?}");
    if accept.starts_with(PROTOBUF) { kinds::proto::to_value(&body).unwrap() } else { serde_json::from_slice(&body).unwrap() }
}

fn each(list: &Value, pointer: &str) -> Vec<Value> {
    list.as_array().unwrap().iter().map(|item| item.pointer(pointer).unwrap().clone()).collect()
}

fn config_map(name: &str, keys: usize) -> Value {
    let data: Value = (0..keys).map(|key| (format!("key{key}"), "v")).collect();
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": data})
}

fn request(method: Method, path: &str) -> http::request::Builder {
    http::Request::builder().method(method).uri(path).extension(InProcessUser::new("root", &["system:masters"]))
}

#[tokio::test]
async fn every_encoding_follows_random_writes() {
    let (server, mut random) = (start(|_| {}).await, rand::rngs::StdRng::seed_from_u64(1));
    for _ in 0..40 {
        let name = format!("map-{}", random.random_range(0..6));
        let path = format!("{MAPS}/{name}?fieldManager=test");
        if random.random_ratio(1, 4) {
            server.ask(Method::DELETE, &path, &[], "").await;
        } else {
            let written = server.send(Method::PATCH, &path, APPLY, config_map(&name, random.random_range(20..26))).await.1;
            assert_eq!(read(&server, &path, PROTOBUF).await, written);
        }
        let items = &read(&server, MAPS, JSON).await["items"];
        assert_eq!(read(&server, MAPS, PROTOBUF).await["items"], *items, "neither has a kind");
        for media in [JSON, PROTOBUF] {
            let list = read(&server, MAPS, &format!("{media};as=PartialObjectMetadataList;g=meta.k8s.io;v=v1")).await;
            assert_eq!(each(&list["items"], "/metadata"), each(items, "/metadata"));
        }
        let counts: Vec<_> = each(items, "/data").iter().map(|data| data.as_object().unwrap().len()).collect();
        assert_eq!(each(&read(&server, MAPS, TABLE).await["rows"], "/cells/1"), counts);
    }
}

#[tokio::test]
async fn listed_custom_resources_keep_their_kind_and_follow_their_schema() {
    let server = start(|_| {}).await;
    let schema = |size: Value| json!({"type": "object", "properties": {"size": size}});
    server.define_things(schema(json!({"type": "integer"}))).await;
    let thing = server.make(THINGS, json!({"apiVersion": "example.com/v1", "kind": "Thing", "metadata": {"name": "a"}, "spec": {}})).await;
    assert_eq!(read(&server, THINGS, JSON).await["items"], json!([thing]));
    for size in 1..3 {
        let definition = things(schema(json!({"type": "integer", "default": size})));
        assert_eq!(server.send(Method::PATCH, &format!("{DEFINITIONS}/things.example.com"), MERGE, definition).await.0, 200);
        until("the new default", async || read(&server, THINGS, JSON).await["items"][0]["spec"]["size"] == size).await;
    }
}

#[tokio::test]
async fn a_table_bookmark_of_every_kind_has_one_row() {
    let server = start(|options| options.runtime_config = vec!["api/all=true".into()]).await;
    let mut checked = 0;
    for info in kinds::rows().iter().map(|row| row.info()).filter(|info| info.verbs.contains(&"watch")) {
        for include in ["None", "Object"] {
            let root = if info.group.is_empty() { "api" } else { "apis" };
            let query = "watch=1&sendInitialEvents=true&allowWatchBookmarks=true&resourceVersionMatch=NotOlderThan&labelSelector=none";
            let path = format!("/{root}/{}/{}?{query}&includeObject={include}", info.api_version(), info.resource);
            let watch = request(Method::GET, &path).header("accept", TABLE).body(String::new()).unwrap();
            let mut response = server.service.clone().oneshot(watch).await.unwrap();
            if response.status() == 404 {
                continue;
            }
            let event: Value = serde_json::from_slice(response.frame().await.unwrap().expect(&path).data_ref().unwrap()).unwrap();
            assert_eq!(event["type"], "BOOKMARK", "{path}");
            assert_eq!(each(&event["object"]["rows"], "/object/metadata/annotations/k8s.io~1initial-events-end"), ["true"], "{path}");
            checked += 1;
        }
    }
    assert!(checked > 100, "{checked}");
}

fn random_deployment(random: &mut impl Rng) -> Value {
    let mut pick = |choices: Value| choices[random.random_range(0..choices.as_array().unwrap().len())].clone();
    let container = json!({
        "name": "c", "image": pick(json!(["a", "b"])), "args": pick(json!([null, [], ["é\n\"<", ""]])),
        "env": pick(json!([[], [{"name": "A", "value": ""}], [{"name": "B", "value": "1"}, {"name": "A"}]])),
        "resources": {"limits": pick(json!([{}, {"cpu": "0.5"}, {"cpu": 1}, {"cpu": "1"}]))}, "ports": [{"containerPort": 80}],
    });
    let template = json!({"metadata": {"labels": {"a": "b"}}, "spec": {"containers": [container], "hostPID": pick(json!([false, null]))}});
    let spec = json!({"replicas": pick(json!([0, 2, null])), "selector": {"matchLabels": {"a": "b"}}, "template": template});
    json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"labels": pick(json!([null, {}, {"x": "y"}]))}, "spec": spec})
}

#[tokio::test]
async fn applying_json_is_like_applying_yaml() {
    let (server, mut random) = (start(|_| {}).await, rand::rngs::StdRng::seed_from_u64(2));
    for round in 0..60 {
        let (mut config, mut results) = (random_deployment(&mut random), Vec::new());
        for (syntax, comment) in [("json", ""), ("yaml", "# no JSON\n")] {
            let name = format!("{syntax}-{}", round / 2);
            let path = format!("/apis/apps/v1/namespaces/default/deployments/{name}?fieldManager=test");
            config["metadata"]["name"] = name.into();
            let apply = async || server.ask(Method::PATCH, &path, &[("content-type", APPLY)], format!("{comment}{config}")).await;
            let (code, _, body) = apply().await;
            assert_eq!((code, &apply().await.2), (201 - round % 2, &body), "a repeated apply changes nothing");
            let object: Value = serde_json::from_slice(&body).unwrap();
            results.push(["/spec", "/metadata/labels", "/metadata/managedFields/0/fieldsV1"].map(|at| object.pointer(at).cloned()));
        }
        assert_eq!(results[0], results[1], "{config}");
    }
}

#[tokio::test]
async fn managed_fields_are_dropped_if_only_they_make_an_object_too_large() {
    let server = start(|_| {}).await;
    let large = |name: &str| {
        let mut map = config_map(name, 0);
        map["data"] = (0..4000).map(|key| (format!("{key:0>240}"), "v")).collect();
        map
    };
    assert_eq!(server.make(MAPS, large("created")).await["metadata"].get("managedFields"), None);
    for (name, method, media, expected) in
        [("a", Method::PUT, JSON, 200), ("b", Method::PATCH, MERGE, 200), ("c", Method::PATCH, APPLY, 413)]
    {
        server.make(MAPS, config_map(name, 1)).await;
        let (code, object, _) = server.send(method, &format!("{MAPS}/{name}?fieldManager=test"), media, large(name)).await;
        assert_eq!((code, object["metadata"].get("managedFields")), (expected, None), "{media}");
    }
}

#[tokio::test]
async fn a_client_can_finish_sending_a_body_that_is_too_large() {
    let server = start(|_| {}).await;
    let (sender, mut receiver) = tokio::sync::mpsc::channel::<std::io::Result<_>>(1);
    let body = http_body_util::StreamBody::new(futures::stream::poll_fn(move |context| receiver.poll_recv(context)));
    let send = async move {
        for _ in 0..30 {
            assert!(sender.send(Ok(http_body::Frame::data(bytes::Bytes::from(vec![b' '; 1 << 20])))).await.is_ok());
        }
    };
    let (response, ()) = tokio::join!(server.service.clone().oneshot(request(Method::POST, MAPS).body(body).unwrap()), send);
    assert_eq!(response.unwrap().status(), 413);
}

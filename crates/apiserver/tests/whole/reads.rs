//! Lists, watches and negotiation as clients of all kinds ask for them, over the in-process service.

use std::io::Read;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use http::{HeaderMap, Method};
use serde_json::{Value, json};
use store::{Kv, PutRequest};

use crate::server::{Running, start};

const MAPS: &str = "/api/v1/namespaces/default/configmaps";
const PROTOBUF: &str = "application/vnd.kubernetes.protobuf";

struct Server(Running);

async fn server() -> Server {
    Server(start(|_| {}).await)
}

impl Server {
    async fn ask(&self, method: Method, path: &str, headers: &[(&str, &str)], body: &Value) -> (u16, HeaderMap, Bytes) {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        self.0.ask(method, path, &[&[("content-type", "application/json")], headers].concat(), body).await
    }

    async fn get(&self, path: &str, accept: &str) -> (u16, Bytes) {
        let (code, _, body) = self.ask(Method::GET, path, &[("accept", accept)], &Value::Null).await;
        (code, body)
    }

    async fn json(&self, path: &str) -> (u16, Value) {
        let (code, body) = self.get(path, "application/json").await;
        (code, serde_json::from_slice(&body).unwrap_or_default())
    }

    async fn post(&self, path: &str, body: Value) -> Value {
        let (code, _, bytes) = self.ask(Method::POST, path, &[], &body).await;
        let made: Value = serde_json::from_slice(&bytes).unwrap();
        assert_eq!(code, 201, "{made}");
        made
    }

    /// So many objects of about 1 KB, as fast as the store takes them.
    async fn fill(&self, count: usize) {
        for at in 0..count {
            let object = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": format!("m{at:06}"), "namespace": "default",
                "labels": {"half": (at % 2).to_string()}}, "data": {"text": "x<\"y\\".repeat(180)}});
            self.0.engine.put(PutRequest::new(format!("/registry/configmaps/default/m{at:06}"), object.to_string())).await.unwrap();
        }
    }
}

fn names(list: &Value) -> Vec<&str> {
    list["items"].as_array().unwrap().iter().map(|item| item["metadata"]["name"].as_str().unwrap()).collect()
}

#[tokio::test]
async fn a_large_list_is_the_same_in_every_form() {
    let server = server().await;
    server.fill(3000).await;
    // Any write to the store, the server's own too, moves the version of a list.
    let unversioned = |mut list: Value| {
        list["metadata"]["resourceVersion"].take();
        list
    };
    let expected = unversioned(server.json(MAPS).await.1);
    assert_eq!(expected["items"].as_array().unwrap().len(), 3000);
    let (_, packed) = server.get(MAPS, PROTOBUF).await;
    let unpacked = kinds::proto::to_value(&packed).unwrap();
    assert!(unversioned(unpacked) == expected);
    let (_, yaml) = server.get(MAPS, "application/yaml").await;
    assert!(unversioned(yaml::value(str::from_utf8(&yaml).unwrap()).unwrap()) == expected);
    let (_, pretty) = server.get(&format!("{MAPS}?pretty=true"), "application/json").await;
    assert!(pretty.starts_with(b"{\n  \"kind\": \"ConfigMapList\",\n"), "{:?}", &pretty[..50]);
    assert!(unversioned(serde_json::from_slice(&pretty).unwrap()) == expected);
    for accept in ["application/json", PROTOBUF] {
        let zipped = [("accept", accept), ("accept-encoding", "gzip")];
        let (plain, headers, packed) = loop {
            let (_, before) = server.get(MAPS, accept).await;
            let (_, headers, packed) = server.ask(Method::GET, MAPS, &zipped, &Value::Null).await;
            if server.get(MAPS, accept).await.1 == before {
                break (before, headers, packed);
            }
        };
        let mut unpacked = Vec::new();
        flate2::read::GzDecoder::new(packed.as_ref()).read_to_end(&mut unpacked).unwrap();
        assert_eq!(headers["content-encoding"], "gzip");
        assert!(unpacked == plain);
    }
    let metadata = "application/vnd.kubernetes.protobuf;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1";
    let (_, packed) = server.get(MAPS, metadata).await;
    let list = kinds::proto::to_value(&packed).unwrap();
    assert_eq!((&list["kind"], names(&list)), (&json!("PartialObjectMetadataList"), names(&expected)));
}

#[tokio::test]
async fn others_get_their_turn_while_a_list_is_measured() {
    let server = server().await;
    server.fill(3000).await;
    let turns = Arc::new(AtomicUsize::new(0));
    let counted = turns.clone();
    server.0.tasks.spawn("another", async move {
        loop {
            counted.fetch_add(1, Ordering::Relaxed);
            tokio::task::yield_now().await;
        }
    });
    server.get(MAPS, "application/json").await;
    let before = turns.swap(0, Ordering::Relaxed);
    let (_, packed) = server.get(MAPS, PROTOBUF).await;
    let steps = packed.len() / (64 * 1024);
    assert!(turns.load(Ordering::Relaxed) > before.max(steps / 2), "{before} {steps}");
}

#[tokio::test]
async fn a_small_list_is_yaml_too() {
    let server = server().await;
    let (_, yaml) = server.get(MAPS, "application/yaml").await;
    let empty: Value = yaml::value(str::from_utf8(&yaml).unwrap()).unwrap();
    assert_eq!((&empty["kind"], &empty["items"]), (&json!("ConfigMapList"), &json!([])));
    server.post(MAPS, json!({"metadata": {"name": "a"}})).await;
    let (_, yaml) = server.get(MAPS, "application/yaml;as=Table;g=meta.k8s.io;v=v1").await;
    let table: Value = yaml::value(str::from_utf8(&yaml).unwrap()).unwrap();
    assert_eq!((&table["kind"], &table["rows"][0]["cells"][0]), (&json!("Table"), &json!("a")));
}

#[tokio::test]
async fn events_are_selected_by_their_fields_in_both_groups() {
    let server = server().await;
    let event = |name: &str, source: Value| {
        json!({"metadata": {"name": name, "namespace": "default"}, "involvedObject": {"kind": "Pod", "name": name, "namespace": "default"},
            "reason": "Started", "type": "Normal", "source": source})
    };
    server.post("/api/v1/namespaces/default/events", event("a", json!({"component": "kubelet"}))).await;
    server.post("/api/v1/namespaces/default/events", event("b", json!({"component": "scheduler"}))).await;
    let new = json!({"metadata": {"name": "c", "namespace": "default"}, "regarding": {"kind": "Pod", "name": "c", "namespace": "default"},
        "reason": "Started", "type": "Normal", "action": "Start", "reportingController": "example.com/c", "reportingInstance": "c-1",
        "eventTime": "2026-01-01T00:00:00.000000Z"});
    server.post("/apis/events.k8s.io/v1/namespaces/default/events", new).await;
    let check = async |group: &str, selector: &str, expected: Result<&[&str], &str>| {
        let (code, list) = server.json(&format!("{group}/namespaces/default/events?fieldSelector={selector}")).await;
        match expected {
            Ok(expected) => assert_eq!(names(&list), expected, "{group} {selector}"),
            Err(message) => assert_eq!((code, list["message"].as_str()), (400, Some(message))),
        }
    };
    let (core, events) = ("/api/v1", "/apis/events.k8s.io/v1");
    check(core, "source=kubelet", Ok(&["a"])).await;
    check(core, "source=example.com/c", Ok(&["c"])).await;
    check(core, "reportingComponent=example.com/c", Ok(&["c"])).await;
    check(core, "involvedObject.name=b,type=Normal", Ok(&["b"])).await;
    check(core, "regarding.name=b", Err("field label not supported: regarding.name")).await;
    check(events, "reportingController=example.com/c", Ok(&["c"])).await;
    check(events, "regarding.name!=c,reason=Started", Ok(&["a", "b"])).await;
    check(events, "source=kubelet", Err("field label not supported: source")).await;
}

#[tokio::test]
async fn a_review_has_no_table() {
    let server = server().await;
    let table = "application/json;as=Table;v=v1;g=meta.k8s.io";
    let reviews = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews";
    let body = json!({"spec": {"resourceAttributes": {"verb": "get", "resource": "pods"}}});
    let (code, _, refused) = server.ask(Method::POST, reviews, &[("accept", table)], &body).await;
    let refused: Value = serde_json::from_slice(&refused).unwrap();
    assert_eq!((code, &refused["reason"]), (406, &json!("NotAcceptable")));
    let (code, _, review) = server.ask(Method::POST, reviews, &[("accept", &format!("{table},application/json"))], &body).await;
    let review: Value = serde_json::from_slice(&review).unwrap();
    assert_eq!((code, &review["kind"], &review["status"]["allowed"]), (201, &json!("SelfSubjectAccessReview"), &json!(true)));
}

#[tokio::test]
async fn a_watch_ends_with_a_bookmark_to_go_on_from() {
    let server = server().await;
    let made = server.post(MAPS, json!({"metadata": {"name": "a"}})).await;
    let from = made["metadata"]["resourceVersion"].as_str().unwrap().to_owned();
    tokio::time::pause();
    let started = tokio::time::Instant::now();
    let (code, body) =
        server.get(&format!("{MAPS}?watch=1&allowWatchBookmarks=true&timeoutSeconds=150&resourceVersion={from}"), "*/*").await;
    let lines: Vec<Value> = body.split(|b| *b == b'\n').filter(|l| !l.is_empty()).map(|l| serde_json::from_slice(l).unwrap()).collect();
    let kinds: Vec<&str> = lines.iter().map(|line| line["type"].as_str().unwrap()).collect();
    // Each minute, and two seconds before the end; a quiet connection is never silent for longer.
    assert_eq!((code, kinds), (200, vec!["BOOKMARK"; 3]));
    assert_eq!(started.elapsed().as_secs(), 150);
    let version = |text: &str| text.parse::<u64>().unwrap();
    assert!(version(lines[2]["object"]["metadata"]["resourceVersion"].as_str().unwrap()) >= version(&from));
}

#[tokio::test]
async fn an_old_continue_token_gives_a_new_one() {
    let server = server().await;
    server.fill(5).await;
    let (_, page) = server.json(&format!("{MAPS}?limit=2")).await;
    let token = page["metadata"]["continue"].as_str().unwrap();
    server.post(MAPS, json!({"metadata": {"name": "z"}})).await;
    let newest = server.0.engine.status().await.unwrap().revision;
    server.0.engine.compact(newest, true).await.unwrap();
    let (code, refused) = server.json(&format!("{MAPS}?limit=2&continue={token}")).await;
    assert_eq!((code, &refused["reason"]), (410, &json!("Expired")));
    let token = refused["metadata"]["continue"].as_str().unwrap();
    let (_, rest) = server.json(&format!("{MAPS}?continue={token}")).await;
    assert_eq!(names(&rest), ["m000002", "m000003", "m000004", "z"]);
}

#[tokio::test]
async fn a_client_says_how_long_it_waits() {
    let server = server().await;
    let (code, refused) = server.json(&format!("{MAPS}?timeout=soon")).await;
    assert_eq!(code, 400);
    assert!(refused["message"].as_str().unwrap().starts_with("invalid timeout specified in the request URL"), "{refused}");
    assert_eq!(server.json("/version?timeout=soon").await.0, 400);
    assert_eq!(server.json(&format!("{MAPS}?timeout=32s")).await.0, 200);
    // Nothing is there yet at that revision: the server waits for it, but not longer than the client.
    tokio::time::pause();
    let started = tokio::time::Instant::now();
    let (code, refused) = server.json(&format!("{MAPS}?resourceVersion=1000000&timeout=1s")).await;
    assert_eq!((code, started.elapsed().as_secs()), (504, 1), "{refused}");
}

#[tokio::test]
async fn the_parts_of_the_control_plane() {
    let server = Server(start(|options| options.shares_process = true).await);
    let (code, table) = server.get("/api/v1/componentstatuses", "application/json;as=Table;g=meta.k8s.io;v=v1").await;
    let table: Value = serde_json::from_slice(&table).unwrap();
    let rows: Vec<&Value> = table["rows"].as_array().unwrap_or_else(|| panic!("{table}")).iter().map(|row| &row["cells"]).collect();
    let healthy = |name: &str| json!([name, "Healthy", "ok", ""]);
    assert_eq!((code, rows), (200, vec![&healthy("controller-manager"), &healthy("scheduler"), &healthy("etcd-0")]));
    let (_, one) = server.json("/api/v1/componentstatuses?fieldSelector=metadata.name%3Dscheduler").await;
    assert_eq!(one["items"].as_array().unwrap().len(), 1);
    assert_eq!(server.json("/api/v1/componentstatuses/nothing").await.0, 404);
}

#[tokio::test]
async fn a_list_of_any_version_has_no_pages() {
    let server = server().await;
    server.fill(5).await;
    assert_eq!(names(&server.json(&format!("{MAPS}?limit=2")).await.1).len(), 2);
    let (_, list) = server.json(&format!("{MAPS}?limit=2&resourceVersion=0")).await;
    assert_eq!((names(&list).len(), &list["metadata"]["continue"]), (5, &Value::Null));
}

#[tokio::test]
async fn a_continue_token_of_upstream_is_understood() {
    use base64::Engine;
    let server = server().await;
    server.fill(3).await;
    let token = json!({"v": "meta.k8s.io/v1", "rv": server.0.engine.status().await.unwrap().revision, "start": "m000000\0"});
    let token = base64::engine::general_purpose::URL_SAFE_NO_PAD.encode(token.to_string());
    assert_eq!(names(&server.json(&format!("{MAPS}?continue={token}")).await.1), ["m000001", "m000002"]);
}

#[tokio::test]
async fn a_watch_that_never_catches_up_ends_in_time() {
    use http_body_util::BodyExt;
    let server = server().await;
    let mut watch = server.0.watch(&format!("{MAPS}?watch=1&timeoutSeconds=5")).await;
    crate::server::skip(6).await;
    for (name, is_told) in [("a", true), ("b", false)] {
        server.0.make(MAPS, json!({"metadata": {"name": name}})).await;
        assert_eq!(watch.frame().await.is_some(), is_told, "{name}");
    }
}

#[tokio::test]
async fn a_delete_is_answered_as_generated_clients_expect() {
    let server = server().await;
    let classes = "/apis/storage.k8s.io/v1/storageclasses";
    for (path, object, query, expected) in [
        (classes, json!({"metadata": {"name": "a"}, "provisioner": "a.b/c"}), "a", (200, "StorageClass")),
        ("/apis/resource.k8s.io/v1/deviceclasses", json!({"metadata": {"name": "a"}, "spec": {}}), "a", (200, "DeviceClass")),
        (MAPS, json!({"metadata": {"name": "a"}}), "a", (200, "Status")),
        (MAPS, json!({"metadata": {"name": "b"}}), "b?propagationPolicy=Foreground", (200, "ConfigMap")),
        (MAPS, json!({"metadata": {"name": "c", "finalizers": ["a.b/c"]}}), "c?orphanDependents=false", (202, "ConfigMap")),
    ] {
        server.post(path, object).await;
        let (code, answer, _) = server.0.send(Method::DELETE, &format!("{path}/{query}"), "", Value::Null).await;
        assert_eq!((code, answer["kind"].as_str().unwrap()), expected, "{path}/{query}");
    }
}

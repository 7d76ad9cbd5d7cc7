//! A store that upstream's API server filled: its keys, its protobuf, its versions; and under `make spec` its objects of every kind.

use std::path::PathBuf;
use std::sync::Arc;

use apiserver::{ApiServer, Options, Service};
use bytes::Bytes;
use http::Request;
use http_body_util::{BodyExt, Empty, Full};
use serde_json::{Value, json};
use store::{Engine, EngineOptions, KeyRange, Kv, PutRequest};
use tower::ServiceExt;

/// A server over a store that held these keys before it started.
async fn server(objects: Vec<(String, Vec<u8>)>, tasks: &base::Tasks) -> (Service, Engine) {
    let engine = Engine::in_memory(EngineOptions::default(), tasks);
    for (key, value) in objects {
        engine.put(PutRequest::new(key, value)).await.unwrap();
    }
    let all = |names: [&str; 2]| names.map(|name| format!("{name}=true")).to_vec();
    let options =
        Options { runtime_config: all(["api/all", "api/alpha"]), feature_gates: all(["AllAlpha", "AllBeta"]), ..Options::default() };
    let server = ApiServer::for_tests(options, Arc::new(engine.clone())).unwrap();
    server.start(tasks).await.unwrap();
    (server.service(), engine)
}

async fn get(service: &Service, path: &str) -> (u16, Value) {
    let request = Request::builder().uri(path).header("accept", "application/json").body(Empty::<Bytes>::new()).unwrap();
    let response = service.clone().oneshot(request).await.unwrap();
    let code = response.status().as_u16();
    (code, serde_json::from_slice(&response.into_body().collect().await.unwrap().to_bytes()).unwrap())
}

#[tokio::test]
async fn protobuf_is_listed_read_and_watched() {
    let tasks = base::Tasks::new();
    let map = |name: &str| json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name, "namespace": "n", "uid": "u", "labels": {"a": "b"}}, "data": {"k": "v"}});
    let pb = |name: &str| (format!("/registry/configmaps/n/{name}"), kinds::proto::from_value(&map(name)).unwrap());
    let (service, engine) = server(vec![pb("a"), pb("b")], &tasks).await;
    let (code, list) = get(&service, "/api/v1/namespaces/n/configmaps?labelSelector=a%3Db").await;
    assert_eq!((code, list["items"].as_array().unwrap().len(), &list["items"][1]["data"]["k"]), (200, 2, &json!("v")), "{list}");
    let (code, one) = get(&service, "/api/v1/namespaces/n/configmaps/a").await;
    assert_eq!((code, &one["metadata"]["resourceVersion"], &one["data"]["k"]), (200, &json!("2"), &json!("v")));
    let (_, past) = get(&service, "/api/v1/namespaces/n/configmaps?resourceVersion=2&resourceVersionMatch=Exact").await;
    assert_eq!(past["items"].as_array().unwrap().len(), 1, "{past}");
    let (key, value) = pb("c");
    let revision = engine.put(PutRequest::new(key, value)).await.unwrap();
    let (_, seen) = get(&service, &format!("/api/v1/namespaces/n/configmaps/c?resourceVersion={revision}")).await;
    assert_eq!(seen["data"]["k"], "v", "it came through the watch");
    tasks.stop();
}

/// More than are asked for at once, of keys and of values.
#[tokio::test]
async fn a_large_store_is_loaded_whole() {
    const COUNT: usize = 20_500;
    let tasks = base::Tasks::new();
    let text = |at: usize| format!("{at} {}", "the same in all ".repeat(20));
    let map = |at: usize| {
        let metadata = format!(r#"{{"name":"m-{at:05}","namespace":"n","labels":{{"last":"{}"}}}}"#, at % 1000);
        let json = format!(r#"{{"apiVersion":"v1","kind":"ConfigMap","metadata":{metadata},"data":{{"k":"{}"}}}}"#, text(at));
        (format!("/registry/configmaps/n/m-{at:05}"), json.into_bytes())
    };
    let (service, _engine) = server((0..COUNT).map(map).collect(), &tasks).await;
    let (_, first) = get(&service, "/api/v1/namespaces/n/configmaps?limit=1").await;
    assert_eq!(first["metadata"]["remainingItemCount"], COUNT - 1);
    let (_, some) = get(&service, "/api/v1/namespaces/n/configmaps?labelSelector=last%3D499&resourceVersion=0").await;
    let found: Vec<_> = some["items"].as_array().unwrap().iter().map(|map| map["data"]["k"].as_str().unwrap()).collect();
    assert_eq!(found, (499..COUNT).step_by(1000).map(text).collect::<Vec<_>>());
    let (_, all) = get(&service, "/api/v1/namespaces/n/configmaps?resourceVersion=0").await;
    assert_eq!(all["items"].as_array().unwrap().len(), COUNT);
    tasks.stop();
}

/// The cache may still have what another server has just deleted.
#[tokio::test]
async fn a_put_makes_a_lease_again_that_is_gone_from_the_store() {
    let tasks = base::Tasks::new();
    let (service, engine) = server(Vec::new(), &tasks).await;
    let put = async |version: &Value| {
        let lease = json!({"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": {"name": "l", "resourceVersion": version}});
        let request = Request::put("/apis/coordination.k8s.io/v1/namespaces/default/leases/l").header("content-type", "application/json");
        let response = service.clone().oneshot(request.body(Full::new(Bytes::from(lease.to_string()))).unwrap()).await.unwrap();
        let code = response.status().as_u16();
        let answer: Value = serde_json::from_slice(&response.into_body().collect().await.unwrap().to_bytes()).unwrap();
        (code, answer["metadata"]["resourceVersion"].clone())
    };
    let mut version = Value::Null;
    for _ in 0..20 {
        let (code, made) = put(&version).await;
        assert_eq!((code, put(&json!("1")).await.0, put(&made).await.0), (201, 409, 200));
        engine.delete(KeyRange::one("/registry/leases/default/l")).await.unwrap();
        version = made;
    }
    tasks.stop();
}

/// Earlier versions stored zeros that Go leaves out, and quantities as they came.
#[tokio::test]
async fn what_was_stored_with_zeros_is_not_changed_by_being_sent_again() {
    let tasks = base::Tasks::new();
    let request = json!({"name": "r", "exactly": {"deviceClassName": "c", "allocationMode": "All", "count": 0, "capacity": {"requests": {"a": "1.5"}}}});
    let slice = json!({"addressType": "IPv4", "endpoints": [{"addresses": ["10.0.0.1"], "targetRef": {"name": "p", "uid": ""}}]});
    let binding = json!({"roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "Role", "name": "r"},
        "subjects": [{"apiGroup": "", "kind": "ServiceAccount", "name": "s", "namespace": "default"}]});
    let cases = [
        ("resource.k8s.io/v1", "ResourceClaim", "resourceclaims", json!({"spec": {"devices": {"requests": [request]}}})),
        ("discovery.k8s.io/v1", "EndpointSlice", "endpointslices", slice),
        ("rbac.authorization.k8s.io/v1", "RoleBinding", "rolebindings", binding),
    ];
    let stored = |(version, kind, _, rest): &(&str, &str, &str, Value)| {
        let metadata =
            json!({"name": "a", "namespace": "default", "uid": "u", "generation": 1, "creationTimestamp": "2026-01-02T03:04:05Z"});
        format!(r#"{{"kind":"{kind}","apiVersion":"{version}","metadata":{metadata},{}"#, &rest.to_string()[1..])
    };
    let objects = cases.iter().map(|case| (format!("/registry/{}/default/a", case.2), stored(case).into_bytes()));
    let (service, _engine) = server(objects.collect(), &tasks).await;
    for case in &cases {
        let path = format!("/apis/{}/namespaces/default/{}/a", case.0, case.2);
        let send = async |method: &str, form: &str, body: String| {
            let request = Request::builder().method(method).uri(&path).header("content-type", form);
            let response = service.clone().oneshot(request.body(Full::new(Bytes::from(body))).unwrap()).await.unwrap();
            let answer: Value = serde_json::from_slice(&response.into_body().collect().await.unwrap().to_bytes()).unwrap();
            assert_eq!(answer["metadata"]["generation"], 1, "{answer}");
            answer
        };
        let before = get(&service, &path).await.1;
        assert_eq!(send("PUT", "application/json", before.to_string()).await, before);
        assert_eq!(send("PATCH", "application/merge-patch+json", case.3.to_string()).await, before);
        let annotation = json!([{"op": "add", "path": "/metadata/annotations", "value": {"a": "b"}}]);
        let after = send("PATCH", "application/json-patch+json", annotation.to_string()).await.to_string();
        assert!(!after.contains(r#":"""#) && !after.contains("1.5") && !after.contains(r#""count""#), "{after}");
    }
    tasks.stop();
}

/// What is not at rest here, and what a server fills in for the asker.
fn at_rest(mut object: Value) -> Value {
    for name in ["resourceVersion", "selfLink"] {
        object["metadata"].as_object_mut().unwrap().remove(name);
    }
    object
}

#[tokio::test]
#[ignore = "needs OXIKUBE_SPEC"]
async fn spec_objects_of_every_kind_are_served() {
    let folder = PathBuf::from(std::env::var_os("OXIKUBE_SPEC").expect("OXIKUBE_SPEC names the folder with upstream's data"));
    let folder = if folder.join("v1.36").is_dir() { folder.join("v1.36") } else { folder };
    let tasks = base::Tasks::new();
    let (mut objects, mut expected, mut paths) = (Vec::new(), Vec::new(), Vec::new());
    let features = api::features::Features::parse(Default::default(), &["AllAlpha=true".into(), "AllBeta=true".into()]).unwrap();
    for row in kinds::releases::rows(&features) {
        let info = row.info();
        // The other versions of what is stored are converted: not what upstream stores.
        if info.storage_prefix.is_empty()
            || row.in_release().unwrap().storage().map_or(info.stored_as.is_some(), |storage| storage.info().version != info.version)
            || ["apiregistration.k8s.io", "apiextensions.k8s.io"].contains(&info.group)
        {
            continue;
        }
        let group = if info.group.is_empty() { "core" } else { info.group };
        let sample = folder.join(format!("objects/{group}.{}.{}.pb", info.version, info.kind));
        let mut value = std::fs::read(&sample).unwrap_or_else(|error| panic!("{}: {error}", sample.display()));
        let mut object: Value = serde_json::from_slice(&std::fs::read(sample.with_extension("json")).unwrap()).unwrap();
        if info.group == "scheduling.k8s.io" && info.version == "v1alpha2" {
            // The sample's made-up mode has no equivalent in the Rust type's version.
            object = serde_json::from_str(&object.to_string().replace("disruptionModeValue", "Pod")).unwrap();
            value = kinds::proto::from_value(&object).unwrap();
        }
        let name = format!("{}-{}", info.group, info.version);
        let place = if info.is_namespaced() { "namespaceValue/" } else { "" };
        objects.push((format!("/registry/{}/{place}{name}", info.storage_prefix), value));
        let root = if info.group.is_empty() { "/api/v1".to_owned() } else { format!("/apis/{}/{}", info.group, info.version) };
        let scope = if info.is_namespaced() { "/namespaces/namespaceValue" } else { "" };
        paths.push(format!("{root}{scope}/{}/{name}?resourceVersion=0", info.resource));
        expected.push(at_rest(object));
    }
    let (service, _engine) = server(objects, &tasks).await;
    let mut wrong = Vec::new();
    for (path, expected) in paths.iter().zip(expected) {
        let (code, found) = get(&service, path).await;
        if code != 200 {
            wrong.push(format!("{path}: {code} {}", found["message"]));
        } else if at_rest(found.clone()) != expected {
            wrong.push(format!("{path}:\n{}\ninstead of\n{expected}", at_rest(found)));
        }
    }
    assert!(wrong.is_empty(), "{} of {} differ:\n{}", wrong.len(), paths.len(), wrong.join("\n"));
    tasks.stop();
}

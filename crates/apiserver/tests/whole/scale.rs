//! The work for a request does not grow with the cluster. The tests count the cached objects that the server examines.

use std::io::Read;

use api::release::Release;
use apiserver::node_isolation::NodeIsolation;
use http::Method;
use http_body_util::{BodyExt, Empty};
use serde_json::{Value, json};
use tower::ServiceExt;

use crate::nodes::{User, admin, node};
use crate::server::{Running, start};

const MANY: usize = 200;
const MAPS: &str = "/api/v1/namespaces/default/configmaps";
const STREAM: &str = "watch=true&sendInitialEvents=true&allowWatchBookmarks=true&resourceVersionMatch=NotOlderThan";

/// Stores objects under `prefix` followed by their number, which is also their name.
async fn fill(server: &Running, prefix: &str, object: impl Fn(usize) -> Value) {
    for number in 0..MANY {
        let mut object = object(number);
        object["metadata"]["name"] = number.to_string().into();
        server.store(&format!("{prefix}/{number}"), object.to_string()).await;
    }
    server.page("/api/v1/namespaces").await;
}

async fn visited(server: &Running, resource: &str, work: impl Future) -> usize {
    let read = async || {
        let metrics = server.page("/metrics").await.1;
        let mut samples = metrics.lines().filter(|line| line.starts_with("apiserver_cache_list_fetched_objects_total{"));
        samples.find(|line| line.contains(&format!("resource={resource:?}"))).unwrap().rsplit(' ').next().unwrap().parse::<usize>().unwrap()
    };
    let before = read().await;
    work.await;
    read().await - before
}

async fn with_authorization() -> Running {
    start(|options| {
        options.auth.authorization_mode = vec!["Node".into(), "RBAC".into()];
        options.auth.node_isolation = Some(NodeIsolation { pod_cidrs: Vec::new(), cluster_domain: "local".into() });
    })
    .await
}

#[tokio::test]
async fn a_node_examines_only_its_own_objects() {
    let server = with_authorization().await;
    let status = |last: usize| json!({"addresses": [{"type": "InternalIP", "address": format!("192.0.2.{last}")}]});
    fill(&server, "minions", |number| json!({"status": status(number)})).await;
    fill(&server, "pods/default", |number| {
        let volumes = json!([{"name": "v", "persistentVolumeClaim": {"claimName": number.to_string()}}]);
        json!({"spec": {"nodeName": number.to_string(), "containers": [], "volumes": volumes}})
    })
    .await;
    fill(&server, "persistentvolumes", |number| {
        let reference = json!({"namespace": "default", "name": number.to_string()});
        json!({"spec": {"claimRef": reference, "csi": {"driver": "d", "volumeHandle": "h", "nodeStageSecretRef": reference}}})
    })
    .await;
    let (seventh, new) = (node(&server, "7"), node(&server, "new"));
    let register = new.check("POST", "/api/v1/nodes", json!({"metadata": {"name": "new"}, "status": status(7)}), "192.0.2.7");
    // `check` lists the Nodes itself.
    assert_eq!(visited(&server, "nodes", register).await - MANY, 1);
    for (resource, selector) in [("pods", "spec.nodeName=7"), ("nodes", "metadata.name=7")] {
        let path = format!("/api/v1/{resource}?fieldSelector={selector}");
        let list = async { assert_eq!(seventh.get(&path).await["items"][0]["metadata"]["name"], "7") };
        assert_eq!(visited(&server, resource, list).await, 1);
        assert_eq!(visited(&server, resource, server.watch(&format!("{path}&{STREAM}"))).await, 1);
    }
    for (resource, secret, refusal) in [("pods", 7, "not found"), ("persistentvolumes", 8, "no relationship")] {
        let path = format!("/api/v1/namespaces/default/secrets/{secret}");
        assert!(visited(&server, resource, seventh.check("GET", &path, Value::Null, refusal)).await <= 3);
    }
}

#[tokio::test]
async fn a_status_report_reaches_no_other_node() {
    let server = with_authorization().await;
    let report = async |name: &str, ready: &str, second: u8| {
        let condition = json!({"type": "Ready", "status": ready, "lastHeartbeatTime": format!("2026-01-01T00:00:0{second}Z")});
        let status = json!({"conditions": [condition], "images": [{"sizeBytes": second}]});
        server.store(&format!("minions/{name}"), json!({"metadata": {"name": name}, "status": status}).to_string()).await;
    };
    let request = http::Request::get("/api/v1/nodes?watch=true").extension(node(&server, "own").1).body(Empty::<bytes::Bytes>::new());
    let mut watch = server.service.clone().oneshot(request.unwrap()).await.unwrap().into_body();
    for (name, ready, second) in [("own", "True", 0), ("other", "True", 0), ("other", "True", 1), ("own", "True", 1), ("other", "False", 2)]
    {
        report(name, ready, second).await;
    }
    let mut text = String::new();
    while !text.contains("False") {
        text += std::str::from_utf8(watch.frame().await.unwrap().unwrap().data_ref().unwrap()).unwrap();
    }
    let seen: Vec<_> = text.lines().map(|event| ["own", "images"].map(|word| event.contains(word))).collect();
    assert_eq!(seen, [[true; 2], [false; 2], [true; 2], [false; 2]]);
}

#[tokio::test]
async fn a_role_binding_renews_only_its_namespace() {
    let server = with_authorization().await;
    let role = json!({"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "cluster-admin"});
    let binding = json!({"metadata": {"name": "b"}, "roleRef": role, "subjects": [{"kind": "User", "name": "tenant"}]});
    fill(&server, "rolebindings/other", |_| binding.clone()).await;
    let (tenant, path) =
        (User(&server, client::InProcessUser::new("tenant", &[])), "/apis/rbac.authorization.k8s.io/v1/namespaces/default/rolebindings");
    tenant.check("GET", MAPS, Value::Null, "forbidden").await;
    let grant_and_revoke = async {
        admin(&server).check("POST", path, binding, "").await;
        tenant.check("GET", MAPS, Value::Null, "").await;
        admin(&server).check("DELETE", &format!("{path}/b"), Value::Null, "").await;
        tenant.check("GET", MAPS, Value::Null, "forbidden").await;
    };
    assert_eq!(visited(&server, "rolebindings", grant_and_revoke).await, 1);
}

#[tokio::test]
async fn later_pages_neither_count_again_nor_read_the_datastore() {
    for has_snapshots in [true, false] {
        let server = start(|options| options.feature_gates = vec![format!("ListFromCacheSnapshot={has_snapshots}")]).await;
        fill(&server, "configmaps/default", |_| json!({})).await;
        let mut page = admin(&server).get(&format!("{MAPS}?limit=20")).await;
        let others = async {
            for remaining in (20..MANY).step_by(20).rev() {
                assert_eq!(page["metadata"]["remainingItemCount"], remaining);
                page = admin(&server).get(&format!("{MAPS}?limit=20&continue={}", page["metadata"]["continue"].as_str().unwrap())).await;
            }
        };
        assert_eq!(visited(&server, "configmaps", others).await, if has_snapshots { 8 * 21 + 20 } else { 0 });
    }
}

fn large(text: impl ToString) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {}, "data": {"key": text.to_string().repeat(1000)}})
}

/// Whether the response was compressed, and its content.
async fn with_gzip(server: &Running, path: &str, accept: &str) -> (bool, Vec<u8>) {
    let (_, headers, body) = server.ask(Method::GET, path, &[("accept", accept), ("accept-encoding", "gzip")], "").await;
    if !headers.contains_key("content-encoding") {
        return (false, body.into());
    }
    let mut plain = Vec::new();
    flate2::read::GzDecoder::new(&body[..]).read_to_end(&mut plain).unwrap();
    (true, plain)
}

#[tokio::test]
async fn a_compressed_list_follows_every_change() {
    let server = start(|_| {}).await;
    fill(&server, "configmaps/default", large).await;
    for changed in ["0", "150", "150a", "-first", "z"] {
        server.store(&format!("configmaps/default/{changed}"), large("new").to_string()).await;
        let list = admin(&server).get(&format!("{MAPS}?limit=1")).await;
        let path = format!("{MAPS}?resourceVersionMatch=Exact&resourceVersion={}", list["metadata"]["resourceVersion"].as_str().unwrap());
        let metadata = "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1";
        for accept in ["application/json", "application/vnd.kubernetes.protobuf", metadata] {
            let compressed = with_gzip(&server, &path, accept).await;
            assert!(compressed == (true, server.ask(Method::GET, &path, &[("accept", accept)], "").await.2.into()), "{changed} {accept}");
        }
    }
}

#[tokio::test]
async fn gates_decide_on_streaming_and_compression() {
    let (complete, refused) = ("k8s.io/initial-events-end", "unless the WatchList feature gate is enabled");
    for (minor, gates, compressed, text) in [
        (37, "WatchList=true", [true, true], complete),
        (36, "APIResponseCompression=false", [false, false], complete),
        (36, "WatchList=false", [true, false], refused),
    ] {
        let server = start(|options| (options.emulated_version, options.feature_gates) = (Release::of(minor), vec![gates.into()])).await;
        fill(&server, "configmaps/default", large).await;
        tokio::time::pause();
        let watch = with_gzip(&server, &format!("{MAPS}?{STREAM}&timeoutSeconds=1"), "application/json").await;
        tokio::time::resume();
        assert_eq!([with_gzip(&server, MAPS, "application/json").await.0, watch.0], compressed, "{gates}");
        assert!(String::from_utf8(watch.1).unwrap().contains(text), "{gates}");
    }
}

#[tokio::test]
async fn an_unsafe_delete_removes_only_what_cannot_be_read() {
    let forced = json!({"ignoreStoreReadErrorWithClusterBreakingPotential": true});
    for (minor, readable, dry_run) in [(36, "is exclusively used", "together with .dryRun"), (37, "is decodable", "")] {
        let gates = vec!["AllowUnsafeMalformedObjectDeletion=true".into()];
        let server = start(|options| (options.emulated_version, options.feature_gates) = (Release::of(minor), gates)).await;
        server.make(MAPS, json!({"metadata": {"name": "good"}})).await;
        server.store("configmaps/default/bad", "garbage").await;
        for (name, other, refusal) in [
            ("/good", json!({}), readable),
            ("", json!({}), "not allowed with DELETECOLLECTION"),
            ("/bad", json!({"gracePeriodSeconds": 0}), "together with .gracePeriodSeconds"),
            ("/bad", json!({"dryRun": ["All"]}), dry_run),
            ("/bad", json!({}), ""),
            ("/bad", json!({}), "not found"),
        ] {
            admin(&server).check("DELETE", &format!("{MAPS}{name}"), crate::nodes::merged(forced.clone(), other), refusal).await;
        }
        admin(&server).get(&format!("{MAPS}/good")).await;
    }
}

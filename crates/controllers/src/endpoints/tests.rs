//! The controller with caches that hear only what a test tells them.

use base::Tasks;
use client::script::{Script, event, initial_events_end, status};
use client::{Informers, Object};
use serde_json::{Value, json};

use super::*;

fn object(kind: &str, revision: u64) -> Value {
    json!({"kind": kind, "apiVersion": "v1", "metadata": {"name": "web", "namespace": "ns", "uid": kind, "resourceVersion": revision.to_string()}})
}

fn cache<K: Object<DynamicType = ()>>(events: &[String]) -> Informer<K> {
    let script = Script::new([initial_events_end(1) + events.concat().as_str()]);
    Informers::new(script.client(), Tasks::new()).of()
}

/// Two reconciles after these events of the Service; the methods of their requests.
async fn methods(events: &[String], script: &Script) -> Vec<String> {
    let controller = EndpointsController {
        services: cache(events),
        pods: cache(&[]),
        nodes: cache(&[]),
        endpoints: cache(&[]),
        client: script.client(),
        recorder: Recorder::new(Script::new([]).client(), SERVICE_ACCOUNT, ""),
        written: Expectations::default(),
        deleted: Arc::default(),
    };
    controller.watch(&WorkQueue::new());
    tokio::time::sleep(Duration::from_secs(5)).await;
    for _ in 0..2 {
        let key = ObjectKey::new("ns", "web");
        tokio::time::timeout(Duration::from_secs(5), controller.reconcile(&key)).await.expect("no request without an answer").unwrap();
    }
    script.requests().iter().map(|request| request.split(' ').next().unwrap().to_owned()).collect()
}

#[tokio::test(start_paused = true)]
async fn a_cache_without_the_last_write_is_not_believed() {
    let mut service = object("Service", 2);
    service["spec"] = json!({"selector": {"app": "web"}});
    let script = Script::new([object("Endpoints", 3).to_string()]);
    assert_eq!(methods(&[event("ADDED", service)], &script).await, ["POST"]);
}

#[tokio::test(start_paused = true)]
async fn endpoints_written_by_hand_go_with_their_service() {
    let deletion = [event("ADDED", object("Service", 2)), event("DELETED", object("Service", 5))];
    let (older, newer) = (object("Endpoints", 3).to_string(), object("Endpoints", 6).to_string());
    let script = Script::new([older.clone(), status(404, "NotFound").to_string(), older.clone()]);
    script.code(1, 404);
    assert_eq!(methods(&deletion, &script).await, ["GET", "GET", "DELETE"]);
    assert_eq!(methods(&deletion, &Script::new([newer])).await, ["GET"], "made after the deletion");
    let script = Script::new([older, object("Service", 7).to_string()]);
    assert_eq!(methods(&deletion, &script).await, ["GET", "GET"], "the Service is back");
    assert!(methods(&[], &Script::new([])).await.is_empty(), "there never was a Service");
}

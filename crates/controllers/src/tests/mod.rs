//! Tests of the whole controller manager in virtual time. The fake API server records writes but does not apply them, so each test
//! decides what the caches see.

mod gates;
mod heartbeats;
mod scale;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use clap::{Args, FromArgMatches};
use client::script::{event, initial_events_end, status};
use http::{Method, Request, Response};
use kube::client::Body;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::sync::Notify;

use crate::{Clients, ControllerManager, Options};

const PAST: &str = "2020-01-01T00:00:00Z";

#[derive(Default)]
struct Fake {
    /// Undelivered watch events, by resource.
    events: Mutex<HashMap<String, String>>,
    sent: Notify,
    revision: Mutex<u64>,
    /// How far the resource versions of responses are ahead of the first list.
    lead: Mutex<u64>,
    /// Responses to reads, by the last segment of the path.
    reads: Mutex<HashMap<&'static str, Value>>,
    requests: Mutex<Vec<String>>,
}

/// An object in the namespace `n`, with a label of its own and one that all share.
fn object(name: &str, mut fields: Value) -> Value {
    for (field, value) in [("name", json!(name)), ("namespace", json!("n")), ("uid", json!(name)), ("labels", labels(name))] {
        if fields["metadata"][field].is_null() {
            fields["metadata"][field] = value;
        }
    }
    fields
}

fn labels(name: &str) -> Value {
    json!({"group": "load", "name": name})
}

fn owned_by(kind: &str, name: &str) -> Value {
    json!({"labels": labels(name), "ownerReferences": [{"apiVersion": "apps/v1", "kind": kind, "name": name, "uid": name, "controller": true}]})
}

fn workload(name: &str) -> Value {
    let template = json!({"metadata": {"labels": labels(name)}, "spec": {"containers": [{"name": "c"}]}});
    object(name, json!({"spec": {"selector": {"matchLabels": labels(name)}, "template": template}}))
}

fn node(name: &str, ready: &str) -> Value {
    json!({"metadata": {"name": name, "uid": name}, "status": {"conditions": [{"type": "Ready", "status": ready}]}})
}

impl Fake {
    fn start(flags: &str) -> Arc<Self> {
        let fake = Arc::new(Self::default());
        let server = fake.clone();
        let client = client::Client::new(tower::service_fn(move |request| server.clone().respond(request)), "n");
        let flags = ["test", "--leader-elect=false"].into_iter().chain(flags.split_whitespace());
        let options = Options::from_arg_matches(&Options::augment_args(clap::Command::new("test")).get_matches_from(flags)).unwrap();
        tokio::spawn(
            ControllerManager::new(options, Clients::shared(client), "test", &mut Default::default()).unwrap().run(base::Tasks::new()),
        );
        fake
    }

    async fn respond(self: Arc<Self>, request: Request<Body>) -> Result<Response<Body>, tower::BoxError> {
        let (head, body) = request.into_parts();
        let (last, query) = (head.uri.path().rsplit('/').next().unwrap(), head.uri.query().unwrap_or_default());
        let body = body.collect_bytes().await?;
        self.requests.lock().push(format!("{} {} {}", head.method, head.uri, String::from_utf8_lossy(&body)));
        while query.contains("watch=true") {
            let sent = self.sent.notified();
            let end = query.contains("sendInitialEvents").then(|| initial_events_end(1));
            let events: String = self.events.lock().remove(last).into_iter().chain(end).collect();
            if !events.is_empty() {
                return Ok(Response::new(events.into_bytes().into()));
            }
            sent.await;
        }
        let mut response = match head.method {
            Method::GET => self.reads.lock().get(last).cloned().unwrap_or_else(|| status(404, "NotFound")),
            _ => object(last, serde_json::from_slice(&body)?),
        };
        response["metadata"]["resourceVersion"] = (1 + *self.lead.lock()).to_string().into();
        Ok(Response::builder().status(response["code"].as_u64().unwrap_or(200) as u16).body(response.to_string().into_bytes().into())?)
    }

    fn send(&self, kind: &str, resource: &str, mut object: Value) {
        let mut revision = self.revision.lock();
        *revision += 1;
        object["metadata"]["resourceVersion"] = revision.to_string().into();
        self.events.lock().entry(resource.into()).or_default().push_str(&event(kind, object));
        self.sent.notify_waiters();
    }

    fn put(&self, resource: &str, object: Value) {
        self.send("ADDED", resource, object);
    }

    /// Lets time pass, and returns the requests since the last call, one per line.
    async fn run(&self, seconds: u64) -> String {
        tokio::time::sleep(Duration::from_secs(seconds)).await;
        std::mem::take(&mut *self.requests.lock()).join("\n")
    }
}

//! Latencies as an ordinary user and a node see them, both subject to priority and fairness.

use std::cell::Cell;
use std::time::Duration;

use anyhow::Result;
use serde::Deserialize;
use serde_json::{Value, json};
use testkit::wait;

use super::workload::IMAGE;
use crate::api::client::{Client, JSON, MERGE, Request};

pub const MAPS: &str = "/api/v1/namespaces/default/configmaps";
const PODS: &str = "/api/v1/namespaces/default/pods";
const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases";
pub const AS_USER: &str = "impersonate-user";

/// With upstream's objective for the 99th percentile in seconds (kubernetes/community, sig-scalability/slos).
pub const PROBES: [(&str, f64); 4] = [("get", 1.0), ("write", 1.0), ("Lease", 1.0), ("pod start", 5.0)];

/// Seconds, in the order of `PROBES`. A failure counts as infinite.
pub type Latencies = [Vec<f64>; PROBES.len()];

pub fn p99(samples: &mut [f64]) -> Option<f64> {
    samples.sort_by(f64::total_cmp);
    samples.get((samples.len() * 99).div_ceil(100).checked_sub(1)?).copied()
}

pub async fn create(client: &Client, path: &str, object: &Value) -> Result<()> {
    client.drain(&Request::post(path, JSON, object.to_string())).await.map(drop)
}

pub async fn prepare(client: &Client) -> Result<()> {
    let (metadata, subjects) = (json!({"name": "probe"}), ["probe", "flood"].map(|name| json!({"kind": "User", "name": name})));
    let binding = json!({"metadata": metadata, "roleRef": {"kind": "ClusterRole", "name": "cluster-admin"}, "subjects": subjects});
    create(client, "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings", &binding).await?;
    crate::api::servers::until(async || client.json("/api/v1/namespaces/default/serviceaccounts/default").await).await?;
    create(client, MAPS, &json!({"metadata": metadata})).await?;
    create(client, LEASES, &json!({"metadata": metadata})).await
}

#[derive(Deserialize)]
struct Event {
    object: Object,
}

#[derive(Deserialize)]
pub struct Object {
    pub metadata: Metadata,
    #[serde(default)]
    pub status: Value,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Metadata {
    pub generation: u64,
    pub creation_timestamp: Option<String>,
    pub r#continue: String,
}

impl Object {
    pub fn ready_condition(&self) -> &Value {
        self.status["conditions"].as_array().into_iter().flatten().find(|condition| condition["type"] == "Ready").unwrap_or(&Value::Null)
    }
}

/// Watches one object, from the cache.
pub async fn wait_for(client: &Client, collection: &str, name: &str, test: impl Fn(&Object) -> bool) -> Result<()> {
    let request = Request::get(format!("{collection}?watch=true&resourceVersion=0&fieldSelector=metadata.name%3D{name}"), JSON);
    while !client.open(&request).await?.until(|event: Event| test(&event.object)).await? {}
    Ok(())
}

/// Includes the pod's deletion, which is one request.
async fn start_pod(client: &Client) -> Result<()> {
    let name = format!("probe-{}", rand::random::<u64>());
    create(client, PODS, &json!({"metadata": {"name": name}, "spec": {"containers": [{"name": "main", "image": IMAGE}]}})).await?;
    wait_for(client, PODS, &name, |pod| pod.ready_condition()["status"] == "True").await?;
    client.drain(&Request::delete(format!("{PODS}/{name}"))).await.map(drop)
}

async fn sample(is_done: impl Fn() -> bool, pause: Duration, probe: impl AsyncFn() -> Result<()>) -> Vec<f64> {
    let mut samples = Vec::new();
    while !is_done() {
        let started = wait::now();
        let result = tokio::time::timeout(Duration::from_secs(120), probe()).await.unwrap_or_else(|elapsed| Err(elapsed.into()));
        samples.push(
            result.inspect_err(|error| eprintln!("a probe failed: {error:#}")).map_or(f64::INFINITY, |()| started.elapsed().as_secs_f64()),
        );
        tokio::time::sleep(pause).await;
    }
    samples
}

/// Probes until `is_done`, and then waits for those under way.
pub async fn run(client: &Client, starts_pods: bool, is_done: &Cell<bool>) -> Latencies {
    let change = |path: &str| {
        Request::patch(format!("{path}/probe"), MERGE, &json!({"metadata": {"annotations": {"at": rand::random::<u64>().to_string()}}}))
    };
    let requests = async |request: &dyn Fn() -> Request| {
        sample(|| is_done.get(), Duration::from_millis(250), async || client.drain(&request()).await.map(drop)).await
    };
    let get = || Request::get(format!("{MAPS}/probe"), JSON).with(AS_USER, "probe");
    let write = || change(MAPS).with(AS_USER, "probe");
    let renew = || change(LEASES).with(AS_USER, "system:node:probe").with("impersonate-group", "system:nodes");
    let pods = sample(|| is_done.get() || !starts_pods, Duration::from_secs(1), async || start_pod(client).await);
    tokio::join!(requests(&get), requests(&write), requests(&renew), pods).into()
}

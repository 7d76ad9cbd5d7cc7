//! Converts a standalone datastore into the first etcd member when a second control plane asks to join. The daemon restarts once; pods keep running.

use std::time::Duration;

use anyhow::Result;
use api::core::v1::ConfigMap;
use base::Tasks;
use client::{Api, Client, Informer, Selection};
use kube::api::{Patch, PatchParams};
use node_state::Installation;
use node_state::identity::Datastore;
use serde_json::json;
use steps::etcd_config;
use steps::ha_request::{PROBLEM, REQUEST, check};
use store::Engine;

/// Keeps a conversion that fails from restarting the daemon in a loop.
const RETRY_DELAY: Duration = Duration::from_secs(600);

/// Resolves when a conversion is requested and possible.
pub async fn requested(client: &Client, node: &Installation, tasks: &Tasks) {
    if node.layout.etcd().exists() {
        tokio::time::sleep(RETRY_DELAY).await;
    }
    let maps = Api::<ConfigMap>::namespaced(client.clone(), "kube-system");
    let requests = Informer::start(&maps, Selection::new(format!("metadata.name={REQUEST}"), ""), tasks);
    let received = std::sync::Arc::new(tokio::sync::Notify::new());
    let notify = received.clone();
    requests.on_change(move |delta| {
        if delta.current().is_some_and(|map| !map.data.as_ref().is_some_and(|data| data.contains_key(PROBLEM))) {
            notify.notify_one();
        }
    });
    loop {
        received.notified().await;
        let Err(problem) = check(node) else { return };
        tracing::error!(%problem, "another control plane cannot join");
        let patch = json!({ "data": { PROBLEM: problem.to_string() } });
        if let Err(error) = maps.patch(REQUEST, &PatchParams::default(), &Patch::Merge(&patch)).await {
            tracing::warn!(%error, "cannot report the problem to the joining control plane");
        }
    }
}

/// Copies the datastore, which must have no writers left. The plan of the next start switches to the copy if it is complete.
pub async fn convert(engine: &Engine, node: &mut Installation) -> Result<()> {
    node.identity.datastore = Datastore::Converting;
    node.identity.write(&node.layout)?;
    let (reader, options) = (engine.snapshot().await?, etcd_config::etcd_options(node)?);
    Ok(tokio::task::spawn_blocking(move || etcd::snapshot::adopt(reader, &options)).await??)
}

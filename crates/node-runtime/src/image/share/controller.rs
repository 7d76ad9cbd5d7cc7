//! Runs on each control plane: sends shared images to nodes that were offline during `image load`, or joined later.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use api::core::v1::{ConfigMap, Node};
use client::{Client, Informer, ResourceExt};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::time::Instant;

use super::sender::is_ready;
use super::{Entry, SendError, Sender, catalog};
use crate::image::Store;

const TICK: Duration = Duration::from_secs(3);
/// The longest time until a node is checked again: it may have lost its images, or been upgraded.
const RESYNC: Duration = Duration::from_secs(300);

#[derive(Default)]
struct Progress {
    is_running: bool,
    failures: u32,
    /// The catalog's resourceVersion at the last attempt.
    version: Option<String>,
    next: Option<Instant>,
}

/// `nodes`: the process's cache of all nodes, if it has one; otherwise one is started when the first image is shared.
pub async fn run(client: Client, mut nodes: Option<Informer<Node>>, socket: PathBuf, tasks: base::Tasks) {
    let informers = client::Informers::new(client.clone(), tasks);
    let maps = informers.selected::<ConfigMap>(&format!("metadata.namespace={},metadata.name={}", catalog::NAMESPACE, catalog::NAME), "");
    let mut progress: HashMap<String, Progress> = HashMap::new();
    let mut running = FuturesUnordered::new();
    loop {
        if let Some(map) = maps.get(Some(catalog::NAMESPACE), catalog::NAME) {
            let nodes = nodes.get_or_insert_with(|| informers.of());
            // Nodes that are not Ready are forgotten, and so checked as soon as they return.
            progress.retain(|name, state| state.is_running || nodes.get(None, name).is_some_and(|node| is_ready(&node)));
            for node in nodes.list().into_iter().filter(|node| is_ready(node)) {
                let state = progress.entry(node.name_any()).or_default();
                let is_due = state.version != map.metadata.resource_version || state.next <= Some(base::clock::monotonic());
                if is_due && !state.is_running && running.len() < Sender::PARALLELISM {
                    (state.is_running, state.version) = (true, map.resource_version());
                    running.push(update(&client, &socket, node, catalog::entries(&map)));
                }
            }
        }
        tokio::select! {
            Some((node, succeeded)) = running.next() => {
                let state = progress.entry(node).or_default();
                state.failures = if succeeded { 0 } else { (state.failures + 1).min(8) };
                let delay = if succeeded { RESYNC } else { (Duration::from_secs(2) * (1 << state.failures)).min(RESYNC) };
                (state.is_running, state.next) = (false, Some(base::clock::monotonic() + delay));
            }
            () = tokio::time::sleep(TICK) => {}
        }
    }
}

async fn update(client: &Client, socket: &Path, node: Arc<Node>, entries: Vec<Entry>) -> (String, bool) {
    let result = match Store::connect(socket).await {
        Ok(store) => Sender { client: client.clone(), store }.update(&node, &entries).await,
        Err(error) => Err(SendError::Transport(error.into())),
    };
    let node = node.name_any();
    match &result {
        Ok(()) => {}
        Err(error @ SendError::Unsupported) => tracing::debug!(node, %error, "skipping shared images"),
        Err(error) => tracing::warn!(node, %error, "failed to send shared images; retrying"),
    }
    (node, result.is_ok())
}

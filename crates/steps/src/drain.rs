//! Moves a node's pods elsewhere, and deletes its Node.

use std::time::Duration;

use anyhow::{Context, Result};
use api::core::v1::{Node, Pod};
use client::{Api, Client, ResourceExt};
use kube::api::{DeleteParams, EvictParams, ListParams, Patch, PatchParams};
use serde_json::json;

const LOOK_AGAIN: Duration = Duration::from_millis(200);

/// Sends the node's pods away as `kubectl drain` does; returns how many are left at the end of the time.
pub async fn evict_pods(client: &Client, name: &str, limit: Duration) -> Result<usize> {
    let cordon = json!({ "spec": { "unschedulable": true } });
    Api::<Node>::all(client.clone())
        .patch(name, &PatchParams::default(), &Patch::Strategic(&cordon))
        .await
        .context("cordoning the node")?;
    let started = base::clock::monotonic();
    loop {
        let mine = ListParams::default().fields(&format!("spec.nodeName={name}"));
        let pods = Api::<Pod>::all(client.clone()).list(&mine).await.context("listing the node's pods")?;
        let left: Vec<&Pod> = pods.iter().filter(|pod| moves(pod)).collect();
        if left.is_empty() || started.elapsed() > limit {
            return Ok(left.len());
        }
        for pod in left.into_iter().filter(|pod| pod.metadata.deletion_timestamp.is_none()) {
            let api = Api::<Pod>::namespaced(client.clone(), pod.metadata.namespace.as_deref().unwrap_or_default());
            match api.evict(&pod.name_any(), &EvictParams::default()).await {
                // 429: a disruption budget wants it to wait.
                Err(kube::Error::Api(status)) if status.code == 429 || status.is_not_found() => {}
                evicted => evicted.with_context(|| format!("evicting the pod {}", pod.name_any()))?,
            }
        }
        tokio::time::sleep(LOOK_AGAIN).await;
    }
}

/// A DaemonSet's pod would come back, a static one is nobody's but the kubelet's, a finished one is nowhere.
fn moves(pod: &Pod) -> bool {
    let is_daemon = pod.metadata.owner_references.iter().flatten().any(|owner| owner.kind == "DaemonSet" && owner.controller == Some(true));
    let is_static = pod.metadata.annotations.as_ref().is_some_and(|notes| notes.contains_key("kubernetes.io/config.mirror"));
    let phase = pod.status.as_ref().and_then(|status| status.phase.as_deref());
    !is_daemon && !is_static && !matches!(phase, Some("Succeeded" | "Failed"))
}

pub async fn delete_node(client: &Client, name: &str) -> Result<()> {
    match Api::<Node>::all(client.clone()).delete(name, &DeleteParams::default()).await {
        Err(kube::Error::Api(status)) if status.is_not_found() => Ok(()),
        removed => removed.map_err(Into::into),
    }
}

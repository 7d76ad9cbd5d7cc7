//! The API writes that move a failed node's pods. Each is safe to repeat, to race with another control plane, and to arrive late.

use api::core::v1::{Node, Pod, Taint};
use api::meta::v1::Time;
use client::api::found;
use client::{Api, Client, ResourceExt};
use futures::{FutureExt, StreamExt};
use kube::api::{DeleteParams, ListParams, Patch, PatchParams, Preconditions};
use serde_json::json;

use super::pods::{self, OUT_OF_SERVICE};
use super::{Error, record, request};

/// Distinguishes our taint from an administrator's.
const TAINT_VALUE: &str = "oxikube-fenced";
const CONCURRENCY: usize = 16;

fn taints(node: &Node) -> &[Taint] {
    node.spec.as_ref().and_then(|spec| spec.taints.as_deref()).unwrap_or_default()
}

fn is_ours(taint: &Taint) -> bool {
    taint.key == OUT_OF_SERVICE && taint.value.as_deref() == Some(TAINT_VALUE)
}

pub fn is_tainted(node: &Node) -> bool {
    taints(node).iter().any(is_ours)
}

pub async fn pods_on(client: &Client, node: &str) -> Result<Vec<Pod>, Error> {
    Ok(request(Api::<Pod>::all(client.clone()).list(&ListParams::default().fields(&format!("spec.nodeName={node}")))).await?.items)
}

async fn is_fenced(client: &Client, name: &str) -> Result<bool, Error> {
    Ok(request(record::leases(client).get_opt(name)).await?.is_some_and(|lease| record::is_fenced(&lease)))
}

/// Makes the taint agree with the Lease. Returns whether the node is fenced.
pub async fn sync_taint(client: &Client, name: &str) -> Result<bool, Error> {
    let nodes = Api::<Node>::all(client.clone());
    let Some(node) = request(nodes.get_opt(name)).await? else { return Ok(false) };
    let (is_fenced, mut wanted) = (is_fenced(client, name).await?, taints(&node).to_vec());
    wanted.retain(|taint| is_fenced || !is_ours(taint));
    if is_fenced && wanted.iter().all(|taint| taint.key != OUT_OF_SERVICE) {
        // NoExecute would override the pods' own tolerations of an unreachable node.
        wanted.push(Taint { key: OUT_OF_SERVICE.into(), value: Some(TAINT_VALUE.into()), effect: "NoSchedule".into(), time_added: None });
    }
    if wanted != taints(&node) {
        let patch = json!({"metadata": {"resourceVersion": node.metadata.resource_version}, "spec": {"taints": wanted}});
        request(nodes.patch_briefly(name, &PatchParams::default(), &Patch::Merge(patch))).await?;
    }
    Ok(is_fenced)
}

pub async fn evict_fenced(client: &Client, name: &str) -> Result<(), Error> {
    if !sync_taint(client, name).await? {
        return Ok(());
    }
    mark_unknown(client, name, "The node has fenced itself.").await?;
    let evicted = delete(client, pods_on(client, name).await?.into_iter().filter(pods::may_evict).collect(), None).await;
    let mut terminating = pods_on(client, name).await?;
    terminating.retain(|pod| pod.metadata.deletion_timestamp.is_some() && pods::is_stateful(pod));
    // In this order: a node that returns after the check finds these pods terminating, and kills them instead of resuming them.
    if is_fenced(client, name).await? {
        delete(client, terminating, Some(0)).await?;
    }
    evicted
}

pub async fn evict_unfenced(client: &Client, name: &str, reason: &str) -> Result<(), Error> {
    mark_unknown(client, name, &format!("The node is not fenced, because {reason:.200}.")).await?;
    let mut stateless = pods_on(client, name).await?;
    stateless.retain(|pod| pods::may_evict(pod) && !pods::is_stateful(pod));
    delete(client, stateless, None).await
}

/// The node lifecycle controller then taints the node and marks its pods, without waiting for its grace period.
async fn mark_unknown(client: &Client, name: &str, detail: &str) -> Result<(), Error> {
    let (nodes, message) = (Api::<Node>::all(client.clone()), format!("Kubelet stopped posting node status. {detail}"));
    let node = request(nodes.get(name)).await?;
    let ready = node.status.iter().flat_map(|status| status.conditions.iter().flatten()).find(|condition| condition.type_ == "Ready");
    if ready.is_some_and(|ready| ready.message.as_ref() == Some(&message)) {
        return Ok(());
    }
    tracing::warn!(node = name, "the node has failed. {detail}");
    let since = ready.filter(|ready| ready.status == "Unknown").and_then(|ready| ready.last_transition_time.clone());
    let condition = json!({"type": "Ready", "status": "Unknown", "reason": "NodeStatusUnknown", "message": message,
        "lastTransitionTime": since.unwrap_or_else(|| Time(base::clock::now()))});
    let patch = Patch::Strategic(json!({"status": {"conditions": [condition]}}));
    request(nodes.patch_status_briefly(name, &PatchParams::default(), &patch)).await.map(drop)
}

/// A pod that cannot be deleted does not hold up the others.
async fn delete(client: &Client, pods: Vec<Pod>, grace_period_seconds: Option<u32>) -> Result<(), Error> {
    let deletions: Vec<_> = pods.into_iter().map(|pod| delete_one(client.clone(), pod, grace_period_seconds).boxed()).collect();
    futures::stream::iter(deletions).buffer_unordered(CONCURRENCY).collect::<Vec<_>>().await.into_iter().collect()
}

async fn delete_one(client: Client, pod: Pod, grace_period_seconds: Option<u32>) -> Result<(), Error> {
    let (api, name) = (Api::<Pod>::namespaced(client, &pod.namespace().unwrap_or_default()), pod.name_any());
    if pod.metadata.deletion_timestamp.is_none() {
        let condition = json!({"type": "DisruptionTarget", "status": "True", "reason": "DeletionByFastFailover",
            "message": "Fast failover: the node has failed", "lastTransitionTime": Time(base::clock::now())});
        let patch = Patch::Strategic(json!({"metadata": {"uid": pod.uid()}, "status": {"conditions": [condition]}}));
        request(api.patch_status_briefly(&name, &PatchParams::default(), &patch).map(found)).await?;
    }
    let only_this = Preconditions { uid: pod.uid(), resource_version: None };
    let params = DeleteParams { grace_period_seconds, ..DeleteParams::default() }.preconditions(only_this);
    request(api.delete(&name, &params).map(found)).await.map(drop)
}

//! `oxikube leave`: takes this machine out of the cluster that it joined. Its pods move first; afterwards neither the cluster nor the host knows of the other.

use std::time::Duration;

use anyhow::{Context, Result, bail};
use api::core::v1::{Node, Pod};
use client::{Api, Client, ResourceExt};
use kube::api::{DeleteParams, EvictParams, ListParams, Patch, PatchParams};
use node_state::{Installation, Layout, servers};
use serde_json::json;
use steps::join::control_plane;
use steps::stop_pods::{PodShutdown, StopMode};
use steps::unit::{self, STOP_TIMEOUT};
use steps::{preflight, probe, say};

use crate::down;

const LOOK_AGAIN: Duration = Duration::from_millis(200);

pub async fn run(layout: &Layout, mode: StopMode) -> Result<()> {
    preflight::as_root("leave")?;
    let node = Installation::require(layout)?;
    if node_state::epoch::is_displaced(&node) && node.identity.joined.is_some() {
        say!("node {}: this host is a clone or was superseded, so the cluster is left unchanged", node.name());
        return down::run(&node.layout, true, mode).await;
    }
    if node.is_control_plane() && !node.is_etcd_member() {
        bail!("this is the cluster's only control plane. To stop the cluster: oxikube down");
    }
    let (layout, endpoint, name) = (node.layout.clone(), node.endpoint()?, node.name().to_owned());
    let mut cluster = probe::connect(&node.kubeconfig()).await;
    // Pods end in good order only while the node's process is there to do it.
    if let StopMode::Graceful(timeout) = mode
        && let (Ok(client), Some(_)) = (&cluster, kubeadm::daemon::running(&layout.pid_file(), "oxikube"))
    {
        match drain(client, &name, timeout).await {
            Ok(0) => say!("pods: all evicted"),
            Ok(left) => say!("pods: {left} did not terminate within {} s; stopping them now", timeout.as_secs()),
            Err(error) => say!("pods: they cannot be moved: {error:#}"),
        }
    }
    if node.is_control_plane() {
        let servers = servers::recall(&layout, &endpoint);
        control_plane::leave(&node, &servers).await.context("cannot remove the control plane")?;
        say!("control plane: removed; the others keep running");
        let address = node.address()?;
        let own = std::net::SocketAddr::new(address, node.config.apiserver_bind_port).to_string();
        let others: Vec<String> = servers.into_iter().filter(|server| *server != own).collect();
        client::servers::know(&endpoint, &others);
        cluster = control_plane::admin(&layout, &endpoint).await;
    }
    let shutdown = PodShutdown::new(&node.runtime_socket(), &layout.kubelet(), mode);
    shutdown.before(unit::stop(&layout, STOP_TIMEOUT)).await?;
    // Before the Node is deleted, which lets a StatefulSet start the same pod elsewhere.
    shutdown.stop_remaining().await;
    let removed = match cluster {
        Ok(client) => remove(&client, &name).await,
        Err(error) => Err(error),
    };
    if let Err(error) = &removed {
        say!("node {name}: the cluster at {endpoint} still lists it ({error:#}). On a control plane: kubectl delete node {name}");
    } else {
        say!("node {name}: removed from the cluster at {endpoint}");
    }
    down::run(&layout, true, mode).await
}

/// Sends the node's pods away as `kubectl drain` does; returns how many are left at the end of the time.
async fn drain(client: &Client, name: &str, limit: Duration) -> Result<usize> {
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

async fn remove(client: &Client, name: &str) -> Result<()> {
    match Api::<Node>::all(client.clone()).delete(name, &DeleteParams::default()).await {
        Err(kube::Error::Api(status)) if status.is_not_found() => Ok(()),
        removed => removed.map_err(Into::into),
    }
}

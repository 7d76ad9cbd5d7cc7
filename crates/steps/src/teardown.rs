//! Stops a node and its pods, and undoes its changes to the host. Deletes no data.

use std::path::Path;

use anyhow::{Context, Result};
use node_runtime::containerd;
use node_runtime::runtime::Runtime;
use node_state::{Installation, Layout};

use crate::stop_pods::{PodShutdown, StopMode};
use crate::unit::{self, STOP_TIMEOUT};
use crate::{cleanup, external_cni, external_runtime, shortcut, standard_paths};

/// `node` is `None` if its first start failed early, or its data directory is gone.
pub async fn stop_node(layout: &Layout, node: Option<&Installation>, mode: StopMode) -> Result<()> {
    if node.is_some_and(Installation::is_witness) {
        step("cluster process", unit::stop(layout, STOP_TIMEOUT).await?);
        return unit::remove(layout);
    }
    let socket = node.map_or_else(|| layout.containerd_socket(), Installation::runtime_socket);
    let shutdown = PodShutdown::new(&socket, &layout.kubelet(), mode);
    step("cluster process", shutdown.before(unit::stop(layout, STOP_TIMEOUT)).await?);
    unit::remove(layout)?;
    if layout.fencing_marker().exists() {
        // They may have been replaced, so they must not run even for their grace period.
        let freezer = failover::fencing::Freezer::new(&layout.cgroup_root(), layout.kubelet());
        freezer.release(&Default::default()).context("killing the pods that fencing has suspended")?;
    }
    let own_runtime = node.is_none_or(Installation::has_managed_runtime);
    standard_paths::bypass_cni_addons(layout).await;
    end_pods(layout, node, own_runtime, &shutdown).await?;
    standard_paths::withdraw(layout)?;
    if own_runtime {
        step("containerd", containerd::take_down(layout).await?);
    }
    external_runtime::leave(layout, &std::env::current_exe().context("locating the oxikube binary")?).await?;
    let other = crate::neighbors::other_node(layout);
    if let Some(other) = &other {
        say!("network: left as it is, because the node in {} uses it", other.display());
    } else {
        if own_runtime && node.is_some_and(|node| node.config.has_external_cni()) {
            external_cni::take_plugins_back()?;
        }
        kubelet::remove_logind_override().context("removing the kubelet's logind drop-in")?;
        shortcut::withdraw(layout).context("removing the kubectl symlink")?;
    }
    cleanup::host(layout, other.is_none())?;
    layout.unlead_to_kubelet().context("removing the /var/lib/kubelet symlink")
}

async fn end_pods(layout: &Layout, node: Option<&Installation>, own_runtime: bool, shutdown: &PodShutdown) -> Result<()> {
    let socket = node.map_or_else(|| layout.containerd_socket(), Installation::runtime_socket);
    if own_runtime && !containerd::answers(&socket) && containerd::was_left(layout) {
        // A containerd that crashed leaves shims and namespaces behind; only it can take them away.
        let network = node.map_or_else(|| layout.network_folders(), Installation::network_folders);
        containerd::ensure_for_teardown(layout, &network).await.context("starting containerd to remove what it left")?;
    }
    if !containerd::answers(&socket) {
        if !own_runtime {
            say!("pods: not removed, because the container runtime at {} does not respond. Start it, then: oxikube down", socket.display());
        }
        return Ok(());
    }
    shutdown.stop_remaining().await;
    let mut removed = remove_pods(layout, &socket, own_runtime).await;
    if let (Err(error), true) = (&removed, own_runtime && node.is_some_and(|node| node.config.has_external_cni())) {
        say!("pods: the CNI plugins fail without the cluster ({error:#}), so the pods are stopped without them");
        containerd::stop(layout).await?;
        containerd::ensure_for_teardown(layout, &external_cni::mute(layout)?).await?;
        removed = remove_pods(layout, &socket, own_runtime).await;
    }
    removed.context("removing the pods from the container runtime")
}

async fn remove_pods(layout: &Layout, socket: &Path, own_runtime: bool) -> Result<()> {
    let (removed, left) = Runtime::connect(socket).await?.remove_pods(&layout.kubelet(), own_runtime).await?;
    let others = if left > 0 { format!(", {left} of others stay") } else { String::new() };
    say!("pods: {removed} removed{others}");
    Ok(())
}

fn step(what: &str, stopped: bool) {
    say!("{what}: {}", if stopped { "stopped" } else { "was not running" });
}

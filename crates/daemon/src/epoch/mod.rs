//! Keeps a cluster from existing twice, and a node from running on two hosts.

pub mod claim;
pub mod control_plane;
mod copy;
mod gate;
pub mod worker;

use std::time::Duration;

use node_state::Installation;
use node_state::epoch::{Fence, Record};
use steps::stop_pods::{PodShutdown, StopMode};

use crate::supervisor::{Exit, Supervisor};

const COMPONENT: &str = "epoch";
const POD_TIMEOUT: Duration = Duration::from_secs(30);

/// Stops the daemon, also if the reason cannot be stored.
async fn fence(node: &Installation, supervisor: &Supervisor, fence: Fence) {
    record(node, |record| record.fence = Some(fence.clone()));
    supervisor.exit(Exit::Fatal(fence.to_string()));
    std::future::pending().await
}

/// A full disk must not stop the node.
fn record(node: &Installation, change: impl FnOnce(&mut Record)) {
    if let Err(error) = Record::update(node, change) {
        tracing::warn!("cannot record the cluster's epoch: {error:#}");
    }
}

/// The cluster runs a fenced node's pods elsewhere, so a StatefulSet would have two writers. Runs after the kubelet has stopped.
pub async fn stop_pods_if_fenced(node: &Installation) {
    if Record::read(node).is_ok_and(|record| record.fence.is_some()) {
        PodShutdown::new(&node.runtime_socket(), &node.layout.kubelet(), StopMode::Graceful(POD_TIMEOUT)).stop_remaining().await;
    }
}

/// False for a restored cluster that has not replaced its original.
pub fn is_active(node: &Installation) -> bool {
    steps::epoch::last_known(node).state == node_state::epoch::State::Active
}

pub fn restart_when_active(node: &Installation, supervisor: &Supervisor) {
    let (node, handle) = (node.clone(), supervisor.clone());
    supervisor.keep("take-over", move || {
        let (node, supervisor) = (node.clone(), handle.clone());
        async move {
            loop {
                tokio::time::sleep(Duration::from_secs(2)).await;
                if is_active(&node) {
                    supervisor.exit(Exit::Restart("the cluster has taken over from its original".into()));
                }
            }
        }
    });
}

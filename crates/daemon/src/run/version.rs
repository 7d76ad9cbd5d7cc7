//! A node's side of a change of the cluster's Kubernetes version.

use std::sync::Arc;

use anyhow::Result;
use api::release::{Release, UnknownRelease};
use client::Client;
use node_state::Installation;
use node_state::report::Check;
use steps::cluster_version::{self, Versions};
use store::Kv;

use crate::supervisor::{Exit, Supervisor};

const COMPONENT: &str = "cluster-version";

/// A control plane acts only when the command asks it to, so that they restart one at a time.
pub fn follow(node: Arc<Installation>, kv: Arc<dyn Kv>, admin: Client, supervisor: &Supervisor) {
    let handle = supervisor.clone();
    supervisor.keep(COMPONENT, move || {
        let (node, kv, admin, supervisor) = (node.clone(), kv.clone(), admin.clone(), handle.clone());
        async move {
            loop {
                supervisor.refresh().notified().await;
                if let Err(error) = refresh(&node, &*kv, &admin, &supervisor).await {
                    tracing::warn!("cannot follow the cluster's Kubernetes version: {error:#}");
                }
            }
        }
    });
}

async fn refresh(node: &Installation, kv: &dyn Kv, admin: &Client, supervisor: &Supervisor) -> Result<()> {
    let (versions, _) = Versions::read(kv, node).await?;
    if versions.control_planes != node.release() {
        supervisor.exit(Exit::Restart(format!("the cluster's Kubernetes version is now {}", versions.control_planes)));
    } else if !node.is_witness() {
        anyhow::ensure!(supervisor.report().borrow().pending.is_empty(), "this node would publish outdated cluster-wide settings");
        steps::objects::apply(admin, crate::joining::settings(&node.with_release(versions.workers))?).await?;
    }
    Ok(())
}

/// A worker that was skipped may be unable to run the cluster's version. It then keeps its own, rather than fail to start.
pub fn for_worker(node: &Installation, cluster: Result<Release, UnknownRelease>, supervisor: &Supervisor) -> Release {
    let check = |release| if release == node.release() { Ok(release) } else { cluster_version::check(node, release).map(|()| release) };
    let adopted = cluster.map_err(anyhow::Error::from).and_then(check);
    let warning = adopted.as_ref().err().map(|error| Check::warning(COMPONENT, format!("staying at {}: {error:#}", node.release())));
    supervisor.publish(COMPONENT, warning.into_iter().collect());
    adopted.unwrap_or(node.release())
}

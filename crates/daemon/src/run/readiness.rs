//! Decides when a starting node is ready, by probing it as a client would.

use std::time::Duration;

use anyhow::{Result, bail};
use client::Client;
use node_state::report::{Readiness, Stage};
use node_state::{Installation, layout};
use steps::labels;
use steps::probe::{self, stages};

use crate::supervisor::Supervisor;

/// `since`: when the daemon started. An older Ready condition is left from the previous run.
pub async fn wait(node: &Installation, client: &Client, supervisor: &Supervisor, since: jiff::Timestamp) -> Result<()> {
    let previous = node.last_good()?.map(|sources| sources.config()).transpose()?;
    let check = async |stage| {
        if let Some(problem) = supervisor.report().borrow().components.iter().find_map(|component| component.problem()) {
            bail!(problem);
        }
        match stage {
            Stage::ApiServer => {
                probe::readyz(&probe::connect(&node.kubeconfig()).await?).await?;
                labels::apply(client, node, previous.as_ref()).await?;
                steps::secrets_encryption::announce(client, node).await
            }
            Stage::NodeReady => probe::node_ready(client, node.name(), since).await,
            // The node must start even if the user's own DNS is broken.
            Stage::Dns if crate::cluster_dns::objects::is_replaced(client, node).await? => Ok(()),
            Stage::Dns => probe::dns(client, &node.config.service_dns_domain).await,
        }
    };
    let started = base::clock::monotonic();
    for stage in stages(node) {
        while let Err(reason) = check(stage).await {
            supervisor.waiting(stage, probe::explain(&reason));
            tokio::time::sleep((started.elapsed() / 20).clamp(Duration::from_millis(10), Duration::from_secs(2))).await;
        }
    }
    serving_certificate(node).await;
    declare(node, supervisor)
}

pub(super) fn declare(node: &Installation, supervisor: &Supervisor) -> Result<()> {
    layout::write_json(&node.layout.good_settings_file(), &node.sources)?;
    supervisor.update(|report| report.readiness = Readiness::Ready);
    tracing::info!("the node is ready");
    Ok(())
}

/// `exec` and `logs` need it. The wait is bounded, because the operator may approve such certificates by hand.
async fn serving_certificate(node: &Installation) {
    use steps::join::certificates::{Purpose, is_valid};
    let issued = async {
        while !node.is_control_plane() && !is_valid(node, Purpose::Server) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    if tokio::time::timeout(Duration::from_secs(15), issued).await.is_err() {
        let text =
            "The kubelet has no serving certificate from the cluster yet, so `kubectl exec` and `logs` may fail. See: kubectl get csr";
        node_state::notes::tell(&node.layout, text);
    }
}

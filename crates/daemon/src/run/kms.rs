//! Starts an API server whose KMS plugin may be a static pod: the API server waits for the plugin, and the plugin for a kubelet.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use apiserver::ApiServer;
use base::Tasks;
use node_state::Installation;
use node_state::report::{Stage, State};

use super::node::Agents;
use crate::access::Access;
use crate::supervisor::Supervisor;

/// A plugin that is already running responds within this time.
const HEAD_START: Duration = Duration::from_secs(1);
const STOP_TIMEOUT: Duration = Duration::from_secs(4);

/// While the server waits, a temporary kubelet runs the static pods. The supervised kubelet adopts them later, so the start order stays the usual one.
pub async fn serve(server: &ApiServer, tasks: &Tasks, node: &Installation, supervisor: &Supervisor) -> Result<()> {
    if !server.needs_kms_plugin() {
        return Ok(server.serve(tasks).await.map(drop)?);
    }
    let kubelet = Tasks::new();
    let guard = kubelet.token().drop_guard();
    let served = tokio::select! {
        served = server.serve(tasks) => served.map(drop).map_err(Into::into),
        Err(error) = run_static_pods(server, &kubelet, node, supervisor) => Err(error),
    };
    drop(guard);
    if tokio::time::timeout(STOP_TIMEOUT, kubelet.join()).await.is_err() {
        tracing::warn!("the temporary kubelet did not stop in time");
    }
    served
}

async fn run_static_pods(server: &ApiServer, tasks: &Tasks, node: &Installation, supervisor: &Supervisor) -> Result<Infallible> {
    tokio::time::sleep(HEAD_START).await;
    if node.has_managed_runtime() {
        let mut report = supervisor.report();
        report.wait_for(|report| report.components.iter().any(|part| part.name == "containerd" && part.state == State::Running)).await?;
    }
    supervisor.waiting(Stage::ApiServer, "the KMS plugin does not respond (as a static pod it needs hostNetwork: true)");
    let agents = Agents::new(Arc::new(node.clone()), Access::InProcess(server.clone()), None)?;
    agents.kubelet(tasks.clone(), None).await.context("starting the kubelet for static pods")?;
    tasks.failed().await;
    bail!("the kubelet failed: {}", tasks.failure())
}

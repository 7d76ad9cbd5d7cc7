//! The burstable tier weighs as much as its pods ask for together, so that under load each gets what it asked for beside the guaranteed ones
//! (pkg/kubelet/cm/qos_container_manager_linux.go).

use std::sync::Arc;
use std::time::Duration;

use api::core::v1::Pod;
use host::cgroups::Limits;

use super::Cgroups;
use crate::context::Context;
use crate::pod::resources::{cpu_shares, pod_request_milli, qos};
use crate::pods::Workers;

/// Upstream's periodicQOSCgroupUpdateInterval: brings back a weight that somebody else changed.
const PERIOD: Duration = Duration::from_secs(60);

/// Keeps the weight as pods come, go and change their size.
pub async fn run(context: Arc<Context>, workers: Workers) {
    loop {
        if let Err(error) = context.cgroups.weigh(&workers.active(&context.statuses)).await {
            tracing::warn!(%error, "cannot set the burstable tier's weight; retrying");
        }
        tokio::select! {
            () = context.cgroups.0.changed.notified() => {}
            () = tokio::time::sleep(PERIOD) => {}
        }
    }
}

impl Cgroups {
    pub(super) async fn weigh(&self, active: &[Arc<Pod>]) -> std::io::Result<()> {
        if !self.0.per_qos {
            return Ok(());
        }
        let asked: i64 = active.iter().filter(|pod| qos(pod) == "Burstable").map(|pod| pod_request_milli(pod, "cpu")).sum();
        let (all, burstable) = self.0.memory_qos.map(|rules| rules.of_tiers(active)).unzip();
        if let Some(all) = all {
            self.limit(self.node_root(), all).await?;
        }
        let limits = Limits { cpu_shares: Some(cpu_shares(asked)), ..burstable.unwrap_or_default() };
        self.limit(self.path(&["kubepods", "burstable"]), limits).await
    }
}

//! Keeps this control plane's cluster-wide settings synchronized with the others'.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use node_state::Installation;
use node_state::report::Check;
use steps::cluster_settings::publish;
use store::Kv;

use crate::supervisor::Supervisor;

const SYNC_INTERVAL: Duration = Duration::from_secs(2);

/// Publishes this node's changes, and reports those of others to `status` and `up`.
pub async fn sync(kv: &dyn Kv, node: &Installation, supervisor: &Supervisor) {
    let result = publish(kv, node).await.context("cannot synchronize cluster-wide settings").and_then(|merge| {
        supervisor.update(|report| report.pending = merge.adopt);
        let conflicts = merge.conflicts.join(", ");
        ensure!(conflicts.is_empty(), "{conflicts}: differs from the other control planes. To use theirs: oxikube up --unset KEY");
        Ok(())
    });
    supervisor.publish("cluster settings", result.err().map(|error| Check::of("cluster settings", Err(error))).into_iter().collect());
}

pub async fn keep(kv: Arc<dyn Kv>, node: Arc<Installation>, supervisor: Supervisor) {
    let (mut node, mut seen) = (Installation::clone(&node), node.sources.clone());
    // After a fallback the API server reads private copies, and so reloads nothing.
    let reloads = !node.layout.fallback_file().exists();
    loop {
        tokio::time::sleep(SYNC_INTERVAL).await;
        let mut edited = node.clone();
        if reloads && edited.sources.read_reloaded_files().is_ok() && edited.sources != seen {
            seen = edited.sources.clone();
            match steps::cluster_settings::verify(&edited, &*kv).await {
                Ok(()) => node = edited,
                Err(error) => tracing::warn!("an edited file is not shared with the other control planes: {error:#}"),
            }
        }
        sync(&*kv, &node, &supervisor).await;
    }
}

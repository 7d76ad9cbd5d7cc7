//! This machine as a Node object: what it is, how it is, that it lives.

pub mod info;
pub mod lease;
pub mod patch;
pub mod report;
pub mod status;

use std::time::Duration;

use crate::context::Context;

/// One word to the API that must not wait for a silent server: the next try may find a living one. As upstream's heartbeat client, it gives up after the
/// period of the status or a quarter of the lease, whichever is shorter.
async fn heartbeat<T>(context: &Context, word: impl Future<Output = Result<T, kube::Error>>) -> Result<T, kube::Error> {
    let quarter = Duration::from_secs(u64::try_from(context.settings.config.node_lease_duration_seconds).unwrap_or(0)) / 4;
    let patience = context.settings.config.node_status_update_frequency.min(quarter).max(Duration::from_secs(1));
    match tokio::time::timeout(patience, word).await {
        Ok(outcome) => outcome,
        Err(_) => Err(kube::Error::Service(format!("no response from the API server within {} s", patience.as_secs()).into())),
    }
}

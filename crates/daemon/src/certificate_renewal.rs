//! Renews a control plane's certificates before they expire.

use std::time::Duration;

use node_state::Installation;
use steps::credentials::ensure;

/// They are renewed a month before they end. Somebody may put others there that hold for less.
const LOOK_AGAIN: Duration = Duration::from_secs(60);

/// Renews for as long as the cluster runs. Who uses the files sees the new ones by itself.
pub async fn keep(node: std::sync::Arc<Installation>) {
    loop {
        tokio::time::sleep(LOOK_AGAIN).await;
        let told = node.clone();
        match tokio::task::spawn_blocking(move || ensure(&told)).await.map_err(anyhow::Error::from).flatten() {
            Ok(made) if made.written.is_empty() => {}
            Ok(made) => tracing::info!(files = ?made.written, "renewed certificates"),
            Err(error) => tracing::error!("cannot renew expiring certificates: {error:#}"),
        }
    }
}

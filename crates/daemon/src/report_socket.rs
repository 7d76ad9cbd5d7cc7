//! Serves the supervisor's report on a root-only Unix socket.

use std::os::unix::fs::PermissionsExt;
use std::time::Duration;

use anyhow::{Context, Result};
use node_state::layout::{self, Layout};
use node_state::report::{Report, TIMEOUT};
use tokio::io::AsyncWriteExt;
use tokio::net::UnixListener;
use tokio::sync::watch;

pub fn serve(layout: &Layout, report: watch::Receiver<Report>, tasks: &base::Tasks) -> Result<()> {
    let path = layout.report_socket();
    layout::remove(&path)?;
    let listener = UnixListener::bind(&path).with_context(|| format!("listening on {}", path.display()))?;
    std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o600))?;
    tasks.spawn("report", async move {
        loop {
            let respond = async {
                let (mut stream, _) = listener.accept().await?;
                let bytes = serde_json::to_vec(&*report.borrow())?;
                anyhow::Ok(tokio::time::timeout(TIMEOUT, stream.write_all(&bytes)).await??)
            };
            if let Err(error) = respond.await {
                tracing::debug!(%error, "cannot send the report");
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
    });
    Ok(())
}

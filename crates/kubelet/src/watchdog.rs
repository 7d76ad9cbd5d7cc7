//! systemd's watchdog for a standalone kubelet (`WatchdogSec`): it is fed while the pod sync loop makes progress.

use std::sync::Arc;
use std::time::Duration;

use api::features::Gate;
use parking_lot::Mutex;
use sd_notify::NotifyState;
use tokio::time::Instant;

use crate::context::Context;

/// As upstream's `syncloop` health check.
const STALLED_AFTER: Duration = Duration::from_secs(300);

/// When the loop last ran. Before its first run it waits for the container runtime, which a restart would not help.
#[derive(Default)]
pub struct Heartbeat(Mutex<Option<Instant>>);

impl Heartbeat {
    pub fn beat(&self) {
        *self.0.lock() = Some(base::clock::monotonic());
    }

    async fn feed(&self, timeout: Duration, mut notify: impl FnMut() -> std::io::Result<()>) {
        loop {
            if self.0.lock().is_some_and(|at| at.elapsed() > STALLED_AFTER) {
                tracing::error!("the pod sync loop has stalled; not notifying the systemd watchdog");
            } else if let Err(error) = notify() {
                tracing::warn!(%error, "cannot notify the systemd watchdog");
            }
            tokio::time::sleep(timeout / 2).await;
        }
    }
}

pub fn start(context: &Arc<Context>) {
    if let Err(error) = sd_notify::notify(&[NotifyState::Ready]) {
        tracing::warn!(%error, "cannot notify systemd");
    }
    let Some(timeout) = sd_notify::watchdog_enabled().filter(|_| context.has(Gate::SystemdWatchdog)) else { return };
    let shared = context.clone();
    context.tasks.spawn("watchdog", async move { shared.sync_loop.feed(timeout, || sd_notify::notify(&[NotifyState::Watchdog])).await });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_stalled_loop_starves_the_watchdog() {
        let heartbeat = Heartbeat::default();
        for expected in [8, 4] {
            let mut count = 0;
            let feeding = heartbeat.feed(Duration::from_secs(160), || {
                count += 1;
                Ok(())
            });
            tokio::time::timeout(STALLED_AFTER * 2, feeding).await.unwrap_err();
            assert_eq!(count, expected);
            heartbeat.beat();
        }
    }
}

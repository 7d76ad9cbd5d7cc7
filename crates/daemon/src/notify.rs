//! Passes the supervisor's report on to systemd: readiness, the status line and watchdog pings (sd_notify(3)).

use node_state::layout::Layout;
use node_state::report::{Readiness, Report};
use sd_notify::NotifyState;
use tokio::sync::watch;

pub fn start(layout: &Layout, report: watch::Receiver<Report>, tasks: &base::Tasks) {
    if std::env::var_os("NOTIFY_SOCKET").is_none() {
        return;
    }
    tasks.spawn("systemd status", publish(report));
    if let Some(timeout) = sd_notify::watchdog_enabled() {
        tasks.spawn("systemd watchdog", ping(layout.clone(), timeout / 4));
    }
}

async fn publish(mut reports: watch::Receiver<Report>) {
    let mut published = String::new();
    loop {
        let report = reports.borrow_and_update().clone();
        let status = status(&report);
        if status != published {
            match report.readiness {
                Readiness::Ready => send(&[NotifyState::Status(&status), NotifyState::Ready]),
                _ => send(&[NotifyState::Status(&status)]),
            }
            published = status;
        }
        if reports.changed().await.is_err() {
            return;
        }
    }
}

/// One short line: a newline would start another assignment, and systemd drops oversized messages.
fn status(report: &Report) -> String {
    let text = match (&report.readiness, report.components.iter().find_map(|component| component.problem())) {
        (Readiness::Waiting { reason, .. }, _) => format!("Not ready: {reason}"),
        (Readiness::Ready, Some(problem)) => format!("Degraded: {problem}"),
        (Readiness::Ready, None) => "Ready".into(),
    };
    text.chars().take(300).map(|c| if c.is_control() { ' ' } else { c }).collect()
}

/// Pings while the daemon serves its report. An unhealthy report still counts: the supervisor restarts failed components, and killing the process
/// would cure neither lost quorum nor a full disk.
async fn ping(layout: Layout, interval: std::time::Duration) {
    loop {
        match Report::fetch(&layout).await {
            Ok(_) => send(&[NotifyState::Watchdog]),
            Err(error) => tracing::warn!("skipping a watchdog ping: {error:#}"),
        }
        tokio::time::sleep(interval).await;
    }
}

/// For a component that runs as its own `Type=notify` unit.
pub fn notify_ready() {
    send(&[NotifyState::Ready]);
}

fn send(state: &[NotifyState]) {
    if let Err(error) = sd_notify::notify(state) {
        tracing::warn!(%error, "failed to notify systemd");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reason_cannot_forge_readiness() {
        let readiness = Readiness::Waiting { stage: node_state::report::Stage::Dns, reason: "no\nREADY=1".into() };
        assert_eq!(status(&Report { readiness, ..Report::default() }), "Not ready: no READY=1");
    }
}

//! Starts the daemon in the background, and shows its progress until its own report says that it is ready.

use std::ffi::OsString;
use std::io::Write;
use std::process::Child;
use std::time::Duration;

use node_state::Installation;
use node_state::layout::{self, Layout};
use node_state::report::{Readiness, Report};

use crate::{probe, process, unit};

const POLL_INTERVAL: Duration = Duration::from_millis(10);
const UNIT_POLL_INTERVAL: Duration = Duration::from_secs(1);

pub enum Process {
    Child(Child),
    /// Started through the systemd unit, which was last queried at this time.
    Unit(tokio::time::Instant),
    /// Started by an earlier command.
    Running,
}

#[derive(Debug, thiserror::Error)]
pub enum Failure {
    #[error("the node failed to start: {0}")]
    Exited(String),
    #[error("the node is not ready after {seconds} s: {reason}")]
    Timeout { seconds: u64, reason: String },
}

/// Leaves the daemon's fatal error for `up` and `status`, wherever its log goes.
pub fn record_failure(layout: &Layout, error: &anyhow::Error) {
    if layout.has_cluster()
        && let Err(error) = layout::write_private(&layout.failure_file(), format!("{error:#}").as_bytes())
    {
        tracing::warn!(%error, "cannot record the reason for the failure");
    }
}

pub fn recorded_failure(layout: &Layout) -> Option<String> {
    std::fs::read_to_string(layout.failure_file()).ok()
}

/// The daemon reads the stored configuration, so its command line has no settings and no token.
pub async fn start(node: &Installation) -> Result<(), Failure> {
    let (layout, command) = (&node.layout, node.start_command());
    let process = layout::remove(&layout.failure_file()).and_then(|()| match node.config.service || unit::exists(layout) {
        true => unit::start(layout, command).map(|()| Process::Unit(base::clock::monotonic())),
        false => process::spawn_self(command.iter().map(OsString::from).chain(layout.flags()), layout).map(Process::Child),
    });
    follow(process.map_err(|error| Failure::Exited(format!("{error:#}")))?, node).await
}

pub async fn follow(mut process: Process, node: &Installation) -> Result<(), Failure> {
    let started = base::clock::monotonic();
    for stage in probe::stages(node) {
        show(&format!("{:.<24}", if node.is_witness() { "etcd member" } else { stage.title() }));
        loop {
            let reason = match Report::fetch(&node.layout).await.map(|report| report.readiness) {
                Ok(Readiness::Waiting { stage: current, reason }) if current <= stage => reason,
                // The report says only how its start went.
                Ok(_) if matches!(process, Process::Running) => match probe::still_ready(node, stage).await {
                    Ok(()) => break,
                    Err(error) => probe::explain(&error),
                },
                Ok(_) => break,
                Err(error) => format!("{error:#}"),
            };
            let seconds = node.config.wait;
            let timeout = (started.elapsed() > Duration::from_secs(seconds)).then_some(Failure::Timeout { seconds, reason });
            if let Some(failure) = exit_reason(&mut process, &node.layout).map(Failure::Exited).or(timeout) {
                say!(" failed");
                return Err(failure);
            }
            tokio::time::sleep(POLL_INTERVAL.max(started.elapsed() / 50)).await;
        }
        say!(" ok ({:.1} s)", started.elapsed().as_secs_f64());
    }
    Ok(())
}

fn exit_reason(process: &mut Process, layout: &Layout) -> Option<String> {
    let status = match process {
        Process::Child(child) => match child.try_wait().ok()?? {
            // The daemon of an interrupted command started first, and this one found nothing to do.
            status if status.success() && kubeadm::daemon::running(&layout.pid_file(), "oxikube").is_some() => return None,
            status => status.to_string(),
        },
        Process::Unit(queried) if queried.elapsed() > UNIT_POLL_INTERVAL => {
            let failure = unit::failure(layout);
            *queried = base::clock::monotonic();
            failure?
        }
        Process::Unit(_) | Process::Running => return recorded_failure(layout),
    };
    let log = node_state::logs::log(layout);
    recorded_failure(layout).or_else(|| Some(format!("{status}. The end of the log ({log}):\n{}", log.tail(10))))
}

/// Prints without a newline.
fn show(text: &str) {
    let mut out = std::io::stdout();
    if let Err(error) = write!(out, "{text}").and_then(|()| out.flush()) {
        tracing::debug!(%error, "cannot write to standard output");
    }
}

//! One node's part of `oxikube upgrade BINARY`. Both halves run in the previous binary, so a rollback depends neither on the new one nor on
//! the API. Between them the daemon executes the new binary in place, which works under any service manager.

use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use node_state::report::Report;
use node_state::{Installation, Layout, layout};
use steps::backups::automatic;
use steps::unit::{self, STOP_TIMEOUT};
use steps::{binary, progress, say};

use crate::capabilities::{self, Capability};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// A daemon must stay healthy for this long.
const STABLE: Duration = Duration::from_secs(3);
/// Covers an `exec`, and leaves time to roll back before the watchdog of fast failover resets the host.
const ABSENT: Duration = Duration::from_secs(1);

/// What `oxikube rollback` would have restored before this upgrade.
fn older_binary(layout: &Layout) -> PathBuf {
    layout.former_program().with_extension("older")
}

/// Checks and installs the staged binary, and starts [`watch`] in the background.
pub fn install(layout: &Layout, timeout: Duration) -> Result<()> {
    let (node, installed) = (Installation::require(layout)?, binary::installed_binary()?);
    let lock = layout.lock()?;
    let replaced = check(&node).and_then(|()| replace(&node, &installed));
    _ = layout::remove(&layout.staged_binary());
    replaced?;
    drop(lock);
    // Our units let the watcher outlive the daemon. The operator's own may not.
    _ = steps::process::leave_session();
    let mut watcher = Command::new(binary::OWN);
    watcher.arg0("oxikube").args(["upgrade-node", "watch", &timeout.as_secs().to_string()]).args(layout.flags());
    let started = kubeadm::daemon::spawn_detached(&mut watcher, node_state::logs::log(layout), None);
    started.map(drop).or_else(|error| binary::copy(binary::OWN.as_ref(), &installed).and(Err(error)))
}

fn check(node: &Installation) -> Result<()> {
    let staged = node.layout.staged_binary();
    let version = capabilities::of(&staged)?;
    ensure!(version.capabilities.contains(&Capability::ClusterUpgrade), "that binary is not a release of oxikube that is newer than 0.3.0");
    version.check(node, false)?;
    let trial = Command::new(staged).args(node.start_command()).args(node.layout.flags()).arg("--dry-run").output()?;
    let error = String::from_utf8_lossy(&trial.stderr);
    ensure!(trial.status.success(), "the new binary's checks failed: {}", error.trim().trim_start_matches("Error: "));
    Ok(())
}

fn replace(node: &Installation, installed: &Path) -> Result<()> {
    let layout = &node.layout;
    if node.is_control_plane() && node.config.backup_before_upgrade {
        automatic::before_upgrade(node)?;
    }
    layout::remove(&older_binary(layout))?;
    if layout.former_program().exists() {
        std::fs::rename(layout.former_program(), older_binary(layout))?;
    }
    let copied =
        binary::copy(binary::OWN.as_ref(), &layout.former_program()).and_then(|()| binary::copy(&layout.staged_binary(), installed));
    copied.or_else(|error| restore_older(layout).and(Err(error)))?;
    automatic::expect_binary(layout, installed);
    Ok(())
}

fn restore_older(layout: &Layout) -> Result<()> {
    match older_binary(layout).exists() {
        true => Ok(std::fs::rename(older_binary(layout), layout.former_program())?),
        false => layout::remove(&layout.former_program()),
    }
}

/// Rolls back unless the new daemon becomes healthy. The lock shows the node as busy until then.
pub async fn watch(layout: &Layout, timeout: Duration) -> Result<()> {
    let (_lock, installed) = (layout.lock()?, binary::installed_binary()?);
    let Err(error) = await_health(layout, &installed, timeout).await else { return layout::remove(&older_binary(layout)) };
    say!("Rolling back the upgrade: {error:#}");
    let record = |text: String| layout::write_private(&layout.upgrade_failure_file(), text.as_bytes());
    _ = record(format!("it was rolled back, because {error:#}"));
    roll_back(layout, &installed).await.inspect_err(|second| _ = record(format!("{error:#}. Rolling back failed too: {second:#}")))
}

async fn await_health(layout: &Layout, installed: &Path, timeout: Duration) -> Result<()> {
    let daemon = || kubeadm::daemon::running(&layout.pid_file(), "oxikube");
    let (mut first, started) = (None, base::clock::monotonic());
    let (mut last_seen, mut last_problem) = (started, started);
    loop {
        // A crash leaves the pid file, and a service manager then starts another process.
        let pid = daemon().filter(|pid| *first.get_or_insert(*pid) == *pid);
        let problem = match pid {
            Some(pid) if binary::runs(pid, installed) => {
                Report::fetch(layout).await.map_or_else(|error| Some(format!("{error:#}")), |report| report.problem())
            }
            None if last_seen.elapsed() > ABSENT => {
                bail!("the new daemon exited: {}", progress::recorded_failure(layout).unwrap_or_else(|| "see the node's log".into()))
            }
            _ => Some("it has not started".into()),
        };
        last_seen = if pid.is_some() { base::clock::monotonic() } else { last_seen };
        match &problem {
            Some(_) => last_problem = base::clock::monotonic(),
            None if last_problem.elapsed() > STABLE => return Ok(()),
            None => {}
        }
        let problem = problem.as_deref().unwrap_or("it has only just become ready");
        ensure!(started.elapsed() < timeout, "the new daemon was not healthy after {} s: {problem}", timeout.as_secs());
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn roll_back(layout: &Layout, installed: &Path) -> Result<()> {
    // Only a daemon that was told to stop removes the file, as by `oxikube down`.
    let was_stopped = !layout.pid_file().exists();
    binary::copy(binary::OWN.as_ref(), installed)?;
    automatic::expect_binary(layout, installed);
    unit::stop(layout, STOP_TIMEOUT).await?;
    restore_older(layout)?;
    if !was_stopped {
        progress::start(&Installation::require(layout)?).await?;
    }
    Ok(())
}

//! The daemon as a process: starting it in the background, its logs, and its protection from the OOM killer.

use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result};
use host::systemd::{self, Systemd};
pub use kubeadm::daemon::{remove_pid, running, spawn_detached, stop, write_pid};
use kubeadm::logs::{self, Log};

use crate::layout::Layout;
use crate::unit;

/// The kubelet's default. containerd inherits it; containers get the score of their QoS class.
pub const OOM_SCORE_ADJ: i32 = -999;
/// Shims ignore SIGTERM, and would hold up a shutdown for systemd's default of 90 s.
const SCOPE_STOP_TIMEOUT: Duration = Duration::from_secs(20);

/// Starts this binary with `arguments` and `--foreground`.
pub fn spawn_self(arguments: impl Iterator<Item = OsString>, layout: &Layout) -> Result<std::process::Child> {
    layout.claim()?;
    if let Err(error) = leave_session() {
        say!("Warning: the node stays in this login session and may be killed at logout; use --service to avoid that. Cause: {error}");
    }
    let mut command = Command::new(std::env::current_exe().context("locating the oxikube binary")?);
    command.arg0("oxikube").args(arguments).arg("--foreground");
    spawn_detached(&mut command, log(layout), None)
}

/// Moves this command to a scope of its own, which the daemon inherits. Unlike a transient service, a scope keeps the caller's environment.
pub fn leave_session() -> std::io::Result<()> {
    let is_in_service = std::os::unix::process::parent_id() == 1;
    // Without D-Bus there are no logind sessions.
    if is_in_service || !systemd::manages_this_host() || !systemd::system_bus().exists() {
        return Ok(());
    }
    // containerd and the shims keep the scope of an earlier start alive, so each start needs a new name.
    let scope = format!("oxikube-{}.scope", rand::random::<u32>());
    Systemd::default().enter_scope(&scope, "oxikube Kubernetes node", SCOPE_STOP_TIMEOUT)
}

/// Called by the daemon before it starts containerd.
pub fn set_up(layout: &Layout, tasks: &base::Tasks) {
    if let Err(error) = std::fs::write("/proc/self/oom_score_adj", OOM_SCORE_ADJ.to_string()) {
        tracing::warn!(%error, "cannot protect the daemon from the OOM killer; that needs CAP_SYS_RESOURCE");
    }
    tasks.spawn("log rotation", logs::keep_rotated(vec![layout.log_file(), containerd_log_file(layout), layout.ingress_access_log()]));
}

pub fn log(layout: &Layout) -> Log {
    // Earlier releases, and the units that they wrote, log to the file on every host.
    let output =
        running(&layout.pid_file(), "oxikube").and_then(|pid| std::fs::read_link(format!("/proc/{}/fd/2", pid.as_raw_nonzero())).ok());
    output.filter(|path| *path == layout.log_file()).map_or_else(|| Log::choose(unit::stem(layout), layout.log_file()), Log::File)
}

pub fn containerd_log(layout: &Layout) -> Log {
    Log::choose(format!("{}-containerd", unit::stem(layout)), containerd_log_file(layout))
}

fn containerd_log_file(layout: &Layout) -> PathBuf {
    layout.data.join("containerd.log")
}

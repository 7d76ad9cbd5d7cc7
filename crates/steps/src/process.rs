//! The daemon as a process: starting it in the background, its logs, and its protection from the OOM killer.

use std::ffi::OsString;
use std::fs::File;
use std::os::unix::fs::OpenOptionsExt;
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result};
use host::systemd::{self, Systemd};
use kubeadm::daemon::spawn_detached;
use kubeadm::logs::{self};
use node_state::layout::Layout;
use node_state::logs::{containerd_log_file, log};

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
    let mut command = Command::new(crate::binary::installed_binary()?);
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

/// Records this process as the node's daemon. Returns false if another one has started since this one made its plan.
pub fn register_daemon(layout: &Layout) -> Result<bool> {
    let lock = || {
        std::fs::create_dir_all(&layout.run)?;
        // Not the directory, which other users may be able to open and lock.
        let file = File::options().append(true).create(true).mode(0o600).open(layout.pid_file())?;
        file.lock().map(|()| file)
    };
    let _lock = lock().with_context(|| format!("cannot lock {}", layout.pid_file().display()))?;
    if kubeadm::daemon::running(&layout.pid_file(), "oxikube").is_some_and(|pid| pid != rustix::process::getpid()) {
        return Ok(false);
    }
    kubeadm::daemon::write_pid(&layout.pid_file(), std::process::id()).map(|()| true)
}

#[cfg(test)]
mod tests {
    use std::io::Read;
    use std::process::Stdio;

    use super::*;

    #[test]
    fn a_second_daemon_does_not_replace_the_first() {
        let root = tempfile::tempdir().unwrap();
        let layout = Layout::under(root.path());
        let mut first =
            Command::new("bash").arg0("oxikube").args(["-c", "echo; read"]).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        first.stdout.take().unwrap().read_exact(&mut [0]).unwrap();
        kubeadm::daemon::write_pid(&layout.pid_file(), first.id()).unwrap();
        let register = || (register_daemon(&layout).unwrap(), std::fs::read_to_string(layout.pid_file()).unwrap());
        assert_eq!(register(), (false, format!("{}\n", first.id())));
        first.wait().unwrap();
        assert_eq!(register(), (true, format!("{}\n", std::process::id())));
    }
}

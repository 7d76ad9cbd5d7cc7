//! The node's systemd unit. A package or `--service` installs one; once a unit exists, the daemon is always started and stopped through it.

mod file;

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use host::systemd::{self, systemctl};
use node_state::layout::{self, Layout, stem};

/// How long the daemon may take to stop before it is killed.
pub const STOP_TIMEOUT: Duration = Duration::from_secs(15);

const DIRECTORY: &str = "/etc/systemd/system";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Origin {
    Generated,
    /// Installed by the .deb or .rpm: enabled and disabled, but never changed.
    Packaged,
    /// Written by an admin, so never changed or removed.
    Foreign,
}

fn name(layout: &Layout) -> String {
    format!("{}.service", stem(layout))
}

fn path(layout: &Layout) -> PathBuf {
    Path::new(DIRECTORY).join(name(layout))
}

/// Whether `--service` is possible on this host.
pub fn check() -> Result<()> {
    ensure!(systemd::manages_this_host(), "--service: systemd does not manage this host. To run a background process: --unset service");
    Ok(())
}

fn origin(layout: &Layout) -> Option<Origin> {
    if !systemd::manages_this_host() {
        return None;
    }
    if std::fs::read_to_string(path(layout)).is_ok_and(|text| text.starts_with(file::HEADER)) {
        return Some(Origin::Generated);
    }
    let command = systemctl(&["show", "--value", "--property=ExecStart", &name(layout)]).ok()?;
    // Called from the unit's own ExecStop, `systemctl stop` would wait for itself.
    let is_inside = std::fs::read_to_string("/proc/self/cgroup").is_ok_and(|cgroups| cgroups.contains(&format!("/{}", name(layout))));
    if !runs_daemon(&command, &layout.data) || is_inside {
        return None;
    }
    let loaded = systemctl(&["show", "--value", "--property=FragmentPath", &name(layout)]).ok()?;
    // `systemctl edit --full` copies the header along.
    let is_packaged =
        !path(layout).exists() && std::fs::read_to_string(loaded.trim()).is_ok_and(|text| text.starts_with(file::PACKAGE_HEADER));
    Some(if is_packaged { Origin::Packaged } else { Origin::Foreign })
}

/// Whether a command line runs the daemon of the node in `data`.
fn runs_daemon(command: &str, data: &Path) -> bool {
    let words = || command.split([' ', '=', '\n']);
    let directory = words().skip_while(|word| *word != "--data-dir").nth(1).unwrap_or(layout::DATA);
    words().any(|word| word == "--foreground") && Path::new(directory) == data
}

pub fn exists(layout: &Layout) -> bool {
    origin(layout).is_some()
}

/// Installs or updates the unit, and starts it without waiting for readiness.
pub fn start(layout: &Layout, command: &[&str]) -> Result<()> {
    let (name, path, origin) = (name(layout), path(layout), origin(layout));
    if origin != Some(Origin::Foreign) {
        ensure!(
            origin.is_some() || path.symlink_metadata().is_err(),
            "{} is masked, or is your own unit and does not run this node with --foreground. Remove it, or use --unset service",
            path.display()
        );
        let binary = crate::binary::installed_binary()?;
        if origin != Some(Origin::Packaged) || !file::package_fits(&binary, layout) {
            if origin == Some(Origin::Packaged) {
                // `enable` would keep the link to the packaged unit, which breaks when the package is removed.
                systemctl(&["disable", "--quiet", "--no-reload", &name])?;
            }
            pki::files::write(&path, file::text(&binary, command, layout).as_bytes(), 0o644)?;
        }
        systemctl(&["enable", "--quiet", "--no-reload", &name])?;
        // systemctl does not sync its link, and the node must come back after a power cut.
        let wants = Path::new(DIRECTORY).join("multi-user.target.wants");
        std::fs::File::open(&wants).and_then(|directory| directory.sync_all()).with_context(|| format!("syncing {}", wants.display()))?;
        systemctl(&["daemon-reload"])?;
    }
    // Ends a crash loop, whose failures are not this start's.
    systemctl(&["stop", &name])?;
    reset_failed(&name);
    layout::remove(&layout.failure_file())?;
    systemctl(&["start", "--no-block", &name])?;
    Ok(())
}

fn reset_failed(name: &str) {
    let _not_loaded = systemctl(&["reset-failed", name]);
}

/// Describes the failure, if the unit has failed since `start`.
pub fn failure(layout: &Layout) -> Option<String> {
    let name = name(layout);
    let state = systemctl(&["show", "--property=Result,NRestarts", &name]).ok()?;
    let has_failed = state.lines().any(|line| !["Result=success", "NRestarts=0"].contains(&line));
    has_failed.then(|| format!("{name} failed; see `systemctl status {name}`"))
}

/// Stops the daemon, however it was started. Returns whether it was running.
pub async fn stop(layout: &Layout, grace: Duration) -> Result<bool> {
    let was_running = kubeadm::daemon::running(&layout.pid_file(), "oxikube").is_some();
    if exists(layout) {
        systemctl(&["stop", &name(layout)])?;
    }
    Ok(kubeadm::daemon::stop(&layout.pid_file(), "oxikube", grace).await? || was_running)
}

/// Prepares the unit for a release that does not notify systemd. The next `start` undoes it.
pub fn disable_notify(layout: &Layout) -> Result<()> {
    let origin = origin(layout);
    if origin == Some(Origin::Packaged) {
        // Such a release writes its own unit if `service` is set.
        systemctl(&["disable", "--quiet", &name(layout)])?;
    } else if origin == Some(Origin::Generated) {
        let text = pki::files::read_required(&path(layout))?;
        pki::files::write(&path(layout), text.replace(file::NOTIFY, "").as_bytes(), 0o644)?;
        systemctl(&["daemon-reload"])?;
    }
    Ok(())
}

/// Removes a generated unit, or disables the packaged one.
pub fn remove(layout: &Layout) -> Result<()> {
    let name = name(layout);
    match origin(layout) {
        None => {}
        Some(Origin::Foreign) => {
            say!("{name} was not written by oxikube and stays. To keep it from starting at boot: systemctl disable {name}")
        }
        Some(Origin::Generated | Origin::Packaged) => {
            systemctl(&["disable", "--quiet", "--now", "--no-reload", &name])?;
            reset_failed(&name);
            layout::remove(&path(layout))?;
            systemctl(&["daemon-reload"])?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_foreign_unit_counts_only_if_it_runs_this_daemon() {
        let runs = |arguments: &str, data: &str| runs_daemon(&format!("{{ path=/o ; argv[]=/o {arguments} ; pid=0 }}\n"), Path::new(data));
        assert!(runs("up --foreground", layout::DATA) && runs("join --data-dir=/srv/a --foreground", "/srv/a"));
        assert!(!runs("up", layout::DATA) && !runs("up --foreground --data-dir /srv/a", layout::DATA));
    }
}

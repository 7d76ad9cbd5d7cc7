//! Stops and deletes a cluster. Both are safe to interrupt, to repeat and to run concurrently.

use std::fs::{self, File};
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rustix::process::{Pid, Signal, kill_process};

use crate::cluster::{Cluster, LOG, Marker};
use crate::progress::report;
use crate::protocol::Request;
use crate::{kubeconfig, real, rootless};

const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(30);
const EXIT_TIMEOUT: Duration = Duration::from_secs(120);

impl Cluster {
    /// Keeps the data and the context.
    pub async fn stop(&self) -> Result<()> {
        self.check_restartable()?;
        // Not SIGTERM, on which a supervisor of 0.3.0 deletes its cluster. One that does not respond is killed.
        _ = tokio::time::timeout(SHUTDOWN_TIMEOUT, self.request(&Request::Shutdown)).await;
        let Some(_lock) = self.kill().await? else { return Ok(()) };
        self.mark(Marker::Stopped)
    }

    pub async fn delete(&self) -> Result<()> {
        let Some(_lock) = self.kill().await? else { return Ok(()) };
        self.remove_context(self.record().ok().and_then(|record| record.kubeconfig));
        // Without it, a partly deleted cluster cannot start.
        node_state::layout::remove(&self.kubeconfig())?;
        if !rustix::process::geteuid().is_root() && self.directory.join("nodes").exists() {
            rootless::purge_in_child(self)?;
        }
        self.remove_files().with_context(|| format!("cannot remove {}", self.directory.display()))
    }

    pub fn remove_context(&self, kubeconfig: Option<PathBuf>) {
        if let Some(Err(error)) = kubeconfig.map(|path| kubeconfig::remove(&path, self)) {
            report(&format!("Warning: cannot remove context {}: {error:#}", self.context()));
        }
    }

    /// Returns the cluster's lock once no process or cgroup is left, or `None` if the cluster is deleted.
    async fn kill(&self) -> Result<Option<File>> {
        let log = match File::options().append(true).open(self.log()) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            log => log.with_context(|| format!("cannot open {}", self.log().display()))?,
        };
        let started = base::clock::monotonic();
        while log.try_lock().is_err() {
            ensure!(
                started.elapsed() < EXIT_TIMEOUT,
                "processes of cluster {} do not exit. Check for a hung mount, and try again",
                self.name
            );
            self.kill_supervisor();
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        if log.metadata()?.nlink() == 0 {
            return Ok(None);
        }
        if let Some(record) = self.record().ok().filter(|record| record.spec.kind.is_real()) {
            namespaces::remove_cgroups(&real::cgroup_prefix(record.id))?;
            rootless::Cgroups::of(self).remove();
        }
        Ok(Some(log))
    }

    fn kill_supervisor(&self) {
        let Some(pid) = fs::read_to_string(self.pid_file()).ok().and_then(|text| Pid::from_raw(text.trim().parse::<i32>().ok()?.max(0)))
        else {
            return;
        };
        let arguments = fs::read_to_string(format!("/proc/{}/cmdline", pid.as_raw_nonzero())).unwrap_or_default();
        if arguments.ends_with(&format!("\0cluster\0supervise\0{}\0", self.name)) {
            // It may have exited meanwhile.
            _ = kill_process(pid, Signal::KILL);
        }
    }

    /// Directories go first and the log last, so that an interrupted removal is still recognized.
    fn remove_files(&self) -> std::io::Result<()> {
        let mut entries = fs::read_dir(&self.directory)?.collect::<std::io::Result<Vec<_>>>()?;
        entries.sort_by_key(|entry| !entry.path().is_dir());
        for entry in entries {
            if entry.file_type()?.is_dir() {
                trash::remove(&entry.path()).map_err(std::io::Error::other)?;
            } else if entry.file_name() != LOG {
                fs::remove_file(entry.path())?;
            }
        }
        fs::remove_file(self.log())?;
        fs::remove_dir(&self.directory)
    }
}

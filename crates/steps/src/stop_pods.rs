//! The graceful pod shutdown of `down`, `leave` and `kubeadm reset`: its deadline and its progress output.

use std::path::{Path, PathBuf};
use std::time::Duration;

use kubelet::stop::Progress;
use kubelet::stop::pause::Pause;
use node_runtime::containerd;
use node_runtime::runtime::Runtime;
use tokio::time::Instant;

/// Keeps the deadline from overflowing.
const LONGEST_TIMEOUT: Duration = Duration::from_secs(365 * 24 * 3600);
const NAMES_SHOWN: usize = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StopMode {
    /// Runs preStop hooks and waits for grace periods, up to this timeout in total.
    Graceful(Duration),
    /// Leaves the containers to be killed with their sandboxes.
    Force,
}

impl StopMode {
    /// For commands that have no `--timeout` flag.
    pub const DEFAULT: Self = Self::Graceful(Duration::from_secs(300));

    pub fn new(timeout: Duration, force: bool) -> Self {
        if force { Self::Force } else { Self::Graceful(timeout) }
    }
}

pub struct PodShutdown {
    socket: PathBuf,
    kubelet_root: PathBuf,
    /// `None` when forced.
    deadline: Option<Instant>,
}

impl PodShutdown {
    pub fn new(socket: &Path, kubelet_root: &Path, mode: StopMode) -> Self {
        let deadline = match mode {
            StopMode::Graceful(timeout) => Some(base::clock::monotonic() + timeout.min(LONGEST_TIMEOUT)),
            StopMode::Force => None,
        };
        Self { socket: socket.to_owned(), kubelet_root: kubelet_root.to_owned(), deadline }
    }

    /// Stops the pods while they can still use DNS and the API server, then awaits `stop_daemon`.
    /// If the kubelet cannot be paused, it would restart them, so they are left to `stop_remaining`.
    pub async fn before<T>(&self, stop_daemon: impl Future<Output = T>) -> T {
        let pause = if self.deadline.is_some() { Pause::request(&self.kubelet_root).await.ok() } else { None };
        if pause.is_some() {
            self.stop_remaining().await;
        }
        stop_daemon.await
    }

    /// Stops the containers that still run. The kubelet must be paused or stopped.
    pub async fn stop_remaining(&self) {
        // The caller reports a runtime that is down.
        let Some(deadline) = self.deadline.filter(|_| containerd::answers(&self.socket)) else { return };
        let stop = async {
            // Waits for a containerd that has just been restarted.
            Runtime::connect(&self.socket).await?;
            anyhow::Ok(kubelet::stop::all_pods(&self.socket, &self.kubelet_root, deadline, &print).await?)
        };
        if let Err(error) = stop.await {
            say!("pods: cannot stop them gracefully through {}: {error:#}", self.socket.display());
        }
    }
}

fn print(progress: Progress<'_>) {
    match progress {
        Progress::Waiting { pods, seconds_left } => {
            let names: Vec<&str> = pods.iter().copied().take(NAMES_SHOWN).chain((pods.len() > NAMES_SHOWN).then_some("...")).collect();
            say!("pods: waiting up to {seconds_left} s for {} to stop: {}", pods.len(), names.join(", "));
        }
        Progress::HookFailed { pod, container } => say!("pod {pod}: the preStop hook of container {container} failed"),
        Progress::Killed { pod, container, grace_seconds } => {
            say!("pod {pod}: container {container} did not exit within {grace_seconds} s and was killed");
        }
        Progress::Failed { pod, error } => say!("pod {pod}: cannot stop it gracefully: {error}"),
    }
}

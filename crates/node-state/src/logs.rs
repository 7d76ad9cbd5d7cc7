//! Where the daemon and containerd log.

use std::path::PathBuf;

use kubeadm::daemon::running;
use kubeadm::logs::Log;

use crate::layout::{self, Layout};

pub fn log(layout: &Layout) -> Log {
    // Earlier releases, and the units that they wrote, log to the file on every host.
    let output =
        running(&layout.pid_file(), "oxikube").and_then(|pid| std::fs::read_link(format!("/proc/{}/fd/2", pid.as_raw_nonzero())).ok());
    output.filter(|path| *path == layout.log_file()).map_or_else(|| Log::choose(layout::stem(layout), layout.log_file()), Log::File)
}

pub fn containerd_log(layout: &Layout) -> Log {
    Log::choose(format!("{}-containerd", layout::stem(layout)), containerd_log_file(layout))
}

pub fn containerd_log_file(layout: &Layout) -> PathBuf {
    layout.data.join("containerd.log")
}

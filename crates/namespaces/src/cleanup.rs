//! Removes what does not disappear with a virtual host's holder: cgroups, and without a PID namespace, processes.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::time::Duration;

use host::cgroups::{Hierarchies, Version};
use rustix::process::{Pid, Signal, kill_process};

use crate::{Error, Namespaces, Result};

const CGROUPS: &str = "/sys/fs/cgroup";
const ATTEMPTS: usize = 100;
const PAUSE: Duration = Duration::from_millis(100);

impl Namespaces {
    /// Kills every process but the holder that is in the network namespace or names `directory` in its arguments, and their descendants: only its
    /// shim ties a container to its host.
    pub fn kill_processes(&self, directory: &Path) -> Result<()> {
        retry(|| {
            let left = self.processes(&directory.to_string_lossy());
            for pid in left.iter().copied().filter_map(Pid::from_raw) {
                // It may have exited meanwhile.
                _ = kill_process(pid, Signal::KILL);
            }
            if left.is_empty() { Ok(()) } else { Err(Error::Survivors(left.len())) }
        })
    }

    /// Signals the same processes, without waiting.
    pub fn signal_processes(&self, directory: &Path, signal: Signal) {
        for pid in self.processes(&directory.to_string_lossy()).into_iter().filter_map(Pid::from_raw) {
            _ = kill_process(pid, signal);
        }
    }

    fn processes(&self, directory: &str) -> Vec<i32> {
        let is_inside = |pid: &i32| {
            fs::read_link(format!("/proc/{pid}/ns/net")).is_ok_and(|namespace| namespace == self.network)
                || fs::read(format!("/proc/{pid}/cmdline")).is_ok_and(|line| String::from_utf8_lossy(&line).contains(directory))
        };
        let all = names(Path::new("/proc")).into_iter().filter_map(|name| name.parse::<i32>().ok());
        let (mut found, mut others): (Vec<i32>, Vec<i32>) = all.filter(|pid| pid.cast_unsigned() != self.handle().pid).partition(is_inside);
        let mut seen = 0;
        while let Some(&parent) = found.get(seen) {
            found.extend(others.extract_if(.., |pid| parent_of(*pid) == Some(parent)));
            seen += 1;
        }
        found
    }
}

fn parent_of(pid: i32) -> Option<i32> {
    let text = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    // The command name may contain spaces and parentheses.
    text.rsplit_once(')')?.1.split_whitespace().nth(1)?.parse().ok()
}

/// Removes the top-level cgroups whose names start with `prefix`, waiting for killed processes to leave them.
pub fn remove_cgroups(prefix: &str) -> Result<()> {
    let (hierarchies, root) = (Hierarchies::at(CGROUPS), Path::new(CGROUPS));
    let groups = match hierarchies.version() {
        Version::V2 => names(root),
        Version::V1 => names(root).iter().flat_map(|controller| names(&root.join(controller))).collect(),
    };
    groups.iter().filter(|name| name.starts_with(prefix)).try_for_each(|name| retry(|| hierarchies.remove(name).map_err(Error::Cgroup)))
}

fn names(directory: &Path) -> BTreeSet<String> {
    fs::read_dir(directory).into_iter().flatten().flatten().filter_map(|entry| entry.file_name().into_string().ok()).collect()
}

fn retry(attempt: impl Fn() -> Result<()>) -> Result<()> {
    for _ in 1..ATTEMPTS {
        if attempt().is_ok() {
            return Ok(());
        }
        std::thread::sleep(PAUSE);
    }
    attempt()
}

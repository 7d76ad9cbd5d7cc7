//! Control groups, versions 1 and 2, by their file systems: make, limit, measure, remove. A path is below the hierarchies' roots: `/kubepods/burstable/podX`.
//! Decides nothing; every call blocks (shortly).

mod usage;

use std::io;
use std::path::{Path, PathBuf};

pub use usage::Usage;

const HOST: &str = "/sys/fs/cgroup";
/// The version-1 controllers that pods are limited by. The runtime makes the others itself.
const V1_CONTROLLERS: [&str; 3] = ["cpu", "memory", "pids"];
/// Version 2: those that `Limits` needs.
const NEEDED: [&str; 3] = ["cpu", "memory", "pids"];
const V2_CONTROLLERS: [&str; 6] = ["cpuset", "cpu", "io", "memory", "hugetlb", "pids"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Version {
    V1,
    V2,
}

/// What one group may use. `None` leaves a value as it is; a negative one takes the limit away.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Limits {
    pub cpu_shares: Option<i64>,
    pub cpu_quota_us: Option<i64>,
    pub cpu_period_us: i64,
    pub memory_bytes: Option<i64>,
    pub pids: Option<i64>,
    /// Reclaim protection and throttling, which only cgroup v2 has.
    pub memory_min: Option<i64>,
    pub memory_low: Option<i64>,
    pub memory_high: Option<i64>,
}

fn named(path: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

fn write(path: &Path, value: &str) -> io::Result<()> {
    std::fs::write(path, value).map_err(|error| named(path, &error))
}

/// Where the groups are: one mount of version 2, or a folder with a mount for each controller of version 1.
#[derive(Clone, Debug)]
pub struct Hierarchies {
    root: PathBuf,
    version: Version,
}

impl Default for Hierarchies {
    /// This host's.
    fn default() -> Self {
        Self::at(HOST)
    }
}

impl Hierarchies {
    pub fn at(root: impl Into<PathBuf>) -> Self {
        let root = root.into();
        let version = if root.join("cgroup.controllers").exists() { Version::V2 } else { Version::V1 };
        Self { root, version }
    }

    pub fn version(&self) -> Version {
        self.version
    }

    fn below(&self, controller: &str, path: &str) -> PathBuf {
        self.root.join(controller).join(path.trim_start_matches('/'))
    }

    /// The folders of the group, one for each version-1 controller that is mounted.
    fn folders(&self, path: &str) -> Vec<(&'static str, PathBuf)> {
        match self.version {
            Version::V2 => vec![("", self.below("", path))],
            Version::V1 => {
                let mounted = V1_CONTROLLERS.iter().filter(|controller| self.root.join(controller).exists());
                mounted.map(|controller| (*controller, self.below(controller, path))).collect()
            }
        }
    }

    pub fn exists(&self, path: &str) -> bool {
        self.folders(path).iter().all(|(_, folder)| folder.is_dir())
    }

    /// Whether the kernel counts what a group has swapped out.
    pub fn limits_swap(&self, path: &str) -> bool {
        match self.version {
            Version::V1 => self.root.join("memory/memory.memsw.limit_in_bytes").exists(),
            Version::V2 => self.below("", path).join("memory.swap.max").exists(),
        }
    }

    /// Makes the group and its parents.
    pub fn create(&self, path: &str) -> io::Result<()> {
        for (_, folder) in self.folders(path) {
            std::fs::create_dir_all(&folder).map_err(|error| named(&folder, &error))?;
        }
        if self.version == Version::V2 {
            self.enable_controllers(path)?;
        }
        Ok(())
    }

    /// Version 2: every ancestor must hand its controllers on.
    fn enable_controllers(&self, path: &str) -> io::Result<()> {
        let mut folder = self.root.clone();
        for part in path.split('/').filter(|part| !part.is_empty()) {
            let there = read(&folder.join("cgroup.controllers"))?;
            for controller in V2_CONTROLLERS.iter().filter(|name| there.split_whitespace().any(|there| there == **name)) {
                let handed_on = write(&folder.join("cgroup.subtree_control"), &format!("+{controller}"));
                // The others limit nothing here; a host can have reasons not to hand them on.
                if NEEDED.contains(controller) {
                    handed_on?;
                }
            }
            folder.push(part);
        }
        Ok(())
    }

    pub fn set(&self, path: &str, limits: &Limits) -> io::Result<()> {
        for (controller, folder) in self.folders(path) {
            for (file, value) in assignments(controller, limits) {
                write(&folder.join(file), &value)?;
            }
        }
        Ok(())
    }

    /// Removes the group and what is below it. A group with processes stays and is an error.
    pub fn remove(&self, path: &str) -> io::Result<()> {
        let mut all: Vec<PathBuf> = self.folders(path).into_iter().map(|(_, folder)| folder).collect();
        if self.version == Version::V1 {
            // The runtime made the group in hierarchies that `create` leaves alone.
            let entries = std::fs::read_dir(&self.root)?;
            all = entries.filter_map(Result::ok).map(|entry| entry.path().join(path.trim_start_matches('/'))).collect();
        }
        // One hierarchy that is still in use does not keep the others.
        let results: Vec<io::Result<()>> = all.iter().filter(|folder| folder.is_dir()).map(|folder| remove_tree(folder)).collect();
        results.into_iter().collect()
    }
}

/// Which files of one folder get which values. Controller empty: version 2.
fn assignments(controller: &str, limits: &Limits) -> Vec<(&'static str, String)> {
    let mut out = Vec::new();
    let max = |value: i64| if value < 0 { "max".to_owned() } else { value.to_string() };
    match controller {
        "cpu" => {
            out.extend(limits.cpu_shares.map(|shares| ("cpu.shares", shares.to_string())));
            if let Some(quota) = limits.cpu_quota_us {
                out.push(("cpu.cfs_period_us", limits.cpu_period_us.to_string()));
                out.push(("cpu.cfs_quota_us", quota.to_string()));
            }
        }
        "memory" => out.extend(limits.memory_bytes.map(|bytes| ("memory.limit_in_bytes", bytes.to_string()))),
        "pids" => out.extend(limits.pids.map(|count| ("pids.max", max(count)))),
        _ => {
            out.extend(limits.cpu_shares.map(|shares| ("cpu.weight", weight(shares).to_string())));
            out.extend(limits.cpu_quota_us.map(|quota| ("cpu.max", format!("{} {}", max(quota), limits.cpu_period_us))));
            out.extend(limits.memory_bytes.map(|bytes| ("memory.max", max(bytes))));
            out.extend(limits.memory_min.map(|bytes| ("memory.min", max(bytes))));
            out.extend(limits.memory_low.map(|bytes| ("memory.low", max(bytes))));
            out.extend(limits.memory_high.map(|bytes| ("memory.high", max(bytes))));
            out.extend(limits.pids.map(|count| ("pids.max", max(count))));
        }
    }
    out
}

/// Version 1's shares (2 to 262144) as version 2's weight (1 to 10000), so that the defaults 1024 and 100 are the same. The formula is that of
/// opencontainers/cgroups, which upstream uses since 1.35: a parabola through the three points, in logarithms.
pub fn weight(shares: i64) -> u64 {
    let log = (shares.clamp(2, 262_144) as f64).log2();
    let exponent = (log * log + 125.0 * log) / 612.0 - 7.0 / 34.0;
    // Rounding must not lift a whole number to the next one.
    ((10f64.powf(exponent) - 1e-9).ceil() as u64).clamp(1, 10_000)
}

fn remove_tree(folder: &Path) -> io::Result<()> {
    for entry in std::fs::read_dir(folder).map_err(|error| named(folder, &error))? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            remove_tree(&entry.path())?;
        }
    }
    match std::fs::remove_dir(folder) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(named(folder, &error)),
        _ => Ok(()),
    }
}

fn read(path: &Path) -> io::Result<String> {
    std::fs::read_to_string(path).map_err(|error| named(path, &error))
}

#[cfg(test)]
mod tests;

//! The cgroup of a rootless cluster, below one that is delegated to the user.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use node_state::layout;
use rustix::fs::Access;

use crate::cluster::Cluster;

const ROOT: &str = "/sys/fs/cgroup";
const RECORD: &str = "cgroups.json";
/// In cgroup v2, a cgroup that passes controllers to its children cannot hold processes. They move to this child.
const LEAF: &str = "oxikube-processes";
const CONTROLLERS: [&str; 3] = ["cpu", "memory", "pids"];
pub const DELEGATION_ADVICE: &str = "use cgroup v2 and a systemd login session (loginctl enable-linger), with `Delegate=yes` under \
    `[Service]` in /etc/systemd/system/user@.service.d/delegate.conf";

/// This process's cgroup in one hierarchy.
pub struct Current {
    mount_point: PathBuf,
    directory: PathBuf,
}

pub fn is_v2() -> bool {
    Path::new(ROOT).join("cgroup.controllers").exists()
}

pub fn current() -> Vec<Current> {
    let parse = |line: &str| {
        let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
        let name = if controllers.is_empty() && !is_v2() { "unified" } else { controllers.trim_start_matches("name=") };
        let mount_point = Path::new(ROOT).join(name).canonicalize().ok()?;
        Some(Current { directory: mount_point.join(path.trim_end_matches(LEAF).trim_matches('/')), mount_point })
    };
    fs::read_to_string("/proc/self/cgroup").unwrap_or_default().lines().filter_map(parse).collect()
}

pub fn is_delegated() -> bool {
    let all = current();
    !all.is_empty() && all.iter().all(|own| rustix::fs::access(&own.directory, Access::WRITE_OK).is_ok())
}

/// The cluster's cgroups, as the host sees them.
pub struct Owned(Vec<PathBuf>);

impl Owned {
    pub fn of(cluster: &Cluster) -> Self {
        Self(layout::read_json(&cluster.directory.join(RECORD)).ok().flatten().unwrap_or_default())
    }

    /// Creates them, and moves this process there.
    pub(super) fn enter(cluster: &Cluster, parents: &[Current]) -> Result<Self> {
        Self::of(cluster).remove();
        let name = format!("oxikube-cluster-{:016x}", cluster.record()?.id);
        let owned = Self(parents.iter().map(|parent| parent.directory.join(&name)).collect());
        layout::write_json(&cluster.directory.join(RECORD), &owned.0)?;
        for (Current { directory: parent, .. }, own) in parents.iter().zip(&owned.0) {
            pass_controllers(parent)?;
            fs::create_dir_all(own).with_context(|| format!("cannot create {}", own.display()))?;
            // A cpuset of v1 starts empty.
            for file in ["cpuset.cpus", "cpuset.mems"].into_iter().filter(|file| !is_v2() && own.join(file).exists()) {
                fs::write(own.join(file), fs::read(parent.join(file))?)?;
            }
            fs::write(own.join("cgroup.procs"), "0").with_context(|| format!("cannot enter {}", own.display()))?;
        }
        Ok(owned)
    }

    /// In the new namespaces: makes each the root of its hierarchy.
    pub(super) fn mount(&self, parents: &[Current]) -> Result<()> {
        for (parent, own) in parents.iter().zip(&self.0) {
            pass_controllers(own)?;
            rustix::mount::mount_bind(own, &parent.mount_point).with_context(|| format!("cannot mount {}", own.display()))?;
        }
        Ok(())
    }

    /// An exiting process releases the cluster's lock before it leaves its cgroup, so this retries for a while.
    pub fn remove(&self) {
        for _ in 0..250 {
            self.0.iter().for_each(|directory| remove_tree(directory));
            if !self.0.iter().any(|directory| directory.exists()) {
                return;
            }
            std::thread::sleep(std::time::Duration::from_millis(20));
        }
    }
}

/// systemd may be removing it too.
fn remove_tree(directory: &Path) {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir())).for_each(|entry| remove_tree(&entry.path()));
    _ = fs::remove_dir(directory);
}

fn pass_controllers(directory: &Path) -> Result<()> {
    if !is_v2() {
        return Ok(());
    }
    let available = fs::read_to_string(directory.join("cgroup.controllers"))?;
    let missing: Vec<&str> = CONTROLLERS.into_iter().filter(|name| !available.split_whitespace().any(|known| known == *name)).collect();
    ensure!(
        missing.is_empty(),
        "these cgroup controllers are not delegated to this user: {}. Use sudo, or {DELEGATION_ADVICE}",
        missing.join(", ")
    );
    fs::create_dir_all(directory.join(LEAF))?;
    let attempt = || {
        // A process may exit meanwhile, or start another.
        fs::read_to_string(directory.join("cgroup.procs"))?
            .lines()
            .for_each(|pid| _ = fs::write(directory.join(LEAF).join("cgroup.procs"), pid));
        fs::write(directory.join("cgroup.subtree_control"), format!("+{}", available.trim().replace(' ', " +")))
    };
    attempt()
        .or_else(|_| attempt())
        .or_else(|_| attempt())
        .with_context(|| format!("cannot enable the controllers of {}", directory.display()))
}

//! How a command of an ordinary user starts a supervisor, and removes what the nodes have left.

use std::os::unix::process::CommandExt;
use std::process::Command;
use std::sync::LazyLock;

use anyhow::{Result, ensure};

use super::cgroups::{self, DELEGATION_ADVICE, Owned};
use super::ids;
use crate::cluster::Cluster;
use crate::error::Error;
use crate::name::Name;
use crate::spec::Spec;

/// These need privileges on the host.
pub const CONTAINERD_CONFIG: &str =
    "[plugins.\"io.containerd.grpc.v1.cri\"]\ndisable_apparmor = true\nrestrict_oom_score_adj = true\ndisable_hugetlb_controller = true\n";
const IN_SCOPE: [&str; 7] = ["systemd-run", "--user", "--scope", "--quiet", "--collect", "--property=Delegate=yes", "--"];

static HAS_USER_MANAGER: LazyLock<bool> = LazyLock::new(|| {
    cgroups::is_v2() && Command::new(IN_SCOPE[0]).args(&IN_SCOPE[1..]).arg("true").output().is_ok_and(|output| output.status.success())
});

pub fn is_needed(spec: &Spec) -> bool {
    spec.kind.is_real() && !rustix::process::geteuid().is_root()
}

pub fn is_in_user_namespace() -> bool {
    std::fs::read_to_string("/proc/self/uid_map").is_ok_and(|map| !map.split_whitespace().eq(["0", "0", "4294967295"]))
}

pub fn check_host() -> Result<(), Error> {
    let mut missing = ids::missing();
    if !*HAS_USER_MANAGER && !cgroups::is_delegated() {
        missing.push(format!("a delegated cgroup: {DELEGATION_ADVICE}"));
    }
    if missing.is_empty() { Ok(()) } else { Err(Error::NeedsRoot(missing)) }
}

/// The command that runs the supervisor in a delegated cgroup. Empty if it has to make do with this process's.
pub fn launcher() -> &'static [&'static str] {
    if *HAS_USER_MANAGER { &IN_SCOPE } else { &[] }
}

/// The first step of a supervisor, while it has one thread.
pub fn enter(name: &Name) -> Result<()> {
    let cluster = Cluster::find(name)?;
    if cluster.pid_file().exists() || !is_needed(&cluster.record()?.spec) {
        return Ok(());
    }
    let parents = cgroups::current();
    let owned = Owned::enter(&cluster, &parents)?;
    ids::become_root()?;
    owned.mount(&parents)
}

/// The files of containers belong to subordinate IDs, so only the namespace's root can remove them.
pub fn purge_in_child(cluster: &Cluster) -> Result<()> {
    let output = Command::new("/proc/self/exe").arg0("oxikube").args(["cluster", "purge", &cluster.name.to_string()]).output()?;
    ensure!(output.status.success(), "cannot remove the nodes' files: {}", String::from_utf8_lossy(&output.stderr).trim());
    Ok(())
}

/// The child's side, while it has one thread.
pub fn purge(name: &Name) -> Result<()> {
    let cluster = Cluster::find(name)?;
    ensure!(!cluster.is_formed(), "this command is internal; use `oxikube cluster delete`");
    ids::become_root()?;
    Ok(trash::remove(&cluster.directory.join("nodes"))?)
}

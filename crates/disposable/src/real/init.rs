//! Process 1 of a node. It builds a root file system in which the host's programs are read-only and everything else belongs to the node, so that
//! hostPath volumes, logs and CNI plugins disappear with the cluster.

use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use node_state::layout;
use rustix::mount::{self, MountFlags, MountPropagationFlags, UnmountFlags};
use rustix::process::{Pid, Signal, WaitOptions, kill_process};
use serde::{Deserialize, Serialize};
use tokio::io::AsyncReadExt;
use tokio::signal::unix::{SignalKind, signal};

use super::mounts::{Detached, bind, bind_read_only};
use super::plan::{GATEWAY, PROGRAMS, inside};
use crate::cluster::create_directory;
use crate::real_spec::Mount;

/// This binary, in a node.
pub const BINARY: &str = "/opt/oxikube/oxikube";
pub const TOOLS: &str = "/opt/oxikube";
/// Between SIGTERM and SIGKILL, as in `docker stop`.
pub const GRACE_PERIOD: Duration = Duration::from_secs(10);
/// Not all of /etc, which may configure a node of the host itself.
const SHARED: &str = "/usr /bin /sbin /lib /lib64 /nix /etc/alternatives /etc/apparmor /etc/apparmor.d /etc/ca-certificates /etc/ssl/certs \
    /etc/ssl/cert.pem /etc/ssl/ca-bundle.pem /etc/pki/ca-trust /etc/pki/tls/certs /etc/ld.so.cache /etc/os-release /etc/passwd /etc/group \
    /etc/protocols /etc/services /etc/netconfig /etc/localtime";

#[derive(Default, Serialize, Deserialize)]
pub struct Boot {
    pub mounts: Vec<Mount>,
    pub dns_search: Option<Vec<String>>,
}

/// `boot` is a [`Boot`] in JSON; a supervisor of 0.3.0 passes none.
/// The last component of `root` is the node's name. Returns when standard input closes.
pub async fn run(root: &Path, boot: Option<&str>) -> Result<()> {
    ensure!(std::process::id() == 1, "this command is internal; use `oxikube cluster create`");
    // The host's /proc is still mounted, so this is the host's number for this process.
    let pid = fs::read_link("/proc/self")?;
    let root = root.canonicalize()?;
    let name = root.file_name().context("the node has no name")?.to_string_lossy();
    rustix::system::sethostname(name.as_bytes())?;
    let boot: Boot = boot.map(serde_json::from_str).transpose()?.unwrap_or_default();
    let mounts = boot.mounts.iter().map(Detached::open).collect::<Result<Vec<_>>>()?;
    mount::mount_change("/", MountPropagationFlags::PRIVATE | MountPropagationFlags::REC)?;
    create_files(&root, &name, &boot).context("creating the node's files")?;
    mount_all(&root).context("mounting the node's file systems")?;
    switch_root(&root).context("changing the root directory")?;
    mounts.into_iter().try_for_each(Detached::attach)?;
    // For volumes with mount propagation. No mount is a peer of the host's, so nothing propagates there.
    mount::mount_change("/", MountPropagationFlags::SHARED | MountPropagationFlags::REC)?;
    let (mut exits, mut shutdown, mut input) = (signal(SignalKind::child())?, signal(SignalKind::terminate())?, tokio::io::stdin());
    steps::say!("{}", pid.display());
    loop {
        tokio::select! {
            _ = exits.recv() => while let Ok(Some(_)) = rustix::process::wait(WaitOptions::NOHANG) {},
            _ = input.read_u8() => return Ok(()),
            _ = shutdown.recv() => {
                _ = tokio::time::timeout(GRACE_PERIOD, stop_containers()).await;
                // Returning would wait for the blocked read of standard input.
                std::process::exit(0)
            }
        }
    }
}

/// Only at the first start: afterwards the files belong to the node.
fn create_files(root: &Path, name: &str, boot: &Boot) -> Result<()> {
    if root.join("etc/machine-id").exists() {
        return Ok(());
    }
    for (directory, mode) in [("var/lib", 0o755), ("var/log", 0o755), ("var/tmp", 0o1777), ("tmp", 0o1777), ("root", 0o700)] {
        create_directory(&root.join(directory), 0o755)?;
        fs::set_permissions(root.join(directory), fs::Permissions::from_mode(mode))?;
    }
    symlink("../run", root.join("var/run"))?;
    symlink("../proc/self/mounts", root.join("etc/mtab"))?;
    create_directory(&inside(root, TOOLS), 0o755)?;
    symlink("oxikube", inside(root, TOOLS).join("kubectl"))?;
    let of_host = |path| fs::read_to_string(path).unwrap_or_default();
    let search = of_host("/etc/resolv.conf").lines().rfind(|line| line.starts_with("search")).unwrap_or_default().to_owned();
    let search = match boot.dns_search.as_deref() {
        None => search,
        Some([]) => String::new(),
        Some(domains) => format!("search {}", domains.join(" ")),
    };
    let files = [
        ("etc/hostname", name.to_owned()),
        ("etc/hosts", format!("127.0.0.1 localhost\n127.0.1.1 {name}\n{}", of_host("/etc/hosts"))),
        ("etc/nsswitch.conf", "hosts: files dns".to_owned()),
        ("etc/resolv.conf", format!("nameserver {}\n{search}", GATEWAY.addr())),
        ("etc/machine-id", format!("{:032x}", rand::random::<u128>())),
    ];
    Ok(files.iter().try_for_each(|(path, text)| layout::write(&root.join(path), format!("{}\n", text.trim_end()).as_bytes()))?)
}

fn mount_all(root: &Path) -> Result<()> {
    // pivot_root needs a mount point. The remount clears the noexec, nosuid and nodev of a hardened /var.
    mount::mount_bind(root, root)?;
    match mount::mount_remount(root, MountFlags::BIND, "") {
        // In a user namespace those flags are locked.
        Err(rustix::io::Errno::PERM) => {}
        result => result?,
    }
    bind(Path::new("/dev"), &root.join("dev"))?;
    for (path, kind, options) in
        [("proc", "proc", c""), ("sys", "sysfs", c""), ("run", "tmpfs", c"mode=755"), ("dev/shm", "tmpfs", c"mode=1777")]
    {
        create_directory(&root.join(path), 0o755)?;
        mount::mount(kind, root.join(path), kind, MountFlags::NOSUID | MountFlags::NODEV, options).context(path)?;
    }
    for path in ["/sys/fs/cgroup", "/sys/kernel/security"].map(Path::new).into_iter().filter(|path| path.exists()) {
        bind(path, &inside(root, path))?;
    }
    for path in shared_paths() {
        bind_read_only(&path, &inside(root, &path))?;
    }
    bind_read_only(&std::env::current_exe()?, &inside(root, BINARY))
}

/// Includes the programs that a node needs, wherever PATH has them.
fn shared_paths() -> Vec<PathBuf> {
    let mut paths: Vec<PathBuf> = SHARED.split_whitespace().map(PathBuf::from).filter(|path| path.exists()).collect();
    let programs = PROGRAMS.iter().map(|(program, _)| *program).chain(["containerd-shim-runc-v2", "busybox"]);
    for path in programs.filter_map(host::programs::find).flat_map(|path| [path.canonicalize().ok(), Some(path)]).flatten() {
        if path.is_absolute() && path.iter().all(|part| part != "..") && !paths.iter().any(|shared| path.starts_with(shared)) {
            paths.push(path);
        }
    }
    paths
}

fn switch_root(root: &Path) -> std::io::Result<()> {
    std::env::set_current_dir(root)?;
    rustix::process::pivot_root(".", ".")?;
    mount::unmount(".", UnmountFlags::DETACH)?;
    std::env::set_current_dir("/")
}

async fn stop_containers() {
    // Otherwise they would restart the containers, or record an interrupted Job as finished.
    let daemons = ["oxikube", "containerd"].map(|name| kubeadm::daemon::running(&Path::new(layout::RUN).join(format!("{name}.pid")), name));
    daemons.into_iter().flatten().for_each(|pid| _ = kill_process(pid, Signal::KILL));
    containers().for_each(|pid| _ = kill_process(pid, Signal::TERM));
    while containers().next().is_some() {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// The main process of each container: a child of a shim. Not the sandboxes, whose exit kills a pod that shares its PID namespace.
fn containers() -> impl Iterator<Item = Pid> {
    let arguments = |pid: &str| fs::read(format!("/proc/{pid}/cmdline")).map(|bytes| String::from_utf8_lossy(&bytes).into_owned()).ok();
    fs::read_dir("/proc").into_iter().flatten().flatten().filter_map(move |entry| {
        let (pid, status) = (entry.file_name().into_string().ok()?, fs::read_to_string(entry.path().join("status")).ok()?);
        let parent = status.lines().find_map(|line| line.strip_prefix("PPid:"))?.trim();
        let is_container = arguments(parent)?.contains("containerd-shim") && !arguments(&pid)?.ends_with("pause\0");
        Pid::from_raw(pid.parse().ok()?).filter(|_| is_container)
    })
}

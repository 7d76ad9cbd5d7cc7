//! Finds out whose processes and directories a command would act on. A mistyped or copied `--data-dir` still has the real node's defaults.

use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use kubeadm::daemon::running;
use node_state::installation::legacy;
use node_state::{Installation, Layout, layout};

fn arguments(process: &Path) -> Vec<Vec<u8>> {
    fs::read(process.join("cmdline")).unwrap_or_default().split(|byte| *byte == 0).map(<[u8]>::to_vec).collect()
}

fn path_flag(process: &Path, flag: &str) -> Option<PathBuf> {
    let (arguments, assigned) = (arguments(process), format!("{flag}="));
    let value = arguments
        .windows(2)
        .find_map(|pair| if pair[0] == flag.as_bytes() { Some(&pair[1][..]) } else { pair[0].strip_prefix(assigned.as_bytes()) })?;
    Some(fs::read_link(process.join("cwd")).unwrap_or_default().join(OsStr::from_bytes(value)))
}

fn data_directory(daemon: &Path) -> Option<PathBuf> {
    let arguments = arguments(daemon);
    let is_daemon = matches!(&arguments.get(1)?[..], b"up" | b"join") && arguments.iter().any(|argument| argument == b"--foreground");
    is_daemon.then(|| path_flag(daemon, "--data-dir").unwrap_or_else(|| layout::DATA.into()))
}

fn is_same(one: &Path, other: &Path) -> bool {
    one == other || one.canonicalize().is_ok_and(|one| other.canonicalize().is_ok_and(|other| one == other))
}

/// The data directory of the daemon or containerd that runs in `layout.run`.
pub fn run_directory_user(layout: &Layout) -> Option<PathBuf> {
    let process = |file: PathBuf, name| Some(PathBuf::from(format!("/proc/{}", running(&file, name)?.as_raw_nonzero())));
    let of_containerd = || Some(path_flag(&process(layout.containerd_pid_file(), "containerd")?, "--config")?.parent()?.to_owned());
    process(layout.pid_file(), "oxikube").and_then(|daemon| data_directory(&daemon)).or_else(of_containerd)
}

/// The same, if that is another node's. A data directory that was moved is still the same node.
pub fn other_run_directory_user(layout: &Layout) -> Option<PathBuf> {
    let was_moved = |from: &Path| layout.has_cluster() && !from.exists();
    run_directory_user(layout).filter(|data| !is_same(data, &layout.data) && !was_moved(data))
}

/// The data directory of another node that runs in this network namespace, and so owns the pod bridge and the nftables rules.
pub fn other_node(layout: &Layout) -> Option<PathBuf> {
    let network = fs::read_link("/proc/self/ns/net").ok()?;
    let processes = fs::read_dir("/proc").ok()?.flatten().map(|entry| entry.path());
    let is_root = |process: &Path| process.metadata().is_ok_and(|metadata| std::os::unix::fs::MetadataExt::uid(&metadata) == 0);
    let local = processes.filter(|process| is_root(process) && fs::read_link(process.join("ns/net")).is_ok_and(|its| its == network));
    local
        .filter_map(|process| data_directory(&process))
        .find(|data| !is_same(data, &layout.data) && Layout { data: data.clone(), ..layout.clone() }.has_cluster())
}

/// Whether the credentials in `layout.config` belong to this data directory, and not to a later cluster or to the original of a copy.
pub fn owns_config_directory(layout: &Layout, node: Option<&Installation>) -> anyhow::Result<bool> {
    let original = legacy::State::read(layout)?.and_then(|state| state.layout());
    if original.is_some_and(|original| {
        !is_same(&original.data, &layout.data) && original.has_cluster() && is_same(&original.config, &layout.config)
    }) {
        return Ok(false);
    }
    let (found, own) = (pki::files::read(&layout.cluster_id_file())?, node.and_then(|node| node.identity.cluster_id.clone()));
    Ok(found.is_none() || found == own || layout.restore_marker().exists())
}

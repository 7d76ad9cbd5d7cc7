//! Taking away what a cluster made on the host: interfaces, packet filter rules, mounts, cgroups. Every step goes on when another fails; all faults are told.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use kubeadm::unmount_below;
use node_state::layout::Layout;

/// Removes everything; an error lists what stayed and why.
pub fn host(layout: &Layout, owns_network: bool) -> Result<()> {
    let mut faults = Vec::new();
    let mut note = |what: &str, result: Result<()>| {
        if let Err(error) = result {
            faults.push(format!("{what}: {error:#}"));
        }
    };
    note("mounts", unmount(layout));
    match ::host::LinuxNet::here() {
        Ok(_) if !owns_network => {}
        Ok(net) => {
            let place = network::agent::Options {
                node_name: String::new(),
                cni_conf_dir: layout.cni_conf(),
                cni_data_dir: layout.cni_state(),
                ..Default::default()
            };
            for error in network::agent::cleanup(&net, &place, true) {
                note("pod network", Err(error.into()));
            }
            note("service rules", proxy::cleanup(&net).map_err(Into::into));
            note("virtual IPs", vip::cleanup(&net).map_err(Into::into));
            note("network policies", policy::cleanup(&net, &layout.cni_state()).map_err(Into::into));
        }
        Err(error) => note("network", Err(error.into())),
    }
    note("cgroups", remove_cgroups(&layout.cgroup_root()));
    if faults.is_empty() {
        return Ok(());
    }
    bail!("something stayed behind:\n  - {}", faults.join("\n  - "))
}

/// What pods and their runtime have mounted. Disks that somebody has given the cluster stay: without them its next start would find empty folders.
fn unmount(layout: &Layout) -> Result<()> {
    let runtime = [layout.kubelet(), layout.data.join("containerd"), layout.run.join("containerd"), layout.run.join("runc")];
    layout.made().iter().filter(|path| runtime.contains(path)).try_for_each(|path| unmount_below(path))
}

/// Removes the pods' tree below `cgroup_root`, and that if it is not the root, on cgroup v1 and v2. What is busy belongs to pods of somebody else and stays.
pub fn remove_cgroups(cgroup_root: &str) -> Result<()> {
    let own = if cgroup_root == "/" { "kubepods" } else { cgroup_root.trim_start_matches('/') };
    let root = Path::new("/sys/fs/cgroup");
    // What the tree is called where the runtime leaves its groups to systemd.
    let slice = format!("{}.slice", own.replace('-', "_"));
    let mut places = vec![root.to_owned()];
    if let Ok(controllers) = std::fs::read_dir(root) {
        places.extend(controllers.flatten().map(|entry| entry.path()));
    }
    let trees = |name: &str| -> Vec<PathBuf> { places.iter().map(|place| place.join(name)).filter(|tree| tree.is_dir()).collect() };
    for tree in trees(own) {
        remove_tree(&tree)?;
    }
    let slices = trees(&slice);
    for tree in &slices {
        remove_tree(tree)?;
    }
    // systemd stops all that is in a slice, so only an empty one is stopped.
    if !slices.is_empty() && trees(&slice).is_empty() {
        host::systemd::Systemd::default().stop(&slice).with_context(|| format!("stopping {slice}"))?;
    }
    Ok(())
}

fn remove_tree(dir: &Path) -> Result<()> {
    for entry in std::fs::read_dir(dir).with_context(|| format!("reading {}", dir.display()))? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            remove_tree(&entry.path())?;
        }
    }
    match std::fs::remove_dir(dir) {
        Err(error) if matches!(error.kind(), std::io::ErrorKind::ResourceBusy | std::io::ErrorKind::NotFound) => {
            tracing::debug!(cgroup = %dir.display(), "in use by others");
            Ok(())
        }
        other => other.with_context(|| format!("removing the cgroup {}", dir.display())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disks_of_the_machine_stay_mounted() {
        assert!(rustix::process::geteuid().is_root(), "this test needs root: it mounts a file system");
        let folder = tempfile::tempdir().unwrap();
        let layout = Layout { data: folder.path().join("data"), run: folder.path().join("run"), config: PathBuf::new() };
        let points = ["data/volumes", "data/containerd", "data/photos", "data/kubelet/pods/a", "run/containerd/b"]
            .map(|name| folder.path().join(name));
        for point in &points {
            std::fs::create_dir_all(point).unwrap();
            ::host::mounts::mount_tmpfs(point, None).unwrap();
        }
        layout.claim().unwrap();
        let done = unmount(&layout);
        let left = points.each_ref().map(|point| ::host::mounts::is_mount_point(point).unwrap());
        points.iter().for_each(|point| ::host::mounts::unmount(point).unwrap());
        assert_eq!((done.is_ok(), left), (true, [true, true, true, false, false]));
    }
}

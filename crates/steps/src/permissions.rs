//! Keeps local users out of an installation: creates its directories with explicit modes and repairs those of earlier releases.
//!
//! The data, run and config directories may be shared with other software (`--run-dir /run`), so each entry protects itself.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use kubelet::files;
use node_state::layout::{self, Layout};

const PRIVATE: u32 = 0o700;
/// runc reaches a container's root file system as the pod's remapped user when the pod has a user namespace.
const TRAVERSABLE: u32 = 0o711;
const READABLE: u32 = 0o755;
/// Below containerd's state directory: pods' `/dev/shm`, which containerd leaves open before 1.7.29 and 2.1.5.
const SANDBOX_STATE: [&str; 2] = ["io.containerd.grpc.v1.cri", "io.containerd.sandbox.controller.v1.shim"];
/// Below containerd's root directory: image layers, and container specs with their environment.
const CONTAINERD_DATA: [&str; 2] = ["io.containerd.content.v1.content", "io.containerd.metadata.v1.bolt"];

/// Runs at every start, after `Layout::claim`. Never adds a permission.
pub fn enforce(layout: &Layout, manages_containerd: bool) -> Result<()> {
    for (dir, mode) in directories(layout, manages_containerd) {
        if !dir.exists() {
            files::ensure_dir(&dir, mode).with_context(|| format!("creating {}", dir.display()))?;
        }
    }
    let own = layout.made();
    let roots = [&layout.data, &layout.run].into_iter().filter(|dir| is_dedicated(dir, &own)).map(|dir| (dir.clone(), TRAVERSABLE));
    let entries = own.iter().filter_map(|path| Some((path.clone(), entry_mode(layout, path)?)));
    let nested = directories(layout, manages_containerd).into_iter().filter(|(dir, _)| *dir != layout.run);
    for (path, mode) in roots.chain(entries).chain(nested).filter(|(path, _)| is_owned(path)) {
        files::restrict(&path, mode).with_context(|| format!("restricting the permissions of {}", path.display()))?;
    }
    Ok(())
}

/// The directories that must exist before components create them with a default mode. Parents come first.
fn directories(layout: &Layout, manages_containerd: bool) -> Vec<(PathBuf, u32)> {
    let mut directories = vec![
        (layout.run.clone(), TRAVERSABLE),
        (layout.kubelet(), files::DIR_MODE),
        (layout.volumes(), PRIVATE),
        (layout.data.join("cni"), PRIVATE),
        (layout.manifests(), PRIVATE),
    ];
    if manages_containerd && !layout.is_run_of_others() {
        let (root, state) = (layout.data.join("containerd"), layout.run.join("containerd"));
        directories.push((state.clone(), TRAVERSABLE));
        directories.extend(SANDBOX_STATE.map(|name| (state.join(name), PRIVATE)));
        if root == state {
            directories.extend(CONTAINERD_DATA.map(|name| (root.join(name), PRIVATE)));
        } else {
            directories.push((root, PRIVATE));
        }
    }
    directories
}

fn entry_mode(layout: &Layout, path: &Path) -> Option<u32> {
    if path.is_symlink() && !path.is_dir() {
        // Such as the `kubectl` link, whose target is the installed binary.
        None
    } else if path == layout.kubelet() {
        Some(files::DIR_MODE)
    } else if path == layout.run.join("containerd") {
        Some(TRAVERSABLE)
    } else if path.extension().is_some_and(|extension| extension == "pid") {
        Some(READABLE)
    } else {
        Some(PRIVATE)
    }
}

/// Whether only this installation uses the directory. `/srv` and sticky directories are shared even while they are empty.
fn is_dedicated(dir: &Path, own: &[PathBuf]) -> bool {
    let is_sticky = dir.metadata().is_ok_and(|meta| meta.mode() & 0o1000 != 0);
    let has_only_own = dir.read_dir().is_ok_and(|entries| entries.flatten().all(|entry| own.contains(&entry.path())));
    dir == Path::new(layout::DATA) || (has_only_own && !is_sticky && dir.parent() != Some(Path::new("/")))
}

/// Another user's file is not ours to change, and another user's symlink is not followed.
fn is_owned(path: &Path) -> bool {
    let user = rustix::process::geteuid().as_raw();
    [path.symlink_metadata(), path.metadata()].into_iter().all(|meta| meta.is_ok_and(|meta| meta.uid() == user))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn own_entries_are_repaired_and_shared_ones_are_kept() {
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| dir.path().join(name);
        let layout = Layout { data: at("data"), run: at("run"), config: at("config") };
        for name in ["data/cluster.json", "data/volumes/pvc/db", "run/containerd/containerd.sock", "binary"] {
            layout::write(&at(name), b"x").unwrap();
        }
        std::os::unix::fs::symlink(at("binary"), at("data/kubectl")).unwrap();
        let names = ["data", "data/cluster.json", "data/volumes", "data/volumes/pvc", "run", "run/containerd", "binary"];
        for name in names {
            std::fs::set_permissions(at(name), std::fs::Permissions::from_mode(0o755)).unwrap();
        }
        enforce(&layout, true).unwrap();
        assert_eq!(names.map(|name| at(name).metadata().unwrap().mode() & 0o777), [0o711, 0o700, 0o700, 0o755, 0o755, 0o755, 0o755]);
    }
}

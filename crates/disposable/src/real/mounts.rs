//! Mounts the host's files in a node. They exist only in its mount namespace, so deleting the node's directory never reaches them.

use std::fs::{DirBuilder, File};
use std::io::{self, ErrorKind};
use std::os::fd::OwnedFd;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use rustix::fs::CWD;
use rustix::mount::{self, MountFlags, MountPropagationFlags, MoveMountFlags, OpenTreeFlags};

use crate::real_spec::Mount;

pub fn bind(source: &Path, target: &Path) -> Result<()> {
    create_mount_point(target, source.is_dir()).with_context(|| target.display().to_string())?;
    mount::mount_bind_recursive(source, target).with_context(|| source.display().to_string())
}

pub fn bind_read_only(source: &Path, target: &Path) -> Result<()> {
    bind(source, target)?;
    make_read_only(target)
}

fn make_read_only(target: &Path) -> Result<()> {
    // A remount does not reach submounts, such as a separate /usr/local.
    for point in host::mounts::below(target)? {
        let current = MountFlags::from_bits_truncate(rustix::fs::statvfs(&point)?.f_flag.bits() as u32);
        let kept = current & (MountFlags::NOSUID | MountFlags::NODEV | MountFlags::NOEXEC);
        mount::mount_remount(&point, MountFlags::BIND | MountFlags::RDONLY | kept, "").with_context(|| point.display().to_string())?;
    }
    Ok(())
}

fn create_mount_point(path: &Path, is_directory: bool) -> io::Result<()> {
    if is_directory {
        DirBuilder::new().recursive(true).mode(0o755).create(path)?;
    } else if let Some(parent) = path.parent().filter(|_| !path.exists()) {
        create_mount_point(parent, true)?;
        File::options().write(true).create_new(true).mode(0o644).open(path)?;
    }
    Ok(())
}

fn clone_tree(path: &Path) -> Result<OwnedFd> {
    let flags = OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC | OpenTreeFlags::AT_RECURSIVE;
    mount::open_tree(CWD, path, flags).with_context(|| format!("cannot mount {}", path.display()))
}

/// A user's mount. It is opened before the root directory changes and attached afterwards, so that symbolic links resolve on the right side.
pub struct Detached<'a> {
    mount: &'a Mount,
    tree: OwnedFd,
    is_directory: bool,
}

impl<'a> Detached<'a> {
    pub fn open(mount: &'a Mount) -> Result<Self> {
        Ok(Self { mount, tree: clone_tree(&mount.host)?, is_directory: mount.host.is_dir() })
    }

    pub fn attach(self) -> Result<()> {
        let attach = || {
            let target = self.mount_point()?;
            mount::move_mount(&self.tree, "", CWD, &target, MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH)?;
            if !self.mount.propagate {
                mount::mount_change(&target, MountPropagationFlags::PRIVATE | MountPropagationFlags::REC)?;
            }
            if self.mount.read_only { make_read_only(&target) } else { Ok(()) }
        };
        attach().with_context(|| format!("cannot mount {} at {}", self.mount.host.display(), self.mount.node.display()))
    }

    fn mount_point(&self) -> Result<PathBuf> {
        let path = &self.mount.node;
        ensure!(
            path.exists() || !path.starts_with("/dev") || path.starts_with("/dev/shm"),
            "nodes share the host's /dev, which lacks this path"
        );
        match create_mount_point(path, self.is_directory) {
            Err(error) if error.kind() == ErrorKind::ReadOnlyFilesystem => {
                overlay(&path.ancestors().find(|directory| directory.exists()).unwrap_or(path).canonicalize()?)?;
                create_mount_point(path, self.is_directory)?;
            }
            created => created?,
        }
        Ok(path.canonicalize()?)
    }
}

/// Makes room for a mount point among the host's read-only files, as for a CA in /usr/local/share/ca-certificates.
fn overlay(directory: &Path) -> Result<()> {
    let layer = format!("/run/overlays/{:016x}", rand::random::<u64>());
    ["upper", "work"].iter().try_for_each(|name| create_mount_point(&Path::new(&layer).join(name), true))?;
    let options = std::ffi::CString::new(format!("lowerdir={},upperdir={layer}/upper,workdir={layer}/work", directory.display()))?;
    // An overlay shows none of the mounts in its lower directory, so they are mounted again on top.
    let mut points = host::mounts::below(directory)?;
    points.retain(|point| point != directory && point.exists());
    points.sort();
    points.dedup_by(|inner, outer| inner.starts_with(outer));
    let trees = points.iter().map(|point| clone_tree(point)).collect::<Result<Vec<_>>>()?;
    mount::mount("overlay", directory, "overlay", MountFlags::empty(), options.as_c_str())?;
    for (tree, point) in trees.iter().zip(&points) {
        mount::move_mount(tree, "", CWD, point, MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH)?;
    }
    Ok(())
}

//! Which mount a path is on, and how full it is.

use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::Path;

use rustix::fs::{AtFlags, Mode, OFlags, StatxFlags};
use serde::{Deserialize, Serialize};

use crate::{Result, at};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Amount {
    pub bytes: u64,
    pub inodes: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Space {
    pub capacity: Amount,
    pub available: Amount,
}

impl Space {
    /// Of the file system that has `path`, or would have it once it is created.
    pub fn of(path: &Path) -> Result<Self> {
        let disk = rustix::fs::statvfs(nearest_existing(path)).map_err(at(path))?;
        let amount = |blocks: u64, inodes| Amount { bytes: blocks.saturating_mul(disk.f_frsize), inodes };
        Ok(Self { capacity: amount(disk.f_blocks, disk.f_files), available: amount(disk.f_bavail, disk.f_favail) })
    }

    /// Whether a file system with these sizes in bytes appears to draw on the same space. Device numbers cannot tell: Btrfs subvolumes share their
    /// capacity, and ZFS datasets only what is available.
    pub fn is_shared_with(&self, capacity: u64, available: u64) -> bool {
        const WRITTEN_MEANWHILE: u64 = 16 << 20;
        self.capacity.bytes == capacity || self.available.bytes.abs_diff(available) < WRITTEN_MEANWHILE
    }

    /// A capacity of zero means no fixed limit, as for inodes on Btrfs and bytes on some FUSE file systems.
    pub fn has(&self, wanted: Amount) -> bool {
        (self.capacity.bytes == 0 || self.available.bytes >= wanted.bytes)
            && (self.capacity.inodes == 0 || self.available.inodes >= wanted.inodes)
    }
}

fn nearest_existing(path: &Path) -> &Path {
    path.ancestors().find(|path| path.exists()).unwrap_or(Path::new("."))
}

/// Identifies the mount that has `path`, or would have it. Unlike a device number, it distinguishes bind mounts. Follows symbolic links.
pub fn mount_id(path: &Path) -> Result<u64> {
    let file = rustix::fs::open(nearest_existing(path), OFlags::PATH | OFlags::CLOEXEC, Mode::empty()).map_err(at(path))?;
    mount_of(&file).map_err(at(path))
}

pub(crate) fn mount_of(file: &OwnedFd) -> io::Result<u64> {
    match rustix::fs::statx(file, "", AtFlags::EMPTY_PATH, StatxFlags::MNT_ID) {
        Ok(status) if status.stx_mask & StatxFlags::MNT_ID.bits() != 0 => Ok(status.stx_mnt_id),
        _ => mount_from_proc(file),
    }
}

/// For kernels before 5.8.
pub(crate) fn mount_from_proc(file: &OwnedFd) -> io::Result<u64> {
    let info = std::fs::read_to_string(format!("/proc/self/fdinfo/{}", file.as_raw_fd())).map_err(io::Error::other)?;
    let id = info.lines().find_map(|line| line.strip_prefix("mnt_id:")?.trim().parse().ok());
    id.ok_or_else(|| io::Error::other("the kernel does not report mount IDs"))
}

//! Receives the binary of an order. The file becomes executable only when its checksum and architecture are right.

use std::fs::{File, Permissions};
use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use kubelet::node::info::architecture;
use node_state::{Layout, layout};
use sha2::{Digest, Sha256};
use steps::agent::Order;

/// The staged, the installed and the previous binary.
const COPIES: u64 = 3;

pub struct Upload {
    /// Random, so that only the sender of the order can continue.
    pub id: u64,
    order: Order,
    path: PathBuf,
    file: File,
    hasher: Sha256,
    received: u64,
}

impl Upload {
    pub fn create(layout: &Layout, order: Order) -> Result<Self> {
        let path = layout.staged_binary();
        steps::backups::create_private(path.parent().context("the staged binary has no directory")?)?;
        layout::remove(&path)?;
        let (disk, needed) = (rustix::fs::statvfs(&layout.data)?, order.size.saturating_mul(COPIES));
        ensure!(disk.f_bavail * disk.f_frsize > needed, "{} needs {} of free space", layout.data.display(), backup::human_bytes(needed));
        let file = File::create_new(&path).with_context(|| format!("creating {}", path.display()))?;
        Ok(Self { id: rand::random(), order, path, file, hasher: Sha256::new(), received: 0 })
    }

    pub fn append(&mut self, part: &[u8]) -> Result<()> {
        // Also after a failed write, the checksum must never describe anything but the file.
        let received = std::mem::replace(&mut self.received, u64::MAX).saturating_add(part.len() as u64);
        ensure!(received <= self.order.size, "the binary is larger than its order states");
        self.file.write_all(part).with_context(|| format!("writing {}", self.path.display()))?;
        self.hasher.update(part);
        self.received = received;
        Ok(())
    }

    pub fn finish(self) -> Result<Order> {
        let verify = || {
            let is_intact = self.received == self.order.size && hex::encode(self.hasher.finalize()) == self.order.sha256;
            ensure!(is_intact, "the binary does not have the checksum of its order");
            ensure!(steps::binary::architecture(&self.file) == Some(architecture()), "the binary is not for linux/{}", architecture());
            Ok(self.file.set_permissions(Permissions::from_mode(0o700))?)
        };
        verify().or_else(|error| layout::remove(&self.path).and(Err(error))).map(|()| self.order)
    }
}

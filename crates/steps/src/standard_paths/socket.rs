//! `/run/containerd/containerd.sock` as a hard link to the managed containerd's socket. Unlike a symlink, it works in a pod that mounts only the
//! directory. Unlike a bind mount, another containerd can replace it.

use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::{fs, io};

use anyhow::Result;
use node_state::{Layout, layout};

pub const PATH: &str = "run/containerd/containerd.sock";
const DOCKER_DIRECTORIES: [&str; 6] = ["usr/bin", "usr/sbin", "usr/local/bin", "usr/local/sbin", "opt/bin", "snap/docker/current/bin"];

pub struct Socket {
    standard: PathBuf,
    own: PathBuf,
    /// A third link to the inode, which identifies the standard one after containerd has replaced its socket.
    witness: PathBuf,
    enabled_unit: PathBuf,
    pub docker_directories: Vec<PathBuf>,
}

impl Socket {
    pub fn new(root: &Path, layout: &Layout) -> Self {
        let on_path = std::env::var("PATH").unwrap_or_default();
        let mut directories: Vec<_> = on_path.split(':').filter_map(|path| path.strip_prefix('/')).chain(DOCKER_DIRECTORIES).collect();
        directories.sort_unstable();
        directories.dedup();
        Self {
            standard: root.join(PATH),
            own: layout.containerd_socket(),
            witness: layout.run.join("containerd/published.sock"),
            enabled_unit: root.join("etc/systemd/system/multi-user.target.wants/containerd.service"),
            docker_directories: directories.iter().filter(|_| !is_disposable(layout)).map(|directory| root.join(directory)).collect(),
        }
    }

    /// dockerd adopts whatever is at the path when it starts, and the clients of a system containerd must not reach ours while theirs restarts.
    fn is_reserved(&self) -> bool {
        self.enabled_unit.exists() || self.docker_directories.iter().any(|directory| directory.join("dockerd").is_file())
    }

    fn is_own_link(&self) -> bool {
        let path = &self.standard;
        let inode = |path: &Path| path.symlink_metadata().ok().map(|metadata| (metadata.dev(), metadata.ino()));
        inode(path).is_some_and(|found| inode(&self.witness) == Some(found)) || fs::read_link(path).is_ok_and(|target| target == self.own)
    }

    pub fn publish(&self) -> Result<()> {
        self.withdraw()?;
        // A hostPath volume without a type leaves an empty directory where it found no socket.
        if self.is_reserved() || (self.standard.symlink_metadata().is_ok() && fs::remove_dir(&self.standard).is_err()) {
            tracing::info!(socket = %self.own.display(), "/{PATH} is left to Docker or the system's containerd; node agents need this socket");
            return Ok(());
        }
        self.standard.parent().map_or(Ok(()), |parent| fs::DirBuilder::new().recursive(true).mode(0o711).create(parent))?;
        match fs::hard_link(&self.own, &self.witness).and_then(|()| fs::hard_link(&self.witness, &self.standard)) {
            Err(error) if error.kind() == io::ErrorKind::CrossesDevices => Ok(std::os::unix::fs::symlink(&self.own, &self.standard)?),
            linked => Ok(linked?),
        }
    }

    pub fn yield_if_reserved(&self) -> Result<()> {
        if self.is_own_link() && self.is_reserved() {
            tracing::warn!(socket = %self.own.display(), "releasing /{PATH} to Docker or the system's containerd; node agents need this socket");
            self.withdraw()?;
        }
        Ok(())
    }

    pub fn withdraw(&self) -> Result<()> {
        if self.is_own_link() {
            layout::remove(&self.standard)?;
        }
        layout::remove(&self.witness)
    }
}

/// A node of `oxikube cluster` sees the host's dockerd in `/usr`, but has its own `/run`. Its data directory is named `CLUSTER_ID-INDEX`.
fn is_disposable(layout: &Layout) -> bool {
    let name = layout.data.strip_prefix(layout::DATA).ok().and_then(|name| name.to_str()?.split_once('-'));
    name.is_some_and(|(id, _)| id.len() == 16 && u64::from_str_radix(id, 16).is_ok())
}

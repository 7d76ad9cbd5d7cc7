//! Chooses a snapshotter that works on the data directory's file system.

use std::path::Path;

use serde::{Deserialize, Serialize};

/// Magic numbers (statfs(2)) of file systems that cannot be an overlayfs upper layer: overlayfs, NFS, eCryptfs and 9p.
const NO_UPPER_LAYER: [i128; 4] = [0x794c_7630, 0x6969, 0xf15f, 0x0102_1997];

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Snapshotter {
    Overlayfs,
    /// Copies the image for each container.
    Native,
}

impl Snapshotter {
    /// `root` need not exist yet.
    pub fn detect(root: &Path) -> Self {
        let kind = root.ancestors().find_map(|directory| rustix::fs::statfs(directory).ok()).map(|stats| i128::from(stats.f_type));
        if kind.is_some_and(|kind| NO_UPPER_LAYER.contains(&kind)) { Self::Native } else { Self::Overlayfs }
    }
}

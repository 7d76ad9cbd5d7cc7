//! ReadWriteOncePod for local, hostPath and NFS volumes; CSI volumes have their own records. The scheduler's check misses pods that set
//! `nodeName`, and pods that were deleted by force but still run. An empty file in the owner's directory carries the lock across restarts.

use std::io;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;

use crate::{files, paths};

#[derive(Debug, thiserror::Error)]
pub enum Refusal {
    #[error("volume uses the ReadWriteOncePod access mode and is already in use by another pod")]
    InUse,
    #[error("cannot lock a ReadWriteOncePod volume: {0}")]
    Io(#[from] io::Error),
}

/// Removing it releases the pod's volumes.
pub(super) fn directory(root: &Path, pod_uid: &str) -> PathBuf {
    paths::pod(root, pod_uid).join("exclusive-volumes")
}

/// Makes the pod the only user of a PersistentVolume on this node. Blocks.
pub(super) fn acquire(root: &Path, pod_uid: &str, volume: &str) -> Result<(), Refusal> {
    static ACQUIRING: Mutex<()> = Mutex::new(());
    let _held = ACQUIRING.lock();
    // A volume's name may be too long for a file name with the suffix of a temporary file.
    let lock_of = |uid: &str| directory(root, uid).join(plugins::volumes::hash(&[volume]));
    let is_owner = |uid: &str| match lock_of(uid).try_exists() {
        Err(error) if error.kind() == io::ErrorKind::NotADirectory => Ok(false),
        other => other,
    };
    if is_owner(pod_uid)? {
        return Ok(());
    }
    for other in files::pod_uids(root)? {
        if is_owner(&other)? {
            return Err(Refusal::InUse);
        }
    }
    files::create_dir(&directory(root, pod_uid))?;
    Ok(files::checkpoint(&lock_of(pod_uid), b"")?)
}

//! Bind-mounts a PersistentVolume at `pods/UID/volumes/PLUGIN/PV-NAME`, where backup agents such as Velero's read and restore it.
//! Containers do not use this mount, so it can be added to a running pod.

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use rustix::mount::{MountPropagationFlags, mount_bind, mount_change};

/// A failure is only logged, because the pod works without the mount.
pub(super) fn ensure(volume: &Path, target: &Path) {
    if let Err(error) = bind(volume, target) {
        // An agent would back up an empty directory and report success.
        _ = std::fs::remove_dir(target);
        tracing::warn!(%error, path = %target.display(), "cannot bind-mount a volume in its pod's directory; backup agents will not find it");
    }
}

fn bind(volume: &Path, target: &Path) -> io::Result<()> {
    let inode = |path: &Path| path.metadata().map(|metadata| (metadata.dev(), metadata.ino()));
    if inode(target).ok() != Some(inode(volume)?) {
        host::mounts::unmount(target)?;
        crate::files::create_dir(target)?;
        mount_bind(volume, target)?;
    }
    // Private and not recursive: otherwise the pod's teardown would propagate to disks mounted inside the volume.
    Ok(mount_change(target, MountPropagationFlags::PRIVATE)?)
}

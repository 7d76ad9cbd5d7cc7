//! The file systems that pods fill: the node's own, that of the images, that of the containers' writable layers. They may be one or three; the runtime says
//! where it keeps things (pkg/kubelet/stats, HasDedicatedImageFs).

use std::collections::HashSet;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use api::core::v1::Pod;
use api::features::Gate;

use crate::context::Context;
use crate::pod::sandbox_config::log_directory;
use crate::pod::uid;
use crate::run_blocking;

/// How full one file system is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Disk {
    /// The device's number: two folders of one file system have the same.
    pub device: u64,
    pub capacity: u64,
    pub available: u64,
    /// Blocks that are kept for root are neither available nor used.
    pub used: u64,
    pub inodes: u64,
    pub inodes_free: u64,
}

impl Disk {
    /// The file system that holds `path`.
    pub fn of(path: &Path) -> std::io::Result<Self> {
        let named = |error: std::io::Error| std::io::Error::new(error.kind(), format!("{}: {error}", path.display()));
        let stat = rustix::fs::statvfs(path).map_err(|error| named(error.into()))?;
        Ok(Self {
            device: std::fs::metadata(path).map_err(named)?.dev(),
            capacity: stat.f_blocks * stat.f_frsize,
            available: stat.f_bavail * stat.f_frsize,
            used: stat.f_blocks.saturating_sub(stat.f_bfree) * stat.f_frsize,
            inodes: stat.f_files,
            inodes_free: stat.f_ffree,
        })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Disks {
    pub node: Disk,
    pub images: Disk,
    pub containers: Disk,
}

impl Disks {
    /// Asks the runtime where it keeps images and layers, and looks how full it is there.
    pub async fn measure(context: &Context) -> Result<Self, String> {
        let may_be_split = context.has(Gate::KubeletSeparateDiskGC);
        let places =
            context.cri.image_filesystems().await.map_err(|error| format!("cannot locate the runtime's image file system: {error}"))?;
        let root = context.settings.root_dir.clone();
        let look = move || -> std::io::Result<Self> {
            let node = Disk::of(&root)?;
            let at = |place: Option<&PathBuf>| place.map_or(Ok(None), |path| Disk::of(path).map(Some));
            let images = at(places.images.first())?.unwrap_or(node);
            Ok(Self { node, images, containers: at(places.containers.first().filter(|_| may_be_split))?.unwrap_or(images) })
        };
        run_blocking(look).await.map_err(|error| format!("a file system cannot be measured: {error}"))
    }
}

/// The bytes that a pod keeps on the node's own disk: its emptyDir volumes and its logs. Those in memory are other devices and do not count.
pub async fn kept_by(context: &Context, pod: &Pod) -> u64 {
    // Its other volumes are small or elsewhere, and looking at one whose server is away does not return.
    let own = crate::paths::volume(&context.settings.root_dir, uid(pod), "kubernetes.io/empty-dir", "");
    let folders = [own, log_directory(&context.settings.config.pod_logs_dir, pod)];
    let (root, pod_uid) = (context.settings.root_dir.clone(), uid(pod).to_owned());
    let count = move || folders.iter().map(|folder| size_of(folder)).sum::<u64>() + mounted_files(&root, &pod_uid);
    run_blocking(count).await
}

/// The size of the pod's `/etc/hosts` and termination logs. Containers can write to them, outside their own layers (CVE-2020-8557).
pub fn mounted_files(root: &Path, pod_uid: &str) -> u64 {
    let hosts = std::fs::metadata(crate::paths::etc_hosts(root, pod_uid)).map_or(0, |file| file.blocks() * 512);
    hosts + size_of(&crate::paths::container(root, pod_uid, ""))
}

/// What a folder takes of its file system; mounts below it are left out, and one that is not there takes nothing.
pub fn size_of(folder: &Path) -> u64 {
    taken_by(folder).0
}

/// The same as bytes and inodes.
pub fn taken_by(folder: &Path) -> (u64, u64) {
    let Ok(device) = std::fs::symlink_metadata(folder).map(|meta| meta.dev()) else { return (0, 0) };
    let mut left = vec![folder.to_owned()];
    let (mut bytes, mut inodes) = (0, 0);
    let mut linked = HashSet::new();
    while let Some(path) = left.pop() {
        // What goes while it is counted counts for nothing.
        let Ok(meta) = std::fs::symlink_metadata(&path) else { continue };
        // A file with several names takes its room once.
        if meta.dev() != device || (!meta.is_dir() && meta.nlink() > 1 && !linked.insert(meta.ino())) {
            continue;
        }
        bytes += meta.blocks() * 512;
        inodes += 1;
        if meta.is_dir() {
            left.extend(std::fs::read_dir(&path).into_iter().flatten().filter_map(Result::ok).map(|entry| entry.path()));
        }
    }
    (bytes, inodes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_folders_size_is_all_that_is_in_it() {
        let dir = tempfile::tempdir().unwrap();
        let before = size_of(dir.path());
        std::fs::create_dir(dir.path().join("a")).unwrap();
        std::fs::write(dir.path().join("a/b"), vec![1; 100_000]).unwrap();
        std::os::unix::fs::symlink("/", dir.path().join("link")).unwrap();
        let after = size_of(dir.path());
        assert!((100_000..200_000).contains(&(after - before)), "{before} {after}");
        assert_eq!(size_of(&dir.path().join("none")), 0);
    }

    #[test]
    fn folders_of_one_file_system_are_one_disk() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("a")).unwrap();
        assert_eq!(Disk::of(dir.path()).unwrap().device, Disk::of(&dir.path().join("a")).unwrap().device);
        assert_ne!(Disk::of(dir.path()).unwrap().device, Disk::of(Path::new("/proc")).unwrap().device);
        assert!(Disk::of(Path::new("/nonexistent")).unwrap_err().to_string().starts_with("/nonexistent: "));
    }

    #[test]
    fn hard_links_count_once() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("a"), vec![1; 100_000]).unwrap();
        std::fs::hard_link(dir.path().join("a"), dir.path().join("b")).unwrap();
        let (bytes, inodes) = taken_by(dir.path());
        assert!(bytes < 200_000 && inodes == 2, "{bytes} {inodes}");
    }
}

//! Suspends pods with the cgroup freezer, which needs no container runtime and can be undone. Every call blocks.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

use host::cgroups::{Hierarchies, Version};
use rustix::process::{Pid, Signal, kill_process};

/// Pod cgroups are at most this deep: below `kubepods` and a QoS class.
const DEPTH: u8 = 3;

#[derive(Clone)]
pub struct Freezer {
    version: Version,
    /// The hierarchy in which the kubelet creates pod cgroups, and the one that freezes.
    created: PathBuf,
    freezing: PathBuf,
    /// The node's topmost cgroup, under the cgroupfs and the systemd driver.
    tops: [String; 2],
    kubelet: PathBuf,
}

/// Pods come and go meanwhile.
fn unless_gone<T: Default>(result: io::Result<T>) -> io::Result<T> {
    result.or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(T::default()) } else { Err(error) })
}

fn entries(directory: &Path) -> io::Result<Vec<PathBuf>> {
    unless_gone(fs::read_dir(directory).and_then(|all| all.map(|entry| Ok(entry?.path())).collect()))
}

fn pod_uid(cgroup: &Path) -> Option<String> {
    let name = cgroup.file_name()?.to_str()?;
    let last = name.strip_suffix(".slice").map_or(Some(name), |slice| slice.rsplit('-').next())?;
    Some(last.strip_prefix("pod")?.replace('_', "-"))
}

impl Freezer {
    /// Takes the kubelet's cgroup root and its directory.
    pub fn new(cgroup_root: &str, kubelet: PathBuf) -> Self {
        Self::at(Path::new("/sys/fs/cgroup"), cgroup_root, kubelet)
    }

    fn at(mount: &Path, cgroup_root: &str, kubelet: PathBuf) -> Self {
        let (version, top) =
            (Hierarchies::at(mount).version(), if cgroup_root == "/" { "kubepods" } else { cgroup_root.trim_matches('/') });
        let [created, freezing] = ["cpu", "freezer"].map(|name| if version == Version::V1 { mount.join(name) } else { mount.to_owned() });
        Self { version, created, freezing, tops: [top.to_owned(), format!("{}.slice", top.replace('-', "_"))], kubelet }
    }

    pub(super) fn is_available(&self) -> bool {
        let control = if self.version == Version::V1 { "cgroup.procs" } else { "cgroup.freeze" };
        self.freezing.exists() && self.tops.iter().any(|top| self.created.join(top).join(control).exists())
    }

    /// Each pod's UID and freezer cgroup.
    fn pods(&self) -> io::Result<Vec<(String, PathBuf)>> {
        let (mut found, mut pending) = (Vec::new(), self.tops.iter().map(|top| (self.created.join(top), 1)).collect::<Vec<_>>());
        while let Some((parent, depth)) = pending.pop() {
            for child in entries(&parent)?.into_iter().filter(|child| child.is_dir()) {
                match pod_uid(&child) {
                    Some(uid) => found.push((uid, self.freezing.join(child.strip_prefix(&self.created).map_err(io::Error::other)?))),
                    None if depth < DEPTH => pending.push((child, depth + 1)),
                    None => {}
                }
            }
        }
        Ok(found)
    }

    /// The control file, and its values for thawed and frozen.
    fn control(&self, cgroup: &Path) -> (PathBuf, &'static str, &'static str) {
        match self.version {
            Version::V1 => (cgroup.join("freezer.state"), "THAWED", "FROZEN"),
            Version::V2 => (cgroup.join("cgroup.freeze"), "0", "1"),
        }
    }

    /// Freezes all pods but the exempt ones. Returns true once they have stopped and their volumes are flushed.
    pub(super) fn suspend(&self, exempt: &BTreeSet<String>) -> io::Result<bool> {
        let (mut pods, mut are_frozen) = (self.pods()?, true);
        pods.retain(|(uid, _)| !exempt.contains(uid));
        for (_, cgroup) in &pods {
            // In version 1 the runtime creates it, perhaps at this moment.
            fs::create_dir_all(cgroup)?;
            let (file, _, frozen) = self.control(cgroup);
            fs::write(&file, frozen)?;
            let state = fs::read_to_string(if self.version == Version::V1 { file } else { cgroup.join("cgroup.events") })?;
            are_frozen &= state.lines().any(|line| matches!(line, "FROZEN" | "frozen 1"));
        }
        if are_frozen {
            pods.iter().try_for_each(|(uid, _)| self.flush(uid))?;
        }
        Ok(are_frozen)
    }

    /// Dirty pages would otherwise reach the volume after it has moved.
    fn flush(&self, uid: &str) -> io::Result<()> {
        for (path, _) in self.shared_mounts(uid)? {
            rustix::fs::syncfs(File::open(path)?)?;
        }
        for volume in entries(&self.kubelet.join("plugins/kubernetes.io/csi/volumeDevices/publish"))? {
            let path = volume.join(uid);
            if fs::metadata(&path).is_ok_and(|metadata| metadata.file_type().is_block_device()) {
                File::open(path)?.sync_all()?;
            }
        }
        Ok(())
    }

    /// The mounted CSI and NFS volumes of a pod, with their device numbers.
    fn shared_mounts(&self, uid: &str) -> io::Result<Vec<(PathBuf, u64)>> {
        let (volumes, mut found) = (self.kubelet.join("pods").join(uid).join("volumes"), Vec::new());
        let csi = entries(&volumes.join("kubernetes.io~csi"))?.into_iter().map(|volume| volume.join("mount"));
        for path in csi.chain(entries(&volumes.join("kubernetes.io~nfs"))?) {
            let (device, own) = (unless_gone(fs::metadata(&path).map(|metadata| Some(metadata.dev())))?, fs::metadata(&volumes)?.dev());
            found.extend(device.filter(|device| *device != own).map(|device| (path, device)));
        }
        Ok(found)
    }

    fn suspended(&self) -> io::Result<Vec<(String, PathBuf)>> {
        let mut pods = self.pods()?;
        pods.retain(|(_, cgroup)| {
            let (file, thawed, _) = self.control(cgroup);
            fs::read_to_string(file).is_ok_and(|state| state.trim() != thawed)
        });
        Ok(pods)
    }

    /// Whether a suspended pod that no longer exists has a disk mounted. Another node may have changed it, so even an unmount could corrupt it.
    pub(super) fn has_stale_disk(&self, existing: &BTreeSet<String>) -> io::Result<bool> {
        let is_disk = |(path, device): &(PathBuf, u64)| {
            rustix::fs::major(*device) != 0 || rustix::fs::statfs(path).is_ok_and(|found| found.f_type == libc::BTRFS_SUPER_MAGIC)
        };
        // A volume whose attachment was revoked may fail in any way.
        let is_stale = |uid: &String| !existing.contains(uid) && self.shared_mounts(uid).map_or(true, |mounts| mounts.iter().any(is_disk));
        Ok(self.suspended()?.iter().any(|(uid, _)| is_stale(uid)))
    }

    /// Thaws the suspended pods that are in `keep`, and kills the others before they can run again.
    pub fn release(&self, keep: &BTreeSet<String>) -> io::Result<()> {
        for (uid, cgroup) in self.suspended()? {
            if !keep.contains(&uid) {
                kill(&cgroup)?;
            }
            let (file, thawed, _) = self.control(&cgroup);
            unless_gone(fs::write(file, thawed))?;
        }
        Ok(())
    }
}

fn kill(cgroup: &Path) -> io::Result<()> {
    for pid in unless_gone(fs::read_to_string(cgroup.join("cgroup.procs")))?.lines().filter_map(|line| Pid::from_raw(line.parse().ok()?)) {
        match kill_process(pid, Signal::KILL) {
            Ok(()) | Err(rustix::io::Errno::SRCH) => {}
            Err(error) => return Err(error.into()),
        }
    }
    entries(cgroup)?.iter().filter(|child| child.is_dir()).try_for_each(|child| kill(child))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pods_of_both_drivers_are_frozen_unless_exempt() {
        let mount = tempfile::tempdir().unwrap();
        fs::write(mount.path().join("cgroup.controllers"), "").unwrap();
        let slice = "kubepods.slice/kubepods-burstable.slice/kubepods-burstable-poda_b.slice";
        let cgroups = [slice, "kubepods/podc-d", "kubepods/besteffort/pode-f", "other/podg"].map(|name| mount.path().join(name));
        cgroups.iter().for_each(|cgroup| fs::create_dir_all(cgroup).unwrap());
        let states = || cgroups.each_ref().map(|cgroup| fs::read_to_string(cgroup.join("cgroup.freeze")).unwrap_or_default());
        let freezer = Freezer::at(mount.path(), "/", mount.path().join("kubelet"));
        for (events, expected) in [("frozen 0", false), ("populated 1\nfrozen 1", true)] {
            cgroups.iter().for_each(|cgroup| fs::write(cgroup.join("cgroup.events"), events).unwrap());
            assert_eq!(freezer.suspend(&["e-f".into()].into()).unwrap(), expected);
        }
        assert_eq!((states(), pod_uid(&cgroups[0])), (["1", "1", "", ""].map(String::from), Some("a-b".into())));
        freezer.release(&BTreeSet::new()).unwrap();
        assert_eq!(states(), ["0", "0", "", ""]);
    }
}

//! The file beside a mounted volume that tells whose it is, with upstream's name and fields (pkg/volume/csi/csi_util.go).

use std::io;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::PLUGIN;
use crate::paths;

const FILE: &str = "vol_data.json";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// The name of the persistent volume, or of the pod's own one.
    #[serde(rename = "specVolID")]
    pub name: String,
    #[serde(rename = "volumeHandle")]
    pub handle: String,
    #[serde(rename = "driverName")]
    pub driver: String,
    /// The VolumeAttachment; empty for a volume that needs none.
    #[serde(rename = "attachmentID", default)]
    pub attachment: String,
    #[serde(rename = "volumeLifecycleMode", default)]
    pub mode: String,
    /// It is a device, not a folder.
    #[serde(rename = "block", default)]
    pub is_block: bool,
    #[serde(rename = "seLinuxMountContext", default, skip_serializing_if = "Option::is_none")]
    pub label: Option<String>,
}

impl Record {
    pub fn unique_name(&self) -> String {
        plugins::volumes::unique_name(&self.driver, &self.handle)
    }

    pub fn is_same_volume(&self, other: &Self) -> bool {
        (&self.driver, &self.handle) == (&other.driver, &other.handle)
    }

    /// Where the driver puts the volume for all pods of the node; its parent holds nothing else.
    pub fn staging(&self, root: &Path) -> PathBuf {
        let plugin = root.join("plugins").join(PLUGIN);
        if self.is_block {
            return plugin.join("volumeDevices/staging").join(&self.name);
        }
        plugin.join(&self.driver).join(plugins::volumes::hash(&[&self.handle])).join("globalmount")
    }

    /// Where the driver puts it for one pod.
    pub fn target(&self, root: &Path, pod_uid: &str) -> PathBuf {
        if self.is_block {
            return root.join("plugins").join(PLUGIN).join("volumeDevices/publish").join(&self.name).join(pod_uid);
        }
        self.folder(root, pod_uid).join("mount")
    }

    /// The pod's folder for the volume.
    pub fn folder(&self, root: &Path, pod_uid: &str) -> PathBuf {
        paths::volume(root, pod_uid, PLUGIN, &self.name)
    }

    pub fn save(&self, root: &Path, pod_uid: &str) -> io::Result<()> {
        let folder = self.folder(root, pod_uid);
        crate::files::create_dir(&folder)?;
        crate::files::checkpoint(&folder.join(FILE), &serde_json::to_vec(self)?)
    }
}

/// Only a missing path counts as empty. After any other error, such as running out of file descriptors, the volume may be in use.
fn or_empty<T: Default>(path: &Path, read: io::Result<T>) -> Result<T, String> {
    match read {
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => Ok(T::default()),
        other => other.map_err(|error| format!("reading {}: {error}", path.display())),
    }
}

fn entries(directory: &Path) -> Result<Vec<std::fs::DirEntry>, String> {
    or_empty(directory, std::fs::read_dir(directory).and_then(Iterator::collect))
}

/// The records of one pod. An incomplete file is skipped, because nothing is mounted before the record is written.
pub fn of_pod(root: &Path, pod_uid: &str) -> Result<Vec<Record>, String> {
    let mut records = Vec::new();
    for entry in entries(&paths::volume(root, pod_uid, PLUGIN, ""))? {
        let path = entry.path().join(FILE);
        records.extend(serde_json::from_slice::<Record>(&or_empty(&path, std::fs::read(&path))?));
    }
    Ok(records)
}

/// The records of all pods with their UIDs, and an error for each pod that cannot be read.
pub fn scan(root: &Path) -> Vec<Result<(String, Record), String>> {
    let read = |uid: String| match of_pod(root, &uid) {
        Ok(records) => records.into_iter().map(|record| Ok((uid.clone(), record))).collect(),
        Err(error) => vec![Err(error)],
    };
    match entries(&paths::pods(root)) {
        Ok(pods) => pods.iter().flat_map(|pod| read(pod.file_name().to_string_lossy().into_owned())).collect(),
        Err(error) => vec![Err(error)],
    }
}

/// Fails unless the list is complete.
pub fn all(root: &Path) -> Result<Vec<(String, Record)>, String> {
    scan(root).into_iter().collect()
}

/// The pods that have or wait for this volume. Those that have it mounted come first, so the first one owns a ReadWriteOncePod volume.
pub fn holders(root: &Path, volume: &Record) -> Result<Vec<String>, String> {
    let mut holders: Vec<String> = all(root)?.into_iter().filter(|(_, record)| record.is_same_volume(volume)).map(|(uid, _)| uid).collect();
    // A damaged record no longer names its volume, but its directory does.
    let is_damaged = |uid: &String| crate::files::restore::<Record>(&volume.folder(root, uid).join(FILE)).is_err();
    holders.extend(or_empty(root, crate::files::pod_uids(root))?.into_iter().filter(is_damaged));
    holders.sort_by_cached_key(|uid| (!host::mounts::is_mount_point(&volume.target(root, uid)).unwrap_or(true), uid.clone()));
    Ok(holders)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unreadable_record_is_not_an_unused_volume() {
        let root = tempfile::tempdir().unwrap();
        let record = Record { name: "pv".into(), ..Record::default() };
        record.save(root.path(), "readable").unwrap();
        std::fs::write(root.path().join("pods/stray-file"), "").unwrap();
        assert_eq!(all(root.path()).unwrap().len(), 1);
        // Reading a directory fails even for root.
        let unreadable = record.folder(root.path(), "unreadable").join(FILE);
        std::fs::create_dir_all(&unreadable).unwrap();
        assert!(all(root.path()).unwrap_err().contains(unreadable.to_str().unwrap()));
        assert_eq!(scan(root.path()).into_iter().flatten().collect::<Vec<_>>(), [("readable".to_owned(), record)]);
    }

    #[test]
    fn found_again() {
        let root = tempfile::tempdir().unwrap();
        let record = Record { name: "pv".into(), handle: "h".into(), driver: "d.example".into(), ..Record::default() };
        record.save(root.path(), "one").unwrap();
        record.save(root.path(), "two").unwrap();
        std::fs::create_dir_all(root.path().join("pods/three/volumes/kubernetes.io~csi/half")).unwrap();
        assert_eq!(of_pod(root.path(), "one").unwrap(), std::slice::from_ref(&record));
        assert_eq!(all(root.path()).unwrap().len(), 2);
        let target = root.path().join("pods/one/volumes/kubernetes.io~csi/pv/mount");
        assert_eq!(record.target(root.path(), "one"), target);
        let staging = record.staging(root.path());
        // echo -n h | sha256sum
        let hash = "aaa9402664f1a41f40ebbc52c9993eb66aeb366602958fdfaa283b71e64db123";
        assert_eq!(staging, root.path().join("plugins/kubernetes.io/csi/d.example").join(hash).join("globalmount"));
    }

    #[test]
    fn a_pod_with_a_damaged_record_still_holds_its_volume() {
        let root = tempfile::tempdir().unwrap();
        let [volume, other] = ["pv", "other"].map(|name| Record { name: name.into(), handle: name.into(), ..Record::default() });
        for (record, pod) in [(&volume, "b"), (&volume, "a"), (&other, "c")] {
            record.save(root.path(), pod).unwrap();
        }
        std::fs::write(volume.folder(root.path(), "a").join(FILE), "").unwrap();
        assert_eq!(holders(root.path(), &volume).unwrap(), ["a", "b"]);
        assert_eq!(holders(root.path(), &other).unwrap(), ["c"]);
    }
}

//! Which files a node may delete. They must have a name that oxikube writes, or be recorded as created, and must not have been there first.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Result;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::layout::{self, KUBECONFIGS, Layout, MARKS, present};

const FILE: &str = "ownership.json";
/// All that a cluster makes in the folder of its state, and in that of its sockets. Both may have files of others, too.
const IN_DATA: &str = "kubelet containerd cni volumes store etcd former containerd.toml containerd.log kubectl servers notes guest.json \
    settings.json settings.good.json settings.shared.json kubeconfigs.private ownership.json epoch.json identity.json";
const OF_BACKUPS: &str =
    "replaced restore.tmp restoring recovery.tar.gz binary.json backups.json backups.lock addons.applied etcd-port.foreign";
const IN_RUN: &str = "containerd.sock containerd.sock.ttrpc containerd.pid oxikube.pid oxikube.sock oxikube.failure \
    oxikube.applied oxikube.fallback oxikube.fault oxikube.fencing oxikube.take-over oxikube.upgrade";
/// Further ones in the folder of the sockets. The machine's own containerd has the same in `/run`.
const OF_RUNTIME: &str = "containerd runc";
const ROTATED_LOGS: &str = "oxikube.log.1 oxikube.log.2 oxikube.log.3 containerd.log.1 containerd.log.2 containerd.log.3 \
    ingress-access.log ingress-access.log.1 ingress-access.log.2 ingress-access.log.3";
/// Stems of the certificates and keys in `pki/` and in `pki/etcd/`.
const PAIRS: [(&str, &str); 2] = [
    ("pki", "ca apiserver apiserver-kubelet-client apiserver-etcd-client front-proxy-ca front-proxy-client kubelet"),
    ("pki/etcd", "ca server peer healthcheck-client"),
];
const IN_PKI: &str =
    "sa.key sa.pub sa.keys.json ca-cross.crt ca-rotation.json apiserver-addresses.json secrets-encryption-keys.json cluster-id";
/// Directories that other software has under the same name.
const COMMON_DIRECTORIES: &str = "kubelet containerd cni former replaced";
/// Files that a start overwrites, and whose names others might use.
const COMMON_FILES: &str = "notes servers kubectl settings.json binary.json guest.json containerd.toml";
/// What operators put into the kubelet's directory.
const KUBELET_INPUTS: [&str; 3] = ["seccomp", "config.json", ".dockercfg"];
const GENERATED_CONFIG: &str = "# Apply changes with `oxikube up`.";

/// Empty on a node that release 0.3.0 or earlier created.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Record {
    /// There before the node, and the operator's whatever is written to them.
    foreign: BTreeSet<PathBuf>,
    /// Credentials that the operator provided, by digest. One that the node has replaced is the node's.
    provided: BTreeMap<PathBuf, String>,
    /// Files received from the cluster, by digest. One that the operator has edited is the operator's.
    created: BTreeMap<PathBuf, String>,
}

pub fn record_file(layout: &Layout) -> PathBuf {
    layout.data.join(FILE)
}

fn digest(path: &Path) -> Option<String> {
    fs::read(path).ok().map(|bytes| hex::encode(Sha256::digest(bytes)))
}

/// Sorted, and without the `lost+found` of a dedicated disk.
pub fn entries(directory: &Path) -> Vec<PathBuf> {
    let all = fs::read_dir(directory).into_iter().flatten().flatten().filter(|entry| entry.file_name() != "lost+found");
    all.map(|entry| entry.path()).collect::<BTreeSet<_>>().into_iter().collect()
}

fn name(path: &Path) -> &str {
    path.file_name().and_then(|name| name.to_str()).unwrap_or_default()
}

fn credentials(config: &Path) -> Vec<PathBuf> {
    let mut files = [present(config, KUBECONFIGS), present(config, "bootstrap-kubelet.conf")].concat();
    for (directory, stems) in PAIRS {
        files.extend(stems.split(' ').flat_map(|stem| present(&config.join(directory), &format!("{stem}.key {stem}.crt"))));
    }
    [files, present(&config.join("pki"), IN_PKI)].concat()
}

impl Layout {
    /// The files and folders below `run` and `data` that are the cluster's, of those that are there. What says that there is a cluster is last.
    pub fn made(&self) -> Vec<PathBuf> {
        let mut made = if self.is_run_of_others() { Vec::new() } else { present(&self.run, OF_RUNTIME) };
        made.extend(present(&self.run, IN_RUN));
        if self.has_cluster() {
            made.extend(present(&self.run, "datastore").into_iter().filter(|_| self.datastore_socket().exists()));
            made.extend(crate::backup_ledger::deletable(self));
            made.extend(present(&self.data, OF_BACKUPS));
            made.extend(present(&self.data, IN_DATA));
            made.extend(present(&self.data, ROTATED_LOGS));
            made.extend(present(&self.data, MARKS));
        } else {
            made.retain(|path| !path.starts_with(&self.data));
        }
        made
    }

    /// Marks the data directory as a node's, before a start creates anything, and records what is already there.
    pub fn claim(&self) -> Result<()> {
        if self.has_cluster() {
            return Ok(());
        }
        let earlier: Option<Record> = layout::read_json(&record_file(self))?;
        let directories = present(&self.data, COMMON_DIRECTORIES).into_iter().filter(|path| !entries(path).is_empty());
        let directories = directories.filter(|path| earlier.as_ref().is_none_or(|earlier| earlier.foreign.contains(path)));
        // With a cluster ID they are those of a node whose data directory was lost.
        let provided = credentials(&self.config).into_iter().filter(|_| !self.cluster_id_file().exists());
        let record = Record {
            foreign: directories.chain(present(&self.config, "config.yaml")).collect(),
            provided: provided.filter_map(|path| digest(&path).map(|digest| (path, digest))).collect(),
            created: BTreeMap::new(),
        };
        layout::write_json(&record_file(self), &record)?;
        Ok(pki::files::write(&self.log_file(), b"", 0o600)?)
    }
}

/// Call it before writing the file.
pub fn record_created(layout: &Layout, path: &Path, content: &[u8]) -> Result<()> {
    let mut record: Record = layout::read_json(&record_file(layout))?.unwrap_or_default();
    record.created.insert(path.to_owned(), hex::encode(Sha256::digest(content)));
    layout::write_json(&record_file(layout), &record)
}

/// Somebody else's file that a new node in this data directory would overwrite.
pub fn collision(layout: &Layout) -> Option<PathBuf> {
    present(&layout.data, COMMON_FILES).pop().filter(|_| !layout.has_cluster() && !layout.identity_file().exists())
}

/// The directories of local-path volumes: `pvc-UID_NAMESPACE_CLAIM`.
pub fn volumes(layout: &Layout) -> Vec<PathBuf> {
    let is_volume =
        |path: &PathBuf| name(path).strip_prefix("pvc-").and_then(|rest| rest.split_once('_')).is_some_and(|(uid, _)| uid.len() == 36);
    entries(&layout.volumes()).into_iter().filter(is_volume).collect()
}

/// A node's own files, in the order in which to delete them.
#[derive(Clone, Debug, Default)]
pub struct Inventory {
    /// What cannot be recreated by joining again: volumes, automatic backups, and what restores have replaced.
    pub user_data: Vec<PathBuf>,
    /// Credentials and settings outside the data directory.
    pub config: Vec<PathBuf>,
    /// The datastore, images and runtime state. The files that identify the node are last.
    pub state: Vec<PathBuf>,
}

impl Inventory {
    pub fn of(layout: &Layout) -> Result<Self> {
        let record: Option<Record> = layout::read_json(&record_file(layout))?;
        let mut own = Self::default();
        // `leave` keeps the record along with the user's data.
        if record.is_some() || layout.has_cluster() {
            own.user_data = user_data(layout);
        }
        let record = record.unwrap_or_default();
        if layout.has_cluster() {
            own.config = config_files(&layout.config);
            own.config.retain(|path| record.provided.get(path).is_none_or(|provided| digest(path).as_ref() != Some(provided)));
            let created = record.created.iter().filter(|(path, created)| digest(path).as_ref() == Some(created));
            own.config.extend(created.map(|(path, _)| path.clone()));
        }
        let is_data = |path: &PathBuf| [layout.volumes(), layout.backups(), layout.replaced()].iter().any(|data| path.starts_with(data));
        own.state = layout
            .made()
            .into_iter()
            .filter(|path| !is_data(path) && *path != record_file(layout))
            .flat_map(|path| own_part(layout, path))
            .collect();
        for paths in [&mut own.user_data, &mut own.config, &mut own.state] {
            paths.retain(|path| !record.foreign.iter().any(|foreign| path.starts_with(foreign)));
        }
        Ok(own)
    }
}

fn config_files(config: &Path) -> Vec<PathBuf> {
    let is_generated = |path: &PathBuf| fs::read_to_string(path).is_ok_and(|text| text.starts_with(GENERATED_CONFIG));
    present(config, "config.yaml config.yaml.rejected").into_iter().filter(is_generated).chain(credentials(config)).collect()
}

/// A linked or mounted directory may be shared with other hosts.
fn is_elsewhere(path: &Path) -> bool {
    path.is_dir() && (path.is_symlink() || host::mounts::is_mount_point(path).unwrap_or(true))
}

fn user_data(layout: &Layout) -> Vec<PathBuf> {
    let mut paths = crate::backup_ledger::deletable(layout);
    if !is_elsewhere(&layout.volumes()) {
        paths.extend([volumes(layout), present(&layout.volumes(), &trash::RESERVED.join(" "))].concat());
    }
    for root in entries(&layout.replaced()) {
        let below = |path: &Path| root.join(path.strip_prefix("/").unwrap_or(path));
        paths.extend(config_files(&below(&layout.config)));
        paths.extend(Some(below(&layout.data)).filter(|data| data.exists()));
    }
    paths
}

fn own_part(layout: &Layout, path: PathBuf) -> Vec<PathBuf> {
    let children = |is_own: fn(&str) -> bool| entries(&path).into_iter().filter(|child| is_own(name(child))).collect();
    if path == layout.store() || path == layout.etcd() {
        children(|name| {
            matches!(name, "member" | "wal" | "lock" | "checkpoint" | "checkpoint.incoming" | "members" | "auth" | "alarms")
                || [".segment", ".tmp"].iter().any(|suffix| name.ends_with(suffix))
        })
    } else if path == layout.kubelet() && is_elsewhere(&path) {
        children(|name| name == "pki")
    } else if path == layout.kubelet() {
        children(|name| !KUBELET_INPUTS.contains(&name))
    } else if is_elsewhere(&path) {
        Vec::new()
    } else {
        vec![path]
    }
}

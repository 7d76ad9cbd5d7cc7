//! Where the all-in-one cluster keeps its files.

use std::ffi::OsString;
use std::fs::{File, TryLockError};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use serde::{Deserialize, Serialize};

/// The usual folder of a cluster's state.
pub const DATA: &str = "/var/lib/oxikube";
pub const RUN: &str = "/run/oxikube";
pub const CONFIG: &str = "/etc/kubernetes";
pub const KUBECONFIGS: &str = "admin.conf super-admin.conf controller-manager.conf scheduler.conf kubelet.conf kube-proxy.conf";

/// Where kubelets usually have their folder.
const KUBELET: &str = "/var/lib/kubelet";

/// The files that identify a data directory. Other programs use the other names too.
pub(crate) const MARKS: &str = "entering oxikube.log member.json cluster.json oxikube.removing";

/// Those of `names` that are in `folder`, after the drafts that broken-off writes have left of them.
pub fn present(folder: &Path, names: &str) -> Vec<PathBuf> {
    let is_draft = |file: &str| {
        let parts = file.strip_prefix('.').and_then(|rest| rest.rsplit_once('.'));
        parts.is_some_and(|(name, tag)| {
            tag.len() == 8 && tag.bytes().all(|digit| digit.is_ascii_hexdigit()) && names.split(' ').any(|known| known == name)
        })
    };
    let drafts = std::fs::read_dir(folder).into_iter().flatten().flatten().filter(|entry| entry.file_name().to_str().is_some_and(is_draft));
    let whole = names.split(' ').map(|name| folder.join(name)).filter(|path| path.symlink_metadata().is_ok());
    drafts.map(|entry| entry.path()).chain(whole).collect()
}

/// Writes what the next start reads: after a loss of power the file is whole, as it was or as it is to be.
pub fn write(path: &Path, content: &[u8]) -> pki::Result<()> {
    write_changed(path, content, 0o644)
}

/// The same, for root only.
pub fn write_private(path: &Path, content: &[u8]) -> pki::Result<()> {
    write_changed(path, content, 0o600)
}

pub fn write_json(path: &Path, value: &impl serde::Serialize) -> Result<()> {
    Ok(write_private(path, &serde_json::to_vec_pretty(value)?)?)
}

/// `None` if the file does not exist.
pub fn read_json<T: serde::de::DeserializeOwned>(path: &Path) -> Result<Option<T>> {
    match std::fs::read(path) {
        Ok(bytes) => Ok(Some(serde_json::from_slice(&bytes).with_context(|| format!("{} is damaged", path.display()))?)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) if error.kind() == ErrorKind::PermissionDenied => bail!("cannot read {}: run this command as root", path.display()),
        Err(error) => Err(error).with_context(|| format!("reading {}", path.display())),
    }
}

/// Removes a file if it exists.
pub fn remove(path: &Path) -> Result<()> {
    match std::fs::remove_file(path) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error).with_context(|| format!("removing {}", path.display())),
        _ => Ok(()),
    }
}

fn write_changed(path: &Path, content: &[u8], mode: u32) -> pki::Result<()> {
    if std::fs::read(path).is_ok_and(|known| known == content) {
        return Ok(());
    }
    pki::files::write(path, content, mode)
}

/// The folders of one cluster on this host.
#[derive(Clone, Debug)]
pub struct Layout {
    /// State: `/var/lib/oxikube`.
    pub data: PathBuf,
    /// Sockets and pid files: `/run/oxikube`.
    pub run: PathBuf,
    /// Certificates and kubeconfig files: `/etc/kubernetes`.
    pub config: PathBuf,
}

impl Layout {
    /// Whether another containerd has its state in `run`. It has its socket inside of that; ours has it beside.
    pub fn is_run_of_others(&self) -> bool {
        self.run.join("containerd/containerd.sock").exists()
    }

    /// Whether a cluster or a node was started here, however far it came.
    pub fn has_cluster(&self) -> bool {
        MARKS.split(' ').any(|name| self.data.join(name).is_file())
    }

    /// All three directories below one root.
    pub fn under(root: &Path) -> Self {
        Self { data: root.join("data"), run: root.join("run"), config: root.join("config") }
    }

    /// Takes the directories that are at their defaults from `recorded`.
    pub fn or(&self, recorded: Self) -> Self {
        let pick = |own: &PathBuf, default: &str, recorded| if own == Path::new(default) { recorded } else { own.clone() };
        Self { data: self.data.clone(), run: pick(&self.run, RUN, recorded.run), config: pick(&self.config, CONFIG, recorded.config) }
    }

    /// The flags that select these directories.
    pub fn flags(&self) -> Vec<OsString> {
        let flags = [("--data-dir", &self.data), ("--run-dir", &self.run), ("--config-dir", &self.config)];
        flags.into_iter().flat_map(|(flag, directory)| [flag.into(), directory.into()]).collect()
    }

    /// Keeps two commands from changing the node at the same time. `None` while there is no data directory.
    pub fn lock(&self) -> Result<Option<File>> {
        let Ok(directory) = File::open(&self.data) else { return Ok(None) };
        let is_taken = || matches!(directory.try_lock(), Err(TryLockError::WouldBlock));
        // Outlasts the instant for which `is_locked` holds it.
        (0..10).take_while(|_| is_taken()).for_each(|_| std::thread::sleep(std::time::Duration::from_millis(50)));
        if is_taken() {
            bail!("another oxikube command is changing the node in {}. Try again when it has finished", self.data.display());
        }
        Ok(Some(directory))
    }

    /// Whether a command is changing the node.
    pub fn is_locked(&self) -> bool {
        File::open(&self.data).is_ok_and(|directory| matches!(directory.try_lock_shared(), Err(TryLockError::WouldBlock)))
    }

    /// What this node is.
    pub fn identity_file(&self) -> PathBuf {
        self.data.join("identity.json")
    }

    /// The [`crate::epoch::Record`].
    pub fn epoch_file(&self) -> PathBuf {
        self.data.join("epoch.json")
    }

    /// Asks the daemon to activate the epoch whose number it contains.
    pub fn take_over_file(&self) -> PathBuf {
        self.run.join("oxikube.take-over")
    }

    /// The settings of the last start.
    pub fn settings_file(&self) -> PathBuf {
        self.data.join("settings.json")
    }

    /// The settings with which the node last became ready.
    pub fn good_settings_file(&self) -> PathBuf {
        self.data.join("settings.good.json")
    }

    /// The state of the last merge with the cluster-wide settings.
    pub fn shared_settings_file(&self) -> PathBuf {
        self.data.join("settings.shared.json")
    }

    /// The last configuration that was rolled back.
    pub fn rejected_config_file(&self) -> PathBuf {
        self.config.join("config.yaml.rejected")
    }

    /// Ties the CA to its cluster, so that a lost data directory is not taken for a new one.
    pub fn cluster_id_file(&self) -> PathBuf {
        self.pki().join("cluster-id")
    }

    /// Serves the supervisor's report.
    pub fn report_socket(&self) -> PathBuf {
        self.run.join("oxikube.sock")
    }

    /// Why the daemon exited.
    pub fn failure_file(&self) -> PathBuf {
        self.run.join("oxikube.failure")
    }

    /// The components that SIGUSR1 makes panic.
    pub fn fault_file(&self) -> PathBuf {
        self.run.join("oxikube.fault")
    }

    /// Exists while the node has promised to fence itself.
    pub fn fencing_marker(&self) -> PathBuf {
        self.run.join("oxikube.fencing")
    }

    pub fn containerd_socket(&self) -> PathBuf {
        self.run.join("containerd.sock")
    }

    pub fn containerd_pid_file(&self) -> PathBuf {
        self.run.join("containerd.pid")
    }

    pub fn pid_file(&self) -> PathBuf {
        self.run.join("oxikube.pid")
    }

    /// The state of a control plane in format 1 (`installation::legacy`).
    pub fn state_file(&self) -> PathBuf {
        self.data.join("cluster.json")
    }

    /// The state of a worker in format 1.
    pub fn member_file(&self) -> PathBuf {
        self.data.join("member.json")
    }

    /// What the last start had to say.
    pub fn notes_file(&self) -> PathBuf {
        self.data.join("notes")
    }

    /// What was put on a container runtime of others.
    pub fn guest_file(&self) -> PathBuf {
        self.data.join("guest.json")
    }

    pub fn log_file(&self) -> PathBuf {
        self.data.join("oxikube.log")
    }

    pub fn ingress_access_log(&self) -> PathBuf {
        self.data.join("ingress-access.log")
    }

    /// The default backup directory.
    pub fn backups(&self) -> PathBuf {
        self.data.join("backups")
    }

    /// The last complete version of each add-on manifest.
    pub fn applied_addons(&self) -> PathBuf {
        self.data.join("addons.applied")
    }

    /// What restores have replaced.
    pub fn replaced(&self) -> PathBuf {
        self.data.join("replaced")
    }

    /// Scratch space of a running restore.
    pub fn restore_staging(&self) -> PathBuf {
        self.data.join("restore.tmp")
    }

    /// Exists while a restore replaces the node's data.
    pub fn restore_marker(&self) -> PathBuf {
        self.data.join("restoring")
    }

    /// The surviving member's data during `recover-quorum`.
    pub fn recovery_archive(&self) -> PathBuf {
        self.data.join("recovery.tar.gz")
    }

    /// Identifies the binary that last opened the datastore.
    pub fn binary_stamp_file(&self) -> PathBuf {
        self.data.join("binary.json")
    }

    /// The etcd client port, if another program has been seen using it.
    pub fn foreign_etcd_port_file(&self) -> PathBuf {
        self.data.join("etcd-port.foreign")
    }

    /// etcd's client API, for root.
    pub fn datastore_socket(&self) -> PathBuf {
        self.run.join("datastore/etcd.sock")
    }

    pub fn store(&self) -> PathBuf {
        self.data.join("store")
    }

    /// The store's part on this machine, where several control planes share it; as etcd's data folder.
    pub fn etcd(&self) -> PathBuf {
        self.data.join("etcd")
    }

    /// Is there while this machine becomes a control plane: what it finds of that is its own.
    pub fn entering_file(&self) -> PathBuf {
        self.data.join("entering")
    }

    /// Where the cluster's API servers are.
    pub fn servers_file(&self) -> PathBuf {
        self.data.join("servers")
    }

    /// The version of this program that the cluster ran with before.
    pub fn former_program(&self) -> PathBuf {
        self.data.join("former/oxikube")
    }

    /// A binary that `oxikube upgrade` has sent, and that is not installed yet.
    pub fn staged_binary(&self) -> PathBuf {
        self.data.join("former/staged/oxikube")
    }

    /// Why the last `oxikube upgrade` failed on this node.
    pub fn upgrade_failure_file(&self) -> PathBuf {
        self.run.join("oxikube.upgrade")
    }

    /// The folders behind persistent volumes of class `local-path`.
    pub fn volumes(&self) -> PathBuf {
        self.data.join("volumes")
    }

    /// Below which cgroup the pods' tree `kubepods` is: the root as upstream has it, and for a cluster in another place one that is named by that place,
    /// so that clusters on one host do not share it.
    pub fn cgroup_root(&self) -> String {
        if self.data == Path::new(DATA) {
            return "/".into();
        }
        let place = self.data.display().to_string();
        format!("/oxikube-{}", place.trim_matches('/').replace('/', "-"))
    }

    pub fn kubelet(&self) -> PathBuf {
        self.data.join("kubelet")
    }

    /// Drivers of volumes and devices look for the kubelet's folder in its usual place: a link there leads to it. An error where another kubelet has files there.
    pub fn lead_to_kubelet(&self) -> std::io::Result<()> {
        let (usual, folder) = (Path::new(KUBELET), self.kubelet());
        kubelet::files::create_dir(&folder)?;
        if std::fs::read_link(usual).is_ok() && !usual.exists() {
            // It led to a cluster whose folder is gone.
            std::fs::remove_file(usual)?;
        }
        // Only an empty folder can be removed like this.
        let is_free = std::fs::remove_dir(usual).is_ok() || std::fs::symlink_metadata(usual).is_err();
        match is_free {
            true => std::os::unix::fs::symlink(folder, usual),
            false if std::fs::read_link(usual).is_ok_and(|target| target == folder) => Ok(()),
            false => Err(std::io::Error::new(std::io::ErrorKind::AlreadyExists, "another kubelet has files there")),
        }
    }

    /// Takes away the link that leads here.
    pub fn unlead_to_kubelet(&self) -> std::io::Result<()> {
        let is_ours = std::fs::read_link(KUBELET).is_ok_and(|target| target == self.kubelet());
        if is_ours { std::fs::remove_file(KUBELET) } else { Ok(()) }
    }

    pub fn cni_bin(&self) -> PathBuf {
        self.data.join("cni/bin")
    }

    pub fn cni_conf(&self) -> PathBuf {
        self.data.join("cni/net.d")
    }

    /// Where an own containerd looks for our pod network.
    pub fn network_folders(&self) -> NetworkFolders {
        NetworkFolders { config: self.cni_conf(), plugins: self.cni_bin(), only: None }
    }

    /// The allocations of pod addresses.
    pub fn cni_state(&self) -> PathBuf {
        self.data.join("cni/state")
    }

    pub fn pki(&self) -> PathBuf {
        self.config.join("pki")
    }

    pub fn admin_conf(&self) -> PathBuf {
        self.config.join("admin.conf")
    }

    pub fn private_kubeconfigs(&self) -> PathBuf {
        self.data.join("kubeconfigs.private")
    }

    /// The administrator's kubeconfig for oxikube's own use. Until this release has started the node, there is only `admin.conf`.
    pub fn admin_credentials(&self) -> PathBuf {
        Some(self.private_kubeconfigs().join("admin.conf")).filter(|path| path.exists()).unwrap_or_else(|| self.admin_conf())
    }

    /// Applied versions of configuration files that have been edited since.
    pub fn applied_files(&self) -> PathBuf {
        self.run.join("oxikube.applied")
    }

    /// Why the daemon fell back to the last configuration that worked.
    pub fn fallback_file(&self) -> PathBuf {
        self.run.join("oxikube.fallback")
    }

    /// Exists while the node's files are being deleted.
    pub fn removal_marker(&self) -> PathBuf {
        self.data.join("oxikube.removing")
    }

    /// A copy of the node's credentials.
    pub fn kubelet_conf(&self) -> PathBuf {
        self.config.join("kubelet.conf")
    }

    /// What a new node asks for them with; kubeadm's name.
    pub fn bootstrap_conf(&self) -> PathBuf {
        self.config.join("bootstrap-kubelet.conf")
    }

    pub fn manifests(&self) -> PathBuf {
        self.config.join("manifests")
    }
}

/// Where a runtime looks for pod networks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkFolders {
    pub config: PathBuf,
    pub plugins: PathBuf,
    /// The only network that the runtime uses, where it is told one by name.
    pub only: Option<String>,
}

pub fn remove_folder(folder: &Path) -> Result<()> {
    // One that is a disk of its own stays, empty.
    let is_emptied = || std::fs::read_dir(folder).is_ok_and(|mut entries| entries.next().is_none());
    match std::fs::remove_dir_all(folder) {
        Err(error) if error.kind() == std::io::ErrorKind::ResourceBusy && is_emptied() => Ok(()),
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(error).with_context(|| format!("removing {}", folder.display())),
        _ => Ok(()),
    }
}

/// Where the manifests of such networks put plugins and configuration.
pub fn external_cni_folders() -> NetworkFolders {
    NetworkFolders { config: "/etc/cni/net.d".into(), plugins: "/opt/cni/bin".into(), only: None }
}

/// The unit's name without its suffix, and the journal identifier. A host may run one node per data directory.
pub fn stem(layout: &Layout) -> String {
    if layout.data == Path::new(DATA) {
        return "oxikube".into();
    }
    let escape = |byte: u8| match byte {
        b'/' => "-".to_owned(),
        _ if byte.is_ascii_alphanumeric() || b":_.-".contains(&byte) => char::from(byte).to_string(),
        _ => format!("_{byte:02x}"),
    };
    format!("oxikube-{}", layout.data.to_string_lossy().trim_matches('/').bytes().map(escape).collect::<String>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_never_written_over() {
        let folder = tempfile::tempdir().unwrap();
        let (path, held) = (folder.path().join("data/cluster.json"), folder.path().join("held"));
        write(&path, b"old").unwrap();
        std::fs::hard_link(&path, &held).unwrap();
        write(&path, b"new").unwrap();
        assert_eq!([path, held].map(|file| std::fs::read_to_string(file).unwrap()), ["new", "old"]);
    }
}

//! Where the kubelet keeps things below its root folder; upstream's layout (pkg/kubelet/kubelet_getters.go).

use std::path::{Path, PathBuf};

/// Where drivers look for the kubelet's folder, whatever it is.
pub const USUAL: &str = "/var/lib/kubelet";

pub fn pods(root: &Path) -> PathBuf {
    root.join("pods")
}

pub fn pod(root: &Path, uid: &str) -> PathBuf {
    pods(root).join(uid)
}

/// `plugin` is `kubernetes.io/empty-dir`; a slash becomes a tilde on disk.
pub fn volume(root: &Path, uid: &str, plugin: &str, name: &str) -> PathBuf {
    pod(root, uid).join("volumes").join(plugin.replace('/', "~")).join(name)
}

/// Tells that the volume's files were given to the pod's group; where upstream's emptyDir has its own sign.
pub fn volume_ready(root: &Path, uid: &str, plugin: &str, name: &str) -> PathBuf {
    pod(root, uid).join("plugins").join(plugin.replace('/', "~")).join(name).join("ready")
}

pub fn container(root: &Path, uid: &str, name: &str) -> PathBuf {
    pod(root, uid).join("containers").join(name)
}

pub fn etc_hosts(root: &Path, uid: &str) -> PathBuf {
    pod(root, uid).join("etc-hosts")
}

/// The size that the pod was granted; not upstream's.
pub fn resize(root: &Path, uid: &str) -> PathBuf {
    pod(root, uid).join("resize.json")
}

/// Why the kubelet is stopping the pod; not upstream's.
pub fn verdict(root: &Path, uid: &str) -> PathBuf {
    pod(root, uid).join("verdict.json")
}

pub fn subpaths(root: &Path, uid: &str) -> PathBuf {
    pod(root, uid).join("volume-subpaths")
}

/// Leads to the certificate and key that the kubelet got for itself; kubeadm's kubeconfig names that of `kubelet-client`.
pub fn current_certificate(cert_dir: &Path, purpose: &str) -> PathBuf {
    cert_dir.join(format!("{purpose}-current.pem"))
}

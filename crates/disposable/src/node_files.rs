//! Recognizes the kubeconfigs that a node runs on. Selecting another context in one would point the node at another cluster.

use std::path::Path;

use node_state::layout;

use crate::cluster::LOG;

/// kubeadm's names, which oxikube uses too.
const NAMES: [&str; 6] =
    ["admin.conf", "super-admin.conf", "kubelet.conf", "bootstrap-kubelet.conf", "controller-manager.conf", "scheduler.conf"];
const DIRECTORIES: [&str; 6] =
    [layout::CONFIG, layout::DATA, "/var/lib/kubelet", "/var/lib/kube-proxy", "/etc/rancher", "/var/lib/rancher"];

/// Judges by the surrounding files too, because a node's directories can be anywhere. Follows symbolic links.
pub fn is_node_file(path: &Path) -> bool {
    let in_real_directory = || Some(path.parent()?.canonicalize().ok()?.join(path.file_name()?));
    [Some(path.to_owned()), in_real_directory(), path.canonicalize().ok()].iter().flatten().any(|path| {
        let is_state = |directory: &Path| {
            DIRECTORIES.map(Path::new).contains(&directory)
                || directory.join(LOG).exists()
                || ["identity.json", "settings.json"].iter().all(|name| directory.join(name).exists())
        };
        (NAMES.iter().any(|name| path.ends_with(name)) && path.with_file_name("pki").is_dir()) || path.ancestors().any(is_state)
    })
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn node_files_are_recognized_in_any_directory_and_through_links() {
        let root = tempfile::tempdir().unwrap();
        let path = |name: &str| root.path().join(name);
        for file in
            ["node/pki/ca.crt", "node/admin.conf", "data/identity.json", "data/settings.json", "home/admin.conf", &format!("dev/{LOG}")]
        {
            layout::write(&path(file), b"").unwrap();
        }
        symlink(path("node/admin.conf"), path("home/link")).unwrap();
        for file in ["node/admin.conf", "node/kubelet.conf", "home/link", "home/../node/admin.conf", "data/a/b", "dev/config/admin.conf"] {
            assert!(is_node_file(&path(file)), "{file}");
        }
        for file in ["home/admin.conf", "home/new/config", "node/mine"] {
            assert!(!is_node_file(&path(file)), "{file}");
        }
    }
}

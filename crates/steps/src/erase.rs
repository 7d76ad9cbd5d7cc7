//! Deletes the files of a stopped node that `node_state::ownership` lists.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use node_state::ownership::{self, entries};
use node_state::{Layout, layout};

/// Deletes `paths` and the directories that they leave empty. Until that is done, a marker keeps the node from starting.
pub fn run(layout: &Layout, paths: &[PathBuf]) -> Result<()> {
    let (is_node, marker) = (layout.has_cluster(), layout.removal_marker());
    let owns_data = is_node || ownership::record_file(layout).exists();
    if is_node {
        // A full disk must not prevent a deletion.
        if let Err(error) = layout::write_private(&marker, b"") {
            say!("Warning: {error}");
        }
        kubelet::pod_logs::remove(&layout.kubelet()).context("removing the pods' logs")?;
    }
    for path in paths.iter().filter(|path| **path != marker) {
        match trash::remove(path) {
            Err(mounted @ trash::Error::MountPoints(_)) => say!("Warning: {mounted}"),
            removed => removed?,
        }
    }
    if is_node && !layout.pki().join("ca.crt").exists() {
        remove_if_empty(&[layout.pki().join("etcd"), layout.pki(), layout.manifests()]);
    }
    remove_if_empty(std::slice::from_ref(&layout.run));
    if owns_data {
        finish(layout)?;
    }
    Ok(())
}

fn finish(layout: &Layout) -> Result<()> {
    let (record, data) = (ownership::record_file(layout), [layout.volumes(), layout.backups(), layout.replaced()]);
    if !record.exists() {
        layout::write_json(&record, &serde_json::json!({}))?;
    }
    // With the record, a later `down --delete-data` still knows what `leave` has kept.
    if ownership::Inventory::of(layout)?.user_data.iter().all(|path| *path == layout.backups() && entries(path).is_empty()) {
        remove_empty_tree(&layout.replaced());
        layout::remove(&record)?;
    }
    remove_if_empty(&[[layout.store(), layout.etcd(), layout.kubelet()], data].concat());
    layout::remove(&layout.removal_marker())?;
    remove_if_empty(std::slice::from_ref(&layout.data));
    Ok(())
}

fn remove_if_empty(directories: &[PathBuf]) {
    directories.iter().for_each(|directory| _ = fs::remove_dir(directory));
}

fn remove_empty_tree(directory: &Path) {
    if !directory.is_symlink() {
        entries(directory).iter().for_each(|entry| remove_empty_tree(entry));
        _ = fs::remove_dir(directory);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn delete(layout: &Layout) -> Result<()> {
        let own = ownership::Inventory::of(layout)?;
        run(layout, &[own.user_data, own.config, own.state].concat())
    }

    #[test]
    fn what_the_operator_put_there_stays() {
        let root = tempfile::tempdir().unwrap();
        let (layout, at) = (Layout::under(root.path()), |name: &str| root.path().join(name));
        let write = |names: &str, text: &str| names.split(' ').for_each(|name| layout::write(&at(name), text.as_bytes()).unwrap());
        let before = "config/pki/ca.key config/pki/ca.crt config/config.yaml data/cni/theirs";
        let later = "config/manifests/vip.yaml config/pki/company.pem config/edited data/volumes/photos/a data/store/notes data/kubelet/seccomp/p data/replaced/1/etc/theirs";
        let volume = "data/volumes/pvc-00000000-0000-0000-0000-000000000000_shop_db/table";
        let ours = "config/pki/apiserver.crt config/pki/etcd/ca.key config/received data/store/wal/1 data/kubelet/pods/a";
        write(&format!("{before} config/pki/apiserver.crt"), "provided");
        layout.claim().unwrap();
        ["config/received", "config/edited"].iter().for_each(|name| ownership::record_created(&layout, &at(name), b"ours").unwrap());
        write(&format!("{later} {volume}"), "theirs");
        write(ours, "ours");
        let own = ownership::Inventory::of(&layout).unwrap();
        run(&layout, &[own.config, own.state].concat()).unwrap();
        assert!(at(volume).exists() && !layout.has_cluster());
        delete(&layout).unwrap();
        ours.split(' ').chain([volume]).for_each(|name| assert!(!at(name).exists(), "{name}"));
        before.split(' ').chain(later.split(' ')).for_each(|name| assert!(at(name).exists(), "{name}"));
    }

    #[test]
    fn only_what_the_cluster_made_is_deleted() {
        let folder = tempfile::tempdir().unwrap();
        let at = |name: &str| folder.path().join(name);
        let layout = Layout { data: at("data"), run: at("run"), config: at("config") };
        let ours =
            ["data/cluster.json", "data/store/lock", "data/oxikube.log", "run/oxikube.pid", "config/pki/ca.key", "config/admin.conf"];
        for name in ours.iter().chain(&["data/photos/a.jpg"]) {
            layout::write(&at(name), b"x").unwrap();
        }
        delete(&Layout { data: at("data/photos"), run: at("none"), ..layout.clone() }).unwrap();
        assert!(ours.iter().all(|name| at(name).exists()), "no cluster has its state there");
        delete(&layout).unwrap();
        assert!(ours.iter().all(|name| !at(name).exists()) && !at("run").exists());
        assert!(at("data/photos/a.jpg").exists());
    }

    #[test]
    fn the_machines_own_containerd_stays() {
        let folder = tempfile::tempdir().unwrap();
        let at = |name: &str| folder.path().join(name);
        let theirs = ["run/containerd/containerd.sock", "run/containerd/task/a", "run/runc/a"];
        theirs.iter().chain(&["run/oxikube.pid"]).for_each(|name| layout::write(&at(name), b"x").unwrap());
        delete(&Layout { data: at("data"), run: at("run"), config: at("config") }).unwrap();
        assert!(theirs.iter().all(|name| at(name).exists()) && !at("run/oxikube.pid").exists());
    }

    #[test]
    fn usual_names_make_no_cluster() {
        let folder = tempfile::tempdir().unwrap();
        let at = |name: &str| folder.path().join(name);
        let theirs = ["lib/etcd/member", "lib/containerd/a", "lib/kubelet/a", "config/pki/ca.key", "config/admin.conf"];
        theirs.iter().for_each(|name| layout::write(&at(name), b"x").unwrap());
        for run in ["run", "lib"] {
            delete(&Layout { data: at("lib"), run: at(run), config: at("config") }).unwrap();
            assert!(theirs.iter().all(|name| at(name).exists()), "{run}");
        }
    }

    #[test]
    fn a_start_that_failed_early_is_deleted_with_its_drafts() {
        let folder = tempfile::tempdir().unwrap();
        let at = |name: &str| folder.path().join(name);
        let layout = Layout { data: at("data"), run: at("run"), config: at("config") };
        layout.claim().unwrap();
        let ours = ["data/store/lock", "data/.cluster.json.00c0ffee", "config/pki/ca.key", "config/.admin.conf.12345678"];
        let theirs = ["config/.admin.conf.swp", "config/.other.12345678"];
        ours.iter().chain(&theirs).for_each(|name| layout::write(&at(name), b"x").unwrap());
        for _ in 0..2 {
            delete(&layout).unwrap();
            assert!(ours.iter().all(|name| !at(name).exists()) && !at("data").exists());
            assert!(theirs.iter().all(|name| at(name).exists()));
        }
    }
}

//! Mount points inside ConfigMap, Secret, downward API and projected volumes. The runtime cannot create them, because it mounts those volumes
//! read-only.

use std::io;
use std::path::{Path, PathBuf};

use api::core::v1::{Container, Pod};

use crate::pod::{ephemeral_containers, init_containers, regular_containers};

/// Where the pod's containers mount something inside `volume`, relative to that volume.
pub fn mount_points(pod: &Pod, volume: &str) -> Vec<PathBuf> {
    let ephemeral = ephemeral_containers(pod);
    init_containers(pod)
        .iter()
        .chain(regular_containers(pod))
        .chain(&ephemeral)
        .flat_map(|container| of_container(container, volume))
        .collect()
}

fn of_container(container: &Container, volume: &str) -> Vec<PathBuf> {
    let mounts = || container.volume_mounts.iter().flatten();
    mounts()
        .filter(|outer| outer.name == volume && outer.sub_path.iter().chain(&outer.sub_path_expr).all(String::is_empty))
        .flat_map(|outer| mounts().filter_map(|inner| Path::new(&inner.mount_path).strip_prefix(&outer.mount_path).ok()))
        // `..` would leave the volume, and names such as `..data` belong to the atomic writer.
        .filter(|path| {
            !path.as_os_str().is_empty() && path.is_relative() && !path.iter().any(|part| part.as_encoded_bytes().starts_with(b".."))
        })
        .map(Path::to_owned)
        .collect()
}

/// Skips paths at or below one of the volume's own keys, which are links into a directory that each update replaces.
pub fn create(volume: &Path, mount_points: &[PathBuf]) -> io::Result<()> {
    let is_key = |path: &Path| path.iter().next().is_some_and(|first| volume.join(first).is_symlink());
    mount_points.iter().filter(|path| !is_key(path)).try_for_each(|path| crate::files::ensure_dir(&volume.join(path), 0o755))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn mount_points_are_created_only_inside_the_volume() {
        let inner = ["/etc/app/a/b", "/etc/app/key", "/etc/app2", "/etc/app/../escape", "/etc/app/..data/x", "/part/x"];
        let mut mounts = inner.map(|path| json!({ "name": "inner", "mountPath": path })).to_vec();
        mounts.push(json!({ "name": "outer", "mountPath": "/etc/app/" }));
        mounts.push(json!({ "name": "outer", "mountPath": "/part", "subPath": "key" }));
        let pod: Pod = serde_json::from_value(json!({ "spec": { "containers": [{ "name": "c", "volumeMounts": mounts }] } })).unwrap();
        let found = mount_points(&pod, "outer");
        assert_eq!(found, ["a/b", "key"].map(PathBuf::from));

        let volume = tempfile::tempdir().unwrap();
        std::os::unix::fs::symlink("..data/key", volume.path().join("key")).unwrap();
        create(volume.path(), &found).unwrap();
        assert!(volume.path().join("a/b").is_dir() && volume.path().join("key").is_symlink());
    }
}

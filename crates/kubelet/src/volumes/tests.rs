//! Volumes on real mounts. Needs root.

use std::os::unix::fs::MetadataExt;

use super::*;

/// A folder that leaves no mounts behind.
struct Scratch(tempfile::TempDir);

impl Scratch {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    fn folder(&self, name: &str) -> PathBuf {
        let path = self.0.path().join(name);
        std::fs::create_dir_all(&path).unwrap();
        path
    }

    /// Binds a user's folder as a subPath of the pod `u`; gives the user's file and the bind.
    fn bind_subpath(&self, root: &Path) -> (PathBuf, PathBuf) {
        let file = self.folder("user/sub").join("file");
        std::fs::write(&file, "").unwrap();
        (file, subpath::prepare(&self.folder("user"), "sub", &paths::subpaths(root, "u").join("v/c/0")).unwrap())
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        drop(self.0.path().canonicalize().and_then(|path| unmount_all(&path)));
    }
}

#[test]
fn mounts_are_found_behind_a_link() {
    let scratch = Scratch::new();
    let root = scratch.0.path().join("link");
    std::os::unix::fs::symlink(scratch.folder("real"), &root).unwrap();
    let (file, bind) = scratch.bind_subpath(&root);
    assert!(host::mounts::is_mount_point(&bind).unwrap());
    assert_eq!(host::mounts::below(&paths::pod(&root, "u")).unwrap().len(), 1);
    // The second time nothing is there.
    for _ in 0..2 {
        remove_subpaths(&root, "u").unwrap();
        remove_volumes(&root, "u").unwrap();
    }
    assert!(file.exists() && !paths::subpaths(&root, "u").exists());
}

#[test]
fn what_is_in_a_subpath_is_never_removed() {
    let scratch = Scratch::new();
    let file = scratch.folder("pods/u/volume-subpaths/v/c/0").join("file");
    std::fs::write(&file, "").unwrap();
    assert!(remove_subpaths(scratch.0.path(), "u").is_err());
    assert!(file.exists());
}

#[tokio::test]
async fn subpaths_go_before_drivers_are_asked() {
    let scratch = Scratch::new();
    let root = scratch.folder("root");
    let (file, bind) = scratch.bind_subpath(&root);
    let driver = async { if host::mounts::is_mount_point(&bind).unwrap() { Err("busy".to_owned()) } else { Ok(()) } };
    assert_eq!(take_down(&root, "u", driver).await, Ok(()));
    assert!(file.exists());
}

#[test]
fn a_folder_that_refuses_the_group_keeps_no_pod_from_starting() {
    let scratch = Scratch::new();
    let (root, path, snapshot) = (scratch.folder("root"), scratch.folder("volume"), scratch.folder("volume/.snapshot"));
    let others = ["volume/a", "volume/z"].map(|name| scratch.folder(name));
    host::mounts::bind(std::fs::File::open(&snapshot).unwrap(), &snapshot, true).unwrap();
    run(&root, "u", "v", Job::Local { pv_name: "pv".into(), path: path.clone(), read_only: false }, Some(4321), false).unwrap();
    assert_eq!(others.map(|other| std::fs::metadata(other).unwrap().gid()), [4321, 4321]);
    assert!(owner::set_group_once(&path, Some(4321), false, Refusal::Fails, &root.join("ready")).is_err());
}

#[test]
fn huge_pages_have_the_size_that_the_pod_asks_for() {
    let job = |medium: &str, sizes: &[&str]| {
        let container = |size: &&str| serde_json::json!({"name": "a", "resources": {"requests": {(format!("hugepages-{size}")): "2Gi"}}});
        let containers: Vec<_> = sizes.iter().map(container).collect();
        let pod: Pod = serde_json::from_value(serde_json::json!({"spec": {"containers": containers}})).unwrap();
        empty_dir::plan(&pod, &serde_json::from_value(serde_json::json!({"medium": medium})).unwrap(), 0)
    };
    let size = |medium: &str, sizes: &[&str]| match job(medium, sizes) {
        Ok(Job::EmptyDir(Medium::HugePages(bytes))) => Some(bytes >> 20),
        _ => None,
    };
    assert_eq!(size("HugePages", &["2Mi", "2Mi"]), Some(2));
    assert_eq!(size("HugePages-1Gi", &["2Mi", "1Gi"]), Some(1024));
    assert_eq!([size("HugePages", &["2Mi", "1Gi"]), size("HugePages", &[])], [None, None]);
    assert_eq!([size("HugePages-1Gi", &["2Mi"]), size("HugePages-x", &["2Mi"])], [None, None]);
    // Not every kernel has them.
    if crate::node::info::HUGE_PAGES.contains_key("2Mi") {
        let scratch = Scratch::new();
        let mounted = run(scratch.0.path(), "u", "v", job("HugePages", &["2Mi"]).unwrap(), None, false).unwrap();
        assert_eq!(rustix::fs::statvfs(&mounted.path).unwrap().f_bsize, 2 << 20);
    }
}

#[test]
fn persistent_volumes_appear_under_their_name_and_survive_teardown() {
    let scratch = Scratch::new();
    let shared = scratch.folder("shared");
    host::mounts::mount_tmpfs(&shared, None).unwrap();
    rustix::mount::mount_change(&shared, rustix::mount::MountPropagationFlags::SHARED).unwrap();
    let [root, volume, early, late] =
        ["root", "volume", "volume/early", "volume/late"].map(|name| scratch.folder(&format!("shared/{name}")));
    host::mounts::mount_tmpfs(&early, None).unwrap();
    // Stands in for an export that an earlier release mounted.
    let exported = scratch.folder("export");
    rustix::mount::mount_bind(&exported, scratch.folder("shared/root/pods/u/volumes/kubernetes.io~nfs/n")).unwrap();
    for _ in 0..2 {
        run(&root, "u", "v", Job::Local { pv_name: "pv".into(), path: volume.clone(), read_only: false }, None, false).unwrap();
        let export = nfs::Export::new(&Default::default(), &[], false);
        run(&root, "u", "n", Job::Nfs { export, pv_name: Some("pv".into()) }, None, false).unwrap();
    }
    host::mounts::mount_tmpfs(&late, None).unwrap();
    assert_eq!(host::mounts::below(&root).unwrap().len(), 3);
    for plugin in [LOCAL_PLUGIN, nfs::PLUGIN] {
        std::fs::write(paths::volume(&root, "u", plugin, "pv").join("restored"), "").unwrap();
    }
    assert!(trash::remove(&root).is_err(), "removal stops at the mounts");
    remove_volumes(&root, "u").unwrap();
    assert!(volume.join("restored").exists() && exported.join("restored").exists());
    assert_eq!([&root, &volume].map(|path| host::mounts::below(path).unwrap().len()), [0, 2]);
}

#[test]
fn a_memory_volume_is_as_large_as_the_smallest_limit() {
    for (own, of_pod, expected) in [("0", "0", 900), ("2000", "0", 900), ("700", "500", 500), ("300", "500", 300)] {
        let pod = serde_json::json!({"spec": {"containers": [{"name": "a", "resources": {"limits": {"memory": of_pod}}}]}});
        let source = serde_json::from_value(serde_json::json!({"medium": "Memory", "sizeLimit": own})).unwrap();
        let job = empty_dir::plan(&serde_json::from_value(pod).unwrap(), &source, 900);
        assert!(matches!(job, Ok(Job::EmptyDir(Medium::Memory(Some(size)))) if size == expected), "{own} {of_pod}");
    }
}

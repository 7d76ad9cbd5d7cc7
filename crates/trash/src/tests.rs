//! Removal and the trash on real file systems.

use std::fs;
use std::os::unix::fs::symlink;
use std::time::Duration;

use jiff::Timestamp;
use rustix::fs::{Mode, OFlags};
use rustix::mount::{MountFlags, UnmountFlags};
use serde_json::json;

use super::*;

fn write(path: PathBuf, bytes: usize) {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, vec![1; bytes]).unwrap();
}

fn time(second: i64) -> Timestamp {
    Timestamp::from_second(second).unwrap()
}

struct Mounted(PathBuf);

impl Mounted {
    fn new(path: PathBuf, mount: impl FnOnce(&Path) -> rustix::io::Result<()>) -> Option<Self> {
        fs::create_dir_all(&path).unwrap();
        mount(&path).inspect_err(|error| println!("SKIPPED: cannot mount: {error}")).ok().map(|()| Self(path))
    }
}

impl Drop for Mounted {
    fn drop(&mut self) {
        let _ = rustix::mount::unmount(&self.0, UnmountFlags::DETACH);
    }
}

#[test]
fn any_depth_is_removed_and_no_link_is_followed() {
    // A disk that is mounted with `discard` takes milliseconds per directory.
    let root = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap();
    let at = |name: &str| root.path().join(name);
    write(at("outside/file"), 1);
    write(at("tree/file"), 1);
    fs::hard_link(at("tree/file"), at("tree/same")).unwrap();
    for link in ["tree/link", "link"] {
        symlink(at("outside"), at(link)).unwrap();
    }
    let mut directory = rustix::fs::open(at("tree"), OFlags::DIRECTORY, Mode::empty()).unwrap();
    assert_eq!(space::mount_from_proc(&directory).unwrap(), mount_id(&at("missing")).unwrap());
    for _ in 0..5000 {
        rustix::fs::mkdirat(&directory, "d", Mode::RWXU).unwrap();
        directory = rustix::fs::openat(&directory, "d", OFlags::DIRECTORY, Mode::empty()).unwrap();
    }
    drop(directory);
    assert_eq!(usage(&at("tree")).unwrap().inodes, 5003);
    for name in ["tree", "link/", "missing", "missing/below"] {
        remove(&at(name)).unwrap();
        assert!(!at(name).exists(), "{name}");
    }
    assert!(remove(&at("outside/..")).is_err() && at("outside/file").exists());
}

#[test]
fn a_bind_mount_of_the_same_disk_is_left_untouched() {
    let root = tempfile::tempdir().unwrap();
    let at = |name: &str| root.path().join(name);
    ["outside/file", "tree/a/file", "tree/z"].into_iter().for_each(|name| write(at(name), 1));
    let Some(mounted) = Mounted::new(at("tree/a/mount"), |path| rustix::mount::mount_bind(at("outside"), path)) else { return };
    for result in [remove(&at("tree")), remove(&mounted.0), Trash::of(root.path()).put(&mounted.0, json!({}), time(0))] {
        assert!(matches!(&result, Err(Error::MountPoints(paths)) if *paths == [mounted.0.clone()]), "{result:?}");
    }
    assert!(at("outside/file").exists() && !at("tree/a/file").exists() && !at("tree/z").exists());
}

#[test]
fn an_entry_can_be_recovered_until_it_expires() {
    let root = tempfile::tempdir().unwrap();
    let (trash, at) = (Trash::of(root.path()), |name: &str| root.path().join(name));
    write(at(".trash/notes"), 1);
    for (name, second, bytes) in [("old", 0, 1), ("twice", 50, 1), ("twice", 50, 2), ("interrupted", 60, 1), ("damaged", 70, 1)] {
        write(at(name).join("file"), bytes);
        trash.put(&at(name), json!(name), time(second)).unwrap();
    }
    trash.put(&at("missing"), json!({}), time(0)).unwrap();
    let entries = trash.entries().unwrap();
    assert_eq!(entries[0].record().unwrap(), Record { path: at("old"), owner: json!("old") });
    fs::rename(entries[3].data(), entries[3].data().with_file_name("purging")).unwrap();
    fs::write(entries[4].data().with_file_name("record.json"), "").unwrap();
    assert!(!trash.recover(&at("interrupted")).unwrap());
    trash.sweep(Limits { age: Duration::from_secs(100), bytes: u64::MAX }, time(100)).unwrap();
    assert_eq!(["old", "twice", "twice"].map(|name| trash.recover(&at(name)).unwrap()), [false, true, false]);
    assert_eq!(fs::read(at("twice/file")).unwrap().len(), 2);
    assert!(entries[4].data().exists() && !entries[3].data().with_file_name("purging").exists());
    trash.empty().unwrap();
    assert_eq!(fs::read_dir(at(".trash")).unwrap().map(|entry| entry.unwrap().file_name()).collect::<Vec<_>>(), ["notes"]);
}

#[test]
fn a_full_disk_is_freed_oldest_first() {
    let root = tempfile::tempdir().unwrap();
    let mount = |path: &Path| rustix::mount::mount("trash", path, "tmpfs", MountFlags::empty(), c"size=4m");
    let Some(disk) = Mounted::new(root.path().join("disk"), mount) else { return };
    let (trash, at) = (Trash::of(&disk.0), |name: &str| disk.0.join(name));
    for (second, name) in (0..).zip(["old", "new"]) {
        write(at(name).join("file"), 1 << 20);
        trash.put(&at(name), json!({}), time(second)).unwrap();
    }
    assert!(fs::write(at("full"), vec![1; 4 << 20]).is_err());
    trash.put(&at("full"), json!({}), time(2)).unwrap();
    assert!(!at("full").exists());
    assert_eq!([1, 2].map(|mib| trash.make_room(Amount { bytes: mib << 20, inodes: 0 }).unwrap()), [false, true]);
    assert_eq!(["old", "new"].map(|name| trash.recover(&at(name)).unwrap()), [false, true]);
}

//! Archives written from real datastores and read back.

use std::fs;
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt, symlink};
use std::path::Path;

use age::secrecy::ExposeSecret;
use etcd::snapshot::{Freshness, SnapshotFile, Source};
use store::{Engine, EngineOptions, KeyRange, Kv, KvError, PutRequest, RangeRequest};
use tokio::runtime::Runtime;
use trash::Amount;

use super::*;

fn quiet() -> Progress {
    Progress::new(|_| ())
}

async fn fill(engine: &Engine) {
    for (key, value) in [("/kept", "old"), ("/kept", "new"), ("/deleted", "x"), ("/skipped", "x")] {
        engine.put(PutRequest::new(key, value)).await.unwrap();
    }
    engine.delete(KeyRange::one("/deleted")).await.unwrap();
}

fn request(dir: &Path, datastore: Source) -> Request {
    let mut files = Files::default();
    files.insert(dir.join("long-".repeat(30)).join("ca.key"), "key");
    Request {
        manifest: Manifest::new("node", dir, dir),
        files,
        datastore,
        volumes: None,
        recipients: Recipients::default(),
        reserve: Amount::default(),
    }
}

fn stopped_datastore(dir: &Path) -> Request {
    Runtime::new().unwrap().block_on(async {
        let engine = Engine::open(&dir.join("store"), EngineOptions::default(), &base::Tasks::new()).unwrap();
        fill(&engine).await;
        engine.close().await.unwrap();
    });
    request(dir, Source::Standalone(dir.join("store")))
}

fn archive(request: &Request) -> Vec<u8> {
    let path = request.manifest.data_dir.join("backup");
    save(request, &path, &mut quiet()).unwrap();
    assert_eq!(path.metadata().unwrap().mode() & 0o777, 0o600);
    fs::read(path).unwrap()
}

fn verify(mut bytes: &[u8], identities: &Identities) -> Result<Contents> {
    read(&mut bytes, None, identities, None, &mut quiet())
}

fn destination(dir: &Path, reserved_bytes: u64) -> Destination {
    let volumes = Some(Scratch { path: dir.into(), reserve: Amount { bytes: reserved_bytes, inodes: 0 } });
    Destination { volumes, ..Destination::without_volumes(dir.into()) }
}

fn assert_restores(request: &Request) -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    let (destination, store) = (destination(dir.path(), 0), dir.path().join("store"));
    let contents = read(&mut &archive(request)[..], None, &Identities::default(), Some(&destination), &mut quiet()).unwrap();
    assert!(contents.manifest == request.manifest && contents.files == request.files);
    datastore::restore(&SnapshotFile::open(&destination.snapshot()).unwrap(), &store, &|key| key != b"/skipped", &mut quiet()).unwrap();
    Runtime::new().unwrap().block_on(async {
        let engine = Engine::open(&store, EngineOptions::default(), &base::Tasks::new()).unwrap();
        let all = RangeRequest::new(KeyRange::prefix("/"));
        let kvs = engine.range(all.clone()).await.unwrap().kvs;
        assert_eq!(kvs.iter().map(|kv| &kv.value[..]).collect::<Vec<_>>(), [b"new"]);
        assert!(matches!(engine.range(RangeRequest { revision: 1_000_000, ..all }).await, Err(KvError::Compacted { .. })));
        engine.close().await.unwrap();
    });
    dir
}

#[test]
fn a_running_datastore_is_saved_through_its_socket() {
    let (dir, runtime, tasks) = (tempfile::tempdir().unwrap(), Runtime::new().unwrap(), base::Tasks::new());
    let (store, socket, file) = (dir.path().join("store"), dir.path().join("run/etcd.sock"), dir.path().join("file"));
    runtime.block_on(async {
        let engine = Engine::open(&store, EngineOptions::default(), &tasks).unwrap();
        fill(&engine).await;
        etcd::Frontend::new(&engine, &etcd::Options::default(), &tasks).unwrap().listen_unix(&socket).await.unwrap();
    });
    let online = request(dir.path(), Source::Socket(socket));
    assert_restores(&online);
    assert_eq!(save(&online, &file, &mut quiet()).unwrap().freshness, Freshness::Current);
    let error = save(&request(dir.path(), Source::Standalone(store)), &file, &mut quiet()).unwrap_err();
    assert!(error.to_string().contains("in use"), "{error}");
    assert!(verify(&fs::read(&file).unwrap(), &Identities::default()).is_ok(), "a failed backup keeps the previous one");
    assert!(!dir.path().join("file.partial").exists());
    tasks.stop();
}

#[test]
fn a_stopped_member_is_saved_without_its_peers() {
    let dir = tempfile::tempdir().unwrap();
    let extracted = assert_restores(&stopped_datastore(dir.path()));
    let data_dir = dir.path().join("etcd");
    let initial_cluster = "default=http://localhost:2380,b=http://localhost:2381,c=http://localhost:2382".into();
    let options = etcd::snapshot::RestoreOptions { data_dir: Some(data_dir.clone()), initial_cluster, ..Default::default() };
    etcd::snapshot::restore(&extracted.path().join(format::SNAPSHOT), &options).unwrap();
    assert_restores(&request(dir.path(), Source::Member(data_dir.clone())));
    assert_restores(&request(dir.path(), Source::LastMember(data_dir)));
}

#[test]
fn volumes_keep_modes_and_links_and_links_are_not_followed() {
    let dir = tempfile::tempdir().unwrap();
    let volume = dir.path().join("volumes/pvc-1");
    fs::create_dir_all(volume.join("empty")).unwrap();
    fs::write(volume.join("data"), "rows").unwrap();
    fs::set_permissions(&volume, fs::Permissions::from_mode(0o2770)).unwrap();
    fs::hard_link(volume.join("data"), volume.join("same")).unwrap();
    symlink(dir.path().join("store"), volume.join("outside")).unwrap();
    std::os::unix::net::UnixListener::bind(volume.join("socket")).unwrap();
    let extracted = assert_restores(&Request { volumes: Some(dir.path().join("volumes")), ..stopped_datastore(dir.path()) });
    let restored = extracted.path().join("volumes/pvc-1");
    assert_eq!(fs::read_to_string(restored.join("same")).unwrap(), "rows");
    assert_eq!(restored.join("data").metadata().unwrap().nlink(), 2);
    assert_eq!(restored.metadata().unwrap().mode() & 0o7777, 0o2770);
    assert_eq!(fs::read_link(restored.join("outside")).unwrap(), dir.path().join("store"));
    assert!(restored.join("empty").is_dir());
}

fn with_volumes(dir: &Path, files: &[&str]) -> Request {
    for path in files.iter().map(|file| dir.join("volumes").join(file)) {
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, "rows").unwrap();
    }
    Request { volumes: Some(dir.join("volumes")), ..stopped_datastore(dir) }
}

fn attribute(path: &Path, name: &str) -> Option<Vec<u8>> {
    let mut value = [0; 100];
    rustix::fs::getxattr(path, name, &mut value).ok().map(|length| value[..length].to_vec())
}

#[test]
fn holes_and_link_targets_survive_here_and_in_gnu_tar() {
    let (dir, by_tar) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (request, volume) = (with_volumes(dir.path(), &["a/dense"]), dir.path().join("volumes/a"));
    // Around the capacities of the header and of an extension block; odd counts end in data, even ones in a hole.
    let (counts, offset) = ([0_u64, 3, 4, 24, 25, 60], |index: u64| (index << 32) + 5000);
    for count in counts {
        let file = fs::File::create(volume.join(count.to_string())).unwrap();
        file.set_len(if count % 2 == 0 { 1 << 40 } else { 0 }).unwrap();
        (0..count).for_each(|index| file.write_all_at(&(!index).to_le_bytes(), offset(index)).unwrap());
    }
    let targets = [("short", "a//b/./".to_owned()), ("long", "/./".repeat(90))];
    targets.iter().for_each(|(name, target)| symlink(target, volume.join(name)).unwrap());
    let extracted = assert_restores(&request);
    let tar = std::process::Command::new("tar").arg("xf").arg(dir.path().join("backup")).current_dir(&by_tar).output().unwrap();
    assert!(tar.status.success(), "{tar:?}");
    for restored in [extracted.path(), by_tar.path()].map(|root| root.join("volumes/a")) {
        assert!(trash::usage(&restored).unwrap().bytes < 300 << 20);
        for count in counts {
            let (file, mut data) = (fs::File::open(restored.join(count.to_string())).unwrap(), [0; 8]);
            assert_eq!(file.metadata().unwrap().len(), volume.join(count.to_string()).metadata().unwrap().len());
            assert!((0..count).all(|index| file.read_exact_at(&mut data, offset(index)).is_ok() && data == (!index).to_le_bytes()));
        }
        assert!(targets.iter().all(|(name, target)| fs::read_link(restored.join(name)).unwrap().as_os_str() == target.as_str()));
    }
}

#[test]
fn extended_attributes_survive_and_default_acls_do_not_spread() {
    let dir = tempfile::tempdir().unwrap();
    let request = with_volumes(dir.path(), &["a/file"]);
    // Owner, user 10 (a newline), group, mask and others.
    let entries = [(1, u32::MAX), (2, 10), (4, u32::MAX), (16, u32::MAX), (32, u32::MAX)];
    let acl: Vec<u8> =
        std::iter::once(2).chain(entries.into_iter().flat_map(|(tag, id)| [tag | (7 << 16), id])).flat_map(u32::to_le_bytes).collect();
    let attributes = [
        ("volumes/a/file", "user.plain", &b"\0\xff"[..]),
        ("volumes/a/file", "user.lines", b"\n18 path=volumes/b\n"),
        ("volumes/a", "system.posix_acl_default", &acl),
    ];
    for (path, name, value) in attributes {
        match rustix::fs::setxattr(dir.path().join(path), name, value, rustix::fs::XattrFlags::empty()) {
            Err(rustix::io::Errno::NOTSUP) => return println!("SKIPPED: the temporary directory does not support {name}"),
            set => set.unwrap(),
        }
    }
    let extracted = assert_restores(&request);
    for (path, name, value) in attributes {
        assert_eq!(attribute(&extracted.path().join(path), name).as_deref(), Some(value), "{name}");
    }
    assert_eq!(attribute(&extracted.path().join("volumes/a/file"), "system.posix_acl_access"), None);
}

#[test]
fn a_deep_directory_is_reported_and_the_trash_and_backups_are_left_out() {
    let dir = tempfile::tempdir().unwrap();
    let deep = format!("deep/{}file", "d/".repeat(250));
    let request = with_volumes(dir.path(), &[&deep, "deep/file", "other/file", ".trash/x", "manual_a_2020-01-01T000000Z.tar.gz"]);
    let file = dir.path().join("volumes/backup");
    let saved = save(&request, &file, &mut quiet()).unwrap().volumes;
    assert_eq!((saved.count, saved.incomplete.keys().map(String::as_str).collect()), (2, vec!["deep"]));
    let contents = verify(&fs::read(file).unwrap(), &Identities::default()).unwrap();
    assert_eq!((contents.volumes, contents.volume_bytes), (saved, 8));
}

#[test]
fn the_reserve_is_never_used() {
    let (dir, scratch) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let request = with_volumes(dir.path(), &["a/file"]);
    let extracted =
        read(&mut &archive(&request)[..], None, &Identities::default(), Some(&destination(scratch.path(), u64::MAX)), &mut quiet());
    assert!(extracted.is_err_and(|error| error.is_out_of_space()) && !scratch.path().join("volumes").exists());
    let saved = save(&Request { reserve: Amount { bytes: u64::MAX, inodes: 0 }, ..request }, &dir.path().join("full"), &mut quiet());
    assert!(matches!(saved, Err(Error::NoSpace { .. })) && !dir.path().join("full.partial").exists());
}

#[test]
fn truncation_and_corruption_are_detected_at_every_byte() {
    let dir = tempfile::tempdir().unwrap();
    let request = stopped_datastore(dir.path());
    let bytes = archive(&request);
    for at in 0..bytes.len() {
        assert!(verify(&bytes[..at], &Identities::default()).is_err(), "cut at {at}");
        let mut changed = bytes.clone();
        changed[at] ^= 0x55;
        // Some changes, such as to gzip's timestamp, decompress to the same bytes.
        if let Ok(contents) = verify(&changed, &Identities::default()) {
            assert!(contents.files == request.files && contents.manifest == request.manifest, "changed at {at}");
        }
    }
    let newer = archive(&Request { manifest: Manifest { format: 2, ..request.manifest.clone() }, ..request });
    assert!(matches!(verify(&newer, &Identities::default()), Err(Error::Newer(2))));
}

#[test]
fn only_a_recipient_reads_an_encrypted_backup() {
    let dir = tempfile::tempdir().unwrap();
    let [(public, right), (_, wrong)] = ["right", "wrong"].map(|name| {
        let key = age::pq::Identity::generate();
        fs::write(dir.path().join(name), key.to_string().expose_secret()).unwrap();
        (key.to_public().to_string(), Identities::load(&dir.path().join(name)).unwrap())
    });
    let bytes = archive(&Request { recipients: Recipients::parse(&[public]).unwrap(), ..stopped_datastore(dir.path()) });
    assert!(verify(&bytes, &right).is_ok());
    assert!(matches!(verify(&bytes[..bytes.len() - 1], &right), Err(Error::Damaged(_))));
    assert!(matches!(verify(&bytes, &wrong), Err(Error::Decrypt(_))));
    assert!(matches!(verify(&bytes, &Identities::default()), Err(Error::Encrypted)));
    assert!(matches!(Recipients::parse(&["nonsense".into()]), Err(Error::Recipient(1))));
}

/// The fixture is `oxikube backup save` of a throwaway cluster; its keys protect nothing.
#[test]
fn a_backup_of_a_format_2_node_restores() {
    let dir = tempfile::tempdir().unwrap();
    let (destination, store) = (destination(dir.path(), 0), dir.path().join("store"));
    let mut saved = &include_bytes!("../fixtures/format-2.tar.gz")[..];
    let contents = read(&mut saved, None, &Identities::default(), Some(&destination), &mut quiet()).unwrap();
    assert!(contents.files.text(&contents.manifest.data_dir.join("settings.json")).unwrap().contains("max-pods=50"));
    datastore::restore(&SnapshotFile::open(&destination.snapshot()).unwrap(), &store, &|_| true, &mut quiet()).unwrap();
    Runtime::new().unwrap().block_on(async {
        let engine = Engine::open(&store, EngineOptions::default(), &base::Tasks::new()).unwrap();
        let kvs = engine.range(RangeRequest::new(KeyRange::one("/registry/configmaps/default/text"))).await.unwrap().kvs;
        assert!(String::from_utf8_lossy(&kvs[0].value).contains("日本"));
        engine.close().await.unwrap();
    });
}

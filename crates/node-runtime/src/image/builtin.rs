//! The images that the binary builds by itself: pause, busybox and kubeadm's control plane. Damaged ones are rebuilt.

use std::fs::File;
use std::io::Cursor;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use kubelet::runtime::containerd::{PINNED, is_pinned};
use serde_json::json;

use super::archive::{Entry, archive};
use super::manifest::Manifest;
use super::verify::verify;
use super::{Error, Store, load};

/// The sandbox image of every pod.
pub const PAUSE: &str = "oxikube.io/pause:1";
/// The image of the examples: this host's busybox with its applets.
pub const BUSYBOX: &str = "oxikube.io/busybox:1";

const PAUSE_PROGRAM: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/pause"));

/// Gives a layer a digest of its own. containerd would reuse a damaged snapshot of the same digest, and cannot delete one that an old container is based on.
fn build_id() -> Entry<'static> {
    Entry::File(".build-id".into(), 0o644, format!("{:016x}\n", rand::random::<u64>()).into_bytes())
}

fn pause_archive() -> Result<Vec<u8>> {
    let config = json!({ "Entrypoint": ["/pause"], "User": "65535:65535" });
    archive(PAUSE, &[Entry::File("pause".into(), 0o755, PAUSE_PROGRAM.to_vec()), build_id()], config)
}

/// A root folder with the host's busybox, what it is linked with, and a link per applet.
fn busybox_archive(program: &Path) -> Result<Vec<u8>> {
    let read = |path: &Path| std::fs::read(path).with_context(|| format!("reading {}", path.display()));
    let applets = std::process::Command::new(program).arg("--list").output().context("asking busybox for its applets")?;
    ensure!(applets.status.success(), "{} --list failed: {}", program.display(), String::from_utf8_lossy(&applets.stderr).trim());
    let applets = String::from_utf8(applets.stdout).context("busybox lists its applets in UTF-8")?;
    let mut entries = vec![
        build_id(),
        Entry::Folder("bin", 0o755),
        Entry::Folder("etc", 0o755),
        Entry::Folder("tmp", 0o1777),
        Entry::Folder("root", 0o700),
        Entry::Folder("var", 0o755),
        Entry::Folder("home", 0o755),
        Entry::File("etc/passwd".into(), 0o644, b"root:x:0:0:root:/root:/bin/sh\nnobody:x:65534:65534:nobody:/home:/bin/false\n".to_vec()),
        Entry::File("etc/group".into(), 0o644, b"root:x:0:\nnobody:x:65534:\n".to_vec()),
        Entry::File("bin/busybox".into(), 0o755, read(program)?),
    ];
    for library in host::programs::libraries(program)? {
        entries.push(Entry::File(library.display().to_string().trim_start_matches('/').to_owned(), 0o755, read(&library)?));
    }
    entries.extend(applets.lines().filter(|name| *name != "busybox").map(|name| Entry::Link(format!("bin/{name}"), "busybox")));
    archive(BUSYBOX, &entries, json!({ "Cmd": ["sh"], "Env": ["PATH=/bin:/sbin:/usr/bin:/usr/sbin"] }))
}

/// What kube-proxy calls in the mode iptables: one program under several names, and its extensions. A host without it has clusters without that mode.
fn iptables() -> Result<Vec<Entry<'static>>> {
    const FOLDERS: &str = "/usr/lib/x86_64-linux-gnu/xtables /usr/lib/aarch64-linux-gnu/xtables /usr/lib64/xtables /usr/lib/xtables";
    let folder = FOLDERS.split(' ').map(Path::new).find(|folder| folder.is_dir());
    let (Some(program), Some(folder)) = (host::programs::find("iptables-restore"), folder) else { return Ok(Vec::new()) };
    let program = program.canonicalize().with_context(|| format!("following {}", program.display()))?;
    let mut files = host::programs::libraries(&program)?;
    let listed = std::fs::read_dir(folder).with_context(|| format!("listing {}", folder.display()))?;
    files.extend(listed.filter_map(|file| Some(file.ok()?.path())).filter(|file| !file.to_string_lossy().contains("/libebt_")));
    let mut entries = Vec::new();
    for file in files {
        let bytes = std::fs::read(&file).with_context(|| format!("reading {}", file.display()))?;
        entries.push(Entry::File(file.display().to_string().trim_start_matches('/').to_owned(), 0o755, bytes));
    }
    entries.push(Entry::File("usr/sbin/xtables-multi".into(), 0o755, std::fs::read(&program)?));
    let names = ["iptables-save", "iptables-restore", "ip6tables-save", "ip6tables-restore"];
    entries.extend(names.map(|name| Entry::Link(format!("usr/sbin/{name}"), "xtables-multi")));
    Ok(entries)
}

/// This program under the names of the components that run in pods, with the packet filter's tools, which kube-proxy calls.
fn program_archive(program: &Path, build_id: Option<Entry<'static>>) -> Result<Vec<u8>> {
    const NAMES: [&str; 8] =
        ["etcd", "etcdctl", "etcdutl", "kube-apiserver", "kube-controller-manager", "kube-scheduler", "kube-proxy", "coredns"];
    let read = |path: &Path| std::fs::read(path).with_context(|| format!("reading {}", path.display()));
    let filter = host::programs::find("nft").context("nft is not on PATH. On Debian: apt-get install nftables")?;
    let mut files = vec![filter.clone()];
    files.extend(host::programs::libraries(&filter)?);
    files.extend(host::programs::libraries(program)?);
    // Guides run `kubectl exec etcd-NODE -- sh -c "etcdctl ..."`. busybox is optional.
    let shell = host::programs::find("busybox").and_then(|path| Some((read(&path).ok()?, host::programs::libraries(&path).ok()?)));
    let (shell, libraries) = shell.unzip();
    files.extend(libraries.into_iter().flatten());
    files.sort();
    files.dedup();
    let mut entries = vec![
        Entry::Folder("etc", 0o755),
        Entry::Folder("tmp", 0o1777),
        Entry::Folder("run", 0o755),
        Entry::File("etc/passwd".into(), 0o644, b"root:x:0:0:root:/root:/bin/false\n".to_vec()),
        Entry::File("usr/local/bin/oxikube".into(), 0o755, read(program)?),
    ];
    let older = iptables()?;
    // Some libraries are in both.
    files.retain(|file| !older.iter().any(|entry| matches!(entry, Entry::File(name, ..) if Path::new("/").join(name) == *file)));
    for file in files {
        entries.push(Entry::File(file.display().to_string().trim_start_matches('/').to_owned(), 0o755, read(&file)?));
    }
    entries.extend(shell.map(|bytes| Entry::File("bin/sh".into(), 0o755, bytes)));
    entries.extend(older.into_iter().chain(build_id));
    entries.extend(NAMES.iter().map(|name| Entry::Link(format!("usr/local/bin/{name}"), "oxikube")));
    archive(kubeadm::PROGRAM, &entries, json!({ "Env": ["PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"] }))
}

/// Makes the image of the control plane from the program that runs.
pub async fn load_program(socket: &Path) -> Result<()> {
    let store = Store::connect(socket).await?;
    let import = |build_id: Option<Entry<'static>>| {
        load::load_from(&store, move || {
            let program = std::env::current_exe().context("locating the oxikube binary")?;
            Ok(Box::new(Cursor::new(program_archive(&program, build_id)?)))
        })
    };
    // Without a build ID where possible: kubeadm recognizes an unchanged binary by its image ID.
    match import(None).await {
        Err(error) if matches!(error.downcast_ref(), Some(Error::Damaged(_))) => import(Some(build_id())).await.map(drop),
        result => result.map(drop),
    }
}

/// Builds the pause and busybox images if they are missing or damaged. busybox is optional: `Ok` holds the reason why it is missing.
pub async fn load_built_in(socket: &Path) -> Result<Option<String>> {
    let store = Store::connect(socket).await?;
    let busybox = || {
        busybox_archive(&host::programs::find("busybox").context("there is no busybox on this host. On Debian: apt-get install busybox")?)
    };
    let (pause, busybox) = tokio::join!(ensure_image(&store, PAUSE, pause_archive), ensure_image(&store, BUSYBOX, busybox));
    pause.context("importing the pause image")?;
    Ok(busybox.err().map(|error| format!("{error:#}")))
}

async fn ensure_image(store: &Store, name: &str, build: fn() -> Result<Vec<u8>>) -> Result<()> {
    if let Err(error) = verify(store, name, i64::MAX).await {
        if !matches!(error, Error::NotFound(_)) {
            tracing::warn!(image = name, %error, "rebuilding a damaged built-in image");
        }
        let archive = tokio::task::spawn_blocking(build).await??;
        store.remove(name).await?;
        let target = store.clone();
        tokio::task::spawn_blocking(move || load::import(&target, archive.as_slice())).await??;
        sync_image(store, name).await.context("syncing the image to disk")?;
    }
    if !is_pinned(&store.record(name).await?) {
        store.label(name, PINNED).await?;
    }
    Ok(())
}

/// Syncs only the image's own few files where it can: on a busy host, syncing the file system would delay the start by seconds.
async fn sync_image(store: &Store, name: &str) -> Result<(), Error> {
    if store.snapshotter != "overlayfs" {
        return store.sync().await;
    }
    for chain_id in Manifest::read(store, &store.record(name).await?).await?.chain_ids {
        store.with_layer(&chain_id, |directory| Ok(sync_tree(directory)?)).await?;
    }
    Ok(())
}

fn sync_tree(directory: &Path) -> std::io::Result<()> {
    for entry in std::fs::read_dir(directory)? {
        let entry = entry?;
        match entry.file_type()? {
            kind if kind.is_dir() => sync_tree(&entry.path())?,
            kind if kind.is_file() => File::open(entry.path())?.sync_all()?,
            _ => {}
        }
    }
    File::open(directory)?.sync_all()
}

/// The words for a host on which the examples' image is missing.
pub fn missing(problem: &str) -> String {
    format!("The image {BUSYBOX}, which the examples use, could not be built: {problem}. Nothing else depends on it.")
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use super::*;

    #[test]
    fn the_pause_archive_is_an_oci_layout() {
        let bytes = pause_archive().unwrap();
        let mut names = Vec::new();
        let mut index = String::new();
        for entry in tar::Archive::new(bytes.as_slice()).entries().unwrap() {
            let mut entry = entry.unwrap();
            let name = entry.path().unwrap().display().to_string();
            if name == "index.json" {
                entry.read_to_string(&mut index).unwrap();
            }
            names.push(name);
        }
        assert!(names.iter().any(|name| name == "oci-layout"), "{names:?}");
        let index: serde_json::Value = serde_json::from_str(&index).unwrap();
        let digest = index["manifests"][0]["digest"].as_str().unwrap().replace(':', "/");
        assert!(names.contains(&format!("blobs/{digest}")), "{names:?}");
    }

    #[test]
    fn the_pause_program_is_a_small_static_elf() {
        assert_eq!(&PAUSE_PROGRAM[..4], b"\x7fELF");
        assert!(PAUSE_PROGRAM.len() < 16_384, "{} bytes", PAUSE_PROGRAM.len());
    }

    /// `true` takes any flag, lists no applets, and is linked dynamically, as Debian's ordinary busybox is.
    #[test]
    fn a_dynamic_program_brings_its_libraries() {
        let text = String::from_utf8_lossy(&busybox_archive(Path::new("/bin/true")).unwrap()).into_owned();
        assert!(text.contains("bin/busybox") && text.contains("libc.so") && text.contains("ld-linux"));
    }
}

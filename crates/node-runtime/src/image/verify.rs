//! Detects images that a power cut has damaged, by comparing unpacked layers with their blobs.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::os::fd::AsRawFd;
use std::path::{Component, Path, PathBuf};

use sha2::{Digest, Sha256};

use super::manifest::{Descriptor, Manifest};
use super::{Error, Store, load};

/// The checksum of each regular file of a layer.
type Checksums = BTreeMap<PathBuf, [u8; 32]>;

/// Verifies the image's metadata, and its layers except those unpacked since `since` (Unix milliseconds).
pub async fn verify(store: &Store, name: &str, since: i64) -> Result<(), Error> {
    let manifest = Manifest::read(store, &store.record(name).await?).await?;
    for (position, (layer, chain_id)) in manifest.layers.into_iter().zip(manifest.chain_ids).enumerate() {
        let unpacked_at = store.unpacked_at(&chain_id).await?;
        if unpacked_at.is_some_and(|time| time >= since) {
            continue;
        }
        let source = store.clone();
        let read = move || read_layer(&source, &layer).map_err(|error| Error::Damaged(format!("layer {}: {error:#}", layer.digest)));
        let expected = tokio::task::spawn_blocking(read).await??;
        // containerd unpacks a layer that has no snapshot when a container needs it.
        if unpacked_at.is_some() {
            store.with_layer(&chain_id, move |directory| compare(directory, &expected, position == 0)).await?;
        }
    }
    Ok(())
}

fn read_layer(store: &Store, layer: &Descriptor) -> anyhow::Result<Checksums> {
    let mut blob = store.blob(&layer.digest)?.take(layer.size);
    let files = if layer.size == 0 { Checksums::new() } else { checksums(load::unpacked(&mut blob)?)? };
    io::copy(&mut blob, &mut io::sink())?;
    anyhow::ensure!(blob.limit() == 0, "the blob is truncated");
    Ok(files)
}

fn checksums(layer: impl Read) -> io::Result<Checksums> {
    let mut files = Checksums::new();
    // Some image builders omit the padding after the last file.
    for entry in tar::Archive::new(layer.chain(io::repeat(0).take(1024))).entries()? {
        let entry = entry?;
        let path: PathBuf = entry.path()?.components().filter(|part| !matches!(part, Component::RootDir | Component::CurDir)).collect();
        let is_whiteout = path.iter().any(|name| name.as_encoded_bytes().starts_with(b".wh."));
        if entry.header().entry_type().is_file() && !is_whiteout {
            files.insert(path, checksum(entry)?);
        } else {
            files.remove(&path);
        }
    }
    Ok(files)
}

fn checksum(mut content: impl Read) -> io::Result<[u8; 32]> {
    let mut hasher = Sha256::new();
    io::copy(&mut content, &mut hasher)?;
    Ok(hasher.finalize().into())
}

/// Only a base layer must have every file at its own path: others may have been unpacked through a symbolic link of a lower layer.
fn compare(directory: &Path, expected: &Checksums, is_base: bool) -> Result<(), Error> {
    for (path, sum) in expected {
        let handle = match host::mounts::open_beneath(directory, path) {
            Ok(handle) => File::from(handle),
            Err(error) if is_base && error.kind() == ErrorKind::NotFound => {
                return Err(Error::Damaged(format!("file {path:?} is missing")));
            }
            Err(_) => continue,
        };
        if handle.metadata()?.is_file() && checksum(File::open(format!("/proc/self/fd/{}", handle.as_raw_fd()))?)? != *sum {
            return Err(Error::Damaged(format!("file {path:?} differs from its layer")));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::archive::{Entry, layer};

    use super::*;

    #[test]
    fn empty_zeroed_and_missing_files_are_damage() {
        let file = |name: &str, content: &str| Entry::File(name.into(), 0o644, content.into());
        let entries =
            [file("a", "replaced"), file("./a", "text"), file(".wh.gone", ""), file("link", "x"), Entry::Link("link".into(), "a")];
        let expected = checksums(layer(&entries).unwrap().as_slice()).unwrap();
        let directory = tempfile::tempdir().unwrap();
        assert!(matches!(compare(directory.path(), &expected, true), Err(Error::Damaged(_))));
        for (content, is_intact) in [("", false), ("\0\0\0\0", false), ("text", true)] {
            std::fs::write(directory.path().join("a"), content).unwrap();
            assert_eq!(compare(directory.path(), &expected, true).is_ok(), is_intact, "{content:?}");
        }
    }
}

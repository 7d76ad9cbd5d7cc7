//! Writes OCI archives: of built-in images, and of stored images for other nodes.

use std::io::Write;

use anyhow::{Context, Result};
use serde_json::json;
use sha2::{Digest, Sha256};

use super::Store;
use super::manifest::{Manifest, architecture};

const LAYOUT: &[u8] = br#"{"imageLayoutVersion":"1.0.0"}"#;

/// One file, folder or link of a layer.
pub enum Entry<'a> {
    Folder(&'a str, u32),
    File(String, u32, Vec<u8>),
    Link(String, &'a str),
}

/// An OCI archive (image-spec v1.1 layout in a tar) with one uncompressed layer.
pub fn archive(name: &str, entries: &[Entry<'_>], config: serde_json::Value) -> Result<Vec<u8>> {
    let layer = layer(entries)?;
    let architecture = architecture();
    let config = serde_json::to_vec(&json!({
        "architecture": architecture, "os": "linux", "config": config,
        "rootfs": { "type": "layers", "diff_ids": [digest(&layer)] },
    }))?;
    let manifest = serde_json::to_vec(&json!({
        "schemaVersion": 2, "mediaType": "application/vnd.oci.image.manifest.v1+json",
        "config": descriptor("application/vnd.oci.image.config.v1+json", &config),
        "layers": [descriptor("application/vnd.oci.image.layer.v1.tar", &layer)],
    }))?;
    let mut entry = descriptor("application/vnd.oci.image.manifest.v1+json", &manifest);
    entry["annotations"] = json!({ "io.containerd.image.name": name, "org.opencontainers.image.ref.name": name });
    entry["platform"] = json!({ "architecture": architecture, "os": "linux" });
    let index = serde_json::to_vec(&json!({ "schemaVersion": 2, "manifests": [entry] }))?;
    let mut tar = tar::Builder::new(Vec::new());
    append(&mut tar, "oci-layout", 0o644, LAYOUT)?;
    append(&mut tar, "index.json", 0o644, &index)?;
    for blob in [&layer, &config, &manifest] {
        append(&mut tar, &format!("blobs/sha256/{}", hex::encode(Sha256::digest(blob))), 0o644, blob)?;
    }
    Ok(tar.into_inner()?)
}

/// Streams a stored image as an OCI archive. Blocks.
pub fn export(store: &Store, name: &str, manifest: &Manifest, output: impl Write) -> std::io::Result<()> {
    let mut tar = tar::Builder::new(output);
    for blob in manifest.blobs() {
        tar.append_data(&mut header(0o644, blob.size), format!("blobs/{}", blob.digest.replace(':', "/")), store.blob(&blob.digest)?)?;
    }
    let mut entry = json!(manifest.descriptor);
    entry["annotations"] = json!({ "io.containerd.image.name": name });
    let index = json!({ "schemaVersion": 2, "manifests": [entry] }).to_string();
    // The index comes last, so that an interrupted transfer creates no image.
    for (path, content) in [("oci-layout", LAYOUT), ("index.json", index.as_bytes())] {
        tar.append_data(&mut header(0o644, content.len() as u64), path, content)?;
    }
    tar.into_inner()?.flush()
}

pub fn layer(entries: &[Entry<'_>]) -> Result<Vec<u8>> {
    let mut tar = tar::Builder::new(Vec::new());
    for entry in entries {
        match entry {
            Entry::File(path, mode, content) => append(&mut tar, path, *mode, content)?,
            Entry::Folder(path, mode) => {
                let mut header = header(*mode, 0);
                header.set_entry_type(tar::EntryType::Directory);
                tar.append_data(&mut header, path, std::io::empty())?;
            }
            Entry::Link(path, target) => {
                let mut header = header(0o777, 0);
                header.set_entry_type(tar::EntryType::Symlink);
                tar.append_link(&mut header, path, target)?;
            }
        }
    }
    Ok(tar.into_inner()?)
}

fn append(tar: &mut tar::Builder<Vec<u8>>, path: &str, mode: u32, content: &[u8]) -> Result<()> {
    let mut header = header(mode, content.len() as u64);
    tar.append_data(&mut header, path, content).with_context(|| format!("adding {path} to an archive"))
}

fn header(mode: u32, size: u64) -> tar::Header {
    let mut header = tar::Header::new_gnu();
    header.set_mode(mode);
    header.set_size(size);
    header.set_mtime(0);
    header
}

pub fn digest(blob: &[u8]) -> String {
    format!("sha256:{}", hex::encode(Sha256::digest(blob)))
}

fn descriptor(media_type: &str, blob: &[u8]) -> serde_json::Value {
    json!({ "mediaType": media_type, "digest": digest(blob), "size": blob.len() })
}

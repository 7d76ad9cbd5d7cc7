//! Resolves an image record to the manifest and layers of this node's platform (OCI image-spec v1.1).

use std::io::Read;

use container_api::images::Image;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::archive::digest;
use super::{Error, Store};

/// containerd's limit for a manifest.
const MAX_DOCUMENT_BYTES: u64 = 4 << 20;
const MAX_NESTED_INDEXES: usize = 4;

#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Descriptor {
    pub media_type: String,
    pub digest: String,
    pub size: u64,
    #[serde(default, skip_serializing)]
    platform: serde_json::Value,
}

/// A manifest or an index.
#[derive(Deserialize)]
struct Document {
    manifests: Option<Vec<Descriptor>>,
    config: Option<Descriptor>,
    layers: Option<Vec<Descriptor>>,
}

#[derive(Clone, Debug)]
pub struct Manifest {
    pub descriptor: Descriptor,
    pub config: Descriptor,
    pub layers: Vec<Descriptor>,
    /// The snapshot name of each layer.
    pub chain_ids: Vec<String>,
}

impl Manifest {
    pub async fn read(store: &Store, record: &Image) -> Result<Self, Error> {
        let (store, target) = (store.clone(), record.target.clone().unwrap_or_default());
        let size = target.size.unsigned_abs();
        let root = Descriptor { media_type: target.media_type, digest: target.digest, size, platform: serde_json::Value::Null };
        tokio::task::spawn_blocking(move || resolve(&store, root)).await?
    }

    pub fn blobs(&self) -> impl Iterator<Item = &Descriptor> {
        self.layers.iter().chain([&self.config, &self.descriptor])
    }

    pub fn size(&self) -> u64 {
        self.blobs().fold(0, |sum, blob| sum.saturating_add(blob.size))
    }
}

/// This host's architecture, as Go names it.
pub fn architecture() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}

fn resolve(store: &Store, mut descriptor: Descriptor) -> Result<Manifest, Error> {
    for _ in 0..=MAX_NESTED_INDEXES {
        let document: Document = read_json(store, &descriptor)?;
        if let Some(config) = document.config {
            let chain_ids = chain_ids(&read_json(store, &config)?);
            return Ok(Manifest { descriptor, config, layers: document.layers.unwrap_or_default(), chain_ids });
        }
        descriptor = select(document.manifests.unwrap_or_default()).ok_or(Error::Platform)?;
    }
    Err(Error::Platform)
}

/// As containerd chooses: this platform's baseline variant, else an entry that names no platform.
fn select(manifests: Vec<Descriptor>) -> Option<Descriptor> {
    let is_native = |entry: &&Descriptor| {
        let platform = &entry.platform;
        let is_baseline = matches!(platform["variant"].as_str(), None | Some("" | "v1" | "v8"));
        platform["os"] == "linux" && platform["architecture"] == architecture() && is_baseline
    };
    manifests.iter().find(is_native).or_else(|| manifests.iter().find(|entry| entry.platform.is_null())).cloned()
}

fn chain_ids(config: &serde_json::Value) -> Vec<String> {
    let mut chain: Vec<String> = Vec::new();
    for diff_id in config["rootfs"]["diff_ids"].as_array().into_iter().flatten().filter_map(|id| id.as_str()) {
        chain.push(chain.last().map_or_else(|| diff_id.to_owned(), |parent| digest(format!("{parent} {diff_id}").as_bytes())));
    }
    chain
}

fn read_json<T: DeserializeOwned>(store: &Store, descriptor: &Descriptor) -> Result<T, Error> {
    let damaged = |cause: &dyn std::fmt::Display| Error::Damaged(format!("blob {}: {cause}", descriptor.digest));
    let mut bytes = Vec::new();
    store
        .blob(&descriptor.digest)
        .and_then(|blob| blob.take(MAX_DOCUMENT_BYTES).read_to_end(&mut bytes))
        .map_err(|error| damaged(&error))?;
    if descriptor.digest.starts_with("sha256:") && digest(&bytes) != descriptor.digest {
        return Err(damaged(&"content does not match the digest"));
    }
    serde_json::from_slice(&bytes).map_err(|error| damaged(&error))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_index_resolves_to_the_native_platform() {
        let entry = |digest: &str, platform| Descriptor { media_type: String::new(), digest: digest.into(), size: 0, platform };
        let attestation = entry("attestation", json!({"os": "unknown", "architecture": "unknown"}));
        let newer = entry("newer", json!({"os": "linux", "architecture": architecture(), "variant": "v9"}));
        let native = entry("native", json!({"os": "linux", "architecture": architecture()}));
        assert_eq!(select(vec![attestation.clone(), entry("any", json!(null)), newer, native]).unwrap().digest, "native");
        assert!(select(vec![attestation]).is_none());
    }
}

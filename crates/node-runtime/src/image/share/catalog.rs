//! The list of shared images: ConfigMap `kube-system/oxikube-images`.

use std::collections::BTreeMap;

use anyhow::{Context, Result};
use api::core::v1::ConfigMap;
use client::{Api, Client};
use kube::api::PostParams;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::image::Store;
use crate::image::manifest::{Manifest, architecture};

pub const NAMESPACE: &str = "kube-system";
pub const NAME: &str = "oxikube-images";
/// How long a removal is remembered for nodes that are offline.
const TOMBSTONE_MS: i64 = 30 * 24 * 3600 * 1000;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    pub name: String,
    pub architecture: String,
    /// The manifest digest, or `None` for a removed image. Removal is explicit so that a lost or restored catalog deletes nothing.
    pub manifest: Option<String>,
    /// The digest of the multi-platform index that lists the manifest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub index: Option<String>,
    /// Orders the changes to one name: Unix milliseconds, but always greater than the previous one.
    pub generation: i64,
}

pub struct Catalog(Api<ConfigMap>);

impl Catalog {
    pub fn new(client: &Client) -> Self {
        Self(Api::namespaced(client.clone(), NAMESPACE))
    }

    pub async fn contains(&self, name: &str) -> Result<bool> {
        let map = self.0.get_opt(NAME).await?.unwrap_or_default();
        Ok(entries(&map).iter().any(|entry| entry.name == name && entry.manifest.is_some()))
    }

    /// Lists this node's version of the image. Returns the changed entries.
    pub async fn add(&self, store: &Store, name: &str) -> Result<Vec<Entry>> {
        let record = store.record(name).await?;
        let manifest = Manifest::read(store, &record).await?.descriptor.digest;
        self.update(name, Some(&manifest), Some(crate::image::store::target(&record)).filter(|root| *root != manifest)).await
    }

    /// Marks the image as removed, for all architectures. Returns the changed entries.
    pub async fn remove(&self, name: &str) -> Result<Vec<Entry>> {
        self.update(name, None, None).await
    }

    async fn update(&self, name: &str, manifest: Option<&str>, index: Option<&str>) -> Result<Vec<Entry>> {
        loop {
            let mut map = self.0.get_opt(NAME).await.with_context(|| format!("reading ConfigMap {NAMESPACE}/{NAME}"))?.unwrap_or_default();
            let mut all = entries(&map);
            let changed = change(&mut all, name, manifest, index, base::clock::unix_ms());
            map.data = Some(encode(&all));
            let written = match map.metadata.name.replace(NAME.to_owned()) {
                Some(_) => self.0.replace(NAME, &PostParams::default(), &map).await,
                None => self.0.create(&PostParams::default(), &map).await,
            };
            if !matches!(&written, Err(kube::Error::Api(status)) if status.code == 409) {
                return written.map(|_| changed).with_context(|| format!("writing ConfigMap {NAMESPACE}/{NAME}"));
            }
        }
    }
}

pub fn entries(map: &ConfigMap) -> Vec<Entry> {
    map.data.iter().flatten().filter_map(|(_, value)| serde_json::from_str(value).ok()).collect()
}

/// An image name is not a valid ConfigMap key.
fn encode(entries: &[Entry]) -> BTreeMap<String, String> {
    let key = |entry: &Entry| format!("{}.{}", hex::encode(&Sha256::digest(&entry.name)[..16]), entry.architecture);
    entries.iter().map(|entry| (key(entry), serde_json::json!(entry).to_string())).collect()
}

fn change(all: &mut Vec<Entry>, name: &str, manifest: Option<&str>, index: Option<&str>, now: i64) -> Vec<Entry> {
    all.retain(|entry| entry.manifest.is_some() || now.saturating_sub(entry.generation) < TOMBSTONE_MS);
    let is_affected = |entry: &Entry| entry.name == name && (manifest.is_none() || entry.architecture == architecture());
    if !all.iter().any(is_affected) {
        all.push(Entry { name: name.to_owned(), architecture: architecture().to_owned(), manifest: None, index: None, generation: 0 });
    }
    let mut changed = Vec::new();
    for entry in all.iter_mut().filter(|entry| is_affected(entry)) {
        entry.manifest = manifest.map(str::to_owned);
        entry.index = index.map(str::to_owned);
        entry.generation = now.max(entry.generation.saturating_add(1));
        changed.push(entry.clone());
    }
    changed
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn generations_grow_and_only_tombstones_expire() {
        let mut all =
            vec![Entry { name: "a".into(), architecture: "other".into(), manifest: Some("0".into()), index: None, generation: 1 }];
        assert_eq!(change(&mut all, "a", Some("1"), None, 100).len(), 1, "another architecture keeps its own image");
        assert_eq!(change(&mut all, "a", Some("2"), None, 50)[0].generation, 101, "the clock went backwards");
        change(&mut all, "b", Some("3"), None, 100);
        assert_eq!(change(&mut all, "a", None, None, 200).len(), 2);
        change(&mut all, "c", Some("4"), None, 200 + TOMBSTONE_MS);
        assert_eq!(all.iter().map(|entry| entry.name.as_str()).collect::<Vec<_>>(), ["b", "c"]);
    }
}

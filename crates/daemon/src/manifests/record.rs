//! The cluster's record of one manifest file: its current version and its objects. A ConfigMap in kube-system, updated by compare-and-swap.

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use api::core::v1::ConfigMap;
use client::{Api, Client};
use jiff::Timestamp;
use kube::api::PostParams;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::files::Manifest;
use super::objects::Id;

const LABEL: &str = "oxikube.io/addon-record";
const KEY: &str = "state";

#[derive(Default, Serialize, Deserialize)]
pub struct State {
    checksum: String,
    /// The control plane that introduced this version, and when.
    node: String,
    since: Timestamp,
    /// Everything that the file may have created and that has not been pruned.
    pub objects: BTreeSet<Id>,
    /// Removed from the file but not deleted. Apart from `objects`, which earlier releases would prune.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub kept: BTreeSet<Id>,
}

impl State {
    /// Refuses a stale copy, or control planes with different copies would overwrite each other forever.
    fn advance(&mut self, manifest: &Manifest, node: &str, now: Timestamp) -> Result<()> {
        if self.checksum != manifest.checksum {
            let is_newer = self.node == node || self.node.is_empty() || manifest.modified > self.since;
            ensure!(is_newer, "skipped: node {} applied a newer version. Copy it here, or touch this file to apply it instead", self.node);
            (self.checksum, self.node, self.since) = (manifest.checksum.clone(), node.to_owned(), now.max(manifest.modified));
        }
        self.objects.extend(manifest.objects.iter().map(|(id, _)| id.clone()));
        Ok(())
    }
}

pub struct Record {
    api: Api<ConfigMap>,
    name: String,
    stored: ConfigMap,
    pub state: State,
}

impl Record {
    /// Records the manifest before it is applied, so that an interrupted pass leaves no untracked object.
    pub async fn begin(client: &Client, node: &str, file: &str, manifest: &Manifest) -> Result<Self> {
        let api = Api::<ConfigMap>::namespaced(client.clone(), "kube-system");
        let name = format!("oxikube-addon-{}", hex::encode(&Sha256::digest(file)[..8]));
        let mut stored = api.get_opt(&name).await?.unwrap_or_default();
        stored.metadata.name = Some(name.clone());
        stored.metadata.labels.get_or_insert_default().insert(LABEL.into(), "true".into());
        let data = stored.data.get_or_insert_default();
        data.insert("file".into(), file.into());
        let state = data.get(KEY).map(|text| serde_json::from_str::<State>(text)).transpose();
        let mut state = state.with_context(|| format!("ConfigMap kube-system/{name} is invalid; delete it"))?.unwrap_or_default();
        state.advance(manifest, node, base::clock::now())?;
        let mut record = Self { api, name, stored, state };
        record.save().await?;
        Ok(record)
    }

    pub async fn save(&mut self) -> Result<()> {
        let text = serde_json::to_string(&self.state)?;
        if self.stored.data.get_or_insert_default().insert(KEY.into(), text.clone()) == Some(text) {
            return Ok(());
        }
        let written = match self.stored.metadata.resource_version {
            Some(_) => self.api.replace(&self.name, &PostParams::default(), &self.stored).await,
            None => self.api.create(&PostParams::default(), &self.stored).await,
        };
        self.stored = written.context("recording the file's objects")?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_edited_copy_wins() {
        let (mut state, time) = (State::default(), |second| Timestamp::from_second(second).unwrap());
        for (now, node, checksum, modified, is_applied) in [
            (10, "a", "v1", 0, true),
            (20, "b", "v1", 5, true),
            (30, "b", "v2", 29, true),
            (40, "a", "v1", 0, false),
            (50, "b", "restored", 1, true),
            (60, "c", "v2", 35, false),
            (70, "a", "v1", 69, true),
        ] {
            let manifest = Manifest { checksum: checksum.into(), modified: time(modified), objects: Vec::new() };
            assert_eq!(state.advance(&manifest, node, time(now)).is_ok(), is_applied, "at {now}");
        }
    }
}

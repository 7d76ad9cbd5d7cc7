//! The cluster's Kubernetes version in the datastore. It is kept with the objects, so every snapshot has the version that wrote them.

use anyhow::{Context, Result, ensure};
use api::release::Release;
use node_state::Installation;
use serde::{Deserialize, Serialize};
use store::{Compare, KeyRange, Kv, Op, PutRequest, RangeRequest, Revision, Txn};

/// Outside `/registry`, so no API client can write it.
pub const KEY: &str = "/oxikube/kubernetes-version";

/// The two differ only during a change, which keeps kubelets from being newer than an API server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Versions {
    pub control_planes: Release,
    pub workers: Release,
}

impl Versions {
    pub fn all(release: Release) -> Self {
        Self { control_planes: release, workers: release }
    }

    /// The revision is 0 if nothing is stored. The node's own version then stands for the cluster's.
    pub async fn read(kv: &dyn Kv, node: &Installation) -> Result<(Self, Revision)> {
        let Some(stored) = kv.range(RangeRequest::new(KeyRange::one(KEY))).await?.kvs.pop() else {
            return Ok((Self::all(node.release()), 0));
        };
        Ok((Self::decode(&stored.value)?, stored.mod_revision))
    }

    fn decode(value: &[u8]) -> Result<Self> {
        serde_json::from_slice(value).context("this binary cannot serve the cluster's Kubernetes version")
    }

    pub async fn write(self, kv: &dyn Kv, previous: Revision) -> Result<()> {
        let (compare, success) =
            (vec![Compare::mod_revision(KEY, previous)], vec![Op::Put(PutRequest::new(KEY, serde_json::to_vec(&self)?))]);
        ensure!(kv.txn(Txn { compare, success, ..Txn::default() }).await?.succeeded, "the cluster's version was changed at the same time");
        Ok(())
    }
}

/// For a snapshot that comes without settings.
pub fn of_snapshot(snapshot: &etcd::snapshot::SnapshotFile) -> Result<Release> {
    let mut release = Ok(Release::UNRECORDED);
    snapshot.for_each(&mut |key, value| {
        if key == KEY.as_bytes() {
            release = Versions::decode(value).map(|versions| versions.control_planes);
        }
    })?;
    release
}

/// Gives a starting control plane the cluster's version.
pub async fn adopt(node: &mut Installation, kv: &dyn Kv) -> Result<Versions> {
    let (mut versions, revision) = Versions::read(kv, node).await?;
    // A first start that failed may be repeated with another version.
    if revision == 0 || (!node.identity.initialized && node.identity.joined.is_none()) {
        versions = Versions::all(node.release());
        // A datastore over its quota must still start.
        if let Err(error) = versions.write(kv, revision).await {
            tracing::warn!("cannot record the cluster's Kubernetes version: {error:#}");
        }
    }
    if versions.control_planes != node.release() {
        tracing::info!(from = %node.release(), to = %versions.control_planes, "adopting the cluster's Kubernetes version");
        *node = node.with_release(versions.control_planes);
        node.save_state()?;
    }
    Ok(versions)
}

/// Whether the node's settings, such as its feature gates, are valid in `release`.
pub fn check(node: &Installation, release: Release) -> Result<()> {
    crate::preflight::settings(&node.with_release(release), &node.addresses()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_datastore_decides() {
        let (directory, tasks) = (tempfile::tempdir().unwrap(), base::Tasks::new());
        let kv = store::Engine::in_memory(store::EngineOptions::default(), &tasks);
        let mut node = Installation::example(directory.path(), "kubernetes-version: 1.34");
        adopt(&mut node, &kv).await.unwrap();
        node = node.with_release(Release::of(37));
        node.identity.initialized = true;
        adopt(&mut node, &kv).await.unwrap();
        assert_eq!(Installation::require(&node.layout).unwrap().release(), Release::of(34));

        kv.put(PutRequest::new(KEY, r#"{"controlPlanes": "1.99", "workers": "1.99"}"#)).await.unwrap();
        assert!(adopt(&mut node, &kv).await.unwrap_err().to_string().contains("cannot serve"));
    }
}

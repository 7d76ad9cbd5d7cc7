//! `oxikube upgrade BINARY`: sends a binary to one node at a time, and stops at the first that fails.

use std::collections::BTreeMap;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use kubelet::server::images::MAX_BODY_BYTES;
use node_state::Layout;
use steps::agent::{Order, Peer};
use steps::{binary, say};

use super::cluster::{Cluster, Options, healthy, retry};
use crate::plan::upgrade::{Action, plan};

/// For the backup before a restart, and for a rollback after it.
const EXTRA_TIME: Duration = Duration::from_secs(300);

/// Kept open, because the upgrade of this node may replace the file.
struct Input {
    file: File,
    sha256: String,
}

/// By architecture. `checksums`: if there are any, each file must have one of them.
fn open(paths: &[PathBuf], checksums: &[String]) -> Result<BTreeMap<&'static str, Input>> {
    let mut inputs = BTreeMap::new();
    for path in paths {
        let (file, path) = (File::open(path), path.display());
        let file = file.with_context(|| format!("cannot read {path}"))?;
        let architecture = binary::architecture(&file).with_context(|| format!("{path} is not a binary for linux/amd64 or linux/arm64"))?;
        let sha256 = binary::sha256(&file)?;
        let is_expected = checksums.is_empty() || checksums.iter().any(|expected| expected.eq_ignore_ascii_case(&sha256));
        ensure!(is_expected, "{path} has the checksum {sha256}, which does not match --sha256");
        say!("{path}: linux/{architecture}, SHA-256 {sha256}");
        ensure!(inputs.insert(architecture, Input { file, sha256 }).is_none(), "more than one binary for linux/{architecture}");
    }
    Ok(inputs)
}

pub async fn run(layout: &Layout, paths: &[PathBuf], checksums: &[String], options: &Options) -> Result<()> {
    let (inputs, cluster) = (open(paths, checksums)?, Cluster::connect(layout, options).await?);
    ensure!(
        cluster.own.layout.pki().join("ca.key").exists(),
        "nodes accept only a binary that the cluster's CA has signed, and its key is not on this node. Run `oxikube up` with the new binary on each"
    );
    let checksums = inputs.iter().map(|(architecture, input)| (*architecture, input.sha256.as_str())).collect();
    let mut pending = Vec::new();
    for (peer, action) in cluster.survey(async |peer, _| Ok(plan(peer.role, &peer.binary().await?, &checksums)?)).await? {
        match action {
            Action::Upgrade => pending.push(peer),
            Action::UpToDate => say!("Node {} already runs it.", peer.name),
            Action::OptedOut => say!("Node {} has opted out. Replace its binary, and run `oxikube up` there.", peer.name),
        }
    }
    if pending.iter().any(|peer| peer.role != steps::agent::Role::Worker) {
        cluster.warn_about_downtime();
    }
    for (number, peer) in (1..).zip(&pending) {
        if options.dry_run {
            say!("{number}. send the binary to node {}, restart its daemon, and wait until it is healthy", peer.name);
            continue;
        }
        say!("[{number}/{}] Upgrading node {}", pending.len(), peer.name);
        upgrade(&cluster, peer, &inputs, options.timeout).await.map_err(|error| {
            anyhow!(
                "node {}: {error:#}\nStopped after {} of {} node(s). To resume, run the command again",
                peer.name,
                number - 1,
                pending.len()
            )
        })?;
    }
    if !options.dry_run {
        say!("Upgraded {} node(s). The cluster's Kubernetes version is still {}.", pending.len(), cluster.own.release());
    }
    Ok(())
}

async fn upgrade(cluster: &Cluster, peer: &Peer, inputs: &BTreeMap<&str, Input>, timeout: Duration) -> Result<()> {
    // A worker may still be reconnecting after the restart of a control plane.
    let running = retry(timeout, async || Ok(peer.binary().await?)).await?;
    let Input { file, sha256 } = inputs.get(running.architecture.as_str()).context("its architecture has changed")?;
    let (size, timeout_seconds) = (file.metadata()?.len(), timeout.as_secs().try_into()?);
    let order = Order { node: peer.name.clone(), nonce: running.nonce, sha256: sha256.clone(), size, timeout_seconds };
    // A number, so that a node cannot choose the path of a request that carries the administrator's credentials.
    let id: u64 = peer.call("uploads", order.sign(&cluster.own.layout)?.into()).await?;
    for offset in (0..size).step_by(MAX_BODY_BYTES) {
        let mut part = vec![0; usize::try_from(size - offset)?.min(MAX_BODY_BYTES)];
        file.read_exact_at(&mut part, offset).context("reading the binary")?;
        peer.call::<()>(&format!("uploads/{id}"), part).await?;
    }
    cluster.check_members().await?;
    peer.call::<()>(&format!("uploads/{id}/install"), Vec::new()).await?;
    let outcome = retry(timeout + EXTRA_TIME, async || {
        // In this order, because a new daemon is busy until the node has decided to keep it.
        let running = peer.binary().await?;
        healthy(peer).await?;
        ensure!(running.failure.is_some() || running.sha256 == *sha256, "it still runs the previous binary");
        Ok(peer.binary().await?.failure)
    });
    outcome.await.context("timed out; see `oxikube status` there")?.map_or(Ok(()), |failure| Err(anyhow!(failure)))
}

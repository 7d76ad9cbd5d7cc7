//! Takes and uploads scheduled backups.

use std::os::unix::fs::MetadataExt;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use backup::catalog::{Entry, Trigger};
use backup::{Progress, human_bytes};
use etcd::snapshot::Source;
use node_state::Installation;
use node_state::report::Check;
use steps::backups::automatic::{CHECK, POLL_INTERVAL, age, interval, latest};
use steps::backups::save;

use crate::supervisor::Supervisor;

/// The kubelet's default eviction threshold: a backup must not be what evicts pods.
const RESERVED_BYTES: u64 = 1 << 30;

pub async fn keep(node: Arc<Installation>, supervisor: Supervisor) {
    let Ok(Some(interval)) = interval(&node.config) else { return std::future::pending().await };
    let mut uploaded = None;
    loop {
        tokio::time::sleep(interval.min(POLL_INTERVAL)).await;
        let (node, known, (sender, outcome)) = (node.clone(), uploaded.take(), tokio::sync::oneshot::channel());
        // Not `spawn_blocking`: the daemon's exit would wait for it.
        std::thread::spawn(move || sender.send(run_due(&node, interval, known)));
        let mut checks = Vec::new();
        match outcome.await.context("it panicked").flatten() {
            Ok(location) => uploaded = Some(location),
            Err(error) => {
                tracing::error!("the scheduled backup failed and will be retried: {error:#}");
                checks.push(Check::warning(CHECK, format!("the scheduled backup failed: {error:#}")));
            }
        }
        supervisor.publish(CHECK, checks);
    }
}

/// Takes a backup if one is due, and makes sure that the newest is in the bucket. Returns its path. A failed upload takes no new backup, which would
/// push older ones out of retention.
fn run_due(node: &Installation, interval: Duration, uploaded: Option<String>) -> Result<String> {
    let mut progress = Progress::new(|line| tracing::debug!("{line}"));
    let entry = match latest(node, Some(Trigger::Scheduled))? {
        Some(entry) if age(entry.name.created) < interval => entry,
        previous => {
            check_space(node, previous.map_or(0, |entry| entry.bytes))?;
            let request = save::request(node, Source::Socket(node.layout.datastore_socket()))?;
            let (name, path, saved) = save::store(node, &request, Trigger::Scheduled, &mut progress)?;
            tracing::info!(file = %path.display(), ?saved, volumes = request.volumes.is_some(), "saved a scheduled backup");
            Entry { name, location: path.display().to_string(), bytes: saved.bytes }
        }
    };
    if uploaded.as_ref() != Some(&entry.location)
        && let Some(bucket) = steps::backups::bucket(&node.config)?
    {
        if !bucket.list()?.iter().any(|remote| remote.name == entry.name) {
            let url = bucket.upload(entry.location.as_ref(), &entry.name, &mut progress)?;
            tracing::info!(url, "uploaded a scheduled backup");
        }
        bucket.prune(&entry.name, node.config.backup_retention)?;
    }
    Ok(entry.location)
}

fn check_space(node: &Installation, expected: u64) -> Result<()> {
    let directory = steps::backups::directory(&node.layout, &node.config);
    steps::backups::create_private(&directory)?;
    let disk = rustix::fs::statvfs(&directory)?;
    let free = disk.f_bavail.saturating_mul(disk.f_frsize);
    let is_data_disk = directory.metadata()?.dev() == node.layout.data.metadata()?.dev();
    ensure!(!is_data_disk || free > RESERVED_BYTES + expected, "only {} are free in {}", human_bytes(free), directory.display());
    Ok(())
}

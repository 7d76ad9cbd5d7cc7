//! Takes and uploads scheduled backups.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use backup::catalog::{Entry, Trigger};
use backup::{Progress, Request};
use etcd::snapshot::Source;
use node_state::Installation;
use node_state::backup_ledger::Ledger;
use node_state::report::Check;
use steps::backups::automatic::{CHECK, POLL_INTERVAL, age, interval, latest};
use steps::backups::{save, store};

use crate::supervisor::Supervisor;

#[derive(Default)]
struct Schedule {
    /// The last backup that is known to be in the bucket.
    uploaded: Option<String>,
    /// What the last backup lacks.
    gaps: Vec<String>,
}

pub async fn keep(node: Arc<Installation>, supervisor: Supervisor) {
    // Before the first backup, because a disk image can be taken at any time.
    match Ledger::update(&node, |ledger| ledger.warning(&node)) {
        Ok(warning) => warning.iter().for_each(|warning| tracing::warn!("{warning}")),
        Err(error) => tracing::warn!("cannot update the backup ledger: {error:#}"),
    }
    let Ok(Some(interval)) = interval(&node.config) else { return std::future::pending().await };
    let mut schedule = Schedule::default();
    loop {
        tokio::time::sleep(interval.min(POLL_INTERVAL)).await;
        let (node, (sender, outcome)) = (node.clone(), tokio::sync::oneshot::channel());
        // Not `spawn_blocking`: the daemon's exit would wait for it.
        std::thread::spawn(move || sender.send((schedule.run_due(&node, interval), schedule)).is_ok());
        let result;
        (result, schedule) = outcome.await.context("it panicked").unwrap_or_else(|error| (Err(error), Schedule::default()));
        let mut checks: Vec<_> =
            schedule.gaps.iter().map(|gap| Check::warning(CHECK, format!("in the last scheduled backup, {gap}"))).collect();
        if let Err(error) = result {
            tracing::error!("the scheduled backup failed and will be retried: {error:#}");
            checks.push(Check::warning(CHECK, format!("the scheduled backup failed: {error:#}")));
        }
        supervisor.publish(CHECK, checks);
    }
}

impl Schedule {
    /// Takes a backup if one is due, and makes sure that the newest is in the bucket. A failed upload takes no new backup, which would push older
    /// ones out of retention.
    fn run_due(&mut self, node: &Installation, interval: Duration) -> Result<()> {
        let mut progress = Progress::new(|line| tracing::debug!("{line}"));
        let entry = match latest(node, &Ledger::load(node)?, Some(Trigger::Scheduled))? {
            Some(entry) if age(entry.name.created) < interval => entry,
            _ => self.take(node, &mut progress)?,
        };
        if self.uploaded.as_ref() != Some(&entry.location) && store::upload(node, &entry, &mut progress)? {
            self.uploaded = Some(entry.location);
        }
        Ok(())
    }

    /// Volumes that do not fit must not cost the datastore its backup.
    fn take(&mut self, node: &Installation, progress: &mut Progress) -> Result<Entry> {
        let request = || save::request(node, Source::Socket(node.layout.datastore_socket()));
        let (gap, (entry, saved)) = match store::save(node, request()?, Trigger::Scheduled, progress) {
            Err(error) if node.config.backup_volumes && error.downcast_ref().is_some_and(backup::Error::is_out_of_space) => {
                let gap = format!("the volumes are missing: {error:#}. Set --backup-dir to a larger disk");
                (Some(gap), store::save(node, Request { volumes: None, ..request()? }, Trigger::Scheduled, progress)?)
            }
            stored => (None, stored?),
        };
        self.gaps = gap.into_iter().chain(saved.volumes.warnings()).collect();
        tracing::info!(file = entry.location, ?saved, "saved a scheduled backup");
        self.gaps.iter().for_each(|gap| tracing::warn!("in the scheduled backup, {gap}"));
        Ok(entry)
    }
}

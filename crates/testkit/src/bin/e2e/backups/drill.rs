//! A restored host and a cloned one leave the original's backups alone, in S3 and in a shared directory.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use testkit::Cluster;
use testkit::lan::Lans;

use super::{eventually, fails, host, path, s3, status_has, succeeds};

fn scheduled(node: &Cluster) -> Result<BTreeSet<String>> {
    Ok(succeeds(node, "backup list", "")?.split_whitespace().filter(|word| word.contains("/scheduled_")).map(str::to_owned).collect())
}

/// Waits until retention has deleted a new backup in each of `places`.
fn rotates(node: &Cluster, places: &[&str]) -> Result<()> {
    let (before, mut seen) = (scheduled(node)?, BTreeSet::new());
    eventually("retention", || {
        let now = scheduled(node)?;
        seen.extend(now.difference(&before).cloned());
        ensure!(places.iter().all(|place| seen.difference(&now).any(|gone| gone.starts_with(place))), "{now:?}");
        Ok(())
    })
}

pub fn run(binary: &Path) -> Result<()> {
    let lans = Lans::new(1)?;
    let (production, spare, clone) = (host(binary, &lans, 1)?, host(binary, &lans, 2)?, host(binary, &lans, 3)?);
    let (bucket, shared) = (s3::Server::start(&spare)?, path(&spare, "nfs"));
    let flags = bucket.as_ref().map(|bucket| bucket.flags("right")).unwrap_or_default();
    let places: Vec<&str> = bucket.iter().map(|_| "s3://").chain([shared.as_str()]).collect();
    let settings = format!("--backup-interval 1s --backup-retention 2 --backup-dir {shared} {flags}");
    production.start(&settings.split_whitespace().collect::<Vec<_>>())?;
    // SeaweedFS creates the bucket at the first upload.
    eventually("a backup", || succeeds(&production, "backup save", "Saved"))?;
    eventually("scheduled backups", || {
        ensure!(scheduled(&production)?.len() == 2 * places.len());
        Ok(())
    })?;
    production.down_keeping_data()?;
    clone.host.clone_disk_from(&production.host)?;
    let original = scheduled(&production)?;
    let is_contained = |copy: &Cluster| {
        rotates(copy, &[""])?;
        let now = scheduled(&production)?;
        ensure!(now == original, "the original's backups changed from {original:?} to {now:?}");
        status_has(copy, "oxikube backup resume")
    };

    succeeds(&spare, &format!("backup restore {} {flags}", original.last().context("a backup")?), "")?;
    is_contained(&spare).context("the restored host")?;
    clone.start(&[])?;
    is_contained(&clone).context("the clone")?;
    clone.down()?;
    succeeds(&spare, "backup resume --dry-run", "Would resume")?;
    if bucket.is_some() {
        fails(&spare, "backup save", "not uploaded")?;
    }
    succeeds(&spare, "backup resume", "Resumed")?;
    rotates(&spare, &places)?;
    ensure!(scheduled(&production)?.is_superset(&original), "a successor deletes only its own backups");
    spare.down().and(production.down()).map(drop)
}

//! A cloned worker and a restore drill leave production alone, until the operator makes them replace it.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use testkit::Cluster;
use testkit::lan::Lans;

use super::{LIMIT_S, command, eventually, fails, host, join, path, succeeds, worker_runs};

pub fn run(binary: &Path) -> Result<()> {
    let lans = Lans::new(1)?;
    let (plane, worker, clone, spare) =
        (host(binary, &lans, 11)?, host(binary, &lans, 12)?, host(binary, &lans, 13)?, host(binary, &lans, 14)?);
    plane.start(&[])?;
    join(&worker, &plane, "", "worker")?;
    cloned_and_moved(&plane, &worker, &clone).context("a cloned worker")?;
    drill(&plane, &clone, &spare).context("a restore drill")?;
    [worker, clone, plane, spare].iter().try_for_each(|node| node.down().map(drop))
}

pub(super) fn stops_because(node: &Cluster, reason: &str) -> Result<()> {
    eventually("the daemon stops", || {
        let status = String::from_utf8(command(node, "status").output()?.stdout)?;
        ensure!(status.contains("not running") && status.contains(reason), "{status}");
        Ok(())
    })
}

fn is_at(plane: &Cluster, name: &str, address: &str) -> Result<()> {
    plane.wait_value(&["node", name], "{.status.addresses[?(@.type==\"InternalIP\")].address}", address, LIMIT_S)
}

/// Afterwards node `worker` runs on `clone`.
fn cloned_and_moved(plane: &Cluster, original: &Cluster, clone: &Cluster) -> Result<()> {
    clone.host.clone_disk_from(&original.host)?;
    fails(clone, "join", "is running on another host")?;
    succeeds(clone, "leave --force", "")?;
    is_at(plane, "worker", original.host.address())?;
    original.down_keeping_data()?;
    clone.host.clone_disk_from(&original.host)?;
    succeeds(clone, "join", "")?;
    is_at(plane, "worker", clone.host.address())?;
    fails(original, "join", "another --node-name")?;
    join(original, plane, "", "renamed")?;
    plane.kubectl(&["get", "--raw", "/api/v1/nodes/renamed/proxy/healthz"])?;
    original.down_keeping_data().map(drop)
}

fn drill(plane: &Cluster, worker: &Cluster, spare: &Cluster) -> Result<()> {
    let file = path(spare, "backup");
    worker_runs(plane, "production")?;
    succeeds(plane, &format!("backup save {file}"), "Saved")?;
    succeeds(spare, &format!("backup restore {file}"), "is a copy")?;
    ensure!(spare.exec("production", &["true"]).is_err(), "the copy reaches production's pods");
    fails(spare, "take-over", "still running")?;
    // Even a worker that connects to the copy is turned away, and finds production.
    worker.kill()?;
    fs::write(worker.host.path("data/servers"), format!("{}:6443", spare.host.address()))?;
    succeeds(worker, "join", "")?;
    is_at(spare, "worker", "")?;
    join(worker, spare, "", "worker")?;
    is_at(spare, "worker", worker.host.address())?;
    join(worker, plane, "", "worker")?;
    worker_runs(plane, "after-the-drill")?;
    succeeds(spare, "take-over --force", "supersedes")?;
    stops_because(plane, "superseded")?;
    fails(plane, "up", "Its data is kept")
}

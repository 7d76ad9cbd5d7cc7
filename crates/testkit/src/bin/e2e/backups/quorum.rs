//! Two of three control planes are lost, and the third recovers alone. The others return, are superseded, and rejoin.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use testkit::Cluster;
use testkit::lan::Lans;

use super::copies::stops_because;
use super::{etcdctl, eventually, fails, has_secret, host, join, path, succeeds, worker_runs};

pub fn run(binary: &Path) -> Result<()> {
    let lans = Lans::new(1)?;
    let (first, second, third, worker) =
        (host(binary, &lans, 4)?, host(binary, &lans, 5)?, host(binary, &lans, 7)?, host(binary, &lans, 6)?);
    first.start(&[])?;
    join(&second, &first, "--control-plane", "second")?;
    join(&worker, &first, "", "worker")?;
    let abandoned = format!("member add abandoned --learner --peer-urls=https://{}:2380", worker.host.address());
    eventually("the learner of an interrupted join", || etcdctl(&first, &path(&first, "config/pki"), &abandoned))?;
    join(&third, &first, "--control-plane", "third").context("after an interrupted join")?;
    eventually("all nodes know all control planes", || {
        for node in [&second, &worker] {
            ensure!(fs::read_to_string(node.host.path("data/epoch.json"))?.contains(third.host.address()));
        }
        Ok(())
    })?;
    let file = path(&second, "backup");
    let printed = succeeds(&second, &format!("backup save {file}"), "Saved")?;
    ensure!(!printed.contains("no quorum"), "{printed}");
    fails(&second, "recover-quorum", "still running")?;
    fails(&second, &format!("backup restore {file} --force"), "still running")?;
    third.kill()?;
    // The survivor has this write in its log, but may not know that it was committed.
    eventually("a write", || first.apply("apiVersion: v1\nkind: Secret\nmetadata: {name: kept}\nstringData: {a: b}"))?;
    first.kill()?;
    let pid = second.pid()?;
    succeeds(&second, "recover-quorum --dry-run", "1. stop the daemon")?;
    anyhow::ensure!(second.pid()? == pid, "a dry run restarted the daemon");
    succeeds(&second, "recover-quorum", "the only control plane")?;
    has_secret(&second)?;
    worker_runs(&second, "recovered")?;
    fails(&first, "up", "superseded")?;
    rejoins(&first, &second)?;
    fails(&third, "join", "superseded")?;
    stops_because(&third, "oxikube token --control-plane")?;
    [worker, third, first, second].iter().try_for_each(|node| node.down().map(drop))
}

fn rejoins(former: &Cluster, plane: &Cluster) -> Result<()> {
    let volume = former.host.path("data/volumes/claim/table");
    pki::files::write(&volume, b"rows", 0o600)?;
    plane.kubectl(&["create", "configmap", "newer"])?;
    join(former, plane, "--control-plane", "node-1")?;
    former.kubectl(&["get", "configmap", "newer"])?;
    let kept = fs::read_dir(former.host.path("data/replaced"))?.next().context("nothing was kept")??.path();
    ensure!(volume.exists() && kept.join(former.host.path("data/etcd/member").strip_prefix("/")?).exists(), "data was deleted");
    Ok(())
}

//! A large cluster on this machine: 5,000 simulated nodes (`oxikube hollow`) on the real API server, store, controllers and scheduler. `hollow 10` is a tenth
//! of that, to find work that grows faster than the cluster; the targets are those of the whole.

use std::collections::HashSet;
use std::path::Path;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use serde_json::Value;
use testkit::{Cluster, wait};

use crate::{Running, cpu_ticks, report, resident_kb};

const NODES: usize = 5000;

fn start(cluster: &Cluster, nodes: usize) -> Result<Running> {
    let mut command = cluster.oxikube("hollow");
    command.args(["--nodes", &nodes.to_string(), "--kubeconfig"]).arg(cluster.kubeconfig());
    Running::start(&mut command, &cluster.host.path("hollow.log"))
}

/// `part`: how many times smaller than the whole.
pub fn run(binary: &Path, part: usize) -> Result<()> {
    let (nodes, some, all) = (NODES / part, 10_000 / part, 30_000 / part);
    let cluster = Cluster::up(binary, "hollo", 3, &[])?;
    let hollow = start(&cluster, nodes)?;
    let started = wait::now();
    wait::until(Duration::from_secs(180), "all simulated nodes are registered", || {
        // The cluster's own node is listed, the others are counted: reading them all again and again would be measured, too.
        let list: Value = serde_json::from_str(&cluster.kubectl(&["get", "--raw", "/api/v1/nodes?limit=1"])?)?;
        let found = list["metadata"]["remainingItemCount"].as_u64().unwrap_or_default();
        if found == nodes as u64 { Ok(()) } else { bail!("there are {found}") }
    })?;
    report(&format!("{nodes} simulated nodes registered"), started.elapsed().as_secs_f64(), "s", 10.0, false);
    // The cluster's own node would really run what it gets, and has no such image.
    cluster.kubectl(&["cordon", "node-1"])?;
    let started = wait::now();
    cluster.kubectl(&["create", "deployment", "many", "--image=any/image", &format!("--replicas={some}")])?;
    running(&cluster, some)?;
    report(&format!("a Deployment of {some} replicas running"), started.elapsed().as_secs_f64(), "s", 5.0, false);
    cluster.kubectl(&["scale", "deployment", "many", &format!("--replicas={all}")])?;
    running(&cluster, all)?;
    quiet(&cluster, &hollow, &format!("{nodes} nodes, {all} pods"))?;
    let before = revisions(&cluster)?;
    let started = wait::now();
    cluster.down_keeping_data()?;
    cluster.start(&[])?;
    running(&cluster, all)?;
    report(&format!("restart with {all} pods until all is in sync"), started.elapsed().as_secs_f64(), "s", 2.0, false);
    std::thread::sleep(Duration::from_secs(5));
    let changed = revisions(&cluster)?.iter().filter(|revision| !before.contains(*revision)).count();
    report("objects of the workload that the restart wrote", changed as f64, "", 0.0, false);
    drop(hollow);
    cluster.down().map(|_| ())
}

fn running(cluster: &Cluster, wanted: usize) -> Result<()> {
    wait::until(Duration::from_secs(600), &format!("{wanted} pods run"), || {
        // One kubectl that watches: many that ask would take the processor from those that are measured.
        let condition = format!("--for=jsonpath={{.status.readyReplicas}}={wanted}");
        cluster.kubectl(&["wait", &condition, "deployment/many", "--timeout=600s"]).map(drop)
    })
}

/// The versions of all pods and of who makes them.
fn revisions(cluster: &Cluster) -> Result<HashSet<String>> {
    let version = "-o=jsonpath={range .items[*]}{.metadata.uid}/{.metadata.resourceVersion} {end}";
    let text = cluster.kubectl(&["get", "pods,replicasets,deployments", version])?;
    Ok(text.split_whitespace().map(str::to_owned).collect())
}

/// Memory and processor time of everything, once nothing happens but heartbeats.
fn quiet(cluster: &Cluster, hollow: &Running, size: &str) -> Result<()> {
    std::thread::sleep(Duration::from_secs(20));
    let pids = [cluster.pid()?, hollow.pid()];
    let ticks = || pids.iter().map(|pid| cpu_ticks(*pid)).sum::<Result<u64>>();
    let (before, seconds) = (ticks()?, 20);
    std::thread::sleep(Duration::from_secs(seconds));
    let used = ticks()? - before;
    let memory = pids.iter().map(|pid| resident_kb(*pid)).sum::<Result<u64>>()?;
    ensure!(memory > 0, "the processes have ended");
    report(&format!("{size}: memory of everything"), memory as f64 / 1024.0, "MB", 400.0, false);
    report("the same: processor time with all heartbeats", used as f64 / seconds as f64, "% core", 10.0, false);
    Ok(())
}

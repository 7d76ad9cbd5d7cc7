//! A large cluster on this machine: 5,000 simulated nodes (`oxikube hollow`) on the real API server, store, controllers and scheduler. `hollow 10` is a tenth
//! of that, to find work that grows faster than the cluster; the targets are those of the whole.

use std::collections::HashSet;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use testkit::{Cluster, wait};

use crate::memory::Memory;
use crate::{Running, cpu_ticks, figure, report};

const NODES: usize = 5000;
const REPLICAS: usize = 10_000;

fn start(cluster: &Cluster, nodes: usize) -> Result<Running> {
    let mut command = cluster.oxikube("hollow");
    command.args(["--nodes", &nodes.to_string(), "--kubeconfig"]).arg(cluster.kubeconfig());
    Running::start(&mut command, &cluster.host.path("hollow.log"))
}

/// Nodes that take pods.
pub fn fleet(cluster: &Cluster, nodes: usize) -> Result<Running> {
    let hollow = start(cluster, nodes)?;
    let started = wait::now();
    wait::closely(Duration::from_secs(180), "all simulated nodes are registered", || {
        // The cluster's own node is listed, the others are counted: reading them all again and again would be measured, too.
        let list: Value = serde_json::from_str(&cluster.kubectl(&["get", "--raw", "/api/v1/nodes?limit=1"])?)?;
        let found = list["metadata"]["remainingItemCount"].as_u64().unwrap_or_default();
        if found == nodes as u64 { Ok(()) } else { bail!("there are {found}") }
    })?;
    // Controllers take a taint off each new node.
    wait::closely(Duration::from_secs(180), "the last node takes pods", || {
        let taints = cluster.jsonpath(&["node", &format!("hollow-{}", nodes - 1)], "{.spec.taints}")?;
        if taints.is_empty() { Ok(()) } else { bail!("it has {taints}") }
    })?;
    figure(&format!("{nodes} simulated nodes registered and open to pods"), started.elapsed().as_secs_f64(), "s");
    // The cluster's own node would really run what it gets, and has no such image.
    cluster.kubectl(&["cordon", "node-1"])?;
    Ok(hollow)
}

fn deploy(cluster: &Cluster, replicas: usize) -> Result<()> {
    let started = wait::now();
    cluster.kubectl(&["create", "deployment", "many", "--image=any/image", &format!("--replicas={replicas}")])?;
    running(cluster, "many", replicas)?;
    figure(&format!("a Deployment of {replicas} replicas running"), started.elapsed().as_secs_f64(), "s");
    Ok(())
}

/// The Deployment of `run` alone, on five new clusters: that figure varies most.
pub fn replicas(binary: &Path) -> Result<()> {
    (0..5).try_for_each(|_| {
        let cluster = Cluster::up(binary, "repli", 3, &[])?;
        let hollow = fleet(&cluster, NODES)?;
        deploy(&cluster, REPLICAS)?;
        drop(hollow);
        cluster.down().map(drop)
    })
}

/// How many Events of a large rollout are stored, including Warnings that are raised in the middle of it.
pub fn events(binary: &Path) -> Result<()> {
    const UNSCHEDULABLE: usize = 100;
    let cluster = Cluster::up(binary, "event", 3, &[])?;
    let hollow = fleet(&cluster, 200)?;
    cluster.kubectl(&["create", "deployment", "huge", "--image=any/image", "--replicas=0"])?;
    cluster.kubectl(&["set", "resources", "deployment/huge", "--requests=cpu=10000"])?;
    cluster.kubectl(&["create", "deployment", "many", "--image=any/image", &format!("--replicas={REPLICAS}")])?;
    cluster.kubectl(&["scale", "deployment/huge", &format!("--replicas={UNSCHEDULABLE}")])?;
    running(&cluster, "many", REPLICAS)?;
    std::thread::sleep(Duration::from_secs(10));
    for (reason, pods) in [("Scheduled", REPLICAS), ("FailedScheduling", UNSCHEDULABLE)] {
        let names = cluster.jsonpath(&["events", &format!("--field-selector=reason={reason}")], "{.items[*].involvedObject.name}")?;
        let found = names.split_whitespace().collect::<HashSet<_>>().len();
        report(&format!("pods with a {reason} Event"), found as f64, "", pods as f64, true);
    }
    drop(hollow);
    cluster.down().map(drop)
}

/// `part`: how many times smaller than the whole.
pub fn run(binary: &Path, part: usize) -> Result<()> {
    let (nodes, all) = (NODES / part, 30_000 / part);
    let cluster = Cluster::up(binary, "hollo", 3, &[])?;
    let hollow = fleet(&cluster, nodes)?;
    deploy(&cluster, REPLICAS / part)?;
    cluster.kubectl(&["scale", "deployment", "many", &format!("--replicas={all}")])?;
    running(&cluster, "many", all)?;
    quiet(&cluster, &hollow, &format!("{nodes} nodes, {all} pods"))?;
    why_ratio(&cluster, all)?;
    cluster.kubectl(&["create", "namespace", "proof"])?;
    cluster.kubectl(&["create", "--namespace=proof", "deployment", "proof", "--image=any/image", "--replicas=0"])?;
    let before = revisions(&cluster)?;
    let started = wait::now();
    cluster.down_keeping_data()?;
    cluster.start(&[])?;
    // Whoever makes a pod and whoever binds it know all the others first.
    cluster.kubectl(&["scale", "--namespace=proof", "deployment/proof", "--replicas=1"])?;
    wait::closely(Duration::from_secs(60), "a new pod is bound", || {
        let node = cluster.jsonpath(&["pods", "--namespace=proof"], "{.items[*].spec.nodeName}")?;
        if node.is_empty() { bail!("it has no node") } else { Ok(()) }
    })?;
    figure(&format!("restart with {all} pods until a new one is bound"), started.elapsed().as_secs_f64(), "s");
    std::thread::sleep(Duration::from_secs(5));
    let changed = revisions(&cluster)?.iter().filter(|revision| !before.contains(*revision)).count();
    report("objects of the workload that the restart wrote", changed as f64, "", 0.0, false);
    drop(hollow);
    cluster.down().map(|_| ())
}

/// Upstream's limit, 150,000 pods, by its objectives (kubernetes/community, sig-scalability/slos). Each time is that of a whole kubectl.
pub fn limit(binary: &Path) -> Result<()> {
    const SETS: usize = 30;
    let cluster = Cluster::up(binary, "limit", 3, &[])?;
    let hollow = fleet(&cluster, NODES)?;
    let started = wait::now();
    for name in (0..SETS).map(|set| format!("set-{set}")) {
        cluster.kubectl(&["create", "deployment", &name, "--image=any/image", &format!("--replicas={NODES}")])?;
        running(&cluster, &name, NODES)?;
        println!("{name} runs after {:.0} s, in {:.0} MB PSS", started.elapsed().as_secs_f64(), Memory::of(cluster.pid()?)?.pss_mb);
    }
    let slowest = |what: &str, rounds: usize, target: f64, commands: &[&str]| -> Result<()> {
        let mut longest = Duration::ZERO;
        for round in 0..rounds {
            let started = wait::now();
            for command in commands {
                cluster.kubectl(&command.replace('#', &round.to_string()).split(' ').collect::<Vec<_>>())?;
            }
            longest = longest.max(started.elapsed());
        }
        report(&format!("150,000 pods: {what}, slowest of {rounds}"), longest.as_secs_f64(), "s", target, false);
        Ok(())
    };
    slowest("a new pod is ready", 50, 5.0, &["run one-# --image=any/image", "wait --for=condition=Ready pod/one-# --timeout=60s"])?;
    slowest("GET of a pod", 50, 1.0, &["get pod one-#"])?;
    slowest("PATCH of a pod", 50, 1.0, &["label pod one-# seen=yes"])?;
    slowest("DELETE of a pod", 50, 1.0, &["delete pod one-# --wait=false"])?;
    slowest("LIST of all", 2, 30.0, &["get --raw /api/v1/pods"])?;
    drop(hollow);
    cluster.down().map(drop)
}

/// Only the `why` lines of `run`, on fewer nodes.
pub fn why(binary: &Path) -> Result<()> {
    const PODS: usize = 30_000;
    let cluster = Cluster::up(binary, "why", 3, &[])?;
    let hollow = fleet(&cluster, 300)?;
    cluster.kubectl(&["create", "deployment", "many", "--image=any/image", &format!("--replicas={PODS}")])?;
    running(&cluster, "many", PODS)?;
    why_ratio(&cluster, PODS)?;
    drop(hollow);
    cluster.down().map(drop)
}

/// An unschedulable pod is the expensive case: `why` then loads every pod into the scheduler's cache.
fn why_ratio(cluster: &Cluster, pods: usize) -> Result<()> {
    let seconds = |arguments: &[&str], code| {
        let (started, mut command) = (wait::now(), cluster.oxikube("kubectl"));
        let status = command.args(arguments).env("KUBECONFIG", cluster.kubeconfig()).stdout(std::process::Stdio::null()).status()?;
        ensure!(status.code() == Some(code), "kubectl {arguments:?}: {status}");
        Ok(started.elapsed().as_secs_f64())
    };
    let get = seconds(&["get", "pods", "-A", "-o", "json"], 0)?;
    report(&format!("{pods} pods: why -A / get pods -A -o json"), seconds(&["why", "-A"], 0)? / get, "x", 3.0, false);
    cluster.kubectl(&["run", "stuck", "--image=any/image", r#"--overrides={"spec":{"nodeSelector":{"no":"node"}}}"#])?;
    cluster.kubectl(&["wait", "pod/stuck", "--for=condition=PodScheduled=False"])?;
    report("the same with an unschedulable pod", seconds(&["why", "-A"], 1)? / get, "x", 3.0, false);
    cluster.kubectl(&["delete", "pod", "stuck"]).map(drop)
}

fn running(cluster: &Cluster, name: &str, wanted: usize) -> Result<()> {
    wait::until(Duration::from_secs(600), &format!("{wanted} pods run"), || {
        // One kubectl that watches: many that ask would take the processor from those that are measured.
        let condition = format!("--for=jsonpath={{.status.readyReplicas}}={wanted}");
        cluster.kubectl(&["wait", &condition, &format!("deployment/{name}"), "--timeout=600s"]).map(drop)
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
    Memory::of(cluster.pid()?)?.print(&format!("{size}: control plane"));
    Memory::of(hollow.pid())?.print("the same: simulated nodes");
    figure("the same: processor time with all heartbeats", used as f64 / seconds as f64, "% core");
    // Not for so long that a node is taken for dead.
    let signal = |signal| kill_process(Pid::from_raw(hollow.pid()).context("a process has a number")?, signal).context("a signal");
    signal(Signal::STOP)?;
    let (before, seconds) = (ticks()?, 15);
    std::thread::sleep(Duration::from_secs(seconds));
    let used = ticks()? - before;
    signal(Signal::CONT)?;
    figure("the same: processor time beside the heartbeats", used as f64 / seconds as f64, "% core");
    Ok(())
}

//! The life of a large cluster with many small applications, and what each phase costs the control plane per unit. docs/sizing.md has the method.

mod meter;
mod phases;
mod probes;
mod workload;

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::{Parser, ValueEnum};
use testkit::{Cluster, TestHost, wait};

use self::meter::{Cost, Meter, Phase, Reading};
use self::workload::{Kind, Workload};
use crate::api::servers::{Binaries, Servers};
use crate::memory::Memory;
use crate::{Running, cpu_ticks, figure, report};

/// The control plane's own node runs no pods, and none of the node agents that upstream's control plane lacks.
const UP: [&str; 3] = [
    "--node-taint=control-plane=true:NoSchedule",
    "--disable=coredns,kube-proxy,local-storage,metrics-server,network-policy,servicelb",
    "--wait=900",
];
/// Longer than the node monitor's grace period.
const AFTER_RESTART: u64 = 60;

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Optional {
    Roll,
    List,
    Flood,
    Lose,
    Restart,
    Delete,
}

#[derive(Parser)]
struct Options {
    /// The sizes to run. The last is compared with the first
    #[arg(default_values_t = [2000, 20_000], value_parser = clap::value_parser!(u32).range(10..))]
    nodes: Vec<u32>,
    /// Including one of the DaemonSet
    #[arg(long, default_value_t = 10.0)]
    pods_per_node: f64,
    /// Also run each size on `upstream`, or on the oxikube binary at this path
    #[arg(long)]
    peer: Option<String>,
    /// As for `oxikube hollow`
    #[arg(long, default_value = "shared", value_parser = ["shared", "per-node", "per-watch"])]
    connections: String,
    /// Phases to leave out
    #[arg(long, value_delimiter = ',')]
    skip: Vec<Optional>,
}

pub fn run(binary: &Path, arguments: &[String]) -> Result<()> {
    let options = Options::parse_from(arguments);
    ensure!((1.0..=90.0).contains(&options.pods_per_node), "--pods-per-node must be between 1 and 90");
    let peer = options.peer.as_deref().map(Binaries::of_peer).transpose()?.flatten();
    let mut sizes = Vec::new();
    for nodes in &options.nodes {
        let ours = measure(binary, &Binaries::Oxikube(binary.into()), *nodes as usize, &options)?;
        if let Some(peer) = &peer {
            let theirs = measure(binary, peer, *nodes as usize, &options)?;
            for (ours, theirs) in ours.iter().zip(&theirs) {
                figure(&format!("{}: the peer's CPU time by ours", ours.name), theirs.cpu_seconds / ours.cpu_seconds, "x");
            }
            let total = |costs: &[Cost]| costs.iter().map(|cost| cost.cpu_seconds).sum::<f64>();
            let goal = if matches!(peer, Binaries::Upstream(_)) { 10.0 } else { 0.8 };
            report("all phases: the peer's CPU time by ours", total(&theirs) / total(&ours), "x", goal, true);
        }
        sizes.push((nodes, ours));
    }
    if let [(few, small), .., (many, large)] = &sizes[..] {
        for (small, large) in small.iter().zip(large) {
            report(&format!("{}: per unit, {many} by {few} nodes", small.name), large.per_unit / small.per_unit, "x", 2.0, false);
        }
    }
    Ok(())
}

/// `hollow` is the binary that simulates the nodes.
fn measure(hollow: &Path, binaries: &Binaries, nodes: usize, options: &Options) -> Result<Vec<Cost>> {
    let (Binaries::Oxikube(path) | Binaries::Upstream(path), pods) = (binaries, (nodes as f64 * options.pods_per_node) as usize);
    println!("{nodes} nodes and {pods} pods on {}", path.display());
    let (cluster, workload) = (Cluster::on(TestHost::new("scale", 12)?, path), Workload::new(nodes, pods));
    let (log, ours) = (cluster.host.path("hollow.log"), matches!(binaries, Binaries::Oxikube(_)).then_some(&cluster));
    let run = async || {
        let servers = match ours {
            Some(cluster) => up(cluster).await?,
            None => {
                Servers::start(binaries, 1, 7000).await.and_then(|mut servers| servers.start_controllers(binaries).map(|()| servers))?
            }
        };
        probes::prepare(&servers.clients[0]).await?;
        let mut command = Command::new(hollow);
        command
            .args(["hollow", "--nodes", &nodes.to_string(), "--connections", &options.connections, "--kubeconfig"])
            .arg(&servers.kubeconfig);
        // That of scripts/upstream, which would drop newer fields.
        command.args(ours.is_none().then_some("--emulated-version=1.34"));
        let mut meter = Meter::new(servers, nodes).await?;
        let hollow = Running::start(&mut command, &log)?;
        meter.phase(Phase::Nodes, "register", "nodes", meter.register((options.connections != "shared").then_some(&*log))).await?;
        create(&meter, &workload).await?;
        operate(&mut meter, &workload, ours, &options.skip).await?;
        meter.report_flapped().await?;
        meter.report_latencies();
        figure("hollow nodes: CPU time", cpu_ticks(hollow.pid())? as f64 / 100.0, "s");
        Memory::of(hollow.pid())?.print("hollow nodes: memory");
        Ok(meter.costs.take())
    };
    crate::api::on_host(&cluster.host, run).with_context(|| {
        let hollow = std::fs::read_to_string(&log).unwrap_or_default();
        format!("the logs end with:\n{}\n{}\n", cluster.log_tail(10), hollow.lines().last().unwrap_or_default())
    })
}

async fn up(cluster: &Cluster) -> Result<Servers> {
    cluster.start(&UP)?;
    Servers::of_cluster(std::slice::from_ref(cluster)).await
}

async fn idle(meter: &Meter, name: &'static str, seconds: u64) -> Result<()> {
    let wait = async {
        tokio::time::sleep(Duration::from_secs(seconds)).await;
        Ok(())
    };
    meter.phase(Phase::Idle, name, "renewals", wait).await
}

async fn create(meter: &Meter, workload: &Workload) -> Result<()> {
    idle(meter, "heartbeats", 20).await?;
    meter.phase(Phase::Work, "configuration", "objects", meter.configure(workload)).await?;
    for (name, kind) in [
        ("Deployments", Kind::Deployment),
        ("topology spread", Kind::Spread),
        ("StatefulSets", Kind::StatefulSet),
        ("Jobs", Kind::Job),
        ("DaemonSet", Kind::DaemonSet),
    ] {
        meter.phase(Phase::Work, name, "pods", meter.deploy(&workload.of(kind))).await?;
    }
    let exposed: Vec<_> = workload.of(Kind::Deployment).into_iter().step_by(2).collect();
    meter.phase(Phase::Work, "Services", "Services", meter.expose(&exposed)).await
}

/// `ours`: `None` for upstream's control plane, which is not flooded.
async fn operate(meter: &mut Meter, workload: &Workload, ours: Option<&Cluster>, skipped: &[Optional]) -> Result<()> {
    let has = |phase| !skipped.contains(&phase);
    if has(Optional::Roll) {
        let apps = workload.of(Kind::Deployment);
        meter.phase(Phase::Work, "roll a fifth", "pods", meter.roll(&apps[..apps.len() / 5])).await?;
    }
    if has(Optional::List) {
        meter.phase(Phase::Work, "list", "pods", meter.list()).await?;
    }
    if has(Optional::Flood) && ours.is_some() {
        meter.phase(Phase::Overload, "flood of lists", "requests", meter.flood_lists()).await?;
    }
    if has(Optional::Lose) {
        meter.phase(Phase::Nodes, "lose a tenth", "nodes", meter.lose(workload)).await?;
    }
    if has(Optional::Restart) {
        meter.last.replace(Reading { at: wait::now(), cpu_seconds: 0.0, megabytes: 0.0, heartbeats: 0.0 });
        match ours {
            Some(cluster) => meter.servers = up(cluster.kill().map(|()| cluster)?).await?,
            None => meter.servers.restart().await?,
        }
        meter.phase(Phase::Nodes, "kill and restart", "pods", meter.recover(workload)).await?;
        idle(meter, "after the restart", AFTER_RESTART).await?;
    }
    if has(Optional::Delete) {
        meter.phase(Phase::Work, "delete", "pods", meter.delete(workload)).await?;
    }
    // Last, because compacting its history would be charged to the next phase.
    if has(Optional::Flood) && ours.is_some() {
        meter.phase(Phase::Overload, "flood of writes", "requests", meter.flood_writes()).await?;
    }
    Ok(())
}

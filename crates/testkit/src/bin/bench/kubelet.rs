//! 100 real pods on one node: our kubelet and upstream's in turns, with the same control plane, containerd, CNI plugin and configuration.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result};
use serde_json::json;
use testkit::host::output;
use testkit::lan::Lans;
use testkit::{Cluster, TestHost, wait};

use crate::memory::Memory;
use crate::{Running, cpu_ticks, machines, report};

const PODS: usize = 100;
const ROUNDS: usize = 2;

pub fn run(binary: &Path) -> Result<()> {
    let upstream = PathBuf::from(std::env::var_os("UPSTREAM").context("set UPSTREAM to a directory with upstream's kubelet")?);
    let upstream = upstream.join("kubelet").canonicalize().context("finding upstream's kubelet")?;
    for _ in 0..ROUNDS {
        let ours = measure(binary, "oxikube", |node| node.oxikube("kubelet"))?;
        let theirs = measure(binary, "upstream", |node| node.host.command(&upstream))?;
        report(&format!("{PODS} pods Ready, sooner than upstream"), theirs / ours, "times", 1.0, true);
    }
    Ok(())
}

/// Seconds from creating the Deployment until all pods are Ready.
fn measure(binary: &Path, name: &str, command: impl Fn(&Cluster) -> Command) -> Result<f64> {
    let lans = Lans::new(1)?;
    let host = |name, number| anyhow::Ok(Cluster::on(TestHost::on_lan(name, &lans, 0, number)?, binary));
    let (plane, worker) = (host("plane", 1)?, host("pods", 2)?);
    let printed = plane.start(&["--disable=network-policy"])?;
    let join = printed.lines().map(str::trim).find(|line| line.starts_with("oxikube join ")).context("up prints a join command")?;
    machines::join(&worker, join, "worker")?;
    plane.kubectl(&["cordon", "node-1"])?;
    // containerd, the CNI configuration and the node's credentials outlive the daemon.
    worker.kill()?;
    let log = worker.host.path("kubelet.log");
    let kubelet = Running::start(&mut configured(command(&worker), &worker)?, &log)?;
    let deploy = |name: &str, replicas: usize| {
        let replicas = format!("--replicas={replicas}");
        plane.kubectl(&["create", "deployment", name, "--image=oxikube.io/busybox:1", &replicas, "--", "sleep", "infinity"])?;
        let ready = plane.kubectl(&["rollout", "status", "deployment", name, "--timeout=180s"]);
        ready.with_context(|| format!("the kubelet's log:\n{}", std::fs::read_to_string(&log).unwrap_or_default()))
    };
    deploy("warm-up", 1)?;
    std::thread::sleep(Duration::from_secs(3));
    let (started, ticks) = (wait::now(), cpu_ticks(kubelet.pid())?);
    deploy("many", PODS)?;
    let (seconds, cpu) = (started.elapsed().as_secs_f64(), (cpu_ticks(kubelet.pid())? - ticks) as f64 / 100.0);
    Memory::of(kubelet.pid())?.print(&format!("{name}: {seconds:.1} s, {cpu:.2} s of kubelet CPU"));
    Ok(seconds)
}

fn configured(mut kubelet: Command, node: &Cluster) -> Result<Command> {
    // The test host removes cgroups with this prefix. Upstream's kubelet does not create its root.
    let cgroup = format!("oxikube{}-bench", node.host.folder().display()).replace('/', "-");
    let create = r#"cd /sys/fs/cgroup; if [ -e cgroup.procs ]; then mkdir "$0"; else for root in */; do mkdir -p "$root$0"; done; fi"#;
    output(node.host.command("sh").args(["-c", create, &cgroup]))?;
    let config = json!({
        "apiVersion": "kubelet.config.k8s.io/v1beta1", "kind": "KubeletConfiguration",
        "containerRuntimeEndpoint": format!("unix://{}", node.host.path("run/containerd.sock").display()),
        "cgroupRoot": format!("/{cgroup}"), "clusterDNS": ["10.96.0.10"], "clusterDomain": "cluster.local",
        "podLogsDir": node.host.path("pod-logs"), "volumePluginDir": node.host.path("volume-plugins"),
        "kubeAPIQPS": 10_000, "kubeAPIBurst": 10_000, "eventRecordQPS": 10_000, "eventBurst": 10_000,
        "failSwapOn": false, "evictionHard": {"memory.available": "100Mi"}, "imageGCHighThresholdPercent": 100,
    });
    std::fs::write(node.host.path("kubelet.json"), config.to_string())?;
    for (flag, path) in
        [("--config", "kubelet.json"), ("--kubeconfig", "config/kubelet.conf"), ("--root-dir", "kubelet"), ("--cert-dir", "kubelet/pki")]
    {
        kubelet.arg(flag).arg(node.host.path(path));
    }
    kubelet.args(["--hostname-override=worker", "--node-ip", node.host.address()]);
    Ok(kubelet)
}

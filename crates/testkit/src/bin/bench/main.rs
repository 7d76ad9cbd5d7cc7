//! Speed and size of a real cluster, and of `oxikube etcd` beside a real etcd, each figure beside its target.
//! `bench --binary target/release/oxikube [cluster [pods|idle|policy|network|checks|requests] | server | binding | machines | disposable | services | hollow [PART] | replicas | kubelet | events | churn MINUTES | why | limit | etcd [PHASE]]`.

mod api;
mod checks;
mod churn;
mod disposable;
mod etcd;
mod failover;
mod hollow;
mod kubelet;
mod load;
mod machines;
mod memory;
mod network;
mod objects;
mod scale;
mod server;
mod services;

use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitCode, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use parking_lot::Mutex;
use testkit::{Cluster, wait};

use crate::memory::Memory;

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let result = match arguments.first().map(String::as_str) {
        // Runs inside the test host's namespaces; see `loaded`.
        Some("load") if matches!(arguments.get(1).map(String::as_str), Some("serve" | "dns" | "http")) => network::load(&arguments[1..]),
        Some("load") if matches!(arguments.get(1).map(String::as_str), Some("connect" | "change")) => services::load(&arguments[1..]),
        Some("load") if arguments.get(1).is_some_and(|what| what == "webhook") => checks::serve(&arguments[1..]),
        Some("load") => load::run(&arguments[1..]),
        _ => run(&arguments),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("Error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// A program that ends with this value.
struct Running(Child);

impl Running {
    fn start(command: &mut Command, log: &Path) -> Result<Self> {
        let log = std::fs::File::create(log).context("a log file")?;
        Ok(Self(command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).spawn().context("starting a program")?))
    }

    fn pid(&self) -> i32 {
        self.0.id().cast_signed()
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        if let Err(error) = self.0.kill().and_then(|()| self.0.wait().map(drop)) {
            eprintln!("process {} cannot be ended: {error}", self.0.id());
        }
    }
}

/// An absolute figure. It depends on the host, so it has no target.
fn figure(what: &str, value: f64, unit: &str) {
    println!("{what:<52} {value:>10.2} {unit}{}", disturbance());
}

/// A ratio or a count, with its target.
fn report(what: &str, value: f64, unit: &str, target: f64, larger_is_better: bool) {
    let good = if larger_is_better { value >= target } else { value <= target };
    let sign = if larger_is_better { ">=" } else { "<=" };
    println!("{what:<52} {value:>10.2} {unit:<6} target {sign} {target:>8.1}  {}{}", if good { "ok" } else { "MISSED" }, disturbance());
}

/// Says so if the host of a virtual machine gave its processors to others since the last line.
fn disturbance() -> String {
    static BEFORE: Mutex<(u64, u64)> = Mutex::new((0, 0));
    // After the name: user, nice, system, idle, iowait, irq, softirq, steal (proc_stat(5)).
    let text = std::fs::read_to_string("/proc/stat").unwrap_or_default();
    let ticks: Vec<u64> = text.split_whitespace().skip(1).take(8).filter_map(|word| word.parse().ok()).collect();
    let now = (ticks.last().copied().unwrap_or(0), ticks.iter().sum::<u64>());
    let before = std::mem::replace(&mut *BEFORE.lock(), now);
    match (100 * now.0.saturating_sub(before.0)).checked_div(now.1.saturating_sub(before.1)) {
        Some(share @ 2..) if before.1 > 0 => format!("  (the host took {share} % of the processors)"),
        _ => String::new(),
    }
}

fn run(arguments: &[String]) -> Result<()> {
    let (binary, filter) = match arguments {
        [flag, path, rest @ ..] if flag == "--binary" => (PathBuf::from(path), rest),
        rest => (PathBuf::from("target/release/oxikube"), rest),
    };
    disturbance();
    let binary = binary.canonicalize().with_context(|| format!("{}: build it first", binary.display()))?;
    match filter {
        [] => {
            api::run(&binary, &["api".into()])?;
            etcd::run(&binary, "")?;
            cluster(&binary, "")?;
            server::run(&binary)?;
            server::binding(&binary)?;
            machines::run(&binary)?;
            kubelet::run(&binary)?;
            disposable::run(&binary)?;
            services::run(&binary)?;
            hollow::run(&binary, 1)
        }
        [part, ..] if part == "api" => api::run(&binary, filter),
        [part, ..] if part == "scale" => scale::run(&binary, filter),
        [part, rest @ ..] if part == "failover" => failover::run(&binary, rest),
        [part] if part == "ingress" => network::ingress_only(&binary),
        [part] if part == "cluster" => cluster(&binary, ""),
        [part, step] if part == "cluster" && STEPS.iter().any(|(name, _)| name == step) => cluster(&binary, step),
        [part] if part == "server" => server::run(&binary),
        [part] if part == "binding" => server::binding(&binary),
        [part] if part == "machines" => machines::run(&binary),
        [part] if part == "disposable" => disposable::run(&binary),
        [part] if part == "services" => services::run(&binary),
        [part] if part == "hollow" => hollow::run(&binary, 1),
        [part] if part == "replicas" => hollow::replicas(&binary),
        [part] if part == "kubelet" => kubelet::run(&binary),
        [part] if part == "events" => hollow::events(&binary),
        [part, minutes] if part == "churn" => churn::run(&binary, minutes.parse().context("churn takes a number of minutes")?),
        [part] if part == "why" => hollow::why(&binary),
        [part] if part == "limit" => hollow::limit(&binary),
        [part, times] if part == "hollow" => {
            hollow::run(&binary, times.parse().ok().filter(|times| *times > 0).context("hollow: how many times smaller?")?)
        }
        [part] if part == "etcd" => etcd::run(&binary, ""),
        [part, phase] if part == "etcd" => etcd::run(&binary, phase),
        _ => bail!(
            "usage: bench [--binary FILE] [api [--help] | scale [--help] | failover [PART] | ingress | cluster [pods|idle|policy|network|checks|requests] | server | binding | machines | disposable | services | hollow [PART] | replicas | kubelet | events | churn MINUTES | why | limit | etcd [put|members|create|get|fan-out|memory|compaction|stalls|watchers]]"
        ),
    }
}

type Step = (&'static str, fn(&Cluster) -> Result<()>);

/// What is measured on a cluster once it runs.
const STEPS: [Step; 6] = [
    ("pods", pods),
    ("idle", idle),
    ("policy", services::policy),
    ("network", network::run),
    ("checks", checks::run),
    ("requests", |cluster| one_pod(cluster).and_then(|()| requests(cluster))),
];

/// `only`: one of the steps; empty: all.
fn cluster(binary: &Path, only: &str) -> Result<()> {
    let size = std::fs::metadata(binary)?.len() as f64 / 1e6;
    figure("release binary", size, "MB");
    let started = wait::now();
    let cluster = Cluster::up(binary, "bench", 1, &["--ingress"])?;
    let ready = started.elapsed();
    start_times(&cluster, ready)?;
    STEPS.iter().filter(|(name, _)| only.is_empty() || *name == only).try_for_each(|(_, step)| step(&cluster))?;
    cluster.down().map(|_| ())
}

/// From what `oxikube up` saw: "API server...... ok (0.3 s)".
fn start_times(cluster: &Cluster, whole: Duration) -> Result<()> {
    figure("start to node Ready with DNS answering (whole up)", whole.as_secs_f64(), "s");
    cluster.down_keeping_data()?;
    let started = wait::now();
    let text = cluster.start(&["--ingress"])?;
    let again = started.elapsed();
    let line = text.lines().find(|line| line.starts_with("API server")).context("up names the API server")?;
    let seconds = line.rsplit_once('(').and_then(|(_, rest)| rest.split(' ').next()).and_then(|number| number.parse().ok());
    figure("start to /readyz", seconds.context("up prints seconds")?, "s");
    figure("second start to node Ready with DNS answering", again.as_secs_f64(), "s");
    Ok(())
}

const POD: &str = "apiVersion: v1\nkind: Pod\nmetadata:\n  name: one\nspec:\n  terminationGracePeriodSeconds: 0\n  containers:\n  - name: c\n    image: oxikube.io/busybox:1\n    command: [sleep, infinity]\n";

fn pods(cluster: &Cluster) -> Result<()> {
    let mut best = f64::MAX;
    for _ in 0..3 {
        let started = wait::now();
        cluster.apply(POD)?;
        cluster.kubectl(&["wait", "--for=jsonpath={.status.phase}=Running", "pod/one", "--timeout=60s"])?;
        best = best.min(started.elapsed().as_secs_f64());
        cluster.kubectl(&["delete", "pod", "one", "--wait=true"])?;
    }
    figure("one pod from create to Running (kubectl included)", best, "s");
    let started = wait::now();
    cluster.kubectl(&["create", "deployment", "many", "--image=oxikube.io/busybox:1", "--replicas=20", "--", "sleep", "infinity"])?;
    cluster.kubectl(&["rollout", "status", "deployment/many", "--timeout=120s"])?;
    figure("20 pods of a Deployment", started.elapsed().as_secs_f64(), "s");
    cluster.kubectl(&["delete", "deployment", "many"])?;
    wait::until(Duration::from_secs(90), "the pods go", || {
        let left = cluster.kubectl(&["get", "pods", "-o", "name"])?;
        if left.is_empty() { Ok(()) } else { bail!("left: {}", left.lines().count()) }
    })
}

fn idle(cluster: &Cluster) -> Result<()> {
    std::thread::sleep(Duration::from_secs(10));
    let pid = cluster.pid()?;
    let before = cpu_ticks(pid)?;
    let seconds = 10;
    std::thread::sleep(Duration::from_secs(seconds));
    let used = cpu_ticks(pid)? - before;
    // The kernel counts in hundredths of a second (USER_HZ).
    figure("idle CPU", used as f64 / seconds as f64, "% core");
    Memory::of(pid)?.print("idle memory, all but containerd");
    Ok(())
}

fn cpu_ticks(pid: i32) -> Result<u64> {
    let text = std::fs::read_to_string(format!("/proc/{pid}/stat"))?;
    let fields: Vec<&str> = text.rsplit_once(')').context("a stat line")?.1.split_whitespace().collect();
    Ok(fields[11].parse::<u64>()? + fields[12].parse::<u64>()?)
}

fn one_pod(cluster: &Cluster) -> Result<()> {
    cluster.apply(POD)?;
    cluster.wait_ready("one", 60).map(drop)
}

/// After `one_pod`.
fn requests(cluster: &Cluster) -> Result<()> {
    figure("create configmaps, 32 clients", loaded(cluster, "create", 32)?.0, "/s");
    figure("GET one pod, 16 clients", loaded(cluster, "get", 16)?.0, "/s");
    figure("create 5,000 pods, 32 clients", loaded(cluster, "pods", 32)?.0, "/s");
    figure("PATCH pods, 32 clients", loaded(cluster, "patch", 32)?.0, "/s");
    figure("LIST 5,000 pods, 2 clients, median", loaded(cluster, "list", 2)?.1, "ms");
    figure("events to 100 watchers", loaded(cluster, "watch", 100)?.0, "/s");
    figure("2,000 writes a second, 99 of 100 seen within", loaded(cluster, "delay", 8)?.1, "ms");
    cluster.kubectl(&["create", "clusterrolebinding", "lister", "--clusterrole=view", "--user=lister"])?;
    report("a client that lists all pods in a loop costs writers", loaded(cluster, "beside", 32)?.0, "%", 20.0, false);
    Ok(())
}

/// Runs this program again inside the cluster's namespaces as the load; it prints requests per second and the median of their times.
fn loaded(cluster: &Cluster, what: &str, clients: u32) -> Result<(f64, f64)> {
    let own = std::env::current_exe().context("finding this program")?;
    let mut command = cluster.host.command(&own);
    command.arg("load").arg(what).arg(clients.to_string()).arg(Path::new(&cluster.kubeconfig()));
    let text = testkit::host::output(&mut command)?;
    let numbers = text.trim().split_once(' ').and_then(|(rate, median)| Some((rate.parse().ok()?, median.parse().ok()?)));
    numbers.with_context(|| format!("the load printed {text:?}"))
}

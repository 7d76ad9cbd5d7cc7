//! Runs one phase under the probes, shows its progress, and prints what it cost the control plane.

use std::cell::{Cell, RefCell};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use testkit::wait;

use super::probes::{self, Latencies, PROBES, p99};
use crate::api::client::Request;
use crate::api::servers::Servers;

const PROGRESS_EVERY: Duration = Duration::from_secs(20);
const STALLED_AFTER: Duration = Duration::from_secs(900);
const HEARTBEAT_SECONDS: f64 = 10.0;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    /// Its cost per unit is without the heartbeats, whose share depends on how long it takes.
    Work,
    Idle,
    /// Nodes come or go, so no pod is started as a probe.
    Nodes,
    /// Not part of the latency objectives or of the total.
    Overload,
}

pub struct Cost {
    pub name: &'static str,
    pub cpu_seconds: f64,
    pub per_unit: f64,
}

/// The control plane's counters.
pub struct Reading {
    pub at: Instant,
    pub cpu_seconds: f64,
    pub megabytes: f64,
    pub heartbeats: f64,
}

fn megabytes(servers: &Servers) -> Result<f64> {
    servers.megabytes("status", "RssAnon:")
}

impl Reading {
    pub async fn of(servers: &Servers) -> Result<Self> {
        let metrics = String::from_utf8(servers.clients[0].bytes(&Request::get("/metrics", "text/plain")).await?)?;
        let is_renewal =
            |line: &&str| ["apiserver_request_total{", "\"leases\"", "\"PUT\"", "\"200\""].iter().all(|part| line.contains(part));
        let heartbeats = metrics.lines().filter(is_renewal).filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).sum();
        let ticks = servers.pids.iter().map(|pid| crate::cpu_ticks(*pid)).sum::<Result<u64>>()?;
        Ok(Self { at: wait::now(), cpu_seconds: ticks as f64 / 100.0, megabytes: megabytes(servers)?, heartbeats })
    }
}

pub struct Meter {
    pub servers: Servers,
    /// Those that are alive.
    pub nodes: Cell<usize>,
    /// The finished units of the current phase.
    pub done: Cell<usize>,
    /// Where the next phase starts, so that no CPU time goes uncounted.
    pub last: RefCell<Reading>,
    pub costs: RefCell<Vec<Cost>>,
    per_heartbeat: Cell<f64>,
    latencies: RefCell<Latencies>,
}

impl Meter {
    pub async fn new(servers: Servers, nodes: usize) -> Result<Self> {
        let columns = ["wall s", "CPU s", "ms/unit", "KB/unit", "peak MB", "Leases %"].map(|title| format!("{title:>9}")).concat();
        println!("{:<18}{:>18}{columns} | p99 ms: {}", "phase", "units", PROBES.map(|probe| probe.0).join(", "));
        let (last, (done, costs, per_heartbeat, latencies)) = (Reading::of(&servers).await?.into(), Default::default());
        Ok(Self { servers, nodes: nodes.into(), done, last, costs, per_heartbeat, latencies })
    }

    pub fn advance(&self, units: usize) {
        self.done.set(self.done.get() + units);
    }

    /// Ends only with an error.
    async fn observe(&self, name: &str, peak: &Cell<f64>) -> Result<()> {
        let (mut shown, mut moved) = (wait::now(), (wait::now(), 0));
        loop {
            let (now, done) = (megabytes(&self.servers)?, self.done.get());
            peak.set(peak.get().max(now));
            moved = if done == moved.1 { moved } else { (wait::now(), done) };
            ensure!(moved.0.elapsed() < STALLED_AFTER, "no progress for {STALLED_AFTER:?}");
            if shown.elapsed() > PROGRESS_EVERY {
                eprintln!("  {name}: {done} done, {now:.0} MB");
                shown = wait::now();
            }
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    }

    /// `work` counts its units with `advance`.
    pub async fn phase(&self, kind: Phase, name: &'static str, unit: &str, work: impl Future<Output = Result<()>>) -> Result<()> {
        let (client, is_done, peak) = (self.servers.connect(0).await?, Cell::new(false), Cell::new(0.0));
        let work = async {
            tokio::select! {
                done = work => done?,
                failed = self.observe(name, &peak) => failed?,
            }
            is_done.set(true);
            anyhow::Ok(())
        };
        let probing = async { Ok(probes::run(&client, kind != Phase::Nodes, &is_done).await) };
        let ((), mut latencies) = futures::future::try_join(work, probing).await.context(name)?;
        let before = self.last.replace(Reading::of(&self.servers).await?);
        let after = self.last.borrow();
        let (wall, cpu_seconds) = ((after.at - before.at).as_secs_f64(), after.cpu_seconds - before.cpu_seconds);
        let heartbeats = after.heartbeats - before.heartbeats;
        let units = if kind == Phase::Idle { heartbeats } else { self.done.take() as f64 }.max(1.0);
        let per_unit = (cpu_seconds - if kind == Phase::Work { heartbeats * self.per_heartbeat.get() } else { 0.0 }) / units;
        if kind == Phase::Idle && self.per_heartbeat.get() == 0.0 {
            self.per_heartbeat.set(per_unit);
        }
        let (grown, peak) = ((after.megabytes - before.megabytes) * 1024.0 / units, peak.get().max(after.megabytes));
        let renewed = 100.0 * heartbeats * HEARTBEAT_SECONDS / wall / self.nodes.get() as f64;
        let slowest = latencies.each_mut().map(|samples| p99(samples).map_or("-".into(), |seconds| format!("{:.0}", seconds * 1e3)));
        let figures = format!("{wall:>9.1}{cpu_seconds:>9.1}{:>9.3}{grown:>9.1}{peak:>9.0}{renewed:>9.0}", per_unit * 1e3);
        println!("{name:<18}{units:>8} {unit:<9}{figures} | {}{}", slowest.join(", "), crate::disturbance());
        if kind != Phase::Overload {
            self.costs.borrow_mut().push(Cost { name, cpu_seconds, per_unit });
            self.latencies.borrow_mut().iter_mut().zip(latencies).for_each(|(all, new)| all.extend(new));
        }
        Ok(())
    }

    pub fn report_latencies(&self) {
        for ((name, objective), samples) in PROBES.iter().zip(&mut *self.latencies.borrow_mut()) {
            crate::report(&format!("{name}, p99 of {}", samples.len()), p99(samples).unwrap_or(f64::NAN), "s", *objective, false);
        }
    }
}

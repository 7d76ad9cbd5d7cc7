//! Times the same work on both sides in alternating turns, and prints the ratios.

use std::cell::Cell;

use anyhow::{Context, Result};
use futures::future::try_join_all;
use testkit::wait;

use super::client::{Client, Request};
use super::servers::Servers;

pub const TURNS: usize = 3;
/// Concurrent requests for single objects.
pub const WORKERS: usize = 30;

/// Seconds per operation.
pub struct Sample {
    wall: f64,
    cpu: f64,
}

/// `work` returns the number of its operations.
pub async fn timed(servers: &Servers, work: impl Future<Output = Result<usize>>) -> Result<Sample> {
    let (before, started) = (servers.cpu_times(), wait::now());
    let count = work.await? as f64;
    let wall = started.elapsed().as_secs_f64();
    let cpu: u64 = servers.cpu_times().iter().map(|(thread, time)| time.saturating_sub(*before.get(thread).unwrap_or(&0))).sum();
    Ok(Sample { wall: wall / count, cpu: cpu as f64 / 1e9 / count })
}

/// Runs `operation` with consecutive numbers for as long as `more` allows, and returns their count.
pub async fn concurrently(
    servers: &Servers,
    workers: usize,
    more: impl Fn(usize) -> bool,
    operation: impl AsyncFn(&Client, usize) -> Result<()>,
) -> Result<usize> {
    let next = Cell::new(0);
    let worker = async |client| {
        while more(next.get()) {
            operation(client, next.replace(next.get() + 1)).await?;
        }
        anyhow::Ok(())
    };
    try_join_all(servers.clients.iter().cycle().take(workers).map(worker)).await?;
    Ok(next.get())
}

pub async fn send_all(servers: &Servers, workers: usize, requests: &[Request]) -> Result<usize> {
    concurrently(servers, workers, |at| at < requests.len(), async |client, at| client.drain(&requests[at]).await.map(drop)).await
}

pub struct Sides {
    /// Ours, then the peer's.
    pub both: [Servers; 2],
    pub options: super::Options,
}

impl Sides {
    /// Repeats an operation for one turn.
    pub async fn repeat(&self, servers: &Servers, workers: usize, operation: impl AsyncFn(&Client, usize) -> Result<()>) -> Result<Sample> {
        let started = wait::now();
        let more = |at| at < workers || started.elapsed().as_secs_f64() < self.options.turn_seconds;
        timed(servers, concurrently(servers, workers, more, operation)).await
    }

    pub fn selects(&self, what: &str) -> bool {
        self.options.line.is_empty() || self.options.line.iter().any(|part| what.contains(part))
    }

    /// The goals are for upstream. Beside another oxikube, a line must not be slower beyond noise.
    fn verdict(&self, ratio: f64, goal: f64) -> String {
        let goal = if self.options.peer == "upstream" { goal } else { 0.8 };
        format!("goal {goal:>2} {}", if ratio >= goal { "ok" } else { "MISSED" })
    }

    pub fn print_header() {
        let [ours, theirs] = ["oxikube", "peer"];
        println!("{:<44} {ours:>11} {theirs:>11} {:>6} | {:>11} {theirs:>11} {:>6}", "", "ratio", "CPU oxikube", "ratio");
    }

    /// Prints the means of the turns: a median would leave out Go's garbage collection.
    pub async fn compare(&self, what: &str, goal: f64, turns: usize, turn: impl AsyncFn(&Servers, usize) -> Result<Sample>) -> Result<()> {
        if !self.selects(what) {
            return Ok(());
        }
        let (mut wall, mut cpu) = ([0.0; 2], [0.0; 2]);
        for number in 0..turns {
            for (side, name) in ["oxikube", "the peer"].into_iter().enumerate() {
                self.both[1 - side].settle().await;
                let sample = turn(&self.both[side], number).await.with_context(|| format!("{what}, on {name}"))?;
                wall[side] += sample.wall / turns as f64;
                cpu[side] += sample.cpu * 1e6 / turns as f64;
            }
        }
        let (ratio, [ours, theirs]) = (wall[1] / wall[0], wall.map(f64::recip));
        let cpu = format!("{:>9.1}µs {:>9.1}µs {:>6.1}", cpu[0], cpu[1], cpu[1] / cpu[0]);
        println!("{what:<44} {ours:>9.1}/s {theirs:>9.1}/s {ratio:>6.1} | {cpu}  {}{}", self.verdict(ratio, goal), crate::disturbance());
        Ok(())
    }

    pub fn compare_memory(&self, goal: f64) -> Result<()> {
        for (what, label) in [("memory, PSS", "Pss:"), ("memory, anonymous", "Anonymous:")].into_iter().filter(|line| self.selects(line.0))
        {
            let (ours, theirs) = (self.both[0].megabytes("smaps_rollup", label)?, self.both[1].megabytes("smaps_rollup", label)?);
            println!("{what:<44} {ours:>9.1}MB {theirs:>9.1}MB {:>6.1} | {:30}  {}", theirs / ours, "", self.verdict(theirs / ours, goal));
        }
        Ok(())
    }
}

impl Servers {
    /// Waits briefly for background work, such as a garbage collection, which would slow the other side's turn.
    async fn settle(&self) {
        let used = || self.cpu_times().values().sum::<u64>();
        for _ in 0..100 {
            let before = used();
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
            if used().saturating_sub(before) < 4_000_000 {
                return;
            }
        }
    }
}

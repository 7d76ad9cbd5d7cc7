//! Plays a careless operator: seeded sequences of real commands and mishaps on three to five machines, with invariants checked after each. See
//! docs/contributing/careless-operator.md.

mod api;
mod cancel;
mod commands;
mod invariants;
mod model;
mod snapshot;
mod steps;
mod trace;
mod workload;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::Parser;
use parking_lot::Mutex;
use testkit::lan::Lans;

use crate::model::World;
use crate::trace::Trace;

#[derive(Parser)]
struct Options {
    /// The binary to test
    #[arg(long)]
    binary: PathBuf,
    /// The release to upgrade from and roll back to; without it, the same binary is reinstalled
    #[arg(long)]
    older: Option<PathBuf>,
    /// Number of sequences
    #[arg(long, default_value_t = 10)]
    seeds: u64,
    /// The first seed
    #[arg(long, default_value_t = 1)]
    first: u64,
    /// Run only these seeds; a single one prints its trace
    #[arg(long, value_delimiter = ',')]
    seed: Vec<u64>,
    /// Steps per sequence, after the cluster is set up
    #[arg(long, default_value_t = 5)]
    steps: u64,
    /// Sequences to run at once
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u8).range(1..))]
    jobs: u8,
    /// How long a cluster may take to converge
    #[arg(long, default_value = "2m", value_parser = base::duration::parse)]
    timeout: Duration,
    /// Directory for traces, and for the logs of failed sequences
    #[arg(long, default_value = "target/careless")]
    output: PathBuf,
    /// Skip seeds whose trace says that they passed
    #[arg(long)]
    resume: bool,
    /// Repeat a failed seed, and report it as flaky if it then passes
    #[arg(long, default_value_t = 0)]
    retries: u8,
}

fn main() -> Result<ExitCode> {
    let mut options = Options::parse();
    ensure!(rustix::process::geteuid().is_root(), "this test needs root: it creates namespaces and runs containers");
    cancel::on_signals()?;
    let staging = tempfile::Builder::new().prefix("oxi-careless-").tempdir()?;
    options.binary = stage(&options.binary, staging.path().join("current"))?;
    options.older = options.older.map(|older| stage(&older, staging.path().join("older"))).transpose()?;
    let seeds = if options.seed.is_empty() { (options.first..options.first + options.seeds).collect() } else { options.seed.clone() };
    let pending = seeds.iter().filter(|seed| !(options.resume && trace::has_passed(&options.output.join(seed.to_string()))));
    let (queue, failed) = (Mutex::new(pending), Mutex::new(Vec::new()));
    std::thread::scope(|scope| {
        for _ in 0..options.jobs {
            scope.spawn(|| {
                for seed in std::iter::from_fn(|| queue.lock().next()).filter(|seed| !passes(&options, **seed)) {
                    failed.lock().push(seed);
                }
            });
        }
    });
    cancel::check()?;
    let failed = failed.into_inner();
    println!(
        "careless operator: {} of {} sequences passed; traces in {}",
        seeds.len() - failed.len(),
        seeds.len(),
        options.output.display()
    );
    Ok(if failed.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Machines get hard links to this copy. It is stripped because upgrades and rollbacks copy it.
fn stage(binary: &Path, copy: PathBuf) -> Result<PathBuf> {
    testkit::host::run(Command::new("strip").arg(binary).arg("-o").arg(&copy))?;
    Ok(copy)
}

fn passes(options: &Options, seed: u64) -> bool {
    for attempt in (0..=options.retries).take_while(|_| cancel::check().is_ok()) {
        let started = testkit::wait::now();
        match play(options, seed) {
            Ok(steps) => {
                println!("ok   seed {seed} ({} s): {}", started.elapsed().as_secs(), steps.join(", "));
                if attempt > 0 {
                    println!("FLAKY: careless operator, seed {seed}");
                }
                return true;
            }
            Err(_) if cancel::check().is_err() => {}
            Err(error) if attempt < options.retries => println!("retrying seed {seed}: {error:#}"),
            Err(error) => println!("FAILED: careless operator, seed {seed}: {error:#}"),
        }
    }
    false
}

/// Returns the names of the steps.
fn play(options: &Options, seed: u64) -> Result<Vec<&'static str>> {
    let directory = options.output.join(seed.to_string());
    let (trace, lans) = (Trace::create(&directory, options.seed.len() == 1)?, Lans::new(1)?);
    let shared = tempfile::Builder::new().prefix("oxi-shared-").tempdir()?;
    let result = lans.enter(|| {
        let mut world = World::new(options, seed, &lans, shared.path(), &trace)?;
        let result = steps::play(&mut world, seed);
        for host in world.hosts.iter().filter(|host| result.is_err() && host.machine.path(model::LOG).exists()) {
            fs::copy(host.machine.path(model::LOG), directory.join(format!("{}.log", host.label))).context("saving a log")?;
        }
        result
    });
    trace.finish(result.as_ref().err());
    result
}

//! Deterministic simulation of the control plane: see docs/contributing/simulation.md.

mod batch;
mod bugs;
mod cluster;
mod datastore;
mod faults;
mod history;
mod invariants;
mod network;
mod object;
mod process;
mod run;
mod scenario;
mod sys;
mod workload;
mod world;

use std::num::NonZeroUsize;

use allocator as _;
use anyhow::{Result, ensure};
use clap::Parser;

use crate::batch::Simulator;

/// Runs API servers, controllers, schedulers and hollow nodes on virtual time, with random users and faults
#[derive(Parser)]
struct Options {
    /// Number of seeds
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u64).range(1..))]
    seeds: u64,
    /// The first seed
    #[arg(long, default_value_t = 0)]
    first: u64,
    /// Run only this seed, and print its whole history
    #[arg(long)]
    seed: Option<u64>,
    /// User actions per seed
    #[arg(long, default_value_t = 20)]
    steps: u32,
    /// Seeds to run in parallel [default: the number of CPUs]
    #[arg(long)]
    jobs: Option<NonZeroUsize>,
    /// Inject this bug
    #[arg(long, value_parser = bugs::ALL.map(|bug| bug.name))]
    bug: Option<String>,
    /// Check that each injected bug is found within 200 seeds
    #[arg(long, conflicts_with_all = ["seed", "seeds"])]
    find_bugs: bool,
}

fn main() -> Result<()> {
    let options = Options::parse();
    let hooks = base::simulation::Hooks { now: process::wall_clock, is_injected: bugs::is_injected, wrap_task: process::wrap_task };
    ensure!(base::simulation::install(hooks), "the simulator needs debug assertions: run `make sim-cluster`");
    let simulator = Simulator::new(&options)?;
    match options.seed {
        Some(seed) => simulator.run_seeds(seed..=seed),
        None if options.find_bugs => simulator.find_bugs(),
        None => simulator.run_seeds(options.first..=options.first.saturating_add(options.seeds - 1)),
    }
}

//! Boots a cluster once, runs each seed in a fork of it, and prints the results.

use std::collections::VecDeque;
use std::ops::RangeInclusive;

use anyhow::{Result, ensure};
use tempfile::TempDir;
use tokio::runtime::{Builder, Runtime};

use crate::invariants::{Invariant, Violation};
use crate::run::{self, Report};
use crate::{Options, bugs, sys};

const BUG_SEEDS: u64 = 200;
const PROGRESS_EVERY: u64 = 100;

pub struct Simulator<'a> {
    options: &'a Options,
    runtime: Runtime,
}

struct Running {
    seed: u64,
    child: sys::Child,
    /// Holds the local-path volumes.
    _directory: TempDir,
}

impl Running {
    fn finish(self) -> Result<Report> {
        Ok(match self.child.wait() {
            Ok(json) => serde_json::from_slice(&json)?,
            Err(error) => Report { violation: Some(Violation::new(Invariant::NoPanic, &[], error.to_string())), ..Report::default() },
        })
    }
}

impl<'a> Simulator<'a> {
    pub fn new(options: &'a Options) -> Result<Self> {
        // Supervised tasks would swallow a panic.
        let print = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            print(panic);
            std::process::exit(101);
        }));
        // There is no I/O driver, so no component can open a connection.
        let no_threads = || panic!("a second thread would break determinism: use base::simulation::spawn_blocking");
        let runtime = Builder::new_current_thread().enable_time().start_paused(true).thread_name_fn(no_threads).build()?;
        runtime.block_on(run::warm_up());
        Ok(Self { options, runtime })
    }

    /// The parent must not create hash maps or call `rand::rng` between forks: a run would then depend on its place in the batch.
    fn start(&self, seed: u64, bug: Option<&str>) -> Result<Running> {
        let directory = tempfile::tempdir()?;
        let child = sys::fork(120 + u64::from(self.options.steps), || {
            std::env::set_current_dir(directory.path()).expect("the directory was just created");
            sys::reseed(seed);
            bugs::inject(bug);
            let report = self.runtime.block_on(run::run(seed, self.options.steps, self.options.seed.is_some()));
            serde_json::to_vec(&report).expect("a report is plain data")
        })?;
        Ok(Running { seed, child, _directory: directory })
    }

    pub fn run_seeds(&self, mut seeds: RangeInclusive<u64>) -> Result<()> {
        let jobs = self.options.jobs.map_or_else(std::thread::available_parallelism, Ok)?.get();
        let (mut running, mut failed, mut total, mut count) = (VecDeque::new(), Vec::new(), Report::default(), 0_u64);
        loop {
            for seed in seeds.by_ref().take(jobs - running.len()) {
                running.push_back(self.start(seed, self.options.bug.as_deref())?);
            }
            let Some(next) = running.pop_front() else { break };
            let (seed, report) = (next.seed, next.finish()?);
            self.print(seed, &report);
            failed.extend(report.violation.is_some().then_some(seed));
            total.add(&report);
            count += 1;
            if count.is_multiple_of(PROGRESS_EVERY) || (running.is_empty() && seeds.is_empty()) {
                println!("{count} seeds, {} failed: {total}", failed.len());
            }
        }
        ensure!(failed.is_empty(), "failed seeds: {failed:?}");
        Ok(())
    }

    fn print(&self, seed: u64, report: &Report) {
        report.history.iter().for_each(|line| println!("{line}"));
        if let Some(violation) = &report.violation {
            let bug = self.options.bug.as_ref().map(|bug| format!(" BUG={bug}")).unwrap_or_default();
            println!("seed {seed} violates {violation}\nreplay: make sim-cluster SEED={seed} STEPS={}{bug}\n", self.options.steps);
        }
    }

    pub fn find_bugs(&self) -> Result<()> {
        let mut missed = Vec::new();
        for bug in bugs::ALL.iter().filter(|bug| self.options.bug.as_ref().is_none_or(|name| name == bug.name)) {
            match self.find(bug)? {
                Some((seed, runs, violation)) => println!("{}: run {runs}, seed {seed} violates {violation}", bug.name),
                None => missed.push(bug.name),
            }
        }
        ensure!(missed.is_empty(), "not found within {BUG_SEEDS} seeds: {}", missed.join(", "));
        Ok(())
    }

    /// A seed counts if it violates the expected invariant with the bug, and none without.
    fn find(&self, bug: &bugs::Bug) -> Result<Option<(u64, u32, Violation)>> {
        for (seed, runs) in
            (self.options.first..self.options.first.saturating_add(BUG_SEEDS)).filter(|seed| bug.can_show_in(*seed)).zip(1..)
        {
            if let Some(violation) = self.start(seed, Some(bug.name))?.finish()?.violation
                && violation.invariant == bug.violates
                && self.start(seed, None)?.finish()?.violation.is_none()
            {
                return Ok(Some((seed, runs, violation)));
            }
        }
        Ok(None)
    }
}

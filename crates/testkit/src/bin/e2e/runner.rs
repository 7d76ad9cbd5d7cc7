//! Runs tests, retries them and reports the result.

use std::panic::{AssertUnwindSafe, catch_unwind};

use anyhow::{Context, Result, anyhow};
use parking_lot::Mutex;
use testkit::Cluster;

use crate::Test;

#[derive(Default)]
pub struct Runner {
    passed: Mutex<usize>,
    /// Each with its first error.
    failed: Mutex<Vec<(&'static str, String)>>,
    /// A test that passes on a retry is reported as flaky.
    retries: u32,
    /// Gives each test a new cluster, to check that none depends on another.
    isolate: bool,
}

impl Runner {
    pub fn new(retries: u32, isolate: bool) -> Self {
        Self { retries, isolate, ..Self::default() }
    }

    /// Replaces the cluster after a failure, whose leftovers would fail the retry and later tests.
    pub fn on_cluster(&self, tests: &[Test], up: impl Fn() -> Result<Cluster>) -> Result<()> {
        let mut reusable = None;
        for (name, test) in tests {
            let mut is_up = false;
            self.run(name, || {
                let cluster = reusable.take().map_or_else(&up, Ok)?;
                is_up = true;
                test(&cluster).map_err(|error| anyhow!("{error:#}\n\nthe end of the cluster's log:\n{}", cluster.log_tail(20)))?;
                reusable = (!self.isolate).then_some(cluster);
                Ok(())
            });
            anyhow::ensure!(is_up, "the cluster for {name} did not start");
        }
        reusable.map_or(Ok(()), |cluster| cluster.down().context("taking the cluster down").map(drop))
    }

    /// A panic fails only this test.
    pub fn run(&self, name: &'static str, mut test: impl FnMut() -> Result<()>) {
        let mut first_error = None;
        for attempt in 0..=self.retries {
            let started = testkit::wait::now();
            let result = catch_unwind(AssertUnwindSafe(&mut test)).unwrap_or_else(|_| Err(anyhow!("it panicked; see above")));
            let seconds = started.elapsed().as_secs_f64();
            let Err(error) = result else {
                println!("test {name} ... ok ({seconds:.1} s)");
                if let Some(error) = first_error {
                    println!("FLAKY: {name}: {error}");
                }
                *self.passed.lock() += 1;
                return;
            };
            if attempt < self.retries {
                println!("test {name} failed ({seconds:.1} s), retrying:\n{error:#}\n");
            } else {
                println!("test {name} ... FAILED ({seconds:.1} s)\n{error:#}\n");
            }
            // The second line is the output of a failed command.
            first_error.get_or_insert_with(|| format!("{error:#}").lines().take(2).collect::<Vec<_>>().join(" "));
        }
        self.failed.lock().push((name, first_error.unwrap_or_default()));
    }

    /// Prints the result, and returns whether all tests passed.
    pub fn report(self) -> bool {
        let (passed, failed) = (self.passed.into_inner(), self.failed.into_inner());
        for (name, error) in &failed {
            println!("FAILED: {name}: {error}");
        }
        let verdict = if failed.is_empty() { "ok" } else { "FAILED" };
        println!("\ntest result: {verdict}. {passed} passed; {} failed; 0 ignored; 0 measured; 0 filtered out", failed.len());
        failed.is_empty()
    }
}

//! What a seed selects. Each run enables a few workloads and faults, which reaches deeper states than a little of everything (swarm testing).

use std::ops::RangeInclusive;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};

use crate::faults::Fault;
use crate::workload::Workload;

/// A random stream that production code does not draw from, so that a seed keeps its scenario when that code changes.
pub struct Random(StdRng);

impl Random {
    pub fn new(seed: u64) -> Self {
        Self(StdRng::seed_from_u64(seed))
    }

    pub fn split(&mut self) -> Self {
        Self::new(self.0.random())
    }

    pub fn range(&mut self, range: RangeInclusive<u64>) -> u64 {
        self.0.random_range(range)
    }

    pub fn percent(&mut self, percent: u64) -> bool {
        self.range(1..=100) <= percent
    }

    pub fn choose<T: Clone>(&mut self, items: &[T]) -> Option<T> {
        items.choose(&mut self.0).cloned()
    }

    pub fn pick<T: Clone, const N: usize>(&mut self, items: [T; N]) -> T {
        self.choose(&items).expect("the array is not empty")
    }

    /// Up to one of the limits, so that each order of magnitude is common.
    pub fn millis<const N: usize>(&mut self, limits: [u64; N]) -> Duration {
        let limit = self.pick(limits);
        Duration::from_millis(self.range(0..=limit))
    }

    fn subset<T: Copy>(&mut self, items: &[T], size: RangeInclusive<u64>) -> Vec<T> {
        let size = self.range(size) as usize;
        items.choose_multiple(&mut self.0, size).copied().collect()
    }
}

#[derive(Clone, Debug)]
pub struct Scenario {
    pub control_planes: usize,
    pub workloads: Vec<Workload>,
    pub faults: Vec<Fault>,
    /// Events would be half of all writes, and nothing reads them.
    pub stores_events: bool,
    /// How long the converged cluster must store nothing.
    pub quiet: Duration,
    /// Requests for pods with these methods take longer, as with a slow webhook.
    pub slow_methods: &'static [&'static str],
}

impl Scenario {
    pub fn new(random: &mut Random) -> Self {
        Self {
            control_planes: random.pick([1, 2, 3]),
            workloads: random.subset(&Workload::ALL, 1..=3),
            faults: random.subset(&Fault::ALL, 1..=4),
            stores_events: random.percent(5),
            quiet: Duration::from_secs(if random.percent(3) { 360 } else { 35 }),
            slow_methods: if random.percent(50) { &["POST", "DELETE"] } else { random.pick([&[][..], &[], &["DELETE"], &["PATCH"]]) },
        }
    }
}

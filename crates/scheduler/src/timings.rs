//! The time that a profile spends at each extension point.

use std::collections::BTreeMap;

use base::scrape::{Family, labels};
use base::times::Times;
use parking_lot::Mutex;
use tokio::time::Instant;

const BUCKETS: [f64; 12] = [0.0001, 0.0002, 0.0004, 0.0008, 0.0016, 0.0032, 0.0064, 0.0128, 0.0256, 0.0512, 0.1024, 0.2048];

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Point {
    PreFilter,
    Filter,
    PostFilter,
    Score,
    Reserve,
    PreBind,
    Bind,
}

/// By extension point and success.
#[derive(Default)]
pub struct Timings(Mutex<BTreeMap<(Point, bool), Times>>);

impl Timings {
    /// Returns the current time, at which the next point starts.
    pub(crate) fn record(&self, point: Point, is_success: bool, started: Instant) -> Instant {
        let now = base::clock::monotonic();
        self.0.lock().entry((point, is_success)).or_insert_with(|| Times::new(&BUCKETS)).add(now - started);
        now
    }

    pub(crate) fn add_to(&self, family: &mut Family, profile: &str) {
        for ((point, is_success), times) in self.0.lock().iter() {
            let status = match point {
                _ if *is_success => "Success",
                Point::Filter | Point::PreBind | Point::Bind => "Error",
                _ => "Unschedulable",
            };
            times.add_to(family, &labels(&[("extension_point", &format!("{point:?}")), ("profile", profile), ("status", status)]));
        }
    }
}

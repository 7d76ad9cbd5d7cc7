//! Restarts the daemon when the clock is set back. Certificates, tokens and timers from before are then in the future, and a start replaces them.

use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use tokio::time::Instant;

use crate::supervisor::{Exit, Supervisor};

const INTERVAL: Duration = Duration::from_secs(1);
/// The leeway of service account tokens.
const TOLERANCE: SignedDuration = SignedDuration::from_secs(60);

/// Compares readings of a wall clock with the monotonic clock.
#[derive(Default)]
pub struct StepDetector(Option<(Timestamp, Instant)>);

impl StepDetector {
    pub fn has_stepped_back(&mut self, now: Timestamp) -> bool {
        let Some((before, at)) = self.0.replace((now, base::clock::monotonic())) else { return false };
        before.checked_add(at.elapsed()).is_ok_and(|expected| expected.duration_since(now) > TOLERANCE)
    }
}

pub fn start(supervisor: &Supervisor) {
    let handle = supervisor.clone();
    supervisor.keep("clock", move || watch(handle.clone()));
}

async fn watch(supervisor: Supervisor) {
    let mut detector = StepDetector::default();
    loop {
        if detector.has_stepped_back(base::clock::now()) {
            supervisor.exit(Exit::Restart("the clock was set back".into()));
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

//! Restarts the daemon when the clock is set back. Certificates, tokens and timers from before are then in the future, and a start replaces them.

use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use node_state::Installation;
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

pub fn start(node: &Installation, supervisor: &Supervisor) {
    let (node, handle) = (node.clone(), supervisor.clone());
    supervisor.keep("clock", move || watch(node.clone(), handle.clone()));
}

async fn watch(node: Installation, supervisor: Supervisor) {
    let (mut detector, mut is_due) = (StepDetector::default(), false);
    loop {
        is_due |= detector.has_stepped_back(base::clock::now());
        if is_due && can_start(&node) {
            supervisor.exit(Exit::Restart("the clock was set back".into()));
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

/// The new time may be the wrong one, and a daemon that fails to start would not see its correction.
pub fn can_start(node: &Installation) -> bool {
    let read = |name: &str| pki::files::read_required(&node.layout.pki().join(name));
    if !node.is_control_plane() {
        return read("ca.crt").is_ok_and(|ca_pem| steps::join::certificates::usable_client(node, &ca_pem).is_some());
    }
    // With an external CA, certificates cannot be reissued.
    let fixed = if node.layout.pki().join("ca.key").exists() { "ca.crt" } else { "apiserver.crt" };
    read(fixed).and_then(|pem| pki::Certificate::from_pem(&pem)?.check_time(base::clock::now())).is_ok()
}

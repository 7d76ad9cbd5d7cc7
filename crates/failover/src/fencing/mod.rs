//! Self-fencing, for `--fast-failover`.
//!
//! In each heartbeat a node promises to suspend its stateful pods when its lease expires, or else to be reset by its watchdog. The lease is
//! renewed by a heartbeat, or by a vouch from a neighbor that has lost the API too, so a control plane outage stops nothing. The control
//! planes declare a node fenced once its heartbeats have stopped, its neighbors deny having vouched, and its watchdog must have fired.
//!
//! No clocks are compared; their rates may differ by a few percent.

mod agent;
pub mod arbiter;
mod eviction;
mod freezer;
mod inquiry;
mod member;
mod pods;
mod record;
#[cfg(test)]
mod simulation;
mod watchdog;

use std::time::Duration;

pub use self::agent::{Agent, Options, Status};
pub use self::freezer::Freezer;

/// Monotonic time since a process-local origin.
type Millis = u64;

const HEARTBEAT_INTERVAL: Millis = 2_000;
/// Without an acknowledged heartbeat for this long, a node asks for vouches and grants them.
const API_LOST: Millis = 4_000;
const LEASE: Millis = 10_000;
/// [`LEASE`] on another host's clock.
const SILENCE: Millis = 10_500;
const WATCHDOG_TIMEOUT: Millis = 6_000;
/// How long neighbors have to deny a vouch.
const INQUIRY: Millis = 12_000;
/// How long a vouch is reported. A denial at the end of an inquiry must still cover one lease before its start.
const VOUCH_MEMORY: Millis = SILENCE + INQUIRY + 1_500;
const NEIGHBORS: usize = 3;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Clone, Copy)]
struct Clock(tokio::time::Instant);

impl Clock {
    fn start() -> Self {
        Self(base::clock::monotonic())
    }

    fn now(self) -> Millis {
        self.0.elapsed().as_millis() as Millis
    }
}

#[derive(Debug, thiserror::Error)]
enum Error {
    #[error(transparent)]
    Api(#[from] Box<kube::Error>),
    #[error("no response from the API server")]
    Timeout,
    #[error(transparent)]
    Host(#[from] std::io::Error),
}

async fn request<T>(call: impl Future<Output = kube::Result<T>>) -> Result<T, Error> {
    Ok(tokio::time::timeout(REQUEST_TIMEOUT, call).await.map_err(|_| Error::Timeout)?.map_err(Box::new)?)
}

/// Guards a deliberate bug that the simulation must detect.
#[cfg(not(test))]
const fn planted(_: &str) -> bool {
    false
}

#[cfg(test)]
use self::simulation::planted;

//! The state of the one simulation that this process runs.

use std::sync::LazyLock;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

use crate::history::{Entry, History, Write};
use crate::invariants::{Checker, Violation};
use crate::object::Objects;
use crate::process::{Host, Process, Role};

static START: LazyLock<Instant> = LazyLock::new(base::clock::monotonic);
static WORLD: LazyLock<Mutex<World>> = LazyLock::new(Mutex::default);

#[derive(Default)]
pub struct World {
    pub hosts: Vec<&'static Host>,
    /// The holders of the leader Leases.
    pub leaders: Vec<&'static Process>,
    pub engine: Option<store::Engine>,
    /// What the datastore holds, without Leases and Events.
    pub objects: Objects,
    pub checker: Checker,
    pub history: History,
    pub violation: Option<Violation>,
    pub is_warm: bool,
    pub stores_events: bool,
    pub slow_methods: &'static [&'static str],
    pub last_write: Duration,
    /// The time and text of the last mutating request, even if it changed nothing.
    pub last_mutation: (Duration, String),
}

pub fn world() -> MutexGuard<'static, World> {
    WORLD.try_lock().expect("the world is not locked across calls or awaits")
}

/// Virtual time since the start.
pub fn now() -> Duration {
    START.elapsed()
}

pub async fn sleep_until(time: Duration) {
    if time > now() {
        tokio::time::sleep_until(*START + time).await;
    }
}

pub fn note(text: String) {
    world().record(Entry::Fault(text));
}

impl World {
    pub fn hosts(&self, roles: &[Role]) -> Vec<&'static Host> {
        self.hosts.iter().copied().filter(|host| roles.contains(&host.role)).collect()
    }

    pub fn engine(&self) -> store::Engine {
        self.engine.clone().expect("the datastore starts first")
    }

    /// The history ends at the first violation.
    pub fn record(&mut self, entry: Entry) {
        if self.is_warm && self.violation.is_none() {
            self.history.push(entry);
        }
    }

    pub fn commit(&mut self, write: Write) {
        self.last_write = now();
        let result = self.checker.check(&write, &self.objects);
        self.record(Entry::Write(write));
        self.violation = self.violation.take().or(result.err());
    }

    pub fn set_leader(&mut self, leader: &'static Process) {
        let previous = self.leaders.extract_if(.., |other| other.host.role == leader.host.role).next();
        self.leaders.push(leader);
        leader.state.lock().deposed_at = None;
        if let Some(previous) = previous.filter(|previous| !std::ptr::eq(*previous, leader)) {
            previous.state.lock().deposed_at = Some(now());
            self.record(Entry::Fault(format!("{} becomes the leader", leader.host.name)));
        }
    }
}

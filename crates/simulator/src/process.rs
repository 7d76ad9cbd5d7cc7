//! Simulated processes: groups of tasks that can be paused and killed, each with its own wall clock.

use std::cell::Cell;
use std::task::{Poll, Waker};
use std::time::Duration;

use base::{Boxed, Tasks};
use jiff::{SignedDuration, Timestamp};
use parking_lot::Mutex;
use rand::seq::SliceRandom;

use crate::network::Conditions;
use crate::world::{note, now};

/// 2030-01-01T00:00:30Z.
const EPOCH: Timestamp = Timestamp::constant(1_893_456_030, 0);

thread_local! {
    static CURRENT: Cell<Option<&'static Process>> = const { Cell::new(None) };
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    ApiServer,
    Controllers,
    Scheduler,
    Node,
    User,
}

/// Runs one component, and outlives its restarts.
pub struct Host {
    pub name: String,
    pub role: Role,
    pub index: usize,
    pub state: Mutex<HostState>,
}

#[derive(Default)]
pub struct HostState {
    pub process: Option<&'static Process>,
    pub down_until: Duration,
    pub clock_offset: SignedDuration,
    pub network: Conditions,
    /// The process crashes as soon as this many more of its writes have been committed.
    pub crash_after_writes: Option<u64>,
}

impl Host {
    pub fn process(&self) -> Option<&'static Process> {
        self.state.lock().process.filter(|process| process.is_alive())
    }

    /// Processes are leaked: a run is short and has an address space of its own.
    pub fn new_process(&'static self) -> &'static Process {
        let process = &*Box::leak(Box::new(Process { host: self, tasks: Tasks::new(), state: Mutex::default() }));
        self.state.lock().process = Some(process);
        process
    }

    pub fn crash(&self, downtime: Duration) {
        self.state.lock().down_until = now() + downtime;
        if let Some(process) = self.process() {
            process.kill();
        }
    }

    pub fn count_write(&self) {
        let mut state = self.state.lock();
        state.crash_after_writes = state.crash_after_writes.map(|left| left - 1);
        if state.crash_after_writes.take_if(|left| *left == 0).is_some() {
            drop(state);
            note(format!("{} crashes after that write", self.name));
            self.crash(Duration::ZERO);
        }
    }
}

pub struct Process {
    pub host: &'static Host,
    pub tasks: Tasks,
    pub state: Mutex<ProcessState>,
}

#[derive(Default)]
pub struct ProcessState {
    is_killed: bool,
    /// While it is paused: the tasks that are ready to run.
    paused: Option<Vec<Waker>>,
    pub resumed_at: Duration,
    /// When another process took its leader Lease.
    pub deposed_at: Option<Duration>,
    /// Set once an API server is ready.
    pub service: Option<apiserver::Service>,
}

impl Process {
    pub fn spawn(&'static self, task: impl Future<Output = ()> + Send + 'static) {
        self.enter(|| self.tasks.spawn("simulated", task));
    }

    fn enter<T>(&'static self, work: impl FnOnce() -> T) -> T {
        let outer = CURRENT.replace(Some(self));
        let result = work();
        CURRENT.set(outer);
        result
    }

    pub fn is_alive(&self) -> bool {
        !self.state.lock().is_killed
    }

    /// Like SIGKILL: no task runs again, so no Lease is released.
    pub fn kill(&self) {
        self.state.lock().is_killed = true;
        self.tasks.stop();
        self.resume();
    }

    /// Like SIGSTOP.
    pub fn pause(&self) {
        self.state.lock().paused.get_or_insert_default();
    }

    pub fn resume(&self) {
        let Some(mut ready) = self.state.lock().paused.take() else { return };
        self.state.lock().resumed_at = now();
        ready.shuffle(&mut rand::rng());
        ready.into_iter().for_each(Waker::wake);
    }
}

/// Ties a task to the process that spawns it.
pub fn wrap_task(mut task: Boxed<'static, ()>) -> Boxed<'static, ()> {
    let Some(process) = CURRENT.get() else { return task };
    Box::pin(std::future::poll_fn(move |context| {
        let mut state = process.state.lock();
        if state.is_killed {
            return Poll::Ready(());
        }
        if let Some(ready) = &mut state.paused {
            ready.push(context.waker().clone());
            return Poll::Pending;
        }
        drop(state);
        process.enter(|| task.as_mut().poll(context))
    }))
}

pub fn wall_clock() -> Timestamp {
    EPOCH + now() + CURRENT.get().map_or(SignedDuration::ZERO, |process| process.host.state.lock().clock_offset)
}

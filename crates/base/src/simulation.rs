//! Hooks for the cluster simulator. Only the simulator's binary installs them, and builds without debug assertions compile them out.

use std::sync::OnceLock;

use futures::FutureExt;
use tokio::task::JoinError;

use crate::Boxed;

pub struct Hooks {
    /// Replaces the wall clock.
    pub now: fn() -> jiff::Timestamp,
    /// Whether the named bug is injected.
    pub is_injected: fn(&str) -> bool,
    /// Wraps each supervised task, so that the simulated process that spawned it can be paused or killed.
    pub wrap_task: fn(Boxed<'static, ()>) -> Boxed<'static, ()>,
}

static HOOKS: OnceLock<Hooks> = OnceLock::new();

/// False if this build has no hooks, or some are already installed.
#[must_use]
pub fn install(hooks: Hooks) -> bool {
    cfg!(debug_assertions) && HOOKS.set(hooks).is_ok()
}

#[inline(always)]
pub(crate) fn hooks() -> Option<&'static Hooks> {
    if cfg!(debug_assertions) { HOOKS.get() } else { None }
}

/// Guards a deliberate bug that the simulator must detect. Constant `false` in a release build.
#[inline(always)]
pub fn injected_bug(name: &str) -> bool {
    hooks().is_some_and(|hooks| (hooks.is_injected)(name))
}

/// Tokio's `spawn_blocking`, except that a simulation, which has one thread, runs `work` in place.
pub fn spawn_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Boxed<'static, Result<T, JoinError>> {
    match hooks() {
        Some(_) => std::future::ready(Ok(work())).boxed(),
        None => tokio::task::spawn_blocking(work).boxed(),
    }
}

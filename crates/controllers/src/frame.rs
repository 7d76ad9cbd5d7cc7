//! The one loop around every controller: watches fill a queue of keys, workers reconcile them, failures come again with growing delays. Must know no
//! controller.

use std::fmt;
use std::future::Future;
use std::hash::Hash;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use base::{Boxed, Tasks};
use client::WorkQueue;
use futures::FutureExt;
use tracing::Instrument;

pub use crate::metrics::Metrics;
use crate::metrics::Name;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Api(#[from] kube::Error),
    /// Something that is expected to be different at the next try.
    #[error("{0}")]
    Retry(String),
}

pub type Result<T, E = Error> = std::result::Result<T, E>;

impl Error {
    /// Somebody else changed the object first: the next try sees the new state. Nothing for the log.
    pub fn is_conflict(&self) -> bool {
        matches!(self, Self::Api(kube::Error::Api(status)) if status.is_conflict())
    }

    pub fn is_not_found(&self) -> bool {
        matches!(self, Self::Api(kube::Error::Api(status)) if status.is_not_found())
    }

    /// Nothing can be created in the namespace any more, and nothing needs to be.
    pub fn is_namespace_terminating(&self) -> bool {
        matches!(self, Self::Api(error) if is_namespace_terminating(error))
    }

    pub fn is_already_exists(&self) -> bool {
        matches!(self, Self::Api(kube::Error::Api(status)) if status.is_already_exists())
    }
}

pub fn is_namespace_terminating(error: &kube::Error) -> bool {
    let kube::Error::Api(status) = error else { return false };
    status.details.as_ref().is_some_and(|details| details.causes.iter().any(|cause| cause.reason == "NamespaceTerminating"))
}

/// What the server said, without the client's decoration.
pub fn text(error: &kube::Error) -> String {
    match error {
        kube::Error::Api(status) => status.message.clone(),
        other => other.to_string(),
    }
}

/// What comes after a successful reconcile.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    /// Nothing until something changes.
    Done,
    /// Look again after this time even if nothing changes.
    After(Duration),
    /// Nothing until something changes, and not before this time: for what takes long to look at and changes all the time.
    Rest(Duration),
}

impl Next {
    /// After a look at so many objects: the more there are, the more of their changes are gathered.
    pub fn by_size(count: usize) -> Self {
        Self::Rest(Duration::from_millis(count as u64 / 50))
    }
}

impl From<Option<Duration>> for Next {
    fn from(after: Option<Duration>) -> Self {
        after.map_or(Self::Done, Self::After)
    }
}

/// A controller. Reconcile gets a key, never an event: it looks at the state as a whole.
pub trait Controller: Send + Sync + 'static {
    type Key: Clone + Eq + Hash + fmt::Display + fmt::Debug + Send + Sync + 'static;

    /// Upstream's name, as in `--controllers`.
    fn name(&self) -> &'static str;

    /// Registers handlers that put keys on the queue.
    fn watch(&self, queue: &WorkQueue<Self::Key>);

    /// Resolves when the caches that reconcile reads are filled.
    fn synced(&self) -> impl Future<Output = ()> + Send;

    fn reconcile(&self, key: &Self::Key) -> impl Future<Output = Result<Next>> + Send;

    /// After a failure the key comes again within this time, however long the delays have grown.
    fn retry_within(&self, _key: &Self::Key) -> Option<Duration> {
        None
    }
}

/// Runs a controller with so many workers until the tasks are stopped. Returns at once.
pub fn run<C: Controller>(controller: C, workers: usize, tasks: &Tasks, metrics: &Metrics) {
    let queue = WorkQueue::observed(metrics.queue(controller.name()));
    controller.watch(&queue);
    Loop { controller: Arc::new(controller), queue, metrics: metrics.clone() }.start(workers, tasks);
}

/// A controller whose type is not known, so that the loop is made once for each type of key.
trait AnyController<K>: Send + Sync {
    fn own_name(&self) -> &'static str;

    fn filled(&self) -> Boxed<'_, ()>;

    fn look<'a>(&'a self, key: &'a K) -> Boxed<'a, Result<Next>>;

    fn longest_delay(&self, key: &K) -> Option<Duration>;
}

impl<C: Controller> AnyController<C::Key> for C {
    fn own_name(&self) -> &'static str {
        self.name()
    }

    fn filled(&self) -> Boxed<'_, ()> {
        Box::pin(self.synced())
    }

    fn look<'a>(&'a self, key: &'a C::Key) -> Boxed<'a, Result<Next>> {
        Box::pin(self.reconcile(key))
    }

    fn longest_delay(&self, key: &C::Key) -> Option<Duration> {
        self.retry_within(key)
    }
}

#[derive(Clone)]
struct Loop<K> {
    controller: Arc<dyn AnyController<K>>,
    queue: WorkQueue<K>,
    metrics: Metrics,
}

impl<K: Clone + Eq + Hash + fmt::Display + fmt::Debug + Send + Sync + 'static> Loop<K> {
    fn start(self, workers: usize, tasks: &Tasks) {
        for _ in 0..workers.max(1) {
            let own = self.clone();
            tasks.spawn_restarting("controller", move || own.clone().work());
        }
    }

    async fn work(self) {
        self.controller.filled().await;
        let name = Name { name: self.controller.own_name() };
        while let Some(key) = self.queue.get().await {
            let started = base::clock::monotonic();
            let span = tracing::debug_span!("reconcile", controller = name.name, key = %key);
            let outcome = AssertUnwindSafe(self.controller.look(&key)).catch_unwind().instrument(span).await;
            self.metrics.duration.get_or_create(&name).observe(started.elapsed().as_secs_f64());
            self.settle(&name, &key, outcome);
        }
    }

    fn settle(&self, name: &Name, key: &K, outcome: std::thread::Result<Result<Next>>) {
        let mut rest = Duration::ZERO;
        match outcome {
            Ok(Ok(next)) => {
                self.queue.forget(key);
                match next {
                    Next::Done => {}
                    Next::After(delay) => self.queue.add_after(key.clone(), delay),
                    Next::Rest(time) => rest = time,
                }
            }
            failed => {
                match failed {
                    Ok(Err(error)) if error.is_conflict() => {
                        tracing::debug!(controller = name.name, %key, %error, "conflict; retrying")
                    }
                    Ok(Err(error)) => tracing::warn!(controller = name.name, %key, %error, "cannot reconcile; retrying"),
                    _ => tracing::error!(controller = name.name, %key, "reconcile panicked; retrying"),
                }
                self.metrics.retries.get_or_create(name).inc();
                self.queue.add_rate_limited(key.clone());
                // Of two delays the queue keeps the shorter.
                if let Some(delay) = self.controller.longest_delay(key) {
                    self.queue.add_after(key.clone(), delay);
                }
            }
        }
        self.queue.done_after(key, rest);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use prometheus_client::registry::Registry;

    use super::*;

    struct Flaky {
        runs: Arc<AtomicU32>,
    }

    impl Controller for Flaky {
        type Key = String;

        fn name(&self) -> &'static str {
            "flaky"
        }

        fn watch(&self, queue: &WorkQueue<String>) {
            queue.add("key".into());
        }

        async fn synced(&self) {}

        async fn reconcile(&self, _: &String) -> Result<Next> {
            match self.runs.fetch_add(1, Ordering::SeqCst) {
                0 => Err(Error::Retry("not yet".into())),
                1 => panic!("boom"),
                2 => Ok(Next::After(Duration::from_secs(60))),
                _ => Ok(Next::Done),
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn failures_and_panics_come_again() {
        let (runs, tasks) = (Arc::new(AtomicU32::new(0)), Tasks::new());
        run(Flaky { runs: runs.clone() }, 2, &tasks, &Metrics::new(&mut Registry::default()));
        tokio::time::sleep(Duration::from_secs(600)).await;
        assert_eq!(runs.load(Ordering::SeqCst), 4);
        tasks.stop();
        tasks.join().await;
    }

    struct Failing(Arc<AtomicU32>);

    impl Controller for Failing {
        type Key = String;

        fn name(&self) -> &'static str {
            "failing"
        }

        fn watch(&self, queue: &WorkQueue<String>) {
            queue.add("key".into());
        }

        async fn synced(&self) {}

        async fn reconcile(&self, _: &String) -> Result<Next> {
            self.0.fetch_add(1, Ordering::SeqCst);
            Err(Error::Retry("never".into()))
        }

        fn retry_within(&self, _: &String) -> Option<Duration> {
            Some(Duration::from_secs(60))
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_controller_limits_the_delay_after_failures() {
        let (runs, tasks) = (Arc::new(AtomicU32::new(0)), Tasks::new());
        run(Failing(runs.clone()), 1, &tasks, &Metrics::new(&mut Registry::default()));
        tokio::time::sleep(Duration::from_secs(3600)).await;
        assert!((60..80).contains(&runs.load(Ordering::SeqCst)), "{runs:?}");
        tasks.stop();
        tasks.join().await;
    }
}

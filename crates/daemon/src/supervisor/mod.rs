//! Runs the components of the daemon, each in its own group of tasks: restarts what fails, reports every state, and stops them in reverse order.

mod election;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::{Result, anyhow, bail};
use base::{Backoff, Boxed, Tasks};
use futures::FutureExt;
use node_state::report::{Check, ComponentStatus, Readiness, Report, Stage, State};
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot, watch};
use tokio::task::JoinHandle;

pub use self::election::Election;

/// A component that has run this long restarts without delay.
const STABLE: Duration = Duration::from_secs(60);
/// How long one component may take to stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(4);

/// Why the daemon stops.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Exit {
    Signal,
    /// The daemon executes itself again. Pods keep running.
    Restart(String),
    /// A second control plane is joining: convert the datastore, then restart.
    ConvertDatastore,
    /// Like a restart, but into the binary that has just been installed.
    Upgrade,
    Fatal(String),
}

/// Starts a component in the given tasks, and returns once it serves.
type Start = Box<dyn Fn(Tasks) -> Boxed<'static, Result<()>> + Send + Sync>;

#[derive(Clone, Default)]
pub struct Supervisor(Arc<Shared>);

#[derive(Default)]
struct Shared {
    failover: Failover,
    report: watch::Sender<Report>,
    exit: watch::Sender<Option<Exit>>,
    refresh: Notify,
    /// In start order: the name, the stop signal and the supervising task.
    components: Mutex<Vec<(&'static str, Tasks, JoinHandle<()>)>>,
    /// The tasks of each component's current run.
    running: Mutex<BTreeMap<&'static str, Tasks>>,
}

/// The state of failure detection and fencing, which outlives the restarts of the components that use it.
#[derive(Default)]
pub struct Failover {
    pub peers: failover::Peers,
    pub agent: OnceLock<Arc<failover::fencing::Agent>>,
}

impl Supervisor {
    /// Starts a component that is restarted on its own, with backoff. The error of its first start is returned instead: it is a configuration
    /// or host problem for the operator to see.
    pub async fn start<F>(&self, name: &'static str, start: impl Fn(Tasks) -> F + Send + Sync + 'static) -> Result<()>
    where
        F: Future<Output = Result<()>> + Send + 'static,
    {
        self.start_elected(name, None, start).await
    }

    /// Like [`Self::start`]. With an election, it returns at once, and the component runs only while this node holds the Lease.
    pub async fn start_elected<F>(
        &self,
        name: &'static str,
        election: Option<Election>,
        start: impl Fn(Tasks) -> F + Send + Sync + 'static,
    ) -> Result<()>
    where
        F: Future<Output = Result<()>> + Send + 'static,
    {
        let start: Start = Box::new(move |tasks| start(tasks).boxed());
        if election.is_some() {
            self.supervise(name, start, election, None);
            return Ok(());
        }
        let (sender, started) = oneshot::channel();
        self.supervise(name, start, None, Some(sender));
        started.await.unwrap_or_else(|_| Err("stopped".into())).map_err(|cause| anyhow!("{name}: {cause}"))
    }

    /// Runs an endless loop, and restarts it when it returns or panics.
    pub fn keep<F>(&self, name: &'static str, run: impl Fn() -> F + Send + Sync + 'static)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let start = move |tasks: Tasks| {
            tasks.spawn_critical(name, run());
            std::future::ready(Ok(())).boxed()
        };
        self.supervise(name, Box::new(start), None, None);
    }

    /// The tasks of a component that all others hold handles to (datastore, API server). Its failure restarts the whole daemon.
    pub fn essential(&self, name: &'static str) -> Tasks {
        let tasks = Tasks::new();
        self.0.running.lock().insert(name, tasks.clone());
        self.set_state(name, State::Running, None);
        let (this, own) = (self.clone(), tasks.clone());
        let handle = tokio::spawn(async move {
            tokio::select! {
                () = own.stopping() => {}
                () = own.failed() => {
                    this.set_state(name, State::Failed, Some(own.failure()));
                    this.exit(Exit::Restart(format!("{name} failed: {}", own.failure())));
                }
            }
            own.stopping().await;
            own.join().await;
        });
        self.0.components.lock().push((name, tasks.clone(), handle));
        tasks
    }

    fn supervise(&self, name: &'static str, start: Start, election: Option<Election>, first: Option<FirstStart>) {
        let stop = Tasks::new();
        self.set_state(name, State::Starting, None);
        let component = Component { supervisor: self.clone(), name, start, first };
        let handle = tokio::spawn(component.supervise(election, stop.clone()));
        self.0.components.lock().push((name, stop, handle));
    }

    fn set_state(&self, name: &str, state: State, failure: Option<String>) {
        self.update(|report| match report.components.iter_mut().find(|component| component.name == name) {
            Some(component) => {
                component.state = state;
                component.restarts += u32::from(failure.is_some());
                component.last_failure = failure.or(component.last_failure.take());
            }
            None => report.components.push(ComponentStatus { name: name.into(), state, restarts: 0, last_failure: failure }),
        });
    }

    pub fn failover(&self) -> &Failover {
        &self.0.failover
    }

    pub fn report(&self) -> watch::Receiver<Report> {
        self.0.report.subscribe()
    }

    pub fn update(&self, change: impl FnOnce(&mut Report)) {
        self.0.report.send_modify(change);
    }

    /// Says what startup is waiting for.
    pub fn waiting(&self, stage: Stage, reason: impl Into<String>) {
        self.update(|report| report.readiness = Readiness::Waiting { stage, reason: reason.into() });
    }

    /// Replaces the lines that `publisher` contributes to `oxikube status`.
    pub fn publish(&self, publisher: &str, checks: Vec<Check>) {
        self.update(|report| _ = report.checks.insert(publisher.into(), checks));
    }

    /// Wakes the component that follows the cluster's Kubernetes version.
    pub fn refresh(&self) -> &Notify {
        &self.0.refresh
    }

    /// Asks the daemon to stop. The first reason counts.
    pub fn exit(&self, exit: Exit) {
        self.0.exit.send_modify(|reason| _ = reason.get_or_insert(exit));
    }

    pub async fn exit_requested(&self) -> Exit {
        self.0.exit.subscribe().wait_for(Option::is_some).await.ok().and_then(|exit| exit.clone()).unwrap_or(Exit::Signal)
    }

    /// Makes a critical task of the component panic, to exercise its restart policy.
    pub fn inject_panic(&self, name: &str) -> Result<()> {
        let Some(tasks) = self.0.running.lock().get(name).cloned() else { bail!("no component is named {name:?}") };
        tasks.spawn_critical("fault injection", async { panic!("injected fault") });
        Ok(())
    }

    /// Stops components in reverse start order, down to but not including `keep`.
    pub async fn stop(&self, keep: Option<&str>) {
        let next = || self.0.components.lock().pop_if(|(name, ..)| Some(*name) != keep);
        while let Some((name, stop, handle)) = next() {
            stop.stop();
            if tokio::time::timeout(STOP_TIMEOUT, handle).await.is_err() {
                tracing::warn!(component = name, "did not stop in time");
            }
        }
    }
}

type FirstStart = oneshot::Sender<Result<(), String>>;

struct Component {
    supervisor: Supervisor,
    name: &'static str,
    start: Start,
    first: Option<FirstStart>,
}

impl Component {
    async fn supervise(mut self, election: Option<Election>, stop: Tasks) {
        let mut backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(30));
        while !stop.is_stopping() {
            let (started, term) = (base::clock::monotonic(), stop.child());
            let failure = match &election {
                Some(election) => {
                    self.supervisor.set_state(self.name, State::Standby, None);
                    election.lead(&term, self.run(&term).boxed()).await.flatten()
                }
                None => self.run(&term).await,
            };
            let Some(failure) = failure else { continue };
            self.supervisor.set_state(self.name, State::Failed, Some(failure.clone()));
            if let Some(first) = self.first.take() {
                _ = first.send(Err(failure));
                return;
            }
            if started.elapsed() > STABLE {
                backoff.reset();
            }
            // A failed leader gives the other control planes time to win the election.
            let delay = backoff.next_delay() + election.as_ref().map_or(Duration::ZERO, |election| election.options.retry_period);
            tracing::error!(component = self.name, cause = failure, ?delay, "component failed; restarting it");
            _ = tokio::time::timeout(delay, stop.stopping()).await;
        }
    }

    /// Runs the component until `term` stops or it fails. Returns the cause of a failure, after all its tasks have ended.
    async fn run(&mut self, term: &Tasks) -> Option<String> {
        let tasks = Tasks::new();
        self.supervisor.0.running.lock().insert(self.name, tasks.clone());
        self.supervisor.set_state(self.name, State::Starting, None);
        let serve = async {
            match AssertUnwindSafe(async { (self.start)(tasks.clone()).await }).catch_unwind().await {
                Ok(Ok(())) => {}
                Ok(Err(error)) => return format!("{error:#}"),
                Err(_) => return "panicked while starting".to_owned(),
            }
            self.supervisor.set_state(self.name, State::Running, None);
            if let Some(first) = self.first.take() {
                _ = first.send(Ok(()));
            }
            std::future::pending().await
        };
        let failure = tokio::select! {
            failure = serve => Some(failure),
            () = tasks.failed() => Some(tasks.failure()),
            () = term.stopping() => None,
        };
        tasks.stop();
        tasks.join().await;
        failure
    }
}

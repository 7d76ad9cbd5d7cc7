//! The scheduler at work: events of the API change the state, a loop takes the next pod and decides, outcomes are written by tasks of their own.

use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use api::core::v1::{Node, Pod};
use api::features::{Features, Gate};
use api::scheduling::v1beta1::PodGroup;
use base::Tasks;
use base::clock;
use client::known::KnownPod;
use client::{Client, Common, Delta, Informer, Informers, Recorder};
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore, watch};

use crate::config::Options;
use crate::extender::Extender;
use crate::outcome::{self, Outcomes};
use crate::placer::{Next, Outcome, Placer, Rules};
use crate::profile::Profile;
use crate::server::{self, Metrics};
use crate::state::PodInfo;
use crate::state::queue::QueuedPod;
use crate::timings::Point;
use crate::{changes, follow, prebind};

/// How many bindings and reports may be on their way at once.
const MAX_WRITES: usize = 128;

#[derive(Debug, thiserror::Error)]
pub enum SchedulerError {
    #[error("the scheduler's configuration: {0}")]
    Config(String),
    #[error("reading {path}: {source}")]
    Read { path: String, source: std::io::Error },
    #[error(transparent)]
    Serve(#[from] serve::secure::ServeError),
}

/// A scheduler that is ready to run.
pub struct Scheduler {
    pub(crate) shared: Arc<Shared>,
    options: Options,
    features: Features,
    common: Option<Common>,
}

pub(crate) struct Shared {
    /// Locked for moments only.
    pub state: Mutex<Placer>,
    pub rules: Arc<Rules>,
    /// Weak, because the informer's handlers hold this struct.
    pub pods: OnceLock<Weak<Informer<KnownPod>>>,
    pub extenders: Vec<Extender>,
    pub wake: Arc<Notify>,
    writes: Arc<Semaphore>,
    pub client: Client,
    pub metrics: Metrics,
    pub outcomes: Outcomes,
    /// Counts what bindings may wait for: changes of claims and volumes, pods that are gone.
    pub changes: watch::Sender<u64>,
}

impl Scheduler {
    /// Reads the configuration. `client` acts as `system:kube-scheduler`; `recorder` writes its events.
    pub fn new(options: Options, client: Client, recorder: Recorder) -> Result<Self, SchedulerError> {
        let (file, features) = (options.file()?, options.features()?);
        features.warnings().iter().for_each(|warning| tracing::warn!("{warning}"));
        let client = client::for_release(client, &features);
        let profiles = file.profiles(&features)?;
        let extenders = file.extenders.iter().enumerate().map(|(at, file)| Extender::new(file, at)).collect::<Result<Vec<_>, _>>()?;
        let (rules, wake) = (Rules::new(profiles, !extenders.is_empty()), Arc::new(Notify::new()));
        let mut placer = Placer::new(rules.clone(), wake.clone(), file.initial_backoff(), file.max_backoff());
        placer.queue.max_unschedulable = options.pod_max_in_unschedulable_pods_duration;
        placer.cluster.features = features.clone();
        placer.queue.is_eager = features.has(Gate::SchedulerPopFromBackoffQ);
        placer.cluster.groups.make_room = features.has(Gate::GangScheduling) && features.has(Gate::WorkloadAwarePreemption);
        placer.cluster.devices.plugins_only = !features.has(Gate::DRAExtendedResource);
        let shared = Shared {
            state: Mutex::new(placer),
            rules,
            extenders,
            wake,
            writes: Arc::new(Semaphore::new(MAX_WRITES)),
            outcomes: Outcomes::new(client.clone(), recorder),
            client,
            metrics: Metrics::default(),
            pods: OnceLock::new(),
            changes: watch::Sender::new(0),
        };
        Ok(Self { shared: Arc::new(shared), options, features, common: None })
    }

    /// Reads pods and nodes where others of this process do.
    pub fn with_common(self, common: Option<Common>) -> Self {
        Self { common, ..self }
    }

    /// For a caller that serves the metrics itself.
    pub fn metrics(&self) -> serve::secure::Metrics {
        server::metrics(self.shared.clone())
    }

    /// Starts the informers, the loop and the health server; returns once the caches are filled. The caller holds the lease where there is one.
    pub fn start(self, tasks: &Tasks) -> base::Boxed<'_, Result<(), SchedulerError>> {
        Box::pin(self.begin(tasks))
    }

    async fn begin(self, tasks: &Tasks) -> Result<(), SchedulerError> {
        for extender in &self.shared.extenders {
            extender.client().await?;
        }
        let informers = Informers::new(self.shared.client.clone(), tasks.clone());
        if !self.shared.extenders.is_empty() {
            // They are sent whole pods.
            informers.derived::<Pod, KnownPod>(KnownPod::with_whole);
        } else if let Some(common) = &self.common {
            common.lend(&informers);
        }
        let pods = Arc::new(informers.of::<KnownPod>());
        self.shared.pods.get_or_init(|| Arc::downgrade(&pods));
        let nodes = informers.of::<Node>();
        // First, so that the first pods find their claims.
        let volumes = prebind::follow(&self.shared, &informers, &self.features).await;
        let others = follow::start(&self.shared, &informers).await;
        let has_groups =
            self.features.has(Gate::GenericWorkload) && api::versions::api_version::<PodGroup>(self.features.release()).is_some();
        let groups = has_groups.then(|| follow::groups(&self.shared, &informers));
        let has_rules = self.features.has(Gate::DRADeviceTaintRules) && self.features.has(Gate::DRADeviceTaints);
        let rules = has_rules.then(|| follow::taint_rules(&self.shared, &informers));
        if let Some(rules) = rules.as_ref().filter(|_| self.features.includes(changes::TAINT_RULES_SERVED)) {
            rules.synced().await;
        }
        let shared = self.shared.clone();
        nodes.on_change(move |delta| shared.state.lock().node_changed(delta));
        let shared = self.shared.clone();
        pods.on_change(move |delta| shared.pod_changed(delta));
        if self.options.secure_port != 0 {
            server::start(&self.options, self.shared.clone(), tasks).await?;
        }
        nodes.synced().await;
        pods.synced().await;
        let (shared, group) = (self.shared.clone(), tasks.clone());
        tasks.spawn_critical("scheduler", async move {
            // An informer follows the server for as long as somebody holds it.
            let _followed = (pods, nodes, volumes, others, groups, rules);
            shared.run(&group).await;
        });
        Ok(())
    }
}

/// Its binding may take longer: volumes are made, devices are given.
fn waits_for_claims(pod: &PodInfo) -> bool {
    let has_devices = || pod.pod.spec.as_ref().is_some_and(|spec| spec.resource_claims.is_some());
    // Classes of devices may stand for extended resources.
    !pod.claims.is_empty() || !pod.requests.extended.is_empty() || has_devices()
}

impl Shared {
    async fn run(self: Arc<Self>, tasks: &Tasks) {
        loop {
            let Ok(permit) = self.writes.clone().acquire_owned().await else { return };
            let next = self.state.lock().next(clock::monotonic(), |pod| !self.interested(pod).is_empty());
            let (queued, decision) = match next {
                Next::Nothing => {
                    drop(permit);
                    self.wait().await;
                    continue;
                }
                Next::Decided(queued, decision) => (queued, decision),
                Next::Group(report) => {
                    let shared = self.clone();
                    tasks.spawn("scheduler-outcome", async move {
                        shared.outcomes.report_group(&report).await;
                        drop(permit);
                    });
                    continue;
                }
                Next::Ask(queued) => {
                    let decision = self.decide_with_extenders(&queued).await;
                    let mut state = self.state.lock();
                    // Somebody may have deleted or bound it meanwhile.
                    if let Some(queued) = state.queue.take_out(&queued.pod.uid) {
                        state.settle(queued, decision, clock::monotonic());
                    }
                    continue;
                }
            };
            let shared = self.clone();
            self.metrics.decided(queued.tried.elapsed());
            // Volumes may take minutes; others are bound meanwhile.
            let prepares = decision.is_ok() && waits_for_claims(&queued.pod);
            let permit = Some(permit).filter(|_| !prepares);
            if prepares {
                self.state.lock().preparing.insert(queued.pod.uid.clone(), false);
            }
            tasks.spawn("scheduler-outcome", async move {
                shared.carry_out(queued, decision).await;
                drop(permit);
            });
            tokio::task::yield_now().await;
        }
    }

    async fn wait(&self) {
        let due = self.state.lock().next_due();
        let far = clock::monotonic() + Duration::from_secs(60);
        tokio::select! {
            () = self.wake.notified() => {}
            () = tokio::time::sleep_until(due.unwrap_or(far).min(far)) => {}
        }
    }

    pub fn profile(&self, pod: &PodInfo) -> Option<&Profile> {
        self.rules.profile(pod)
    }

    async fn carry_out(&self, queued: QueuedPod, decision: Result<String, Outcome>) {
        match decision {
            Ok(node) => match self.prepare_and_bind(&queued.pod, &node).await {
                Ok(()) => {
                    self.metrics.attempt("scheduled", queued.pod.scheduler(), queued.tried.elapsed());
                    self.metrics.bound(&queued);
                }
                Err(outcome::BindError::Gone) => self.state.lock().undo(&queued, &node, false),
                Err(outcome::BindError::Failed(cause)) => {
                    self.metrics.attempt("error", queued.pod.scheduler(), queued.tried.elapsed());
                    tracing::warn!(pod = %queued.pod.key, node, cause, "binding failed; retrying the pod");
                    self.state.lock().undo(&queued, &node, true);
                    self.outcomes.report(&queued.pod, "SchedulerError", &cause, None).await;
                }
            },
            Err(outcome) => {
                let result = if outcome.reason == "Unschedulable" { "unschedulable" } else { "error" };
                self.metrics.attempt(result, queued.pod.scheduler(), queued.tried.elapsed());
                self.outcomes.report(&queued.pod, outcome.reason, &outcome.message, outcome.promised.as_deref()).await;
                if let Some(room) = outcome.room {
                    self.drive_away(&queued.pod, &room).await;
                }
                if let Err(error) = self.write_all(outcome.writes).await {
                    tracing::warn!(pod = %queued.pod.key, %error, "cannot deallocate the claims that restrict the pod's placement");
                }
            }
        }
    }

    async fn prepare_and_bind(&self, pod: &PodInfo, node: &str) -> Result<(), outcome::BindError> {
        let record =
            |point, is_success, started| self.profile(pod).map_or(started, |profile| profile.timings.record(point, is_success, started));
        let started = clock::monotonic();
        let prepared = if waits_for_claims(pod) { self.prepare_claims(pod, node).await } else { Ok(()) };
        let started = record(Point::PreBind, prepared.is_ok(), started);
        prepared?;
        let bound = match self.interested(pod).into_iter().find(|extender| extender.binds()) {
            Some(extender) => extender.bind(pod, node).await.map_err(outcome::BindError::Failed),
            None => self.outcomes.bind(pod, node).await,
        };
        record(Point::Bind, bound.is_ok(), started);
        bound?;
        let alone = self.state.lock().group_of(pod).is_none();
        self.outcomes.bound(pod, node, alone);
        Ok(())
    }

    fn pod_changed(&self, delta: &Delta<KnownPod>) {
        if self.state.lock().pod_changed(delta) {
            self.changes.send_modify(|count| *count += 1);
        }
    }
}

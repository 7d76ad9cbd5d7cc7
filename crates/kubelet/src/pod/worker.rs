//! The worker of one pod: looks, decides (`plan`, `status`), acts, and waits for the next reason to look. Its states are upstream's
//! (pkg/kubelet/pod_workers.go): syncing, terminating, terminated, and finished until the API object goes.

mod act;
mod resize;
mod supervise;
mod terminate;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use api::core::v1::Pod;
use parking_lot::{Mutex, RwLock};
use serve::traces::{Kind, Scalar};
use tokio::sync::{Notify, watch};

use super::container_status::{Input, Reasons};
use super::resize::{Cause, Resize, Sizes};
use super::restart::{INITIAL_BACKOFF, RestartBackoff};
use super::status::{NodeView, Verdict, generate};
use super::{Slot, described, from_nanos, is_terminal_phase, uid};
use crate::context::Context;
use crate::metrics::Work;
use crate::probes::{Prober, Results};
use crate::run_blocking;
use crate::runtime::{self, RuntimePod, State};
use crate::volumes::Mounted;
pub use supervise::supervise;
pub use terminate::resume_termination;

/// The wait after something failed that has no delay of its own (upstream's backOffPeriod).
const RETRY: Duration = Duration::from_secs(10);
/// The wait after a failed pull, to show the backoff, and after a failed stop.
const SHORT_RETRY: Duration = Duration::from_secs(2);

/// What others want of the pod.
#[derive(Clone)]
pub struct Desired {
    /// In the size that it was granted.
    pub pod: Arc<Pod>,
    /// The pod as the API has it, where it asks for another size.
    pub asked: Option<Arc<Pod>>,
    /// When `asked` was first set.
    pub asked_at: tokio::time::Instant,
    pub resize: Resize,
    /// The API (or the manifest folder) does not have the pod any more.
    pub removed: bool,
    /// Stop it with this phase, reason and message; the grace period in seconds, if not the pod's own.
    pub verdict: Option<(Verdict, Option<i64>)>,
}

/// What a worker shares with the rest of the kubelet.
pub struct Shared {
    desired: Mutex<Desired>,
    wake: Notify,
    urgent: watch::Sender<u64>,
    runtime: RwLock<Arc<RuntimePod>>,
    probes: watch::Sender<Results>,
    ended: AtomicBool,
}

impl Shared {
    pub fn new(pod: Arc<Pod>, removed: bool) -> Arc<Self> {
        let resize = Resize::new(&pod);
        Self::resumed(pod, removed, resize)
    }

    /// A pod that an earlier kubelet may have granted another size than its spec's.
    pub fn resumed(pod: Arc<Pod>, removed: bool, resize: Resize) -> Arc<Self> {
        let (pod, asked) = resize.view(pod);
        let probes = watch::Sender::new(Results::told(&pod));
        Arc::new(Self {
            desired: Mutex::new(Desired { pod, asked, asked_at: base::clock::monotonic(), resize, removed, verdict: None }),
            wake: Notify::new(),
            urgent: watch::Sender::new(0),
            runtime: RwLock::default(),
            probes,
            ended: AtomicBool::new(false),
        })
    }

    /// Nothing of the pod runs any more, and nothing will.
    pub fn has_ended(&self) -> bool {
        self.ended.load(Ordering::Acquire)
    }

    pub fn end(&self) {
        self.ended.store(true, Ordering::Release);
    }

    pub fn pod(&self) -> Arc<Pod> {
        self.desired.lock().pod.clone()
    }

    pub fn desired(&self) -> Desired {
        self.desired.lock().clone()
    }

    /// What the runtime held when the worker last looked.
    pub fn runtime(&self) -> Arc<RuntimePod> {
        self.runtime.read().clone()
    }

    /// Waits until the pod's containers and files are removed; false when that takes longer than `limit`.
    pub async fn cleared(&self, limit: Duration) -> bool {
        let start = base::clock::monotonic();
        while !self.runtime().containers.is_empty() {
            if start.elapsed() >= limit {
                return false;
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        true
    }

    /// Look again soon.
    pub fn wake(&self) {
        self.wake.notify_one();
    }

    /// A newer version of the pod. A change that ends or shortens its life interrupts what the worker does.
    pub fn update(&self, pod: Arc<Pod>) {
        let (urgent, changed) = {
            let mut desired = self.desired.lock();
            let (pod, asked) = desired.resize.view(pod);
            let ending = |pod: &Pod| (pod.metadata.deletion_timestamp.is_some(), pod.metadata.deletion_grace_period_seconds);
            let urgent = ending(&desired.pod) != ending(&pod);
            let changed = desired.pod.spec != pod.spec
                || desired.pod.metadata.labels != pod.metadata.labels
                || desired.pod.metadata.annotations != pod.metadata.annotations
                || gates(&desired.pod) != gates(&pod)
                || (asked.is_none() && desired.resize.pending.is_some());
            if asked.is_none() {
                desired.resize.pending = None;
            }
            if desired.asked.is_none() {
                desired.asked_at = base::clock::monotonic();
            }
            desired.pod = pod;
            desired.asked = asked;
            (urgent, changed)
        };
        if urgent {
            self.interrupt();
        } else if changed {
            self.wake();
        }
    }

    /// Gives the pod the size that it asks for.
    pub fn grant(&self) {
        {
            let mut desired = self.desired.lock();
            let Some(asked) = desired.asked.take() else { return };
            desired.resize.granted = Sizes::of(&asked);
            desired.resize.pending = None;
            desired.resize.progress = Some(Cause { generation: asked.metadata.generation, ..Cause::default() });
            desired.pod = asked;
        }
        self.wake();
    }

    /// Says why the pod keeps its size; true when that is news.
    pub fn refuse(&self, cause: Cause) -> bool {
        let (changed, news) = {
            let pending = &mut self.desired.lock().resize.pending;
            let same = |old: &Cause| old.reason == cause.reason && old.generation == cause.generation;
            let found = (pending.as_ref() != Some(&cause), !pending.as_ref().is_some_and(same));
            *pending = Some(cause);
            found
        };
        if changed {
            self.wake();
        }
        news
    }

    fn resized(&self, change: impl FnOnce(&mut Resize)) {
        change(&mut self.desired.lock().resize);
    }

    pub fn remove(&self) {
        self.desired.lock().removed = true;
        self.interrupt();
    }

    pub fn stop_with(&self, verdict: Verdict, grace: Option<i64>) {
        let first = {
            let mut desired = self.desired.lock();
            let first = desired.verdict.is_none();
            desired.verdict.get_or_insert((verdict, grace));
            first
        };
        if first {
            self.interrupt();
        }
    }

    fn interrupt(&self) {
        self.urgent.send_modify(|count| *count += 1);
    }

    pub fn probe_results(&self) -> Results {
        self.probes.borrow().clone()
    }

    pub async fn startup_probe_passed(&self, container_id: &str) {
        drop(self.probes.subscribe().wait_for(|results| results.startup.get(container_id) == Some(&true)).await);
    }

    /// Changes the probes' verdicts and has the worker look.
    pub fn set_probe(&self, change: impl FnOnce(&mut Results)) {
        let changed = self.probes.send_if_modified(|results| {
            let before = results.clone();
            change(results);
            *results != before
        });
        if changed {
            self.wake();
        }
    }
}

/// Conditions that readiness gates look at.
fn gates(pod: &Pod) -> Vec<(&str, &str)> {
    let gates = super::spec(pod).readiness_gates.as_deref().unwrap_or_default();
    let conditions = super::api_status(pod).conditions.as_deref().unwrap_or_default();
    let shown =
        |type_: &str| conditions.iter().find(|condition| condition.type_ == type_).map_or("", |condition| condition.status.as_str());
    gates.iter().map(|gate| (gate.condition_type.as_str(), shown(&gate.condition_type))).collect()
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Syncing,
    Terminating,
    Terminated,
    /// Nothing runs; only the API object's deletion is awaited.
    Finished,
}

/// What to do after a step.
enum Next {
    Again,
    Wait(Duration),
    Done,
}

struct Worker {
    context: Arc<Context>,
    shared: Arc<Shared>,
    phase: Phase,
    reasons: Reasons,
    backoff: RestartBackoff,
    prober: Prober,
    mounted: Mounted,
    /// What is on disk of the pod's size.
    saved: Option<Resize>,
    /// Shown with a deleted pod's containers: all have ended.
    terminal: bool,
    verdict: Option<Verdict>,
    since: tokio::time::Instant,
}

impl Worker {
    fn new(context: Arc<Context>, shared: Arc<Shared>) -> Self {
        let backoff = RestartBackoff::new(
            INITIAL_BACKOFF.min(context.settings.config.crash_loop_back_off.max_container_restart_period),
            context.settings.config.crash_loop_back_off.max_container_restart_period,
        );
        let prober = Prober::new(context.clone(), shared.clone());
        Self {
            context,
            shared,
            phase: Phase::Syncing,
            reasons: Reasons::new(),
            backoff,
            prober,
            mounted: Mounted::default(),
            saved: None,
            terminal: false,
            verdict: None,
            since: base::clock::monotonic(),
        }
    }

    /// Runs until nothing is left of the pod, here and in the API.
    async fn run(&mut self) {
        let mut urgent = self.shared.urgent.subscribe();
        let (context, pod_uid) = (self.context.clone(), uid(&self.shared.pod()).to_owned());
        // As upstream tells looks at a pod apart.
        let mut cause = "create";
        loop {
            urgent.borrow_and_update();
            let start = base::clock::monotonic();
            let operation = if self.phase == Phase::Syncing { cause } else { "kill" };
            // Once nothing runs there is nothing left to hurry: removals go through.
            let hurried = !matches!(self.phase, Phase::Terminated);
            let next = tokio::select! {
                next = self.step() => next,
                () = context.shields.interrupted(&pod_uid, &urgent), if hurried => continue,
            };
            self.context.cri.meters.operation(Work::PodSync, operation, start.elapsed());
            cause = match next {
                Next::Again => cause,
                Next::Done => return,
                Next::Wait(delay) => tokio::select! {
                    () = self.shared.wake.notified() => "update",
                    _ = urgent.changed() => "update",
                    () = tokio::time::sleep(delay) => "sync",
                },
            }
        }
    }

    async fn step(&mut self) -> Next {
        let desired = self.shared.desired();
        let pod = &desired.pod;
        if self.phase == Phase::Syncing && self.must_stop(&desired) {
            self.phase = Phase::Terminating;
        }
        match self.phase {
            Phase::Syncing => self.span("syncPod", pod).scope(self.sync(pod)).await,
            Phase::Terminating => self.span("syncTerminatingPod", pod).scope(self.terminate(&desired)).await,
            Phase::Terminated => self.span("syncTerminatedPod", pod).scope(self.clean_up(&desired)).await,
            Phase::Finished if desired.removed || pod.metadata.deletion_timestamp.is_some() => {
                self.phase = Phase::Terminated;
                Next::Again
            }
            Phase::Finished => Next::Wait(Duration::from_secs(3600)),
        }
    }

    fn span(&self, name: &str, pod: &Pod) -> crate::traces::Active {
        let mut span = self.context.traces.root(Kind::Internal, name);
        let attributes = [("k8s.pod.uid", uid(pod)), ("k8s.pod.name", super::name(pod)), ("k8s.namespace.name", super::namespace(pod))];
        span.describe(|span| span.attributes.extend(attributes.map(|(key, value)| (key, Scalar::Text(value.into())))));
        span
    }

    fn must_stop(&mut self, desired: &Desired) -> bool {
        if let Some((verdict, _)) = &desired.verdict {
            self.verdict = Some(verdict.clone());
            return true;
        }
        let phase = super::api_status(&desired.pod).phase.as_deref();
        let over = is_terminal_phase(phase) && !super::is_static(&desired.pod);
        desired.removed || desired.pod.metadata.deletion_timestamp.is_some() || over
    }

    /// Asks the runtime what there is of the pod.
    async fn inspect(&mut self, pod: &Pod) -> Result<Arc<RuntimePod>, Next> {
        let known = self.shared.runtime();
        match runtime::inspect(&self.context.cri, uid(pod), &known).await {
            Ok(mut fresh) => {
                if fresh.containers.iter().any(|record| just_ended(record, &known)) {
                    fresh.containers.iter().filter(|record| just_ended(record, &known)).for_each(|record| self.count_exit(pod, record));
                    let known = known.clone();
                    fresh = run_blocking(move || {
                        fresh.containers.iter_mut().filter(|record| just_ended(record, &known)).for_each(add_last_words);
                        fresh
                    })
                    .await;
                }
                let fresh = Arc::new(fresh);
                *self.shared.runtime.write() = fresh.clone();
                Ok(fresh)
            }
            Err(error) => {
                tracing::warn!(pod = described(pod), %error, "cannot get the pod's status from the runtime");
                Err(Next::Wait(SHORT_RETRY))
            }
        }
    }

    fn count_exit(&self, pod: &Pod, record: &runtime::ContainerRecord) {
        // The previous kubelet has counted earlier exits.
        let age_ms = u128::try_from(base::clock::unix_ms() - record.finished_ns / 1_000_000).unwrap_or(0);
        if age_ms <= self.since.elapsed().as_millis() {
            self.context.cri.meters.terminated(container_type(pod, &record.name), record.exit_code, &record.reason);
        }
    }

    fn add_device_health(&self, pod: &Pod, status: &mut api::core::v1::PodStatus) {
        for status in status.container_statuses.iter_mut().flatten() {
            let Some(container) = super::regular_containers(pod).iter().find(|container| container.name == status.name) else { continue };
            let all = [self.context.devices.health(uid(pod), &status.name), self.context.claims.health(pod, container)].concat();
            status.allocated_resources_status = Some(all).filter(|all| !all.is_empty());
        }
    }

    /// Computes and reports the status. Returns the phase, even one that is not reported yet.
    fn publish(&self, pod: &Arc<Pod>, runtime: &RuntimePod) -> String {
        let probes = self.shared.probe_results();
        // Our own latest word is newer than the informer's copy: transition times and restart counts follow it.
        let mut newest = pod.clone();
        if let Some(latest) = self.context.statuses.get(uid(pod)) {
            let conditions = foreign_conditions(pod, latest.conditions.clone().unwrap_or_default());
            Arc::make_mut(&mut newest).status = Some(api::core::v1::PodStatus { conditions: Some(conditions), ..latest });
        }
        let resize = self.shared.desired().resize;
        let input = Input {
            pod: &newest,
            resize: &resize,
            runtime,
            reasons: &self.reasons,
            probes: &probes,
            runtime_name: &self.context.cri.version().name,
            terminal: self.terminal,
        };
        let host_ips = self.context.machine.read().addresses.clone();
        let node = NodeView { host_ips: &host_ips, now: super::api_now() };
        let mut status = generate(&input, self.verdict.as_ref(), &node);
        self.add_device_health(pod, &mut status);
        super::gated::status(&mut status, runtime, &self.context.settings.features);
        let phase = status.phase.clone().unwrap_or_default();
        // A terminal phase releases the pod's resources and claims to other pods. Controllers also start a replacement, which would be a second writer.
        let is_busy = runtime.has_running() || self.context.claims.needs_unprepare(uid(pod));
        if is_terminal_phase(Some(&phase)) && is_busy {
            let reported = super::api_status(&newest);
            status.phase = reported.phase.clone().or_else(|| Some("Pending".into()));
            (status.reason, status.message) = (reported.reason.clone(), reported.message.clone());
        }
        if phase == "Running" && matches!(super::api_status(&newest).phase.as_deref(), None | Some("Pending")) {
            self.context.cri.meters.took(Work::PodStart, self.since.elapsed());
        }
        self.context.statuses.set(pod, status);
        phase
    }

    async fn sync(&mut self, pod: &Arc<Pod>) -> Next {
        let runtime = match self.inspect(pod).await {
            Ok(runtime) => runtime,
            Err(next) => return next,
        };
        self.prober.sync(pod, &runtime);
        let phase = self.publish(pod, &runtime);
        if is_terminal_phase(Some(&phase)) {
            self.phase = Phase::Terminating;
            return Next::Again;
        }
        let left = match deadline_left(pod, base::clock::now()) {
            Some(left) if left.is_zero() => {
                let message = "Pod was active on the node longer than the specified deadline".to_owned();
                self.context.event(pod, None, client::EventType::Normal, "DeadlineExceeded", message.clone());
                self.verdict = Some(Verdict::new("DeadlineExceeded", message));
                self.phase = Phase::Terminating;
                return Next::Again;
            }
            left => left,
        };
        let next = self.act(pod, &runtime).await;
        match (next, left) {
            (Next::Wait(delay), Some(left)) => Next::Wait(delay.min(left)),
            (next, _) => next,
        }
    }
}

/// The value of the metric label of that name.
fn container_type(pod: &Pod, name: &str) -> &'static str {
    match super::find_container(pod, name) {
        Some((_, Slot::Init(_), _)) => "init_container",
        Some((_, Slot::Ephemeral(_), _)) => "ephemeral_container",
        _ => "container",
    }
}

/// Our own conditions from `latest`, everybody else's from the API.
fn foreign_conditions(pod: &Pod, latest: Vec<api::core::v1::PodCondition>) -> Vec<api::core::v1::PodCondition> {
    let mut out: Vec<_> = latest.into_iter().filter(super::status::is_own).collect();
    let own: Vec<String> = out.iter().map(|condition| condition.type_.clone()).collect();
    let theirs = super::api_status(pod).conditions.iter().flatten();
    out.extend(theirs.filter(|condition| !super::status::is_own(condition) && !own.contains(&condition.type_)).cloned());
    out
}

/// Whether the container was still alive when `known` was asked for.
fn just_ended(record: &runtime::ContainerRecord, known: &RuntimePod) -> bool {
    record.state == State::Exited && !known.containers.iter().any(|old| old.id == record.id && old.state == State::Exited)
}

/// An exited container's message, its own words included (kuberuntime_container.go: getTerminationMessage's use).
fn add_last_words(record: &mut runtime::ContainerRecord) {
    let words = super::container_config::termination_message(&record.annotations, &record.mounts, record.exit_code, &record.log_path);
    if words.is_empty() {
        return;
    }
    record.message = if record.message.is_empty() { words } else { format!("{}: {words}", record.message) };
}

/// Time left of activeDeadlineSeconds; zero when it is over, `None` without a deadline.
pub fn deadline_left(pod: &Pod, now: jiff::Timestamp) -> Option<Duration> {
    let seconds = super::spec(pod).active_deadline_seconds?;
    let start = super::api_status(pod).start_time.as_ref()?.0;
    let end = start.as_second().saturating_add(seconds);
    Some(Duration::from_secs(u64::try_from(end - now.as_second()).unwrap_or(0)))
}

/// When a container's last run ended, for its backoff; a container that never ran failed when it was made.
fn ended_ms(record: &runtime::ContainerRecord) -> i64 {
    from_nanos(if record.finished_ns > 0 { record.finished_ns } else { record.created_ns }).map_or(0, |time| time.0.as_millisecond())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn deadlines() {
        let now = jiff::Timestamp::from_second(1000).unwrap();
        let check = |spec: serde_json::Value, expected: Option<u64>| {
            let pod: Pod = serde_json::from_value(json!({"spec": spec, "status": {"startTime": "1970-01-01T00:15:00Z"}})).unwrap();
            assert_eq!(deadline_left(&pod, now).map(|left| left.as_secs()), expected);
        };
        check(json!({"containers": []}), None);
        check(json!({"containers": [], "activeDeadlineSeconds": 150}), Some(50));
        check(json!({"containers": [], "activeDeadlineSeconds": 50}), Some(0));
    }

    #[test]
    fn only_real_changes_wake_and_deletions_interrupt() {
        let make = |value: serde_json::Value| -> Arc<Pod> { Arc::new(serde_json::from_value(value).unwrap()) };
        let shared = Shared::new(make(json!({"spec": {"containers": []}})), false);
        let mut urgent = shared.urgent.subscribe();
        shared.update(make(json!({"spec": {"containers": []}, "status": {"phase": "Running"}})));
        assert!(!urgent.has_changed().unwrap());
        shared.update(make(
            json!({"metadata": {"deletionTimestamp": "2020-01-01T00:00:00Z", "deletionGracePeriodSeconds": 3}, "spec": {"containers": []}}),
        ));
        assert!(urgent.has_changed().unwrap());
        urgent.borrow_and_update();
        shared.update(make(
            json!({"metadata": {"deletionTimestamp": "2020-01-01T00:00:00Z", "deletionGracePeriodSeconds": 0}, "spec": {"containers": []}}),
        ));
        assert!(urgent.has_changed().unwrap());
    }

    #[tokio::test(start_paused = true)]
    async fn the_wait_for_a_pod_to_be_cleared_is_bounded() {
        let (shared, limit) = (Shared::new(Arc::default(), false), Duration::from_secs(30));
        let containers = vec![runtime::ContainerRecord::from_status(Default::default())];
        *shared.runtime.write() = Arc::new(RuntimePod { sandboxes: vec![], containers });
        assert!(!shared.cleared(limit).await);
        let clear = async {
            tokio::time::sleep(Duration::from_secs(5)).await;
            *shared.runtime.write() = Arc::default();
        };
        assert!(tokio::join!(shared.cleared(limit), clear).0);
    }
}

//! A pod on a hollow node: the kubelet's own plan and status over a runtime that is not there. What it would hold is in the pod's status in the API, so that
//! nothing has to be remembered. Pure.

use std::collections::HashMap;
use std::time::Duration;

use api::core::v1::{Container, ContainerState, ContainerStatus, Pod, PodStatus};
use api::features::Features;
use client::EventType;
use jiff::Timestamp;

use super::behavior::Behavior;
use super::blockers::Blockers;
use crate::pod::container_status::{Input, Reasons};
use crate::pod::plan::{Known, Plan, plan};
use crate::pod::resize::Resize;
use crate::pod::restart::{INITIAL_BACKOFF, MAX_BACKOFF};
use crate::pod::status::{NodeView, Verdict, generate};
use crate::pod::{Slot, api_status, api_time, container_at, container_in, is_sidecar, is_terminal_phase, slots, spec, uid};
use crate::pod::{described, gated, rounds, worker};
use crate::probes::Results;
use crate::runtime::labels::container_hash;
use crate::runtime::{ContainerRecord, RuntimePod, SandboxRecord, State};

pub const FAILED_MOUNT: &str = "FailedMount";
const STARTED: &str = "Started";
/// A blocked pod is retried after a tenth of its age, within these bounds.
const MIN_RETRY: Duration = Duration::from_secs(1);
const MAX_RETRY: Duration = Duration::from_secs(10);
/// Containers of pods that are not always restarted are expected to end.
const TASK: Duration = Duration::from_secs(1);
/// Delays are computed from the wall clock, which may be corrected meanwhile.
const MAX_DELAY: Duration = Duration::from_secs(60);
const RUNTIME: &str = "hollow";

/// What a look at a pod comes to.
pub struct Look {
    pub status: PodStatus,
    pub events: Vec<Event>,
    /// When something will be different by itself.
    pub again: Option<Duration>,
}

impl Look {
    pub fn starts_container(&self) -> bool {
        self.events.iter().any(|event| event.reason == STARTED)
    }
}

pub struct Event {
    pub type_: EventType,
    pub reason: &'static str,
    pub message: String,
    /// The container's field path.
    pub field: Option<String>,
}

impl Event {
    fn warning(reason: &'static str, message: &str, field: Option<String>) -> Self {
        Self { type_: EventType::Warning, reason, message: message.to_owned(), field }
    }
}

struct Machine<'a> {
    behavior: Behavior,
    blockers: &'a Blockers,
    pod: &'a Pod,
    now: Timestamp,
    runtime: RuntimePod,
    reasons: Reasons,
    events: Vec<Event>,
    again: Option<Duration>,
}

/// `None`: the pod is over, and its status stays as it is. Nothing of a pod that is being deleted runs any more after this.
pub fn look(pod: &Pod, node_ip: &str, pod_ip: &str, blockers: &Blockers, features: &Features, now: Timestamp) -> Option<Look> {
    let deleted = pod.metadata.deletion_timestamp.is_some();
    if !deleted && is_terminal_phase(api_status(pod).phase.as_deref()) {
        return None;
    }
    let mut machine = Machine::new(pod, blockers, now);
    // Before the first look the time has not begun.
    let whole = || spec(pod).active_deadline_seconds.and_then(|seconds| u64::try_from(seconds).ok()).map(Duration::from_secs);
    let left = worker::deadline_left(pod, now).or_else(whole);
    let verdict = left
        .filter(|left| left.is_zero())
        .map(|_| Verdict::new("DeadlineExceeded", "Pod was active on the node longer than the specified deadline"));
    if deleted || verdict.is_some() {
        machine.stop();
    } else if !machine.runtime.sandboxes.is_empty() || machine.prepare() {
        machine.run(pod_ip);
    }
    let hosts = [node_ip.to_owned()];
    let view = NodeView { host_ips: &hosts, now: api_time(now) };
    let mut status = machine.status(verdict.as_ref(), &view, deleted || verdict.is_some());
    if !deleted && verdict.is_none() && is_terminal_phase(status.phase.as_deref()) {
        machine.stop();
        status = machine.status(None, &view, true);
    }
    gated::status(&mut status, &machine.runtime, features);
    let again = [machine.again, left].into_iter().flatten().min().filter(|_| !is_terminal_phase(status.phase.as_deref()));
    Some(Look { status, events: machine.events, again: again.map(|delay| delay.min(MAX_DELAY)) })
}

/// The final status of a pod that its node does not admit.
pub(super) fn reject(pod: &Pod, verdict: &Verdict, node_ip: &str, features: &Features, now: Timestamp) -> Look {
    let blockers = Blockers::default();
    let machine = Machine::new(pod, &blockers, now);
    let mut status = machine.status(Some(verdict), &NodeView { host_ips: &[node_ip.to_owned()], now: api_time(now) }, true);
    gated::status(&mut status, &machine.runtime, features);
    Look { status, events: Vec::new(), again: None }
}

impl<'a> Machine<'a> {
    fn new(pod: &'a Pod, blockers: &'a Blockers, now: Timestamp) -> Self {
        Self {
            behavior: Behavior::of(pod),
            blockers,
            pod,
            now,
            runtime: remembered(pod),
            reasons: Reasons::new(),
            events: Vec::new(),
            again: None,
        }
    }

    /// The time since the node accepted the pod.
    fn age(&self) -> Duration {
        api_status(self.pod).start_time.as_ref().and_then(|start| self.now.duration_since(start.0).try_into().ok()).unwrap_or_default()
    }

    fn retry_later(&mut self) {
        self.wait(Some((self.age() / 10).clamp(MIN_RETRY, MAX_RETRY)));
    }

    /// The steps before the sandbox. Returns whether they are complete.
    fn prepare(&mut self) -> bool {
        self.events.extend(self.behavior.warnings.iter().map(|message| Event::warning("InvalidAnnotation", message, None)));
        self.events.extend(self.blockers.mounts.iter().map(|message| Event::warning(FAILED_MOUNT, message, None)));
        self.wait(self.behavior.starts_after.map(|delay| delay.saturating_sub(self.age())).filter(|left| !left.is_zero()));
        if !self.blockers.mounts.is_empty() {
            self.retry_later();
        }
        self.again.is_none()
    }

    fn status(&self, verdict: Option<&Verdict>, view: &NodeView<'_>, terminal: bool) -> PodStatus {
        let (resize, probes) = (Resize::new(self.pod), self.probes().0);
        let (pod, runtime, reasons) = (self.pod, &self.runtime, &self.reasons);
        generate(&Input { pod, resize: &resize, runtime, reasons, probes: &probes, runtime_name: RUNTIME, terminal }, verdict, view)
    }

    /// Carries plans out until there is nothing left to do at this moment.
    fn run(&mut self, pod_ip: &str) {
        let given = Resize::new(self.pod).given;
        // Each init container takes a round, and the others one together.
        for _ in 0..3 + 2 * slots(self.pod).count() {
            self.again = None;
            self.end_those_that_are_due();
            let (probes, next) = self.probes();
            self.wait(next);
            let plan = plan(self.pod, &self.runtime, Known { probes: &probes, given: &given });
            if !self.carry_out(&plan, pod_ip) {
                return;
            }
        }
    }

    fn wait(&mut self, delay: Option<Duration>) {
        self.again = [self.again, delay].into_iter().flatten().min();
    }

    /// True when something changed.
    fn carry_out(&mut self, plan: &Plan, pod_ip: &str) -> bool {
        let mut changed = plan.kill_pod && (self.runtime.has_running() || self.runtime.ready_sandbox().is_some());
        if changed {
            self.stop();
        }
        for kill in &plan.kill {
            let now = self.nanos();
            self.runtime.containers.iter_mut().filter(|record| record.id == kill.id).for_each(|record| end(record, now, 0));
            changed = true;
        }
        if let Some(attempt) = plan.create_sandbox {
            let host_network = spec(self.pod).host_network.unwrap_or(false);
            let ips = if host_network { Vec::new() } else { vec![pod_ip.to_owned()] };
            let sandbox = SandboxRecord { id: uid(self.pod).into(), ready: true, created_ns: self.nanos(), attempt, ips, host_network };
            self.runtime.sandboxes = vec![sandbox];
            changed = true;
        }
        for slot in &plan.start {
            changed |= self.start(*slot);
        }
        changed
    }

    /// False where the container has to wait, after it failed.
    fn start(&mut self, slot: Slot) -> bool {
        let Some((container, field)) = container_at(self.pod, slot) else { return false };
        let last = self.runtime.container(&container.name);
        if let Some(delay) = last.map(backoff).filter(|delay| !delay.is_zero()) {
            let since = Duration::from_nanos(u64::try_from(self.nanos() - last.map_or(0, |last| last.finished_ns)).unwrap_or(0));
            if since < delay {
                let text = format!(
                    "back-off {} restarting failed container={} pod={}",
                    base::duration::format(delay),
                    container.name,
                    described(self.pod)
                );
                self.reasons.insert(container.name, ("CrashLoopBackOff".into(), text));
                self.wait(Some(delay - since));
                return false;
            }
        }
        if let Some(blocker) = self.blockers.containers.get(&container.name) {
            if self.reasons.insert(container.name, blocker.clone()).is_none() {
                self.events.push(Event::warning("Failed", &format!("Error: {}", blocker.1), Some(field)));
            }
            self.retry_later();
            return false;
        }
        let restart_count = last.map_or(0, |last| last.restart_count + 1);
        let image = container.image.clone().unwrap_or_default();
        let name = &container.name;
        let steps = [
            ("Pulled", format!("Container image {image:?} already present on machine")),
            ("Created", format!("Created container: {name}")),
            (STARTED, format!("Started container {name}")),
        ];
        self.events.extend(steps.map(|(reason, message)| Event { type_: EventType::Normal, reason, message, field: Some(field.clone()) }));
        let id = format!("{}-{name}-{restart_count}", uid(self.pod));
        let mut record = ContainerRecord { restart_count, started_ns: self.nanos(), created_ns: self.nanos(), ..record(&container, id) };
        rounds::mark(&mut record.annotations, rounds::current(self.pod, &self.runtime));
        self.runtime.containers.insert(0, record);
        true
    }

    fn nanos(&self) -> i64 {
        i64::try_from(self.now.as_nanosecond()).unwrap_or(i64::MAX)
    }

    /// Everything ends at once, as a good program does when it is told to.
    fn stop(&mut self) {
        let now = self.nanos();
        self.runtime.containers.iter_mut().filter(|record| record.is_running()).for_each(|record| end(record, now, 0));
        self.runtime.sandboxes.iter_mut().for_each(|sandbox| sandbox.ready = false);
        self.again = None;
    }

    fn end_those_that_are_due(&mut self) {
        let now = self.nanos();
        for slot in slots(self.pod) {
            let Some(container) = container_in(self.pod, slot) else { continue };
            let Some((life, code)) = life(self.pod, &container, slot, &self.behavior) else { continue };
            let running =
                self.runtime.containers.iter_mut().find(|record| record.name == container.name).filter(|record| record.is_running());
            let Some(record) = running else { continue };
            let due = record.started_ns.saturating_add(i64::try_from(life.as_nanos()).unwrap_or(i64::MAX));
            if due <= now {
                end(record, due, code);
            } else {
                self.wait(Some(Duration::from_nanos((due - now) as u64)));
            }
        }
    }

    /// Probes succeed once their first delay is over. Also says when the next one will.
    fn probes(&self) -> (Results, Option<Duration>) {
        let (mut results, mut next) = (Results::default(), None);
        let ready_after = self.behavior.ready_after.unwrap_or_default().as_secs_f64().ceil() as i64;
        let mut due = |record: &ContainerRecord, seconds: i64| {
            let left = record.started_ns.saturating_add(seconds.saturating_mul(1_000_000_000)) - self.nanos();
            let left = u64::try_from(left).ok().filter(|left| *left > 0).map(Duration::from_nanos);
            next = [next, left].into_iter().flatten().min();
            left.is_none()
        };
        for container in slots(self.pod).filter_map(|slot| container_in(self.pod, slot)) {
            let Some(record) = self.runtime.container(&container.name).filter(|record| record.is_running()) else { continue };
            let delay =
                |probe: &Option<api::core::v1::Probe>| probe.as_ref().map(|probe| i64::from(probe.initial_delay_seconds.unwrap_or(0)));
            let startup = delay(&container.startup_probe).unwrap_or(0);
            let started = due(record, startup);
            results.startup.insert(record.id.clone(), started);
            if let Some(readiness) = delay(&container.readiness_probe) {
                results.readiness.insert(record.id.clone(), started && due(record, startup.max(readiness).max(ready_after)));
            }
        }
        // A start-up probe that has not succeeded yet has not failed either.
        results.startup.retain(|_, started| *started);
        (results, next)
    }
}

/// How long a container runs and how it ends; `None`: for ever.
fn life(pod: &Pod, container: &Container, slot: Slot, behavior: &Behavior) -> Option<(Duration, i32)> {
    match slot {
        Slot::Init(_) => (!is_sidecar(container)).then_some((Duration::ZERO, 0)),
        Slot::Ephemeral(_) => None,
        Slot::Regular(_) => {
            let task = spec(pod).restart_policy.as_deref().is_some_and(|policy| policy != "Always");
            let code = behavior.exit_code.unwrap_or(0);
            behavior.runs_for.or((task || code != 0).then_some(TASK)).map(|life| (life, code))
        }
    }
}

fn end(record: &mut ContainerRecord, at_ns: i64, code: i32) {
    record.state = State::Exited;
    record.finished_ns = at_ns;
    record.exit_code = code;
    record.reason = if code == 0 { "Completed" } else { "Error" }.into();
}

/// As the kubelet's, counted from the number of restarts: the first one comes at once.
fn backoff(last: &ContainerRecord) -> Duration {
    match u32::try_from(last.restart_count).unwrap_or(0) {
        0 => Duration::ZERO,
        count => INITIAL_BACKOFF.saturating_mul(1 << (count - 1).min(10)).min(MAX_BACKOFF),
    }
}

fn record(container: &Container, id: String) -> ContainerRecord {
    let image = container.image.clone().unwrap_or_default();
    ContainerRecord {
        id,
        name: container.name.clone(),
        sandbox: String::new(),
        state: State::Running,
        image_ref: image.clone(),
        image,
        hash: container_hash(container),
        restart_count: 0,
        created_ns: 0,
        started_ns: 0,
        finished_ns: 0,
        exit_code: 0,
        reason: String::new(),
        message: String::new(),
        log_path: String::new(),
        annotations: HashMap::new(),
        mounts: Vec::new(),
        user: None,
        resources: None,
    }
}

/// What a runtime would hold of the pod, by its status.
fn remembered(pod: &Pod) -> RuntimePod {
    let status = api_status(pod);
    let host_network = spec(pod).host_network.unwrap_or(false);
    let ips: Vec<String> = status.pod_ips.iter().flatten().map(|ip| ip.ip.clone()).collect();
    let sandbox = SandboxRecord { id: uid(pod).into(), ready: true, created_ns: 0, attempt: 0, ips, host_network };
    let all = [&status.init_container_statuses, &status.container_statuses, &status.ephemeral_container_statuses];
    let statuses = || all.into_iter().flat_map(|list| list.iter().flatten());
    let containers = slots(pod).filter_map(|slot| container_in(pod, slot)).flat_map(|container| {
        let status = statuses().find(|status| status.name == container.name);
        status.map(|status| records(&container, status)).unwrap_or_default()
    });
    RuntimePod { containers: containers.collect(), sandboxes: status.pod_ip.is_some().then_some(sandbox).into_iter().collect() }
}

/// The newest first.
fn records(container: &Container, status: &ContainerStatus) -> Vec<ContainerRecord> {
    let states = [(&status.state, status.restart_count), (&status.last_state, status.restart_count - 1)];
    let known = states.into_iter().filter_map(|(state, count)| Some((state.as_ref()?, count)));
    let mut records: Vec<ContainerRecord> = known.filter_map(|(state, count)| of_state(container, status, state, count)).collect();
    // One that waits to be started again shows its last run as the last state.
    if status.state.as_ref().is_some_and(|state| state.waiting.is_some()) {
        records.iter_mut().for_each(|record| record.restart_count = status.restart_count);
    }
    records
}

fn of_state(container: &Container, status: &ContainerStatus, state: &ContainerState, restart_count: i32) -> Option<ContainerRecord> {
    let nanos = |time: &Option<api::meta::v1::Time>| time.as_ref().and_then(|time| i64::try_from(time.0.as_nanosecond()).ok()).unwrap_or(0);
    let id = |id: &Option<String>| id.as_deref().and_then(|id| id.split_once("://")).map_or(String::new(), |(_, id)| id.to_owned());
    let mut record = record(container, id(&status.container_id));
    // A real runtime reports the normalized image name, which is no reason to restart a container of an adopted node.
    let is_adopted = status.container_id.as_ref().is_some_and(|id| !id.starts_with(RUNTIME));
    if !is_adopted && Some(&status.image) != container.image.as_ref() {
        // It was made from another definition.
        record.hash = 0;
        record.image.clone_from(&status.image);
        record.image_ref.clone_from(&status.image_id);
    }
    record.restart_count = restart_count.max(0);
    if let Some(running) = &state.running {
        record.started_ns = nanos(&running.started_at);
        return Some(record);
    }
    let ended = state.terminated.as_ref()?;
    record.id = id(&ended.container_id);
    record.started_ns = nanos(&ended.started_at);
    end(&mut record, nanos(&ended.finished_at), ended.exit_code);
    Some(record)
}

#[cfg(test)]
mod tests;

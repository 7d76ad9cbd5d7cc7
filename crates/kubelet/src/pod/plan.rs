//! What to do next for a pod that should run: a pure function of the wanted pod, what the runtime holds, and the probes' verdicts
//! (behaviour of computePodActions, pkg/kubelet/kuberuntime/kuberuntime_manager.go; KEP-753 for sidecars).

use api::core::v1::{Container, Pod, Probe};

use super::resize::{Change, Sizes, change};
use super::{Slot, ephemeral_containers, init_containers, is_sidecar, regular_containers, restart, rounds, spec};
use crate::probes::Results;
use crate::runtime::labels::is_made_from;
use crate::runtime::{ContainerRecord, RuntimePod, State};

/// Why a container is stopped, which decides its grace period.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KillReason {
    Changed,
    Resized,
    LivenessProbe,
    StartupProbe,
    Unknown,
    PodDone,
    NewRound,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Kill {
    pub id: String,
    pub name: String,
    pub message: String,
    pub reason: KillReason,
    /// A probe's own grace period, in seconds.
    pub grace_seconds: Option<i64>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// Stop everything of the pod, the sandbox included, first.
    pub kill_pod: bool,
    /// Make a sandbox with this attempt number.
    pub create_sandbox: Option<u32>,
    /// The sandbox to use when none is made.
    pub sandbox_id: Option<String>,
    pub kill: Vec<Kill>,
    /// In the order in which they are started.
    pub start: Vec<Slot>,
    /// Running containers that get another size and need no restart for it.
    pub resize: Vec<Slot>,
}

/// What the plan depends on besides the pod and the runtime.
#[derive(Clone, Copy)]
pub struct Known<'a> {
    pub probes: &'a Results,
    /// What the running containers were told to use.
    pub given: &'a Sizes,
}

/// Decides on one pod that is not terminating.
pub fn plan(pod: &Pod, runtime: &RuntimePod, known: Known<'_>) -> Plan {
    let round = rounds::current(pod, runtime);
    if round == 0 {
        return plan_round(pod, runtime, known);
    }
    let earlier = runtime.containers.iter().filter(|record| rounds::of(record) < round && record.is_running());
    let kill = earlier.map(|record| Kill {
        id: record.id.clone(),
        name: record.name.clone(),
        message: format!("Container {} is stopped as all containers are restarted", record.name),
        reason: KillReason::NewRound,
        grace_seconds: Some(0),
    });
    let kill: Vec<Kill> = kill.collect();
    if !kill.is_empty() {
        return Plan { kill, ..Plan::default() };
    }
    // Ephemeral containers run once.
    let ephemeral = ephemeral_containers(pod);
    let mut own = runtime.clone();
    own.containers.retain(|record| rounds::of(record) == round || ephemeral.iter().any(|container| container.name == record.name));
    plan_round(pod, &own, known)
}

fn plan_round(pod: &Pod, runtime: &RuntimePod, known: Known<'_>) -> Plan {
    let mut plan = Plan::default();
    match sandbox_verdict(pod, runtime) {
        Ok(id) => plan.sandbox_id = Some(id),
        Err(attempt) => return plan_new_sandbox(pod, runtime, attempt),
    }
    for (index, container) in ephemeral_containers(pod).iter().enumerate() {
        if runtime.container(&container.name).is_none() {
            plan.start.push(Slot::Ephemeral(index));
        }
    }
    if plan_init(pod, runtime, known, &mut plan) {
        plan_regular(pod, runtime, known, &mut plan);
    }
    plan
}

/// The usable sandbox, or the attempt number of the one to make.
fn sandbox_verdict(pod: &Pod, runtime: &RuntimePod) -> Result<String, u32> {
    let Some(newest) = runtime.sandboxes.first() else { return Err(0) };
    let next = newest.attempt + 1;
    let ready = runtime.sandboxes.iter().filter(|sandbox| sandbox.ready).count();
    let host_network = spec(pod).host_network.unwrap_or(false);
    if ready != 1 || !newest.ready || newest.host_network != host_network {
        return Err(next);
    }
    if !host_network && newest.ips.is_empty() {
        return Err(next);
    }
    Ok(newest.id.clone())
}

fn plan_new_sandbox(pod: &Pod, runtime: &RuntimePod, attempt: u32) -> Plan {
    let mut plan = Plan { kill_pod: true, create_sandbox: Some(attempt), ..Plan::default() };
    let runs_once = |one: &Container| restart::policy(pod, one) == "Never" && one.restart_policy_rules.is_none();
    let never = spec(pod).restart_policy.as_deref() == Some("Never") && regular_containers(pod).iter().all(runs_once);
    let ran = !runtime.containers.is_empty();
    if never && attempt != 0 && ran {
        // What ran may not run again, so a sandbox would stay empty.
        plan.create_sandbox = None;
        return plan;
    }
    let regular: Vec<Slot> = regular_containers(pod)
        .iter()
        .enumerate()
        .filter(|(_, container)| {
            let record = runtime.container(&container.name);
            !record.is_some_and(|r| r.state == State::Exited && !restart::restarts_after(pod, container, r.exit_code))
        })
        .map(|(index, _)| Slot::Regular(index))
        .collect();
    if regular.is_empty() && ran {
        plan.create_sandbox = None;
        return plan;
    }
    if init_containers(pod).is_empty() {
        plan.start = regular;
    } else {
        plan.start.push(Slot::Init(0));
    }
    plan
}

/// Plans init containers and sidecars; true when the regular ones may run.
fn plan_init(pod: &Pod, runtime: &RuntimePod, known: Known<'_>, plan: &mut Plan) -> bool {
    // What was prepared in an earlier sandbox, as before a reboot, has gone with it.
    let sandbox = plan.sandbox_id.clone().unwrap_or_default();
    let here = |container: &Container| {
        runtime.container(&container.name).filter(|record| record.sandbox.is_empty() || record.sandbox == sandbox || record.is_running())
    };
    let initialized = regular_containers(pod).iter().any(|container| here(container).is_some());
    for (index, container) in init_containers(pod).iter().enumerate() {
        let record = here(container);
        let go_on = if is_sidecar(container) {
            plan_sidecar(pod, index, container, record, known, plan)
        } else {
            initialized || plan_init_container(pod, index, container, record, known, plan)
        };
        if !go_on && !initialized {
            return false;
        }
    }
    true
}

/// True when the next init container may start.
fn plan_init_container(
    pod: &Pod,
    index: usize,
    container: &Container,
    record: Option<&ContainerRecord>,
    known: Known<'_>,
    plan: &mut Plan,
) -> bool {
    match record {
        Some(record) if record.state == State::Exited && record.exit_code == 0 => true,
        Some(record) if record.state == State::Running => {
            if !is_made_from(record.hash, container) {
                plan.kill.push(Kill {
                    id: record.id.clone(),
                    name: record.name.clone(),
                    message: format!("Init container {} definition changed, will be restarted", container.name),
                    reason: KillReason::Changed,
                    grace_seconds: None,
                });
                plan.start.push(Slot::Init(index));
            } else if change(pod, container, known.given) != Change::None {
                plan.resize.push(Slot::Init(index));
            }
            false
        }
        Some(record) if record.state == State::Exited && !restart::restarts_after(pod, container, record.exit_code) => {
            plan.kill_pod = true;
            false
        }
        other => {
            if let Some(record) = other.filter(|record| record.state == State::Unknown) {
                plan.kill.push(unknown_state(record, "Init container"));
            }
            plan.start.push(Slot::Init(index));
            false
        }
    }
}

fn unknown_state(record: &ContainerRecord, what: &str) -> Kill {
    Kill {
        id: record.id.clone(),
        name: record.name.clone(),
        message: format!("{what} is in \"unknown\" state, try killing it before restart"),
        reason: KillReason::Unknown,
        grace_seconds: None,
    }
}

/// True when the sidecar has started, so that the next container may.
fn plan_sidecar(
    pod: &Pod,
    index: usize,
    container: &Container,
    record: Option<&ContainerRecord>,
    known: Known<'_>,
    plan: &mut Plan,
) -> bool {
    if let Some(record) = record.filter(|record| record.state == State::Running) {
        if let Some(kill) = running_verdict(pod, container, record, known, "Init container") {
            plan.kill.push(kill);
            plan.start.push(Slot::Init(index));
            return false;
        }
        if change(pod, container, known.given) == Change::InPlace {
            plan.resize.push(Slot::Init(index));
        }
        return known.probes.started(container, record);
    }
    if let Some(record) = record.filter(|record| record.state == State::Unknown) {
        plan.kill.push(unknown_state(record, "Init container"));
    }
    if restart::should_start(pod, container, record) {
        plan.start.push(Slot::Init(index));
    }
    false
}

/// What is wrong with a running container, if anything; the message says that it will be restarted.
fn running_verdict(pod: &Pod, container: &Container, record: &ContainerRecord, known: Known<'_>, what: &str) -> Option<Kill> {
    let (name, probes) = (&container.name, known.probes);
    let grace = |probe: &Option<Probe>| probe.as_ref().and_then(|probe| probe.termination_grace_period_seconds);
    let (message, reason, grace_seconds) = if !is_made_from(record.hash, container) {
        (format!("{what} {name} definition changed"), KillReason::Changed, None)
    } else if probes.liveness.get(&record.id) == Some(&false) {
        (format!("{what} {name} failed liveness probe"), KillReason::LivenessProbe, grace(&container.liveness_probe))
    } else if probes.startup.get(&record.id) == Some(&false) {
        (format!("{what} {name} failed startup probe"), KillReason::StartupProbe, grace(&container.startup_probe))
    } else if change(pod, container, known.given) == Change::Restart {
        (format!("Container {name} resize requires restart"), KillReason::Resized, None)
    } else {
        return None;
    };
    Some(Kill { id: record.id.clone(), name: record.name.clone(), message, reason, grace_seconds })
}

fn plan_regular(pod: &Pod, runtime: &RuntimePod, known: Known<'_>, plan: &mut Plan) {
    let mut kept = 0;
    let mut starting = 0;
    for (index, container) in regular_containers(pod).iter().enumerate() {
        let record = runtime.container(&container.name);
        let Some(running) = record.filter(|record| record.state == State::Running) else {
            if let Some(record) = record.filter(|record| record.state == State::Unknown) {
                plan.kill.push(unknown_state(record, "Container"));
            }
            if restart::should_start(pod, container, record) {
                plan.start.push(Slot::Regular(index));
                starting += 1;
            }
            continue;
        };
        let Some(mut kill) = running_verdict(pod, container, running, known, "Container") else {
            if change(pod, container, known.given) == Change::InPlace {
                plan.resize.push(Slot::Regular(index));
            }
            kept += 1;
            continue;
        };
        // A changed definition or size restarts whatever the policy says; a failed probe only where the policy restarts.
        if matches!(kill.reason, KillReason::Changed | KillReason::Resized) || restart::policy(pod, container) != "Never" {
            if kill.reason != KillReason::Resized {
                kill.message.push_str(", will be restarted");
            }
            plan.start.push(Slot::Regular(index));
            starting += 1;
        }
        plan.kill.push(kill);
    }
    if kept == 0 && starting == 0 && plan.kill.iter().all(|kill| kill.reason == KillReason::Unknown) {
        // Nothing of the pod will run again: sidecars and the sandbox go too.
        plan.kill_pod = true;
        plan.start.clear();
        plan.kill.clear();
    }
}

#[cfg(test)]
mod tests;

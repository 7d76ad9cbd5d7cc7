//! Carries a plan out: volumes, sandbox, stops and starts, in upstream's order (SyncPod).

use std::sync::Arc;
use std::time::Duration;

use api::core::v1::Pod;
use client::EventType;
use futures::future::join_all;

use super::super::images::Failure;
use super::super::plan::{Known, Plan, plan};
use super::super::start::{self, RunningSandbox};
use super::super::status::Verdict;
use super::super::{Slot, container_at, described, kill, regular_containers, rounds, spec, uid};
use super::{Next, RETRY, SHORT_RETRY, Worker, container_type, ended_ms};
use crate::runtime::{RuntimePod, State};
use crate::{claims, devices, topology, volumes};

impl Worker {
    /// One round: what the plan says, then when to look again.
    pub(super) async fn act(&mut self, pod: &Arc<Pod>, runtime: &Arc<RuntimePod>) -> Next {
        let given = self.shared.desired().resize.given;
        let plan = plan(pod, runtime, Known { probes: &self.shared.probe_results(), given: &given });
        if let Err(next) = self.prepare(pod, runtime).await {
            return next;
        }
        // A sandbox that has died keeps its address until it is stopped.
        let replaces_sandbox = plan.create_sandbox.is_some_and(|attempt| attempt > 0);
        if replaces_sandbox {
            self.context.event(pod, None, EventType::Normal, "SandboxChanged", "Pod sandbox changed, it will be killed and re-created.");
        }
        if plan.kill_pod && (replaces_sandbox || runtime.has_running() || runtime.ready_sandbox().is_some()) {
            if let Err(cause) = kill::pod(&self.context, pod, runtime, kill::pod_grace(pod)).await {
                self.context.event(pod, None, EventType::Warning, "FailedKillPod", format!("error killing pod: {cause}"));
                return Next::Wait(SHORT_RETRY);
            }
            if plan.create_sandbox.is_none() {
                return Next::Again;
            }
        }
        self.kill_some(pod, runtime, &plan).await;
        if let Err(next) = self.resize(pod, runtime, &plan).await {
            return next;
        }
        if plan.start.is_empty() && plan.create_sandbox.is_none() {
            return if plan.kill.is_empty() { Next::Wait(self.resync_after()) } else { Next::Again };
        }
        let next = self.start_some(pod, runtime, &plan).await;
        if plan.create_sandbox.is_some() && spec(pod).host_users == Some(false) {
            self.context.cri.meters.user_namespace_started(matches!(next, Next::Wait(_)));
        }
        next
    }

    /// A minute, spread a little so that a node's pods do not look all at once.
    fn resync_after(&self) -> Duration {
        self.context.settings.config.sync_frequency.mul_f64(1.0 + 0.5 * rand::random::<f64>())
    }

    /// Folders, cgroup and volumes of the pod; also brings changed config maps and renewed tokens to its volumes.
    async fn prepare(&mut self, pod: &Arc<Pod>, runtime: &RuntimePod) -> Result<(), Next> {
        // Work on the blocking pool outlives a cancellation, and would recreate what the cleanup has removed.
        let shield = self.context.shields.raise(uid(pod)).await;
        if let Err(cause) = start::make_pod_dirs(&self.context, pod).await {
            tracing::warn!(pod = described(pod), cause, "cannot create the pod's directories");
            self.context.event(pod, None, EventType::Warning, "Failed", format!("error: {cause}"));
            return Err(Next::Wait(RETRY));
        }
        self.remember_size(pod).await;
        if let Err(cause) = self.context.cgroups.ensure_pod(pod).await {
            tracing::warn!(pod = described(pod), %cause, "cannot create the pod's cgroup");
            let note = format!("unable to ensure pod container exists: {cause}");
            self.context.event(pod, None, EventType::Warning, "FailedCreatePodContainer", note);
            return Err(Next::Wait(RETRY));
        }
        drop(shield);
        self.prepare_devices(pod, runtime).await?;
        let errors;
        (self.mounted, errors) = volumes::set_up(&self.context, pod, &self.mounted).await;
        for error in &errors {
            tracing::warn!(pod = described(pod), volume = error.volume, cause = error.cause, "a volume cannot be set up");
            let note = format!("MountVolume.SetUp failed for volume {:?} : {}", error.volume, error.cause);
            self.context.event(pod, None, EventType::Warning, "FailedMount", note);
        }
        if let Some(error) = errors.iter().find(|error| error.cause == crate::csi::ATTACH_LIMIT && runtime.sandboxes.is_empty()) {
            // Failing lets the pod's controller create a replacement on another node.
            let message = format!("Pod was rejected: volume {:?}: {}", error.volume, error.cause);
            self.shared.stop_with(Verdict::new("VolumeAttachmentLimitExceeded", message), None);
        }
        // With what it had before, as when a Secret was deleted or the API is away, a pod goes on and its containers are restarted.
        if errors.iter().all(|error| self.mounted.get(&error.volume).is_some()) { Ok(()) } else { Err(Next::Wait(SHORT_RETRY)) }
    }

    async fn prepare_devices(&self, pod: &Pod, runtime: &RuntimePod) -> Result<(), Next> {
        let has_sandbox = runtime.ready_sandbox().is_some();
        if let Err(cause) = claims::prepare(&self.context, pod, has_sandbox).await {
            tracing::warn!(pod = described(pod), cause, "cannot prepare the devices of the pod's claims");
            let note = format!("Failed to prepare dynamic resources: {cause}");
            self.context.event(pod, None, EventType::Warning, "FailedPrepareDynamicResources", note);
            return Err(Next::Wait(SHORT_RETRY));
        }
        if let Err(blocked) = self.context.devices.check_checkpoints(pod, runtime.has_running()) {
            self.context.event(pod, None, EventType::Warning, "DamagedCheckpoint", blocked.to_string());
            // A running pod still needs its tokens renewed.
            return if matches!(blocked, devices::Blocked::Own(_)) { Ok(()) } else { Err(Next::Wait(SHORT_RETRY)) };
        }
        if let Err(refusal) = topology::admit(&self.context, pod, has_sandbox).await {
            let message = format!("Pod was rejected: {refusal}");
            self.context.event(pod, None, EventType::Warning, refusal.reason(), message.clone());
            self.shared.stop_with(Verdict::new(refusal.reason(), message), None);
            return Err(Next::Again);
        }
        if !has_sandbox && let Some(resource) = devices::unavailable(&self.context, pod) {
            return Err(
                self.sandbox_failed(pod, &format!("waiting for the device plugin of {resource} to report the pod's devices as healthy"))
            );
        }
        Ok(())
    }

    async fn kill_some(&mut self, pod: &Pod, runtime: &RuntimePod, plan: &Plan) {
        let ip = kill::hook_address(runtime);
        let kills = plan.kill.iter().filter_map(|kill| {
            let record = runtime.containers.iter().find(|record| record.id == kill.id)?;
            Some((kill, record))
        });
        let stops = kills.map(|(kill, record)| {
            let grace = kill.grace_seconds.unwrap_or_else(|| kill::pod_grace(pod));
            kill::container(&self.context, pod, ip, record, &kill.message, grace)
        });
        for cause in join_all(stops).await.into_iter().filter_map(Result::err) {
            tracing::warn!(pod = described(pod), cause, "cannot stop a container");
        }
    }

    async fn start_some(&mut self, pod: &Arc<Pod>, runtime: &Arc<RuntimePod>, plan: &Plan) -> Next {
        let attempt = plan.create_sandbox.or_else(|| runtime.sandboxes.first().map(|sandbox| sandbox.attempt)).unwrap_or(0);
        let sandbox_config = match start::sandbox(&self.context, pod, attempt).await {
            Ok(config) => config,
            Err(cause) => {
                // What the pod asks for cannot be had here, so its status says so too.
                for container in regular_containers(pod) {
                    self.reasons.insert(container.name.clone(), ("ContainerCreating".into(), cause.clone()));
                }
                self.publish(pod, runtime);
                return self.sandbox_failed(pod, &cause);
            }
        };
        let (sandbox_id, pod_ips) = match (&plan.create_sandbox, &plan.sandbox_id) {
            (None, Some(id)) => {
                let ips = runtime.sandboxes.iter().find(|sandbox| sandbox.id == *id).map(|sandbox| sandbox.ips.clone());
                (id.clone(), ips.unwrap_or_default())
            }
            _ => match self.make_sandbox(pod, &sandbox_config).await {
                Ok(made) => made,
                Err(cause) => return self.sandbox_failed(pod, &cause),
            },
        };
        // What stopped just now must be seen, or its restart would take its old state for a fresh failure.
        let runtime = if plan.kill.is_empty() {
            runtime.clone()
        } else {
            match self.inspect(pod).await {
                // Its end has all of them begin again, which is another plan.
                Ok(now) if rounds::current(pod, &now) != rounds::current(pod, runtime) => return Next::Again,
                Ok(now) => now,
                Err(next) => return next,
            }
        };
        let mut wait: Option<Duration> = None;
        let mut started = false;
        for slot in &plan.start {
            let mounted = self.mounted.clone();
            let place = RunningSandbox {
                sandbox_id: &sandbox_id,
                sandbox_config: &sandbox_config,
                pod_ips: &pod_ips,
                mounted: &mounted,
                runtime: &runtime,
            };
            match self.start_one(pod, *slot, &place).await {
                Ok(()) => started = true,
                Err(delay) => wait = Some(wait.map_or(delay, |wait| wait.min(delay))),
            }
        }
        if started || wait.is_none() {
            return Next::Again;
        }
        self.publish(pod, &runtime);
        Next::Wait(wait.unwrap_or(RETRY))
    }

    fn sandbox_failed(&self, pod: &Pod, cause: &str) -> Next {
        tracing::warn!(pod = described(pod), cause, "cannot create the pod's sandbox");
        self.context.event(pod, None, EventType::Warning, "FailedCreatePodSandBox", format!("Failed to create pod sandbox: {cause}"));
        Next::Wait(SHORT_RETRY)
    }

    /// The sandbox's id and addresses.
    async fn make_sandbox(&self, pod: &Pod, config: &container_api::cri::PodSandboxConfig) -> Result<(String, Vec<String>), String> {
        let handler = start::runtime_handler(&self.context, pod).await?;
        let _shield = self.context.shields.raise(uid(pod)).await;
        let started = self.context.cri.run_sandbox(config.clone(), handler).await;
        self.context.cri.meters.sandbox_started(started.is_err());
        let id = started.map_err(|error| error.to_string())?;
        let sandbox = self.context.cri.sandbox(&id).await.map_err(|error| error.to_string())?;
        let ips = sandbox.ok_or_else(|| format!("sandbox {id} vanished after its start"))?.ips;
        Ok((id, ips))
    }

    /// Starts a container unless it must still wait; the error is when to try again.
    async fn start_one(&mut self, pod: &Arc<Pod>, slot: Slot, place: &RunningSandbox<'_>) -> Result<(), Duration> {
        let Some((container, field)) = container_at(pod, slot) else { return Ok(()) };
        let last = place.runtime.containers.iter().find(|record| record.name == container.name && record.state == State::Exited);
        let key = format!("{}_{}_{}", uid(pod), container.name, container.image.as_deref().unwrap_or_default());
        if let Some(last) = last
            && let Some((delay, left)) = self.backoff.wait(&key, ended_ms(last), base::clock::unix_ms())
        {
            let note = format!("Back-off restarting failed container {} in pod {}", container.name, described(pod));
            self.context.event(pod, Some(&field), EventType::Warning, "BackOff", note);
            let message =
                format!("back-off {} restarting failed container={} pod={}", base::duration::format(delay), container.name, described(pod));
            self.reasons.insert(container.name, ("CrashLoopBackOff".into(), message));
            return Err(left + Duration::from_millis(10));
        }
        let started = start::container(&self.context, pod, slot, place).await;
        self.context
            .cri
            .meters
            .container_started(container_type(pod, &container.name), started.as_ref().err().map(|failure| failure.reason));
        match started {
            Ok(()) => {
                self.reasons.remove(&container.name);
                self.shared.resized(|resize| {
                    if let Some(given) = resize.given.containers.get_mut(&container.name) {
                        *given = container.resources.clone().unwrap_or_default();
                    }
                });
                Ok(())
            }
            Err(Failure { reason, message }) => {
                tracing::warn!(pod = described(pod), container = container.name, reason, message, "the container does not start");
                self.reasons.insert(container.name, (reason.to_owned(), message));
                Err(match reason {
                    "ErrImagePull" | "PostStartHookError" => SHORT_RETRY,
                    _ => RETRY,
                })
            }
        }
    }
}

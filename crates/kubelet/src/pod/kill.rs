//! Stopping containers: all hooks at once, then the signal and the grace period; sidecars get theirs after the main containers, in reverse order.

use std::time::Duration;

use api::core::v1::{ContainerPort, LifecycleHandler, Pod};
use client::EventType;
use futures::future::{join, join_all};
use tokio::sync::watch;
use tokio::time::Instant;

use super::{hooks, spec};
use crate::context::Context;
use crate::runtime::{ContainerRecord, Cri, CriError, RuntimePod, State, labels};
use crate::stop::order::StopOrder;

/// A container gets at least so long after its preStop hook took the whole grace period (kuberuntime_container.go).
pub const MINIMUM_GRACE: i64 = 2;

/// The pod's grace period in seconds: what its deletion said, else its spec.
pub fn pod_grace(pod: &Pod) -> i64 {
    if pod.metadata.deletion_timestamp.is_some()
        && let Some(seconds) = pod.metadata.deletion_grace_period_seconds
    {
        return seconds;
    }
    spec(pod).termination_grace_period_seconds.unwrap_or(30)
}

/// The grace period that the containers of a pod without a spec were started with.
pub fn recorded_grace(runtime: &RuntimePod) -> i64 {
    let recorded = |record: &ContainerRecord| record.annotations.get(labels::GRACE_PERIOD)?.parse().ok();
    runtime.containers.iter().filter_map(recorded).max().unwrap_or(30)
}

/// The default host of HTTP hooks.
pub fn hook_address(runtime: &RuntimePod) -> &str {
    runtime.sandboxes.first().and_then(|sandbox| sandbox.ips.first()).map_or("", String::as_str)
}

/// Stops one container. `message` empty: upstream's plain text.
pub async fn container(context: &Context, pod: &Pod, ip: &str, record: &ContainerRecord, message: &str, grace: i64) -> Result<(), String> {
    let started = base::clock::monotonic();
    report_killing(context, pod, record, message);
    let hook_failed = |record: &ContainerRecord, cause: &str| report_hook_failure(context, pod, record, cause);
    let termination = Termination { cri: &context.cri, release: context.release(), ip, grace, hook_failed: &hook_failed };
    termination.pre_stop(record).await;
    termination.signal(record, started).await.map_err(|error| error.to_string())
}

fn report_killing(context: &Context, pod: &Pod, record: &ContainerRecord, message: &str) {
    let field = super::find_container(pod, &record.name).map(|(_, _, field)| field);
    let note = if message.is_empty() { format!("Stopping container {}", record.name) } else { message.to_owned() };
    context.event(pod, field.as_deref(), EventType::Normal, "Killing", note);
}

fn report_hook_failure(context: &Context, pod: &Pod, record: &ContainerRecord, cause: &str) {
    let field = super::find_container(pod, &record.name).map(|(_, _, field)| field);
    tracing::warn!(pod = super::described(pod), container = record.name, cause, "the preStop hook failed");
    context.event(pod, field.as_deref(), EventType::Warning, "FailedPreStopHook", "PreStopHook failed");
}

/// The termination sequence of a pod's containers. It needs only the container runtime, so it also works without a kubelet.
pub struct Termination<'a> {
    pub cri: &'a Cri,
    /// For the user agent of HTTP hooks.
    pub release: api::release::Release,
    pub ip: &'a str,
    pub grace: i64,
    /// Receives the container and the cause. The termination continues.
    pub hook_failed: &'a (dyn Fn(&ContainerRecord, &str) + Sync),
}

impl Termination<'_> {
    /// Stops all containers that can be stopped, and returns the first error. `sidecars` is in start order.
    pub async fn containers(&self, runtime: &RuntimePod, sidecars: &[String]) -> Result<(), CriError> {
        let started = base::clock::monotonic();
        let place = |record: &ContainerRecord| sidecars.iter().position(|name| *name == record.name);
        let mut living: Vec<&ContainerRecord> = runtime.containers.iter().filter(|record| record.state != State::Exited).collect();
        // Main containers have no place, which comes first.
        living.sort_by_key(|record| place(record).map(std::cmp::Reverse));
        let ended = watch::Sender::new(0);
        let mut stops = Vec::new();
        for (index, record) in living.into_iter().enumerate() {
            let ahead = if place(record).is_some() { index } else { 0 };
            stops.push(in_turn(&ended, ahead, self.grace, self.pre_stop(record), self.signal(record, started)));
        }
        join_all(stops).await.into_iter().collect()
    }

    /// Runs the hook that the container was started with.
    async fn pre_stop(&self, record: &ContainerRecord) {
        let Some(text) = record.annotations.get(labels::PRE_STOP).filter(|_| self.grace > 0) else { return };
        let Ok(handler) = serde_json::from_str::<LifecycleHandler>(text) else {
            return (self.hook_failed)(record, "the container's preStop annotation is not a lifecycle handler");
        };
        let ports: Vec<ContainerPort> =
            record.annotations.get(labels::PORTS).and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default();
        let limit = Duration::from_secs(self.grace.unsigned_abs());
        match tokio::time::timeout(limit, hooks::run(self.cri, self.release, &handler, &record.id, self.ip, &ports)).await {
            Ok(Ok(())) => {}
            Ok(Err(cause)) => (self.hook_failed)(record, &cause),
            Err(_) => tracing::warn!(container = record.name, id = record.id, "the preStop hook outlived the grace period"),
        }
    }

    async fn signal(&self, record: &ContainerRecord, started: Instant) -> Result<(), CriError> {
        let used = i64::try_from(started.elapsed().as_secs()).unwrap_or(self.grace);
        // The hook and the signal share the grace period.
        let left = if self.grace > 0 { (self.grace - used).max(MINIMUM_GRACE.min(self.grace)) } else { 0 };
        self.cri.stop_container(&record.id, left).await
    }
}

/// Runs the hook at once, and the signal when `ahead` containers have `ended` too or the grace period is over.
async fn in_turn<T>(
    ended: &watch::Sender<usize>,
    ahead: usize,
    grace: i64,
    hook: impl Future<Output = ()>,
    signal: impl Future<Output = T>,
) -> T {
    let (mut count, limit) = (ended.subscribe(), Duration::from_secs(u64::try_from(grace).unwrap_or(0)));
    let turn = async { tokio::time::timeout(limit, count.wait_for(|count| *count >= ahead)).await.is_ok() };
    join(hook, turn).await;
    let result = signal.await;
    ended.send_modify(|count| *count += 1);
    result
}

/// Stops every container of the pod, then its sandboxes. The error is the first failure; what could be stopped is.
pub async fn pod(context: &Context, pod: &Pod, runtime: &RuntimePod, grace: i64) -> Result<(), String> {
    for record in runtime.containers.iter().filter(|record| record.state != State::Exited) {
        report_killing(context, pod, record, "");
    }
    let hook_failed = |record: &ContainerRecord, cause: &str| report_hook_failure(context, pod, record, cause);
    let termination =
        Termination { cri: &context.cri, release: context.release(), ip: hook_address(runtime), grace, hook_failed: &hook_failed };
    // A force-deleted pod that a new kubelet finds has no spec.
    let order = if pod.spec.is_some() { StopOrder::of(pod) } else { StopOrder::load(&context.settings.root_dir, super::uid(pod)) };
    termination.containers(runtime, &order.sidecars).await.map_err(|error| error.to_string())?;
    let _shield = context.shields.raise(super::uid(pod)).await;
    for sandbox in &runtime.sandboxes {
        context.cri.stop_sandbox(&sandbox.id).await.map_err(|error| error.to_string())?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// For containers of `(ahead, seconds of the hook, seconds from the signal to the end)`: when each got its signal.
    async fn signalled(containers: &[(usize, u64, u64)]) -> Vec<u64> {
        let (ended, started) = (watch::Sender::new(0), base::clock::monotonic());
        let pass = |seconds: u64| async move { tokio::time::sleep(Duration::from_secs(seconds)).await };
        let stops = containers.iter().map(|&(ahead, hook, ending)| {
            in_turn(&ended, ahead, 30, pass(hook), async move {
                let at = started.elapsed().as_secs();
                pass(ending).await;
                at
            })
        });
        join_all(stops).await
    }

    #[tokio::test(start_paused = true)]
    async fn hooks_run_at_once_and_signals_in_turn() {
        assert_eq!(signalled(&[(0, 2, 8), (1, 5, 1), (2, 20, 1)]).await, [2, 10, 20]);
        assert_eq!(signalled(&[(0, 0, 60), (1, 0, 2), (2, 0, 2)]).await, [0, 30, 30], "nobody waits beyond the grace period");
    }
}

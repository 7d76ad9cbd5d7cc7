//! Stopping containers: all hooks at once, then the signal and the grace period; sidecars get theirs after the main containers, in reverse order.

use std::time::Duration;

use api::core::v1::{ContainerPort, LifecycleHandler, Pod};
use base::Order;
use client::EventType;
use futures::future::{join, join_all};
use tokio::sync::watch;
use tokio::time::Instant;

use super::{hooks, init_containers, is_sidecar, spec};
use crate::context::Context;
use crate::runtime::{ContainerRecord, RuntimePod, labels};

/// A container gets at least so long after its preStop hook took the whole grace period (kuberuntime_container.go).
const MINIMUM_GRACE: i64 = 2;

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

/// Stops one container. `message` empty: upstream's plain text.
pub async fn container(context: &Context, pod: &Pod, ip: &str, record: &ContainerRecord, message: &str, grace: i64) -> Result<(), String> {
    let started = base::clock::monotonic();
    announce(context, pod, ip, record, message, grace).await;
    signal(context, record, started, grace).await
}

/// What comes before the signal: the event and the hook.
async fn announce(context: &Context, pod: &Pod, ip: &str, record: &ContainerRecord, message: &str, grace: i64) {
    let field = super::find_container(pod, &record.name).map(|(_, _, field)| field);
    let note = if message.is_empty() { format!("Stopping container {}", record.name) } else { message.to_owned() };
    context.event(pod, field.as_deref(), EventType::Normal, "Killing", note);
    if grace > 0 {
        pre_stop(context, pod, field.as_deref(), ip, record, grace).await;
    }
}

async fn signal(context: &Context, record: &ContainerRecord, started: Instant, grace: i64) -> Result<(), String> {
    let used = i64::try_from(started.elapsed().as_secs()).unwrap_or(grace);
    // The hook and the signal share the grace period.
    let left = if grace > 0 { (grace - used).max(MINIMUM_GRACE.min(grace)) } else { 0 };
    context.cri.stop_container(&record.id, left).await.map_err(|error| error.to_string())
}

/// Runs the hook that the container was started with; a failure is an event, the stop goes on.
async fn pre_stop(context: &Context, pod: &Pod, field: Option<&str>, ip: &str, record: &ContainerRecord, grace: i64) {
    let Some(text) = record.annotations.get(labels::PRE_STOP) else { return };
    let Ok(handler) = serde_json::from_str::<LifecycleHandler>(text) else {
        tracing::warn!(container = record.id, "the container's preStop annotation is not a lifecycle handler");
        return;
    };
    let ports: Vec<ContainerPort> =
        record.annotations.get(labels::PORTS).and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default();
    let limit = Duration::from_secs(u64::try_from(grace).unwrap_or(0));
    match tokio::time::timeout(limit, hooks::run(&context.cri, &handler, &record.id, ip, &ports)).await {
        Ok(Ok(())) => {}
        Ok(Err(cause)) => {
            tracing::warn!(pod = super::described(pod), container = record.name, cause, "the preStop hook failed");
            context.event(pod, field, EventType::Warning, "FailedPreStopHook", "PreStopHook failed");
        }
        Err(_) => tracing::warn!(pod = super::described(pod), container = record.name, "the preStop hook outlived the grace period"),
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
    let ip = runtime.sandboxes.first().and_then(|sandbox| sandbox.ips.first()).cloned().unwrap_or_default();
    let started = base::clock::monotonic();
    let sidecars: Vec<&str> = init_containers(pod).iter().filter(|c| is_sidecar(c)).map(|c| c.name.as_str()).collect();
    let place = |record: &ContainerRecord| sidecars.iter().position(|name| *name == record.name);
    let mut living: Vec<&ContainerRecord> =
        runtime.containers.iter().filter(|record| record.state != crate::runtime::State::Exited).collect();
    // Main containers have no place, which comes first.
    living.order_by_key(|record| place(record).map(std::cmp::Reverse));
    let ended = watch::Sender::new(0);
    let mut stops = Vec::new();
    for (index, record) in living.into_iter().enumerate() {
        let ahead = if place(record).is_some() { index } else { 0 };
        stops.push(in_turn(&ended, ahead, grace, announce(context, pod, &ip, record, "", grace), signal(context, record, started, grace)));
    }
    if let Some(cause) = join_all(stops).await.into_iter().find_map(Result::err) {
        return Err(cause);
    }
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

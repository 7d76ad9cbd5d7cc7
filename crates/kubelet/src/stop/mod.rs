//! Stops all pods of a node gracefully from outside the kubelet, which must be paused or not running.
//!
//! Only the container runtime and the kubelet's directory are needed. No API object changes, so the next kubelet starts the pods again.

pub(crate) mod order;
pub mod pause;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::time::Instant;

use crate::paths;
use crate::pod::kill::{self, Termination};
use crate::runtime::{self, ContainerRecord, Cri, CriError, RuntimePod, labels, owner};
use order::StopOrder;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
/// 128 + SIGKILL.
const KILLED: i32 = 137;

/// Pods are named `NAMESPACE/NAME`.
#[derive(Debug)]
pub enum Progress<'a> {
    /// Reported at the start and then periodically, with the time until the last of these pods is killed.
    Waiting {
        pods: &'a BTreeSet<&'a str>,
        seconds_left: u64,
    },
    HookFailed {
        pod: &'a str,
        container: &'a str,
    },
    Killed {
        pod: &'a str,
        container: &'a str,
        grace_seconds: i64,
    },
    Failed {
        pod: &'a str,
        error: CriError,
    },
}

type Report<'a> = &'a (dyn Fn(Progress<'_>) + Sync);

struct RunningPod {
    name: String,
    order: StopOrder,
    runtime: RuntimePod,
}

/// Stops the containers of the kubelet at `root`, and leaves the sandboxes to the caller. Grace periods are cut off at `deadline`.
pub fn all_pods<'a>(socket: &'a Path, root: &'a Path, deadline: Instant, report: Report<'a>) -> base::Boxed<'a, Result<(), CriError>> {
    Box::pin(async move {
        let channel = runtime::cri::channel(socket.to_owned());
        let cri = Cri::over(channel.clone(), channel, REQUEST_TIMEOUT).await?;
        let (critical, ordinary): (Vec<_>, Vec<_>) =
            running_pods(&cri, root, report).await?.into_iter().partition(|pod| pod.order.critical);
        stop_group(&cri, &ordinary, deadline, report).await;
        stop_group(&cri, &critical, deadline, report).await;
        Ok(())
    })
}

async fn running_pods(cri: &Cri, root: &Path, report: Report<'_>) -> Result<Vec<RunningPod>, CriError> {
    let mut names = BTreeMap::new();
    for sandbox in cri.list_sandboxes(None).await? {
        let label = |key: &str| sandbox.labels.get(key).map(String::as_str);
        let [uid, namespace, name] = [labels::POD_UID, labels::POD_NAMESPACE, labels::POD_NAME].map(|key| label(key).unwrap_or_default());
        if !uid.is_empty() && owner::owns(label(owner::KUBELET_ROOT), root, || paths::pod(root, uid).is_dir()) {
            names.insert(uid.to_owned(), format!("{namespace}/{name}"));
        }
    }
    let mut pods = Vec::new();
    for (uid, name) in names {
        match runtime::inspect(cri, &uid, &RuntimePod::default()).await {
            Ok(runtime) if runtime.has_running() => pods.push(RunningPod { name, order: StopOrder::load(root, &uid), runtime }),
            Ok(_) => {}
            Err(error) => report(Progress::Failed { pod: &name, error }),
        }
    }
    Ok(pods)
}

async fn stop_group(cri: &Cri, pods: &[RunningPod], deadline: Instant, report: Report<'_>) {
    let started = base::clock::monotonic();
    // Pods whose turn comes after the deadline still get SIGTERM.
    let limit = (deadline.saturating_duration_since(started).as_secs_f64().round() as i64).max(kill::MINIMUM_GRACE);
    let grace = |pod: &RunningPod| kill::recorded_grace(&pod.runtime).clamp(0, limit);
    let (mut waiting, mut stops) = (BTreeSet::new(), FuturesUnordered::new());
    for pod in pods {
        waiting.insert(pod.name.as_str());
        stops.push(stop_pod(cri, pod, grace(pod), report));
    }
    let mut ticks = tokio::time::interval(PROGRESS_INTERVAL);
    while !stops.is_empty() {
        tokio::select! {
            Some(name) = stops.next() => {
                waiting.remove(name);
            }
            _ = ticks.tick() => {
                let longest = pods.iter().filter(|pod| waiting.contains(pod.name.as_str())).map(grace).max().unwrap_or(0);
                let seconds_left = longest.unsigned_abs().saturating_sub(started.elapsed().as_secs());
                report(Progress::Waiting { pods: &waiting, seconds_left });
            }
        }
    }
}

/// Returns the pod's name.
async fn stop_pod<'a>(cri: &Cri, pod: &'a RunningPod, grace: i64, report: Report<'_>) -> &'a str {
    let hook_failed = |record: &ContainerRecord, _: &str| report(Progress::HookFailed { pod: &pod.name, container: &record.name });
    let termination =
        Termination { cri, release: Default::default(), ip: kill::hook_address(&pod.runtime), grace, hook_failed: &hook_failed };
    if let Err(error) = termination.containers(&pod.runtime, &pod.order.sidecars).await {
        report(Progress::Failed { pod: &pod.name, error });
    }
    for record in &pod.runtime.containers {
        if grace > 0
            && record.is_running()
            && let Ok(Some(status)) = cri.container_status(&record.id).await
            && status.exit_code == KILLED
        {
            report(Progress::Killed { pod: &pod.name, container: &record.name, grace_seconds: grace });
        }
    }
    &pod.name
}

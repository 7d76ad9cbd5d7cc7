//! Lets pods end before the machine goes down: logind holds the shutdown up for as long as they may take (pkg/kubelet/nodeshutdown).

use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use base::Backoff;
use client::EventType;
use host::systemd;
use host::systemd::logind::{Logind, Shutdown};

use crate::context::Context;
use crate::options::KubeletConfiguration;
use crate::pod::status::Verdict;
use crate::pod::worker::Shared;
use crate::pod::{kill, spec};
use crate::pods::Workers;
use crate::run_blocking;

/// From this priority on pods are critical, and end last (scheduling.SystemCriticalPriority).
const CRITICAL: i32 = 2_000_000_000;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);
const MAX_RETRY: Duration = Duration::from_secs(300);
/// Reserved at the end of the total period for killing the containers that have not exited.
const KILL_MARGIN: Duration = Duration::from_secs(3);
const END_POLL: Duration = Duration::from_millis(100);
/// Upstream's file, which raises logind's limit of five seconds.
const OVERRIDE: &str = "/etc/systemd/logind.conf.d/99-kubelet.conf";
const OVERRIDE_HEADER: &str = "# Kubelet logind override, written by oxikube";

/// Pods from this priority on have so many seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Stage {
    pub priority: i32,
    #[serde(rename = "shutdownGracePeriodSeconds")]
    pub seconds: u32,
}

/// In the order in which they end; none if a shutdown does not wait.
pub fn stages(config: &KubeletConfiguration) -> Vec<Stage> {
    let mut stages = config.shutdown_grace_period_by_pod_priority.clone().unwrap_or_default();
    let (all, critical) = (config.shutdown_grace_period, config.shutdown_grace_period_critical_pods);
    if stages.is_empty() && !all.is_zero() {
        let seconds = |period: Duration| u32::try_from(period.as_secs()).unwrap_or(u32::MAX);
        stages.push(Stage { priority: 0, seconds: seconds(all.saturating_sub(critical)) });
        stages.push(Stage { priority: CRITICAL, seconds: seconds(critical) });
    }
    stages.sort_by_key(|stage| stage.priority);
    stages
}

/// The place of the stage that a pod ends in; those below the first end with it.
fn stage_of(stages: &[Stage], priority: i32) -> usize {
    stages.iter().rposition(|stage| stage.priority <= priority).unwrap_or(0)
}

/// The stages, shortened in proportion if logind allows less than their sum, so that critical pods still get their part.
fn fit(stages: &[Stage], allowed: Duration) -> Vec<Stage> {
    let (needed, allowed) = (total(stages).as_secs(), allowed.as_secs());
    if needed <= allowed {
        return stages.to_vec();
    }
    let shorten = |seconds: u32| u32::try_from(u64::from(seconds).saturating_mul(allowed) / needed).unwrap_or(seconds);
    stages.iter().map(|stage| Stage { seconds: shorten(stage.seconds), ..*stage }).collect()
}

fn total(stages: &[Stage]) -> Duration {
    stages.iter().map(|stage| Duration::from_secs(stage.seconds.into())).sum()
}

pub async fn run(context: Arc<Context>, workers: Workers) {
    let mut backoff = Backoff::new(Duration::from_secs(1), MAX_RETRY);
    loop {
        if let Err(error) = watch(&context, &workers).await {
            tracing::error!(%error, "graceful node shutdown is unavailable; retrying");
        }
        tokio::time::sleep(backoff.next_delay()).await;
    }
}

async fn watch(context: &Context, workers: &Workers) -> io::Result<()> {
    let mut logind = tokio::time::timeout(CONNECT_TIMEOUT, Logind::connect(&systemd::system_bus())).await??;
    let mut lock = Some(inhibit(&logind).await?);
    // logind grants no lock during a shutdown, so one that began earlier has been cancelled.
    context.going_down.store(false, Ordering::Release);
    if let Err(error) = raise_max_delay(&logind, total(&context.settings.shutdown)).await {
        tracing::warn!(%error, file = OVERRIDE, "cannot raise logind's InhibitDelayMaxSec; pods get a shorter shutdown grace period");
    }
    let stages = fit(&context.settings.shutdown, logind.max_delay().await?);
    tracing::info!(grace_period = ?total(&stages), "graceful node shutdown is enabled");
    loop {
        match logind.next_event().await? {
            Shutdown::Started => {
                context.going_down.store(true, Ordering::Release);
                context.csi.news.notify_one();
                context.node_event(EventType::Normal, "NodeShutdown", "Shutdown manager detected shutdown event");
                end(&stages, workers).await;
                flush_statuses(context, workers).await;
                drop(lock.take());
            }
            Shutdown::Cancelled => {
                context.going_down.store(false, Ordering::Release);
                context.node_event(EventType::Normal, "NodeShutdown", "Shutdown manager detected shutdown cancellation");
                lock = Some(inhibit(&logind).await?);
            }
        }
    }
}

async fn inhibit(logind: &Logind) -> io::Result<OwnedFd> {
    logind.inhibit("kubelet", "Kubelet needs time to handle node shutdown").await
}

async fn raise_max_delay(logind: &Logind, needed: Duration) -> io::Result<()> {
    if logind.max_delay().await? >= needed {
        return Ok(());
    }
    run_blocking(move || {
        let text = format!("{OVERRIDE_HEADER}\n[Login]\nInhibitDelayMaxSec={}\n", needed.as_secs());
        pki::files::write(Path::new(OVERRIDE), text.as_bytes(), 0o644).map_err(io::Error::other)?;
        reload_logind()
    })
    .await?;
    for _ in 0..50 {
        tokio::time::sleep(END_POLL).await;
        if logind.max_delay().await? >= needed {
            return Ok(());
        }
    }
    Err(io::Error::other("another file overrides it; see `systemd-analyze cat-config systemd/logind.conf`"))
}

fn reload_logind() -> io::Result<()> {
    systemd::systemctl(&["kill", "--signal=HUP", "systemd-logind.service"]).map(drop)
}

/// Restores logind's own limit when the kubelet is removed from this host. A file that upstream's kubelet or an admin wrote stays.
pub fn remove_logind_override() -> io::Result<()> {
    if !systemd::manages_this_host() || !std::fs::read_to_string(OVERRIDE).is_ok_and(|text| text.starts_with(OVERRIDE_HEADER)) {
        return Ok(());
    }
    std::fs::remove_file(OVERRIDE)?;
    if let Err(error) = reload_logind() {
        tracing::debug!(%error, "logind keeps the raised limit until it restarts");
    }
    Ok(())
}

/// Stops the pods stage by stage; none may take longer than its stage.
async fn end(stages: &[Stage], workers: &Workers) {
    let started = base::clock::monotonic();
    let remaining = || total(stages).saturating_sub(started.elapsed());
    for (place, stage) in stages.iter().enumerate() {
        let own = |shared: &Arc<Shared>| !shared.has_ended() && stage_of(stages, spec(&shared.pod()).priority.unwrap_or(0)) == place;
        let pods: Vec<Arc<Shared>> = workers.all().into_iter().filter(own).collect();
        tracing::info!(priority = stage.priority, pods = pods.len(), seconds = stage.seconds, "the node is shutting down; stopping pods");
        let before_kill = remaining().saturating_sub(KILL_MARGIN).as_secs().max(1);
        let seconds = stage.seconds.min(u32::try_from(before_kill).unwrap_or(u32::MAX));
        for shared in &pods {
            let grace = kill::pod_grace(&shared.pod()).min(seconds.into());
            shared.stop_with(
                Verdict::new("Terminated", "Pod was terminated in response to imminent node shutdown.").disrupted(),
                Some(grace),
            );
        }
        wait_until_ended(&pods, Duration::from_secs(seconds.into())).await;
    }
    // SIGKILL comes only after a stage's period. A container that outlives the runtime holds up the shutdown for systemd's 90 s.
    if !wait_until_ended(&workers.all(), remaining()).await {
        tracing::warn!("some pods did not stop within the shutdown grace period");
    }
}

/// Controllers replace a pod only when they see its final status, and the node may never return to report it.
async fn flush_statuses(context: &Context, workers: &Workers) {
    const TIMEOUT: Duration = Duration::from_secs(2);
    let pods: Vec<_> = workers.all().iter().map(|shared| shared.pod()).collect();
    let writes = futures::future::join_all(pods.iter().map(|pod| context.statuses.write(crate::pod::uid(pod))));
    if !tokio::time::timeout(TIMEOUT, writes).await.is_ok_and(|results| results.iter().all(Result::is_ok)) {
        tracing::warn!("the final status of some pods will be reported only after the next boot");
    }
}

async fn wait_until_ended(pods: &[Arc<Shared>], timeout: Duration) -> bool {
    let ended = async {
        while !pods.iter().all(|shared| shared.has_ended()) {
            tokio::time::sleep(END_POLL).await;
        }
    };
    tokio::time::timeout(timeout, ended).await.is_ok()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::options::{Given, Options};

    fn of(configuration: Value) -> Vec<(i32, u32)> {
        let options = Options { given: Given::of(&configuration).unwrap(), ..Options::default() };
        options.resolve().unwrap().shutdown.iter().map(|stage| (stage.priority, stage.seconds)).collect()
    }

    #[test]
    fn stages_shrink_to_loginds_limit() {
        let stages = [(0, 60), (CRITICAL, 30)].map(|(priority, seconds)| Stage { priority, seconds });
        let seconds = |allowed| fit(&stages, Duration::from_secs(allowed)).iter().map(|stage| stage.seconds).collect::<Vec<_>>();
        assert_eq!([seconds(u64::MAX), seconds(90), seconds(30), seconds(0)], [[60, 30], [60, 30], [20, 10], [0, 0]]);
    }

    #[test]
    fn who_ends_when() {
        assert_eq!(of(json!({})), []);
        let two = json!({"shutdownGracePeriod": "30s", "shutdownGracePeriodCriticalPods": "10s"});
        assert_eq!(of(two), [(0, 20), (CRITICAL, 10)]);
        let one = |priority: i32, seconds: u32| json!({"priority": priority, "shutdownGracePeriodSeconds": seconds});
        let list = json!({"shutdownGracePeriodByPodPriority": [one(1000, 5), one(0, 60), one(CRITICAL, 10)]});
        assert_eq!(of(list), [(0, 60), (1000, 5), (CRITICAL, 10)]);
        let stages = [(0, 60), (1000, 5), (CRITICAL, 10)].map(|(priority, seconds)| Stage { priority, seconds });
        let check = |priority: i32, expected: usize| assert_eq!(stage_of(&stages, priority), expected, "{priority}");
        check(-5, 0);
        check(999, 0);
        check(1000, 1);
        check(CRITICAL + 1000, 2);
    }
}

//! Lets pods end before the machine goes down: logind holds the shutdown up for as long as they may take (pkg/kubelet/nodeshutdown).

use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use base::Order;
use client::EventType;
use host::systemd::Systemd;
use host::systemd::logind::{self, Logind};

use crate::beside;
use crate::context::Context;
use crate::options::KubeletConfiguration;
use crate::pod::status::Verdict;
use crate::pod::worker::Shared;
use crate::pod::{kill, spec};
use crate::pods::Workers;

/// From this priority on pods are critical, and end last (scheduling.SystemCriticalPriority).
const CRITICAL: i32 = 2_000_000_000;
/// How long one look for a shutdown takes: the kubelet's own end waits for it.
const LOOK: Duration = Duration::from_secs(1);
/// How soon logind is asked again after it failed.
const RETRY: Duration = Duration::from_secs(30);
const END_POLL: Duration = Duration::from_millis(100);
/// Upstream's file, which raises logind's limit of five seconds.
const OVERRIDE: &str = "/etc/systemd/logind.conf.d/99-kubelet.conf";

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
    stages.order_by_key(|stage| stage.priority);
    stages
}

/// The place of the stage that a pod ends in; those below the first end with it.
fn stage_of(stages: &[Stage], priority: i32) -> usize {
    stages.iter().rposition(|stage| stage.priority <= priority).unwrap_or(0)
}

pub async fn run(context: Arc<Context>, workers: Workers) {
    loop {
        if let Err(error) = watch(&context, &workers).await {
            tracing::error!(%error, "a shutdown of this machine would not wait for its pods, trying again");
        }
        tokio::time::sleep(RETRY).await;
    }
}

async fn watch(context: &Context, workers: &Workers) -> io::Result<()> {
    let needed: Duration = context.settings.shutdown.iter().map(|stage| Duration::from_secs(stage.seconds.into())).sum();
    let (mut logind, lock) = beside(move || hold(needed)).await?;
    let mut lock = Some(lock);
    tracing::info!(?needed, "a shutdown of this machine waits for its pods");
    // logind gives no lock while a shutdown is under way: one that was called off while nobody listened is over.
    context.going_down.store(false, Ordering::Release);
    loop {
        let (back, news) = beside(move || {
            let news = logind.news(LOOK);
            (logind, news)
        })
        .await;
        logind = back;
        match news? {
            None => {}
            Some(true) => {
                context.going_down.store(true, Ordering::Release);
                context.csi.news.notify_one();
                context.node_event(EventType::Normal, "NodeShutdown", "Shutdown manager detected shutdown event");
                end(context, workers).await;
                drop(lock.take());
            }
            Some(false) => {
                context.going_down.store(false, Ordering::Release);
                context.node_event(EventType::Normal, "NodeShutdown", "Shutdown manager detected shutdown cancellation");
                let (back, again) = beside(move || {
                    let lock = inhibit(&mut logind);
                    (logind, lock)
                })
                .await;
                (logind, lock) = (back, Some(again?));
            }
        }
    }
}

fn inhibit(logind: &mut Logind) -> io::Result<OwnedFd> {
    logind.delay("kubelet", "Kubelet needs time to handle node shutdown")
}

/// Delays shutdowns, after logind was told to allow it for so long.
fn hold(needed: Duration) -> io::Result<(Logind, OwnedFd)> {
    let mut logind = Logind::connect(&logind::bus())?;
    if logind.longest_delay()? < needed {
        let file = Path::new(OVERRIDE);
        std::fs::create_dir_all(file.parent().unwrap_or(Path::new("/")))?;
        std::fs::write(file, format!("# Kubelet logind override\n[Login]\nInhibitDelayMaxSec={}\n", needed.as_secs()))?;
        Systemd::default().hang_up("systemd-logind.service")?;
        let tries = (0..20).map(|_| {
            std::thread::sleep(END_POLL);
            logind.longest_delay()
        });
        let longest = tries.filter_map(Result::ok).find(|longest| *longest >= needed);
        if longest.is_none() {
            return Err(io::Error::other(format!("logind does not take InhibitDelayMaxSec of {OVERRIDE}: {needed:?} are needed")));
        }
    }
    let lock = inhibit(&mut logind)?;
    Ok((logind, lock))
}

/// Stops the pods stage by stage; none may take longer than its stage.
async fn end(context: &Context, workers: &Workers) {
    let stages = &context.settings.shutdown;
    for (place, stage) in stages.iter().enumerate() {
        let own = |shared: &Arc<Shared>| !shared.has_ended() && stage_of(stages, spec(&shared.pod()).priority.unwrap_or(0)) == place;
        let pods: Vec<Arc<Shared>> = workers.all().into_iter().filter(own).collect();
        tracing::info!(priority = stage.priority, pods = pods.len(), seconds = stage.seconds, "the machine goes down, pods are stopped");
        for shared in &pods {
            let grace = kill::pod_grace(&shared.pod()).min(stage.seconds.into());
            shared.stop_with(
                Verdict::new("Terminated", "Pod was terminated in response to imminent node shutdown.").disrupted(),
                Some(grace),
            );
        }
        let ended = async {
            while !pods.iter().all(|shared| shared.has_ended()) {
                tokio::time::sleep(END_POLL).await;
            }
        };
        if tokio::time::timeout(Duration::from_secs(stage.seconds.into()), ended).await.is_err() {
            tracing::warn!(priority = stage.priority, "pods did not end in the time that they have at a shutdown");
        }
    }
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

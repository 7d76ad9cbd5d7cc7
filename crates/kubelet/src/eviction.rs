//! What to do when the node runs short of something: conditions, and pods to stop (pkg/kubelet/eviction). The choices are pure.

mod purge;
pub mod thresholds;

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use api::core::v1::Pod;
use client::EventType;

use crate::context::Context;
use crate::disks::{self, Disks};
use crate::node::info;
use crate::pod::resources::{is_critical, pod_request_milli};
use crate::pod::status::Verdict;
use crate::pod::{is_static, spec};
use crate::pods::Workers;
use thresholds::{Crossed, Signal, Watch};

/// How often the signals are read (upstream's monitoringInterval).
const PERIOD: Duration = Duration::from_secs(10);
/// How long an evicted pod may take to give back what it holds before the next is chosen (upstream's podCleanupTimeout).
const CLEANUP: Duration = Duration::from_secs(30);
/// So many seconds of its grace period are waited for besides, and no more: no signal is read meanwhile.
const AWAITED_GRACE: i64 = 60;

/// A pod that could be stopped, and what it uses of the short resource, in bytes.
#[derive(Clone, Debug)]
pub struct Candidate {
    pub pod: Arc<Pod>,
    pub used: u64,
}

/// The pod to stop: first those that use more than they asked for, then by priority, then by how much more.
pub fn choose(mut candidates: Vec<Candidate>, resource: &str) -> Option<Candidate> {
    candidates.retain(|candidate| !(is_static(&candidate.pod) || is_critical(&candidate.pod)));
    let over = |candidate: &Candidate| {
        let asked = u64::try_from(pod_request_milli(&candidate.pod, resource) / 1000).unwrap_or(0);
        (candidate.used > asked, candidate.used.saturating_sub(asked))
    };
    candidates.into_iter().min_by_key(|candidate| {
        let (exceeds, by) = over(candidate);
        (!exceeds, spec(&candidate.pod).priority.unwrap_or(0), Reverse(by))
    })
}

/// The time that a pod gets to end when the node was short of something for a while, in seconds; none: what the pod asks for.
fn soft_grace(pod: &Pod, most: i64) -> Option<i64> {
    (most >= 0).then(|| spec(pod).termination_grace_period_seconds.map_or(most, |own| own.min(most)))
}

/// Bytes in upstream's short form: `100Mi`, `1234Ki`.
fn quantity(bytes: u64) -> String {
    if bytes > 0 && bytes.is_multiple_of(1 << 20) { format!("{}Mi", bytes >> 20) } else { format!("{}Ki", bytes >> 10) }
}

pub struct Manager {
    context: Arc<Context>,
    workers: Workers,
    watch: Watch,
}

impl Manager {
    pub fn new(context: Arc<Context>, workers: Workers) -> Self {
        Self { context, workers, watch: Watch::default() }
    }

    pub async fn run(mut self) {
        let mut ticks = tokio::time::interval(PERIOD);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut purge = purge::Purge::new(self.context.settings.trash.clone());
        loop {
            ticks.tick().await;
            let mut signals = self.signals().await;
            purge.run(&self.context.settings.eviction, &mut signals).await;
            let (now, settings) = (base::clock::monotonic(), &self.context.settings);
            let crossed = self.watch.look(&settings.eviction, &signals, now);
            let transition = settings.config.eviction_pressure_transition_period;
            *self.context.pressure.write() = self.watch.pressure(&settings.eviction, transition, now);
            if let Some(crossed) = crossed.first() {
                self.relieve(*crossed).await;
                // The runtime frees the room of layers a little after it has removed them.
                ticks.reset();
            }
        }
    }

    async fn signals(&self) -> BTreeMap<&'static str, Signal> {
        let mut out = BTreeMap::new();
        let (total, available) = info::memory_signal(&self.context.settings.features);
        out.insert("memory.available", Signal { available, capacity: total });
        match Disks::measure(&self.context).await {
            Ok(disks) => out.extend(disk_signals(&disks)),
            Err(error) => tracing::warn!(error, "cannot determine disk pressure"),
        }
        let number = |path: &str| std::fs::read_to_string(path).ok()?.trim().parse::<u64>().ok();
        let running = std::fs::read_to_string("/proc/loadavg").ok();
        let running = running.and_then(|text| text.split(' ').nth(3)?.split('/').nth(1)?.parse::<u64>().ok());
        if let (Some(max), Some(running)) = (number("/proc/sys/kernel/pid_max"), running) {
            out.insert("pid.available", Signal { available: max.saturating_sub(running), capacity: max });
        }
        out
    }

    async fn relieve(&self, Crossed { threshold, value, limit }: Crossed<'_>) {
        let signal = threshold.signal;
        let disk = !signal.starts_with("memory.");
        let resource = if disk { "ephemeral-storage" } else { "memory" };
        self.context.node_event(EventType::Warning, "EvictionThresholdMet", format!("Attempting to reclaim {resource}"));
        if signal.starts_with("pid.") {
            return;
        }
        let short = match self.short_of(signal).await {
            Ok(short) => short,
            Err(error) => return tracing::warn!(signal, error, "nothing is reclaimed"),
        };
        if short.images && crate::gc::images(&self.context, u64::MAX).await > 0 {
            return;
        }
        if short == (Short { images: true, ..Short::default() }) {
            return tracing::warn!(signal, "all images on the disk that is full are in use");
        }
        let candidates = self.candidates(short).await;
        let Some(chosen) = choose(candidates, resource) else {
            tracing::warn!(signal, "the node is low on {resource} and there is no pod to evict");
            return;
        };
        let message = format!(
            "The node was low on resource: {resource}. Threshold quantity: {}, available: {}. ",
            quantity(limit),
            quantity(value.available)
        );
        tracing::warn!(pod = crate::pod::described(&chosen.pod), signal, "evicting a pod");
        self.context.event(&chosen.pod, None, EventType::Warning, "Evicted", message.clone());
        let grace = match threshold.grace {
            None => Some(0),
            Some(_) => soft_grace(&chosen.pod, self.context.settings.config.eviction_max_pod_grace_period),
        };
        if let Some(shared) = self.workers.get(crate::pod::uid(&chosen.pod)) {
            self.context.cri.meters.evicted(signal);
            shared.stop_with(Verdict::new("Evicted", message).disrupted(), grace);
            let ending = grace.unwrap_or_else(|| crate::pod::kill::pod_grace(&chosen.pod)).clamp(0, AWAITED_GRACE);
            if !shared.cleared(CLEANUP + Duration::from_secs(ending.unsigned_abs())).await {
                tracing::warn!(pod = crate::pod::described(&chosen.pod), "an evicted pod is not cleaned up yet");
            }
        }
    }

    async fn short_of(&self, signal: &str) -> Result<Short, String> {
        if signal.starts_with("memory.") {
            return Ok(Short { memory: true, ..Short::default() });
        }
        Ok(what_fills(signal, &Disks::measure(&self.context).await?))
    }

    async fn candidates(&self, short: Short) -> Vec<Candidate> {
        let stats = match self.context.cri.container_stats().await {
            Ok(stats) => stats,
            Err(error) => {
                tracing::warn!(%error, "cannot get container stats");
                Vec::new()
            }
        };
        let in_runtime = |uid: &str| -> u64 {
            let own = stats.iter().filter(|stat| {
                let labels = stat.attributes.as_ref().map(|attributes| &attributes.labels);
                labels.and_then(|labels| labels.get(crate::runtime::labels::POD_UID)).is_some_and(|found| found == uid)
            });
            own.filter_map(|stat| match (short.memory, short.layers) {
                (true, _) => stat.memory.as_ref()?.working_set_bytes.map(|value| value.value),
                (_, true) => stat.writable_layer.as_ref()?.used_bytes.map(|value| value.value),
                _ => None,
            })
            .sum()
        };
        let active = self.workers.all().into_iter().filter(|shared| shared.runtime().has_running() && shared.desired().verdict.is_none());
        let mut out = Vec::new();
        for pod in active.map(|shared| shared.pod()) {
            let kept = if short.volumes { disks::kept_by(&self.context, &pod).await } else { 0 };
            out.push(Candidate { used: in_runtime(crate::pod::uid(&pod)) + kept, pod });
        }
        out
    }
}

/// What pods fill of the resource that runs short.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Short {
    memory: bool,
    /// The containers' writable layers.
    layers: bool,
    /// Volumes and logs.
    volumes: bool,
    /// Unused images can make room.
    images: bool,
}

fn what_fills(signal: &str, disks: &Disks) -> Short {
    let device = match signal.split('.').next() {
        Some("imagefs") => disks.images.device,
        Some("containerfs") => disks.containers.device,
        _ => disks.node.device,
    };
    Short {
        memory: false,
        layers: disks.containers.device == device,
        volumes: disks.node.device == device,
        images: disks.images.device == device,
    }
}

fn disk_signals(disks: &Disks) -> Vec<(&'static str, Signal)> {
    let places = [
        ("nodefs.available", "nodefs.inodesFree", disks.node),
        ("imagefs.available", "imagefs.inodesFree", disks.images),
        ("containerfs.available", "containerfs.inodesFree", disks.containers),
    ];
    let mut out = Vec::new();
    for (bytes, inodes, disk) in places {
        out.push((bytes, Signal { available: disk.available, capacity: disk.capacity }));
        // File systems without a fixed number of inodes (btrfs) say 0 of 0.
        if disk.inodes > 0 {
            out.push((inodes, Signal { available: disk.inodes_free, capacity: disk.inodes }));
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::options::{Given, Options};
    use serde_json::json;

    fn candidate(name: &str, priority: i32, asked: &str, used: u64) -> Candidate {
        let pod = json!({"metadata": {"name": name}, "spec": {"priority": priority,
            "containers": [{"name": "a", "resources": {"requests": {"memory": asked}}}]}});
        Candidate { pod: Arc::new(serde_json::from_value(pod).unwrap()), used }
    }

    #[test]
    fn who_goes_first() {
        let check = |candidates: Vec<Candidate>, expected: Option<&str>| {
            let chosen = choose(candidates, "memory");
            assert_eq!(chosen.as_ref().map(|chosen| crate::pod::name(&chosen.pod)), expected);
        };
        check(vec![candidate("within", 0, "200", 100), candidate("over", 10, "50", 60)], Some("over"));
        check(vec![candidate("low", 0, "0", 10), candidate("high", 10, "0", 1000)], Some("low"));
        check(vec![candidate("little", 0, "0", 10), candidate("much", 0, "0", 1000)], Some("much"));
        check(vec![candidate("critical", 2_000_000_000, "0", 1000)], None);
    }

    #[test]
    fn soft_evictions_leave_time() {
        let pod = |grace: i64| serde_json::from_value(json!({"spec": {"containers": [], "terminationGracePeriodSeconds": grace}})).unwrap();
        for (own, most, expected) in [(30, 0, Some(0)), (30, 60, Some(30)), (90, 60, Some(60)), (30, -1, None)] {
            assert_eq!(soft_grace(&pod(own), most), expected, "{own} {most}");
        }
    }

    #[test]
    fn a_disk_of_the_images_own_is_watched_and_relieved_of_images() {
        let disk = |device: u64, available: u64| disks::Disk { device, capacity: 1000, available, used: 0, inodes: 100, inodes_free: 50 };
        let given = Given::of(&json!({"evictionHard": {"nodefs.available": "10%", "imagefs.available": "15%"}})).unwrap();
        let thresholds = Options { given, ..Options::default() }.resolve().unwrap().eviction;
        let short = |disks: &Disks| {
            let (mut watch, now) = (Watch::default(), base::clock::monotonic());
            let crossed = watch.look(&thresholds, &disk_signals(disks).into_iter().collect(), now);
            assert_eq!(watch.pressure(&thresholds, Duration::ZERO, now).disk, !crossed.is_empty());
            crossed.first().map(|crossed| (crossed.threshold.signal, what_fills(crossed.threshold.signal, disks)))
        };
        let all = Short { memory: false, layers: true, volumes: true, images: true };
        // One disk for all, and one of the images' own, with the containers' layers.
        let one = disk(1, 140);
        assert_eq!(short(&Disks { node: one, images: one, containers: one }), Some(("imagefs.available", all)));
        let (node, own) = (disk(1, 500), disk(2, 140));
        assert_eq!(short(&Disks { node, images: own, containers: own }), Some(("imagefs.available", Short { volumes: false, ..all })));
        assert_eq!(short(&Disks { node, images: node, containers: node }), None);
        let (node, own) = (disk(1, 90), disk(2, 500));
        let only_volumes = Short { volumes: true, ..Short::default() };
        assert_eq!(short(&Disks { node, images: own, containers: own }), Some(("nodefs.available", only_volumes)));
        // CRI-O can keep the layers with the kubelet's things.
        assert_eq!(
            short(&Disks { node, images: own, containers: node }),
            Some(("nodefs.available", Short { layers: true, ..only_volumes }))
        );
    }
}

//! What the node and its pods use: `/stats/summary` (kubelet/pkg/apis/stats/v1alpha1). From cgroups and the runtime, at the moment it is asked for.

mod system;
mod unified;

use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;

use api::features::Gate;
use client::EventType;
use container_api::cri as pb;
use host::cgroups::Usage;
use parking_lot::Mutex;
use serde::Serialize;
use serde_json::{Value, json};

use super::counters::{self, Groups, Link, links};
use super::volumes::{self, Gauges, VolumeUse};
use crate::context::Context;
use crate::disks::{Disk, Disks, taken_by};
use crate::node::info;
use crate::pod::resources::pod_limit_milli;
use crate::pod::sandbox_config::log_directory;
use crate::pod::worker::Shared;
use crate::pod::{name, namespace, uid};
use crate::pods::Workers;
use crate::run_blocking;
use crate::runtime::{RuntimePod, labels};

/// A rate needs two looks at least so far apart, in nanoseconds; a closer one repeats the last rate.
const MIN_INTERVAL_NS: i64 = 1_000_000_000;
/// A look at what is no longer there is forgotten.
const KEPT_NS: i64 = 600 * 1_000_000_000;

/// CPU and memory of one container, in the units of the summary. What is skipped is for metrics.
#[derive(Clone, Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Use {
    pub name: String,
    pub start_time: String,
    pub cpu: Value,
    pub memory: Value,
    #[serde(skip_serializing_if = "Value::is_null")]
    pub io: Value,
    #[serde(skip_serializing_if = "Value::is_null")]
    pub swap: Value,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rootfs: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub logs: Option<Value>,
    #[serde(skip)]
    pub id: String,
    #[serde(skip)]
    pub image: String,
    #[serde(skip)]
    pub started_ns: i64,
    /// When it was measured.
    #[serde(skip)]
    pub at_ms: i64,
}

#[derive(Clone, Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct PodUse {
    pub pod_ref: Value,
    pub start_time: String,
    pub containers: Vec<Use>,
    pub cpu: Value,
    pub memory: Value,
    #[serde(skip_serializing_if = "Value::is_null")]
    pub io: Value,
    #[serde(skip_serializing_if = "Value::is_null")]
    pub swap: Value,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub network: Option<Value>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub volume: Vec<Value>,
    #[serde(rename = "ephemeral-storage", skip_serializing_if = "Option::is_none")]
    pub ephemeral_storage: Option<Value>,
    #[serde(skip)]
    pub name: String,
    #[serde(skip)]
    pub namespace: String,
    /// The path of its cgroup.
    #[serde(skip)]
    pub group: String,
    /// The id of its sandbox.
    #[serde(skip)]
    pub sandbox: String,
    #[serde(skip)]
    pub links: Vec<Link>,
    #[serde(skip)]
    pub at_ms: i64,
}

#[derive(Clone, Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Summary {
    pub node: Value,
    pub pods: Vec<PodUse>,
    #[serde(skip)]
    pub links: Vec<Link>,
    #[serde(skip)]
    pub at_ms: i64,
}

/// The last look at a CPU counter: when, the counter, the rate then.
type Look = (i64, u64, u64);

#[derive(Clone)]
pub struct Stats {
    context: Arc<Context>,
    workers: Workers,
    looks: Arc<Mutex<HashMap<String, Look>>>,
    gauges: Arc<Gauges>,
}

fn time(at: jiff::Timestamp) -> String {
    crate::pod::api_time(at).0.to_string()
}

fn disk(disk: &Disk, now: jiff::Timestamp, used: u64, inodes_used: u64) -> Value {
    json!({"time": time(now), "availableBytes": disk.available, "capacityBytes": disk.capacity, "usedBytes": used, "inodes": disk.inodes,
        "inodesFree": disk.inodes_free, "inodesUsed": inodes_used})
}

/// The whole of a file system.
fn whole(of: &Disk, now: jiff::Timestamp) -> Value {
    disk(of, now, of.used, of.inodes.saturating_sub(of.inodes_free))
}

/// Adds the logs, which are a few files, and their sum with the writable layers. emptyDir volumes may be too big to walk for a request.
fn add_storage(pod: &mut PodUse, logs: &Path, node: &Disk, now: jiff::Timestamp) {
    let (mut bytes, mut inodes) = taken_by(logs);
    for container in &mut pod.containers {
        let (own_bytes, own_inodes) = taken_by(&logs.join(&container.name));
        container.logs = Some(disk(node, now, own_bytes, own_inodes));
        let layer = |field: &str| container.rootfs.as_ref().and_then(|rootfs| rootfs[field].as_u64()).unwrap_or(0);
        bytes += layer("usedBytes");
        inodes += layer("inodesUsed");
    }
    pod.ephemeral_storage = Some(disk(node, now, bytes, inodes));
}

/// Only what has a limit has memory available.
fn with_available(mut memory: Value, available: Option<u64>) -> Value {
    if let Some(available) = available {
        memory["availableBytes"] = available.into();
    }
    memory
}

fn memory(usage: &Usage, limit: Option<u64>, now: jiff::Timestamp) -> Value {
    let memory = json!({"time": time(now), "usageBytes": usage.memory_bytes, "workingSetBytes": usage.working_set_bytes,
        "rssBytes": usage.rss_bytes, "pageFaults": usage.page_faults, "majorPageFaults": usage.major_page_faults});
    with_available(memory, limit.map(|limit| limit.saturating_sub(usage.working_set_bytes)))
}

/// `eth0`, if there is one, stands for all (cadvisorInfoToNetworkStats in pkg/kubelet/stats/helper.go).
fn network(links: &[Link], now: jiff::Timestamp) -> Option<Value> {
    let of = |link: &Link| {
        json!({"name": link.name, "rxBytes": link.received.bytes, "rxErrors": link.received.errors, "txBytes": link.sent.bytes,
            "txErrors": link.sent.errors})
    };
    let main = links.iter().find(|link| link.name == "eth0").map_or_else(|| json!({"name": ""}), of);
    let mut network = main;
    network["time"] = time(now).into();
    network["interfaces"] = links.iter().map(of).collect();
    (!links.is_empty()).then_some(network)
}

impl Stats {
    pub fn new(context: Arc<Context>, workers: Workers) -> Self {
        Self { context, workers, looks: Arc::default(), gauges: Arc::default() }
    }

    pub async fn summary(&self) -> Result<Summary, String> {
        let disks = Disks::measure(&self.context).await?;
        let mut summary = self.measure(Some(disks), true).await?;
        summary.node["systemContainers"] = json!(self.system_containers().await);
        Ok(summary)
    }

    /// CPU and memory alone: this is asked for every few seconds.
    pub async fn resources(&self) -> Result<Summary, String> {
        self.measure(None, false).await
    }

    /// What `/metrics/cadvisor` needs: no file system is asked.
    pub async fn resources_and_links(&self) -> Result<Summary, String> {
        self.measure(None, true).await
    }

    /// How full the claims of all pods are. For a thread that may block.
    pub fn claimed(&self) -> Vec<VolumeUse> {
        let all = self.workers.all();
        let question = |pod: &str, volume: &str| crate::csi::usage::question(&self.context, pod, volume);
        let volumes = all.iter().flat_map(|shared| volumes::of_pod(&shared.pod(), &shared.runtime(), &question)).collect();
        self.gauges.measure(volumes, Disk::of)
    }

    /// Records an event for each abnormal volume, whether or not anything scrapes the metrics.
    pub async fn monitor_volume_health(self) {
        loop {
            tokio::time::sleep(volumes::DRIVER_PERIOD).await;
            let this = self.clone();
            let volumes = run_blocking(move || this.claimed()).await;
            for pod in self.workers.all().iter().map(|shared| shared.pod()) {
                for message in volumes.iter().filter(|volume| volume.pod == uid(&pod)).filter_map(VolumeUse::health_warning) {
                    self.context.event(&pod, None, EventType::Warning, "VolumeConditionAbnormal", message);
                }
            }
        }
    }

    async fn measure(&self, disks: Option<Disks>, with_links: bool) -> Result<Summary, String> {
        let stats = self.context.cri.container_stats().await.map_err(|error| error.to_string())?;
        let mut by_pod: HashMap<String, Vec<pb::ContainerStats>> = HashMap::new();
        // Of one that has ended the runtime knows its disk only.
        for stat in stats.into_iter().filter(|stat| stat.cpu.as_ref().is_some_and(|cpu| cpu.usage_core_nano_seconds.is_some())) {
            let pod_uid = stat.attributes.as_ref().and_then(|attributes| attributes.labels.get(labels::POD_UID).cloned());
            by_pod.entry(pod_uid.unwrap_or_default()).or_default().push(stat);
        }
        let this = self.clone();
        run_blocking(move || {
            let claimed = if disks.is_some() { this.claimed() } else { Vec::new() };
            let now = base::clock::now();
            let links = if with_links { links("/proc/self/net/dev") } else { Vec::new() };
            let node = this.node(now, disks.as_ref(), &links)?;
            let groups = with_links.then(Groups::default);
            let pod = |shared: &Arc<Shared>| {
                let stats = by_pod.get(uid(&shared.pod()))?;
                Some(this.pod(shared, stats, disks.as_ref(), groups.as_ref(), &claimed))
            };
            let pods = this.workers.all().iter().filter_map(pod).collect();
            this.looks.lock().retain(|_, (at, ..)| nanos(now) - *at < KEPT_NS);
            let mut summary = Summary { node, pods, links, at_ms: now.as_millisecond() };
            if let Some(groups) = groups.filter(|_| this.context.has(Gate::KubeletPSI)) {
                unified::add_pressure(&mut summary, &groups);
            }
            if this.context.machine.read().swap_bytes > 0 {
                unified::add_swap(&mut summary, &Groups::default());
            }
            Ok(summary)
        })
        .await
    }

    fn node(&self, now: jiff::Timestamp, disks: Option<&Disks>, links: &[Link]) -> Result<Value, String> {
        let usage = self.context.cgroups.node_usage().map_err(|error| error.to_string())?;
        let (total, available) = info::memory_signal(&self.context.settings.features);
        let (swap_used, swap_available) = counters::swap();
        let started = jiff::Timestamp::from_second(counters::boot_time()).unwrap_or(now);
        let mut node = json!({
            "nodeName": self.context.settings.node_name,
            "startTime": time(started),
            "cpu": self.cpu("node", now, usage.cpu_ns),
            "memory": {"time": time(now), "availableBytes": available, "usageBytes": usage.memory_bytes.min(total),
                "workingSetBytes": total.saturating_sub(available), "rssBytes": usage.rss_bytes, "pageFaults": usage.page_faults,
                "majorPageFaults": usage.major_page_faults},
            "swap": {"time": time(now), "swapAvailableBytes": swap_available, "swapUsageBytes": swap_used},
        });
        let Some(disks) = disks else { return Ok(node) };
        node["fs"] = whole(&disks.node, now);
        node["runtime"] = json!({"imageFs": whole(&disks.images, now), "containerFs": whole(&disks.containers, now)});
        if let Some(network) = network(links, now) {
            node["network"] = network;
        }
        Ok(node)
    }

    /// `groups` is there if the links are wanted.
    fn pod(
        &self,
        shared: &Shared,
        stats: &[pb::ContainerStats],
        disks: Option<&Disks>,
        groups: Option<&Groups>,
        claimed: &[VolumeUse],
    ) -> PodUse {
        let pod = shared.pod();
        let now = base::clock::now();
        let runtime = shared.runtime();
        let usage = self.context.cgroups.pod_usage(&pod).unwrap_or_default();
        let group = self.context.cgroups.pod_parent(&pod);
        let start = self.context.statuses.get(uid(&pod)).and_then(|status| status.start_time);
        // In the network of the host all links are the host's.
        let has_own_links = runtime.ready_sandbox().is_some_and(|sandbox| !sandbox.host_network);
        let links = groups.filter(|_| has_own_links).map(|groups| groups.links_of_pod(&group)).unwrap_or_default();
        let volumes = claimed.iter().filter(|volume| volume.pod == uid(&pod));
        let limit = pod_limit_milli(&pod, "memory").and_then(|milli| u64::try_from(milli / 1000).ok()).filter(|limit| *limit > 0);
        let mut used = PodUse {
            pod_ref: json!({"name": name(&pod), "namespace": namespace(&pod), "uid": uid(&pod)}),
            start_time: start.map_or_else(|| time(now), |start| start.0.to_string()),
            containers: stats.iter().filter_map(|stat| self.container(stat, uid(&pod), &runtime, disks)).collect(),
            cpu: self.cpu(uid(&pod), now, usage.cpu_ns),
            memory: memory(&usage, limit, now),
            io: Value::Null,
            swap: Value::Null,
            ephemeral_storage: None,
            network: network(&links, now),
            volume: volumes.map(|volume| volume.summary(&time(now))).collect(),
            name: name(&pod).to_owned(),
            namespace: namespace(&pod).to_owned(),
            group,
            sandbox: runtime.ready_sandbox().map(|sandbox| sandbox.id.clone()).unwrap_or_default(),
            links,
            at_ms: now.as_millisecond(),
        };
        if let Some(disks) = disks {
            add_storage(&mut used, &log_directory(&self.context.settings.config.pod_logs_dir, &pod), &disks.node, now);
        }
        used
    }

    fn container(&self, stat: &pb::ContainerStats, pod: &str, runtime: &RuntimePod, disks: Option<&Disks>) -> Option<Use> {
        let number = |value: &Option<pb::UInt64Value>| value.as_ref().map_or(0, |value| value.value);
        let attributes = stat.attributes.as_ref()?;
        let name = attributes.metadata.as_ref()?.name.clone();
        let cpu = stat.cpu.as_ref()?;
        let measured = jiff::Timestamp::from_nanosecond(i128::from(cpu.timestamp)).ok().filter(|_| cpu.timestamp > 0);
        let now = measured.unwrap_or_else(base::clock::now);
        let record = runtime.containers.iter().find(|record| record.id == attributes.id);
        let started_ns = record.map_or(0, |record| record.started_ns);
        let memory = stat.memory.unwrap_or_default();
        let layer = stat.writable_layer.as_ref().zip(disks);
        // Without a limit runtimes say 0.
        let available = Some(number(&memory.available_bytes)).filter(|bytes| *bytes > 0);
        let memory = json!({"time": time(now), "workingSetBytes": number(&memory.working_set_bytes), "usageBytes": number(&memory.usage_bytes),
            "rssBytes": number(&memory.rss_bytes), "pageFaults": number(&memory.page_faults), "majorPageFaults": number(&memory.major_page_faults)});
        Some(Use {
            start_time: crate::pod::from_nanos(started_ns).map_or_else(|| time(now), |time| time.0.to_string()),
            cpu: self.cpu(&format!("{pod}/{}", attributes.id), now, number(&cpu.usage_core_nano_seconds)),
            memory: with_available(memory, available),
            io: Value::Null,
            swap: Value::Null,
            logs: None,
            rootfs: layer.map(|(layer, disks)| disk(&disks.containers, now, number(&layer.used_bytes), number(&layer.inodes_used))),
            name,
            id: attributes.id.clone(),
            image: record.map(|record| record.image.clone()).unwrap_or_default(),
            started_ns,
            at_ms: now.as_millisecond(),
        })
    }

    /// The counter, and its rate since the last look.
    fn cpu(&self, key: &str, now: jiff::Timestamp, counter: u64) -> Value {
        let at = nanos(now);
        let mut looks = self.looks.lock();
        let fresh = match looks.get(key) {
            None => (at, counter, 0),
            Some(&(then, before, rate)) if at - then < MIN_INTERVAL_NS => (then, before, rate),
            Some(&(then, before, _)) => (at, counter, rate(before, counter, at - then)),
        };
        looks.insert(key.to_owned(), fresh);
        json!({"time": time(now), "usageNanoCores": fresh.2, "usageCoreNanoSeconds": counter})
    }
}

fn nanos(at: jiff::Timestamp) -> i64 {
    i64::try_from(at.as_nanosecond()).unwrap_or(i64::MAX)
}

fn rate(before: u64, after: u64, elapsed_ns: i64) -> u64 {
    let used = u128::from(after.saturating_sub(before)) * 1_000_000_000;
    u64::try_from(used / u128::try_from(elapsed_ns.max(1)).unwrap_or(1)).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates() {
        assert_eq!(rate(0, 500_000_000, 1_000_000_000), 500_000_000);
        assert_eq!(rate(5, 3, 1_000_000_000), 0);
    }

    #[test]
    fn logs_and_layers_are_a_pods_ephemeral_storage() {
        let logs = tempfile::tempdir().unwrap();
        std::fs::create_dir(logs.path().join("c")).unwrap();
        std::fs::write(logs.path().join("c/0.log"), vec![1; 100_000]).unwrap();
        let container = Use { name: "c".into(), rootfs: Some(json!({"usedBytes": 1_000_000, "inodesUsed": 4})), ..Use::default() };
        let mut pod = PodUse { containers: vec![container], ..PodUse::default() };
        add_storage(&mut pod, logs.path(), &Disk::default(), jiff::Timestamp::UNIX_EPOCH);
        let told = serde_json::to_value(&pod).unwrap();
        let (own, all) = (&told["containers"][0]["logs"], &told["ephemeral-storage"]);
        assert!((100_000..200_000).contains(&own["usedBytes"].as_u64().unwrap()), "{told}");
        assert!((1_100_000..1_200_000).contains(&all["usedBytes"].as_u64().unwrap()), "{told}");
        assert_eq!((own["inodesUsed"].as_u64(), all["inodesUsed"].as_u64()), (Some(2), Some(7)));
    }

    #[test]
    fn memory_is_available_only_below_a_limit() {
        assert_eq!([None, Some(5)].map(|left| with_available(json!({}), left)), [json!({}), json!({"availableBytes": 5})]);
    }
}

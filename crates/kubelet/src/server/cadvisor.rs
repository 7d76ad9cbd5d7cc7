//! `/metrics/cadvisor`: what containers, pods and the node use, by the names and labels of cAdvisor's metrics (lib/metrics/prometheus.go there), as far as
//! dashboards read them.

use api::core::v1::NodeSystemInfo;
use base::scrape::{Family, Kind, Labels, labels};
use serde_json::Value;

use super::counters::{Bounds, GroupCounts, Groups, Link};
use super::stats::{PodUse, Summary, Use};
use crate::context::Machine;

const COUNTER: Kind = Kind::COUNTER;
const GAUGE: Kind = Kind::GAUGE;
/// Queries of pods' traffic ask for `image!=""`. Which image a sandbox has is the runtime's choice, and no field of the CRI tells it.
const SANDBOX_IMAGE: &str = "pause";

/// One cgroup: a container's, a pod's, or that of all.
struct Subject<'s> {
    container: &'s str,
    /// The cgroup's path.
    id: String,
    image: &'s str,
    /// The container's id.
    name: &'s str,
    namespace: &'s str,
    pod: &'s str,
    at_ms: i64,
    cpu: &'s Value,
    memory: &'s Value,
    io: &'s Value,
    started: f64,
    counts: GroupCounts,
}

impl Subject<'_> {
    /// In the order of their names, with one more where a metric has it.
    fn labels(&self, more: Option<(&str, &str)>) -> Labels {
        let mut pairs = vec![
            ("container", self.container),
            ("id", &self.id),
            ("image", self.image),
            ("name", self.name),
            ("namespace", self.namespace),
            ("pod", self.pod),
        ];
        pairs.extend(more);
        pairs.sort_unstable();
        labels(&pairs)
    }
}

fn number(value: &Value) -> f64 {
    value.as_f64().unwrap_or(0.0)
}

fn seconds(nanos: u64) -> f64 {
    nanos as f64 / 1e9
}

/// Reads the cgroups' files: for a thread that may block.
pub fn text(summary: &Summary, groups: &Groups) -> String {
    let mut subjects = vec![Subject {
        container: "",
        id: "/".into(),
        image: "",
        name: "",
        namespace: "",
        pod: "",
        at_ms: summary.at_ms,
        cpu: &summary.node["cpu"],
        memory: &summary.node["memory"],
        io: &summary.node["io"],
        started: 0.0,
        counts: groups.counts("/"),
    }];
    for pod in &summary.pods {
        subjects.push(of_pod(pod, groups));
        subjects.extend(pod.containers.iter().map(|container| of_container(pod, container, groups)));
    }
    let mut out = String::new();
    use_of(&subjects, &mut out);
    waits_of(&subjects, &mut out);
    pressure_of(&subjects, &mut out);
    disks_of(&subjects, &mut out);
    bounds_of(&subjects, &mut out);
    counts_of(&subjects, &mut out);
    network_of(summary, &mut out);
    out
}

/// What a pod's cgroup and those of its containers share.
fn within(pod: &PodUse) -> Subject<'_> {
    Subject {
        container: "",
        id: pod.group.clone(),
        image: "",
        name: "",
        namespace: &pod.namespace,
        pod: &pod.name,
        at_ms: pod.at_ms,
        cpu: &pod.cpu,
        memory: &pod.memory,
        io: &pod.io,
        started: 0.0,
        counts: GroupCounts::default(),
    }
}

fn of_pod<'s>(pod: &'s PodUse, groups: &Groups) -> Subject<'s> {
    Subject { counts: groups.counts(&pod.group), ..within(pod) }
}

fn of_container<'s>(pod: &'s PodUse, container: &'s Use, groups: &Groups) -> Subject<'s> {
    let group = groups.of_container(&pod.group, &container.id);
    Subject {
        container: &container.name,
        image: &container.image,
        name: &container.id,
        at_ms: container.at_ms,
        cpu: &container.cpu,
        memory: &container.memory,
        io: &container.io,
        started: container.started_ns as f64 / 1e9,
        counts: group.as_deref().map(|group| groups.counts(group)).unwrap_or_default(),
        id: group.unwrap_or_default(),
        ..within(pod)
    }
}

fn each(out: &mut String, name: &str, kind: Kind, help: &str, subjects: &[Subject<'_>], value: impl Fn(&Subject<'_>) -> Option<f64>) {
    let mut family = Family::new(name, kind, help);
    for subject in subjects {
        if let Some(value) = value(subject) {
            family.add_at(&subject.labels(None), value, subject.at_ms);
        }
    }
    family.write(out);
}

fn use_of(subjects: &[Subject<'_>], out: &mut String) {
    let mut cpu = Family::new("container_cpu_usage_seconds_total", COUNTER, "Cumulative cpu time consumed in seconds.");
    for subject in subjects {
        cpu.add_at(&subject.labels(Some(("cpu", "total"))), number(&subject.cpu["usageCoreNanoSeconds"]) / 1e9, subject.at_ms);
    }
    cpu.write(out);
    let memory = |field: &'static str| move |subject: &Subject<'_>| Some(number(&subject.memory[field]));
    let help = "Current memory usage in bytes, including all memory regardless of when it was accessed";
    each(out, "container_memory_usage_bytes", GAUGE, help, subjects, memory("usageBytes"));
    each(out, "container_memory_working_set_bytes", GAUGE, "Current working set in bytes.", subjects, memory("workingSetBytes"));
    each(out, "container_memory_rss", GAUGE, "Size of RSS in bytes.", subjects, memory("rssBytes"));
    each(out, "container_memory_cache", GAUGE, "Number of bytes of page cache memory.", subjects, |s| Some(s.counts.cache_bytes as f64));
    each(out, "container_memory_swap", GAUGE, "Container swap usage in bytes.", subjects, |s| Some(s.counts.swap_bytes as f64));
    let help = "Size of memory mapped files in bytes.";
    each(out, "container_memory_mapped_file", GAUGE, help, subjects, |s| Some(s.counts.mapped_bytes as f64));
    let help = "Start time of the container since unix epoch in seconds.";
    each(out, "container_start_time_seconds", GAUGE, help, subjects, |s| Some(s.started).filter(|started| *started > 0.0));
}

fn waits_of(subjects: &[Subject<'_>], out: &mut String) {
    let help = "Cumulative user cpu time consumed in seconds.";
    each(out, "container_cpu_user_seconds_total", COUNTER, help, subjects, |s| Some(seconds(s.counts.user_ns)));
    let help = "Cumulative system cpu time consumed in seconds.";
    each(out, "container_cpu_system_seconds_total", COUNTER, help, subjects, |s| Some(seconds(s.counts.system_ns)));
    // Without a quota there are no periods, and nothing is said.
    let limited = |value: fn(&GroupCounts) -> f64| move |s: &Subject<'_>| (s.counts.periods > 0).then(|| value(&s.counts));
    let help = "Number of elapsed enforcement period intervals.";
    each(out, "container_cpu_cfs_periods_total", COUNTER, help, subjects, limited(|c| c.periods as f64));
    let help = "Number of throttled period intervals.";
    each(out, "container_cpu_cfs_throttled_periods_total", COUNTER, help, subjects, limited(|c| c.throttled_periods as f64));
    let help = "Total time duration the container has been throttled.";
    each(out, "container_cpu_cfs_throttled_seconds_total", COUNTER, help, subjects, limited(|c| seconds(c.throttled_ns)));
}

fn pressure_of(subjects: &[Subject<'_>], out: &mut String) {
    for (index, resource) in ["cpu", "memory", "io"].into_iter().enumerate() {
        for (state, line, tasks) in [("stalled", "full", "all"), ("waiting", "some", "some")] {
            let (name, help) = (
                format!("container_pressure_{resource}_{state}_seconds_total"),
                format!("Seconds in which {tasks} tasks waited for {resource}"),
            );
            each(out, &name, COUNTER, &help, subjects, |s| Some([s.cpu, s.memory, s.io][index]["psi"][line]["total"].as_f64()? / 1e6));
        }
    }
}

fn bounds_of(subjects: &[Subject<'_>], out: &mut String) {
    let of = |value: fn(&Bounds) -> Option<u64>| move |s: &Subject<'_>| value(&s.counts.bounds).map(|value| value as f64);
    each(out, "container_spec_cpu_period", GAUGE, "CPU period of the container.", subjects, of(|b| Some(b.period_us)));
    each(out, "container_spec_cpu_quota", GAUGE, "CPU quota of the container.", subjects, of(|b| b.quota_us));
    each(out, "container_spec_cpu_shares", GAUGE, "CPU share of the container.", subjects, of(|b| Some(b.shares)));
    // Without a limit it is 0.
    let memory = of(|b| Some(b.memory_bytes.unwrap_or(0)));
    each(out, "container_spec_memory_limit_bytes", GAUGE, "Memory limit for the container.", subjects, memory);
}

fn counts_of(subjects: &[Subject<'_>], out: &mut String) {
    let of = |value: fn(&GroupCounts) -> u64| move |s: &Subject<'_>| Some(value(&s.counts) as f64);
    let help = "Last time a container was seen by the exporter";
    each(out, "container_last_seen", GAUGE, help, subjects, |s| Some((s.at_ms / 1000) as f64));
    each(out, "container_memory_failcnt", COUNTER, "Number of memory usage hits limits", subjects, of(|c| c.refusals));
    each(out, "container_memory_max_usage_bytes", GAUGE, "Maximum memory usage recorded in bytes", subjects, of(|c| c.peak_bytes));
    let help = "Count of out of memory events observed for the container";
    each(out, "container_oom_events_total", COUNTER, help, subjects, of(|c| c.oom_kills));
    let help = "Number of processes running inside the container.";
    each(out, "container_processes", GAUGE, help, subjects, of(|c| c.processes));
    each(out, "container_threads", GAUGE, "Number of threads running inside the container", subjects, of(|c| c.threads));
}

/// What the machine has, under the names that cAdvisor gives it.
pub fn machine(info: &NodeSystemInfo, machine: &Machine, out: &mut String) {
    let cores = machine.capacity.get("cpu").and_then(|cores| api::quantity::parse(&cores.0).ok()).map_or(0.0, |cores| cores.as_f64());
    let of = labels(&[("boot_id", &info.boot_id), ("machine_id", &info.machine_id), ("system_uuid", &info.system_uuid)]);
    for (name, help, value) in [
        ("machine_cpu_cores", "Number of logical CPU cores.", cores),
        ("machine_memory_bytes", "Amount of memory installed on the machine.", machine.memory_bytes as f64),
    ] {
        let mut family = Family::new(name, GAUGE, help);
        family.add(&of, value);
        family.write(out);
    }
}

fn disks_of(subjects: &[Subject<'_>], out: &mut String) {
    type Count = fn(&super::counters::DiskUse) -> u64;
    let families: [(&str, &str, Count); 4] = [
        ("container_fs_reads_bytes_total", "Cumulative count of bytes read", |disk| disk.read_bytes),
        ("container_fs_writes_bytes_total", "Cumulative count of bytes written", |disk| disk.written_bytes),
        ("container_fs_reads_total", "Cumulative count of reads completed", |disk| disk.reads),
        ("container_fs_writes_total", "Cumulative count of writes completed", |disk| disk.writes),
    ];
    for (name, help, count) in families {
        let mut family = Family::new(name, COUNTER, help);
        for subject in subjects {
            for disk in &subject.counts.disks {
                family.add_at(&subject.labels(Some(("device", &disk.device))), count(disk) as f64, subject.at_ms);
            }
        }
        family.write(out);
    }
}

fn network_of(summary: &Summary, out: &mut String) {
    type Count = fn(&Link) -> u64;
    let families: [(&str, &str, Count); 8] = [
        ("container_network_receive_bytes_total", "Cumulative count of bytes received", |link| link.received.bytes),
        ("container_network_receive_errors_total", "Cumulative count of errors encountered while receiving", |link| link.received.errors),
        ("container_network_receive_packets_dropped_total", "Cumulative count of packets dropped while receiving", |link| {
            link.received.dropped
        }),
        ("container_network_receive_packets_total", "Cumulative count of packets received", |link| link.received.packets),
        ("container_network_transmit_bytes_total", "Cumulative count of bytes transmitted", |link| link.sent.bytes),
        ("container_network_transmit_errors_total", "Cumulative count of errors encountered while transmitting", |link| link.sent.errors),
        ("container_network_transmit_packets_dropped_total", "Cumulative count of packets dropped while transmitting", |link| {
            link.sent.dropped
        }),
        ("container_network_transmit_packets_total", "Cumulative count of packets transmitted", |link| link.sent.packets),
    ];
    for (name, help, count) in families {
        let mut family = Family::new(name, COUNTER, help);
        for link in &summary.links {
            family.add_at(&labels(&[("id", "/"), ("interface", &link.name)]), count(link) as f64, summary.at_ms);
        }
        for pod in &summary.pods {
            let sandbox = Subject { image: SANDBOX_IMAGE, name: &pod.sandbox, ..within(pod) };
            for link in &pod.links {
                family.add_at(&sandbox.labels(Some(("interface", &link.name))), count(link) as f64, pod.at_ms);
            }
        }
        family.write(out);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::server::counters::Traffic;

    #[test]
    fn the_machine_by_its_ids() {
        let info = NodeSystemInfo { boot_id: "b".into(), machine_id: "m".into(), system_uuid: "s".into(), ..NodeSystemInfo::default() };
        let found = Machine { capacity: [("cpu".to_owned(), api::Quantity("2".into()))].into(), memory_bytes: 4096, ..Machine::default() };
        let mut text = String::new();
        machine(&info, &found, &mut text);
        for line in ["machine_cpu_cores 2", "machine_memory_bytes 4096"]
            .map(|line| line.replace(' ', "{boot_id=\"b\",machine_id=\"m\",system_uuid=\"s\"} "))
        {
            assert!(text.lines().any(|seen| seen == line), "{line}\n{text}");
        }
    }

    #[test]
    fn containers_pods_and_the_node_have_their_labels() {
        let container = Use {
            name: "c".into(),
            id: "abc".into(),
            image: "i:1".into(),
            at_ms: 5000,
            started_ns: 1_500_000_000,
            cpu: json!({"usageCoreNanoSeconds": 2_500_000_000_u64}),
            memory: json!({"workingSetBytes": 7, "usageBytes": 8, "rssBytes": 9}),
            ..Use::default()
        };
        let link = Link { name: "eth0".into(), received: Traffic { bytes: 3, ..Traffic::default() }, ..Link::default() };
        let pod = PodUse {
            name: "p".into(),
            namespace: "n".into(),
            group: "/kubepods/podu".into(),
            containers: vec![container],
            sandbox: "box".into(),
            links: vec![link],
            ..PodUse::default()
        };
        let summary = Summary { pods: vec![pod], node: json!({"cpu": {"usageCoreNanoSeconds": 1e9}}), ..Summary::default() };
        let folder = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(folder.path().join("memory/kubepods/podu/abc")).unwrap();
        std::fs::write(folder.path().join("memory/kubepods/podu/abc/memory.limit_in_bytes"), "4096\n").unwrap();
        let text = text(&summary, &Groups::at(folder.path()));
        let of = "container=\"c\",id=\"/kubepods/podu/abc\",image=\"i:1\",name=\"abc\",namespace=\"n\",pod=\"p\"";
        for line in [
            format!("container_memory_working_set_bytes{{{of}}} 7 5000"),
            format!("container_start_time_seconds{{{of}}} 1.5 5000"),
            format!("container_spec_memory_limit_bytes{{{of}}} 4096 5000"),
            format!("container_last_seen{{{of}}} 5 5000"),
            format!("container_oom_events_total{{{of}}} 0 5000"),
            format!("container_cpu_usage_seconds_total{{{}}} 2.5 5000", of.replace(",id", ",cpu=\"total\",id")),
            "container_network_receive_bytes_total{container=\"\",id=\"/kubepods/podu\",image=\"pause\",interface=\"eth0\",name=\"box\",\
                namespace=\"n\",pod=\"p\"} 3"
                .into(),
            "container_cpu_usage_seconds_total{container=\"\",cpu=\"total\",id=\"/\",image=\"\",name=\"\",namespace=\"\",pod=\"\"} 1"
                .into(),
        ] {
            assert!(text.lines().any(|seen| seen == line), "{line}\n{text}");
        }
        assert!(!text.contains("container_cpu_cfs_periods_total"), "no quota, no periods:\n{text}");
    }
}

//! Metrics in Prometheus' text, by upstream's names. Pure but for reading counters.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::scrape::{Family, Kind, Labels, labels};
use serde_json::Value;

use super::stats::Summary;
use super::volumes::{self, VolumeUse};
use crate::context::Context;
use crate::pod::worker::Shared;
use crate::pods::Workers;

/// A whole family at once: samples of (labels, value).
fn family(out: &mut String, name: &str, kind: Kind, help: &str, samples: &[(Labels, f64)]) {
    let mut family = Family::new(name, kind, help);
    samples.iter().for_each(|(labels, value)| family.add(labels, *value));
    family.write(out);
}

fn label(name: &str, value: &str) -> Labels {
    labels(&[(name, value)])
}

/// `/metrics`: the kubelet itself, and the volumes that pods have claimed. For a thread that may block.
pub fn own(context: &Context, workers: &Workers, claimed: &[VolumeUse]) -> String {
    let mut out = String::new();
    let all = workers.all();
    let with_sandbox = all.iter().filter(|shared| shared.runtime().ready_sandbox().is_some()).count();
    let mut states = [("created", 0.0), ("exited", 0.0), ("running", 0.0), ("unknown", 0.0)];
    for shared in &all {
        for record in &shared.runtime().containers {
            let index = match record.state {
                crate::runtime::State::Created => 0,
                crate::runtime::State::Exited => 1,
                crate::runtime::State::Running => 2,
                crate::runtime::State::Unknown => 3,
            };
            states[index].1 += 1.0;
        }
    }
    let containers = states.map(|(state, count)| (label("container_state", state), count));
    family(
        &mut out,
        "kubelet_running_pods",
        Kind::GAUGE,
        "Number of pods that have a running pod sandbox",
        &[(Labels::new(), with_sandbox as f64)],
    );
    family(&mut out, "kubelet_running_containers", Kind::GAUGE, "Number of containers currently running", &containers);
    family(
        &mut out,
        "kubelet_desired_pods",
        Kind::GAUGE,
        "The number of pods the kubelet is being instructed to run",
        &[(label("static", ""), all.len() as f64)],
    );
    family(
        &mut out,
        "kubelet_node_name",
        Kind::GAUGE,
        "The node's name. The count is always 1.",
        &[(label("node", &context.settings.node_name), 1.0)],
    );
    context.cri.meters.write(&mut out);
    family(&mut out, "volume_manager_total_volumes", Kind::GAUGE, "Number of volumes in Volume Manager", &volumes_of(context, &all));
    volumes::metrics(claimed, &mut out);
    out
}

/// The volumes of all pods by plugin: those that are wanted, and those that are up, which they are before a pod's sandbox is.
fn volumes_of(context: &Context, pods: &[Arc<Shared>]) -> Vec<(Labels, f64)> {
    let mut counts = BTreeMap::<_, f64>::new();
    for shared in pods.iter().filter(|shared| !shared.has_ended()) {
        let (pod, is_up) = (shared.pod(), shared.runtime().ready_sandbox().is_some());
        for volume in pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten()) {
            let plugin = crate::volumes::plugin(context, &pod, volume);
            for state in [Some("desired_state_of_world"), is_up.then_some("actual_state_of_world")].into_iter().flatten() {
                *counts.entry(labels(&[("plugin_name", plugin), ("state", state)])).or_default() += 1.0;
            }
        }
    }
    counts.into_iter().collect()
}

fn number(value: &Value) -> f64 {
    value.as_f64().unwrap_or(0.0)
}

/// `/metrics/resource` (pkg/kubelet/metrics/collectors/resource_metrics.go). A failure is a metric too.
pub fn resource(summary: Result<&Summary, &str>) -> String {
    let mut out = String::new();
    match summary {
        Ok(summary) => use_of(summary, &mut out),
        Err(cause) => tracing::warn!(cause, "cannot get container stats"),
    }
    let help = "1 if there was an error while getting container metrics, 0 otherwise";
    let failed = f64::from(u8::from(summary.is_err()));
    for name in ["resource_scrape_error", "scrape_error"] {
        family(&mut out, name, Kind::GAUGE, help, &[(Labels::new(), failed)]);
    }
    out
}

/// Names, labels and their order are upstream's; each sample has the time of its measurement.
fn use_of(summary: &Summary, out: &mut String) {
    let counter = |name, help| Family::new(name, Kind::COUNTER, help);
    let gauge = |name, help| Family::new(name, Kind::GAUGE, help);
    let mut container_cpu = counter("container_cpu_usage_seconds_total", "Cumulative cpu time consumed by the container in core-seconds");
    let mut container_memory = gauge("container_memory_working_set_bytes", "Current working set of the container in bytes");
    let mut started = gauge("container_start_time_seconds", "Start time of the container since unix epoch in seconds");
    let mut node_cpu = counter("node_cpu_usage_seconds_total", "Cumulative cpu time consumed by the node in core-seconds");
    let mut node_memory = gauge("node_memory_working_set_bytes", "Current working set of the node in bytes");
    let mut node_swap = gauge("node_swap_usage_bytes", "Current swap usage of the node in bytes. Reported only on non-windows systems");
    let mut pod_cpu = counter("pod_cpu_usage_seconds_total", "Cumulative cpu time consumed by the pod in core-seconds");
    let mut pod_memory = gauge("pod_memory_working_set_bytes", "Current working set of the pod in bytes");
    let mut pod_swap = gauge("pod_swap_usage_bytes", "Swap in use by the pod");
    let mut container_swap = gauge("container_swap_usage_bytes", "Swap in use by the container");
    let mut swap_limit = gauge("container_swap_limit_bytes", "Swap that the container may use");
    let seconds = |cpu: &Value| number(&cpu["usageCoreNanoSeconds"]) / 1e9;
    for pod in &summary.pods {
        let of_pod = labels(&[("namespace", &pod.namespace), ("pod", &pod.name)]);
        pod_cpu.add_at(&of_pod, seconds(&pod.cpu), pod.at_ms);
        pod_memory.add_at(&of_pod, number(&pod.memory["workingSetBytes"]), pod.at_ms);
        pod_swap.add_at(&of_pod, number(&pod.swap["swapUsageBytes"]), pod.at_ms);
        for container in &pod.containers {
            let of_container = labels(&[("container", &container.name), ("namespace", &pod.namespace), ("pod", &pod.name)]);
            container_cpu.add_at(&of_container, seconds(&container.cpu), container.at_ms);
            container_memory.add_at(&of_container, number(&container.memory["workingSetBytes"]), container.at_ms);
            let swapped = number(&container.swap["swapUsageBytes"]);
            container_swap.add_at(&of_container, swapped, container.at_ms);
            swap_limit.add_at(&of_container, swapped + number(&container.swap["swapAvailableBytes"]), container.at_ms);
            if container.started_ns > 0 {
                started.add(&of_container, container.started_ns as f64 / 1e9);
            }
        }
    }
    node_cpu.add_at(&[], seconds(&summary.node["cpu"]), summary.at_ms);
    node_memory.add_at(&[], number(&summary.node["memory"]["workingSetBytes"]), summary.at_ms);
    node_swap.add_at(&[], number(&summary.node["swap"]["swapUsageBytes"]), summary.at_ms);
    for family in [
        container_cpu,
        container_memory,
        started,
        swap_limit,
        container_swap,
        node_cpu,
        node_memory,
        node_swap,
        pod_cpu,
        pod_memory,
        pod_swap,
    ] {
        family.write(out);
    }
}

/// `/metrics/probes`.
pub fn probes(context: &Context) -> String {
    let mut samples: Vec<(Labels, f64)> =
        context.probe_totals.lock().iter().map(|(labels, count)| (labels.clone(), *count as f64)).collect();
    samples.sort_by(|a, b| a.0.cmp(&b.0));
    let mut out = String::new();
    let help = "Cumulative number of a liveness, readiness or startup probe for a container by result.";
    family(&mut out, "prober_probe_total", Kind::COUNTER, help, &samples);
    out
}

/// `/metrics/slis`: whether the kubelet does its work.
pub fn health(is_well: bool) -> String {
    let mut out = String::new();
    let check = labels(&[("name", "syncloop"), ("type", "healthz")]);
    family(&mut out, "kubernetes_healthcheck", Kind::GAUGE, "1 for checks that pass", &[(check, f64::from(u8::from(is_well)))]);
    out
}

/// The labels under which one probe attempt is counted.
pub fn probe_labels(kind: &str, result: &str, pod: &api::core::v1::Pod, container: &str) -> Labels {
    labels(&[
        ("container", container),
        ("namespace", crate::pod::namespace(pod)),
        ("pod", crate::pod::name(pod)),
        ("pod_uid", crate::pod::uid(pod)),
        ("probe_type", kind),
        ("result", result),
    ])
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::server::stats::{PodUse, Use};

    #[test]
    fn what_the_metrics_server_reads() {
        let container = Use {
            name: "c".into(),
            at_ms: 2000,
            started_ns: 1_500_000_000,
            cpu: json!({"usageCoreNanoSeconds": 250_000_000}),
            memory: json!({"workingSetBytes": 4096}),
            ..Use::default()
        };
        let pod = PodUse { name: "p".into(), namespace: "n".into(), containers: vec![container], ..PodUse::default() };
        let node = json!({"cpu": {"usageCoreNanoSeconds": 3_000_000_000_u64}, "memory": {"workingSetBytes": 5}});
        let text = resource(Ok(&Summary { node, pods: vec![pod], at_ms: 3000, ..Summary::default() }));
        for line in [
            "# TYPE container_cpu_usage_seconds_total counter",
            "container_cpu_usage_seconds_total{container=\"c\",namespace=\"n\",pod=\"p\"} 0.25 2000",
            "container_memory_working_set_bytes{container=\"c\",namespace=\"n\",pod=\"p\"} 4096 2000",
            "container_start_time_seconds{container=\"c\",namespace=\"n\",pod=\"p\"} 1.5",
            "node_cpu_usage_seconds_total 3 3000",
            "node_memory_working_set_bytes 5 3000",
            "resource_scrape_error 0",
        ] {
            assert!(text.lines().any(|seen| seen == line), "{line}\n{text}");
        }
        assert!(resource(Err("gone")).ends_with("\nscrape_error 1\n"));
    }
}

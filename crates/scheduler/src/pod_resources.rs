//! `/metrics/resources`: the requests and limits of each pod that has not finished (pkg/scheduler/metrics/resources).

use std::collections::BTreeMap;
use std::sync::Arc;

use api::quota::{Usage, pod_limits, pod_requests};
use base::scrape::{Family, Kind, labels};
use client::known::{KnownPod, KnownSpec};

pub fn text(pods: &[Arc<KnownPod>]) -> String {
    let mut all_requests = Family::new("kube_pod_resource_request", Kind::GAUGE, "Resources requested, by pod");
    let mut all_limits = Family::new("kube_pod_resource_limit", Kind::GAUGE, "Resource limits, by pod");
    let numbers = |usage: Usage| -> BTreeMap<String, f64> { usage.into_iter().map(|(name, amount)| (name, amount.as_f64())).collect() };
    for pod in pods {
        let is_finished = matches!(pod.status.as_ref().and_then(|status| status.phase.as_deref()), Some("Succeeded" | "Failed"));
        let Some(spec) = pod.spec.as_ref().filter(|_| !is_finished) else { continue };
        let (mut requests, mut limits) = (numbers(pod_requests(spec)), numbers(pod_limits(spec)));
        for (name, quantity) in spec.overhead.iter().flatten() {
            let overhead = api::quantity::parse(&quantity.0).map_or(0.0, |amount| amount.as_f64());
            *requests.entry(name.clone()).or_default() += overhead;
            limits.entry(name.clone()).and_modify(|limit| *limit += overhead);
        }
        add(&mut all_requests, pod, spec, &requests);
        add(&mut all_limits, pod, spec, &limits);
    }
    let mut text = String::new();
    all_limits.write(&mut text);
    all_requests.write(&mut text);
    text
}

fn add(family: &mut Family, pod: &KnownPod, spec: &KnownSpec, amounts: &BTreeMap<String, f64>) {
    let priority = spec.priority.map(|priority| priority.to_string()).unwrap_or_default();
    for (resource, amount) in amounts.iter().filter(|(_, amount)| **amount > 0.0) {
        let unit = match resource.as_str() {
            "cpu" => "cores",
            "memory" | "storage" | "ephemeral-storage" => "bytes",
            name if name.starts_with("hugepages-") => "bytes",
            _ => "",
        };
        let labels = labels(&[
            ("namespace", pod.metadata.namespace.as_deref().unwrap_or_default()),
            ("node", pod.node_name().unwrap_or_default()),
            ("pod", pod.metadata.name.as_deref().unwrap_or_default()),
            ("priority", &priority),
            ("resource", resource),
            ("scheduler", spec.scheduler_name.as_deref().unwrap_or_default()),
            ("unit", unit),
        ]);
        family.add(&labels, *amount);
    }
}

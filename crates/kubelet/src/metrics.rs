//! How long the kubelet's own work takes and how it ends, by the names that dashboards and alerts about nodes read (pkg/kubelet/metrics/metrics.go).

use std::collections::BTreeMap;
use std::time::Duration;

use base::scrape::{Family, Kind, Labels, labels};
use base::times::Times;
use parking_lot::Mutex;

const USUAL: &[f64] = &[0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0];
const STARTS: &[f64] = &[
    0.5, 1.0, 2.0, 3.0, 4.0, 5.0, 6.0, 8.0, 10.0, 20.0, 30.0, 45.0, 60.0, 120.0, 180.0, 240.0, 300.0, 360.0, 480.0, 600.0, 900.0, 1200.0,
    1800.0, 2700.0, 3600.0,
];
const STORAGE: &[f64] = &[0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 15.0, 25.0, 50.0, 120.0, 300.0, 600.0];
const CALLS: &[f64] = &[
    0.005,
    0.0125,
    0.03125,
    0.078125,
    0.1953125,
    0.48828125,
    1.220703125,
    3.0517578125,
    7.62939453125,
    19.073486328125,
    47.6837158203125,
    119.20928955078125,
    298.0232238769531,
    745.0580596923828,
];

/// What takes time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Work {
    Cgroups,
    Relist,
    RelistInterval,
    /// From the first word of a pod until it runs.
    PodStart,
    /// One look at a pod, and what it led to.
    PodSync,
    /// A call to the container runtime.
    Call,
    Storage,
}

impl Work {
    /// Name, help and buckets.
    fn family(self) -> (&'static str, &'static str, &'static [f64]) {
        match self {
            Self::Cgroups => ("kubelet_cgroup_manager_duration_seconds", "Duration in seconds for cgroup manager operations", USUAL),
            Self::Relist => ("kubelet_pleg_relist_duration_seconds", "Duration in seconds for relisting pods in PLEG", USUAL),
            Self::RelistInterval => ("kubelet_pleg_relist_interval_seconds", "Interval in seconds between relisting in PLEG", USUAL),
            Self::PodStart => ("kubelet_pod_start_duration_seconds", "Duration in seconds from first seeing a pod until it runs", STARTS),
            Self::PodSync => ("kubelet_pod_worker_duration_seconds", "Duration in seconds to sync a single pod", USUAL),
            Self::Call => ("kubelet_runtime_operations_duration_seconds", "Duration in seconds of runtime operations", CALLS),
            Self::Storage => ("storage_operation_duration_seconds", "Storage operation duration", STORAGE),
        }
    }
}

/// A certificate that the kubelet renews.
#[derive(Clone, Copy)]
pub enum Renewed {
    Client,
    Server,
}

/// The gauge and the counter of each, in the order of `Renewed`.
const RENEWED: [(&str, &str); 2] = [
    ("kubelet_certificate_manager_client_ttl_seconds", "kubelet_certificate_manager_client_expiration_renew_errors"),
    ("kubelet_certificate_manager_server_ttl_seconds", "kubelet_server_expiration_renew_errors"),
];

#[derive(Default)]
struct Renewals {
    ends: Option<jiff::Timestamp>,
    failed: u64,
}

#[derive(Default)]
struct Seen {
    times: BTreeMap<(Work, Labels), Times>,
    /// Calls to the runtime that failed, by labels.
    failed: BTreeMap<Labels, u64>,
    evictions: BTreeMap<Labels, u64>,
    terminations: BTreeMap<Labels, u64>,
    /// By the middle of the metric's name.
    starts: BTreeMap<&'static str, BTreeMap<Labels, u64>>,
    /// Nothing is said of a certificate that others renew.
    renewals: [Option<Renewals>; 2],
}

#[derive(Default)]
pub struct Metrics(Mutex<Seen>);

impl Metrics {
    pub fn took(&self, work: Work, took: Duration) {
        self.add(work, Labels::new(), took);
    }

    /// For work that is told apart by `operation_type`.
    pub fn operation(&self, work: Work, operation: &str, took: Duration) {
        self.add(work, labels(&[("operation_type", operation)]), took);
    }

    pub fn call(&self, operation: &str, took: Duration, has_failed: bool) {
        self.operation(Work::Call, operation, took);
        if has_failed {
            *self.0.lock().failed.entry(labels(&[("operation_type", operation)])).or_default() += 1;
        }
    }

    pub fn mounted(&self, plugin: &str, took: Duration, is_done: bool) {
        let status = if is_done { "success" } else { "fail-unknown" };
        let labels = labels(&[("migrated", "false"), ("operation_name", "volume_mount"), ("status", status), ("volume_plugin", plugin)]);
        self.add(Work::Storage, labels, took);
    }

    pub fn terminated(&self, container_type: &str, exit_code: i32, reason: &str) {
        let labels = labels(&[("container_type", container_type), ("exit_code", &exit_code.to_string()), ("reason", reason)]);
        *self.0.lock().terminations.entry(labels).or_default() += 1;
    }

    pub fn sandbox_started(&self, has_failed: bool) {
        self.count_start("pods", &[], true);
        self.count_start("pods_errors", &[], has_failed);
    }

    /// `has_failed` includes the pod's first containers, where a runtime without user namespaces may fail.
    pub fn user_namespace_started(&self, has_failed: bool) {
        self.count_start("user_namespaced_pods", &[], true);
        self.count_start("user_namespaced_pods_errors", &[], has_failed);
    }

    pub fn container_started(&self, container_type: &str, failure: Option<&str>) {
        self.count_start("containers", &[("container_type", container_type)], true);
        if let Some(code) = failure {
            self.count_start("containers_errors", &[("code", code), ("container_type", container_type)], true);
        }
    }

    fn count_start(&self, name: &'static str, pairs: &[(&'static str, &str)], counts: bool) {
        *self.0.lock().starts.entry(name).or_default().entry(labels(pairs)).or_default() += u64::from(counts);
    }

    pub fn evicted(&self, signal: &str) {
        *self.0.lock().evictions.entry(labels(&[("eviction_signal", signal)])).or_default() += 1;
    }

    /// `None` while there is no such certificate.
    pub fn certificate_ends(&self, which: Renewed, at: Option<jiff::Timestamp>) {
        self.0.lock().renewals[which as usize].get_or_insert_default().ends = at;
    }

    pub fn renewal_failed(&self, which: Renewed) {
        self.0.lock().renewals[which as usize].get_or_insert_default().failed += 1;
    }

    fn add(&self, work: Work, labels: Labels, took: Duration) {
        self.0.lock().times.entry((work, labels)).or_insert_with(|| Times::new(work.family().2)).add(took);
    }

    pub fn write(&self, out: &mut String) {
        let seen = self.0.lock();
        let mut families = BTreeMap::new();
        for ((work, labels), times) in &seen.times {
            let (name, help, _) = work.family();
            times.add_to(families.entry(work).or_insert_with(|| Family::new(name, Kind::HISTOGRAM, help)), labels);
        }
        families.into_values().for_each(|family| family.write(out));
        let calls = seen.times.iter().filter(|((work, _), _)| *work == Work::Call).map(|((_, labels), times)| (labels, times.count()));
        counter("kubelet_runtime_operations_total", "Cumulative number of runtime operations", calls, out);
        let failed = seen.failed.iter().map(|(labels, count)| (labels, *count));
        counter("kubelet_runtime_operations_errors_total", "Cumulative number of runtime operation errors", failed, out);
        let evictions = seen.evictions.iter().map(|(labels, count)| (labels, *count));
        counter("kubelet_evictions", "Cumulative number of pod evictions by eviction signal", evictions, out);
        let terminations = seen.terminations.iter().map(|(labels, count)| (labels, *count));
        counter("kubelet_terminated_containers_total", "Cumulative number of container terminations", terminations, out);
        for (name, counts) in &seen.starts {
            let help =
                if name.ends_with("_errors") { "Cumulative number of failed starts" } else { "Cumulative number of attempted starts" };
            counter(&format!("kubelet_started_{name}_total"), help, counts.iter().map(|(labels, count)| (labels, *count)), out);
        }
        for (renewals, (ttl, errors)) in seen.renewals.iter().zip(RENEWED) {
            let Some(Renewals { ends, failed }) = renewals else { continue };
            let left = ends.map_or(f64::INFINITY, |at| (at.as_second() - base::clock::now().as_second()) as f64);
            *out += &Family::single(ttl, Kind::GAUGE, "Seconds until the certificate expires", &[], left);
            *out += &Family::single(errors, Kind::COUNTER, "Failed certificate renewals", &[], *failed as f64);
        }
    }
}

fn counter<'s>(name: &str, help: &str, samples: impl Iterator<Item = (&'s Labels, u64)>, out: &mut String) {
    let mut family = Family::new(name, Kind::COUNTER, help);
    samples.for_each(|(labels, count)| family.add(labels, count as f64));
    family.write(out);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_labels_are_upstreams() {
        let meters = Metrics::default();
        meters.call("create_container", Duration::from_millis(10), false);
        meters.call("create_container", Duration::from_millis(20), true);
        meters.operation(Work::PodSync, "create", Duration::from_secs(1));
        meters.took(Work::Relist, Duration::from_millis(7));
        meters.mounted("kubernetes.io/secret", Duration::from_millis(50), true);
        meters.sandbox_started(false);
        meters.user_namespace_started(true);
        meters.container_started("container", Some("ErrImagePull"));
        let mut text = String::new();
        meters.write(&mut text);
        for line in [
            "kubelet_started_pods_total 1",
            "kubelet_started_pods_errors_total 0",
            "kubelet_started_user_namespaced_pods_errors_total 1",
            r#"kubelet_started_containers_errors_total{code="ErrImagePull",container_type="container"} 1"#,
            "# TYPE kubelet_runtime_operations_total counter",
            r#"kubelet_runtime_operations_total{operation_type="create_container"} 2"#,
            r#"kubelet_runtime_operations_errors_total{operation_type="create_container"} 1"#,
            r#"kubelet_runtime_operations_duration_seconds_bucket{operation_type="create_container",le="0.0125"} 1"#,
            r#"kubelet_pod_worker_duration_seconds_count{operation_type="create"} 1"#,
            r#"kubelet_pleg_relist_duration_seconds_bucket{le="0.01"} 1"#,
            r#"storage_operation_duration_seconds_count{migrated="false",operation_name="volume_mount",status="success",volume_plugin="kubernetes.io/secret"} 1"#,
        ] {
            assert!(text.lines().any(|seen| seen == line), "{line}\n{text}");
        }
        assert_eq!(text.matches("# TYPE kubelet_runtime_operations_duration_seconds histogram").count(), 1);
    }

    #[test]
    fn evictions_and_certificates_are_told() {
        let (meters, mut text) = (Metrics::default(), String::new());
        meters.write(&mut text);
        assert_eq!(text, "", "no certificate is renewed here");
        meters.evicted("memory.available");
        meters.certificate_ends(Renewed::Client, Some(base::clock::now() + Duration::from_secs(600)));
        meters.certificate_ends(Renewed::Server, None);
        meters.renewal_failed(Renewed::Server);
        meters.write(&mut text);
        for line in [
            r#"kubelet_evictions{eviction_signal="memory.available"} 1"#,
            "kubelet_certificate_manager_client_expiration_renew_errors 0",
            "kubelet_certificate_manager_server_ttl_seconds inf",
            "kubelet_server_expiration_renew_errors 1",
        ] {
            assert!(text.lines().any(|seen| seen == line), "{line}\n{text}");
        }
        let left = text.lines().find_map(|line| line.strip_prefix("kubelet_certificate_manager_client_ttl_seconds ")).unwrap();
        assert!((540..=600).contains(&left.parse::<i64>().unwrap()), "{left}");
    }
}

//! The scheduler's metrics under upstream's names, and where they are served.

use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use base::{Tasks, scrape};
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;
use serve::secure::Page;

use crate::config::Options;
use crate::placer::Placer;
use crate::scheduler::{SchedulerError, Shared};
use crate::state::queue::QueuedPod;

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Attempt {
    result: &'static str,
    profile: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Attempts {
    attempts: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct QueueName {
    queue: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Rejected {
    plugin: &'static str,
    profile: String,
}

type Histograms<L> = Family<L, Histogram, fn() -> Histogram>;

/// Upstream's main metrics (pkg/scheduler/metrics/metrics.go).
pub(crate) struct Metrics {
    attempts: Family<Attempt, Counter>,
    attempt_seconds: Histograms<Attempt>,
    algorithm_seconds: Histogram,
    sli_seconds: Histograms<Attempts>,
    pod_attempts: Histogram,
    preemptions: Counter,
    victims: Histogram,
}

impl Default for Metrics {
    fn default() -> Self {
        Self {
            attempts: Family::default(),
            attempt_seconds: Family::new_with_constructor(|| serve::histogram(exponential_buckets(0.001, 2.0, 15))),
            algorithm_seconds: serve::histogram(exponential_buckets(0.001, 2.0, 15)),
            sli_seconds: Family::new_with_constructor(|| serve::histogram(exponential_buckets(0.01, 2.0, 20))),
            pod_attempts: serve::histogram(exponential_buckets(1.0, 2.0, 5)),
            preemptions: Counter::default(),
            victims: serve::histogram(exponential_buckets(1.0, 2.0, 7)),
        }
    }
}

impl Metrics {
    /// A node was chosen, or none was found.
    pub fn decided(&self, took: Duration) {
        self.algorithm_seconds.observe(took.as_secs_f64());
    }

    /// `result`: scheduled, unschedulable or error.
    pub fn attempt(&self, result: &'static str, profile: &str, took: Duration) {
        let attempt = Attempt { result, profile: profile.to_owned() };
        self.attempts.get_or_create(&attempt).inc();
        self.attempt_seconds.get_or_create(&attempt).observe(took.as_secs_f64());
    }

    pub fn bound(&self, queued: &QueuedPod) {
        self.pod_attempts.observe(f64::from(queued.attempts));
        // Hardly anybody asks for more, and each number is a series.
        let attempts = Attempts { attempts: queued.attempts.min(16) };
        self.sli_seconds.get_or_create(&attempts).observe(queued.since.elapsed().as_secs_f64());
    }

    pub fn preempted(&self, victims: usize) {
        self.preemptions.inc();
        self.victims.observe(victims as f64);
    }

    fn registry(&self, state: &Placer) -> Registry {
        let mut registry = Registry::with_prefix("scheduler");
        registry.register("schedule_attempts", "Attempts to schedule pods, by result", self.attempts.clone());
        registry.register("scheduling_attempt_duration_seconds", "Time of one attempt, its binding included", self.attempt_seconds.clone());
        registry.register("scheduling_algorithm_duration_seconds", "Scheduling algorithm latency", self.algorithm_seconds.clone());
        registry.register("pod_scheduling_sli_duration_seconds", "Time from a pod's arrival to its binding", self.sli_seconds.clone());
        registry.register("pod_scheduling_attempts", "Attempts that a pod needed", self.pod_attempts.clone());
        registry.register("preemption_attempts", "Preemption attempts", self.preemptions.clone());
        registry.register("preemption_victims", "Victims per preemption attempt", self.victims.clone());
        let pending: Family<QueueName, Gauge> = Family::default();
        let counts = state.queue.pending();
        for (queue, count) in
            [("active", counts.active), ("backoff", counts.backoff), ("unschedulable", counts.unschedulable), ("gated", counts.gated)]
        {
            pending.get_or_create(&QueueName { queue }).set(count as i64);
        }
        registry.register("pending_pods", "Pending pods, by queue", pending);
        let incoming: Family<[(&'static str, &'static str); 2], Counter> = Family::default();
        for (&(event, queue), count) in &state.queue.incoming {
            incoming.get_or_create(&[("event", event), ("queue", queue)]).inc_by(*count);
        }
        registry.register("queue_incoming_pods", "Pods added to a queue, by event", incoming);
        let rejected: Family<Rejected, Gauge> = Family::default();
        for (plugin, profile) in state.queue.rejected() {
            rejected.get_or_create(&Rejected { plugin, profile: profile.to_owned() }).inc();
        }
        registry.register("unschedulable_pods", "Unschedulable pods, by plugin", rejected);
        let kept: Family<[(&'static str, &'static str); 1], Gauge> = Family::default();
        let (nodes, pods) = state.cluster.sizes();
        kept.get_or_create(&[("type", "nodes")]).set(nodes as i64);
        kept.get_or_create(&[("type", "pods")]).set(pods as i64);
        registry.register("cache_size", "Nodes and assigned pods in the scheduler cache", kept);
        registry
    }
}

pub(crate) fn metrics(shared: Arc<Shared>) -> serve::secure::Metrics {
    Arc::new(move |page, out| {
        if page == Page::PodResources {
            let pods = shared.pods.get().and_then(Weak::upgrade).map(|pods| pods.list());
            return out.add_text(&crate::pod_resources::text(&pods.unwrap_or_default()));
        }
        let registry = shared.metrics.registry(&shared.state.lock());
        out.add_registry(&registry)?;
        let name = "scheduler_framework_extension_point_duration_seconds";
        let mut points = scrape::Family::new(name, scrape::Kind::HISTOGRAM, "Time in all plugins of an extension point");
        shared.rules.profiles.iter().for_each(|profile| profile.timings.add_to(&mut points, &profile.scheduler_name));
        let mut text = String::new();
        points.write(&mut text);
        out.add_text(&text)
    })
}

/// Serves until the tasks stop.
pub(crate) async fn start(options: &Options, shared: Arc<Shared>, tasks: &Tasks) -> Result<(), SchedulerError> {
    let client = shared.client.clone();
    let metrics = metrics(shared);
    let server = serve::Secure { metrics, diagnostics: options.diagnostics(), client, certificate: options.certificate.clone() };
    let address = SocketAddr::new(options.bind_address, options.secure_port);
    server.start(address, "kube-scheduler", tasks).await?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;
    use crate::placer::Rules;
    use crate::state::PodInfo;

    #[test]
    fn names_and_labels_are_upstreams() {
        let metrics = Metrics::default();
        metrics.decided(Duration::from_millis(3));
        metrics.attempt("unschedulable", "packed", Duration::from_millis(3));
        let pod = serde_json::from_str(r#"{"metadata": {"uid": "p"}, "spec": {"containers": [], "schedulerName": "packed"}}"#).unwrap();
        let mut queued = QueuedPod::new(Arc::new(PodInfo::new(Arc::new(pod))), Instant::now());
        queued.attempts = 2;
        metrics.bound(&queued);
        let mut placer = Placer::new(Rules::new(Vec::new(), false), Arc::default(), Duration::from_secs(1), Duration::from_secs(10));
        placer.queue.put_unschedulable(queued, vec!["NodePorts"], false, Instant::now());
        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, &metrics.registry(&placer)).unwrap();
        for line in [
            r#"scheduler_schedule_attempts_total{result="unschedulable",profile="packed"} 1"#,
            r#"scheduler_scheduling_attempt_duration_seconds_count{result="unschedulable",profile="packed"} 1"#,
            "scheduler_scheduling_algorithm_duration_seconds_count 1",
            r#"scheduler_pod_scheduling_sli_duration_seconds_count{attempts="2"} 1"#,
            r#"scheduler_pending_pods{queue="unschedulable"} 1"#,
            r#"scheduler_unschedulable_pods{plugin="NodePorts",profile="packed"} 1"#,
            r#"scheduler_cache_size{type="nodes"} 0"#,
        ] {
            assert!(text.lines().any(|seen| seen == line), "{line}\n{text}");
        }
    }
}

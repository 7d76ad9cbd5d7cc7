//! The proxy's metrics under upstream's names. Source: pkg/proxy/metrics/metrics.go.

use client::ObjectKey;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;
use std::collections::HashMap;
use std::sync::atomic::AtomicU64;

#[derive(Clone, Debug)]
pub struct Metrics {
    pub sync_seconds: Histogram,
    pub programming_seconds: Histogram,
    pub last_sync_seconds: Gauge<f64, AtomicU64>,
    pub last_queued_seconds: Gauge<f64, AtomicU64>,
    pub sync_failures: Counter,
    pub endpoint_changes: Counter,
    pub service_changes: Counter,
}

impl Metrics {
    pub fn register(registry: &mut Registry) -> Self {
        let whole_seconds = (1..60).chain((60..120).step_by(5)).chain((120..=300).step_by(30)).map(f64::from);
        let metrics = Self {
            programming_seconds: serve::histogram([0.25, 0.5].into_iter().chain(whole_seconds)),
            sync_seconds: serve::histogram(exponential_buckets(0.001, 2.0, 15)),
            last_sync_seconds: Gauge::default(),
            last_queued_seconds: Gauge::default(),
            sync_failures: Counter::default(),
            endpoint_changes: Counter::default(),
            service_changes: Counter::default(),
        };
        let m = metrics.clone();
        registry.register(
            "kubeproxy_network_programming_duration_seconds",
            "Time from a pod or Service change to its rules",
            m.programming_seconds,
        );
        registry.register("kubeproxy_sync_proxy_rules_duration_seconds", "SyncProxyRules latency in seconds", m.sync_seconds);
        registry.register(
            "kubeproxy_sync_proxy_rules_last_timestamp_seconds",
            "The last time proxy rules were synced",
            m.last_sync_seconds,
        );
        registry.register(
            "kubeproxy_sync_proxy_rules_last_queued_timestamp_seconds",
            "The last time a sync of proxy rules was queued",
            m.last_queued_seconds,
        );
        registry.register("kubeproxy_sync_proxy_rules_nftables_sync_failures", "Failed writes of rules", m.sync_failures);
        registry.register("kubeproxy_sync_proxy_rules_endpoint_changes", "Changes of endpoints", m.endpoint_changes);
        registry.register("kubeproxy_sync_proxy_rules_service_changes", "Changes of services", m.service_changes);
        metrics
    }
}

/// The trigger times of EndpointSlices, in Unix milliseconds. Each counts once, and only if it is after the proxy's start.
pub struct Triggers {
    started: i64,
    latest: HashMap<ObjectKey, i64>,
    pending: Vec<i64>,
}

impl Triggers {
    pub fn since(started: i64) -> Self {
        Self { started, latest: HashMap::new(), pending: Vec::new() }
    }

    pub fn changed(&mut self, slice: ObjectKey, time: Option<i64>) {
        match time {
            None => _ = self.latest.remove(&slice),
            Some(time) if time > *self.latest.get(&slice).unwrap_or(&self.started) => {
                self.latest.insert(slice, time);
                self.pending.push(time);
            }
            Some(_) => {}
        }
    }

    pub fn programmed(&mut self, now: i64, metrics: &Metrics) {
        self.pending.drain(..).for_each(|time| metrics.programming_seconds.observe((now - time).max(0) as f64 / 1000.0));
    }
}

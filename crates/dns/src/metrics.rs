//! What is counted, under CoreDNS's names.

use std::sync::Arc;

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::metrics::info::Info;
use prometheus_client::registry::Registry;
use tokio::time::Instant;

/// What CoreDNS calls the server behind port 53.
pub const SERVER: &str = "dns://:53";

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
pub struct Request {
    pub server: &'static str,
    pub zone: Arc<str>,
    pub view: &'static str,
    pub proto: &'static str,
    /// 1 is IPv4, 2 is IPv6.
    pub family: &'static str,
    pub r#type: &'static str,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
pub struct Response {
    pub server: &'static str,
    pub zone: Arc<str>,
    pub view: &'static str,
    pub rcode: &'static str,
    pub plugin: &'static str,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
pub struct OfZone {
    pub server: &'static str,
    pub zone: Arc<str>,
    pub view: &'static str,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct OfProtocol {
    server: &'static str,
    zone: Arc<str>,
    view: &'static str,
    proto: &'static str,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct Plugin {
    server: &'static str,
    zone: Arc<str>,
    view: &'static str,
    name: &'static str,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct OfCache {
    server: &'static str,
    zones: Arc<str>,
    view: &'static str,
}

/// Denials are kept apart from successes.
#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct OfKind {
    server: &'static str,
    r#type: &'static str,
    zones: Arc<str>,
    view: &'static str,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
pub struct Upstream {
    pub proxy_name: &'static str,
    pub to: String,
    pub rcode: &'static str,
}

type Histograms<L> = Family<L, Histogram, fn() -> Histogram>;

#[derive(Clone, Debug)]
pub struct Metrics {
    pub requests: Family<Request, Counter>,
    pub responses: Family<Response, Counter>,
    pub signed_requests: Family<OfZone, Counter>,
    seconds: Histograms<OfZone>,
    request_bytes: Histograms<OfProtocol>,
    response_bytes: Histograms<OfProtocol>,
    plugins: Family<Plugin, Gauge>,
    cache_requests: Family<OfCache, Counter>,
    cache_hits: Family<OfKind, Counter>,
    cache_misses: Family<OfCache, Counter>,
    cache_entries: Family<OfKind, Gauge>,
    pub forward_seconds: Histograms<Upstream>,
    pub rejects: Counter,
    pub failed_reloads: Counter,
}

/// What is counted for each question of a server block: found once, since finding costs more than counting.
pub struct ServerMetrics {
    seconds: Histogram,
    /// Sizes of questions and answers, over UDP and TCP.
    udp: [Histogram; 2],
    tcp: [Histogram; 2],
    pub cache_requests: Counter,
    /// Successes and denials.
    pub cache_hits: [Counter; 2],
    pub cache_misses: Counter,
}

impl ServerMetrics {
    /// Takes in what a question took, and gives back the seconds. `sizes`: of the question and the answer.
    pub fn observe(&self, proto: &str, started: Instant, sizes: [usize; 2]) -> f64 {
        let seconds = started.elapsed().as_secs_f64();
        self.seconds.observe(seconds);
        let meters = if proto == "udp" { &self.udp } else { &self.tcp };
        meters.iter().zip(sizes).for_each(|(meter, size)| meter.observe(size as f64));
        seconds
    }
}

fn bytes() -> Histogram {
    Histogram::new([0.0, 100.0, 200.0, 300.0, 400.0, 511.0, 1023.0, 2047.0, 4095.0, 8291.0, 16e3, 32e3, 48e3, 64e3])
}

fn seconds() -> Histogram {
    Histogram::new(exponential_buckets(0.00025, 2.0, 16))
}

impl Metrics {
    pub fn register(registry: &mut Registry) -> Self {
        let metrics = Self {
            requests: Family::default(),
            responses: Family::default(),
            signed_requests: Family::default(),
            seconds: Family::new_with_constructor(seconds),
            request_bytes: Family::new_with_constructor(bytes),
            response_bytes: Family::new_with_constructor(bytes),
            plugins: Family::default(),
            cache_requests: Family::default(),
            cache_hits: Family::default(),
            cache_misses: Family::default(),
            cache_entries: Family::default(),
            forward_seconds: Family::new_with_constructor(seconds),
            rejects: Counter::default(),
            failed_reloads: Counter::default(),
        };
        let m = metrics.clone();
        let version = Info::new([("version", env!("CARGO_PKG_VERSION"))]);
        registry.register("coredns_build", "The version of this server", version);
        registry.register("coredns_dns_requests", "DNS requests by protocol, family and type", m.requests);
        registry.register("coredns_dns_responses", "DNS responses by code and by the plugin that made them", m.responses);
        registry.register("coredns_dns_do_requests", "DNS requests with the DNSSEC OK bit set", m.signed_requests);
        registry.register("coredns_dns_request_duration_seconds", "Seconds that a request took", m.seconds);
        registry.register("coredns_dns_request_size_bytes", "Bytes of requests", m.request_bytes);
        registry.register("coredns_dns_response_size_bytes", "Bytes of responses", m.response_bytes);
        registry.register("coredns_plugin_enabled", "Enabled plugins", m.plugins);
        registry.register("coredns_cache_requests", "Cache lookups", m.cache_requests);
        registry.register("coredns_cache_hits", "Cache hits", m.cache_hits);
        registry.register("coredns_cache_misses", "Cache misses", m.cache_misses);
        registry.register("coredns_cache_entries", "Cache entries", m.cache_entries);
        registry.register("coredns_proxy_request_duration_seconds", "Upstream request duration in seconds", m.forward_seconds);
        registry.register("coredns_forward_max_concurrent_rejects", "Queries rejected at the concurrency limit", m.rejects);
        registry.register("coredns_reload_failed", "Failed Corefile reloads", m.failed_reloads);
        metrics
    }

    pub fn meters(&self, zone: &Arc<str>) -> ServerMetrics {
        let (server, view, zones) = (SERVER, "", zone.clone());
        let sizes = |proto| {
            let labels = OfProtocol { server, zone: zone.clone(), view, proto };
            [self.request_bytes.get_or_create_owned(&labels), self.response_bytes.get_or_create_owned(&labels)]
        };
        let of_cache = OfCache { server, zones, view };
        ServerMetrics {
            seconds: self.seconds.get_or_create_owned(&OfZone { server, zone: zone.clone(), view }),
            udp: sizes("udp"),
            tcp: sizes("tcp"),
            cache_requests: self.cache_requests.get_or_create_owned(&of_cache),
            cache_hits: KINDS.map(|kind| self.cache_hits.get_or_create_owned(&of_kind(zone, kind))),
            cache_misses: self.cache_misses.get_or_create_owned(&of_cache),
        }
    }

    /// The plugins of a server block, which may have changed.
    pub fn set_plugins<'a>(&self, blocks: impl Iterator<Item = (&'a Arc<str>, Vec<&'static str>)>) {
        self.plugins.clear();
        for (zone, names) in blocks {
            for name in names {
                self.plugins.get_or_create(&Plugin { server: SERVER, zone: zone.clone(), view: "", name }).set(1);
            }
        }
    }

    /// How many successes and denials a server block keeps.
    pub fn set_entries(&self, zone: &Arc<str>, entries: [usize; 2]) {
        for (kind, count) in KINDS.into_iter().zip(entries) {
            self.cache_entries.get_or_create(&of_kind(zone, kind)).set(count as i64);
        }
    }
}

const KINDS: [&str; 2] = ["success", "denial"];

fn of_kind(zone: &Arc<str>, kind: &'static str) -> OfKind {
    OfKind { server: SERVER, r#type: kind, zones: zone.clone(), view: "" }
}

//! The server's metrics, with upstream's names (component-base, apiserver/pkg/endpoints/metrics): what the community's dashboards and alerts ask for.

pub mod admission;
mod scrape;
pub mod stores;

use std::sync::atomic::{AtomicI64, AtomicU64};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::StreamExt;
use hashbrown::HashMap;
use http::Response;
use parking_lot::RwLock;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::Registry;
use sha2::{Digest, Sha256};

pub use scrape::Scrape;

use crate::transport::body::Body;

/// What requests are told apart by.
#[derive(Clone, Copy, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
pub struct Labels {
    pub verb: &'static str,
    pub group: &'static str,
    pub version: &'static str,
    pub resource: &'static str,
    pub subresource: &'static str,
    pub scope: &'static str,
    pub component: &'static str,
}

#[derive(Clone, Copy, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct WithDryRun {
    #[prometheus(flatten)]
    of: Labels,
    /// `All`, or empty.
    dry_run: &'static str,
}

#[derive(Clone, Copy, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct WithCode {
    #[prometheus(flatten)]
    of: WithDryRun,
    code: u16,
}

#[derive(Clone, Copy, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct Ended {
    #[prometheus(flatten)]
    of: Labels,
    code: u16,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct Kind {
    request_kind: &'static str,
}

#[derive(Clone, Copy, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct Outdated {
    group: &'static str,
    version: &'static str,
    resource: &'static str,
    subresource: &'static str,
    removed_release: &'static str,
}

#[derive(Clone, Copy, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct Watched {
    group: &'static str,
    version: &'static str,
    resource: &'static str,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct OfStore {
    storage_cluster_id: String,
}

type Number = Gauge<i64, AtomicI64>;
type Times<L> = Family<L, Histogram, fn() -> Histogram>;

/// Something that is counted while this lives.
pub struct Counted(Number);

impl Counted {
    fn new(gauge: Number) -> Self {
        gauge.inc();
        Self(gauge)
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.0.dec();
    }
}

/// How a request went.
#[derive(Clone, Copy, Debug)]
pub struct Course {
    pub code: u16,
    pub is_dry_run: bool,
    /// It lasts as long as the client wants.
    pub is_long: bool,
    /// The server gave it up, or did not begin it.
    pub is_ended: bool,
    pub took: Duration,
    /// Of that, the time in queues and with webhooks.
    pub waited: Duration,
}

/// The metrics of requests of one kind, so that each request looks for them once.
struct Instruments {
    /// Those answered with 200 and with 201, once there are any.
    fine: [OnceLock<Counter>; 2],
    durations: Histogram,
    own_durations: Histogram,
    sizes: Histogram,
}

pub struct Metrics {
    pub registry: RwLock<Registry>,
    known: RwLock<HashMap<WithDryRun, Arc<Instruments>>>,
    requests: Family<WithCode, Counter>,
    durations: Times<WithDryRun>,
    own_durations: Times<Labels>,
    sizes: Times<Labels>,
    ended: Family<Ended, Counter>,
    outdated: Family<Outdated, Number>,
    /// Reads and writes.
    inflight: [Number; 2],
    long_running: Family<Labels, Number>,
    watch_events: Family<Watched, Counter>,
    store_sizes: Family<OfStore, Gauge<u64, AtomicU64>>,
}

/// The bounds of buckets for the time of a request, to this server or to a store.
const SECONDS: [f64; 23] =
    [0.005, 0.025, 0.05, 0.1, 0.2, 0.4, 0.6, 0.8, 1.0, 1.25, 1.5, 2.0, 3.0, 4.0, 5.0, 6.0, 8.0, 10.0, 15.0, 20.0, 30.0, 45.0, 60.0];

fn seconds() -> Histogram {
    serve::histogram(SECONDS)
}

fn own_seconds() -> Histogram {
    serve::histogram([0.05, 0.1, 0.2, 0.4, 0.6, 0.8, 1.0, 1.25, 1.5, 2.0, 3.0, 4.0, 5.0, 6.0, 8.0, 10.0, 15.0, 20.0, 30.0, 45.0, 60.0])
}

fn bytes() -> Histogram {
    serve::histogram((3..10).map(|power| 10f64.powi(power)))
}

impl Metrics {
    pub fn new() -> Self {
        let inflight: Family<Kind, Number> = Family::default();
        let of = |request_kind| inflight.get_or_create_owned(&Kind { request_kind });
        let metrics = Self {
            inflight: [of("readOnly"), of("mutating")],
            registry: RwLock::default(),
            known: RwLock::default(),
            requests: Family::default(),
            durations: Family::new_with_constructor(seconds),
            own_durations: Family::new_with_constructor(own_seconds),
            sizes: Family::new_with_constructor(bytes),
            ended: Family::default(),
            outdated: Family::default(),
            long_running: Family::default(),
            watch_events: Family::default(),
            store_sizes: Family::default(),
        };
        let mut registry = metrics.registry.write();
        let registry_of_server = registry.sub_registry_with_prefix("apiserver");
        registry_of_server.register("request", "Requests by verb, resource and code", metrics.requests.clone());
        let help = "Response latency, excluding long-running requests";
        registry_of_server.register("request_duration_seconds", help, metrics.durations.clone());
        let help = "Response latency, excluding queueing and webhooks";
        registry_of_server.register("request_sli_duration_seconds", help, metrics.own_durations.clone());
        registry_of_server.register("response_sizes", "Response size of reads in bytes", metrics.sizes.clone());
        registry_of_server.register("request_terminations", "Requests that the server rejected or terminated", metrics.ended.clone());
        registry_of_server.register("requested_deprecated_apis", "Deprecated APIs that were requested", metrics.outdated.clone());
        registry_of_server.register("current_inflight_requests", "Requests being served, by kind", inflight);
        registry_of_server.register("longrunning_requests", "Watches and streams being served", metrics.long_running.clone());
        registry_of_server.register("watch_events", "Events sent to watches", metrics.watch_events.clone());
        registry_of_server.register("storage_size_bytes", "Datastore size in bytes", metrics.store_sizes.clone());
        drop(registry);
        metrics
    }

    /// Counts a request among those in flight while the answer lives.
    pub fn count_inflight(&self, verb: &str) -> Counted {
        Counted::new(self.inflight[usize::from(!matches!(verb, "get" | "list"))].clone())
    }

    pub fn are_writes_under_way(&self) -> bool {
        self.inflight[1].get() > 0
    }

    /// The same for watches and streams.
    pub fn count_long(&self, labels: &Labels) -> Counted {
        Counted::new(self.long_running.get_or_create_owned(labels))
    }

    /// The size of a store, by its place in the cache's list.
    pub fn store_size(&self, store: usize) -> Gauge<u64, AtomicU64> {
        self.store_sizes.get_or_create_owned(&OfStore { storage_cluster_id: format!("etcd-{store}") })
    }

    /// Counts what one watch is told.
    pub fn watch_events(&self, group: &'static str, version: &'static str, resource: &'static str) -> Counter {
        self.watch_events.get_or_create_owned(&Watched { group, version, resource })
    }

    /// Somebody uses what will go.
    pub fn outdated(&self, labels: &Labels) {
        let Labels { group, version, resource, subresource, .. } = *labels;
        self.outdated.get_or_create(&Outdated { group, version, resource, subresource, removed_release: "" }).set(1);
    }

    fn meters(&self, key: &WithDryRun) -> Arc<Instruments> {
        if let Some(known) = self.known.read().get(key) {
            return known.clone();
        }
        let meters = Arc::new(Instruments {
            fine: Default::default(),
            durations: self.durations.get_or_create_owned(key),
            own_durations: self.own_durations.get_or_create_owned(&key.of),
            sizes: self.sizes.get_or_create_owned(&key.of),
        });
        self.known.write().entry(*key).or_insert(meters).clone()
    }

    /// Notes a request that is answered, and how long the answer is once it has been sent.
    pub fn answered(&self, labels: &Labels, course: &Course, response: Response<Body>) -> Response<Body> {
        let key = WithDryRun { of: *labels, dry_run: if course.is_dry_run { "All" } else { "" } };
        let count = |code| self.requests.get_or_create(&WithCode { of: key, code }).inc();
        if course.is_ended {
            self.ended.get_or_create(&Ended { of: *labels, code: course.code }).inc();
        }
        if course.is_long {
            count(course.code);
            return response;
        }
        let meters = self.meters(&key);
        match meters.fine.get(usize::from(course.code.wrapping_sub(200))) {
            Some(known) => known.get_or_init(|| self.requests.get_or_create_owned(&WithCode { of: key, code: course.code })).inc(),
            None => count(course.code),
        };
        meters.durations.observe(course.took.as_secs_f64());
        meters.own_durations.observe(course.took.saturating_sub(course.waited).as_secs_f64());
        if matches!(labels.verb, "GET" | "LIST") { response.map(|body| measured(body, &meters.sizes)) } else { response }
    }
}

/// The value of labels such as `apiserver_id_hash`.
pub fn hash_label(bytes: &[u8]) -> String {
    let mut label = "sha256:".to_owned();
    label.extend(Sha256::digest(bytes).iter().map(|byte| format!("{byte:02x}")));
    label
}

/// Notes the length of what is sent piece by piece when the last one is gone.
struct Size {
    bytes: usize,
    sizes: Histogram,
}

impl Size {
    /// By a call, so that a closure takes all of it and not the number alone.
    fn add(&mut self, bytes: usize) {
        self.bytes += bytes;
    }
}

impl Drop for Size {
    fn drop(&mut self) {
        self.sizes.observe(self.bytes as f64);
    }
}

fn measured(body: Body, sizes: &Histogram) -> Body {
    match body {
        Body::Chunks(chunks) => {
            let mut size = Size { bytes: 0, sizes: sizes.clone() };
            Body::chunks(chunks.inspect(move |chunk| size.add(chunk.as_ref().map_or(0, bytes::Bytes::len))))
        }
        Body::Full(bytes) => {
            sizes.observe(bytes.as_ref().map_or(0, bytes::Bytes::len) as f64);
            Body::Full(bytes)
        }
        other => other,
    }
}

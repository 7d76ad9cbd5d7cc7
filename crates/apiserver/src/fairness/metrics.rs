//! The metrics of priority and fairness, with upstream's names (apiserver/pkg/util/flowcontrol/metrics). Those of a flow are looked up once, not per
//! request.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64};
use std::time::Duration;

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::Registry;
use tokio::time::Instant;

use super::shares::{Demand, Share};
use super::usage::Kinds;
use super::width::Width;

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct OfLevel {
    priority_level: Arc<str>,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct OfFlow {
    priority_level: Arc<str>,
    flow_schema: Arc<str>,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct Refused {
    priority_level: Arc<str>,
    flow_schema: Arc<str>,
    reason: &'static str,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct Waited {
    priority_level: Arc<str>,
    flow_schema: Arc<str>,
    execute: &'static str,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct Ran {
    priority_level: Arc<str>,
    flow_schema: Arc<str>,
    r#type: &'static str,
}

type Number = Gauge<i64, AtomicI64>;
type Measure = Gauge<f64, AtomicU64>;
type Times<L> = Family<L, Histogram, fn() -> Histogram>;

fn seconds() -> Histogram {
    serve::histogram([0.0, 0.005, 0.02, 0.05, 0.1, 0.2, 0.5, 1.0, 2.0, 5.0, 10.0, 15.0, 30.0])
}

fn seats() -> Histogram {
    serve::histogram([1.0, 2.0, 4.0, 10.0])
}

fn lengths() -> Histogram {
    serve::histogram([0.0, 10.0, 25.0, 50.0, 100.0, 250.0, 500.0, 1000.0])
}

fn watches() -> Histogram {
    serve::histogram([0.0, 1.0, 10.0, 100.0, 1000.0, 10000.0])
}

#[derive(Clone)]
pub struct FairnessMetrics {
    refused: Family<Refused, Counter>,
    dispatched: Family<OfFlow, Counter>,
    waiting: Family<OfFlow, Number>,
    running: Family<OfFlow, Number>,
    seats: Family<OfFlow, Number>,
    waited: Times<Waited>,
    ran: Times<Ran>,
    /// Nominal, lower, upper and current limit.
    limits: [Family<OfLevel, Number>; 4],
    waiting_seats: Family<OfFlow, Number>,
    unaccommodated: Family<OfFlow, Counter>,
    widths: Times<OfFlow>,
    lengths: Times<OfFlow>,
    watches: Times<OfFlow>,
    /// The highest need of seats, its average, its deviation, and what is remembered of it; then what is aimed at.
    demands: [Family<OfLevel, Measure>; 5],
    /// The proportion of its target that every level was given last.
    pub fair: Measure,
    pub kinds: Arc<Kinds>,
}

impl FairnessMetrics {
    /// `limits`: of reads and of writes.
    pub fn new(registry: &mut Registry, limits: [usize; 2]) -> Self {
        let meters = Self {
            refused: Family::default(),
            dispatched: Family::default(),
            waiting: Family::default(),
            running: Family::default(),
            seats: Family::default(),
            waited: Family::new_with_constructor(seconds),
            ran: Family::new_with_constructor(seconds),
            limits: Default::default(),
            waiting_seats: Family::default(),
            unaccommodated: Family::default(),
            widths: Family::new_with_constructor(seats),
            lengths: Family::new_with_constructor(lengths),
            watches: Family::new_with_constructor(watches),
            demands: Default::default(),
            fair: Measure::default(),
            kinds: Arc::new(Kinds::new(limits, base::clock::monotonic())),
        };
        meters.register(registry);
        meters.register_rarer(registry);
        meters
    }

    fn register(&self, registry: &mut Registry) {
        let meters = self;
        registry.register("rejected_requests", "Requests refused by API Priority and Fairness", meters.refused.clone());
        registry.register("dispatched_requests", "Requests dispatched by API Priority and Fairness", meters.dispatched.clone());
        registry.register("current_inqueue_requests", "Requests waiting in queues", meters.waiting.clone());
        registry.register("current_executing_requests", "Requests executing; watches count during initialization", meters.running.clone());
        registry.register("current_executing_seats", "Seats taken by running requests", meters.seats.clone());
        registry.register("request_wait_duration_seconds", "How long requests waited in their queue", meters.waited.clone());
        registry.register("request_execution_seconds", "Request execution time; for watches, initialization only", meters.ran.clone());
        for (name, (help, family)) in ["nominal_limit_seats", "lower_limit_seats", "upper_limit_seats", "current_limit_seats"].iter().zip([
            ("Nominal seat limit of the priority level", &meters.limits[0]),
            ("Seats that the priority level never lends", &meters.limits[1]),
            ("The most seats that the priority level may have", &meters.limits[2]),
            ("Seats that the priority level has now", &meters.limits[3]),
        ]) {
            registry.register(*name, help, family.clone());
        }
    }

    fn register_rarer(&self, registry: &mut Registry) {
        registry.register("current_inqueue_seats", "Seats that waiting requests want", self.waiting_seats.clone());
        let help = "Requests that found no free seat when they came";
        registry.register("request_dispatch_no_accommodation", help, self.unaccommodated.clone());
        registry.register("work_estimated_seats", "Estimated maximum seats per request", self.widths.clone());
        let help = "Queue length after a request is enqueued";
        registry.register("request_queue_length_after_enqueue", help, self.lengths.clone());
        registry.register("watch_count_samples", "Number of watchers notified per mutating request", self.watches.clone());
        registry.register("seat_fair_frac", "Fair fraction of its target last allocated to each priority level", self.fair.clone());
        let helps = [
            ("demand_seats_high_watermark", "The most seats that were needed in the last period"),
            ("demand_seats_average", "How many seats were needed on average in the last period"),
            ("demand_seats_stdev", "The standard deviation of the seats that were needed in the last period"),
            ("demand_seats_smoothed", "Smoothed seat demand"),
            ("target_seats", "Target seats of the priority level"),
        ];
        for ((name, help), family) in helps.iter().zip(&self.demands) {
            registry.register(*name, *help, family.clone());
        }
    }

    pub fn flow(&self, level: &str, flow: &str) -> FlowMetrics {
        let (priority_level, flow_schema): (Arc<str>, Arc<str>) = (level.into(), flow.into());
        let of = OfFlow { priority_level: priority_level.clone(), flow_schema: flow_schema.clone() };
        let waited = Waited { priority_level: priority_level.clone(), flow_schema: flow_schema.clone(), execute: "true" };
        let ran = |r#type| Ran { priority_level: priority_level.clone(), flow_schema: flow_schema.clone(), r#type };
        // Each is cloned: a family would wait for itself while two of its metrics are looked at.
        FlowMetrics {
            all: self.clone(),
            dispatched: self.dispatched.get_or_create_owned(&of),
            waiting: self.waiting.get_or_create_owned(&of),
            running: self.running.get_or_create_owned(&of),
            seats: self.seats.get_or_create_owned(&of),
            waiting_seats: self.waiting_seats.get_or_create_owned(&of),
            unaccommodated: self.unaccommodated.get_or_create_owned(&of),
            widths: self.widths.get_or_create_owned(&of),
            lengths: self.lengths.get_or_create_owned(&of),
            watches: self.watches.get_or_create_owned(&of),
            waited: self.waited.get_or_create_owned(&waited),
            ran: [self.ran.get_or_create_owned(&ran("regular")), self.ran.get_or_create_owned(&ran("watch"))],
            of,
        }
    }

    pub fn limits(&self, level: &str, share: Share, now: usize) {
        let of = OfLevel { priority_level: level.into() };
        for (family, seats) in self.limits.iter().zip([share.nominal, share.least, share.most, now]) {
            family.get_or_create(&of).set(i64::try_from(seats).unwrap_or(i64::MAX));
        }
    }

    /// What a level has needed in the last period.
    pub fn demand(&self, level: &str, highest: usize, demand: &Demand) {
        let of = OfLevel { priority_level: level.into() };
        for (family, seats) in self.demands.iter().zip([highest as f64, demand.average, demand.deviation, demand.smoothed]) {
            family.get_or_create(&of).set(seats);
        }
    }

    pub fn target(&self, level: &str, seats: f64) {
        self.demands[4].get_or_create(&OfLevel { priority_level: level.into() }).set(seats);
    }
}

pub struct FlowMetrics {
    all: FairnessMetrics,
    of: OfFlow,
    dispatched: Counter,
    waiting: Number,
    running: Number,
    seats: Number,
    waited: Histogram,
    ran: [Histogram; 2],
    waiting_seats: Number,
    pub unaccommodated: Counter,
    widths: Histogram,
    lengths: Histogram,
    watches: Histogram,
}

impl FlowMetrics {
    pub fn began(&self, now: Instant, width: Width, is_write: bool) {
        self.dispatched.inc();
        self.running.inc();
        self.seats.inc_by(width.seats as i64);
        self.widths.observe(width.seats.max(width.after) as f64);
        width.watches.iter().for_each(|count| self.watches.observe(*count as f64));
        self.all.kinds.count(now, false, is_write, 1);
    }

    /// `length`: of the queue, with this request.
    pub fn lined_up(&self, now: Instant, seats: usize, length: usize, is_write: bool) {
        self.waiting.inc();
        self.waiting_seats.inc_by(seats as i64);
        self.lengths.observe(length as f64);
        self.all.kinds.count(now, true, is_write, 1);
    }

    /// It waits no longer.
    pub fn left(&self, now: Instant, seats: usize, is_write: bool) {
        self.waiting.dec();
        self.waiting_seats.dec_by(seats as i64);
        self.all.kinds.count(now, true, is_write, -1);
    }

    pub fn ended(&self, now: Instant, seats: usize, ran: Duration, is_watch: bool, is_write: bool) {
        self.all.kinds.count(now, false, is_write, -1);
        self.running.dec();
        self.seats.dec_by(seats as i64);
        self.ran[usize::from(is_watch)].observe(ran.as_secs_f64());
    }

    /// `runs`: until it was let through, not refused.
    pub fn waited(&self, took: Duration, runs: bool) {
        if runs {
            return self.waited.observe(took.as_secs_f64());
        }
        let OfFlow { priority_level, flow_schema } = self.of.clone();
        self.all.waited.get_or_create(&Waited { priority_level, flow_schema, execute: "false" }).observe(took.as_secs_f64());
    }

    pub fn refused(&self, reason: &'static str) {
        let OfFlow { priority_level, flow_schema } = self.of.clone();
        self.all.refused.get_or_create(&Refused { priority_level, flow_schema, reason }).inc();
    }
}

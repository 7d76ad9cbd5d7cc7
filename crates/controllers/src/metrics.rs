//! The controller manager's metrics, with upstream's names, labels and buckets.

use std::time::Duration;

use client::QueueObserver;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::{Metric, Registry};

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(crate) struct Name {
    pub name: &'static str,
}

type Histograms<L> = Family<L, Histogram, fn() -> Histogram>;
type Labels<const N: usize> = [(&'static str, &'static str); N];

/// Clones share their values.
#[derive(Clone)]
pub struct Metrics {
    depth: Family<Name, Gauge>,
    adds: Family<Name, Counter>,
    queued: Histograms<Name>,
    pub(crate) retries: Family<Name, Counter>,
    pub(crate) duration: Histograms<Name>,
    pub(crate) job_syncs: Family<Labels<3>, Counter>,
    pub(crate) job_sync_seconds: Histograms<Labels<3>>,
    pub(crate) jobs_finished: Family<Labels<3>, Counter>,
    pub(crate) job_pods_finished: Family<Labels<2>, Counter>,
    pub(crate) cron_skew_seconds: Histogram,
    evictions: Family<[(&'static str, String); 1], Counter>,
}

fn add<M: Metric + Clone>(registry: &mut Registry, name: &str, help: &str, metric: M) -> M {
    registry.register(name, help, metric.clone());
    metric
}

impl Metrics {
    pub fn new(registry: &mut Registry) -> Self {
        let times = || Histograms::<Name>::new_with_constructor(|| serve::histogram(exponential_buckets(1e-6, 10.0, 8)));
        let syncs = Histograms::<Labels<3>>::new_with_constructor(|| serve::histogram(exponential_buckets(0.004, 2.0, 15)));
        let skew = serve::histogram(exponential_buckets(1.0, 2.0, 10));
        Self {
            depth: add(registry, "workqueue_depth", "Current depth of the work queue", Family::default()),
            adds: add(registry, "workqueue_adds", "Items added to the work queue", Family::default()),
            queued: add(registry, "workqueue_queue_duration_seconds", "Seconds that an item waited for a worker", times()),
            retries: add(registry, "workqueue_retries", "Total number of work queue retries", Family::default()),
            duration: add(registry, "workqueue_work_duration_seconds", "Seconds that one reconcile took", times()),
            job_syncs: add(registry, "job_controller_job_syncs", "Job syncs", Family::default()),
            job_sync_seconds: add(registry, "job_controller_job_sync_duration_seconds", "Seconds that a Job sync took", syncs),
            jobs_finished: add(registry, "job_controller_jobs_finished", "Finished Jobs", Family::default()),
            job_pods_finished: add(registry, "job_controller_job_pods_finished", "Finished pods of Jobs", Family::default()),
            cron_skew_seconds: add(registry, "cronjob_controller_job_creation_skew_duration_seconds", "Delay of scheduled Jobs", skew),
            evictions: add(registry, "node_collector_evictions", "Nodes tainted for eviction", Family::default()),
        }
    }

    pub(crate) fn queue(&self, name: &'static str) -> Box<dyn QueueObserver> {
        let name = Name { name };
        Box::new(Queue {
            depth: self.depth.get_or_create_owned(&name),
            adds: self.adds.get_or_create_owned(&name),
            queued: self.queued.get_or_create_owned(&name),
        })
    }

    /// `zone` is the node lifecycle controller's key, `REGION:NUL:ZONE`. Text tools would take a page with a NUL for binary.
    pub(crate) fn evictions(&self, zone: &str) -> Counter {
        self.evictions.get_or_create_owned(&[("zone", zone.replace(":\0", "").trim_matches(':').to_owned())])
    }
}

struct Queue {
    depth: Gauge,
    adds: Counter,
    queued: Histogram,
}

impl QueueObserver for Queue {
    fn added(&self) {
        self.adds.inc();
        self.depth.inc();
    }

    fn taken(&self, waited: Duration) {
        self.depth.dec();
        self.queued.observe(waited.as_secs_f64());
    }
}

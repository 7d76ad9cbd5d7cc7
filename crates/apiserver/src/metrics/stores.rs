//! `etcd_request_*`: what the server asks of its stores, by operation and resource (apiserver/pkg/storage/etcd3/metrics). Every request passes here:
//! once a resource has been seen, its counters are found without a lock, a hash or an allocation.

use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;
use tokio::time::Instant;

use super::SECONDS;

/// In the order of `OPERATIONS`.
#[derive(Clone, Copy, Debug)]
pub enum Operation {
    Get,
    List,
    Create,
    Update,
    Delete,
}

const OPERATIONS: [&str; 5] = ["get", "list", "create", "update", "delete"];
const BRANCHES: usize = 16;

#[derive(Debug, Default)]
struct Series {
    /// Each request is in one; the last has no bound.
    buckets: [AtomicU64; SECONDS.len() + 1],
    nanoseconds: AtomicU64,
    errors: AtomicU64,
}

type Branch = OnceLock<Box<Node>>;

/// A resource in a tree that only grows. The nth byte of a name chooses the branch at the nth level, so the order in which resources come does not
/// make it deep.
#[derive(Debug)]
struct Node {
    name: Box<[u8]>,
    group: String,
    resource: String,
    series: [Series; OPERATIONS.len()],
    branches: [Branch; BRANCHES],
}

#[derive(Clone, Debug, Default)]
pub struct StoreMetrics(Arc<Branch>);

/// A request under way. One that is given up has failed.
pub struct Timed<'a> {
    series: &'a Series,
    began: Instant,
    has_failed: bool,
}

impl Timed<'_> {
    pub fn end<T, E>(mut self, result: Result<T, E>) -> Result<T, E> {
        self.has_failed = result.is_err();
        result
    }
}

impl Drop for Timed<'_> {
    fn drop(&mut self) {
        let took = self.began.elapsed();
        let seconds = took.as_secs_f64();
        let bucket = SECONDS.iter().position(|bound| seconds <= *bound).unwrap_or(SECONDS.len());
        self.series.buckets[bucket].fetch_add(1, Ordering::Relaxed);
        self.series.nanoseconds.fetch_add(took.as_nanos() as u64, Ordering::Relaxed);
        if self.has_failed {
            self.series.errors.fetch_add(1, Ordering::Relaxed);
        }
    }
}

impl StoreMetrics {
    /// `name` tells resources apart; `labels` gives group and resource, and is asked once for each name. All names of no resource count as the empty one.
    pub fn begin<'k>(&self, operation: Operation, name: &[u8], labels: impl Fn() -> (&'k str, &'k str)) -> Timed<'_> {
        let mut node = self.find(name, &labels);
        if node.resource.is_empty() {
            node = self.find(&[], &|| ("", ""));
        }
        Timed { series: &node.series[operation as usize], began: base::clock::monotonic(), has_failed: true }
    }

    fn find<'k>(&self, name: &[u8], labels: &dyn Fn() -> (&'k str, &'k str)) -> &Node {
        let new = || {
            let (group, resource) = labels();
            let (group, resource) = (group.to_owned(), resource.to_owned());
            Box::new(Node { name: name.into(), group, resource, series: Default::default(), branches: Default::default() })
        };
        let (mut node, mut bytes) = (self.0.get_or_init(new), name.iter());
        while *node.name != *name {
            node = node.branches[bytes.next().map_or(0, |byte| usize::from(*byte) % BRANCHES)].get_or_init(new);
        }
        node
    }

    /// What has been asked for at all.
    fn samples(&self) -> Vec<Sample<'_>> {
        let (mut samples, mut left) = (Vec::new(), vec![&*self.0]);
        while let Some(branch) = left.pop() {
            let Some(node) = branch.get() else { continue };
            left.extend(&node.branches);
            for (operation, series) in OPERATIONS.into_iter().zip(&node.series) {
                let bounds = SECONDS.into_iter().chain([f64::INFINITY]);
                let buckets: Vec<_> = bounds.zip(series.buckets.iter().map(|count| count.load(Ordering::Relaxed))).collect();
                samples.push(Sample {
                    labels: [("operation", operation), ("group", node.group.as_str()), ("resource", node.resource.as_str())],
                    count: buckets.iter().map(|(_, count)| count).sum(),
                    errors: series.errors.load(Ordering::Relaxed),
                    seconds: series.nanoseconds.load(Ordering::Relaxed) as f64 / 1e9,
                    buckets,
                });
            }
        }
        samples.retain(|sample| sample.count > 0);
        samples.sort_by_key(|sample| sample.labels);
        samples
    }
}

struct Sample<'a> {
    labels: [(&'static str, &'a str); 3],
    count: u64,
    errors: u64,
    seconds: f64,
    buckets: Vec<(f64, u64)>,
}

impl Collector for StoreMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let samples = self.samples();
        let help = "Datastore request latency";
        let mut durations = encoder.encode_descriptor("etcd_request_duration_seconds", help, None, MetricType::Histogram)?;
        for Sample { labels, count, seconds, buckets, .. } in &samples {
            durations.encode_family(labels)?.encode_histogram::<NoLabelSet>(*seconds, *count, buckets, None)?;
        }
        let mut requests = encoder.encode_descriptor("etcd_requests", "Datastore requests", None, MetricType::Counter)?;
        for Sample { labels, count, .. } in &samples {
            requests.encode_family(labels)?.encode_counter::<NoLabelSet, _, u64>(count, None)?;
        }
        let mut failed = encoder.encode_descriptor("etcd_request_errors", "Requests to stores that failed", None, MetricType::Counter)?;
        for Sample { labels, errors, .. } in &samples {
            failed.encode_family(labels)?.encode_counter::<NoLabelSet, _, u64>(errors, None)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn each_resource_has_its_own_counters() {
        let meters = StoreMetrics::default();
        // Some begin alike, some are the beginning of others.
        let names: Vec<String> = (0..300).map(|number| format!("a{number}")).collect();
        for name in &names {
            let begin = || meters.begin(Operation::Update, name.as_bytes(), || ("", name.as_str()));
            let slow = begin();
            tokio::time::sleep(Duration::from_millis(70)).await;
            assert!(slow.end(Ok::<(), ()>(())).is_ok() && begin().end(Err::<(), ()>(())).is_err());
            drop(begin());
        }
        let samples = meters.samples();
        assert_eq!(samples.len(), names.len());
        for sample in samples {
            assert_eq!((sample.labels[0].1, sample.count, sample.errors), ("update", 3, 2));
            assert_eq!((sample.buckets[0], sample.buckets[3]), ((0.005, 2), (0.1, 1)));
        }
    }
}

//! Metric families that are collected at scrape time. The `prometheus` crate encodes them: unlike `prometheus-client`, it supports sample timestamps and
//! counters without the `_total` suffix, and upstream's kubelet and etcd have both.

use prometheus::TextEncoder;
pub use prometheus::proto::MetricType as Kind;
use prometheus::proto::{Bucket, Counter, Gauge, Histogram, LabelPair, Metric, MetricFamily};

pub type Labels = Vec<(String, String)>;

pub fn labels(pairs: &[(&str, &str)]) -> Labels {
    pairs.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())).collect()
}

pub struct Family(MetricFamily);

impl Family {
    pub fn new(name: &str, kind: Kind, help: &str) -> Self {
        let mut family = MetricFamily::default();
        family.set_name(name.to_owned());
        family.set_help(help.to_owned());
        family.set_field_type(kind);
        Self(family)
    }

    /// The text of a family with one sample.
    pub fn single(name: &str, kind: Kind, help: &str, pairs: &[(&str, &str)], value: f64) -> String {
        let (mut family, mut text) = (Self::new(name, kind, help), String::new());
        family.add(&labels(pairs), value);
        family.write(&mut text);
        text
    }

    pub fn add(&mut self, labels: &[(String, String)], value: f64) {
        self.add_at(labels, value, 0);
    }

    /// `at_ms` is the time of measurement in Unix milliseconds; 0 omits it.
    pub fn add_at(&mut self, labels: &[(String, String)], value: f64, at_ms: i64) {
        let mut metric = labeled(labels);
        metric.set_timestamp_ms(at_ms);
        if self.0.get_field_type() == Kind::COUNTER {
            let mut counter = Counter::default();
            counter.set_value(value);
            metric.set_counter(counter);
        } else {
            let mut gauge = Gauge::default();
            gauge.set_value(value);
            metric.set_gauge(gauge);
        }
        self.0.mut_metric().push(metric);
    }

    /// `buckets` are upper bounds with cumulative counts.
    pub fn add_histogram(&mut self, labels: &[(String, String)], buckets: &[(f64, u64)], count: u64, sum: f64) {
        let bucket = |&(bound, count): &(f64, u64)| {
            let mut bucket = Bucket::default();
            bucket.set_upper_bound(bound);
            bucket.set_cumulative_count(count);
            bucket
        };
        let (mut metric, mut histogram) = (labeled(labels), Histogram::default());
        histogram.set_bucket(buckets.iter().map(bucket).collect());
        histogram.set_sample_count(count);
        histogram.set_sample_sum(sum);
        metric.set_histogram(histogram);
        self.0.mut_metric().push(metric);
    }

    /// A family without samples is omitted, as in Prometheus' Go client.
    pub fn write(self, out: &mut String) {
        if !self.0.get_metric().is_empty()
            && let Err(error) = TextEncoder::new().encode_utf8(&[self.0], out)
        {
            tracing::warn!(%error, "cannot encode a metric");
        }
    }
}

fn labeled(labels: &[(String, String)]) -> Metric {
    let pair = |(name, value): &(String, String)| {
        let mut pair = LabelPair::default();
        pair.set_name(name.clone());
        pair.set_value(value.clone());
        pair
    };
    Metric::from_label(labels.iter().map(pair).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_are_escaped_and_counter_names_are_kept() {
        let (mut family, mut text) = (Family::new("a", Kind::COUNTER, "Help."), String::new());
        family.add(&labels(&[("x", "q\"\\\n")]), 1.5);
        family.add_at(&[], 2.0, 3000);
        family.write(&mut text);
        Family::new("empty", Kind::GAUGE, "Help.").write(&mut text);
        assert_eq!(text, "# HELP a Help.\n# TYPE a counter\na{x=\"q\\\"\\\\\\n\"} 1.5\na 2 3000\n");
    }
}

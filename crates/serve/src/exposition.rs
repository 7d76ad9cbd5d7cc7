//! A page of metrics in Prometheus' text format, or in its protobuf format, which alone carries native histograms.

mod transcode;

use std::fmt;

use base::scrape::{Family, Kind};
use http::HeaderMap;
use prometheus_client::encoding::prometheus_protobuf::{self, prometheus_data_model::MetricFamily};
use prometheus_client::metrics::histogram::{Histogram, NativeHistogramConfig};
use prometheus_client::registry::Registry;
use prost::Message;

use crate::accept::{self, Clause};
use crate::plain::{Answer, PLAIN, text};

const PROTOBUF: &str = "application/vnd.google.protobuf; proto=io.prometheus.client.MetricFamily; encoding=delimited";

/// A histogram with these classic buckets, and native ones at upstream's resolution.
pub fn histogram(buckets: impl IntoIterator<Item = f64>) -> Histogram {
    Histogram::new_classic_and_native(buckets, NativeHistogramConfig::new(1.1).max_buckets(160))
}

/// The default format is text.
#[derive(Default)]
pub struct Exposition {
    is_protobuf: bool,
    body: Vec<u8>,
}

impl Exposition {
    pub(crate) fn negotiate(headers: &HeaderMap) -> Self {
        let is_protobuf = |clause: Clause<'_>| {
            clause.media_type() == "application/vnd.google.protobuf"
                && clause.parameter("proto") == Some("io.prometheus.client.MetricFamily")
                && clause.parameter("encoding") == Some("delimited")
        };
        let preferred = accept::clauses(headers).into_iter().find(|clause| is_protobuf(*clause) || clause.accepts_text());
        Self { is_protobuf: preferred.is_some_and(is_protobuf), body: Vec::new() }
    }

    pub fn add_registry(&mut self, registry: &Registry) -> fmt::Result {
        if self.is_protobuf {
            return self.add_families(&prometheus_protobuf::encode(registry)?);
        }
        let mut open_metrics = String::new();
        prometheus_client::encoding::text::encode(&mut open_metrics, registry)?;
        self.add_text(&base::scrape::plain(&open_metrics))
    }

    /// Adds the output of `base::scrape`.
    pub fn add_text(&mut self, text: &str) -> fmt::Result {
        if self.is_protobuf {
            return self.add_families(&transcode::families(text).ok_or(fmt::Error)?);
        }
        self.body.extend_from_slice(text.as_bytes());
        Ok(())
    }

    fn add_families(&mut self, families: &[MetricFamily]) -> fmt::Result {
        let mut sampled = families.iter().filter(|family| !family.metric.is_empty());
        sampled.try_for_each(|family| family.encode_length_delimited(&mut self.body).map_err(|_| fmt::Error))
    }

    pub(crate) fn add_process(&mut self) -> fmt::Result {
        let tasks = tokio::runtime::Handle::try_current().map_or(0, |runtime| runtime.metrics().num_alive_tasks());
        // The usual dashboards plot this to reveal leaks, and tasks leak in the same way.
        let tasks = Family::single("go_goroutines", Kind::GAUGE, "Live async tasks", &[], tasks as f64);
        self.add_text(&(client::metrics::text() + &base::process::text() + &tasks))
    }

    /// The content of a page in the text format.
    pub fn into_text(self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    pub(crate) fn respond(mut self, collect: impl FnOnce(&mut Self) -> fmt::Result) -> Answer {
        match collect(&mut self) {
            Ok(()) => text(200, if self.is_protobuf { PROTOBUF } else { base::scrape::CONTENT_TYPE }, self.body),
            Err(_) => text(500, PLAIN, "metrics are unavailable; see the log"),
        }
    }
}

#[cfg(test)]
mod tests {
    use api::features::{Features, Gate};
    use http::header::{ACCEPT, CONTENT_TYPE};
    use http_body_util::BodyExt;

    use super::*;

    #[tokio::test]
    async fn native_histograms_need_the_gate_and_protobuf() {
        let (mut registry, seconds) = (Registry::default(), histogram([1.0]));
        seconds.observe(0.5);
        registry.register("seconds", "Help", seconds);
        let scrape = |is_on, accept: &str| {
            let diagnostics = crate::Diagnostics::new("test", Features::default().with(Gate::NativeHistograms, is_on), [].into());
            diagnostics.metrics(&HeaderMap::from_iter([(ACCEPT, accept.parse().unwrap())]), |page| page.add_registry(&registry))
        };
        for answer in [scrape(false, PROTOBUF), scrape(true, &format!("{PROTOBUF};q=0.1,text/plain;q=0.5"))] {
            assert_eq!(answer.headers()[CONTENT_TYPE], base::scrape::CONTENT_TYPE);
        }
        let mut body = scrape(true, PROTOBUF).into_body().collect().await.unwrap().to_bytes();
        let families: Vec<_> = std::iter::from_fn(|| MetricFamily::decode_length_delimited(&mut body).ok()).collect();
        let seconds = families[0].metric[0].histogram.as_ref().unwrap();
        assert_eq!((seconds.schema, &seconds.positive_delta, seconds.bucket[0].cumulative_count), (3, &vec![1], 1));
        assert!(families.iter().any(|family| family.name == "kubernetes_feature_enabled" && family.metric.len() > 100));
    }
}

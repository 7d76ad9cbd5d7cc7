//! Request metrics under ingress-nginx's names. Labels come from rules, never from requests, and a rule's series end with it.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Weak};

use hashbrown::HashMap;
use parking_lot::Mutex;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};

use super::RequestRecord;
use crate::routes::{Backend, Source};

const SECONDS: [f64; 11] = [0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0];
const HISTOGRAMS: [(&str, &str); 4] = [
    ("nginx_ingress_controller_request_duration_seconds", "Time from the request's headers to the end of the response."),
    ("nginx_ingress_controller_header_duration_seconds", "Time from the request's headers to the backend's headers."),
    ("nginx_ingress_controller_request_size", "Bytes of the request body."),
    ("nginx_ingress_controller_response_size", "Bytes of the response body."),
];

/// A rule and the backend of each of its shares.
type Rule = (Source, Vec<Option<Backend>>);

#[derive(Debug, Default)]
pub struct Metrics(Mutex<HashMap<Rule, Weak<RouteMetrics>>>);

#[derive(Debug)]
pub struct RouteMetrics {
    rule: Rule,
    /// By share, method and status.
    series: Mutex<HashMap<(usize, &'static str, u16), Series>>,
}

#[derive(Clone, Debug)]
struct Series {
    requests: u64,
    histograms: [Histogram; 4],
}

impl Metrics {
    /// Shared with the same rule of the previous routing table.
    pub fn of(&self, source: &Source, backends: Vec<Option<Backend>>) -> Arc<RouteMetrics> {
        let (mut all, rule) = (self.0.lock(), (source.clone(), backends));
        all.get(&rule).and_then(Weak::upgrade).unwrap_or_else(|| {
            let new = Arc::new(RouteMetrics { rule: rule.clone(), series: Mutex::default() });
            all.insert(rule, Arc::downgrade(&new));
            new
        })
    }

    pub fn prune(&self) {
        self.0.lock().retain(|_, route| route.strong_count() > 0);
    }
}

impl RouteMetrics {
    pub(super) fn observe(&self, record: &RequestRecord) {
        let upstream = record.upstream.map(|(.., time)| time.as_secs_f64());
        let values =
            [Some(record.started.elapsed().as_secs_f64()), upstream, Some(record.body.received() as f64), Some(record.sent as f64)];
        let share = self.rule.1.iter().position(|backend| Some(backend) == self.rule.1.get(record.share)).unwrap_or(0);
        let (time, size) = (|| Histogram::new(SECONDS), || Histogram::new(exponential_buckets(10.0, 10.0, 7)));
        let mut all = self.series.lock();
        let new = || Series { requests: 0, histograms: [time(), time(), size(), size()] };
        let series = all.entry((share, record.method, record.status)).or_insert_with(new);
        series.requests += 1;
        series.histograms.iter().zip(values).for_each(|(histogram, value)| value.into_iter().for_each(|value| histogram.observe(value)));
    }

    /// The backend and the canary. As in ingress-nginx, a canary's requests count under the main Service.
    pub(super) fn backends(&self, share: usize) -> [Option<&Backend>; 2] {
        let backend = |at: usize| self.rule.1.get(at)?.as_ref();
        if self.rule.0.kind == crate::ownership::INGRESS && share > 0 { [backend(0), backend(share)] } else { [backend(share), None] }
    }

    fn labels(&self, (share, method, status): (usize, &str, u16)) -> [(&'static str, String); 9] {
        let (source, [backend, canary]) = (&self.rule.0, self.backends(share));
        [
            ("kind", source.kind.into()),
            ("namespace", source.namespace.clone()),
            ("ingress", source.name.clone()),
            ("host", crate::hosts::display(&source.host)),
            ("path", source.path.clone()),
            ("service", backend.map(|backend| backend.service.clone()).unwrap_or_default()),
            ("canary", canary.map(Backend::to_string).unwrap_or_default()),
            ("method", method.into()),
            ("status", status.to_string()),
        ]
    }
}

impl Collector for Metrics {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let routes: Vec<Arc<RouteMetrics>> = self.0.lock().values().filter_map(Weak::upgrade).collect();
        let mut all = BTreeMap::new();
        for route in routes {
            all.extend(route.series.lock().iter().map(|(key, series)| (route.labels(*key), series.clone())));
        }
        // Untyped, because the library would add `_total` to a counter, and dashboards use this name.
        let mut family =
            encoder.encode_descriptor("nginx_ingress_controller_requests", "Completed requests.", None, MetricType::Unknown)?;
        all.iter().try_for_each(|(labels, series)| family.encode_family(labels)?.encode_gauge(&series.requests))?;
        for (at, (name, help)) in HISTOGRAMS.into_iter().enumerate() {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Histogram)?;
            all.iter().try_for_each(|(labels, series)| series.histograms[at].encode(family.encode_family(labels)?))?;
        }
        Ok(())
    }
}

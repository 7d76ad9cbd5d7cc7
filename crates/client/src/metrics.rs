//! What became of this process's requests to API servers, under client-go's names (component-base/metrics/prometheus/restclient).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base::scrape::{Family, Kind, labels};
use base::times::Times;
use http::{Method, StatusCode};
use parking_lot::Mutex;

/// Upper ends in seconds.
const BUCKETS: [f64; 12] = [0.005, 0.025, 0.1, 0.25, 0.5, 1.0, 2.0, 4.0, 8.0, 15.0, 30.0, 60.0];

/// By host and method.
#[derive(Default)]
struct Seen {
    /// By status; `None`: no answer came.
    answers: BTreeMap<(Arc<str>, &'static str, Option<u16>), u64>,
    times: BTreeMap<(Arc<str>, &'static str), Times>,
}

static SEEN: Mutex<Seen> = Mutex::new(Seen { answers: BTreeMap::new(), times: BTreeMap::new() });

fn verb(method: &Method) -> &'static str {
    let known = ["GET", "POST", "PUT", "PATCH", "DELETE"];
    known.into_iter().find(|verb| *verb == method.as_str()).unwrap_or("OTHER")
}

impl Seen {
    fn answered(&mut self, host: &Arc<str>, method: &Method, status: Option<StatusCode>, took: Duration) {
        let verb = verb(method);
        *self.answers.entry((host.clone(), verb, status.map(|status| status.as_u16()))).or_default() += 1;
        self.times.entry((host.clone(), verb)).or_insert_with(|| Times::new(&BUCKETS)).add(took);
    }

    fn text(&self) -> String {
        let mut requests = Family::new("rest_client_requests_total", Kind::COUNTER, "Requests to API servers");
        for ((host, method, status), count) in &self.answers {
            let code = status.map_or_else(|| "<error>".to_owned(), |status| status.to_string());
            requests.add(&labels(&[("code", &code), ("host", host), ("method", method)]), *count as f64);
        }
        let mut latency = Family::new("rest_client_request_duration_seconds", Kind::HISTOGRAM, "Latency of requests to API servers");
        for ((host, verb), times) in &self.times {
            times.add_to(&mut latency, &labels(&[("host", host), ("verb", verb)]));
        }
        let mut text = String::new();
        requests.write(&mut text);
        latency.write(&mut text);
        text
    }
}

pub(crate) fn answered(host: &Arc<str>, method: &Method, status: Option<StatusCode>, took: Duration) {
    SEEN.lock().answered(host, method, status, took);
}

/// As a part of a page of metrics.
pub fn text() -> String {
    SEEN.lock().text()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_labels_are_client_gos() {
        let (mut seen, host) = (Seen::default(), Arc::from("10.0.0.1:6443"));
        seen.answered(&host, &Method::GET, Some(StatusCode::OK), Duration::from_millis(10));
        seen.answered(&host, &Method::GET, None, Duration::from_secs(90));
        let text = seen.text();
        for line in [
            "# TYPE rest_client_requests_total counter",
            r#"rest_client_requests_total{code="200",host="10.0.0.1:6443",method="GET"} 1"#,
            r#"rest_client_requests_total{code="<error>",host="10.0.0.1:6443",method="GET"} 1"#,
            r#"rest_client_request_duration_seconds_bucket{host="10.0.0.1:6443",verb="GET",le="0.005"} 0"#,
            r#"rest_client_request_duration_seconds_bucket{host="10.0.0.1:6443",verb="GET",le="60"} 1"#,
            r#"rest_client_request_duration_seconds_bucket{host="10.0.0.1:6443",verb="GET",le="+Inf"} 2"#,
            r#"rest_client_request_duration_seconds_count{host="10.0.0.1:6443",verb="GET"} 2"#,
        ] {
            assert!(text.lines().any(|seen| seen == line), "{line}\n{text}");
        }
    }
}

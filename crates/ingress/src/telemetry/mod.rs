//! What is recorded about each HTTP request, for the metrics and the access log.

mod access_log;
mod metrics;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use http::{Method, StatusCode};
use tokio::time::Instant;

pub use self::access_log::AccessLog;
use self::access_log::Entry;
pub use self::metrics::{Metrics, RouteMetrics};
use crate::body::RequestBody;

/// nginx's status for a client that left before the response.
const CLIENT_CLOSED: u16 = 499;

/// Reported when dropped, so that cancelled requests count too.
pub struct RequestRecord {
    pub started: Instant,
    /// `None` for subrequests.
    pub route: Option<Arc<RouteMetrics>>,
    /// The index of the chosen backend.
    pub share: usize,
    pub status: u16,
    pub sent: u64,
    pub log: Option<Box<Entry>>,
    method: &'static str,
    body: RequestBody,
    upstream: Option<(SocketAddr, StatusCode, Duration)>,
}

impl RequestRecord {
    pub fn new(method: &Method, body: &RequestBody, log: Option<Box<Entry>>) -> Self {
        // Clients must not be able to create label values.
        let known = ["GET", "POST", "PUT", "DELETE", "HEAD", "PATCH", "OPTIONS"].into_iter().find(|known| method == known);
        let (started, method) = (base::clock::monotonic(), known.unwrap_or("OTHER"));
        Self { started, route: None, share: 0, status: CLIENT_CLOSED, sent: 0, log, method, body: body.clone(), upstream: None }
    }

    pub fn upstream_responded(&mut self, pod: SocketAddr, status: StatusCode) {
        self.upstream = Some((pod, status, self.started.elapsed()));
    }
}

impl Drop for RequestRecord {
    fn drop(&mut self) {
        self.route.iter().for_each(|route| route.observe(self));
        self.log.iter().for_each(|entry| entry.write(self));
    }
}

//! API Priority and Fairness: which requests run now, which wait, which are refused (apiserver/pkg/util/flowcontrol). Flow schemas say to which
//! priority level a request belongs; each level has seats and queues of its own. Must not know what requests do.

mod dumps;
mod flows;
mod level;
mod metrics;
mod pace;
mod plain;
mod plan;
mod present;
mod queues;
mod reconciler;
mod retry;
mod scrape;
mod shares;
#[cfg(test)]
mod tests;
mod usage;
mod width;

use std::sync::Arc;
use std::time::Duration;

use http::{HeaderName, HeaderValue, Response};
use parking_lot::RwLock;
use prometheus_client::registry::Registry;

use crate::auth::Attributes;
use crate::options::Options;
use crate::transport::body::Body;
use crate::transport::response;
use flows::Flow;
pub use level::Seat;
use metrics::FairnessMetrics;
pub use pace::Pace;
use plain::Plain;
use plan::Plan;
pub use reconciler::{defaults, keep};
use scrape::Scrape;
pub use width::{TELLING_ONE, Width};

const FLOW_UID: HeaderName = HeaderName::from_static("x-kubernetes-pf-flowschema-uid");
const LEVEL_UID: HeaderName = HeaderName::from_static("x-kubernetes-pf-prioritylevel-uid");
/// Without a limit for requests; upstream's default of one minute, shared as below.
const WAIT: Duration = Duration::from_secs(15);

#[expect(clippy::large_enum_variant, reason = "a server has one")]
pub enum Fairness {
    On(Queued),
    /// `--enable-priority-and-fairness=false`: two limits, and no queue.
    Off(Plain),
}

/// Seats in levels, with queues before them.
pub struct Queued {
    plan: Arc<RwLock<Arc<Plan>>>,
    /// Seats of the whole server.
    seats: usize,
    /// How long a request may wait for one.
    wait: Duration,
    meters: FairnessMetrics,
}

/// What a request has been given.
#[derive(Default)]
pub struct Assignment {
    /// Whose it is: told in headers.
    flow: Option<Arc<Flow>>,
    seat: Option<Seat>,
    _plain: Option<plain::Permit>,
}

impl Fairness {
    pub fn new(options: &Options, registry: &mut Registry) -> Result<Self, String> {
        let (reads, writes) = (options.max_requests_inflight, options.max_mutating_requests_inflight);
        if !options.enable_priority_and_fairness {
            return Ok(Self::Off(Plain::new(reads, writes)));
        }
        if reads + writes == 0 {
            return Err(format!(
                "invalid configuration: MaxRequestsInFlight={reads} and MaxMutatingRequestsInFlight={writes}; they must add up to something \
                 positive"
            ));
        }
        let registry = registry.sub_registry_with_prefix("apiserver_flowcontrol");
        let meters = FairnessMetrics::new(registry, [reads, writes]);
        // A quarter of a request's time, as upstream.
        let wait = if options.request_timeout.is_zero() { WAIT } else { options.request_timeout / 4 };
        let (levels, flows) = reconciler::all_defaults();
        let plan = Plan::new(&levels, &flows, reads + writes, None, &meters);
        let plan = Arc::new(RwLock::new(Arc::new(plan)));
        registry.register_collector(Box::new(Scrape { plan: plan.clone(), kinds: meters.kinds.clone() }));
        Ok(Self::On(Queued { plan, seats: reads + writes, wait, meters }))
    }

    /// A page below `/debug/api_priority_and_fairness/`.
    pub fn dump(&self, page: &str, has_details: bool) -> Option<String> {
        match self {
            Self::On(queued) => dumps::page(&queued.plan.read(), page, has_details),
            Self::Off(_) => None,
        }
    }

    /// Waits for a seat. `width` is asked where seats are counted, with the most that one request may take there. `Err`: 429, with the place of the
    /// request for its headers.
    pub async fn enter(&self, asked: &Attributes<'_>, width: impl FnOnce(usize) -> Width) -> Result<Assignment, Assignment> {
        let queued = match self {
            Self::On(queued) => queued,
            Self::Off(plain) => {
                return plain
                    .enter(asked)
                    .map(|permit| Assignment { _plain: permit, ..Assignment::default() })
                    .ok_or_else(Assignment::default);
            }
        };
        let flow = queued.plan.read().find(asked);
        let width = if flow.level.is_exempt() { Width::ONE } else { width(flow.level.widest()) };
        let seat = level::enter(&flow, asked, width, queued.wait).await;
        let refused = seat.is_none();
        let place = Assignment { flow: Some(flow), seat, _plain: None };
        if refused { Err(place) } else { Ok(place) }
    }
}

impl Assignment {
    /// For one that has no seat, in upstream's words, which are no Status (server/filters/maxinflight.go).
    pub fn refusal(&self) -> Response<Body> {
        let seconds = self.flow.as_ref().map_or(1, |flow| flow.level.retry_after.lock().refuse(base::clock::now().as_second()));
        let mut response = response::text(429, "Too many requests, please try again later.\n");
        response.headers_mut().insert(http::header::RETRY_AFTER, HeaderValue::from(seconds));
        response
    }

    /// Names the flow schema and the priority level.
    pub fn tell(&self, response: &mut Response<Body>) {
        let Some(flow) = &self.flow else { return };
        let headers = response.headers_mut();
        let mut tell = |name: HeaderName, uid: &Option<HeaderValue>| uid.clone().map(|uid| headers.insert(name, uid));
        tell(FLOW_UID, &flow.uid);
        tell(LEVEL_UID, &flow.level_uid);
    }

    /// An answer that is made while it is sent keeps its seat, but no longer than `limit`: a client that reads slowly shall not hold it for ever.
    pub fn hold(mut self, response: Response<Body>, limit: Duration, tasks: &base::Tasks) -> Response<Body> {
        if !matches!(response.body(), Body::Chunks(_)) {
            return response;
        }
        let Some(seat) = self.seat.take() else { return response };
        let limit = if limit.is_zero() { Duration::MAX } else { limit };
        let (sent, ended) = tokio::sync::oneshot::channel::<()>();
        tasks.spawn("apiserver-seat", async move {
            _ = tokio::time::timeout(limit, ended).await;
            drop(seat);
        });
        response.map(|body| body.holding(sent))
    }
}

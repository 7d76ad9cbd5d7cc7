//! Counts of gRPC calls, as the interceptors of go-grpc-prometheus make them: each method of each service from the start, at zero.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use hyper::body::{Frame, SizeHint};
use tokio::time::Instant;
use tonic::body::Body;
use tonic::{Code, Status};

use super::messages::Messages;
use super::text::Page;
use super::{Clients, Counter};
use crate::server::gateway::schema::{Method, SERVICES};
use crate::server::unary;

const CODES: [(Code, &str); 17] = [
    (Code::Ok, "OK"),
    (Code::Cancelled, "Canceled"),
    (Code::Unknown, "Unknown"),
    (Code::InvalidArgument, "InvalidArgument"),
    (Code::DeadlineExceeded, "DeadlineExceeded"),
    (Code::NotFound, "NotFound"),
    (Code::AlreadyExists, "AlreadyExists"),
    (Code::PermissionDenied, "PermissionDenied"),
    (Code::ResourceExhausted, "ResourceExhausted"),
    (Code::FailedPrecondition, "FailedPrecondition"),
    (Code::Aborted, "Aborted"),
    (Code::OutOfRange, "OutOfRange"),
    (Code::Unimplemented, "Unimplemented"),
    (Code::Internal, "Internal"),
    (Code::Unavailable, "Unavailable"),
    (Code::DataLoss, "DataLoss"),
    (Code::Unauthenticated, "Unauthenticated"),
];

/// Upper bounds of `grpc_server_handling_seconds`, in milliseconds: those of Prometheus' client libraries.
const HANDLING_MS: [u64; 11] = [5, 10, 25, 50, 100, 250, 500, 1000, 2500, 5000, 10_000];

/// The counts of one method.
#[derive(Default)]
pub struct Call {
    pub started: Counter,
    pub received: Counter,
    pub sent: Counter,
    handled: [Counter; CODES.len()],
    /// How many took so long; the last are those that took longer.
    took: [Counter; HANDLING_MS.len() + 1],
    took_us: Counter,
}

impl Call {
    /// `began`: by `Calls::clock`.
    pub fn handled(&self, code: Code, began: Option<Instant>) {
        if let Some(at) = CODES.iter().position(|(known, _)| *known == code) {
            self.handled[at].inc();
        }
        if let Some(began) = began {
            let took = base::clock::monotonic().saturating_duration_since(began);
            let bucket = HANDLING_MS.iter().position(|bound| took <= Duration::from_millis(*bound)).unwrap_or(HANDLING_MS.len());
            self.took[bucket].inc();
            self.took_us.inc_by(u64::try_from(took.as_micros()).unwrap_or(u64::MAX));
        }
    }

    fn times(&self) -> (Vec<(f64, u64)>, u64, f64) {
        let mut count = 0;
        let bounds = HANDLING_MS.iter().zip(&self.took).map(|(bound, took)| {
            count += took.get();
            (*bound as f64 / 1e3, count)
        });
        let bounds = bounds.collect();
        (bounds, count + self.took[HANDLING_MS.len()].get(), self.took_us.get() as f64 / 1e6)
    }
}

/// In the order of `SERVICES`.
pub struct Calls {
    calls: Vec<Vec<Arc<Call>>>,
    measures: bool,
}

impl Default for Calls {
    fn default() -> Self {
        Self::new(false)
    }
}

impl Calls {
    /// `measures`: the times of calls too.
    pub fn new(measures: bool) -> Self {
        Self { calls: SERVICES.iter().map(|service| service.methods.iter().map(|_| Arc::default()).collect()).collect(), measures }
    }

    /// The time, where times are measured.
    pub fn clock(&self) -> Option<Instant> {
        self.measures.then(base::clock::monotonic)
    }

    pub fn of(&self, service: &str, method: &str) -> Option<(&Arc<Call>, &'static Method)> {
        let at = SERVICES.iter().position(|each| each.name == service)?;
        let methods = SERVICES[at].methods;
        let method = methods.iter().position(|each| each.name == method)?;
        Some((&self.calls[at][method], &methods[method]))
    }

    pub fn write(&self, page: &mut Page) {
        let all = || {
            SERVICES.iter().zip(&self.calls).flat_map(|(service, calls)| {
                service.methods.iter().zip(calls).map(|(method, call)| {
                    let labels = [("grpc_type", kind(method)), ("grpc_service", service.name), ("grpc_method", method.name)];
                    (labels, call)
                })
            })
        };
        type Count = fn(&Call) -> u64;
        let families: [(_, _, Count); 3] = [
            ("grpc_server_started_total", "Total number of RPCs started", |call| call.started.get()),
            ("grpc_server_msg_received_total", "Messages from clients", |call| call.received.get()),
            ("grpc_server_msg_sent_total", "Messages to clients", |call| call.sent.get()),
        ];
        for (name, help, count) in families {
            let mut family = page.counter(name, help);
            all().for_each(|(labels, call)| family.with(&labels, count(call)));
        }
        let mut family = page.counter("grpc_server_handled_total", "Total number of RPCs completed, by status code");
        for ([kind, service, method], call) in all() {
            for ((_, code), count) in CODES.iter().zip(&call.handled).filter(|(_, count)| count.get() > 0) {
                family.with(&[("grpc_code", *code), kind, service, method], count.get());
            }
        }
        if self.measures {
            let mut family = page.histogram("grpc_server_handling_seconds", "RPC handling latency in seconds");
            all().for_each(|(labels, call)| family.times(&labels, call.times()));
        }
    }
}

fn kind(method: &Method) -> &'static str {
    match (method.takes_stream, method.gives_stream) {
        (false, false) => "unary",
        (true, false) => "client_stream",
        (false, true) => "server_stream",
        (true, true) => "bidi_stream",
    }
}

/// Resolves when a stream must end, and why.
pub type End = Pin<Box<dyn Future<Output = Status> + Send>>;

/// The body of a stream's answer, which tells how the call ended.
pub struct Counted {
    body: Body,
    messages: Messages,
    clients: Arc<Clients>,
    call: Arc<Call>,
    began: Option<Instant>,
    end: Option<End>,
    /// What the trailers say; a client that leaves before them has cancelled.
    code: Code,
    /// The trailers were sent before the body's own.
    cut: bool,
}

impl Counted {
    pub fn new(body: Body, clients: Arc<Clients>, call: Arc<Call>, began: Option<Instant>, end: Option<End>) -> Self {
        Self { body, messages: Messages::default(), clients, call, began, end, code: Code::Cancelled, cut: false }
    }

    /// The last frame of a stream that does not go on.
    fn cut_short(&mut self, status: &Status) -> Frame<Bytes> {
        (self.end, self.cut, self.code) = (None, true, status.code());
        Frame::trailers(unary::trailers(status))
    }
}

impl hyper::body::Body for Counted {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if self.cut {
            return Poll::Ready(None);
        }
        if let Some(Poll::Ready(status)) = self.end.as_mut().map(|end| end.as_mut().poll(context)) {
            return Poll::Ready(Some(Ok(self.cut_short(&status))));
        }
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        match &frame {
            Some(Ok(frame)) => {
                if let Some(trailers) = frame.trailers_ref() {
                    self.code = Status::from_header_map(trailers).map_or(Code::Ok, |status| status.code());
                }
                if let Some(data) = frame.data_ref() {
                    let (begun, bytes) = self.messages.begin(data);
                    self.call.sent.inc_by(begun);
                    self.clients.sent.inc_by(bytes);
                }
            }
            Some(Err(status)) => self.code = status.code(),
            None => {}
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.cut || self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.call.handled(self.code, self.began);
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt;

    use super::*;

    #[tokio::test]
    async fn streams_end_with_their_trailers_or_are_cancelled() {
        let calls = Calls::new(true);
        let clients = Arc::new(Clients::default());
        let (call, method) = calls.of("etcdserverpb.Watch", "Watch").unwrap();
        assert!(method.gives_stream && calls.of("etcdserverpb.Watch", "Other").is_none());
        let trailers = |code: &str| {
            let mut headers = http::HeaderMap::new();
            headers.insert("grpc-status", code.parse().unwrap());
            let frames = futures::stream::iter([Ok::<_, Status>(Frame::data(Bytes::from("x"))), Ok(Frame::trailers(headers))]);
            Counted::new(Body::new(http_body_util::StreamBody::new(frames)), clients.clone(), call.clone(), None, None)
        };
        trailers("0").collect().await.unwrap();
        trailers("14").collect().await.unwrap();
        drop(trailers("0"));
        let waiting = futures::stream::pending::<Result<Frame<Bytes>, Status>>();
        let end: End = Box::pin(async { Status::unavailable("etcdserver: no leader") });
        let waiting = Body::new(http_body_util::StreamBody::new(waiting));
        let cut = Counted::new(waiting, clients, call.clone(), calls.clock(), Some(end)).collect().await.unwrap();
        assert_eq!(Status::from_header_map(cut.trailers().unwrap()).unwrap().message(), "etcdserver: no leader");
        let mut page = Page::default();
        calls.write(&mut page);
        let text = page.finish();
        for (code, count) in [("OK", 1), ("Unavailable", 2), ("Canceled", 1)] {
            let line = format!(
                "grpc_server_handled_total{{grpc_code=\"{code}\",grpc_type=\"bidi_stream\",grpc_service=\"etcdserverpb.Watch\",grpc_method=\"Watch\"}} {count}\n"
            );
            assert!(text.contains(&line), "{line}{text}");
        }
        let line =
            "grpc_server_handling_seconds_count{grpc_type=\"bidi_stream\",grpc_service=\"etcdserverpb.Watch\",grpc_method=\"Watch\"} 1\n";
        assert!(text.contains(line), "{text}");
        assert!(text.contains("grpc_server_started_total{grpc_type=\"unary\",grpc_service=\"etcdserverpb.KV\",grpc_method=\"Put\"} 0\n"));
    }
}

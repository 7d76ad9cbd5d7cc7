//! Connections to pods that speak HTTP/1.1 without TLS, as most do. Whoever waits for an answer moves its connection on himself, so that a request
//! needs no task of its own and wakes nobody else; between requests the connection is kept by its thread.

use std::cell::RefCell;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::LazyLock;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use hashbrown::HashMap;
use http::{Request, Response};
use http_body::{Frame, SizeHint};
use hyper::body::{Body, Incoming};
use hyper::client::conn::http1::{Builder, Connection, SendRequest};
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::task::coop::unconstrained;
use tokio::time::Instant;

use crate::body::RequestBody;
use crate::identity::{self, Identity};
use crate::upstream::{CONNECT_TIMEOUT, IDLE, MAX_HEADER_COUNT};

pub const SWEEP_INTERVAL: Duration = Duration::from_secs(5);

/// Bounds connections to pods: a single HTTP/2 client connection can need hundreds.
static SOCKETS: LazyLock<Semaphore> = LazyLock::new(|| Semaphore::new(connections::Budget::of_process().ingress_backends));

/// Requests share a connection only if they agree on all of this.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct Endpoint {
    pub address: SocketAddr,
    /// NetworkPolicies may have admitted the connection as ingress-nginx's.
    pub is_nginx: bool,
    /// For header names without a recorded case, which for an HTTP/1 client are those that the proxy adds.
    pub title_case: bool,
}

impl Endpoint {
    pub fn http1(self) -> Builder {
        let mut builder = Builder::new();
        builder.preserve_header_case(true).title_case_headers(self.title_case).max_headers(MAX_HEADER_COUNT);
        builder
    }
}

struct BackendConnection {
    permit: SemaphorePermit<'static>,
    pod: Endpoint,
    asks: SendRequest<RequestBody>,
    wire: Wire,
}

/// Boxed, since it is large and goes from hand to hand.
type Wire = Box<Connection<TokioIo<TcpStream>, RequestBody>>;

#[derive(Default)]
struct Kept {
    connections: HashMap<Endpoint, Vec<(BackendConnection, Instant)>>,
    is_watched: bool,
}

thread_local! {
    /// A connection belongs to the runtime of its thread.
    static KEPT: RefCell<Kept> = RefCell::default();
}

/// Why there is no answer.
#[derive(Clone)]
pub enum Fault {
    /// There was no connection, so another pod can be asked.
    Connect(String),
    Broken(String),
}

/// `make`: the request, perhaps once more. `repeats`: it does no harm if the pod hears it twice.
pub async fn ask(
    pod: Endpoint,
    identity: Option<&Identity>,
    connect_timeout: Duration,
    make: impl Fn() -> Request<RequestBody>,
    repeats: bool,
) -> Result<Response<UpstreamBody>, Fault> {
    // A pod may end a connection whenever nothing is asked, also while the next request is on its way.
    while let Some(connection) = kept(pod) {
        match connection.ask(make()).await {
            Ok(answer) => return Ok(answer),
            Err((error, was_sent)) if was_sent && !repeats => return Err(Fault::Broken(error.to_string())),
            Err(_) => {}
        }
    }
    let connection = BackendConnection::open(pod, identity, connect_timeout).await?;
    connection.ask(make()).await.map_err(|(error, _)| Fault::Broken(error.to_string()))
}

fn kept(pod: Endpoint) -> Option<BackendConnection> {
    KEPT.with_borrow_mut(|kept| kept.connections.get_mut(&pod)?.pop()).map(|(connection, _)| connection)
}

/// The permit must live as long as the connection.
pub async fn connect(
    pod: Endpoint,
    identity: Option<&Identity>,
    timeout: Duration,
) -> Result<(TcpStream, SemaphorePermit<'static>), Fault> {
    if SOCKETS.available_permits() == 0 {
        KEPT.with_borrow_mut(|kept| kept.connections.clear());
    }
    let permit = tokio::time::timeout(CONNECT_TIMEOUT, SOCKETS.acquire()).await.ok().and_then(Result::ok);
    let permit = permit.ok_or_else(|| Fault::Connect("too many connections to backends".into()))?;
    let stream = tokio::time::timeout(timeout, identity::connect(pod.address, identity)).await;
    let stream = stream.map_err(|_| Fault::Connect("timed out".into()))?.map_err(|error| Fault::Connect(error.to_string()))?;
    stream.set_nodelay(true).map_err(|error| Fault::Connect(error.to_string()))?;
    Ok((stream, permit))
}

impl BackendConnection {
    async fn open(pod: Endpoint, identity: Option<&Identity>, timeout: Duration) -> Result<Self, Fault> {
        let (stream, permit) = connect(pod, identity, timeout).await?;
        let (asks, wire) = pod.http1().handshake(TokioIo::new(stream)).await.map_err(|error| Fault::Broken(error.to_string()))?;
        Ok(Self { permit, pod, asks, wire: Box::new(wire) })
    }

    /// An error says whether the pod may have heard the request.
    async fn ask(self, request: Request<RequestBody>) -> Result<Response<UpstreamBody>, (hyper::Error, bool)> {
        let Self { permit, pod, mut asks, wire } = self;
        let said = request.body().clone();
        let mut wire = Some(wire);
        let mut answer = pin!(unconstrained(asks.try_send_request(request)));
        let answer = std::future::poll_fn(|context| {
            if wire.as_mut().is_some_and(|wire| Pin::new(wire).poll(context).is_ready()) {
                // What went wrong is told to who waits for the answer, at the latest when the connection goes.
                wire = None;
            }
            // Only the connection brings it, so there is nothing else to be woken by.
            answer.as_mut().poll(&mut Context::from_waker(Waker::noop()))
        });
        let answer = answer.await.map_err(|mut error| {
            let was_sent = error.take_message().is_none();
            (error.into_error(), was_sent)
        })?;
        let connection = match wire {
            // Some clients read nothing before they have said all, so that must not wait for them.
            Some(wire) if !said.is_end_stream() => {
                tokio::spawn(async move { (wire.await, permit) });
                None
            }
            wire => wire.map(|wire| Self { permit, pod, asks, wire }),
        };
        Ok(answer.map(|body| UpstreamBody { body, connection }.settled()))
    }

    /// Keeps it for the next request, if it can bear one.
    fn keep(mut self) {
        // At the limit, a request for another pod may be waiting for this permit.
        if !self.is_idle() || SOCKETS.available_permits() == 0 {
            return;
        }
        KEPT.with_borrow_mut(|kept| {
            kept.connections.entry(self.pod).or_default().push((self, base::clock::monotonic()));
            if !std::mem::replace(&mut kept.is_watched, true) {
                tokio::spawn(watch());
            }
        });
    }

    /// Whoever had it last is not woken by it any more.
    fn is_idle(&mut self) -> bool {
        Pin::new(&mut self.wire).poll(&mut Context::from_waker(Waker::noop())).is_pending() && self.asks.is_ready()
    }
}

/// Closes what has been idle for long, and what pods have ended.
async fn watch() {
    loop {
        tokio::time::sleep(SWEEP_INTERVAL).await;
        let is_over = KEPT.with_borrow_mut(|kept| {
            kept.connections.retain(|_, connections| {
                connections
                    .retain_mut(|(connection, since)| since.elapsed() < IDLE && SOCKETS.available_permits() > 0 && connection.is_idle());
                !connections.is_empty()
            });
            kept.is_watched = !kept.connections.is_empty();
            !kept.is_watched
        });
        if is_over {
            return;
        }
    }
}

/// The body of an answer.
pub struct UpstreamBody {
    body: Incoming,
    /// Where it comes from, unless a task of its own moves that on.
    connection: Option<BackendConnection>,
}

impl From<Incoming> for UpstreamBody {
    fn from(body: Incoming) -> Self {
        Self { body, connection: None }
    }
}

impl UpstreamBody {
    fn settled(mut self) -> Self {
        if self.body.is_end_stream() {
            self.release();
        }
        self
    }

    fn release(&mut self) {
        if let Some(connection) = self.connection.take() {
            connection.keep();
        }
    }
}

impl Body for UpstreamBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        let Self { body, connection } = &mut *self;
        let Some(BackendConnection { wire, .. }) = connection else { return Pin::new(body).poll_frame(context) };
        let mut quiet = Context::from_waker(Waker::noop());
        let mut frame = Pin::new(&mut *body).poll_frame(&mut quiet);
        if frame.is_pending() {
            if Pin::new(wire).poll(context).is_ready() {
                *connection = None;
            }
            frame = Pin::new(&mut *body).poll_frame(&mut quiet);
        }
        if matches!(frame, Poll::Ready(None)) || body.is_end_stream() {
            self.release();
        }
        frame
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    /// Answers as often as it likes on a connection, and hangs up when it is asked once more.
    async fn pod(times: usize) -> SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(async move {
            for number in 0.. {
                let (mut stream, _) = listener.accept().await.unwrap();
                for _ in 0..times {
                    assert!(stream.read(&mut [0; 1000]).await.unwrap() > 0);
                    let answer = format!("HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n1\r\n{number}\r\n0\r\n\r\n");
                    stream.write_all(answer.as_bytes()).await.unwrap();
                }
                let _ = stream.read(&mut [0; 1000]).await;
            }
        });
        address
    }

    async fn heard(address: SocketAddr, repeats: bool) -> Option<Bytes> {
        let pod = Endpoint { address, is_nginx: false, title_case: false };
        let make = || Request::get("/").header("host", "x").body(RequestBody::empty()).unwrap();
        Some(ask(pod, None, CONNECT_TIMEOUT, make, repeats).await.ok()?.into_body().collect().await.unwrap().to_bytes())
    }

    #[tokio::test]
    async fn connections_are_used_again_while_pods_keep_them() {
        let pod = pod(2).await;
        for expected in ["0", "0", "1", "1", "2"] {
            assert_eq!(heard(pod, true).await.as_deref(), Some(expected.as_bytes()));
        }
        assert_eq!(heard(pod, false).await.as_deref(), Some(&b"2"[..]));
        assert_eq!(heard(pod, false).await, None, "the pod may have done what it was asked");
        assert_eq!(heard(pod, false).await.as_deref(), Some(&b"3"[..]));
    }
}

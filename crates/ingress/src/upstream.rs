//! A request on its way to the pods of a Service: over connections that are kept open, to the next pod where one cannot be reached.

use std::net::SocketAddr;
use std::pin::pin;
use std::time::Duration;

use http::header::{CONTENT_LENGTH, HOST, HeaderValue, TRANSFER_ENCODING};
use http::request::Parts;
use http::uri::{PathAndQuery, Scheme};
use http::{Request, Response, StatusCode, Uri, Version};
use hyper::body::Body;

use crate::body::RequestBody;
use crate::identity::Identity;
use crate::keepalive::{self, Endpoint, Fault, UpstreamBody};
use crate::pool::Backends;
use crate::response::{Reply, plain};

pub const READ_TIMEOUT: Duration = Duration::from_secs(60);
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
pub const IDLE: Duration = Duration::from_secs(60);
/// So many pods are tried before the client is told that none answers.
pub const ATTEMPTS: usize = 3;
/// Bytes of headers in HTTP/2: the cookies of a single sign-on are more than the library's 16 KiB.
pub const MAX_HEADERS: u32 = 64 * 1024;
/// In HTTP/1; hyper's default is 100.
pub const MAX_HEADER_COUNT: usize = 1000;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Protocol {
    #[default]
    Http,
    /// HTTP/2 without TLS, as gRPC servers speak it.
    Http2,
    /// The certificate is verified only if the pool requires it.
    Https,
}

/// How long a backend may take to start its response.
#[derive(Clone, Copy, Debug)]
pub enum Deadline {
    None,
    Total(Duration),
    /// `send` between two chunks of the request body, then `read`.
    Idle {
        send: Duration,
        read: Duration,
    },
}

/// When another pod is tried. It always is after a failed connection attempt; otherwise only for requests without a body.
#[derive(Clone, Debug)]
pub struct Retry {
    pub tries: usize,
    pub within: Option<Duration>,
    pub on_error: bool,
    pub on_timeout: bool,
    pub statuses: Vec<StatusCode>,
    pub non_idempotent: bool,
}

impl Default for Retry {
    fn default() -> Self {
        Self { tries: ATTEMPTS, within: None, on_error: false, on_timeout: false, statuses: Vec::new(), non_idempotent: false }
    }
}

#[derive(Clone, Debug)]
pub struct Transport {
    /// `None`: as the Service's port says.
    pub protocol: Option<Protocol>,
    pub connect_timeout: Duration,
    pub deadline: Deadline,
    pub retry: Retry,
}

impl Default for Transport {
    fn default() -> Self {
        let deadline = Deadline::Idle { send: READ_TIMEOUT, read: READ_TIMEOUT };
        Self { protocol: None, connect_timeout: CONNECT_TIMEOUT, deadline, retry: Retry::default() }
    }
}

#[derive(Clone, Copy, Debug, thiserror::Error)]
pub enum Failure {
    #[error("no pod of the Service is ready")]
    NoPods,
    #[error("no pod of the Service can be reached")]
    Unreachable,
    #[error("the Service timed out")]
    Timeout,
    #[error("the Service's response was interrupted")]
    Interrupted,
    #[error("the Service cannot be verified: see its BackendTLSPolicy")]
    Unverifiable,
    #[error("the backend used an unsupported Transfer-Encoding")]
    Coding,
    #[error("the path is not valid")]
    InvalidPath,
    #[error("the request body exceeds proxy-body-size")]
    BodyTooLarge,
    #[error("the request body is incomplete or malformed")]
    InvalidBody,
    #[error("the request body did not arrive in time")]
    BodyTimeout,
    #[error("the node cannot buffer the request body: {0}")]
    Spool(std::io::ErrorKind),
    #[error("the ExternalName cannot be resolved")]
    Dns,
    #[error("the ExternalName's address is not allowed")]
    Forbidden,
    #[error("the ExternalName leads back to an ingress controller")]
    Loop,
    #[error("a snippet loops or is too costly for this request")]
    Snippet,
}

impl Failure {
    pub fn response(self) -> Reply {
        let status = match self {
            Self::BodyTimeout => StatusCode::REQUEST_TIMEOUT,
            Self::Loop => StatusCode::LOOP_DETECTED,
            Self::Snippet => StatusCode::INTERNAL_SERVER_ERROR,
            Self::NoPods | Self::Spool(_) | Self::Dns | Self::Forbidden => StatusCode::SERVICE_UNAVAILABLE,
            Self::Timeout => StatusCode::GATEWAY_TIMEOUT,
            Self::InvalidPath | Self::InvalidBody => StatusCode::BAD_REQUEST,
            Self::BodyTooLarge => StatusCode::PAYLOAD_TOO_LARGE,
            Self::Unreachable | Self::Interrupted | Self::Unverifiable | Self::Coding => StatusCode::BAD_GATEWAY,
        };
        plain(status, &self.to_string())
    }
}

pub struct UpstreamRequest<'a> {
    pub head: &'a Parts,
    pub body: RequestBody,
    pub transport: &'a Transport,
    /// The connection is to be used for another protocol afterwards.
    pub upgrades: bool,
    /// Set for a route of an ingress-nginx class.
    pub identity: Option<&'a Identity>,
}

impl UpstreamRequest<'_> {
    /// Also returns the pod that responded.
    pub async fn send(
        self,
        pool: &Backends,
        pods: impl Iterator<Item = SocketAddr>,
        default_protocol: Protocol,
    ) -> Result<(Response<UpstreamBody>, SocketAddr), Failure> {
        let (retry, protocol) = (&self.transport.retry, self.transport.protocol.unwrap_or(default_protocol));
        let is_replayable = self.body.is_end_stream() && (retry.non_idempotent || self.head.method.is_idempotent());
        let limit = retry.within.map(|limit| (base::clock::monotonic(), limit));
        let mut outcome = Err(Failure::NoPods);
        for pod in pods.take(retry.tries) {
            outcome = self.attempt_in_time(pool, pod, protocol).await.map(|response| (response, pod));
            let tries_next = match &outcome {
                Ok((response, _)) => is_replayable && retry.statuses.contains(&response.status()),
                Err(Failure::Unreachable) => true,
                Err(Failure::Timeout) => is_replayable && retry.on_timeout,
                Err(_) => is_replayable && retry.on_error,
            };
            if !tries_next || limit.is_some_and(|(started, limit)| started.elapsed() >= limit) {
                break;
            }
        }
        outcome
    }

    async fn attempt_in_time(&self, pool: &Backends, pod: SocketAddr, protocol: Protocol) -> Result<Response<UpstreamBody>, Failure> {
        let mut response = pin!(self.attempt(pool, pod, protocol));
        let (send, read) = match self.transport.deadline {
            Deadline::None => return response.await,
            Deadline::Total(limit) => return tokio::time::timeout(limit, response).await.unwrap_or(Err(Failure::Timeout)),
            Deadline::Idle { send, read } => (send, read),
        };
        let (started, mut left) = (base::clock::monotonic(), send.min(read));
        while !left.is_zero() {
            if let Ok(outcome) = tokio::time::timeout(left, &mut response).await {
                return outcome;
            }
            let limit = if self.body.is_end_stream() { read } else { send };
            left = limit.saturating_sub(self.body.moved().unwrap_or(started).max(started).elapsed()).min(read);
        }
        Err(Failure::Timeout)
    }

    async fn attempt(&self, pool: &Backends, pod: SocketAddr, protocol: Protocol) -> Result<Response<UpstreamBody>, Failure> {
        // RFC 9110, 9.2.2.
        let repeats = self.head.method.is_idempotent() && self.body.is_end_stream();
        let is_nginx = self.identity.is_some();
        let endpoint = Endpoint { address: pod, is_nginx, title_case: is_nginx && self.head.version != Version::HTTP_2 };
        let outcome = if protocol == Protocol::Http && pool.secured.is_none() && !self.upgrades {
            keepalive::ask(endpoint, self.identity, self.transport.connect_timeout, || self.in_http1(), repeats).await
        } else {
            // Boxed: a TLS handshake is large, and every request would carry it.
            Box::pin(pool.ask((endpoint, protocol), self, repeats)).await.map(|response| response.map(UpstreamBody::from))
        };
        let (failure, error) = match outcome {
            Ok(response) => return Ok(response),
            Err(Fault::Connect(error)) => (Failure::Unreachable, error),
            Err(Fault::Broken(error)) => (Failure::Interrupted, error),
        };
        tracing::debug!(%pod, error, "a request to a backend failed");
        Err(failure)
    }

    fn target(&self) -> PathAndQuery {
        self.head.uri.path_and_query().cloned().unwrap_or(PathAndQuery::from_static("/"))
    }

    pub fn in_http1(&self) -> Request<RequestBody> {
        let mut request = self.request(self.target().into());
        // hyper keeps the original case of header names there.
        request.extensions_mut().clone_from(&self.head.extensions);
        // Else the library would drop such a body of a GET.
        if !self.body.is_end_stream() && !request.headers().contains_key(CONTENT_LENGTH) {
            request.headers_mut().insert(TRANSFER_ENCODING, HeaderValue::from_static("chunked"));
        }
        request
    }

    /// There the host is a part of the address (RFC 9113, 8.3.1).
    pub fn in_http2(&self, is_tls: bool) -> Result<Request<RequestBody>, Fault> {
        let host = self.head.headers.get(HOST).map_or(&[][..], HeaderValue::as_bytes);
        let uri = Uri::builder().scheme(if is_tls { Scheme::HTTPS } else { Scheme::HTTP }).authority(host);
        let mut request = self.request(uri.path_and_query(self.target()).build().map_err(|error| Fault::Broken(error.to_string()))?);
        request.headers_mut().remove(HOST);
        Ok(request)
    }

    fn request(&self, uri: Uri) -> Request<RequestBody> {
        let mut request = Request::new(self.body.clone());
        (*request.method_mut(), *request.uri_mut(), *request.headers_mut()) = (self.head.method.clone(), uri, self.head.headers.clone());
        request
    }
}

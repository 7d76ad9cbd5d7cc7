//! Calls to servers that objects of the API name, by URL or as a Service, and to those of flags: webhooks, converters, issuers, other API servers. Connections are kept for the next
//! call. Must not know what is said.

mod dialer;
pub mod grpc;
mod named;
pub mod tls;

use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use hashbrown::HashMap;
use http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, HeaderValue, USER_AGENT};
use http::{Method, Request, Response, StatusCode};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioTimer;
use parking_lot::Mutex;

pub use named::{Logins, Named};
pub use tls::{Identity, Trust};

use self::dialer::{DialError, Dialer};
use crate::Objects;
use crate::egress::{Egress, Network};
use crate::transport::body::{RequestBody, request_body};

/// An idle connection is kept for so long, as Go's client does it.
const IDLE: Duration = Duration::from_secs(90);
/// No answer may be longer: a list of converted objects is as long as that of the stored ones.
const MAX_ANSWER: usize = 64 * 1024 * 1024;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Destination {
    /// `host:port`.
    Host {
        host: String,
        port: u16,
    },
    /// The same, by a way that was chosen for it.
    By {
        network: Network,
        host: String,
        port: u16,
    },
    Service {
        namespace: String,
        name: String,
        port: u16,
    },
}

impl Destination {
    /// Of `https://host[:port][/path]`, with the path.
    pub fn of_url(url: &str) -> Result<(Self, String), String> {
        match Self::of_server(url)? {
            (_, _, true) => Err(format!("{url:?} is not a URL of a server: only https is allowed")),
            (place, path, false) => Ok((place, path)),
        }
    }

    /// The same, and `true` for `http://...`.
    pub fn of_server(url: &str) -> Result<(Self, String, bool), String> {
        let bad = |why: &str| format!("{url:?} is not a URL of a server: {why}");
        let uri: http::Uri = url.parse().map_err(|error: http::uri::InvalidUri| bad(&error.to_string()))?;
        let (is_plain, usual) = match uri.scheme_str() {
            Some("https") => (false, 443),
            Some("http") => (true, 80),
            _ => return Err(bad("only https is allowed")),
        };
        let host = uri.host().filter(|host| !host.is_empty()).ok_or_else(|| bad("it has no host"))?;
        let path = uri.path_and_query().map_or("", |path| path.as_str());
        Ok((Self::Host { host: host.to_owned(), port: uri.port_u16().unwrap_or(usual) }, path.to_owned(), is_plain))
    }

    /// Of a `ServiceReference` in any of the API's groups.
    pub fn of_service(namespace: &str, name: &str, port: Option<i32>) -> Self {
        let port = port.and_then(|port| u16::try_from(port).ok()).unwrap_or(443);
        Self::Service { namespace: namespace.to_owned(), name: name.to_owned(), port }
    }

    /// What the server calls itself in its certificate.
    fn server_name(&self) -> String {
        match self {
            Self::Host { host, .. } | Self::By { host, .. } => host.trim_matches(['[', ']']).to_owned(),
            Self::Service { namespace, name, .. } => format!("{name}.{namespace}.svc"),
        }
    }

    pub fn authority(&self) -> String {
        match self {
            Self::Host { host, port } | Self::By { host, port, .. } => format!("{host}:{port}"),
            Self::Service { port, .. } => format!("{}:{port}", self.server_name()),
        }
    }
}

/// A server, whom to believe that it is the one, and who we are to it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Peer {
    pub place: Destination,
    pub trust: Trust,
    pub identity: Option<Arc<Identity>>,
}

/// Why there is no answer, in the words of Go's client.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{0}")]
pub struct CallError(pub String);

/// A server with its open connections.
pub struct Remote {
    /// `https://host:port`.
    origin: String,
    client: Client<Dialer, RequestBody>,
}

/// Who is called now. Connections to a server stay while anybody holds its `Remote`.
pub struct Callouts {
    objects: Objects,
    egress: Arc<Egress>,
    known: Mutex<HashMap<Peer, Weak<Remote>>>,
}

impl Callouts {
    pub fn new(objects: Objects, egress: Arc<Egress>) -> Self {
        Self { objects, egress, known: Mutex::default() }
    }

    pub fn objects(&self) -> &Objects {
        &self.objects
    }

    pub fn egress(&self) -> &Arc<Egress> {
        &self.egress
    }

    pub fn remote(&self, peer: &Peer) -> Result<Arc<Remote>, CallError> {
        let mut known = self.known.lock();
        if let Some(remote) = known.get(peer).and_then(Weak::upgrade) {
            return Ok(remote);
        }
        known.retain(|_, remote| remote.strong_count() > 0);
        let dialer = Dialer::new(self.objects.clone(), self.egress.clone(), peer).map_err(CallError)?;
        let client = Client::builder(client::Executor).pool_idle_timeout(IDLE).pool_timer(TokioTimer::new()).build(dialer);
        let scheme = if peer.trust == Trust::Plain { "http" } else { "https" };
        let remote = Arc::new(Remote { origin: format!("{scheme}://{}", peer.place.authority()), client });
        known.insert(peer.clone(), Arc::downgrade(&remote));
        Ok(remote)
    }
}

impl Remote {
    pub fn url(&self, path: &str) -> String {
        format!("{}{path}", self.origin)
    }

    /// Sends a request whose URI is a path, and gives the answer as it begins.
    pub async fn send(&self, mut request: Request<RequestBody>) -> Result<Response<Incoming>, CallError> {
        let path = request.uri().path_and_query().map_or("/", |path| path.as_str());
        let url = self.url(path);
        *request.uri_mut() = url.parse().map_err(|error| CallError(format!("{url:?} is not a URL: {error}")))?;
        *request.version_mut() = http::Version::HTTP_11;
        self.client.request(request).await.map_err(|error| CallError(cause_of(&error)))
    }

    /// Posts JSON and gives the JSON that is answered, within `limit`.
    pub async fn post(&self, path: &str, body: Bytes, limit: Duration) -> Result<Bytes, CallError> {
        self.post_as(path, body, limit, None).await
    }

    /// The same with an `Authorization` header.
    pub async fn post_as(&self, path: &str, body: Bytes, limit: Duration, authorization: Option<&HeaderValue>) -> Result<Bytes, CallError> {
        let seconds = limit.as_secs() + u64::from(limit.subsec_nanos() > 0);
        let mark = if path.contains('?') { '&' } else { '?' };
        let path = format!("{}{path}{mark}timeout={seconds}s", if path.starts_with('/') { "" } else { "/" });
        let json = HeaderValue::from_static("application/json");
        let mut request = Request::builder().method(Method::POST).uri(&path).header(CONTENT_TYPE, &json).header(ACCEPT, json);
        // Firewalls before servers often refuse who has none.
        request = request.header(USER_AGENT, HeaderValue::from_static("kube-apiserver-admission"));
        if let Some(authorization) = authorization {
            request = request.header(AUTHORIZATION, authorization);
        }
        let request =
            request.body(request_body(Full::new(body))).map_err(|error| CallError(format!("Post {:?}: {error}", self.url(&path))))?;
        self.exchange("Post", request, limit, MAX_ANSWER).await
    }

    /// Gets a document of at most `longest` bytes.
    pub async fn get(
        &self,
        path: &str,
        accept: &'static str,
        authorization: Option<HeaderValue>,
        limit: Duration,
        longest: usize,
    ) -> Result<Bytes, CallError> {
        let mut request = Request::get(path).header(ACCEPT, HeaderValue::from_static(accept));
        if let Some(authorization) = authorization {
            request = request.header(AUTHORIZATION, authorization);
        }
        let request =
            request.body(request_body(Full::new(Bytes::new()))).map_err(|error| CallError(format!("Get {:?}: {error}", self.url(path))))?;
        self.exchange("Get", request, limit, longest).await
    }

    async fn exchange(&self, verb: &str, request: Request<RequestBody>, limit: Duration, longest: usize) -> Result<Bytes, CallError> {
        let url = self.url(request.uri().path_and_query().map_or("/", |path| path.as_str()));
        let failed = |why: &str| CallError(format!("{verb} \"{url}\": {why}"));
        let answered = tokio::time::timeout(limit, async {
            let response = self.send(request).await.map_err(|error| failed(&error.0))?;
            let status = response.status();
            let body = Limited::new(response.into_body(), longest).collect().await.map_err(|error| failed(&error.to_string()))?;
            Ok::<_, CallError>((status, body.to_bytes()))
        });
        let (status, body) = answered.await.map_err(|_| failed("context deadline exceeded"))??;
        if status.is_success() { Ok(body) } else { Err(CallError(refusal(status, &body))) }
    }
}

/// The first cause that says more than that there was an error.
fn cause_of(error: &(dyn std::error::Error + 'static)) -> String {
    let mut last = error;
    loop {
        if let Some(dialed) = last.downcast_ref::<DialError>() {
            return dialed.to_string();
        }
        let Some(next) = last.source() else { break };
        last = next;
    }
    if last.downcast_ref::<hyper::Error>().is_some_and(hyper::Error::is_incomplete_message) { "EOF".to_owned() } else { last.to_string() }
}

/// An answer that is an error (NewGenericServerResponse in apimachinery/pkg/api/errors).
fn refusal(status: StatusCode, body: &[u8]) -> String {
    let said = serde_json::from_slice::<serde_json::Value>(body).ok().filter(|value| value["kind"] == "Status");
    if let Some(message) = said.as_ref().and_then(|value| value["message"].as_str()).filter(|message| !message.is_empty()) {
        return message.to_owned();
    }
    let text = String::from_utf8_lossy(&body[..body.len().min(1024)]).trim().to_owned();
    match status.as_u16() {
        400 => "the server rejected our request for an unknown reason".into(),
        401 => "the server has asked for the client to provide credentials".into(),
        403 => format!("forbidden: {text}"),
        404 => "the server could not find the requested resource".into(),
        405 => "the server does not allow this method on the requested resource".into(),
        429 => "the server has received too many requests and has asked us to try again later".into(),
        503 => "the server is currently unable to handle the request".into(),
        504 => "the server was unable to return a response in the time allotted, but may still be processing the request".into(),
        500.. => format!(
            "an error on the server ({:?}) has prevented the request from succeeding",
            if text.is_empty() { "unknown" } else { &text }
        ),
        code => format!("the server responded with the status code {code} but did not return more information"),
    }
}

//! Calls to servers that objects of the API name, by URL or as a Service, and to those of flags: webhooks, converters, issuers, other API servers. Connections are kept for the next
//! call. Must not know what is said.

mod dialer;
pub mod grpc;
mod named;
pub mod tls;

use std::sync::{Arc, Weak};
use std::time::Duration;

use api::features::{Features, Gate};
use bytes::Bytes;
use hashbrown::HashMap;
use http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, HeaderValue};
use http::{Method, Request, Response, StatusCode};
use hyper::body::Incoming;
use outbound::{Client, Redirects};
use parking_lot::Mutex;

pub use named::{Logins, Named};
pub use tls::{Identity, Trust};

use crate::Objects;
use crate::egress::{Egress, Network};
use crate::transport::body::RequestBody;

/// No answer may be longer: a list of converted objects is as long as that of the stored ones.
const MAX_ANSWER: usize = 64 * 1024 * 1024;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Destination {
    /// `host:port`.
    Host {
        host: String,
        port: u16,
    },
    Service {
        namespace: String,
        name: String,
        port: u16,
    },
    /// Another API server of this cluster. Its certificate must have the name of the `kubernetes` Service.
    ApiServer(std::net::SocketAddr),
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

    pub fn authority(&self) -> String {
        match self {
            Self::Host { host, port } => format!("{host}:{port}"),
            Self::Service { namespace, name, port } => format!("{name}.{namespace}.svc:{port}"),
            Self::ApiServer(address) => format!("kubernetes.default.svc:{}", address.port()),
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
    client: Client,
    /// Chooses a Service's endpoint for each webhook call, instead of for each connection.
    balancer: Option<dialer::Balancer>,
}

/// Who is called now. Connections to a server stay while anybody holds its `Remote`.
pub struct Callouts {
    objects: Objects,
    egress: Arc<Egress>,
    known: Mutex<HashMap<Peer, Weak<Remote>>>,
    balances_calls: bool,
}

impl Callouts {
    pub fn new(objects: Objects, egress: Arc<Egress>, features: &Features) -> Self {
        Self { objects, egress, known: Mutex::default(), balances_calls: features.has(Gate::WebhookRoundTripLoadBalancing) }
    }

    pub fn objects(&self) -> &Objects {
        &self.objects
    }

    pub fn egress(&self) -> &Arc<Egress> {
        &self.egress
    }

    /// A client for an OIDC issuer's documents, which may be on any host.
    pub fn issuer_client(&self, trust: &Trust, network: Network) -> Result<Client, CallError> {
        let builder = Client::builder("kube-apiserver").redirects(Redirects::HttpsOnly).tls(tls::config(trust, None).map_err(CallError)?);
        Ok(self.dial_hosts(builder, network).build())
    }

    pub fn remote(&self, peer: &Peer) -> Result<Arc<Remote>, CallError> {
        let mut known = self.known.lock();
        if let Some(remote) = known.get(peer).and_then(Weak::upgrade) {
            return Ok(remote);
        }
        known.retain(|_, remote| remote.strong_count() > 0);
        let tls = tls::config(&peer.trust, peer.identity.as_deref()).map_err(CallError)?;
        let client = self.dial_place(dialer::builder(tls.clone()), &peer.place).build();
        let balancer = self.balancer(&peer.place, tls).filter(|_| self.balances_calls);
        let scheme = if peer.trust == Trust::Plain { "http" } else { "https" };
        let remote = Arc::new(Remote { origin: format!("{scheme}://{}", peer.place.authority()), client, balancer });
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
        self.client.forward(request).await.map_err(|cause| CallError(cause.to_string()))
    }

    /// Posts JSON and gives the JSON that is answered, within `limit`.
    pub async fn post(&self, path: &str, body: Bytes, limit: Duration) -> Result<Bytes, CallError> {
        self.post_as(path, body, limit, None).await
    }

    /// The same with an `Authorization` header.
    pub async fn post_as(&self, path: &str, body: Bytes, limit: Duration, authorization: Option<&HeaderValue>) -> Result<Bytes, CallError> {
        let seconds = limit.as_secs() + u64::from(limit.subsec_nanos() > 0);
        let path = webhook_target(path, seconds);
        let json = HeaderValue::from_static("application/json");
        let mut request = Request::builder().method(Method::POST).uri(self.url(&path)).header(CONTENT_TYPE, &json).header(ACCEPT, json);
        if let Some(authorization) = authorization {
            request = request.header(AUTHORIZATION, authorization);
        }
        let request = request.body(body).map_err(|error| CallError(format!("Post {:?}: {error}", self.url(&path))))?;
        // Without an endpoint, the default client fails with the usual error.
        let balanced = self.balancer.as_ref().and_then(dialer::Balancer::pick);
        let response = balanced
            .as_ref()
            .unwrap_or(&self.client)
            .with_timeout(limit)
            .fetch(request, MAX_ANSWER)
            .await
            .map_err(|error| CallError(error.to_string()))?;
        if response.status().is_success() { Ok(response.into_body()) } else { Err(CallError(refusal(response.status(), response.body()))) }
    }
}

/// Normalizes the path as client-go does. envtest registers every webhook as `//path`.
fn webhook_target(path: &str, timeout_seconds: u64) -> String {
    let (path, query) = path.split_once('?').unwrap_or((path, ""));
    let mut segments = Vec::new();
    for segment in path.split('/') {
        match segment {
            "" | "." => {}
            ".." => segments.truncate(segments.len().saturating_sub(1)),
            _ => segments.push(segment),
        }
    }
    format!("/{}?{query}{}timeout={timeout_seconds}s", segments.join("/"), if query.is_empty() { "" } else { "&" })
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

#[cfg(test)]
mod tests {
    #[test]
    fn webhook_paths_are_normalized() {
        for (path, expected) in [("//mutate", "/mutate?"), ("", "/?"), ("a/./b/../c/", "/a/c?"), ("/a?to=//b", "/a?to=//b&")] {
            assert_eq!(super::webhook_target(path, 5), format!("{expected}timeout=5s"));
        }
    }
}

//! A request that has matched a route, and the steps that Ingresses and Gateway routes share.

use std::borrow::Cow;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use http::header::{CONTENT_LENGTH, EXPECT, HOST};
use http::request::Parts;
use http::uri::{Authority, PathAndQuery};
use http::{HeaderValue, StatusCode, Uri};
use http_body::Body;
use http_body_util::{BodyExt, Either};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use tokio::sync::Notify;
use tokio_util::io::InspectReader;

use crate::action::{Mirror, Redirect, Share};
use crate::body::RequestBody;
use crate::forward::Downstream;
use crate::headers;
use crate::identity::Identity;
use crate::nginx::Variables;
use crate::pool::Backends;
use crate::response::{Delivery, Reply, plain, redirect};
use crate::routes::{Backend, Route};
use crate::state::{State, View};
use crate::targets::Targets;
use crate::upstream::{ATTEMPTS, Failure, UpstreamRequest};

const LINGER: Duration = Duration::from_secs(5);
/// Between two reads; nginx's `client_body_timeout`.
const BODY_TIMEOUT: Duration = Duration::from_secs(60);

pub struct Exchange<'a> {
    pub state: &'a State,
    pub view: &'a View,
    pub downstream: &'a Downstream,
    pub route: &'a Route,
    pub delivery: &'a mut Delivery,
    pub head: Parts,
    pub body: RequestBody,
    pub upgrade: Option<OnUpgrade>,
    pub authority: Authority,
    /// In lower case, without the port.
    pub host: String,
    /// This and `is_tls` differ from the connection's behind a trusted load balancer.
    pub client: IpAddr,
    pub is_tls: bool,
    pub is_subrequest: bool,
    /// The groups of the path's regular expression.
    pub captures: Vec<String>,
    pub auth_cookies: Vec<HeaderValue>,
    /// Only for a route with snippets.
    pub variables: Option<Box<Variables>>,
}

pub fn missing_backend(status: StatusCode) -> Reply {
    plain(status, "the Service behind this address does not exist or has no such port")
}

impl<'a> Exchange<'a> {
    pub fn scheme(&self) -> &'static str {
        if self.is_tls { "https" } else { "http" }
    }

    pub fn identity(&self) -> Option<&'a Identity> {
        self.route.global().map(|_| &*self.view.identity)
    }

    fn original_uri(&self) -> &Uri {
        self.variables.as_ref().map_or(&self.head.uri, |variables| &variables.uri)
    }

    /// The path and query, before any rewrite.
    pub fn target(&self) -> &str {
        self.original_uri().path_and_query().map_or("/", PathAndQuery::as_str)
    }

    pub fn header(&self, name: &str) -> Cow<'_, str> {
        self.head.headers.get(name).map(|value| String::from_utf8_lossy(value.as_bytes())).unwrap_or_default()
    }

    pub fn targets(&self, share: &Share) -> Result<(&'a Backend, &'a Targets), StatusCode> {
        self.view.targets.get_key_value(share.backend.as_ref().map_err(|status| *status)?).ok_or(StatusCode::SERVICE_UNAVAILABLE)
    }

    pub fn record_backend(&mut self, share: &Share) {
        self.delivery.record.share = self.route.action.shares.iter().position(|other| std::ptr::eq(other, share)).unwrap_or(0);
    }

    pub fn redirect(&self, rule: &Redirect) -> Reply {
        let uri = self.original_uri();
        let path = rule.path.as_ref().map(|new| self.route.renewed(new, uri.path()));
        let default_port = if self.is_tls { 443 } else { 80 };
        let port = if rule.keeps_client_port { self.authority.port_u16().unwrap_or(default_port) } else { self.downstream.port };
        redirect(rule.code, &rule.location(self.is_tls, &self.host, port, path.as_deref().unwrap_or(uri.path()), uri))
    }

    /// Tells the backend who sent the request, replacing what the client claims.
    pub fn set_forwarding_headers(&mut self) {
        let (scheme, downstream) = (self.scheme(), self.downstream);
        let headers = &mut self.head.headers;
        headers.reserve(downstream.origin.len() + 1);
        let is_direct = (self.client, self.is_tls) == (downstream.peer, downstream.is_tls);
        let relayed = || headers::origin(self.client, if self.is_tls { 443 } else { 80 }, self.is_tls);
        for (name, value) in if is_direct { downstream.origin.clone() } else { relayed() } {
            headers.insert(name, value);
        }
        let named = headers.get(HOST).filter(|host| *host == self.authority.as_str()).cloned();
        if let Some(host) = named.or_else(|| self.authority.as_str().parse().ok()) {
            headers.insert(headers::FORWARDED_HOST, host.clone());
            headers.insert(HOST, host);
        }
        if self.route.global().is_some() {
            ["x-scheme", "x-forwarded-scheme"].into_iter().for_each(|name| headers::set(headers, name, scheme));
            if !headers.contains_key("x-request-id") {
                headers::set(headers, "x-request-id", &format!("{:032x}", rand::random::<u128>()));
            }
        }
        self.delivery.record.log.iter_mut().for_each(|entry| entry.identify(self.client, headers));
    }

    /// Rejects a body that is declared too long. One of unknown length fails when it crosses the limit.
    pub fn limit_body(&self, limit: u64) -> Option<Reply> {
        if self.body.size_hint().lower() <= limit {
            self.body.limit(limit);
            return None;
        }
        // Reading would make a client that waits for `100 Continue` send the body.
        if !self.head.headers.contains_key(EXPECT) {
            self.discard_body();
        }
        Some(Failure::BodyTooLarge.response())
    }

    /// Reads the whole body and declares its length, without which WSGI and FastCGI applications see no body.
    pub async fn buffer_body(&mut self) -> Result<(), Failure> {
        let mut spool = self.state.spool_space.spool();
        while let Some(frame) = tokio::time::timeout(BODY_TIMEOUT, self.body.frame()).await.map_err(|_| Failure::BodyTimeout)? {
            let failure = match frame.map(|frame| frame.into_data().unwrap_or_default()) {
                Ok(data) => match spool.push(&data, &self.state.spool_space).await {
                    Ok(()) => continue,
                    // The rest can stream without changing what the backend receives.
                    Err(_) if self.head.headers.contains_key(CONTENT_LENGTH) => break,
                    Err(error) => Failure::Spool(error.kind()),
                },
                Err(_) if self.body.is_too_large() => Failure::BodyTooLarge,
                Err(_) => Failure::InvalidBody,
            };
            self.discard_body();
            return Err(failure);
        }
        // hyper can report a reset HTTP/2 stream as the end of its body. This lets it cancel the request instead.
        tokio::task::yield_now().await;
        self.head.headers.entry(CONTENT_LENGTH).or_insert(spool.size().into());
        self.head.headers.remove(EXPECT);
        self.body.unread(spool);
        Ok(())
    }

    /// Closing a connection with unread data resets it, and the client would lose the response.
    fn discard_body(&self) {
        let Some(mut body) = self.body.detach() else { return };
        self.downstream.spawner.spawn(tokio::time::timeout(LINGER, async move { while let Some(Ok(_)) = body.frame().await {} }));
    }

    /// `target` replaces the path and query, `pool` the default connections. Also returns the pod that responded.
    pub async fn proxy(
        &mut self,
        target: Option<String>,
        targets: &Targets,
        pool: Option<&Backends>,
        pods: impl Iterator<Item = SocketAddr>,
    ) -> Result<(Reply, SocketAddr), Failure> {
        let rewritten = target.map(|target| headers::parse_target(&target).ok_or(Failure::InvalidPath)).transpose()?;
        let pool = targets.ways(pool.unwrap_or(&self.state.backends)).ok_or(Failure::Unverifiable)?;
        let original = rewritten.map(|uri| std::mem::replace(&mut self.head.uri, uri));
        let request = UpstreamRequest {
            head: &self.head,
            body: self.body.clone(),
            transport: &self.route.action.transport,
            upgrades: self.upgrade.is_some(),
            identity: self.identity(),
        };
        let outcome = request.send(pool, pods, targets.protocol).await;
        if let Some(original) = original {
            self.head.uri = original;
        }
        if self.body.is_too_large() {
            self.discard_body();
            return Err(Failure::BodyTooLarge);
        }
        let (mut response, pod) = outcome?;
        self.delivery.record.upstream_responded(pod, response.status());
        if headers::has_unsupported_coding(response.headers()) {
            return Err(Failure::Coding);
        }
        let switches = response.status() == StatusCode::SWITCHING_PROTOCOLS;
        if let Some(client) = self.upgrade.take().filter(|_| switches) {
            let tunnel = tunnel(client, hyper::upgrade::on(&mut response), self.delivery.idle_timeout);
            let (connection, permit) = (self.downstream.connection.clone(), self.delivery.permit.take());
            self.downstream.spawner.spawn(async move { (connection.run(tunnel).await, permit) });
        }
        headers::remove_hop_by_hop(response.headers_mut(), switches);
        Ok((response.map(Either::Right), pod))
    }

    /// Sends a copy. Its response is read to the end, so that the connection can be reused.
    pub fn mirror(&mut self, mirror: &Mirror) {
        let Some(targets) = self.view.targets.get(&mirror.backend).filter(|_| self.upgrade.is_none()) else { return };
        let Some(pool) = targets.ways(&self.state.backends).cloned() else { return };
        let pods: Vec<SocketAddr> = targets.in_turn().take(ATTEMPTS).collect();
        let (head, body, action, protocol) = (self.head.clone(), self.body.copy(), self.route.action.clone(), targets.protocol);
        self.downstream.spawner.spawn(async move {
            let request = UpstreamRequest { head: &head, body, transport: &action.transport, upgrades: false, identity: None };
            if let Ok((mut response, _)) = request.send(&pool, pods.into_iter(), protocol).await {
                while let Some(Ok(_)) = response.frame().await {}
            }
        });
    }
}

/// Relays an upgraded connection until either side closes it, or both are silent for `idle_timeout`.
async fn tunnel(client: OnUpgrade, server: OnUpgrade, idle_timeout: Option<Duration>) {
    let (Ok(client), Ok(server)) = tokio::join!(client, server) else { return };
    let activity = Notify::new();
    let notify = |_: &[u8]| activity.notify_one();
    let (mut client, mut server) = (InspectReader::new(TokioIo::new(client), notify), InspectReader::new(TokioIo::new(server), notify));
    let silence = async { while tokio::time::timeout(idle_timeout.unwrap_or_default(), activity.notified()).await.is_ok() {} };
    tokio::select! {
        _ = tokio::io::copy_bidirectional(&mut client, &mut server) => {}
        () = silence, if idle_timeout.is_some() => {}
    }
}

//! Requests to a URL that a tenant chose. They leave from the node's network namespace, so they must never reach a node's own services.

use std::net::SocketAddr;

use http::Request;
use http::header::HOST;
use http::response::Parts;
use http::uri::Authority;
use http_body_util::{BodyExt, Either};
use tokio::sync::OnceCell;

use crate::body::RequestBody;
use crate::exchange::Exchange;
use crate::gateway::Trust;
use crate::pool::Backends;
use crate::resolver::{Resolver, service_of};
use crate::response::Reply;
use crate::routes::Backend;
use crate::upstream::{CONNECT_TIMEOUT, Failure, Protocol, Transport, UpstreamRequest};
use crate::{forward, headers};

const MAX_DISCARDED: usize = 64 * 1024;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("the URL must be http(s)://HOST/PATH, with a fixed host or $host")]
    Url,
    #[error("the server's address is not allowed")]
    Forbidden,
    #[error("the server's name cannot be resolved")]
    Dns,
    #[error("the Service does not exist or has no such port")]
    NoService,
    #[error("the URL itself requires external authentication")]
    Recursion,
    #[error("the node has no usable CA certificates")]
    Tls,
    #[error(transparent)]
    Upstream(#[from] Failure),
}

/// The scheme, host and port of a URL.
pub struct Origin {
    is_tls: bool,
    /// `None`: the request's own host.
    authority: Option<Authority>,
    server: Resolver,
    verified: OnceCell<Option<Backends>>,
}

impl Origin {
    /// Also returns the rest of the URL.
    pub fn split(url: &str) -> Result<(Self, &str), Error> {
        let (scheme, rest) = url.split_once("://").filter(|(scheme, _)| ["http", "https"].contains(scheme)).ok_or(Error::Url)?;
        let end = [rest.find(['/', '?']), rest.find("$request_uri")].into_iter().flatten().min();
        let (host, target) = rest.split_at(end.unwrap_or(rest.len()));
        let authority: Option<Authority> = match host {
            "$host" | "${host}" | "$http_host" | "$best_http_host" => None,
            _ if host.contains(['$', '@']) => return Err(Error::Url),
            _ => Some(host.to_ascii_lowercase().parse().map_err(|_| Error::Url)?),
        };
        let is_tls = scheme == "https";
        let host = authority.as_ref().map_or("", |authority| authority.host().trim_matches(['[', ']', '.']));
        let server = Resolver::new(host, authority.as_ref().and_then(Authority::port_u16).unwrap_or(if is_tls { 443 } else { 80 }));
        Ok((Self { is_tls, authority, server, verified: OnceCell::new() }, target))
    }

    pub fn service(&self, cluster_domain: &str) -> Option<Backend> {
        service_of(&self.server.host, self.server.port, cluster_domain)
    }

    pub async fn send(&self, parent: &Exchange<'_>, mut request: Request<RequestBody>) -> Result<Parts, Error> {
        if parent.is_subrequest {
            return Err(Error::Recursion);
        }
        let (state, view) = (parent.state, parent.view);
        headers::set(request.headers_mut(), HOST, self.authority.as_ref().unwrap_or(&parent.authority).as_str());
        if let Some(backend) = self.service(&state.cluster_domain) {
            let targets = view.targets.get(&backend).ok_or(Error::NoService)?;
            if targets.addresses.iter().any(|pod| view.nodes.contains(&pod.ip())) {
                return Err(Error::Forbidden);
            }
            return self
                .exchange(parent, request, targets.ways(&state.backends).ok_or(Failure::Unverifiable)?, targets.in_turn().collect())
                .await;
        }
        let is_ingress_port = [80, 443, state.http_port, state.https_port].contains(&self.server.port);
        if self.authority.is_none() || (self.server.host == parent.host && is_ingress_port) {
            // Where the client chooses the host, it must not choose another tenant's verdict with it.
            let namespace = Some(parent.route.source.namespace.as_str()).filter(|_| parent.route.source.host != parent.host);
            return Ok(head_of(forward::subrequest(parent, request, self.is_tls, namespace).await));
        }
        let resolved = self.server.resolve().await;
        if resolved.is_node(view) && is_ingress_port {
            return Ok(head_of(forward::subrequest(parent, request, self.is_tls, None).await));
        }
        match resolved.addresses.clone() {
            addresses if addresses.is_empty() => Err(Error::Dns),
            _ if !resolved.is_outside(state, view) => Err(Error::Forbidden),
            addresses => {
                self.exchange(parent, request, if self.is_tls { self.verified().await? } else { &state.backends }, addresses).await
            }
        }
    }

    async fn exchange(
        &self,
        parent: &Exchange<'_>,
        request: Request<RequestBody>,
        pool: &Backends,
        addresses: Vec<SocketAddr>,
    ) -> Result<Parts, Error> {
        let ((head, body), transport) = (request.into_parts(), Transport::default());
        let request = UpstreamRequest { head: &head, body, transport: &transport, upgrades: false, identity: parent.identity() };
        let (response, _) = request.send(pool, addresses.into_iter(), if self.is_tls { Protocol::Https } else { Protocol::Http }).await?;
        Ok(head_of(response.map(Either::Right)))
    }

    async fn verified(&self) -> Result<&Backends, Error> {
        let load = || async {
            let trust =
                Trust { hostname: self.server.host.clone(), names: vec![self.server.host.clone()], uris: Vec::new(), authorities: None };
            tokio::task::spawn_blocking(move || Backends::verified(&trust)).await.ok()?.ok()
        };
        self.verified.get_or_init(load).await.as_ref().ok_or(Error::Tls)
    }
}

/// Reads a short body in the background, so that the connection can be reused.
fn head_of(response: Reply) -> Parts {
    let (head, mut body) = response.into_parts();
    tokio::spawn(tokio::time::timeout(CONNECT_TIMEOUT, async move {
        let mut length = 0;
        while length < MAX_DISCARDED {
            let Some(Ok(frame)) = body.frame().await else { break };
            length += frame.data_ref().map_or(0, |data| data.len());
        }
    }));
    head
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_client_cannot_choose_the_server() {
        for url in ["http://$http_x_server/", "http://auth.$host/", "http://a@b/", "ftp://a/", "/auth", "http:///"] {
            assert!(Origin::split(url).is_err(), "{url}");
        }
    }
}

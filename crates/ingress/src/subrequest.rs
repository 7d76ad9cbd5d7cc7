//! Requests to a URL that a tenant chose. They leave from the node's network namespace, so they must never reach a node's own services.

use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use http::Request;
use http::header::HOST;
use http::response::Parts;
use http::uri::Authority;
use http_body_util::{BodyExt, Either};
use tokio::sync::{Mutex, OnceCell};
use tokio::time::Instant;

use crate::body::RequestBody;
use crate::exchange::Exchange;
use crate::gateway::Trust;
use crate::pool::Backends;
use crate::response::Reply;
use crate::routes::{Backend, Port};
use crate::upstream::{CONNECT_TIMEOUT, Failure, Protocol, Transport, UpstreamRequest};
use crate::{forward, headers};

const DNS_LIFETIME: Duration = Duration::from_secs(10);
const MAX_DISCARDED: usize = 64 * 1024;
/// Cloud metadata services outside the link-local CIDRs: those of AWS, Google, Alibaba and Azure.
const METADATA: [&str; 4] = ["fd00:ec2::254", "fd20:ce::254", "100.100.100.200", "168.63.129.16"];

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
    resolved: Mutex<Option<(Instant, Arc<Resolved>)>>,
    verified: OnceCell<Option<Backends>>,
}

#[derive(Default)]
struct Resolved {
    addresses: Vec<SocketAddr>,
    is_local: bool,
    is_reserved: bool,
}

impl Origin {
    /// Also returns the rest of the URL.
    pub fn split(url: &str) -> Result<(Self, &str), Error> {
        let (scheme, rest) = url.split_once("://").filter(|(scheme, _)| ["http", "https"].contains(scheme)).ok_or(Error::Url)?;
        let end = [rest.find(['/', '?']), rest.find("$request_uri")].into_iter().flatten().min();
        let (host, target) = rest.split_at(end.unwrap_or(rest.len()));
        let authority = match host {
            "$host" | "${host}" | "$http_host" | "$best_http_host" => None,
            _ if host.contains(['$', '@']) => return Err(Error::Url),
            _ => Some(host.to_ascii_lowercase().parse().map_err(|_| Error::Url)?),
        };
        Ok((Self { is_tls: scheme == "https", authority, resolved: Mutex::default(), verified: OnceCell::new() }, target))
    }

    fn host(&self) -> &str {
        self.authority.as_ref().map_or("", |authority| authority.host().trim_matches(['[', ']', '.']))
    }

    fn port(&self) -> u16 {
        self.authority.as_ref().and_then(Authority::port_u16).unwrap_or(if self.is_tls { 443 } else { 80 })
    }

    /// For `NAME.NAMESPACE.svc`, with or without the cluster domain.
    pub fn service(&self, cluster_domain: &str) -> Option<Backend> {
        let name = self.host().strip_suffix(cluster_domain).and_then(|name| name.strip_suffix('.')).unwrap_or(self.host());
        let (service, namespace) = name.strip_suffix(".svc")?.split_once('.')?;
        Some(Backend { namespace: namespace.into(), service: service.into(), port: Port::Number(self.port().into()) })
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
            return self.exchange(request, targets.ways(&state.backends).ok_or(Failure::Unverifiable)?, targets.in_turn().collect()).await;
        }
        let is_ingress_port = [80, 443, state.http_port, state.https_port].contains(&self.port());
        if self.authority.is_none() || (self.host() == parent.host && is_ingress_port) {
            // Where the client chooses the host, it must not choose another tenant's verdict with it.
            let namespace = Some(parent.route.source.namespace.as_str()).filter(|_| parent.route.source.host != parent.host);
            return Ok(head_of(forward::subrequest(parent, request, self.is_tls, namespace).await));
        }
        let resolved = self.resolve().await;
        let is_node = resolved.is_local || resolved.addresses.iter().any(|address| view.nodes.contains(&address.ip()));
        if is_node && is_ingress_port {
            return Ok(head_of(forward::subrequest(parent, request, self.is_tls, None).await));
        }
        let is_in_cluster = resolved.addresses.iter().any(|address| state.cluster_cidrs.iter().any(|cidr| cidr.contains(&address.ip())));
        match resolved.addresses.clone() {
            addresses if addresses.is_empty() => Err(Error::Dns),
            _ if is_node || is_in_cluster || resolved.is_reserved => Err(Error::Forbidden),
            addresses => self.exchange(request, if self.is_tls { self.verified().await? } else { &state.backends }, addresses).await,
        }
    }

    async fn exchange(&self, request: Request<RequestBody>, pool: &Backends, addresses: Vec<SocketAddr>) -> Result<Parts, Error> {
        let ((head, body), transport) = (request.into_parts(), Transport::default());
        let request = UpstreamRequest { head: &head, body, transport: &transport, upgrades: false };
        let (response, _) = request.send(pool, addresses.into_iter(), if self.is_tls { Protocol::Https } else { Protocol::Http }).await?;
        Ok(head_of(response.map(Either::Right)))
    }

    /// Connections go to these checked addresses, so a second DNS answer cannot redirect them.
    async fn resolve(&self) -> Arc<Resolved> {
        let mut cached = self.resolved.lock().await;
        if let Some((_, resolved)) = cached.as_ref().filter(|(since, _)| since.elapsed() < DNS_LIFETIME) {
            return resolved.clone();
        }
        let mut resolved = Resolved::default();
        for address in tokio::net::lookup_host((self.host(), self.port())).await.into_iter().flatten() {
            let address = address.ip().to_canonical();
            resolved.is_reserved |= is_reserved(address);
            resolved.is_local |= is_local(address);
            resolved.addresses.push(SocketAddr::new(address, self.port()));
        }
        cached.insert((base::clock::monotonic(), Arc::new(resolved))).1.clone()
    }

    async fn verified(&self) -> Result<&Backends, Error> {
        let load = || async {
            let trust = Trust { hostname: self.host().into(), names: vec![self.host().into()], uris: Vec::new(), authorities: None };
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

fn is_reserved(address: IpAddr) -> bool {
    let is_link_local = match address {
        IpAddr::V4(address) => address.is_link_local() || address.is_broadcast(),
        IpAddr::V6(address) => address.is_unicast_link_local(),
    };
    is_link_local
        || address.is_loopback()
        || address.is_unspecified()
        || address.is_multicast()
        || METADATA.contains(&&*address.to_string())
}

/// Whether any interface of this host has the address. With `ip_nonlocal_bind` only the second step fails; neither sends a packet.
fn is_local(address: IpAddr) -> bool {
    use rustix::io::Errno;
    const FOREIGN: [Errno; 4] = [Errno::ADDRNOTAVAIL, Errno::NETUNREACH, Errno::INVAL, Errno::AFNOSUPPORT];
    let probe = UdpSocket::bind((address, 0)).and_then(|socket| socket.connect(socket.local_addr()?));
    !probe.is_err_and(|error| Errno::from_io_error(&error).is_some_and(|errno| FOREIGN.contains(&errno)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reserved_addresses() {
        for address in ["127.0.0.2", "::1", "0.0.0.0", "::", "169.254.1.1", "fe80::1"].into_iter().chain(METADATA) {
            assert!(is_reserved(address.parse().unwrap()), "{address}");
        }
        assert!(!is_reserved("192.0.2.1".parse().unwrap()));
    }

    #[test]
    fn the_client_cannot_choose_the_server() {
        for url in ["http://$http_x_server/", "http://auth.$host/", "http://a@b/", "ftp://a/", "/auth", "http:///"] {
            assert!(Origin::split(url).is_err(), "{url}");
        }
    }
}

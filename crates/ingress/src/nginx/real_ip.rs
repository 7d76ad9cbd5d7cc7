//! The client's address behind a load balancer, as nginx's realip module finds it. Pure.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use http::{HeaderMap, HeaderName};
use ipnet::IpNet;

use super::reader::{boolean, cidrs, contains, list};
use crate::proxy_protocol::Proxied;

/// A client that the load balancer did not identify. It passes no source range; nginx would judge the balancer's address instead.
pub const UNKNOWN: IpAddr = IpAddr::V4(Ipv4Addr::UNSPECIFIED);

#[derive(Debug, PartialEq)]
pub struct RealIp {
    /// `None`: every IPv4 peer, which is ingress-nginx's default.
    balancers: Option<Vec<IpNet>>,
    header: HeaderName,
    trusts_scheme: bool,
    uses_proxy_protocol: bool,
}

/// A setting that is invalid or unsupported, so that no client's address is known.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Unusable(pub &'static str);

impl RealIp {
    /// `take` removes a key from the ConfigMap's data.
    pub fn parse(mut take: impl FnMut(&str) -> Option<String>) -> Result<Option<Self>, Unusable> {
        let mut flag = |key: &'static str| take(key).map_or(Some(false), |text| boolean(&text)).ok_or(Unusable(key));
        let uses_proxy_protocol = flag("use-proxy-protocol")?;
        let trusts_scheme = flag("use-forwarded-headers")?;
        if !flag("enable-real-ip")? && !trusts_scheme && !uses_proxy_protocol {
            return Ok(None);
        }
        let balancers = take("proxy-real-ip-cidr").map(|text| cidrs(&text).ok_or(Unusable("proxy-real-ip-cidr"))).transpose()?;
        let header = take("forwarded-for-header").unwrap_or_else(|| "x-forwarded-for".into());
        // To nginx, this name selects the PROXY protocol.
        let header = header
            .parse()
            .ok()
            .filter(|_| header != "proxy_protocol" || (uses_proxy_protocol && !trusts_scheme))
            .ok_or(Unusable("forwarded-for-header"))?;
        Ok(Some(Self { balancers, header, trusts_scheme, uses_proxy_protocol }))
    }

    /// The client of a TLS stream, for which no HTTP header can speak.
    pub fn stream_client(&self, peer: IpAddr, proxied: Option<Proxied>) -> IpAddr {
        let source = self.source(peer, proxied);
        if self.reads_header() && self.is_balancer(source) { UNKNOWN } else { source }
    }

    fn source(&self, peer: IpAddr, proxied: Option<Proxied>) -> IpAddr {
        if self.uses_proxy_protocol && self.trusts(peer) { proxied.map_or(UNKNOWN, |header| header.client) } else { peer }
    }

    fn reads_header(&self) -> bool {
        self.trusts_scheme || !self.uses_proxy_protocol
    }

    fn is_balancer(&self, peer: IpAddr) -> bool {
        self.balancers.iter().flatten().any(|cidr| cidr.prefix_len() > 0 && cidr.contains(&peer))
    }

    fn trusts(&self, address: IpAddr) -> bool {
        address != UNKNOWN && self.balancers.as_ref().map_or(address.is_ipv4(), |cidrs| contains(cidrs, address))
    }

    /// The client's address, and whether it used TLS. A request without the header is the peer's own, such as a health check.
    pub fn client(&self, peer: IpAddr, proxied: Option<Proxied>, headers: &HeaderMap) -> Option<(IpAddr, Option<bool>)> {
        if !self.trusts(peer) {
            return None;
        }
        // As in ingress-nginx, port 443 means that the load balancer has terminated TLS.
        let (peer, is_tls) = (self.source(peer, proxied), proxied.is_some_and(|header| header.port == Some(443)).then_some(true));
        if !self.reads_header() || !self.trusts(peer) {
            return Some((peer, is_tls));
        }
        // Lossy, so that bytes from the client cannot hide the address that the balancer appended to them.
        let values: Vec<_> = headers.get_all(&self.header).iter().map(|value| String::from_utf8_lossy(value.as_bytes())).collect();
        let mut hops: Vec<&str> = values.iter().flat_map(|value| list(value)).flat_map(str::split_ascii_whitespace).collect();
        let mut client = if hops.is_empty() && !values.is_empty() { UNKNOWN } else { peer };
        while let Some(hop) = hops.pop().filter(|_| self.trusts(client)) {
            client = address(hop).unwrap_or(UNKNOWN).to_canonical();
        }
        Some((client, is_tls.or(headers.get("x-forwarded-proto").filter(|_| self.trusts_scheme).map(|scheme| scheme == "https"))))
    }
}

fn address(hop: &str) -> Option<IpAddr> {
    hop.parse::<SocketAddr>().map(|socket| socket.ip()).or_else(|_| hop.trim_matches(['[', ']']).parse()).ok()
}

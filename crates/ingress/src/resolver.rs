//! Resolves a name that a tenant chose, and classifies its addresses so that callers can refuse those of nodes and of the cluster.

use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::routes::{Backend, Port};
use crate::state::{State, View};

const DNS_LIFETIME: Duration = Duration::from_secs(10);
/// Cloud metadata services outside the link-local CIDRs: those of AWS, Google, Alibaba and Azure.
const METADATA: [&str; 4] = ["fd00:ec2::254", "fd20:ce::254", "100.100.100.200", "168.63.129.16"];

pub struct Resolver {
    pub host: String,
    pub port: u16,
    cached: Mutex<Option<(Instant, Arc<Resolved>)>>,
}

#[derive(Default)]
pub struct Resolved {
    pub addresses: Vec<SocketAddr>,
    is_local: bool,
    is_reserved: bool,
}

/// For `NAME.NAMESPACE.svc`, with or without the cluster domain.
pub fn service_of(host: &str, port: u16, cluster_domain: &str) -> Option<Backend> {
    let name = host.strip_suffix(cluster_domain).and_then(|name| name.strip_suffix('.')).unwrap_or(host);
    let (service, namespace) = name.strip_suffix(".svc")?.split_once('.')?;
    Some(Backend { namespace: namespace.into(), service: service.into(), port: Port::Number(port.into()) })
}

impl Resolver {
    pub fn new(host: &str, port: u16) -> Self {
        Self { host: host.into(), port, cached: Mutex::default() }
    }

    /// Connections go to these checked addresses, so a second DNS answer cannot redirect them.
    pub async fn resolve(&self) -> Arc<Resolved> {
        let mut cached = self.cached.lock().await;
        if let Some((_, resolved)) = cached.as_ref().filter(|(since, _)| since.elapsed() < DNS_LIFETIME) {
            return resolved.clone();
        }
        let mut resolved = Resolved::default();
        for address in tokio::net::lookup_host((self.host.as_str(), self.port)).await.into_iter().flatten() {
            let address = address.ip().to_canonical();
            resolved.is_reserved |= is_reserved(address);
            resolved.is_local |= is_local(address);
            resolved.addresses.push(SocketAddr::new(address, self.port));
        }
        cached.insert((base::clock::monotonic(), Arc::new(resolved))).1.clone()
    }
}

impl Resolved {
    pub fn is_node(&self, view: &View) -> bool {
        self.is_local || self.addresses.iter().any(|address| view.nodes.contains(&address.ip()))
    }

    pub fn is_outside(&self, state: &State, view: &View) -> bool {
        let is_in_cluster = self.addresses.iter().any(|address| state.cluster_cidrs.iter().any(|cidr| cidr.contains(&address.ip())));
        !(self.is_node(view) || is_in_cluster || self.is_reserved)
    }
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
}

//! Lets NetworkPolicies recognize connections that are made in place of ingress-nginx.
//!
//! The node's address cannot identify the controller, because host-network pods and masqueraded NodePort clients share it. The policy
//! agents therefore treat the address of a serving node's pod bridge as ingress-nginx's. Policies that admit the node with an `ipBlock`
//! must keep working, and a denied packet is silently dropped, so the two source addresses race as in Happy Eyeballs (RFC 8305).

use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use futures::FutureExt;
use hashbrown::HashSet;
use ipnet::IpNet;
use parking_lot::Mutex;
use tokio::net::{TcpSocket, TcpStream};

const HEAD_START: Duration = Duration::from_millis(100);
const MAX_REMEMBERED: usize = 16_384;

#[derive(Default)]
pub struct Identity {
    /// The addresses of this node's pod bridge.
    pub sources: Vec<IpAddr>,
    cluster_cidrs: Vec<IpNet>,
    /// The pods that were last reached from the bridge.
    preferred: Mutex<HashSet<SocketAddr>>,
}

impl Identity {
    pub fn new(sources: Vec<IpAddr>, cluster_cidrs: Vec<IpNet>) -> Self {
        Self { sources, cluster_cidrs, preferred: Mutex::default() }
    }

    fn source_for(&self, pod: IpAddr) -> Option<IpAddr> {
        let cidr = self.cluster_cidrs.iter().find(|cidr| cidr.contains(&pod))?;
        self.sources.iter().copied().find(|source| cidr.contains(source))
    }

    async fn race(&self, source: IpAddr, pod: SocketAddr) -> io::Result<TcpStream> {
        let prefers_bridge = self.preferred.lock().contains(&pod);
        let attempt = |from_bridge: bool| async move {
            if from_bridge != prefers_bridge {
                tokio::time::sleep(HEAD_START).await;
            }
            let socket = if pod.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
            if from_bridge {
                socket.bind(SocketAddr::new(source, 0))?;
            }
            socket.connect(pod).await
        };
        let is_response = |outcome: &io::Result<_>| outcome.as_ref().err().is_none_or(|error| error.kind() == ErrorKind::ConnectionRefused);
        tokio::select! {
            outcome = attempt(false) => outcome.inspect(|_| _ = self.preferred.lock().remove(&pod)),
            // With a third-party CNI plugin the node may not have this address.
            Some(outcome) = attempt(true).map(|outcome| Some(outcome).filter(is_response)) => {
                let mut preferred = self.preferred.lock();
                if preferred.len() >= MAX_REMEMBERED {
                    preferred.clear();
                }
                preferred.insert(pod);
                outcome
            }
        }
    }
}

pub async fn connect(pod: SocketAddr, identity: Option<&Identity>) -> io::Result<TcpStream> {
    match identity.and_then(|identity| Some((identity, identity.source_for(pod.ip())?))) {
        Some((identity, source)) => Box::pin(identity.race(source, pod)).await,
        None => TcpStream::connect(pod).await,
    }
}

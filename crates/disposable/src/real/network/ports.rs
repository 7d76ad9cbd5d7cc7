//! Publishes ports of the nodes on the host. A connection goes to the first reachable node that accepts it, so it fails over like a load balancer.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, anyhow, bail};
use base::Tasks;
use namespaces::Handle;
use tokio::net::{TcpListener, TcpSocket, TcpStream, UdpSocket};
use tokio::sync::watch;

use super::relay::{self, BUFFER_BYTES, Flows};
use crate::error::Error;
use crate::protocol::{NodeState, NodeStatus};
use crate::real::node::Node;
use crate::real_spec::{PortMapping, Protocol};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

pub struct Published {
    pub address: SocketAddr,
    socket: Socket,
    /// With the index of their node, in order of preference.
    targets: Vec<(usize, SocketAddr)>,
}

enum Socket {
    Tcp(TcpListener),
    Udp(UdpSocket),
}

pub fn listen(address: SocketAddr) -> Result<TcpListener> {
    std::net::TcpListener::bind(address).and_then(relay::tcp_listener).map_err(|error| explain(address, &error))
}

fn explain(address: SocketAddr, error: &io::Error) -> anyhow::Error {
    match error.kind() {
        ErrorKind::AddrInUse => Error::PortInUse { address, holder: host::port_holder(address.port()) }.into(),
        ErrorKind::PermissionDenied => {
            anyhow!("cannot listen on {address}: {error}. Use sudo, or lower the sysctl net.ipv4.ip_unprivileged_port_start")
        }
        _ => anyhow!("cannot listen on {address}: {error}"),
    }
}

impl Published {
    pub fn port(mapping: &PortMapping, nodes: &[Node]) -> Result<Self> {
        Self::new(mapping, nodes.iter().filter(|node| mapping.target.as_ref().is_none_or(|name| *name == node.short_name)))
    }

    pub fn api_server(host: SocketAddr, port: u16, nodes: &[Node]) -> Result<Self> {
        Self::new(
            &PortMapping { host, node: port, protocol: Protocol::Tcp, target: None },
            nodes.iter().filter(|node| node.is_control_plane),
        )
    }

    fn new<'a>(&PortMapping { host, node: port, protocol, .. }: &PortMapping, nodes: impl Iterator<Item = &'a Node>) -> Result<Self> {
        let mut targets: Vec<_> =
            nodes.flat_map(|node| node.node_ips.iter().map(move |ip| (node.index, SocketAddr::new(*ip, port)))).collect();
        targets.sort_by_key(|(_, target)| target.is_ipv4() != host.is_ipv4());
        Ok(match protocol {
            Protocol::Tcp => {
                let listener = listen(host)?;
                Self { address: listener.local_addr()?, socket: Socket::Tcp(listener), targets }
            }
            Protocol::Udp => {
                let socket = std::net::UdpSocket::bind(host).and_then(relay::udp_socket).map_err(|error| explain(host, &error))?;
                Self { address: socket.local_addr()?, socket: Socket::Udp(socket), targets }
            }
        })
    }

    pub fn start(self, switch: Handle, nodes: watch::Receiver<Vec<NodeStatus>>, tasks: &Tasks) {
        let backends = Backends { targets: self.targets.into(), switch, nodes };
        match self.socket {
            Socket::Tcp(listener) => relay::accept(listener, tasks, move |client| backends.clone().forward(client)),
            Socket::Udp(socket) => tasks.spawn_critical("published UDP port", backends.forward_datagrams(Arc::new(socket), tasks.clone())),
        }
    }
}

#[derive(Clone)]
struct Backends {
    targets: Arc<[(usize, SocketAddr)]>,
    switch: Handle,
    nodes: watch::Receiver<Vec<NodeStatus>>,
}

impl Backends {
    fn reachable(&self) -> Vec<(usize, SocketAddr)> {
        let nodes = self.nodes.borrow();
        self.targets.iter().filter(|(index, _)| nodes.get(*index).is_some_and(|node| node.state == NodeState::Running)).copied().collect()
    }

    async fn forward(mut self, client: TcpStream) -> Result<()> {
        for (index, target) in self.reachable() {
            let socket = self.switch.enter_network(if target.is_ipv4() { TcpSocket::new_v4 } else { TcpSocket::new_v6 })??;
            let Ok(Ok(server)) = tokio::time::timeout(CONNECT_TIMEOUT, socket.connect(target)).await else { continue };
            // Closing at once spares the client a TCP timeout before it reconnects to another node.
            return tokio::select! {
                result = relay::relay(client, server) => result,
                _ = self.nodes.wait_for(|nodes| nodes[index].state != NodeState::Running) => Ok(()),
            };
        }
        bail!("no node accepts connections for {}", client.local_addr()?)
    }

    /// UDP has no handshake that would tell which node listens, so all goes to the first.
    async fn forward_datagrams(self, socket: Arc<UdpSocket>, tasks: Tasks) {
        let (mut buffer, mut flows) = (vec![0; BUFFER_BYTES], Flows::new(&tasks));
        loop {
            let Ok((length, client)) = socket.recv_from(&mut buffer).await else { continue };
            let Some(&(_, target)) = self.reachable().first() else { continue };
            let connect = || self.switch.enter_network(|| relay::connect_udp(target)).map_err(io::Error::other)?;
            let socket = socket.clone();
            let reply = move |received: io::Result<&[u8]>| drop(received.and_then(|datagram| socket.try_send_to(datagram, client)));
            flows.send((client, target), &buffer[..length], connect, reply);
        }
    }
}

//! Publishes TCP ports of the nodes on the host. Each connection goes to the first reachable node that accepts it, so it fails over like a load balancer.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use base::Tasks;
use namespaces::Handle;
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::watch;

use crate::error::Error;
use crate::protocol::{ACCEPT_PAUSE, NodeState, NodeStatus};
use crate::spec::PortMapping;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const BUFFER_BYTES: usize = 64 << 10;

pub struct Published {
    listener: TcpListener,
    target: Target,
}

#[derive(Clone, Copy)]
struct Target {
    port: u16,
    control_planes_only: bool,
}

impl Published {
    pub fn port(mapping: &PortMapping) -> Result<Self> {
        let address = mapping.host;
        let listener = match std::net::TcpListener::bind(address) {
            Err(error) if error.kind() == ErrorKind::AddrInUse => {
                bail!(Error::PortInUse { address, holder: host::port_holder(address.port()) })
            }
            listener => listener.with_context(|| format!("--port: cannot listen on {address}"))?,
        };
        listener.set_nonblocking(true)?;
        Ok(Self { listener: TcpListener::from_std(listener)?, target: Target { port: mapping.node, control_planes_only: false } })
    }

    pub fn api_server(host: SocketAddr, port: u16) -> Result<Self> {
        let Self { listener, .. } = Self::port(&PortMapping { host, node: port })?;
        Ok(Self { listener, target: Target { port, control_planes_only: true } })
    }

    pub fn address(&self) -> Result<SocketAddr> {
        Ok(self.listener.local_addr()?)
    }

    pub fn start(self, switch: Handle, nodes: watch::Receiver<Vec<NodeStatus>>, tasks: &Tasks) {
        let Self { listener, target } = self;
        accept(listener, tasks, move |client| forward(client, target, switch, nodes.clone()));
    }
}

async fn forward(client: TcpStream, target: Target, switch: Handle, mut nodes: watch::Receiver<Vec<NodeStatus>>) -> Result<()> {
    let candidates = nodes.borrow().clone();
    for (index, node) in candidates.iter().enumerate() {
        if node.state != NodeState::Running || (target.control_planes_only && !node.control_plane) {
            continue;
        }
        let connecting = switch.enter_network(TcpSocket::new_v4)??.connect((node.address, target.port).into());
        let Ok(Ok(server)) = tokio::time::timeout(CONNECT_TIMEOUT, connecting).await else { continue };
        // Closing at once spares the client a TCP timeout before it reconnects to another node.
        return tokio::select! {
            result = relay(client, server) => result,
            _ = nodes.wait_for(|nodes| nodes[index].state != NodeState::Running) => Ok(()),
        };
    }
    bail!("no node accepts connections on port {}", target.port)
}

pub fn accept<F>(listener: TcpListener, tasks: &Tasks, handle: impl Fn(TcpStream) -> F + Send + 'static)
where
    F: Future<Output = Result<()>> + Send + 'static,
{
    let connections = tasks.clone();
    tasks.spawn_critical("relay listener", async move {
        loop {
            let Ok((client, _)) = listener.accept().await else {
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            };
            let handling = handle(client);
            connections
                .spawn("relay", async { handling.await.unwrap_or_else(|error| tracing::info!("cannot relay a connection: {error:#}")) });
        }
    });
}

pub async fn relay(mut client: TcpStream, mut server: TcpStream) -> Result<()> {
    for stream in [&client, &server] {
        stream.set_nodelay(true)?;
        // A stopped node never closes its connections.
        rustix::net::sockopt::set_socket_keepalive(stream, true)?;
    }
    if tokio::io::copy_bidirectional_with_sizes(&mut client, &mut server, BUFFER_BYTES, BUFFER_BYTES).await.is_err() {
        reset(client);
        reset(server);
    }
    Ok(())
}

/// Closes with a TCP reset, so that the peer does not take a failure for the end of the data.
pub fn reset(stream: TcpStream) {
    _ = rustix::net::sockopt::set_socket_linger(stream, Some(Duration::ZERO));
}

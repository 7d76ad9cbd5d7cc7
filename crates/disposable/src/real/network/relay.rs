//! Copies TCP streams and UDP datagrams between sockets.

use std::collections::HashMap;
use std::hash::Hash;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use anyhow::Result;
use base::Tasks;
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::mpsc;

use crate::protocol::ACCEPT_PAUSE;

/// Holds any IP packet.
pub const BUFFER_BYTES: usize = 64 << 10;
/// The minimum for a NAT (RFC 4787).
const FLOW_TIMEOUT: Duration = Duration::from_secs(120);
const MAX_FLOWS: usize = 1024;
const QUEUED_DATAGRAMS: usize = 64;

pub fn tcp_listener(listener: std::net::TcpListener) -> io::Result<TcpListener> {
    listener.set_nonblocking(true)?;
    TcpListener::from_std(listener)
}

pub fn udp_socket(socket: std::net::UdpSocket) -> io::Result<UdpSocket> {
    socket.set_nonblocking(true)?;
    UdpSocket::from_std(socket)
}

pub fn connect_udp(server: SocketAddr) -> io::Result<std::net::UdpSocket> {
    let any: IpAddr = if server.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = std::net::UdpSocket::bind((any, 0))?;
    socket.connect(server).map(|()| socket)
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

/// Relays to the first of `servers` that accepts the connection.
pub async fn forward(client: TcpStream, servers: Vec<SocketAddr>) -> Result<()> {
    match TcpStream::connect(&servers[..]).await {
        Ok(server) => relay(client, server).await,
        Err(error) => {
            reset(client);
            anyhow::bail!("{servers:?}: {error}")
        }
    }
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
fn reset(stream: TcpStream) {
    _ = rustix::net::sockopt::set_socket_linger(stream, Some(Duration::ZERO));
}

/// One connected socket per UDP flow. The least recently used flow makes room for a new one.
pub struct Flows<K> {
    open: HashMap<K, (mpsc::Sender<Vec<u8>>, u64)>,
    sent: u64,
    tasks: Tasks,
}

impl<K: Copy + Eq + Hash> Flows<K> {
    pub fn new(tasks: &Tasks) -> Self {
        Self { open: HashMap::new(), sent: 0, tasks: tasks.clone() }
    }

    /// For a new flow, `connect` opens the socket, and `reply` gets the server's datagrams and ICMP errors.
    pub fn send(
        &mut self,
        key: K,
        datagram: &[u8],
        connect: impl FnOnce() -> io::Result<std::net::UdpSocket>,
        reply: impl Fn(io::Result<&[u8]>) + Send + 'static,
    ) {
        self.sent += 1;
        let queue = match self.open.remove(&key).filter(|(queue, _)| !queue.is_closed()) {
            Some((queue, _)) => queue,
            None => match connect().and_then(udp_socket) {
                Ok(socket) => {
                    let (queue, datagrams) = mpsc::channel(QUEUED_DATAGRAMS);
                    self.tasks.spawn("UDP flow", exchange(socket, datagrams, reply));
                    queue
                }
                Err(error) => return reply(Err(error)),
            },
        };
        // A full queue drops the datagram, as a router does.
        _ = queue.try_send(datagram.to_vec());
        if self.open.len() >= MAX_FLOWS {
            let oldest = self.open.values().map(|(_, used)| *used).min();
            self.open.retain(|_, (_, used)| Some(*used) != oldest);
        }
        self.open.insert(key, (queue, self.sent));
    }
}

async fn exchange(socket: UdpSocket, mut datagrams: mpsc::Receiver<Vec<u8>>, reply: impl Fn(io::Result<&[u8]>)) {
    let mut buffer = vec![0; BUFFER_BYTES];
    loop {
        tokio::select! {
            received = socket.recv(&mut buffer) => reply(received.map(|length| &buffer[..length])),
            next = tokio::time::timeout(FLOW_TIMEOUT, datagrams.recv()) => {
                let Ok(Some(datagram)) = next else { return };
                if let Err(error) = socket.send(&datagram).await {
                    reply(Err(error));
                }
            }
        }
    }
}

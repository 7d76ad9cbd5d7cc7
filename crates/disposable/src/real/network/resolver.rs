//! The nodes' name server. Like Docker's in kind, it knows the nodes and the containers of one network, and forwards the rest from the host.

use std::collections::HashMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use base::Tasks;
use dns::wire::{self, Data, Rcode, Record, Reply};
use namespaces::Handle;
use tokio::net::UdpSocket;
use tokio::sync::{Mutex, Semaphore};
use tokio::time::{Instant, timeout};

use super::relay::{self, BUFFER_BYTES};
use crate::engine;
use crate::real::node::Node;
use crate::real::plan::GATEWAY;

const PORT: u16 = 53;
const TIMEOUT: Duration = Duration::from_secs(2);
const MAX_QUERIES: usize = 512;
/// Also limits how often pods can make the supervisor run `docker`.
const TTL_SECONDS: u32 = 2;

type Addresses = HashMap<String, Ipv4Addr>;

struct Resolver {
    socket: UdpSocket,
    nodes: Addresses,
    network: Option<String>,
    containers: Mutex<Option<(Instant, Addresses)>>,
}

pub fn start(switch: Handle, nodes: &[Node], network: Option<String>, tasks: &Tasks) -> Result<()> {
    let address = (GATEWAY.addr(), PORT);
    let (tcp, udp) = switch.enter_network(|| (std::net::TcpListener::bind(address), std::net::UdpSocket::bind(address)))?;
    relay::accept(relay::tcp_listener(tcp?)?, tasks, |client| relay::forward(client, name_servers()));
    let nodes = nodes.iter().map(|node| (node.name.clone(), node.address)).collect();
    let resolver = Resolver { socket: relay::udp_socket(udp?)?, nodes, network, containers: Mutex::default() };
    tasks.spawn_critical("DNS relay", Arc::new(resolver).serve(tasks.clone()));
    Ok(())
}

/// Read for each query, because a laptop changes networks. A stub resolver on the host's loopback works too.
fn name_servers() -> Vec<SocketAddr> {
    dns::forward::name_servers(&std::fs::read_to_string("/etc/resolv.conf").unwrap_or_default())
}

impl Resolver {
    async fn serve(self: Arc<Self>, tasks: Tasks) {
        let (mut buffer, permits) = (vec![0; BUFFER_BYTES], Arc::new(Semaphore::new(MAX_QUERIES)));
        loop {
            let Ok((length, client)) = self.socket.recv_from(&mut buffer).await else { continue };
            let Ok(permit) = permits.clone().try_acquire_owned() else { continue };
            let (resolver, query) = (self.clone(), buffer[..length].to_vec());
            tasks.spawn("DNS query", async move {
                let _permit = permit;
                if let Some(response) = resolver.respond(&query).await {
                    // The client retries after a lost response.
                    _ = resolver.socket.send_to(&response, client).await;
                }
            });
        }
    }

    async fn respond(&self, bytes: &[u8]) -> Option<Vec<u8>> {
        let query = wire::parse(bytes).ok()?;
        if let Some(address) = self.look_up(&query.name).await {
            let record =
                (query.kind == wire::kind::A).then(|| Record { name: query.name.clone(), ttl: TTL_SECONDS, data: Data::A(address) });
            let reply = Reply { authoritative: true, answers: record.into_iter().collect(), ..Reply::new(Rcode::NoError) };
            return Some(reply.encode(&query, query.udp_limit()));
        }
        for server in name_servers() {
            if let Ok(Ok(response)) = timeout(TIMEOUT, ask(server, bytes)).await {
                return Some(response);
            }
        }
        Some(Reply::new(Rcode::ServFail).encode(&query, query.udp_limit()))
    }

    async fn look_up(&self, name: &str) -> Option<Ipv4Addr> {
        if let Some(address) = self.nodes.get(name) {
            return Some(*address);
        }
        // Public names must not wait for Docker.
        let network = self.network.as_ref().filter(|_| !name.contains('.') || name.ends_with(".local"))?;
        let mut cached = self.containers.lock().await;
        if cached.as_ref().is_none_or(|(time, _)| time.elapsed().as_secs() >= u64::from(TTL_SECONDS)) {
            let addresses = timeout(TIMEOUT, engine::container_addresses(network)).await.unwrap_or_default();
            *cached = Some((base::clock::monotonic(), addresses));
        }
        cached.as_ref()?.1.get(name).copied()
    }
}

async fn ask(server: SocketAddr, query: &[u8]) -> std::io::Result<Vec<u8>> {
    let socket = relay::udp_socket(relay::connect_udp(server)?)?;
    socket.send(query).await?;
    let mut response = Vec::with_capacity(BUFFER_BYTES);
    socket.recv_buf(&mut response).await?;
    Ok(response)
}

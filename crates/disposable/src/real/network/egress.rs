//! Outgoing TCP and UDP. The switch's default route is a TUN device, so this process sees a SYN before anything answers it, and connects from the
//! host first. If that fails, the client gets the same error. Otherwise the SYN goes back to the switch, which diverts the connection to a
//! listener, and the kernel does the rest of TCP.

use std::collections::HashMap;
use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use base::Tasks;
use host::Net;
use ipnet::IpNet;
use namespaces::Handle;
use node_state::config::Config;
use parking_lot::Mutex;
use tokio::net::TcpStream;
use tokio::sync::oneshot;

use super::packets::{Flow, Outgoing, Parser};
use super::relay::{self, BUFFER_BYTES, Flows};
use super::tunnel::{self, INTERFACE, Tunnel};
use crate::progress::Progress;
use crate::real::plan::{GATEWAY, MAIN_BRIDGE};

const MAX_HANDSHAKES: usize = 4096;
/// The client may have given up while the host connected.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// Connections that the listener has not accepted yet.
type Handshakes = Arc<Mutex<HashMap<Flow, oneshot::Sender<TcpStream>>>>;

pub fn start(switch: Handle, config: &Config, tasks: &Tasks, progress: &Progress) -> Result<()> {
    let (listener, device) = switch.enter_network(|| (std::net::TcpListener::bind((GATEWAY.addr(), 0)), tunnel::open()))?;
    let (listener, network, handshakes) = (relay::tcp_listener(listener?)?, switch.network()?, Handshakes::default());
    // With br_netfilter, which Docker loads, the rules would apply between nodes too.
    const BRIDGE_FILTER: &str = "net/bridge/bridge-nf-call-iptables";
    if network.sysctl(BRIDGE_FILTER)?.is_some() {
        network.set_sysctl(BRIDGE_FILTER, "0")?;
    }
    // On the host, these CIDRs may lead to another cluster.
    let internal = config.service_cidr.iter().chain(config.pod_network_cidr.iter()).copied();
    network.nft(&rules(internal, listener.local_addr()?, device.is_ok()))?;
    match device {
        Ok(device) => {
            switch.route_default_to(INTERFACE)?;
            network.set_sysctl("net/ipv4/ip_forward", "1")?;
            // A SYN comes back from the tunnel with a node's address.
            ["all", INTERFACE].iter().try_for_each(|link| network.set_sysctl(&format!("net/ipv4/conf/{link}/rp_filter"), "0"))?;
            tasks.spawn_critical("egress", serve(Arc::new(Tunnel::new(device)?), handshakes.clone(), tasks.clone()));
        }
        Err(error) => {
            progress.say(format!("Warning: UDP cannot leave the cluster, and closed outside ports look open: {}: {error}", tunnel::DEVICE))
        }
    }
    relay::accept(listener, tasks, move |client| hand_over(client, handshakes.clone()));
    Ok(())
}

fn rules(internal: impl Iterator<Item = IpNet>, listener: SocketAddr, has_tunnel: bool) -> String {
    let subnet = GATEWAY.trunc();
    let mut raw = vec![format!("ip daddr {subnet} accept")];
    raw.extend(internal.filter(|cidr| cidr.addr().is_ipv4()).map(|cidr| format!("ip daddr {} drop", cidr.trunc())));
    // NAT applies only to the first tracked packet of a connection, which must be the SYN's second pass.
    raw.extend(has_tunnel.then(|| format!("iifname != {INTERFACE} tcp flags & (syn | ack) == syn notrack")));
    format!(
        "table ip egress {{
            chain raw {{ type filter hook prerouting priority -300; {}; }}
            chain divert {{ type nat hook prerouting priority -100; ip daddr != {subnet} meta l4proto {} dnat to {listener}; }}
            chain forward {{
                type filter hook forward priority 0; policy drop;
                iifname {MAIN_BRIDGE} oifname {INTERFACE} ip saddr {subnet} accept
                iifname {INTERFACE} oifname {MAIN_BRIDGE} accept
            }}
        }}\n",
        raw.join("; "),
        libc::IPPROTO_TCP
    )
}

/// Pods get no access to the host's loopback services, nor to a cloud's link-local metadata service.
fn is_external(address: Ipv4Addr) -> bool {
    let is_local = address.is_loopback() || address.is_unspecified() || address.is_link_local() || GATEWAY.contains(&address);
    !(is_local || address.is_multicast() || address.is_broadcast())
}

async fn serve(tunnel: Arc<Tunnel>, handshakes: Handshakes, tasks: Tasks) {
    let (mut buffer, mut parser, mut flows) = (vec![0; BUFFER_BYTES], Parser::new(), Flows::new(&tasks));
    while let Ok(length) = tunnel.receive(&mut buffer).await {
        let (packet, tunnel) = (&buffer[..length], tunnel.clone());
        match parser.parse(packet) {
            Some((flow, _)) if !is_external(*flow.server.ip()) => tunnel.send(&flow.unreachable(ErrorKind::ConnectionRefused, packet)),
            Some((flow, Outgoing::Syn { sequence })) => {
                let mut pending = handshakes.lock();
                if !pending.contains_key(&flow) && pending.len() < MAX_HANDSHAKES {
                    let (sender, client) = oneshot::channel();
                    pending.insert(flow, sender);
                    tasks.spawn("relay", Syn { flow, sequence, packet: packet.to_vec() }.connect(client, tunnel, handshakes.clone()));
                }
            }
            Some((flow, Outgoing::Datagram(payload))) => {
                let reply = move |received: io::Result<&[u8]>| match received {
                    Ok(payload) => tunnel.send(&flow.datagram(payload)),
                    Err(error) => tunnel.send(&flow.unreachable(error.kind(), &flow.reversed().datagram(&[]))),
                };
                flows.send(flow, &payload, || relay::connect_udp(flow.server.into()), reply);
            }
            None => {}
        }
    }
}

struct Syn {
    flow: Flow,
    sequence: u32,
    packet: Vec<u8>,
}

impl Syn {
    async fn connect(self, client: oneshot::Receiver<TcpStream>, tunnel: Arc<Tunnel>, handshakes: Handshakes) {
        match TcpStream::connect(self.flow.server).await {
            Ok(server) => {
                tunnel.send(&self.packet);
                if let Ok(Ok(client)) = tokio::time::timeout(HANDSHAKE_TIMEOUT, client).await {
                    return relay::relay(client, server).await.unwrap_or_else(|error| tracing::info!(%error, "cannot relay a connection"));
                }
            }
            Err(error) if error.kind() == ErrorKind::ConnectionRefused => tunnel.send(&self.flow.reset(self.sequence)),
            Err(error) => tunnel.send(&self.flow.unreachable(error.kind(), &self.packet)),
        }
        handshakes.lock().remove(&self.flow);
    }
}

async fn hand_over(client: TcpStream, handshakes: Handshakes) -> Result<()> {
    let server = rustix::net::sockopt::ip_original_dst(&client)?;
    ensure!(is_external(*server.ip()), "{server} is not an outside address");
    let SocketAddr::V4(peer) = client.peer_addr()? else { return Ok(()) };
    let waiting = handshakes.lock().remove(&Flow { client: peer, server });
    match waiting {
        Some(task) => task.send(client).map_err(|_| anyhow::anyhow!("the handshake with {peer} timed out")),
        // There is no tunnel, or NAT has changed the client's port to avoid a collision.
        None => relay::forward(client, vec![server.into()]).await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_local_addresses_are_not_external() {
        assert!(is_external(Ipv4Addr::new(192, 0, 2, 1)));
        assert!(![Ipv4Addr::LOCALHOST, Ipv4Addr::UNSPECIFIED, Ipv4Addr::new(169, 254, 1, 1), GATEWAY.addr()].into_iter().any(is_external));
    }
}

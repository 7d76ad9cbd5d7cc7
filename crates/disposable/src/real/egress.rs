//! The way out of a cluster: the switch diverts TCP and DNS to this process, which repeats them from the host. To the host that is an ordinary
//! program's traffic, so it needs no interface, route, NAT, IP forwarding or firewall exception, and a crash leaves none behind.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use base::Tasks;
use host::Net;
use ipnet::IpNet;
use namespaces::Handle;
use node_state::config::Config;
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::Semaphore;

use super::plan::GATEWAY;
use super::ports::{accept, relay, reset};

const DNS_PORT: u16 = 53;
const DNS_TIMEOUT: Duration = Duration::from_secs(2);
const MAX_QUERIES: usize = 512;

pub fn start(switch: Handle, config: &Config, tasks: &Tasks) -> Result<()> {
    let gateway = GATEWAY.addr();
    let (tcp, udp) =
        switch.enter_network(|| (std::net::TcpListener::bind((gateway, 0)), std::net::UdpSocket::bind((gateway, DNS_PORT))))?;
    let (tcp, udp) = (tcp?, udp?);
    tcp.set_nonblocking(true)?;
    udp.set_nonblocking(true)?;
    let (network, relay_address) = (switch.network()?, tcp.local_addr()?);
    // With br_netfilter, which Docker loads, traffic between nodes would be diverted too.
    const BRIDGE_FILTER: &str = "net/bridge/bridge-nf-call-iptables";
    if network.sysctl(BRIDGE_FILTER)?.is_some() {
        network.set_sysctl(BRIDGE_FILTER, "0")?;
    }
    // On the host, these CIDRs may lead to another cluster.
    let internal = config.service_cidr.iter().chain(config.pod_network_cidr.iter()).copied().chain([GATEWAY.into()]);
    network.nft(&rules(internal, relay_address))?;
    accept(TcpListener::from_std(tcp)?, tasks, forward_tcp);
    tasks.spawn_critical("DNS relay", serve_dns(Arc::new(UdpSocket::from_std(udp)?), tasks.clone()));
    Ok(())
}

fn rules(internal: impl Iterator<Item = IpNet>, relay: SocketAddr) -> String {
    let mut rules = vec![format!("ip daddr {} tcp dport {DNS_PORT} dnat to {relay}", relay.ip())];
    rules.extend(internal.filter(|cidr| cidr.addr().is_ipv4()).map(|cidr| format!("ip daddr {} accept", cidr.trunc())));
    rules.push(format!("meta l4proto tcp dnat to {relay}"));
    format!("table ip egress {{\nchain prerouting {{\ntype nat hook prerouting priority -100;\n{}\n}}\n}}\n", rules.join("\n"))
}

/// Pods get no access to the host's loopback services, nor to a cloud's link-local metadata service.
fn is_external(address: Ipv4Addr) -> bool {
    !(address.is_loopback() || address.is_unspecified() || address.is_link_local() || GATEWAY.contains(&address))
}

async fn forward_tcp(client: TcpStream) -> Result<()> {
    let original = rustix::net::sockopt::ip_original_dst(&client)?;
    let server = match (*original.ip(), original.port()) {
        (address, DNS_PORT) if address == GATEWAY.addr() => TcpStream::connect(&name_servers()[..]).await,
        (address, _) if is_external(address) => TcpStream::connect(original).await,
        _ => Err(std::io::ErrorKind::PermissionDenied.into()),
    };
    match server {
        Ok(server) => relay(client, server).await,
        Err(error) => {
            reset(client);
            Err(error).context(original)
        }
    }
}

/// Read for each query, because a laptop changes networks. A stub resolver on the host's loopback works too.
fn name_servers() -> Vec<SocketAddr> {
    dns::forward::name_servers(&std::fs::read_to_string("/etc/resolv.conf").unwrap_or_default())
}

async fn serve_dns(socket: Arc<UdpSocket>, tasks: Tasks) {
    let (mut buffer, permits) = (vec![0; usize::from(u16::MAX)], Arc::new(Semaphore::new(MAX_QUERIES)));
    loop {
        let Ok((length, client)) = socket.recv_from(&mut buffer).await else { continue };
        let Ok(permit) = permits.clone().try_acquire_owned() else { continue };
        let (socket, query) = (socket.clone(), buffer[..length].to_vec());
        tasks.spawn("DNS query", async move {
            let _permit = permit;
            for server in name_servers() {
                if let Ok(Ok(response)) = tokio::time::timeout(DNS_TIMEOUT, ask(server, &query)).await {
                    // The client retries after a lost response.
                    _ = socket.send_to(&response, client).await;
                    break;
                }
            }
        });
    }
}

async fn ask(server: SocketAddr, query: &[u8]) -> std::io::Result<Vec<u8>> {
    let any: IpAddr = if server.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).await?;
    socket.connect(server).await?;
    socket.send(query).await?;
    let mut response = Vec::with_capacity(usize::from(u16::MAX));
    socket.recv_buf(&mut response).await?;
    Ok(response)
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

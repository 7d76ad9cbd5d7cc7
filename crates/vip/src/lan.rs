//! Finds the interface whose network has a virtual IP, and exchanges frames on it.

use std::io::{self, Read};
use std::net::{IpAddr, Ipv6Addr};

use api::virtual_ip::IpRange;
use host::{Mac, Net};
use ipnet::IpNet;
use socket2::{Domain, Socket, Type};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

use crate::frames::{self, Frame, Host};

const SOLICITED_NODES: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 1, 0xff00, 0);

/// One address of an Ethernet interface.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lan {
    index: u32,
    mac: Mac,
    pub address: IpNet,
}

#[derive(Debug, thiserror::Error)]
pub enum AddressError {
    #[error("{0} is not in the subnet of any Ethernet interface of this host")]
    OffLink(IpAddr),
    #[error("{0} is an address of this host; virtual IPs must be unused")]
    InUse(IpAddr),
    #[error(transparent)]
    Host(#[from] host::Error),
}

/// Whether this host could announce all these addresses.
pub fn check(net: &dyn Net, range: IpRange) -> Result<(), AddressError> {
    let lans = Lan::all(net)?;
    if let Some(own) = lans.iter().map(|lan| lan.address.addr()).find(|own| range.contains(*own)) {
        return Err(AddressError::InUse(own));
    }
    [range.first, range.last].into_iter().try_for_each(|ip| Lan::of(&lans, ip).map(drop).ok_or(AddressError::OffLink(ip)))
}

impl Lan {
    pub fn all(net: &dyn Net) -> host::Result<Vec<Self>> {
        let links = net.links()?;
        let lan = |address: host::Address| {
            let link = links.iter().find(|link| link.index == address.link_index && link.up && !link.loopback)?;
            Some(Self { index: link.index, mac: link.mac?, address: address.net })
        };
        Ok(net.addresses()?.into_iter().filter_map(lan).collect())
    }

    pub fn of(lans: &[Self], ip: IpAddr) -> Option<Self> {
        lans.iter().find(|lan| lan.address.contains(&ip)).copied()
    }
}

pub struct Responder {
    own: Host,
    socket: AsyncFd<Socket>,
    /// Makes the interface and the switch deliver solicitations for an IPv6 address.
    _membership: Option<Socket>,
}

impl Responder {
    pub fn open(lan: Lan, ip: IpAddr) -> io::Result<Self> {
        let mut membership = None;
        if let IpAddr::V6(ip) = ip {
            let group = SOLICITED_NODES | (ip & Ipv6Addr::from_bits(0xff_ffff));
            membership.insert(Socket::new(Domain::IPV6, Type::DGRAM, None)?).join_multicast_v6(&group, lan.index)?;
        }
        let socket = host::packet::open(lan.index, ip.is_ipv6())?;
        // SAFETY: the socket owns its descriptor, and is never replaced.
        #[allow(unsafe_code)]
        let socket = unsafe { AsyncFd::register_with_interest(socket, Interest::READABLE) }?;
        Ok(Self { own: Host { ip, mac: lan.mac }, socket, _membership: membership })
    }

    /// `None` for an irrelevant frame, and for the one error that the socket reports when the interface goes down.
    pub async fn receive(&self) -> Option<Frame> {
        let mut buffer = [0; 256];
        let length = self.socket.async_io(Interest::READABLE, |mut socket| socket.read(&mut buffer)).await.ok()?;
        frames::decode(self.own, &buffer[..length])
    }

    /// Replies to a requester, or announces the address to all.
    pub fn send(&self, requester: Option<Host>) {
        if let Some(Err(error)) = frames::encode(self.own, requester).map(|frame| self.socket.get_ref().send(&frame)) {
            tracing::debug!(%error, address = %self.own.ip, "cannot send a frame for a virtual IP");
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::UdpSocket;

    use host::LinuxNet;
    use host::scratch::ScratchNetns;

    use super::*;

    #[tokio::test]
    async fn linux_resolves_the_address_and_follows_an_announcement() {
        let (node, client) = (ScratchNetns::new("vipn"), ScratchNetns::new("vipc"));
        node.run("ip", &["link", "add", "eth0", "type", "veth", "peer", "name", "eth0", "netns", &client.name]);
        for (host, n) in [(&node, 1), (&client, 2)] {
            host.run(
                "sh",
                &["-ec", &format!("ip link set eth0 up; ip a add 192.0.2.{n}/24 dev eth0; ip a add fd00::{n}/64 dev eth0 nodad")],
            );
        }
        let (net, runtime) = (LinuxNet::in_netns(&node.path).unwrap(), tokio::runtime::Handle::current());
        assert!(matches!(check(&net, "192.0.2.0/30".parse().unwrap()), Err(AddressError::InUse(_))));
        assert!(matches!(check(&net, "192.0.2.9-192.0.3.9".parse().unwrap()), Err(AddressError::OffLink(_))));
        for ip in ["192.0.2.7", "fd00::7"].map(|ip| ip.parse::<IpAddr>().unwrap()) {
            let lan = Lan::of(&Lan::all(&net).unwrap(), ip).unwrap();
            let mut responder = node.enter(|| (runtime.enter(), Responder::open(lan, ip).unwrap()).1);
            let resolves_to =
                |mac: Mac| (0..500).any(|_| client.run("ip", &["neighbour", "show", &ip.to_string()]).contains(&mac.to_string()));
            client.enter(|| UdpSocket::bind("[::]:0").unwrap().send_to(b"x", (ip, 7)).unwrap());
            let request = async {
                loop {
                    if let Some(Frame::Request(from)) = responder.receive().await {
                        break from;
                    }
                }
            };
            responder.send(Some(tokio::time::timeout(std::time::Duration::from_secs(60), request).await.unwrap()));
            assert!(resolves_to(lan.mac), "{ip}");
            responder.own.mac = Mac([2, 0, 0, 0, 0, 9]);
            responder.send(None);
            assert!(resolves_to(responder.own.mac), "{ip}");
        }
    }
}

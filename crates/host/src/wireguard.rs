//! Reads and configures a WireGuard interface over generic netlink.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;

use ipnet::IpNet;
use netlink_packet_generic::GenlMessage;
use netlink_packet_generic::ctrl::nlas::GenlCtrlAttrs;
use netlink_packet_generic::ctrl::{GenlCtrl, GenlCtrlCmd};
use netlink_packet_wireguard::{
    WireguardAddressFamily as Family, WireguardAllowedIp, WireguardAllowedIpAttr as IpAttribute, WireguardAttribute as Attribute,
    WireguardCmd, WireguardMessage, WireguardPeer, WireguardPeerAttribute as PeerAttribute, WireguardPeerFlags as PeerFlags,
};
use rtnetlink::sys::protocols::NETLINK_GENERIC;

use crate::netlink::Netlink;
use crate::{Error, Result};

pub type Key = [u8; 32];

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Peer {
    pub endpoint: Option<SocketAddr>,
    pub allowed: BTreeSet<IpNet>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Device {
    pub public_key: Option<Key>,
    pub peers: BTreeMap<Key, Peer>,
}

/// WireGuard in the network namespace of the thread that opened it.
pub struct WireGuard {
    netlink: Netlink<GenlMessage<WireguardMessage>>,
    family: u16,
}

impl WireGuard {
    /// Makes the kernel load its module.
    pub fn open() -> Result<Self> {
        Self::resolve().map_err(|error| Error::os("use the kernel's WireGuard module (Linux 5.6 or newer)", error))
    }

    fn resolve() -> io::Result<Self> {
        let question = GenlCtrl { cmd: GenlCtrlCmd::GetFamily, nlas: vec![GenlCtrlAttrs::FamilyName("wireguard".into())] };
        let replies = Netlink::open(NETLINK_GENERIC)?.request(GenlMessage::from_payload(question), 0)?;
        let mut attributes = replies.into_iter().flat_map(|reply| reply.payload.nlas);
        let family = attributes.find_map(|attribute| if let GenlCtrlAttrs::FamilyId(id) = attribute { Some(id) } else { None });
        Ok(Self { netlink: Netlink::open(NETLINK_GENERIC)?, family: family.ok_or(io::ErrorKind::NotFound)? })
    }

    fn message(&self, cmd: WireguardCmd, link: &str, mut attributes: Vec<Attribute>) -> GenlMessage<WireguardMessage> {
        attributes.push(Attribute::IfName(link.into()));
        let mut message = GenlMessage::from_payload(WireguardMessage { cmd, attributes });
        message.set_resolved_family_id(self.family);
        message
    }

    fn set(&self, link: &str, attributes: Vec<Attribute>) -> Result<()> {
        let outcome = self.netlink.request(self.message(WireguardCmd::SetDevice, link, attributes), 0);
        outcome.map(drop).map_err(|error| Error::os(format!("configure WireGuard on {link}"), error))
    }

    pub fn read(&self, link: &str) -> Result<Device> {
        let replies = self.netlink.dump(|| self.message(WireguardCmd::GetDevice, link, Vec::new()));
        let replies = replies.map_err(|error| Error::os(format!("read the WireGuard peers of {link}"), error))?;
        let mut device = Device::default();
        for attribute in replies.into_iter().flat_map(|reply| reply.payload.attributes) {
            match attribute {
                Attribute::PublicKey(key) => device.public_key = Some(key),
                Attribute::Peers(peers) => peers.into_iter().for_each(|peer| add_peer(&mut device, peer)),
                _ => {}
            }
        }
        Ok(device)
    }

    /// Any 32 random bytes are a private key: the kernel clamps them.
    pub fn listen(&self, link: &str, private_key: Key, port: u16) -> Result<()> {
        self.set(link, vec![Attribute::PrivateKey(private_key), Attribute::ListenPort(port)])
    }

    /// `None` removes the peer.
    pub fn set_peer(&self, link: &str, key: Key, peer: Option<&Peer>) -> Result<()> {
        let flags = if peer.is_some() { PeerFlags::ReplaceAllowedIps } else { PeerFlags::RemoveMe };
        let mut attributes = vec![PeerAttribute::PublicKey(key), PeerAttribute::Flags(flags)];
        attributes.extend(peer.and_then(|peer| peer.endpoint).map(PeerAttribute::Endpoint));
        attributes.extend(peer.map(|peer| PeerAttribute::AllowedIps(peer.allowed.iter().map(encode_cidr).collect())));
        self.set(link, vec![Attribute::Peers(vec![WireguardPeer(attributes)])])
    }
}

/// The kernel may split one peer over several messages.
fn add_peer(device: &mut Device, WireguardPeer(attributes): WireguardPeer) {
    let Some(PeerAttribute::PublicKey(key)) = attributes.first() else { return };
    let peer = device.peers.entry(*key).or_default();
    for attribute in attributes {
        match attribute {
            PeerAttribute::Endpoint(endpoint) => peer.endpoint = Some(endpoint),
            PeerAttribute::AllowedIps(cidrs) => peer.allowed.extend(cidrs.iter().filter_map(decode_cidr)),
            _ => {}
        }
    }
}

fn encode_cidr(cidr: &IpNet) -> WireguardAllowedIp {
    let family = if cidr.addr().is_ipv4() { Family::Ipv4 } else { Family::Ipv6 };
    WireguardAllowedIp(vec![IpAttribute::Family(family), IpAttribute::IpAddr(cidr.addr()), IpAttribute::Cidr(cidr.prefix_len())])
}

fn decode_cidr(WireguardAllowedIp(attributes): &WireguardAllowedIp) -> Option<IpNet> {
    let ip = attributes.iter().find_map(|attribute| if let IpAttribute::IpAddr(ip) = attribute { Some(*ip) } else { None })?;
    attributes.iter().find_map(|attribute| if let IpAttribute::Cidr(prefix) = attribute { IpNet::new(ip, *prefix).ok() } else { None })
}

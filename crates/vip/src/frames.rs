//! The ARP (RFC 826, RFC 5227) and NDP (RFC 4861) frames about one address. Pure.

use std::net::{IpAddr, Ipv6Addr};

use etherparse::icmpv6::{TYPE_NEIGHBOR_ADVERTISEMENT, TYPE_NEIGHBOR_SOLICITATION};
use etherparse::{ArpEthIpv4Packet, ArpOperation, LinkSlice, NetSlice, PacketBuilder, SlicedPacket, TransportSlice};
use host::Mac;

const ALL_NODES: Host = Host { ip: IpAddr::V6(Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1)), mac: Mac([0x33, 0x33, 0, 0, 0, 1]) };
/// Proves that no router has forwarded an NDP packet.
const ON_LINK: u8 = 255;
const SOLICITED: u8 = 0x40;
const OVERRIDE: u8 = 0x20;
/// The option's type, and its length in units of eight bytes.
const TARGET_LINK_ADDRESS: [u8; 2] = [2, 1];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Host {
    pub ip: IpAddr,
    pub mac: Mac,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Frame {
    Request(Host),
    /// Another interface uses the address.
    Claim(Mac),
}

/// `None` if the frame is invalid, our own, or about another address.
pub fn decode(own: Host, bytes: &[u8]) -> Option<Frame> {
    let packet = SlicedPacket::from_ethernet(bytes).ok()?;
    let LinkSlice::Ethernet2(ethernet) = packet.link? else { return None };
    let mac = Some(Mac(ethernet.source())).filter(|mac| *mac != own.mac)?;
    match (own.ip, packet.net?, packet.transport) {
        (IpAddr::V4(ip), NetSlice::Arp(arp), _) => {
            let arp = arp.to_packet().try_eth_ipv4().ok()?;
            if arp.sender_ipv4 == ip.octets() {
                return Some(Frame::Claim(mac));
            }
            let is_request = arp.operation == ArpOperation::REQUEST && arp.target_ipv4 == ip.octets();
            is_request.then_some(Frame::Request(Host { ip: arp.sender_ipv4.into(), mac }))
        }
        (IpAddr::V6(ip), NetSlice::Ipv6(net), Some(TransportSlice::Icmpv6(icmp)))
            if net.header().hop_limit() == ON_LINK && icmp.payload().starts_with(&ip.octets()) =>
        {
            match icmp.type_u8() {
                TYPE_NEIGHBOR_SOLICITATION => Some(Frame::Request(Host { ip: net.header().source().into(), mac })),
                TYPE_NEIGHBOR_ADVERTISEMENT => Some(Frame::Claim(mac)),
                _ => None,
            }
        }
        _ => None,
    }
}

/// The reply to `requester`, or an announcement that updates every neighbour's cache.
pub fn encode(own: Host, requester: Option<Host>) -> Option<Vec<u8>> {
    // A host that checks for a duplicate IPv6 address has none to receive a reply at.
    let requester = requester.filter(|host| host.ip != Ipv6Addr::UNSPECIFIED);
    let to = requester.unwrap_or(if own.ip.is_ipv4() { Host { ip: own.ip, mac: Mac([0xff; 6]) } } else { ALL_NODES });
    let (ethernet, mut frame) = (PacketBuilder::ethernet2(own.mac.0, to.mac.0), Vec::new());
    let written = match (own.ip, to.ip) {
        (IpAddr::V4(ip), IpAddr::V4(target)) => {
            let (operation, target_mac) = requester.map_or((ArpOperation::REQUEST, [0; 6]), |host| (ArpOperation::REPLY, host.mac.0));
            let arp =
                ArpEthIpv4Packet { operation, sender_mac: own.mac.0, sender_ipv4: ip.octets(), target_mac, target_ipv4: target.octets() };
            ethernet.arp(arp.into()).write(&mut frame)
        }
        (IpAddr::V6(ip), IpAddr::V6(target)) => {
            let flags = [if requester.is_some() { SOLICITED | OVERRIDE } else { OVERRIDE }, 0, 0, 0];
            let header = ethernet.ipv6(ip.octets(), target.octets(), ON_LINK).icmpv6_raw(TYPE_NEIGHBOR_ADVERTISEMENT, 0, flags);
            header.write(&mut frame, &[&ip.octets()[..], &TARGET_LINK_ADDRESS, &own.mac.0].concat())
        }
        _ => return None,
    };
    written.ok().map(|()| frame)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_whole_announcement_from_another_host_is_a_claim() {
        for [ip, other_ip] in [["192.0.2.7", "192.0.2.8"], ["fd00::7", "fd00::8"]].map(|pair| pair.map(|ip| ip.parse().unwrap())) {
            let (own, rival) = (Host { ip, mac: Mac([2; 6]) }, Host { ip, mac: Mac([4; 6]) });
            let frame = encode(rival, None).unwrap();
            assert_eq!(
                [own, rival, Host { ip: other_ip, ..own }].map(|host| decode(host, &frame)),
                [Some(Frame::Claim(rival.mac)), None, None]
            );
            for at in 0..frame.len() {
                assert_eq!(decode(own, &frame[..at]), None);
                for byte in 0..=255 {
                    if let Some(Frame::Request(from)) = decode(own, &[&frame[..at], &[byte], &frame[at + 1..]].concat()) {
                        assert!(encode(own, Some(from)).is_some());
                    }
                }
            }
        }
    }
}

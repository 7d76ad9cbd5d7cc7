//! The IPv4 packets that the egress relay reads and writes itself.

use std::io::ErrorKind;
use std::net::SocketAddrV4;

use etherparse::defrag::IpDefragPool;
use etherparse::icmpv4::DestUnreachableHeader;
use etherparse::{
    Icmpv4Type, IpHeaders, IpNumber, Ipv4Header, NetSlice, PacketBuilder, PacketBuilderStep, SlicedPacket, TransportSlice, UdpSlice,
};

const TTL: u8 = 64;
/// An incomplete datagram is forgotten after this many further fragments, which bounds the memory.
const FRAGMENT_WINDOW: u64 = 256;
/// An ICMP error quotes the IP header, of at most 60 bytes, and the next 8.
const QUOTED_BYTES: usize = 68;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Flow {
    pub client: SocketAddrV4,
    pub server: SocketAddrV4,
}

#[derive(Debug, PartialEq)]
pub enum Outgoing {
    Syn { sequence: u32 },
    Datagram(Vec<u8>),
}

pub struct Parser {
    fragments: IpDefragPool<u64>,
    count: u64,
}

impl Parser {
    pub fn new() -> Self {
        Self { fragments: IpDefragPool::new(), count: 0 }
    }

    pub fn parse(&mut self, bytes: &[u8]) -> Option<(Flow, Outgoing)> {
        let packet = SlicedPacket::from_ip(bytes).ok()?;
        let NetSlice::Ipv4(ip) = packet.net.as_ref()? else { return None };
        let (client, server) = (ip.header().source_addr(), ip.header().destination_addr());
        let flow = |from, to| Flow { client: SocketAddrV4::new(client, from), server: SocketAddrV4::new(server, to) };
        let datagram = |udp: &UdpSlice<'_>| (flow(udp.source_port(), udp.destination_port()), Outgoing::Datagram(udp.payload().to_vec()));
        match &packet.transport {
            Some(TransportSlice::Tcp(tcp)) if tcp.syn() && !tcp.ack() => {
                Some((flow(tcp.source_port(), tcp.destination_port()), Outgoing::Syn { sequence: tcp.sequence_number() }))
            }
            Some(TransportSlice::Udp(udp)) => Some(datagram(udp)),
            None if ip.header().protocol() == IpNumber::UDP => {
                self.count += 1;
                self.fragments.retain(|seen| self.count - seen < FRAGMENT_WINDOW);
                let whole = self.fragments.process_sliced_packet(&packet, self.count, ()).ok()??;
                UdpSlice::from_slice(&whole.payload).ok().map(|udp| datagram(&udp))
            }
            _ => None,
        }
    }
}

/// Packets from the server to the client. One that cannot be built is empty, and so is lost.
impl Flow {
    fn header(self) -> PacketBuilderStep<IpHeaders> {
        let (source, destination) = (self.server.ip().octets(), self.client.ip().octets());
        // The switch fragments a large datagram.
        let header = Ipv4Header {
            source,
            destination,
            time_to_live: TTL,
            identification: rand::random(),
            dont_fragment: false,
            ..Ipv4Header::default()
        };
        PacketBuilder::ip(IpHeaders::Ipv4(header, Default::default()))
    }

    pub fn datagram(self, payload: &[u8]) -> Vec<u8> {
        build(|packet| self.header().udp(self.server.port(), self.client.port()).write(packet, payload))
    }

    pub fn reset(self, sequence: u32) -> Vec<u8> {
        build(|packet| {
            self.header().tcp(self.server.port(), self.client.port(), 0, 0).rst().ack(sequence.wrapping_add(1)).write(packet, &[])
        })
    }

    /// Gives the client the error that the host got for `original`.
    pub fn unreachable(self, error: ErrorKind, original: &[u8]) -> Vec<u8> {
        let code = match error {
            ErrorKind::ConnectionRefused => DestUnreachableHeader::Port,
            ErrorKind::NetworkUnreachable => DestUnreachableHeader::Network,
            _ => DestUnreachableHeader::Host,
        };
        let quoted = original.get(..QUOTED_BYTES).unwrap_or(original);
        build(|packet| self.header().icmpv4(Icmpv4Type::DestinationUnreachable(code)).write(packet, quoted))
    }

    pub fn reversed(self) -> Self {
        Self { client: self.server, server: self.client }
    }
}

fn build<E>(write: impl FnOnce(&mut Vec<u8>) -> Result<(), E>) -> Vec<u8> {
    let mut packet = Vec::new();
    write(&mut packet).map(|()| packet).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use rand::{Rng, SeedableRng};

    use super::*;

    #[test]
    fn damaged_packets_do_not_disturb_the_parser() {
        let flow = Flow { client: "192.0.2.1:1".parse().unwrap(), server: "192.0.2.2:2".parse().unwrap() };
        let (valid, mut parser, mut random) = (flow.datagram(&[7; 24]), Parser::new(), rand::rngs::StdRng::seed_from_u64(1));
        for _ in 0..5000 {
            let mut packet = valid.clone();
            (0..3).for_each(|_| packet[random.random_range(0..28)] = random.random());
            parser.parse(&packet);
        }
        assert_eq!(parser.parse(&valid), Some((flow.reversed(), Outgoing::Datagram(vec![7; 24]))));
        assert_eq!(parser.parse(&flow.reset(1)), None);
    }
}

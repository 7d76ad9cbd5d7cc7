//! A packet socket for address resolution on one Ethernet interface.

use std::io;

use socket2::{Domain, SockAddr, SockAddrStorage, SockFilter, Socket, Type};

/// Passes neighbour solicitations and advertisements, so that other IPv6 traffic is not copied to the socket.
const NEIGHBOUR_DISCOVERY: [SockFilter; 7] = {
    const LOAD_BYTE: u16 = (libc::BPF_LD | libc::BPF_B | libc::BPF_ABS) as u16;
    const IF_EQUAL: u16 = (libc::BPF_JMP | libc::BPF_JEQ) as u16;
    const RETURN: u16 = libc::BPF_RET as u16;
    let (next_header, icmp_type) = (20, 54);
    [
        SockFilter::new(LOAD_BYTE, 0, 0, next_header),
        SockFilter::new(IF_EQUAL, 0, 4, libc::IPPROTO_ICMPV6 as u32),
        SockFilter::new(LOAD_BYTE, 0, 0, icmp_type),
        SockFilter::new(IF_EQUAL, 1, 0, 135),
        SockFilter::new(IF_EQUAL, 0, 1, 136),
        SockFilter::new(RETURN, 0, 0, u32::MAX),
        SockFilter::new(RETURN, 0, 0, 0),
    ]
};

/// A non-blocking socket that reads and writes whole ARP or NDP frames.
pub fn open(link_index: u32, is_ipv6: bool) -> io::Result<Socket> {
    // Without a protocol it receives nothing until it is bound.
    let socket = Socket::new(Domain::PACKET, Type::RAW.nonblocking(), None)?;
    if is_ipv6 {
        socket.attach_filter(&NEIGHBOUR_DISCOVERY)?;
    }
    socket.bind(&link_address(link_index, if is_ipv6 { libc::ETH_P_IPV6 } else { libc::ETH_P_ARP }))?;
    Ok(socket)
}

#[allow(unsafe_code)]
fn link_address(link_index: u32, ether_type: i32) -> SockAddr {
    let mut storage = SockAddrStorage::zeroed();
    // SAFETY: `sockaddr_ll` is a socket address type, and all zeroes are a valid value of it.
    let address = unsafe { storage.view_as::<libc::sockaddr_ll>() };
    address.sll_family = libc::AF_PACKET as u16;
    address.sll_protocol = (ether_type as u16).to_be();
    address.sll_ifindex = link_index.cast_signed();
    // SAFETY: the family and the length both describe the `sockaddr_ll` above.
    unsafe { SockAddr::new(storage, size_of::<libc::sockaddr_ll>() as libc::socklen_t) }
}

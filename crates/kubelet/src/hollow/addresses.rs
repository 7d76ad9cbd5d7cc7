//! The address and the pod CIDR for each subnet number, from ranges that no host on the internet has.

use std::net::Ipv4Addr;

use super::MAX_NODES;

/// 100.64.0.0/10 (RFC 6598) has a /24 for so many nodes. Their own addresses are in 198.19.0.0/16 (RFC 2544).
const FIRST_SUBNETS: u32 = 16_384;
const NODES: u32 = Ipv4Addr::new(198, 19, 0, 0).to_bits();
const PODS: u32 = Ipv4Addr::new(100, 64, 0, 0).to_bits();
/// Reserved by RFC 1112. Further nodes are in 240.0.0.0/15, and their pods from 240.64.0.0 on.
const FURTHER: u32 = Ipv4Addr::new(240, 0, 0, 0).to_bits();

pub fn of_node(subnet: u32) -> Ipv4Addr {
    (if subnet < FIRST_SUBNETS { NODES } else { FURTHER } + subnet + 1).into()
}

/// Host 0 is the address of the /24.
pub fn of_pod(subnet: u32, host: u8) -> Ipv4Addr {
    (if subnet < FIRST_SUBNETS { PODS } else { FURTHER } + (subnet << 8) + u32::from(host)).into()
}

/// The inverse of `of_node`.
pub fn subnet_of(address: &str) -> Option<u32> {
    let address = address.parse::<Ipv4Addr>().ok()?;
    let mut subnets = [NODES, FURTHER].into_iter().filter_map(|first| address.to_bits().checked_sub(first + 1));
    subnets.find(|subnet| *subnet < MAX_NODES && of_node(*subnet) == address)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_node_has_its_own_addresses() {
        for (subnet, node, pod) in [
            (0, "198.19.0.1", "100.64.0.254"),
            (16_383, "198.19.64.0", "100.127.255.254"),
            (16_384, "240.0.64.1", "240.64.0.254"),
            (MAX_NODES - 1, "240.1.134.160", "241.134.159.254"),
        ] {
            assert_eq!((&*of_node(subnet).to_string(), &*of_pod(subnet, 254).to_string(), subnet_of(node)), (node, pod, Some(subnet)));
        }
        assert_eq!(["198.19.64.1", "240.0.0.1", "10.0.0.1"].map(subnet_of), [None; 3]);
    }
}

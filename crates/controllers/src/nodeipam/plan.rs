//! Which part of the cluster's address ranges belongs to which node (pkg/controller/nodeipam/ipam/cidrset). Pure.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;

/// One cluster range cut into node ranges of equal size.
#[derive(Debug)]
pub struct Ranges {
    cluster: IpNet,
    node_mask: u8,
    /// How many hold each of them: ranges of another size may share one, and it is free when the last is gone.
    holders: Vec<u16>,
    next: usize,
    /// Saves a search of all ranges for each node that waits.
    is_full: bool,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum RangeError {
    #[error("the mask of node ranges, /{node_mask}, must be longer than that of {cluster} by at most 24 bits (16 for IPv6)")]
    Mask { cluster: IpNet, node_mask: u8 },
    #[error("{range} is not a node CIDR within {cluster}")]
    Outside { range: String, cluster: IpNet },
    #[error("there are no remaining node CIDRs within {0}")]
    Full(IpNet),
}

impl Ranges {
    pub fn new(cluster: IpNet, node_mask: u8) -> Result<Self, RangeError> {
        let cluster = cluster.trunc();
        let most = if cluster.addr().is_ipv4() { 24 } else { 16 };
        let bits = node_mask.checked_sub(cluster.prefix_len()).filter(|&bits| bits <= most && node_mask <= cluster.max_prefix_len());
        let bits = bits.ok_or(RangeError::Mask { cluster, node_mask })?;
        Ok(Self { cluster, node_mask, holders: vec![0; 1 << bits], next: 0, is_full: false })
    }

    /// Keeps what the ranges of Services touch from all nodes, for good.
    pub fn without(mut self, services: &[IpNet]) -> Self {
        for service in services {
            self.touched(*service).into_iter().flatten().for_each(|holders| *holders = holders.saturating_add(1));
        }
        self
    }

    /// Takes the next free range, going round.
    pub fn allocate(&mut self) -> Result<IpNet, RangeError> {
        if self.is_full {
            return Err(RangeError::Full(self.cluster));
        }
        let count = self.holders.len();
        let free = (0..count).map(|offset| (self.next + offset) % count).find(|&index| self.holders[index] == 0);
        self.is_full = free.is_none();
        let index = free.ok_or(RangeError::Full(self.cluster))?;
        self.holders[index] = 1;
        self.next = (index + 1) % count;
        Ok(self.range(index))
    }

    /// Marks a range that a node has already, of whatever size.
    pub fn occupy(&mut self, range: &str) -> Result<(), RangeError> {
        self.count(range, 1)
    }

    pub fn release(&mut self, range: &str) -> Result<(), RangeError> {
        self.is_full = false;
        self.count(range, -1)
    }

    fn count(&mut self, range: &str, change: i16) -> Result<(), RangeError> {
        let cluster = self.cluster;
        let outside = || RangeError::Outside { range: range.to_owned(), cluster };
        let net: IpNet = range.parse().map_err(|_| outside())?;
        let touched = self.touched(net).ok_or_else(outside)?;
        touched.iter_mut().for_each(|holders| *holders = holders.saturating_add_signed(change));
        Ok(())
    }

    fn range(&self, index: usize) -> IpNet {
        let shift = u32::from(self.cluster.max_prefix_len() - self.node_mask);
        let address = match self.cluster.addr() {
            IpAddr::V4(base) => IpAddr::V4(Ipv4Addr::from(u32::from(base) + u32::try_from((index as u64) << shift).unwrap_or(u32::MAX))),
            IpAddr::V6(base) => IpAddr::V6(Ipv6Addr::from(u128::from(base) + ((index as u128) << shift))),
        };
        IpNet::new(address, self.node_mask).expect("the mask was checked when the ranges were made")
    }

    /// The holders of the node ranges that have addresses of `net`; `None` if there are none.
    fn touched(&mut self, net: IpNet) -> Option<&mut [u16]> {
        let common = if net.contains(&self.cluster) { self.cluster } else { Some(net).filter(|net| self.cluster.contains(net))? };
        let number = |address: IpAddr| match address {
            IpAddr::V4(address) => u128::from(u32::from(address)),
            IpAddr::V6(address) => u128::from(address),
        };
        let (base, shift) = (number(self.cluster.addr()), u32::from(self.cluster.max_prefix_len() - self.node_mask));
        let index = |address: IpAddr| usize::try_from((number(address) - base).checked_shr(shift).unwrap_or(0)).ok();
        self.holders.get_mut(index(common.network())?..=index(common.broadcast())?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ranges(cluster: &str, mask: u8) -> Ranges {
        Ranges::new(cluster.parse().expect("a range"), mask).expect("valid")
    }

    #[test]
    fn allocates_until_full() {
        let mut ranges = ranges("10.244.0.0/22", 24);
        ranges.occupy("10.244.1.0/24").expect("within");
        let mut take = || ranges.allocate().map(|range| range.to_string());
        assert_eq!(take(), Ok("10.244.0.0/24".into()));
        assert_eq!(take(), Ok("10.244.2.0/24".into()));
        assert_eq!(take(), Ok("10.244.3.0/24".into()));
        assert!(matches!(take(), Err(RangeError::Full(_))));
        ranges.release("10.244.2.0/24").expect("within");
        assert_eq!(ranges.allocate().map(|range| range.to_string()), Ok("10.244.2.0/24".into()));
    }

    #[test]
    fn six_and_bounds() {
        let mut six = ranges("fd00:1::/48", 64);
        assert_eq!(six.allocate().map(|range| range.to_string()), Ok("fd00:1::/64".into()));
        assert_eq!(six.allocate().map(|range| range.to_string()), Ok("fd00:1:0:1::/64".into()));
        assert!(Ranges::new("10.0.0.0/24".parse().expect("a range"), 16).is_err());
        assert!(Ranges::new("10.0.0.0/4".parse().expect("a range"), 24).is_ok());
        assert!(Ranges::new("fd00::/47".parse().expect("a range"), 64).is_err());
        let mut four = ranges("10.244.0.0/16", 24);
        for wrong in ["10.245.0.0/24", "fd00::/24", "x"] {
            assert!(four.occupy(wrong).is_err(), "{wrong}");
        }
    }

    fn rest(ranges: &mut Ranges) -> Vec<String> {
        std::iter::from_fn(|| ranges.allocate().ok()).map(|range| range.to_string()).collect()
    }

    #[test]
    fn no_node_gets_addresses_of_services() {
        let services: [IpNet; 3] = ["10.0.0.0/23", "10.0.3.16/28", "fd00::/108"].map(|range| range.parse().unwrap());
        let mut some = ranges("10.0.0.0/22", 24).without(&services);
        // Not even after a node that had them.
        some.occupy("10.0.1.0/24").unwrap();
        some.release("10.0.1.0/24").unwrap();
        assert_eq!(rest(&mut some), ["10.0.2.0/24"]);
        assert!(rest(&mut ranges("10.0.1.0/24", 26).without(&services)).is_empty());
    }

    #[test]
    fn ranges_of_another_size_occupy_what_they_touch() {
        let mut ranges = ranges("10.0.0.0/22", 24);
        for range in ["10.0.0.0/23", "10.0.2.0/25", "10.0.2.128/25"] {
            ranges.occupy(range).unwrap();
        }
        ranges.release("10.0.2.0/25").unwrap();
        assert_eq!(rest(&mut ranges), ["10.0.3.0/24"]);
        ranges.release("10.0.0.0/23").unwrap();
        assert_eq!(rest(&mut ranges), ["10.0.0.0/24", "10.0.1.0/24"]);
    }
}

//! The cluster's CIDRs, and the addresses that follow from them.

use std::net::IpAddr;

use anyhow::{Context, Result};
use ipnet::IpNet;

use crate::config::{OfFamily, PerFamily};

/// What the nodes of a cluster have in common.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Networking {
    pub service_cidr: PerFamily<IpNet>,
    pub pod_cidr: PerFamily<IpNet>,
}

impl Networking {
    /// The n-th address of each Service range: 1 is the API server's, 10 is DNS's.
    pub fn service_addresses(&self, n: u32) -> Result<Vec<IpAddr>> {
        let nth = |range| base::address::nth(range, n).with_context(|| format!("the Service CIDR {range} has no {n}th address"));
        self.service_cidr.iter().map(nth).collect()
    }

    /// The addresses of a node: as told, else those of the default routes or of an interface. The first is of the usual family of Services, a second one of the other, if the cluster
    /// has it and the machine too.
    pub fn addresses(&self, told: Option<&PerFamily<IpAddr>>) -> Result<Vec<IpAddr>> {
        let range = self.service_cidr.first();
        let is_v6 = range.is_v6();
        let find = |is_v6: bool| match told {
            Some(told) => told.iter().find(|ip| ip.is_v6() == is_v6).copied(),
            None => base::address::outward(is_v6),
        };
        let name = |is_v6: bool| if is_v6 { "IPv6" } else { "IPv4" };
        let first = find(is_v6).or_else(|| told.is_none().then(|| crate::node_address::of_interfaces(is_v6))?).with_context(|| {
            let family = name(is_v6);
            match told {
                Some(told) => format!("--node-ip {told}: Services have addresses of {family} ({range}), so the node needs one of that family too"),
                None => format!(
                    "this host has no usable {family} address. Set --node-ip, or on a host without a network add one: ip address add ADDRESS dev lo"
                ),
            }
        })?;
        let has_other = self.service_cidr.iter().chain(self.pod_cidr.iter()).any(|range| range.is_v6() != is_v6);
        Ok([Some(first), find(!is_v6).filter(|_| has_other || told.is_some())].into_iter().flatten().collect())
    }
}

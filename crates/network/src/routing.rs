//! Chooses between direct routes and VXLAN for each pair of nodes. Pure.
//!
//! Both nodes must choose the same, so the choice is a symmetric function of what they publish on their Node objects.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use crate::plan::NodeNetwork;

pub const ANNOTATION: &str = "oxikube.io/pod-routing";
/// With more failed peers than this a node uses VXLAN for all, which bounds the size of the annotation.
const MAX_VXLAN_PEERS: usize = 32;
const DIRECT_ATTEMPTS: u8 = 3;
/// More, because the peer must first see the annotation and create its device.
const VXLAN_ATTEMPTS: u8 = 6;

/// What a node publishes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Routing {
    /// The networks in which the node can route to peers directly. Empty if VXLAN is forced.
    pub direct: Vec<IpNet>,
    /// Peers on those networks to which direct routing failed.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub vxlan_peers: BTreeSet<String>,
    /// The WireGuard public key in hexadecimal, if pod traffic is encrypted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub public_key: Option<String>,
}

impl Routing {
    fn covers(&self, ip: IpAddr) -> bool {
        self.direct.iter().any(|network| network.contains(&ip))
    }

    fn avoids(&self, peer: &str) -> bool {
        self.vxlan_peers.contains(peer) || self.vxlan_peers.len() > MAX_VXLAN_PEERS
    }
}

/// Whether each node is on a direct network of the other, in the family of `cidr`.
pub fn are_adjacent(one: &NodeNetwork, other: &NodeNetwork, cidr: &IpNet) -> bool {
    let reaches = |from: &NodeNetwork, to: &NodeNetwork| {
        from.routing.as_ref().zip(to.address_for(cidr)).is_some_and(|(routing, ip)| routing.covers(ip))
    };
    reaches(one, other) && reaches(other, one)
}

pub fn is_direct(one: &NodeNetwork, other: &NodeNetwork, cidr: &IpNet) -> bool {
    let avoids = |from: &NodeNetwork, to: &NodeNetwork| from.routing.as_ref().is_some_and(|routing| routing.avoids(&to.name));
    are_adjacent(one, other, cidr) && !avoids(one, other) && !avoids(other, one)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Probe {
    Passed,
    /// The peer responds at its node address, but not at its pod network address.
    Dropped,
    PeerDown,
}

/// What is known of the path to an adjacent peer. The numbers count failed probes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Path {
    TryingDirect(u8),
    TryingVxlan(u8),
    Direct,
    Vxlan,
    /// Neither passed. A host firewall may drop only the probes, so direct routes stay.
    Unverified,
}

impl Path {
    pub fn is_settled(self) -> bool {
        !matches!(self, Self::TryingDirect(_) | Self::TryingVxlan(_))
    }

    pub fn after(self, probe: Probe) -> Self {
        match (self, probe) {
            (Self::Direct | Self::Vxlan | Self::Unverified, _) => self,
            (_, Probe::PeerDown) => Self::TryingDirect(0),
            (Self::TryingDirect(_), Probe::Passed) => Self::Direct,
            (Self::TryingVxlan(_), Probe::Passed) => Self::Vxlan,
            (Self::TryingDirect(failed), Probe::Dropped) if failed + 1 < DIRECT_ATTEMPTS => Self::TryingDirect(failed + 1),
            (Self::TryingDirect(_), Probe::Dropped) => Self::TryingVxlan(0),
            (Self::TryingVxlan(failed), Probe::Dropped) if failed + 1 < VXLAN_ATTEMPTS => Self::TryingVxlan(failed + 1),
            (Self::TryingVxlan(_), Probe::Dropped) => Self::Unverified,
        }
    }
}

pub fn vxlan_peers(paths: &BTreeMap<String, Path>) -> BTreeSet<String> {
    let peers = paths.iter().filter(|(_, path)| matches!(path, Path::Vxlan | Path::TryingVxlan(_)));
    peers.map(|(name, _)| name.clone()).take(MAX_VXLAN_PEERS + 1).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn vxlan_is_kept_only_if_it_helps() {
        let after = |dropped, last| std::iter::repeat_n(Probe::Dropped, dropped).chain([last]).fold(Path::TryingDirect(0), Path::after);
        assert_eq!(after(2, Probe::Passed), Path::Direct);
        assert_eq!(after(3, Probe::Passed), Path::Vxlan);
        assert_eq!(after(4, Probe::PeerDown), Path::TryingDirect(0));
        assert_eq!(after(8, Probe::Dropped), Path::Unverified);
    }
}

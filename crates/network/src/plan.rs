//! What the network of a node shall be, as a value: made from the nodes' objects, compared with what is there.
//! Must never do I/O.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::PathBuf;

use host::ruleset::Table;
use host::{Change, Link, LinkKind, Mac, Neighbour, Port, Route};
use ipnet::IpNet;
use serde_json::json;

use crate::bridge::{Bridge, gateway};
use crate::routing::{self, Routing};
use crate::{BRIDGE, NETWORK, OVERLAY, TUNNEL, encryption, filter};

/// rtm_protocol of our routes, by which they are known again.
pub const PROTOCOL: u8 = 79;
/// The table of the packet filter that hides pods' addresses from the outside.
pub const TABLE: &str = "oxikube-network";
/// VXLAN network identifier and UDP port. Source of the port: IANA, as in Linux tools; 8472 is the kernel's own older default.
pub(crate) const VXLAN_ID: u32 = 79;
pub const VXLAN_PORT: u16 = 4789;
/// Bytes that VXLAN adds to a packet over IPv4.
const VXLAN_OVERHEAD: u32 = 50;
/// The kernel takes IPv6 off an interface with a smaller MTU (RFC 8200, 5).
const LEAST_IPV6_MTU: u32 = 1280;

/// How pods of other nodes are reached.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Overlay {
    /// Direct routes via each node's address; all nodes must be on one layer-2 network.
    None,
    /// VXLAN encapsulation in UDP, over any network.
    Vxlan,
    /// Direct routes to nodes on the same network if it carries pod addresses, VXLAN to all others.
    #[default]
    Auto,
}

/// What of a Node object matters here.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeNetwork {
    pub name: String,
    pub pod_cidrs: Vec<IpNet>,
    pub internal_ips: Vec<IpAddr>,
    /// `None` for nodes that publish nothing, such as those of earlier releases.
    pub routing: Option<Routing>,
}

impl NodeNetwork {
    /// The node's address in the family of `cidr`.
    pub fn address_for(&self, cidr: &IpNet) -> Option<IpAddr> {
        self.internal_ips.iter().find(|ip| ip.is_ipv4() == cidr.addr().is_ipv4()).copied()
    }
}

/// All that a plan is made of.
#[derive(Clone, Debug)]
pub struct Snapshot {
    pub this: NodeNetwork,
    pub others: Vec<NodeNetwork>,
    /// Networks whose addresses are not hidden; empty: the nodes' pod CIDRs.
    pub cluster_cidrs: Vec<IpNet>,
    pub overlay: Overlay,
    /// Those that this node is on, its pods' excepted.
    pub networks: Vec<IpNet>,
    /// Of the ways out and to other nodes.
    pub uplink_mtu: u32,
    pub data_dir: PathBuf,
    pub reserved_ports: Vec<Port>,
    /// Service CIDRs to which the host has no route, not even a default one.
    pub unrouted: Vec<IpNet>,
    /// The cluster's pod CIDRs if their traffic is encrypted, else empty.
    pub encrypted: Vec<IpNet>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Vxlan {
    pub local: IpAddr,
    pub mac: Mac,
    pub mtu: u32,
    pub addresses: Vec<IpNet>,
}

/// The node's network as it shall be.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NetworkPlan {
    pub bridge: Bridge,
    pub vxlan: Option<Vxlan>,
    pub routes: BTreeSet<Route>,
    /// The overlay's: where other nodes' gateways are, and behind which address.
    pub neighbours: Vec<Neighbour>,
    /// Networks of pods, whose addresses are not hidden from one another.
    pub pods: Vec<IpNet>,
    /// The table that hides them from the outside.
    pub filter: Table,
    /// The content of the CNI configuration file.
    pub conflist: String,
    /// Nodes whose pods cannot be reached, and why.
    pub unreachable: Vec<String>,
    /// What else has addresses of this node's pods.
    pub overlaps: Vec<String>,
}

/// The plan; `None` while the node has no pod CIDR.
pub fn plan(snapshot: &Snapshot) -> Option<NetworkPlan> {
    if snapshot.this.pod_cidrs.is_empty() {
        return None;
    }
    let is_encrypted = !snapshot.encrypted.is_empty();
    let vxlan = vxlan(snapshot).filter(|_| !is_encrypted);
    let mtu = vxlan.as_ref().map_or(pod_mtu(snapshot, if is_encrypted { encryption::OVERHEAD } else { 0 }), |v| v.mtu);
    let pods = pods(snapshot);
    let mut plan = NetworkPlan {
        bridge: Bridge { name: BRIDGE.into(), mtu, gateways: snapshot.this.pod_cidrs.iter().filter_map(gateway).collect() },
        vxlan,
        routes: BTreeSet::new(),
        neighbours: Vec::new(),
        filter: filter::table(snapshot, &pods),
        pods,
        conflist: conflist(snapshot, mtu),
        unreachable: Vec::new(),
        overlaps: Vec::new(),
    };
    let overlaps = |cidr: &IpNet| snapshot.this.pod_cidrs.iter().copied().find(|own| own.contains(cidr) || cidr.contains(own));
    for (own, network) in snapshot.networks.iter().filter_map(|network| Some((overlaps(network)?, network))) {
        plan.overlaps.push(format!("pod CIDR {own} of this node overlaps with {network}, a network that the node is on: pods and hosts there cannot reach each other"));
    }
    for other in &snapshot.others {
        for cidr in &other.pod_cidrs {
            if let Some(own) = overlaps(cidr) {
                // A route there would cut off the pods here.
                plan.overlaps.push(format!(
                    "pod CIDR {own} of this node overlaps with {cidr} of node {}, whose pods cannot be reached from here",
                    other.name
                ));
                continue;
            }
            if !is_encrypted {
                reach(&mut plan, other, cidr, is_near(snapshot, other, cidr));
                continue;
            }
            // Also without a key: the tunnel then drops the packets.
            plan.routes.insert(Route { dst: *cidr, via: None, link: TUNNEL.into(), protocol: PROTOCOL, onlink: false });
            if encryption::key_of(other).is_none() {
                plan.unreachable.push(format!("{}: it has not published a WireGuard key", other.name));
            }
        }
    }
    // Without any route, `connect` on the host fails before kube-proxy can translate the address.
    let has_family = |cidr: &&IpNet| snapshot.this.pod_cidrs.iter().any(|own| own.addr().is_ipv4() == cidr.addr().is_ipv4());
    for cidr in snapshot.unrouted.iter().filter(has_family) {
        plan.routes.insert(Route { dst: cidr.trunc(), via: None, link: BRIDGE.into(), protocol: PROTOCOL, onlink: false });
    }
    Some(plan)
}

/// Whether a route by the other node's address leads to its pods. Both must find the same, or one speaks VXLAN to somebody who does not listen: both need an
/// address of the pods' family.
fn is_near(snapshot: &Snapshot, other: &NodeNetwork, cidr: &IpNet) -> bool {
    if other.routing.is_some() {
        return routing::is_direct(&snapshot.this, other, cidr);
    }
    // A node that publishes nothing does not read what others publish either: it goes by its own networks.
    let common = snapshot.this.address_for(cidr).and(other.address_for(cidr));
    common.is_some_and(|ip| snapshot.networks.iter().any(|network| network.contains(&ip)))
}

/// What the uplink leaves to pods. Where that is too little for their IPv6, the overlay's packets travel in fragments.
fn pod_mtu(snapshot: &Snapshot, overhead: u32) -> u32 {
    let has_ipv6 = snapshot.this.pod_cidrs.iter().any(|cidr| cidr.addr().is_ipv6());
    snapshot.uplink_mtu.saturating_sub(overhead).max(if has_ipv6 { LEAST_IPV6_MTU } else { 0 })
}

fn vxlan(snapshot: &Snapshot) -> Option<Vxlan> {
    let is_needed = match snapshot.overlay {
        Overlay::None => false,
        Overlay::Vxlan => true,
        Overlay::Auto => snapshot.others.iter().any(|other| other.pod_cidrs.iter().any(|cidr| !is_near(snapshot, other, cidr))),
    };
    let local = *snapshot.this.internal_ips.first().filter(|_| is_needed)?;
    let mtu = pod_mtu(snapshot, if local.is_ipv4() { VXLAN_OVERHEAD } else { VXLAN_OVERHEAD + 20 });
    let addresses = snapshot.this.pod_cidrs.iter().map(|c| IpNet::from(c.network())).collect();
    Some(Vxlan { local, mac: Mac::of_ip(local), mtu, addresses })
}

/// Adds what leads to one pod CIDR of another node; `is_near`: by a route although there is an overlay.
fn reach(plan: &mut NetworkPlan, other: &NodeNetwork, cidr: &IpNet, is_near: bool) {
    let route = |via, link: &str, onlink| Route { dst: *cidr, via: Some(via), link: link.into(), protocol: PROTOCOL, onlink };
    if let Some(vxlan) = plan.vxlan.as_ref().filter(|_| !is_near) {
        let Some(remote) = other.internal_ips.iter().find(|ip| ip.is_ipv4() == vxlan.local.is_ipv4()) else {
            plan.unreachable.push(format!("{}: no InternalIP of the overlay's family", other.name));
            return;
        };
        // The peer's hardware address follows from its address, so nothing needs to be told about it.
        let mac = Mac::of_ip(*remote);
        plan.routes.insert(route(cidr.network(), OVERLAY, true));
        for neighbour in [Neighbour::At { ip: cidr.network(), mac }, Neighbour::Behind { mac, remote: *remote }] {
            // Nodes with two pod CIDRs are behind one address.
            if !plan.neighbours.contains(&neighbour) {
                plan.neighbours.push(neighbour);
            }
        }
        return;
    }
    match other.internal_ips.iter().find(|ip| ip.is_ipv4() == cidr.addr().is_ipv4()) {
        // The link is found when the route is set: the one whose addresses cover the gateway.
        Some(via) => drop(plan.routes.insert(route(*via, "", false))),
        None => plan.unreachable.push(format!("{}: no InternalIP of the family of {cidr}", other.name)),
    }
}

/// The networks of all pods, each address in one of them only.
fn pods(snapshot: &Snapshot) -> Vec<IpNet> {
    let all = match &snapshot.cluster_cidrs[..] {
        [] => snapshot.others.iter().chain([&snapshot.this]).flat_map(|n| n.pod_cidrs.iter().copied()).collect(),
        given => given.to_vec(),
    };
    IpNet::aggregate(&all)
}

fn conflist(snapshot: &Snapshot, mtu: u32) -> String {
    let reserved: Vec<String> = snapshot.reserved_ports.iter().map(Port::to_string).collect();
    let plugin = json!({
        "type": "oxikube", "bridge": BRIDGE, "mtu": mtu, "subnets": snapshot.this.pod_cidrs, "dataDir": snapshot.data_dir,
        "capabilities": { "portMappings": true }, "reservedPorts": reserved,
    });
    let list = json!({ "cniVersion": "1.0.0", "name": NETWORK, "plugins": [plugin] });
    format!("{list:#}\n")
}

/// What the kernel has of ours.
#[derive(Clone, Debug, Default)]
pub struct Current {
    pub links: Vec<Link>,
    pub addresses: Vec<host::Address>,
    pub routes: Vec<Route>,
    /// The overlay's.
    pub neighbours: Vec<Neighbour>,
}

impl Current {
    fn index(&self, name: &str) -> Option<u32> {
        self.links.iter().find(|l| l.name == name).map(|l| l.index)
    }

    fn addresses_of<'a>(&'a self, name: &str) -> impl Iterator<Item = &'a IpNet> {
        let index = self.index(name);
        self.addresses.iter().filter(move |a| Some(a.link_index) == index).map(|a| &a.net)
    }

    /// The link that reaches an address directly.
    fn link_to(&self, ip: IpAddr) -> Option<&str> {
        let index = self.addresses.iter().filter(|a| a.net.contains(&ip)).max_by_key(|a| a.net.prefix_len())?.link_index;
        self.links.iter().find(|l| l.index == index).map(|l| l.name.as_str())
    }
}

/// The changes from what is there to the plan, and routes that cannot be: no link reaches the gateway. The bridge itself is
/// ensured apart, because the plugin does the same.
pub fn changes(plan: &NetworkPlan, current: &Current) -> (Vec<Change>, Vec<String>) {
    let mut changes = Vec::new();
    let mut failures = Vec::new();
    let stale = |net: &&IpNet| !plan.bridge.gateways.contains(net) && !is_link_local(net);
    for net in current.addresses_of(&plan.bridge.name).filter(stale) {
        changes.push(Change::DeleteAddress { link: plan.bridge.name.clone(), net: *net });
    }
    overlay_changes(plan, current, &mut changes);
    let mut wanted = BTreeSet::new();
    for route in &plan.routes {
        let Some(via) = route.via else {
            wanted.insert(route.clone());
            continue;
        };
        let link = if route.link.is_empty() { current.link_to(via) } else { Some(route.link.as_str()) };
        match link {
            Some(link) => drop(wanted.insert(Route { link: link.to_owned(), ..route.clone() })),
            None => failures.push(format!("{}: {via} is not on a network of this node; use the overlay", route.dst)),
        }
    }
    // Those of an overlay that is taken away go with it.
    let is_left = |route: &&Route| plan.vxlan.is_some() || route.link != OVERLAY;
    let (destinations, present): (BTreeSet<_>, BTreeSet<_>) = (wanted.iter().map(|w| w.dst).collect(), current.routes.iter().collect());
    for old in current.routes.iter().filter(is_left).filter(|r| r.protocol == PROTOCOL && !destinations.contains(&r.dst)) {
        changes.push(Change::DeleteRoute(old.clone()));
    }
    changes.extend(wanted.into_iter().filter(|w| !present.contains(w)).map(Change::PutRoute));
    (changes, failures)
}

fn overlay_changes(plan: &NetworkPlan, current: &Current, changes: &mut Vec<Change>) {
    let link = || OVERLAY.to_owned();
    let Some(vxlan) = &plan.vxlan else {
        if current.index(OVERLAY).is_some() {
            changes.push(Change::DeleteLink { name: link() });
        }
        return;
    };
    let mut fresh = false;
    match current.links.iter().find(|l| l.name == OVERLAY) {
        Some(found) if found.mac == Some(vxlan.mac) => {
            if !found.up {
                changes.push(Change::SetUp { name: link() });
            }
            if found.mtu != vxlan.mtu {
                changes.push(Change::SetMtu { name: link(), mtu: vxlan.mtu });
            }
        }
        found => {
            fresh = true;
            if found.is_some() {
                changes.push(Change::DeleteLink { name: link() });
            }
            let kind = LinkKind::Vxlan { id: VXLAN_ID, port: VXLAN_PORT, local: vxlan.local };
            changes.push(Change::AddLink { name: link(), kind, mac: Some(vxlan.mac), mtu: vxlan.mtu, master: None, up: true });
        }
    }
    let have: Vec<&IpNet> = if fresh { Vec::new() } else { current.addresses_of(OVERLAY).collect() };
    changes.extend(
        have.iter().filter(|n| !vxlan.addresses.contains(n) && !is_link_local(n)).map(|n| Change::DeleteAddress { link: link(), net: **n }),
    );
    changes.extend(vxlan.addresses.iter().filter(|n| !have.contains(n)).map(|n| Change::AddAddress { link: link(), net: *n }));
    let known = if fresh { &[][..] } else { &current.neighbours };
    changes.extend(known.iter().filter(|n| !plan.neighbours.contains(n)).map(|neighbour| match *neighbour {
        Neighbour::At { ip, .. } => Change::DeleteNeighbour { link: link(), ip },
        Neighbour::Behind { mac, remote } => Change::DeleteForwarding { link: link(), mac, remote },
    }));
    changes.extend(plan.neighbours.iter().filter(|n| !known.contains(n)).map(|neighbour| match *neighbour {
        Neighbour::At { ip, mac } => Change::PutNeighbour { link: link(), ip, mac },
        Neighbour::Behind { mac, remote } => Change::PutForwarding { link: link(), mac, remote },
    }));
}

fn is_link_local(net: &IpNet) -> bool {
    matches!(net, IpNet::V6(net) if net.addr().is_unicast_link_local())
}

#[cfg(test)]
mod tests {
    use host::{FakeNet, Net};

    use super::*;

    fn node(name: &str, cidr: &str, ip: &str) -> NodeNetwork {
        let routing =
            Some(Routing { direct: vec![format!("{ip}/24").parse().unwrap(), "fd00::/64".parse().unwrap()], ..Routing::default() });
        NodeNetwork { name: name.into(), pod_cidrs: vec![cidr.parse().unwrap()], internal_ips: vec![ip.parse().unwrap()], routing }
    }

    fn snapshot(overlay: Overlay) -> Snapshot {
        let mut this = node("a", "10.244.0.0/24", "192.0.2.1");
        if overlay == Overlay::Vxlan {
            this.routing = Some(Routing::default());
        }
        Snapshot {
            this,
            reserved_ports: Vec::new(),
            unrouted: Vec::new(),
            encrypted: Vec::new(),
            others: vec![node("b", "10.244.1.0/24", "192.0.2.2")],
            cluster_cidrs: vec!["10.244.0.0/16".parse().unwrap()],
            overlay,
            networks: vec!["192.0.2.0/24".parse().unwrap()],
            uplink_mtu: 1500,
            data_dir: "/data".into(),
        }
    }

    fn current(net: &FakeNet) -> Current {
        let (links, addresses, routes) = (net.links().unwrap(), net.addresses().unwrap(), net.routes().unwrap());
        Current { links, addresses, routes, neighbours: net.neighbours(OVERLAY).unwrap() }
    }

    fn uplink(net: &FakeNet) {
        net.apply(&Change::AddLink { name: "eth0".into(), kind: LinkKind::Bridge, mac: None, mtu: 1500, master: None, up: true }).unwrap();
        net.apply(&Change::AddAddress { link: "eth0".into(), net: "192.0.2.1/24".parse().unwrap() }).unwrap();
    }

    #[test]
    fn a_second_application_changes_nothing() {
        for overlay in [Overlay::None, Overlay::Vxlan] {
            let net = FakeNet::default();
            uplink(&net);
            let plan = plan(&snapshot(overlay)).unwrap();
            plan.bridge.ensure(&net).unwrap();
            let (changes, failures) = super::changes(&plan, &current(&net));
            assert_eq!(failures, [] as [String; 0]);
            assert!(!changes.is_empty());
            changes.iter().for_each(|change| net.apply(change).unwrap());
            assert_eq!(super::changes(&plan, &current(&net)), (vec![], vec![]), "{overlay:?}");
        }
    }

    #[test]
    fn the_overlay_is_for_nodes_of_other_networks() {
        let near = plan(&snapshot(Overlay::Auto)).unwrap();
        assert_eq!((near.vxlan, near.bridge.mtu), (None, 1500));
        let mut mixed = snapshot(Overlay::Auto);
        mixed.others.push(node("c", "10.244.2.0/24", "198.51.100.7"));
        // One that is not there yet is no reason for anything.
        mixed.others.push(NodeNetwork { name: "d".into(), ..NodeNetwork::default() });
        let plan = plan(&mixed).unwrap();
        let ways: Vec<(String, &str)> = plan.routes.iter().map(|route| (route.dst.to_string(), route.link.as_str())).collect();
        assert_eq!(ways, [("10.244.1.0/24".to_owned(), ""), ("10.244.2.0/24".to_owned(), OVERLAY)]);
        assert_eq!((plan.neighbours.len(), plan.bridge.mtu), (2, 1450));
    }

    #[test]
    fn both_nodes_of_a_pair_choose_the_same() {
        let link = |snapshot: &Snapshot| plan(snapshot).unwrap().routes.first().unwrap().link.clone();
        for (published, expected) in [
            (json!({"direct": ["192.0.2.0/24"]}), ""),
            (json!({"direct": ["192.0.2.2/32"]}), OVERLAY),
            (json!({"direct": []}), OVERLAY),
            (json!({"direct": ["192.0.2.0/24"], "vxlanPeers": ["a"]}), OVERLAY),
            (json!({"direct": ["192.0.2.0/24"], "vxlanPeers": ["c"]}), ""),
        ] {
            let mut pair = snapshot(Overlay::Auto);
            pair.others[0].routing = serde_json::from_value(published).unwrap();
            assert_eq!(link(&pair), expected);
            std::mem::swap(&mut pair.this, &mut pair.others[0]);
            assert_eq!(link(&pair), expected);
        }
        let mut skewed = snapshot(Overlay::Vxlan);
        skewed.others[0].routing = None;
        assert_eq!(link(&skewed), "", "a neighbour of an earlier release has no VXLAN device");
    }

    #[test]
    fn a_narrow_uplink_leaves_pods_their_ipv6() {
        let mtus = |snapshot: &Snapshot| plan(snapshot).map(|plan| (plan.bridge.mtu, plan.vxlan.map(|vxlan| vxlan.mtu))).unwrap();
        let mut narrow = Snapshot { uplink_mtu: 1280, ..snapshot(Overlay::Vxlan) };
        assert_eq!(mtus(&narrow), (1230, Some(1230)));
        narrow.this.pod_cidrs.push("fd00:244::/64".parse().unwrap());
        assert_eq!(mtus(&narrow), (1280, Some(1280)));
        assert_eq!(mtus(&Snapshot { uplink_mtu: 1500, ..narrow.clone() }), (1450, Some(1450)));
        assert_eq!(mtus(&Snapshot { uplink_mtu: 1200, overlay: Overlay::None, ..narrow }), (1280, None));
    }

    #[test]
    fn pods_of_a_family_that_nodes_lack_go_through_the_overlay() {
        let dual = |node: NodeNetwork, cidr: &str| NodeNetwork { pod_cidrs: vec![node.pod_cidrs[0], cidr.parse().unwrap()], ..node };
        let mut snapshot = snapshot(Overlay::Auto);
        snapshot.this = dual(snapshot.this, "fd00:244::/64");
        snapshot.others = vec![dual(snapshot.others.remove(0), "fd00:244:0:1::/64")];
        let ways = |snapshot: &Snapshot| {
            let plan = plan(snapshot).unwrap();
            assert_eq!(plan.unreachable, [] as [String; 0]);
            plan.routes.iter().map(|route| format!("{} {}", route.dst, route.link)).collect::<Vec<_>>()
        };
        assert_eq!(ways(&snapshot), ["10.244.1.0/24 ".to_owned(), format!("fd00:244:0:1::/64 {OVERLAY}")]);
        snapshot.this.internal_ips.push("fd00::1".parse().unwrap());
        snapshot.others[0].internal_ips.push("fd00::2".parse().unwrap());
        snapshot.networks.push("fd00::/64".parse().unwrap());
        assert_eq!(ways(&snapshot), ["10.244.1.0/24 ", "fd00:244:0:1::/64 "]);
    }

    #[test]
    fn ranges_that_overlap_are_told_and_harm_nobody_else() {
        let mut snapshot = snapshot(Overlay::None);
        snapshot.others.push(node("c", "10.244.0.0/23", "192.0.2.3"));
        snapshot.networks.push("10.0.0.0/8".parse().unwrap());
        let plan = plan(&snapshot).unwrap();
        assert_eq!(plan.overlaps.len(), 2);
        assert!(plan.overlaps[1].contains("10.244.0.0/24 of this node overlaps with 10.244.0.0/23 of node c"), "{:?}", plan.overlaps);
        assert_eq!(plan.routes.iter().map(|route| route.dst.to_string()).collect::<Vec<_>>(), ["10.244.1.0/24"]);
    }

    #[test]
    fn a_node_that_goes_takes_its_route_along() {
        let net = FakeNet::default();
        uplink(&net);
        let old = plan(&snapshot(Overlay::None)).unwrap();
        super::changes(&old, &current(&net)).0.iter().for_each(|change| net.apply(change).unwrap());
        let new = plan(&Snapshot { others: vec![], ..snapshot(Overlay::None) }).unwrap();
        let (changes, _) = super::changes(&new, &current(&net));
        assert!(matches!(&changes[..], [Change::DeleteRoute(route)] if route.dst.to_string() == "10.244.1.0/24"), "{changes:?}");
    }

    #[test]
    fn an_overlay_takes_its_routes_along() {
        let net = FakeNet::default();
        uplink(&net);
        let old = plan(&snapshot(Overlay::Vxlan)).unwrap();
        super::changes(&old, &current(&net)).0.iter().for_each(|change| net.apply(change).unwrap());
        let new = plan(&Snapshot { others: vec![], ..snapshot(Overlay::Auto) }).unwrap();
        assert_eq!(super::changes(&new, &current(&net)).0, [Change::DeleteLink { name: OVERLAY.into() }]);
    }

    #[test]
    fn a_gateway_out_of_reach_is_told() {
        let plan = plan(&snapshot(Overlay::None)).unwrap();
        let (changes, failures) = super::changes(&plan, &Current::default());
        assert_eq!(changes, []);
        assert_eq!(failures, ["10.244.1.0/24: 192.0.2.2 is not on a network of this node; use the overlay"]);
    }

    #[test]
    fn encryption_has_no_clear_route_to_a_node_without_a_key() {
        let plan = plan(&Snapshot { encrypted: vec!["10.244.0.0/16".parse().unwrap()], ..snapshot(Overlay::Vxlan) }).unwrap();
        assert_eq!(plan.routes.iter().map(|route| &*route.link).collect::<Vec<_>>(), [TUNNEL]);
        assert_eq!((plan.vxlan, plan.bridge.mtu, plan.unreachable.len()), (None, 1420, 1));
    }

    #[test]
    fn without_a_pod_cidr_there_is_no_plan() {
        let this = NodeNetwork { pod_cidrs: vec![], ..node("a", "10.0.0.0/8", "192.0.2.1") };
        assert_eq!(plan(&Snapshot { this, ..snapshot(Overlay::None) }), None);
    }

    #[test]
    fn what_somebody_took_away_is_put_back() {
        let net = FakeNet::default();
        uplink(&net);
        let plan = plan(&snapshot(Overlay::Vxlan)).unwrap();
        plan.bridge.ensure(&net).unwrap();
        super::changes(&plan, &current(&net)).0.iter().for_each(|change| net.apply(change).unwrap());
        let (ip, mac) = ("10.244.1.0".parse().unwrap(), Mac::of_ip("192.0.2.2".parse().unwrap()));
        let taken = [
            Change::DeleteNeighbour { link: OVERLAY.into(), ip },
            Change::DeleteForwarding { link: OVERLAY.into(), mac, remote: "192.0.2.2".parse().unwrap() },
            Change::DeleteRoute(net.routes().unwrap().remove(0)),
            Change::DeleteAddress { link: OVERLAY.into(), net: "10.244.0.0/32".parse().unwrap() },
            Change::SetMtu { name: OVERLAY.into(), mtu: 9000 },
        ];
        for change in taken {
            net.apply(&change).unwrap();
            let (changes, _) = super::changes(&plan, &current(&net));
            assert_eq!(changes.len(), 1, "{change:?}");
            changes.iter().for_each(|change| net.apply(change).unwrap());
            assert_eq!(super::changes(&plan, &current(&net)).0, [], "{change:?}");
        }
    }

    #[test]
    fn only_traffic_that_leaves_the_cluster_is_hidden() {
        let table = plan(&snapshot(Overlay::None)).unwrap().filter;
        let expected = "ip saddr { 10.244.0.0/24 } ip daddr != { 10.244.0.0/16, 224.0.0.0/4 } masquerade";
        assert_eq!(table.chains["postrouting"].rules, [expected]);
        let nodes = plan(&Snapshot { cluster_cidrs: vec![], ..snapshot(Overlay::None) }).unwrap();
        assert_eq!(nodes.pods, ["10.244.0.0/23".parse().unwrap()]);
    }
}

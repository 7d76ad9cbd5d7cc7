//! The pod network's nftables table: masquerading, and the rules that keep others out of its tunnels. Pure.

use std::collections::{BTreeMap, BTreeSet};

use host::ruleset::{Chain, Family, Table};
use ipnet::IpNet;

use crate::plan::{Snapshot, TABLE, VXLAN_ID, VXLAN_PORT};
use crate::{BRIDGE, TUNNEL};

/// A chain's name and hook.
type Hook = (&'static str, &'static str);

const MASQUERADE: Hook = ("postrouting", "type nat hook postrouting priority 100");
const INPUT: Hook = ("input", "type filter hook input priority -10");
const FORWARD: Hook = ("forward", "type filter hook forward priority -10");
/// Before any address translation, so it sees packets as they were on the wire.
const RECEIVED: Hook = ("received", "type filter hook prerouting priority -300");
const SENT: Hook = ("sent", "type filter hook postrouting priority 110");

pub fn table(snapshot: &Snapshot, pods: &[IpNet]) -> Table {
    let mut chains = BTreeMap::new();
    for family in [Family::Ip, Family::Ip6] {
        let rules = masquerade(snapshot, pods, family).into_iter().chain(vxlan_from_nodes(snapshot, family));
        for ((name, hook), rule) in rules.chain(no_clear_text(snapshot, family)) {
            chains.entry(name.to_owned()).or_insert(Chain { hook: Some(hook), rules: Vec::new() }).rules.push(rule);
        }
    }
    Table { family: Family::Inet, name: TABLE.into(), chains, sets: BTreeMap::new() }
}

/// The elements of an anonymous set; `None` if it would be empty, which nft refuses.
fn elements(cidrs: &[IpNet], family: Family) -> Option<String> {
    let cidrs: BTreeSet<IpNet> = cidrs.iter().filter(|cidr| family.holds(&cidr.addr())).map(IpNet::trunc).collect();
    (!cidrs.is_empty()).then(|| cidrs.iter().map(IpNet::to_string).collect::<Vec<_>>().join(", "))
}

fn masquerade(snapshot: &Snapshot, pods: &[IpNet], family: Family) -> Option<(Hook, String)> {
    let (ip, own) = (family.as_str(), elements(&snapshot.this.pod_cidrs, family)?);
    let multicast = if family == Family::Ip { "224.0.0.0/4" } else { "ff00::/8" };
    let inside = elements(pods, family).map_or(multicast.to_owned(), |pods| format!("{pods}, {multicast}"));
    Some((MASQUERADE, format!("{ip} saddr {{ {own} }} {ip} daddr != {{ {inside} }} masquerade")))
}

/// A VXLAN packet can carry any source address past network policies. Other VXLAN networks on the same port are left alone.
fn vxlan_from_nodes(snapshot: &Snapshot, family: Family) -> Vec<(Hook, String)> {
    let peers = snapshot.others.iter().filter(|node| !node.pod_cidrs.is_empty());
    let addresses: Vec<IpNet> = peers.flat_map(|node| &node.internal_ips).map(|ip| IpNet::from(*ip)).collect();
    let (ip, protocol) = (family.as_str(), if family == Family::Ip { "ipv4" } else { "ipv6" });
    let vxlan = format!("meta nfproto {protocol} udp dport {VXLAN_PORT} @th,96,24 {VXLAN_ID}");
    let Some(nodes) = elements(&addresses, family) else { return vec![(INPUT, format!("{vxlan} drop"))] };
    vec![
        (INPUT, format!("{vxlan} {ip} saddr != {{ {nodes} }} drop")),
        (INPUT, format!("{vxlan} iifname {BRIDGE:?} drop")),
        // Masquerading would give the packet this node's address. A peer accepts it on any of its addresses.
        (FORWARD, format!("{vxlan} oifname != {BRIDGE:?} iifname {BRIDGE:?} drop")),
        (FORWARD, format!("{vxlan} oifname != {BRIDGE:?} ct status dnat drop")),
    ]
}

/// These rules outlast the tunnel and its routes, without which packets would take the default route.
fn no_clear_text(snapshot: &Snapshot, family: Family) -> Vec<(Hook, String)> {
    let Some((pods, own)) = elements(&snapshot.encrypted, family).zip(elements(&snapshot.this.pod_cidrs, family)) else {
        return Vec::new();
    };
    let (ip, inside) = (family.as_str(), format!("{{ \"lo\", {BRIDGE:?}, {TUNNEL:?} }}"));
    // A LAN inside the pod CIDR is a misconfiguration, but must not cut the node off.
    let lans = snapshot.networks.iter().copied().filter(|lan| snapshot.encrypted.iter().any(|cidr| cidr.contains(lan))).collect();
    let lans = elements(&IpNet::aggregate(&lans), family);
    let drop = |link: &str, field: &str| {
        let exception = lans.as_ref().map(|lans| format!(" {ip} {field} != {{ {lans} }}")).unwrap_or_default();
        format!("{ip} {field} {{ {pods} }}{exception} {link} != {inside} drop")
    };
    vec![
        (RECEIVED, drop("iifname", "saddr")),
        (RECEIVED, drop("iifname", "daddr")),
        (SENT, drop("oifname", "daddr")),
        // Peers accept only this node's pod CIDR through the tunnel.
        (MASQUERADE, format!("oifname {TUNNEL:?} {ip} saddr != {{ {own} }} masquerade")),
    ]
}

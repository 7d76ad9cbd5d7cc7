//! The DNAT rules that deliver the virtual IPs of the API server and of Gateways. kube-proxy does that for Services.

use std::collections::BTreeMap;
use std::net::IpAddr;

use api::virtual_ip::Forward;
use host::Net;
use host::ruleset::{Chain, Family, Table, removal};

const TABLE: &str = "oxikube-vip";

/// Every candidate has the rules, so a neighbour with a stale cache is still served. They precede kube-proxy's, so no Service's
/// `externalIPs` can intercept the port on the LAN.
pub fn table(forwards: impl Iterator<Item = (Forward, IpAddr)>) -> Table {
    let rule = |(Forward { ip, port, is_udp }, to): (Forward, IpAddr)| {
        let (family, protocol) = (if ip.is_ipv4() { "ip" } else { "ip6" }, if is_udp { "udp" } else { "tcp" });
        format!("{family} daddr {ip} {protocol} dport {port} dnat {family} to {to}")
    };
    let rules: Vec<String> = forwards.map(rule).collect();
    let hooks = [("prerouting", "type nat hook prerouting priority -110"), ("output", "type nat hook output priority -110")];
    let chains = hooks.map(|(name, hook)| (name.to_owned(), Chain { hook: Some(hook), rules: rules.clone() }));
    Table { family: Family::Inet, name: TABLE.into(), chains: chains.into(), sets: BTreeMap::new() }
}

pub fn cleanup(net: &dyn Net) -> host::Result<()> {
    // A host without nftables has no table either.
    match net.filter_contents(Family::Inet, TABLE) {
        Ok(Some(_)) => net.nft(&removal(Family::Inet, TABLE)),
        Ok(None) | Err(_) => Ok(()),
    }
}

//! Host ports: a table of the packet filter that leads ports of the node to pods. One element of a map per port,
//! so that a pod costs one lookup however many there are.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::Path;

use host::flows::UDP;
use host::ruleset::Family;
use host::{Error, Flow, Listener, Net, Port};
use serde_json::Value;

use super::config::PortMapping;
use super::ipam::Ipam;
use super::{CniError, code};

/// The table that host ports live in.
pub const TABLE: &str = "oxikube-hostports";

const CHAINS: [&str; 5] = ["guard", "ports", "incoming", "outgoing", "postrouting"];

/// Marks what must look as if it came from the node: pods and the loopback address reaching a host port.
const MARK: &str = "0x2000";

/// A port: the map that it is in, its key, its value.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Element {
    map: &'static str,
    key: String,
    value: String,
}

fn listener(mapping: &PortMapping) -> Listener {
    let port = Port::named(mapping.host_port, &mapping.protocol).unwrap_or(Port::tcp(mapping.host_port));
    Listener { port, ip: host_ip(mapping), is_system: false }
}

/// The host ports of this node's pods.
pub fn in_use(data_dir: &Path) -> Result<Vec<Listener>, CniError> {
    Ok(Ipam::open(data_dir, crate::NETWORK)?.ports().iter().flat_map(|(_, mappings)| mappings).map(listener).collect())
}

/// Refuses a host port that would divert traffic from a process of the node.
pub fn check_free(net: &dyn Net, mappings: &[PortMapping], reserved: &[String]) -> Result<(), CniError> {
    let listeners = net.listeners()?;
    for Listener { port, ip, .. } in mappings.iter().map(listener) {
        let overlaps = |other: &&Listener| other.port == port && ip.zip(other.ip).is_none_or(|(one, other)| one == other);
        let reason = match listeners.iter().find(overlaps) {
            _ if reserved.contains(&port.to_string()) => "is reserved for a component of the node".to_owned(),
            Some(Listener { ip: Some(ip), .. }) => format!("is in use on the node at {ip}; choose another port or hostIP"),
            Some(_) => "is in use on the node".to_owned(),
            None => continue,
        };
        return Err(CniError::new(code::PORT_IN_USE, format!("hostPort {port} {reason}")));
    }
    Ok(())
}

/// Leads host ports to a pod. Ports that a pod which is gone still holds are taken over.
pub fn open(net: &dyn Net, bridge: &str, mappings: &[PortMapping], ips: &[IpAddr]) -> Result<(), CniError> {
    let elements = elements(mappings, ips);
    if elements.is_empty() {
        return Ok(());
    }
    admit_loopback(net, bridge)?;
    write(net, bridge, &elements)?;
    // The pod is better off with an open port than with none.
    if let Err(error) = forget_senders(net, mappings, ips) {
        tracing::warn!(%error, "cannot clear conntrack entries; earlier clients of a host port may not reach its pod");
    }
    Ok(())
}

/// UDP has no end: what a client that keeps sending says would go on to the former pod, or to nobody, for ever.
fn forget_senders(net: &dyn Net, mappings: &[PortMapping], ips: &[IpAddr]) -> Result<(), Error> {
    let of_udp: Vec<&PortMapping> = mappings.iter().filter(|mapping| mapping.protocol.eq_ignore_ascii_case("udp")).collect();
    if of_udp.is_empty() {
        return Ok(());
    }
    let node: Vec<IpAddr> = net.addresses()?.into_iter().map(|address| address.net.addr()).collect();
    for ip in ips {
        let is_stale = |flow: &Flow| {
            let to = flow.to.ip();
            let is_for = |mapping: &&PortMapping| {
                mapping.host_port == flow.to.port() && host_ip(mapping).map_or_else(|| node.contains(&to), |host| host == to)
            };
            flow.protocol == UDP && flow.reply_from.ip() != *ip && of_udp.iter().any(is_for)
        };
        let family = if ip.is_ipv4() { Family::Ip } else { Family::Ip6 };
        net.flows(family, &is_stale)?.iter().try_for_each(|flow| net.forget(flow))?;
    }
    Ok(())
}

/// `None`: all addresses.
fn host_ip(mapping: &PortMapping) -> Option<IpAddr> {
    mapping.host_ip.parse().ok().filter(|ip: &IpAddr| !ip.is_unspecified())
}

fn write(net: &dyn Net, bridge: &str, elements: &[Element]) -> Result<(), CniError> {
    let declare = table(bridge);
    let add = |script: &mut String| elements.iter().for_each(|e| push(script, "add", e, true));
    let mut script = declare.clone();
    add(&mut script);
    match net.nft(&script) {
        // A key that is there with another value.
        Err(Error::Program { message, .. }) if message.contains("File exists") => {}
        other => return Ok(other?),
    }
    let mut script = declare;
    let held = listed(net)?.into_iter().filter(|old| elements.iter().any(|e| e.map == old.map && e.key == old.key));
    held.for_each(|old| push(&mut script, "delete", &old, false));
    add(&mut script);
    Ok(net.nft(&script)?)
}

/// The way back to 127.0.0.1 enters by the bridge; the `guard` chain keeps all else away from it.
fn admit_loopback(net: &dyn Net, bridge: &str) -> Result<(), Error> {
    net.set_sysctl(&format!("net/ipv4/conf/{}/route_localnet", bridge.replace('.', "/")), "1")
}

/// Opens the noted ports again if somebody flushed them; true if so.
pub fn restore(net: &dyn Net, bridge: &str, noted: &[(IpAddr, Vec<PortMapping>)]) -> Result<bool, CniError> {
    let keys: BTreeSet<_> = noted.iter().flat_map(|(ip, mappings)| elements(mappings, &[*ip])).map(|e| (e.map, e.key)).collect();
    if keys.is_empty() {
        return Ok(false);
    }
    admit_loopback(net, bridge)?;
    let contents = net.filter_contents(Family::Inet, TABLE)?.unwrap_or_default();
    let chains = CHAINS.iter().all(|chain| contents.chains.get(*chain).is_some_and(|rules| *rules > 0));
    let held: usize = contents.sets.values().sum();
    if chains && held >= keys.len() {
        return Ok(false);
    }
    noted.iter().try_for_each(|(ip, mappings)| open(net, bridge, mappings, &[*ip]))?;
    Ok(true)
}

/// Removes all ports that lead to these addresses.
pub fn close(net: &dyn Net, ips: &[IpAddr]) -> Result<(), CniError> {
    let mut script = String::new();
    let ours = |e: &Element| ips.iter().any(|ip| e.value.rsplit_once(" . ").is_some_and(|(addr, _)| addr == ip.to_string()));
    listed(net)?.iter().filter(|e| ours(e)).for_each(|e| push(&mut script, "delete", e, false));
    if script.is_empty() { Ok(()) } else { Ok(net.nft(&script)?) }
}

fn push(script: &mut String, verb: &str, element: &Element, with_value: bool) {
    let Element { map, key, value } = element;
    let value = if with_value { format!(" : {value}") } else { String::new() };
    script.push_str(&format!("{verb} element inet {TABLE} {map} {{ {key}{value} }}\n"));
}

fn elements(mappings: &[PortMapping], ips: &[IpAddr]) -> Vec<Element> {
    let mut elements = Vec::new();
    for mapping in mappings.iter().filter(|m| m.host_port != 0) {
        let protocol = if mapping.protocol.is_empty() { "tcp".to_owned() } else { mapping.protocol.to_ascii_lowercase() };
        let host_ip = host_ip(mapping);
        for ip in ips.iter().filter(|ip| host_ip.is_none_or(|host| host.is_ipv4() == ip.is_ipv4())) {
            let value = format!("{ip} . {}", mapping.container_port);
            let (map, key) = match host_ip {
                None => (if ip.is_ipv4() { "any4" } else { "any6" }, format!("{protocol} . {}", mapping.host_port)),
                Some(host) => (if ip.is_ipv4() { "one4" } else { "one6" }, format!("{host} . {protocol} . {}", mapping.host_port)),
            };
            elements.push(Element { map, key, value });
        }
    }
    elements
}

/// All ports in the table; none if there is no table.
fn listed(net: &dyn Net) -> Result<Vec<Element>, Error> {
    let listing = net.nft_list(&["table", "inet", TABLE])?.unwrap_or_default();
    let mut elements = Vec::new();
    for map in listing.iter().filter_map(|item| item.get("map")) {
        let name = map.get("name").and_then(Value::as_str).unwrap_or_default();
        let Some(name) = ["any4", "any6", "one4", "one6"].into_iter().find(|known| *known == name) else { continue };
        for pair in map.get("elem").and_then(Value::as_array).into_iter().flatten() {
            if let (Some(key), Some(value)) = (pair.get(0).and_then(concat), pair.get(1).and_then(concat)) {
                elements.push(Element { map: name, key, value });
            }
        }
    }
    Ok(elements)
}

/// `{"concat": ["tcp", 80]}` as nft writes it in scripts.
fn concat(value: &Value) -> Option<String> {
    let value = value.get("elem").and_then(|elem| elem.get("val")).unwrap_or(value);
    let parts = value.get("concat")?.as_array()?;
    let mut parts: Vec<String> = parts.iter().map(|p| p.as_str().map_or_else(|| p.to_string(), str::to_owned)).collect();
    // Without /etc/protocols, nft lists a protocol by its number.
    if let [.., protocol, _port] = &mut parts[..]
        && let Some((_, name)) = [("6", "tcp"), ("17", "udp"), ("132", "sctp")].into_iter().find(|(number, _)| protocol == number)
    {
        *protocol = name.into();
    }
    Some(parts.join(" . "))
}

/// Declares the table. The chains are refilled each time, the maps keep their elements.
///
/// Translation comes after kube-proxy's (priority -100), so that a pod cannot take a Service's port. A chain's priority cannot
/// change, so `prerouting` and `output`, which earlier releases fill, stay as empty chains.
fn table(bridge: &str) -> String {
    format!(
        r#"table inet {TABLE} {{
  map any4 {{ type inet_proto . inet_service : ipv4_addr . inet_service ; }}
  map any6 {{ type inet_proto . inet_service : ipv6_addr . inet_service ; }}
  map one4 {{ type ipv4_addr . inet_proto . inet_service : ipv4_addr . inet_service ; }}
  map one6 {{ type ipv6_addr . inet_proto . inet_service : ipv6_addr . inet_service ; }}
  chain guard {{ type filter hook prerouting priority raw ; }}
  chain ports {{ }}
  chain prerouting {{ type nat hook prerouting priority dstnat ; }}
  chain output {{ type nat hook output priority -100 ; }}
  chain incoming {{ type nat hook prerouting priority -99 ; }}
  chain outgoing {{ type nat hook output priority -99 ; }}
  chain postrouting {{ type nat hook postrouting priority srcnat ; }}
}}
flush chain inet {TABLE} guard
flush chain inet {TABLE} ports
flush chain inet {TABLE} prerouting
flush chain inet {TABLE} output
flush chain inet {TABLE} incoming
flush chain inet {TABLE} outgoing
flush chain inet {TABLE} postrouting
table inet {TABLE} {{
  chain guard {{
    iifname "{bridge}" ip daddr 127.0.0.0/8 drop
  }}
  chain ports {{
    iifname "{bridge}" meta mark set meta mark or {MARK}
    ip saddr 127.0.0.0/8 meta mark set meta mark or {MARK}
    dnat ip to ip daddr . meta l4proto . th dport map @one4
    dnat ip6 to ip6 daddr . meta l4proto . th dport map @one6
    meta nfproto ipv4 dnat ip to meta l4proto . th dport map @any4
    meta nfproto ipv6 ip6 daddr != ::1 dnat ip6 to meta l4proto . th dport map @any6
  }}
  chain incoming {{ meta l4proto {{ tcp, udp, sctp }} fib daddr type local jump ports ; }}
  chain outgoing {{ meta l4proto {{ tcp, udp, sctp }} fib daddr type local jump ports ; }}
  chain postrouting {{ meta mark & {MARK} == {MARK} ct status dnat masquerade ; }}
}}
"#
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listed_protocols_have_names() {
        assert_eq!(concat(&serde_json::json!({"concat": ["192.0.2.1", 17, 6]})).unwrap(), "192.0.2.1 . udp . 6");
        assert_eq!(concat(&serde_json::json!({"concat": ["10.244.0.2", 17]})).unwrap(), "10.244.0.2 . 17");
    }

    #[test]
    fn elements_of_mappings() {
        let mapping = |host_port, protocol: &str, host_ip: &str| PortMapping {
            host_port,
            container_port: 80,
            protocol: protocol.into(),
            host_ip: host_ip.into(),
        };
        let check = |mapping: PortMapping, expected: &[&str]| {
            let ips = ["10.244.0.2".parse().unwrap(), "fd00::2".parse().unwrap()];
            let got: Vec<String> = elements(&[mapping], &ips).iter().map(|e| format!("{} {} : {}", e.map, e.key, e.value)).collect();
            assert_eq!(got, expected);
        };
        check(mapping(8080, "TCP", ""), &["any4 tcp . 8080 : 10.244.0.2 . 80", "any6 tcp . 8080 : fd00::2 . 80"]);
        check(mapping(53, "udp", "0.0.0.0"), &["any4 udp . 53 : 10.244.0.2 . 80", "any6 udp . 53 : fd00::2 . 80"]);
        check(mapping(53, "", "192.0.2.1"), &["one4 192.0.2.1 . tcp . 53 : 10.244.0.2 . 80"]);
        check(mapping(0, "tcp", ""), &[]);
    }
}

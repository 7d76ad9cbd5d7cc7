//! IP addresses and CIDRs, with the legacy spellings that upstream accepts without StrictIPCIDRValidation.

use std::net::IpAddr;

use api::features::{Features, Gate};
use api::names;
use ipnet::IpNet;

/// Reads leading zeros as decimal, and an IPv4-mapped address as IPv4.
pub fn parse(text: &str) -> Option<IpAddr> {
    let padded = || {
        let octets = text.split('.').map(|part| part.parse().ok().filter(|_| !part.starts_with('+'))).collect::<Option<Vec<u8>>>()?;
        <[u8; 4]>::try_from(octets).ok().map(IpAddr::from)
    };
    text.parse::<IpAddr>().ok().or_else(padded).map(|ip| ip.to_canonical())
}

pub fn ip(text: &str, features: &Features) -> Vec<String> {
    if !features.has(Gate::StrictIPCIDRValidation) && parse(text).is_some() { Vec::new() } else { names::ip(text) }
}

/// Of the legacy spellings, only host bits are accepted: a firewall rule must not depend on how a node reads the others.
pub fn cidr(text: &str, features: &Features) -> Vec<String> {
    let mut problems = names::cidr(text);
    problems.retain(|problem| features.has(Gate::StrictIPCIDRValidation) || !problem.ends_with("beyond the prefix length"));
    problems
}

/// For the newer fields, which allow one spelling of an otherwise valid address or CIDR.
pub fn canonical(text: &str, mut problems: Vec<String>) -> Vec<String> {
    let canonical = text.parse::<IpNet>().map(|net| unmapped(net).to_string()).ok().or_else(|| Some(parse(text)?.to_string()));
    if let Some(canonical) = canonical.filter(|canonical| problems.is_empty() && canonical != text) {
        problems.push(format!("must be in canonical form ({canonical:?})"));
    }
    problems
}

fn unmapped(net: IpNet) -> IpNet {
    net.prefix_len()
        .checked_sub(96)
        .filter(|_| net.addr().to_canonical().is_ipv4())
        .and_then(|length| IpNet::new(net.addr().to_canonical(), length).ok())
        .unwrap_or(net)
}

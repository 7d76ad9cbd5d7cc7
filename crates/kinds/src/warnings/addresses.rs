//! Addresses that are right but not written as they should be.

use std::net::IpAddr;

use api::Path;
use api::features::Features;

use crate::changes;

pub fn ip(path: &Path, text: &str, found: &mut Vec<String>, features: &Features) {
    let Some(ip) = crate::validation::addresses::parse(text) else { return };
    if text.parse::<IpAddr>() != Ok(ip) {
        let verdict = if features.includes(changes::MESSAGES_1_36) {
            "is invalid"
        } else {
            "will be considered invalid in a future Kubernetes release"
        };
        found.push(format!("{path}: non-standard IP address {text:?} {verdict}: use \"{ip}\""));
    } else if ip.to_string() != text {
        found.push(format!("{path}: IPv6 address {text:?} should be in RFC 5952 canonical format (\"{ip}\")"));
    }
}

pub fn cidr(path: &Path, text: &str, found: &mut Vec<String>) {
    let Ok(net) = text.parse::<ipnet::IpNet>() else { return };
    if net.addr() != net.network() {
        let (network, one) = (net.trunc(), ipnet::IpNet::from(net.addr()));
        found.push(format!("{path}: CIDR value {text:?} is ambiguous in this context (should be \"{network}\" or \"{one}\"?)"));
    }
    if net.addr().is_ipv6() && net.to_string() != text {
        found.push(format!("{path}: IPv6 CIDR value {text:?} should be in RFC 5952 canonical format (\"{net}\")"));
    }
}

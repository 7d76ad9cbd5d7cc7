//! `networking` and `extraPortMappings`, with kind's defaults.

use std::net::SocketAddr;

use ipnet::IpNet;
use node_state::config::{PerFamily, Values};
use serde_json::json;

use super::config::{Networking, Port};
use super::findings::Findings;
use crate::real_spec::{PortMapping, Protocol};

fn or<'a>(value: &'a str, default: &'a str) -> &'a str {
    if value.is_empty() { default } else { value }
}

pub fn settings(networking: &Networking, values: &mut Values, findings: &mut Findings) {
    let family = or(&networking.ip_family, "ipv4");
    let subnets = [
        ("networking.podSubnet", "pod-network-cidr", &networking.pod_subnet, "10.244.0.0/16", "fd00:10:244::/56"),
        ("networking.serviceSubnet", "service-cidr", &networking.service_subnet, "10.96.0.0/16", "fd00:10:96::/112"),
    ];
    for (field, key, given, v4, v6) in subnets {
        let default = match family {
            "ipv4" => v4.to_owned(),
            "ipv6" => v6.to_owned(),
            "dual" => format!("{v4},{v6}"),
            _ => return findings.refuse("networking.ipFamily", "expected ipv4, ipv6 or dual"),
        };
        let value = json!(or(given, &default));
        let Some(cidrs) = findings.check(field, serde_json::from_value::<PerFamily<IpNet>>(value.clone())) else { continue };
        if family != "dual" && cidrs.iter().any(|cidr| cidr.addr().is_ipv4() != (family == "ipv4")) {
            findings.refuse(field, format!("does not match ipFamily {family}"));
        }
        values.set(key, value);
    }
    if networking.disable_default_cni == Some(true) {
        values.set("network", json!("none"));
    }
    proxy_mode("networking.kubeProxyMode", &networking.kube_proxy_mode, values, findings);
}

pub fn proxy_mode(field: &str, mode: &str, values: &mut Values, findings: &mut Findings) {
    match mode {
        "" => {}
        "iptables" | "nftables" => values.set("proxy-mode", json!(mode)),
        "none" => values.set("disable", json!(["kube-proxy"])),
        _ => findings.refuse(field, format!("{mode} is not supported; use iptables, nftables or none")),
    }
}

/// 0 and -1 both ask for a free port.
fn host_port(port: Option<i32>) -> Result<u16, &'static str> {
    u16::try_from(port.filter(|port| *port != -1).unwrap_or_default()).map_err(|_| "invalid port number")
}

pub fn api_address(networking: &Networking, findings: &mut Findings) -> Option<SocketAddr> {
    let default = if networking.ip_family == "ipv6" { "::1" } else { "127.0.0.1" };
    let address = findings.check("networking.apiServerAddress", or(&networking.api_server_address, default).parse());
    let port = findings.check("networking.apiServerPort", host_port(networking.api_server_port));
    Some(SocketAddr::new(address?, port?))
}

pub fn port(field: &str, port: &Port, networking: &Networking, node: &str, findings: &mut Findings) -> Option<PortMapping> {
    let default = if networking.ip_family == "ipv6" { "::" } else { "0.0.0.0" };
    let address = findings.check(&format!("{field}.listenAddress"), or(&port.listen_address, default).parse());
    let host = findings.check(&format!("{field}.hostPort"), host_port(port.host_port));
    if port.container_port == 0 {
        findings.refuse(&format!("{field}.containerPort"), "is required");
    }
    let protocol = match port.protocol.to_uppercase().as_str() {
        "" | "TCP" => Ok(Protocol::Tcp),
        "UDP" => Ok(Protocol::Udp),
        _ => Err("only TCP and UDP are supported"),
    };
    let protocol = findings.check(&format!("{field}.protocol"), protocol)?;
    Some(PortMapping { host: SocketAddr::new(address?, host?), node: port.container_port, protocol, target: Some(node.to_owned()) })
}

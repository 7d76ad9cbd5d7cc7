//! Warnings for a status update.

use api::Path;
use api::core::v1::{Pod, Service};
use api::features::Features;
use api::networking::v1::Ingress;

use super::addresses;
use crate::row::Object;

pub fn of_status(object: &dyn Object, features: &Features) -> Vec<String> {
    const INGRESS: &str = "status.loadBalancer.ingress";
    let mut found = Vec::new();
    let mut check = |list: &str, suffix: &str, ips: &mut dyn Iterator<Item = &str>| {
        // Nearly all are plain IPv4 addresses, which need no path.
        for (index, ip) in ips.enumerate().filter(|(_, ip)| ip.parse::<std::net::Ipv4Addr>().is_err()) {
            addresses::ip(&Path::new(&format!("{list}[{index}]{suffix}")), ip, &mut found, features);
        }
    };
    if let Some(status) = object.get::<Pod>().and_then(|pod| pod.status.as_ref()) {
        check("status.podIPs", ".ip", &mut status.pod_ips.iter().flatten().map(|entry| entry.ip.as_str()));
        check("status.hostIPs", ".ip", &mut status.host_ips.iter().flatten().map(|entry| entry.ip.as_str()));
    } else if let Some(status) = object.get::<Service>().and_then(|service| service.status.as_ref()?.load_balancer.as_ref()) {
        check(INGRESS, "", &mut status.ingress.iter().flatten().map(|entry| entry.ip.as_deref().unwrap_or_default()));
    } else if let Some(status) = object.get::<Ingress>().and_then(|ingress| ingress.status.as_ref()?.load_balancer.as_ref()) {
        check(INGRESS, "", &mut status.ingress.iter().flatten().map(|entry| entry.ip.as_deref().unwrap_or_default()));
    }
    found
}

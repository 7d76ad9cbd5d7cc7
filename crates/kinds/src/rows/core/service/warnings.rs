//! What a Service has and does not use (pkg/api/service/warnings.go).

use api::Path;
use api::core::v1::{Service, ServiceSpec};
use api::features::Features;

use super::is_headless;
use crate::changes;
use crate::warnings::addresses;

pub fn of(service: &Service, features: &Features) -> Vec<String> {
    let mut found = Vec::new();
    let annotations = service.metadata.annotations.as_ref();
    if annotations.is_some_and(|annotations| annotations.contains_key("service.kubernetes.io/topology-aware-hints")) {
        let detail = "is deprecated, please use service.kubernetes.io/topology-mode instead";
        found.push(format!("annotation service.kubernetes.io/topology-aware-hints {detail}"));
    }
    let Some(spec) = &service.spec else { return found };
    let path = Path::new("spec");
    for (index, ip) in spec.cluster_ips.iter().flatten().enumerate().filter(|(_, ip)| *ip != "None") {
        addresses::ip(&path.child("clusterIPs").index(index), ip, &mut found, features);
    }
    let is_external = spec.type_.as_deref() == Some("ExternalName");
    if is_headless(spec) && !is_external {
        headless(spec, &mut found);
    }
    for (index, ip) in spec.external_ips.iter().flatten().enumerate() {
        addresses::ip(&path.child("externalIPs").index(index), ip, &mut found, features);
    }
    if has_external_ips(spec) && !is_external && !is_headless(spec) && features.includes(changes::EXTERNAL_IPS_DEPRECATED) {
        found.push("spec.externalIPs is deprecated and may no longer be implemented in some clusters".to_owned());
    }
    if let Some(ip) = &spec.load_balancer_ip {
        addresses::ip(&path.child("loadBalancerIP"), ip, &mut found, features);
    }
    for (index, range) in spec.load_balancer_source_ranges.iter().flatten().enumerate() {
        addresses::cidr(&path.child("loadBalancerSourceRanges").index(index), range, &mut found);
    }
    if is_external && has_external_ips(spec) {
        found.push("spec.externalIPs is ignored when spec.type is \"ExternalName\"".to_owned());
    }
    if !is_external && spec.external_name.as_deref().is_some_and(|name| !name.is_empty()) {
        found.push("spec.externalName is ignored when spec.type is not \"ExternalName\"".to_owned());
    }
    if spec.traffic_distribution.as_deref() == Some("PreferClose") && features.includes(changes::PREFER_CLOSE_DEPRECATED) {
        found.push("spec.trafficDistribution: \"PreferClose\" is deprecated; use \"PreferSameZone\"".to_owned());
    }
    found
}

fn has_external_ips(spec: &ServiceSpec) -> bool {
    spec.external_ips.as_ref().is_some_and(|ips| !ips.is_empty())
}

fn headless(spec: &ServiceSpec, found: &mut Vec<String>) {
    for (field, is_there) in [
        ("loadBalancerIP", spec.load_balancer_ip.as_deref().is_some_and(|ip| !ip.is_empty())),
        ("externalIPs", has_external_ips(spec)),
        ("SessionAffinity", spec.session_affinity.as_deref().is_some_and(|affinity| affinity != "None")),
    ] {
        if is_there {
            found.push(format!("spec.{field} is ignored for headless services"));
        }
    }
}

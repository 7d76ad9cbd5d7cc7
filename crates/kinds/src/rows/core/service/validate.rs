//! Rules on Services (pkg/apis/core/validation: ValidateService). Those on their addresses are in `addresses`.

use api::core::v1::{LoadBalancerIngress, Service, ServicePort, ServiceSpec};
use api::features::{Features, Gate};
use api::{FieldErrors, Path, names};

use super::{addresses, is_external, is_headless};
use crate::rows::core::endpoints::endpoint_ip;
use crate::validation::{IMMUTABLE, each, each_int, metadata, one_of, one_of_present, port as port_or_name, shown};

const PROTOCOLS: &[&str] = &["SCTP", "TCP", "UDP"];
const TYPES: &[&str] = &["ClusterIP", "ExternalName", "LoadBalancer", "NodePort"];
pub const FOR_BALANCERS: &str = "may only be used when `type` is 'LoadBalancer'";

/// What clients without the fields said in annotations.
pub const HINTS: &str = "service.kubernetes.io/topology-aware-hints";
const TOPOLOGY_MODE: &str = "service.kubernetes.io/topology-mode";
const SOURCE_RANGES: &str = "service.beta.kubernetes.io/load-balancer-source-ranges";

pub fn service(service: &Service, errors: &mut FieldErrors, features: &Features) {
    let none = ServiceSpec::default();
    let (path, spec) = (Path::new("spec"), service.spec.as_ref().unwrap_or(&none));
    let annotation = |key: &str| service.metadata.annotations.as_ref().and_then(|annotations| annotations.get(key));
    if let (Some(mode), Some(hints)) = (annotation(TOPOLOGY_MODE), annotation(HINTS))
        && mode != hints
    {
        let detail = format!("must match annotations[{HINTS}] when both are specified");
        errors.invalid(&Path::new("metadata").child("annotations").key(TOPOLOGY_MODE), mode, &detail);
    }
    by_type(errors, &path, spec);
    ports(errors, &path.child("ports"), spec);
    metadata::labels(spec.selector.as_ref(), &path.child("selector"), errors);
    affinity(errors, &path, spec);
    addresses::cluster_ips(errors, &path, spec);
    for (index, ip) in spec.external_ips.iter().flatten().enumerate() {
        let path = path.child("externalIPs").index(index);
        endpoint_ip(errors, &path, ip, features);
    }
    one_of(errors, &path.child("type"), spec.type_.as_deref(), TYPES);
    repeated_ports(errors, &path.child("ports"), spec);
    source_ranges(errors, &path, spec, annotation(SOURCE_RANGES), features);
    balancer(errors, &path, spec);
    traffic_policies(errors, &path, spec, features);
}

fn type_of(spec: &ServiceSpec) -> &str {
    spec.type_.as_deref().unwrap_or_default()
}

fn by_type(errors: &mut FieldErrors, path: &Path, spec: &ServiceSpec) {
    let type_ = type_of(spec);
    let no_ports = spec.ports.as_ref().is_none_or(Vec::is_empty);
    if no_ports && !is_headless(spec) && type_ != "ExternalName" {
        errors.required(&path.child("ports"), "");
    }
    match type_ {
        "LoadBalancer" | "NodePort" if is_headless(spec) => {
            errors.invalid(&path.child("clusterIPs").index(0), "None", &format!("may not be set to 'None' for {type_} services"));
        }
        "ExternalName" => {
            let has_ip = spec.cluster_ip.as_deref().is_some_and(|ip| !ip.is_empty());
            for (field, is_set) in [
                ("clusterIPs", has_ip || spec.cluster_ips.as_ref().is_some_and(|ips| !ips.is_empty())),
                ("ipFamilies", spec.ip_families.as_ref().is_some_and(|families| !families.is_empty())),
                ("ipFamilyPolicy", spec.ip_family_policy.is_some()),
            ] {
                if is_set {
                    errors.forbidden(&path.child(field), "may not be set for ExternalName services");
                }
            }
            let name = spec.external_name.as_deref().unwrap_or_default();
            let name = name.strip_suffix('.').unwrap_or(name);
            crate::validation::required_text(errors, &path.child("externalName"), name, names::dns_subdomain);
        }
        _ => {}
    }
}

fn ports(errors: &mut FieldErrors, path: &Path, spec: &ServiceSpec) {
    let list: &[ServicePort] = spec.ports.as_deref().unwrap_or_default();
    for (index, port) in list.iter().enumerate() {
        let path = path.index(index);
        let name = port.name.as_deref().unwrap_or_default();
        if list.len() > 1 && name.is_empty() {
            errors.required(&path.child("name"), "");
        } else if !name.is_empty() {
            each(errors, &path.child("name"), name, names::dns_label(name));
            if list.iter().take(index).any(|other| other.name == port.name) {
                errors.duplicate(&path.child("name"), name);
            }
        }
        each_int(errors, &path.child("port"), i64::from(port.port), names::port_number(port.port));
        one_of(errors, &path.child("protocol"), port.protocol.as_deref(), PROTOCOLS);
        if let Some(target) = &port.target_port {
            port_or_name(errors, &path.child("targetPort"), target);
        }
        if let Some(protocol) = &port.app_protocol {
            each(errors, &path.child("appProtocol"), protocol, names::qualified_name(protocol));
        }
    }
}

fn repeated_ports(errors: &mut FieldErrors, path: &Path, spec: &ServiceSpec) {
    let list: &[ServicePort] = spec.ports.as_deref().unwrap_or_default();
    let node_port = |port: &ServicePort| port.node_port.filter(|port| *port != 0);
    for (index, port) in list.iter().enumerate() {
        let (path, before) = (path.index(index), || list.iter().take(index).filter(|other| other.protocol == port.protocol));
        if let Some(number) = node_port(port) {
            if type_of(spec) == "ClusterIP" {
                errors.forbidden(&path.child("nodePort"), "may not be used when `type` is 'ClusterIP'");
            }
            if before().any(|other| node_port(other) == Some(number)) {
                errors.duplicate(&path.child("nodePort"), number);
            }
        }
        if before().any(|other| other.port == port.port) {
            let key = ServicePort { protocol: port.protocol.clone(), port: port.port, ..ServicePort::default() };
            errors.duplicate(&path, &shown(&key));
        }
    }
}

fn affinity(errors: &mut FieldErrors, path: &Path, spec: &ServiceSpec) {
    one_of(errors, &path.child("sessionAffinity"), spec.session_affinity.as_deref(), &["ClientIP", "None"]);
    let path = path.child("sessionAffinityConfig");
    let detail = "when session affinity type is ClientIP";
    match (spec.session_affinity.as_deref(), &spec.session_affinity_config) {
        (Some("None"), Some(_)) => errors.forbidden(&path, "must not be set when session affinity is None"),
        (Some("ClientIP"), None) => errors.required(&path, detail),
        (Some("ClientIP"), Some(config)) => {
            let Some(client) = &config.client_ip else {
                errors.required(&path.child("clientIP"), detail);
                return;
            };
            let path = path.child("clientIP").child("timeoutSeconds");
            match client.timeout_seconds {
                None => errors.required(&path, detail),
                Some(1..=86_400) => {}
                Some(seconds) => errors.invalid(&path, seconds, "must be greater than 0 and less than 86400"),
            }
        }
        _ => {}
    }
}

fn source_ranges(errors: &mut FieldErrors, path: &Path, spec: &ServiceSpec, annotation: Option<&String>, features: &Features) {
    let ranges = spec.load_balancer_source_ranges.as_deref().unwrap_or_default();
    let is_balanced = type_of(spec) == "LoadBalancer";
    if !ranges.is_empty() {
        // Upstream writes it so.
        let path = path.child("LoadBalancerSourceRanges");
        if !is_balanced {
            errors.forbidden(&path, FOR_BALANCERS);
        }
        for (index, range) in ranges.iter().enumerate() {
            each(errors, &path.index(index), range.trim(), crate::validation::addresses::cidr(range.trim(), features));
        }
    } else if let Some(text) = annotation {
        let path = Path::new("metadata").child("annotations").key(SOURCE_RANGES);
        if !is_balanced {
            errors.forbidden(&path, FOR_BALANCERS);
        }
        for range in text.split(',').map(str::trim).filter(|_| !text.trim().is_empty()) {
            each(errors, &path, range, crate::validation::addresses::cidr(range, features));
        }
    }
}

fn balancer(errors: &mut FieldErrors, path: &Path, spec: &ServiceSpec) {
    let is_balanced = type_of(spec) == "LoadBalancer";
    match spec.allocate_load_balancer_node_ports {
        Some(_) if !is_balanced => errors.forbidden(&path.child("allocateLoadBalancerNodePorts"), FOR_BALANCERS),
        None if is_balanced => errors.required(&Path::new("allocateLoadBalancerNodePorts"), ""),
        _ => {}
    }
    match &spec.load_balancer_class {
        Some(class) if is_balanced => each(errors, &path.child("loadBalancerClass"), class, names::qualified_name(class)),
        Some(_) => errors.forbidden(&path.child("loadBalancerClass"), FOR_BALANCERS),
        None => {}
    }
}

fn needs_health_check(spec: &ServiceSpec) -> bool {
    type_of(spec) == "LoadBalancer" && spec.external_traffic_policy.as_deref() == Some("Local")
}

fn traffic_policies(errors: &mut FieldErrors, path: &Path, spec: &ServiceSpec, features: &Features) {
    let external = spec.external_traffic_policy.as_deref().unwrap_or_default();
    let external_path = path.child("externalTrafficPolicy");
    let type_ = type_of(spec);
    if is_external(spec) {
        one_of(errors, &external_path, Some(external), &["Cluster", "Local"]);
    } else if !external.is_empty() {
        errors.invalid(&external_path, external, "may only be set for externally-accessible services");
    }
    let (port, port_path) = (spec.health_check_node_port.unwrap_or(0), path.child("healthCheckNodePort"));
    if needs_health_check(spec) {
        // One that was not asked for is allocated before this is looked at.
        each_int(errors, &port_path, i64::from(port), names::port_number(port));
    } else if port != 0 {
        let detail = "may only be set when `type` is 'LoadBalancer' and `externalTrafficPolicy` is 'Local'";
        errors.invalid(&port_path, port, detail);
    }
    let internal = spec.internal_traffic_policy.as_deref();
    if internal.is_none() && matches!(type_, "NodePort" | "LoadBalancer" | "ClusterIP") {
        errors.required(&path.child("internalTrafficPolicy"), "");
    }
    one_of_present(errors, &path.child("internalTrafficPolicy"), internal, &["Cluster", "Local"]);
    let distributions: &[&str] = if features.has(Gate::PreferSameTrafficDistribution) {
        &["PreferClose", "PreferSameZone", "PreferSameNode"]
    } else {
        &["PreferClose"]
    };
    one_of_present(errors, &path.child("trafficDistribution"), spec.traffic_distribution.as_deref(), distributions);
}

pub fn update(new: &Service, old: &Service, errors: &mut FieldErrors) {
    let (Some(new), Some(old)) = (&new.spec, &old.spec) else { return };
    let path = Path::new("spec");
    addresses::update(errors, &path, new, old);
    let stays_balanced = type_of(old) == "LoadBalancer" && new.type_ == old.type_;
    if stays_balanced && new.load_balancer_class != old.load_balancer_class {
        errors.invalid(&path.child("loadBalancerClass"), &shown(&new.load_balancer_class), "may not change once set");
    }
    let port = |spec: &ServiceSpec| spec.health_check_node_port.unwrap_or(0);
    if needs_health_check(old) && needs_health_check(new) && port(new) != port(old) {
        errors.forbidden(&path.child("healthCheckNodePort"), IMMUTABLE);
    }
}

/// The addresses that a load balancer gave.
pub fn status(new: &Service, errors: &mut FieldErrors, features: &Features) {
    let balancer = new.status.as_ref().and_then(|status| status.load_balancer.as_ref());
    let list = balancer.and_then(|balancer| balancer.ingress.as_deref()).unwrap_or_default();
    let path = Path::new("status").child("loadBalancer").child("ingress");
    let is_balanced = new.spec.as_ref().is_some_and(|spec| type_of(spec) == "LoadBalancer");
    if !list.is_empty() && !is_balanced {
        errors.forbidden(&path, "may only be used when `spec.type` is 'LoadBalancer'");
        return;
    }
    for (index, ingress) in list.iter().enumerate() {
        self::ingress(errors, &path.index(index), ingress, features);
    }
}

fn ingress(errors: &mut FieldErrors, path: &Path, ingress: &LoadBalancerIngress, features: &Features) {
    let ip = ingress.ip.as_deref().unwrap_or_default();
    if !ip.is_empty() {
        each(errors, &path.child("ip"), ip, crate::validation::addresses::ip(ip, features));
    }
    match ingress.ip_mode.as_deref() {
        None if !ip.is_empty() => errors.required(&path.child("ipMode"), "must be specified when `ip` is set"),
        Some(_) if ip.is_empty() => errors.forbidden(&path.child("ipMode"), "may not be specified when `ip` is not set"),
        mode => one_of_present(errors, &path.child("ipMode"), mode, &["Proxy", "VIP"]),
    }
    let host = ingress.hostname.as_deref().unwrap_or_default();
    if !host.is_empty() {
        each(errors, &path.child("hostname"), host, names::dns_subdomain(host));
        if host.parse::<std::net::IpAddr>().is_ok() {
            errors.invalid(&path.child("hostname"), host, "must be a DNS name, not an IP address");
        }
    }
}

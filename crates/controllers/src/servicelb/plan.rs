//! Which addresses a Service of type LoadBalancer gets: those of nodes, where the service proxy takes its ports from then on. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use api::IntOrString;
use api::core::v1::{Node, Service, ServicePort, ServiceSpec};
use client::{ObjectKey, key_of};

use crate::common::nodes::is_ready;

/// More than a client would try.
const MOST: usize = 8;
/// Source: k8s.io/cloud-provider, service/controller.go (`shouldSyncUpdatedNode` and its predicates).
const EXCLUDED: &str = "node.kubernetes.io/exclude-from-external-load-balancers";
/// The ports that a node serves itself, published by its proxy.
const RESERVED_PORTS: &str = "oxikube.io/reserved-ports";
/// Assumed for nodes that publish none: SSH, etcd, VXLAN, cluster DNS, kube-proxy.
const DEFAULT_RESERVED_PORTS: &str = "22/TCP,2379/TCP,2380/TCP,4789/UDP,10053/TCP,10053/UDP,10256/TCP";

const INGRESS_HINT: &str = ", which runs the built-in ingress controller; `--unset ingress` stops that";

/// The addresses, or why there are none.
pub type Outcome = Result<Vec<IpAddr>, String>;

pub fn is_balanced(service: &Service) -> bool {
    let spec = service.spec.as_ref();
    // With a class it is somebody else's.
    spec.is_some_and(|spec| spec.type_.as_deref() == Some("LoadBalancer") && spec.load_balancer_class.is_none())
}

pub fn is_local(service: &Service) -> bool {
    service.spec.as_ref().and_then(|spec| spec.external_traffic_policy.as_deref()) == Some("Local")
}

/// The addresses that the status names.
pub fn present(service: &Service) -> Vec<IpAddr> {
    let balancer = service.status.as_ref().and_then(|status| status.load_balancer.as_ref());
    let ingress = balancer.and_then(|balancer| balancer.ingress.as_ref()).into_iter().flatten();
    ingress.filter_map(|ingress| ingress.ip.as_ref()?.parse().ok()).collect()
}

fn port_name(number: i32, port: &ServicePort) -> String {
    format!("{number}/{}", port.protocol.as_deref().unwrap_or("TCP"))
}

/// What a Service occupies besides a load balancer: node ports as `30080/TCP`, external IPs as `192.0.2.1 80/TCP`.
pub fn claims(service: &Service) -> Vec<String> {
    let Some(spec) = &service.spec else { return Vec::new() };
    let mut claims: Vec<String> = spec.health_check_node_port.iter().map(|number| format!("{number}/TCP")).collect();
    for port in spec.ports.iter().flatten() {
        claims.extend(port.node_port.map(|number| port_name(number, port)));
        claims.extend(spec.external_ips.iter().flatten().map(|ip| format!("{ip} {}", port_name(port.port, port))));
    }
    claims
}

/// For all Services of type LoadBalancer at once, because a port of the nodes can only be one's. `kubernetes` is the API server's Service; `with_endpoints` names
/// the nodes that have ready endpoints of a Service, `claimants` the Services that have one of the `claims`.
pub fn plan(
    mut services: Vec<Arc<Service>>,
    nodes: &[Arc<Node>],
    kubernetes: Option<&Service>,
    with_endpoints: impl Fn(&ObjectKey) -> BTreeSet<String>,
    claimants: impl Fn(&str) -> Vec<ObjectKey>,
) -> Vec<(Arc<Service>, Outcome)> {
    // Who has a port keeps it; then the oldest comes first.
    services.sort_by_key(|service| {
        let created = service.metadata.creation_timestamp.as_ref().map(|time| time.0);
        (present(service).is_empty(), created, key_of(&**service))
    });
    let mut taken = api_server_ports(kubernetes);
    let mut decide = |service: &Service| -> Outcome {
        let (key, spec) = (key_of(service), service.spec.as_ref().ok_or("it has no spec")?);
        let (label, value) = api::virtual_ip::GATEWAY_LABEL;
        if service.metadata.labels.as_ref().and_then(|labels| labels.get(label)).is_some_and(|found| found == value) {
            return Err("a Gateway's own address needs load-balancer-pool on every control plane".into());
        }
        let ports: Vec<String> = spec.ports.iter().flatten().map(|port| port_name(port.port, port)).collect();
        let claimant = |claim: &str| claimants(claim).iter().filter(|other| **other != key).map(|other| format!("service {other}")).min();
        if let Some((port, owner)) = ports.iter().find_map(|port| Some((port, taken.get(port).cloned().or_else(|| claimant(port))?))) {
            return Err(format!("port {port} of the nodes belongs to {owner}"));
        }
        let present = present(service);
        let conflict = |node: &Node, port: &String| {
            if is_reserved(node, port) {
                let has_ingress = node.metadata.labels.as_ref().is_some_and(|labels| labels.contains_key("oxikube.io/ingress"));
                let hint = if has_ingress && ["80/TCP", "443/TCP"].contains(&port.as_str()) { INGRESS_HINT } else { "" };
                return Some(format!("port {port} is in use on node {}{hint}", name(node)));
            }
            // An external IP that came later does not displace the load balancer.
            let mut new = internal_ips(node).into_iter().filter(|ip| !present.contains(ip));
            new.find_map(|ip| Some(format!("port {port} of {ip} belongs to {}", claimant(&format!("{ip} {port}"))?)))
        };
        let usable = usable(spec, nodes, |node| ports.iter().find_map(|port| conflict(node, port)))?;
        let local = if is_local(service) { with_endpoints(&key) } else { BTreeSet::new() };
        let addresses = addresses(spec, usable, &local)?;
        taken.extend(ports.into_iter().map(|port| (port, format!("service {key}"))));
        Ok(addresses)
    };
    services.into_iter().map(|service| (service.clone(), decide(&service))).collect()
}

fn api_server_ports(kubernetes: Option<&Service>) -> BTreeMap<String, String> {
    let ports = kubernetes.and_then(|service| service.spec.as_ref()).into_iter().flat_map(|spec| spec.ports.iter().flatten());
    let target = |port: &ServicePort| match &port.target_port {
        Some(IntOrString::Int(number)) => Some((port_name(*number, port), "the API server".to_owned())),
        _ => None,
    };
    ports.filter_map(target).collect()
}

fn reserved_ports(node: &Node) -> &str {
    node.metadata.annotations.as_ref().and_then(|all| all.get(RESERVED_PORTS)).map_or(DEFAULT_RESERVED_PORTS, String::as_str)
}

fn is_reserved(node: &Node, port: &str) -> bool {
    let kubelet = node.status.as_ref().and_then(|status| status.daemon_endpoints.as_ref()?.kubelet_endpoint.as_ref());
    reserved_ports(node).split(',').any(|reserved| reserved == port)
        || kubelet.is_some_and(|kubelet| format!("{}/TCP", kubelet.port) == port)
}

/// The nodes without a conflict, or one of the conflicts if there are none. What a node reports excludes only that node.
fn usable<'a>(spec: &ServiceSpec, nodes: &'a [Arc<Node>], conflict: impl Fn(&Node) -> Option<String>) -> Result<Vec<&'a Node>, String> {
    let requested: Option<IpAddr> = spec.load_balancer_ip.as_ref().and_then(|ip| ip.parse().ok());
    let is_candidate = |node: &&Node| !is_excluded(node) && requested.is_none_or(|ip| internal_ips(node).contains(&ip));
    let candidates = nodes.iter().map(|node| &**node).filter(is_candidate);
    let free: Vec<&Node> = candidates.clone().filter(|node| conflict(node).is_none()).collect();
    if free.is_empty() { candidates.filter_map(conflict).min().map_or(Ok(free), Err) } else { Ok(free) }
}

fn name(node: &Node) -> String {
    node.metadata.name.clone().unwrap_or_default()
}

fn addresses(spec: &ServiceSpec, mut usable: Vec<&Node>, local: &BTreeSet<String>) -> Outcome {
    prefer(&mut usable, is_ready);
    prefer(&mut usable, |node| local.contains(&name(node)));
    usable.sort_by_key(|node| name(node));
    let families = spec.ip_families.as_deref().unwrap_or_default();
    let is_wanted = |ip: &IpAddr| families.is_empty() || families.iter().any(|family| (family == "IPv6") == ip.is_ipv6());
    let mut addresses: Vec<IpAddr> = usable.into_iter().flat_map(internal_ips).filter(is_wanted).collect();
    if let Some(asked) = spec.load_balancer_ip.as_deref().filter(|ip| !ip.is_empty()) {
        addresses.retain(|ip| ip.to_string() == asked);
        if addresses.is_empty() {
            return Err(format!("spec.loadBalancerIP {asked} is not the address of a node that can receive its traffic"));
        }
    }
    addresses.truncate(MOST);
    if addresses.is_empty() { Err("no node has an InternalIP of the service's family".into()) } else { Ok(addresses) }
}

/// While none will do, those that may soon do again are better than none.
fn prefer(nodes: &mut Vec<&Node>, is_better: impl Fn(&Node) -> bool) {
    if nodes.iter().any(|node| is_better(node)) {
        nodes.retain(|node| is_better(node));
    }
}

fn is_excluded(node: &Node) -> bool {
    node.metadata.labels.as_ref().is_some_and(|labels| labels.contains_key(EXCLUDED))
}

/// The address that packets to the node carry; an ExternalIP is often translated before they arrive.
pub fn internal_ips(node: &Node) -> Vec<IpAddr> {
    let addresses = node.status.iter().flat_map(|status| status.addresses.iter().flatten());
    addresses.filter(|address| address.type_ == "InternalIP").filter_map(|address| address.address.parse().ok()).collect()
}

/// What of a Node counts here.
pub fn view(node: &Node) -> (bool, bool, Vec<IpAddr>, &str) {
    (is_excluded(node), is_ready(node), internal_ips(node), reserved_ports(node))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn node(name: &str, ip: &str, ready: &str, labels: Value) -> Arc<Node> {
        let status = json!({ "conditions": [{ "type": "Ready", "status": ready }], "addresses": [{ "type": "InternalIP", "address": ip }],
            "daemonEndpoints": { "kubeletEndpoint": { "Port": 10250 } } });
        Arc::new(serde_json::from_value(json!({ "metadata": { "name": name, "labels": labels }, "status": status })).expect("a node"))
    }

    fn service(name: &str, port: i32, more: Value, ip: Option<&str>) -> Arc<Service> {
        let mut spec = json!({ "type": "LoadBalancer", "ports": [{ "port": port, "protocol": "TCP" }] });
        for (key, value) in more.as_object().expect("an object") {
            spec[key] = value.clone();
        }
        let ingress: Vec<Value> = ip.iter().map(|ip| json!({ "ip": ip })).collect();
        let service =
            json!({ "metadata": { "name": name, "namespace": "x" }, "spec": spec, "status": { "loadBalancer": { "ingress": ingress } } });
        Arc::new(serde_json::from_value(service).expect("a service"))
    }

    #[test]
    fn who_gets_which_addresses() {
        let none = || json!({});
        let nodes = [
            node("a", "10.0.0.1", "True", none()),
            node("b", "10.0.0.2", "True", none()),
            node("c", "10.0.0.3", "False", none()),
            node("d", "10.0.0.4", "True", json!({ EXCLUDED: "" })),
        ];
        let kubernetes = service("kubernetes", 443, json!({ "ports": [{ "port": 443, "targetPort": 6443 }] }), None);
        let check = |services: &[Arc<Service>], expected: &[(&str, Result<&[&str], &str>)]| {
            let on_b = |_: &ObjectKey| BTreeSet::from(["b".to_owned()]);
            let outcomes = plan(services.to_vec(), &nodes, Some(&kubernetes), on_b, |_| Vec::new());
            let shown: Vec<(String, Result<Vec<String>, String>)> = outcomes
                .into_iter()
                .map(|(service, outcome)| (key_of(&*service).name, outcome.map(|ips| ips.iter().map(IpAddr::to_string).collect())))
                .collect();
            let expected: Vec<_> = expected
                .iter()
                .map(|(name, outcome)| {
                    let outcome = outcome.map(|ips| ips.iter().map(|ip| (*ip).to_owned()).collect()).map_err(str::to_owned);
                    ((*name).to_owned(), outcome)
                })
                .collect();
            assert_eq!(shown, expected);
        };
        let both: &[&str] = &["10.0.0.1", "10.0.0.2"];
        check(&[service("web", 80, none(), None)], &[("web", Ok(both))]);
        check(&[service("web", 80, json!({ "externalTrafficPolicy": "Local" }), None)], &[("web", Ok(&["10.0.0.2"]))]);
        check(&[service("web", 80, json!({ "loadBalancerIP": "10.0.0.2" }), None)], &[("web", Ok(&["10.0.0.2"]))]);
        let elsewhere = "spec.loadBalancerIP 10.0.0.9 is not the address of a node that can receive its traffic";
        check(&[service("web", 80, json!({ "loadBalancerIP": "10.0.0.9" }), None)], &[("web", Err(elsewhere))]);
        check(
            &[service("first", 80, none(), None), service("has", 80, none(), Some("10.0.0.1"))],
            &[("has", Ok(both)), ("first", Err("port 80/TCP of the nodes belongs to service x/has"))],
        );
        check(&[service("web", 6443, none(), None)], &[("web", Err("port 6443/TCP of the nodes belongs to the API server"))]);
        for port in [22, 2380, 10250] {
            let reason = format!("port {port}/TCP is in use on node a");
            check(&[service("web", port, none(), None)], &[("web", Err(&reason))]);
        }
        check(
            &[service("web", 80, json!({ "ipFamilies": ["IPv6"] }), None)],
            &[("web", Err("no node has an InternalIP of the service's family"))],
        );
    }

    #[test]
    fn ports_of_nodes_and_of_other_services_are_avoided() {
        let nodes = [("a", "10.0.0.1", "80/TCP,2222/TCP"), ("b", "10.0.0.2", "2222/TCP")].map(|(name, ip, ports)| {
            let mut node = node(name, ip, "True", json!({}));
            Arc::make_mut(&mut node).metadata.annotations = Some([(RESERVED_PORTS.into(), ports.into())].into());
            node
        });
        let other = service("other", 0, json!({ "ports": [{ "port": 81, "nodePort": 30081 }], "externalIPs": ["10.0.0.2"] }), None);
        let claimants = |claim: &str| claims(&other).iter().filter(|own| *own == claim).map(|_| key_of(&*other)).collect();
        for (port, present, expected) in [
            (22, None, "[10.0.0.1, 10.0.0.2]"),
            (80, Some("10.0.0.1"), "[10.0.0.2]"),
            (81, None, "[10.0.0.1]"),
            (81, Some("10.0.0.2"), "[10.0.0.1, 10.0.0.2]"),
            (2222, None, "port 2222/TCP is in use on node a"),
            (30081, None, "port 30081/TCP of the nodes belongs to service x/other"),
        ] {
            let (_, outcome) = plan(vec![service("web", port, json!({}), present)], &nodes, None, |_| BTreeSet::new(), claimants).remove(0);
            assert_eq!(outcome.map_or_else(|reason| reason, |ips| format!("{ips:?}")), expected);
        }
    }

    #[test]
    fn a_node_that_is_not_ready_is_better_than_none() {
        let nodes = [node("a", "10.0.0.1", "False", json!({}))];
        let outcomes = plan(vec![service("web", 80, json!({}), None)], &nodes, None, |_| BTreeSet::new(), |_| Vec::new());
        assert_eq!(outcomes[0].1, Ok(vec!["10.0.0.1".parse().expect("an address")]));
    }
}

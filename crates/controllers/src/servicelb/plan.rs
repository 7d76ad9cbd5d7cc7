//! Which addresses a Service of type LoadBalancer gets: those of nodes, where the service proxy takes its ports from then on. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use api::IntOrString;
use api::core::v1::{Node, Service, ServiceSpec};
use base::Order;
use client::{ObjectKey, key_of};

use crate::common::nodes::is_ready;

/// More than a client would try.
const MOST: usize = 8;
/// Source: k8s.io/cloud-provider, service/controller.go (`shouldSyncUpdatedNode` and its predicates).
const EXCLUDED: &str = "node.kubernetes.io/exclude-from-external-load-balancers";
const SSH: i32 = 22;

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

/// For all Services of type LoadBalancer at once, because a port of the nodes can only be one's. `kubernetes` is the API server's Service; `with_endpoints` names
/// the nodes that have ready endpoints of a Service.
pub fn plan(
    mut services: Vec<Arc<Service>>,
    nodes: &[Arc<Node>],
    kubernetes: Option<&Service>,
    with_endpoints: impl Fn(&ObjectKey) -> BTreeSet<String>,
) -> Vec<(Arc<Service>, Outcome)> {
    // Who has a port keeps it; then the oldest comes first.
    services.order_by_key(|service| {
        let created = service.metadata.creation_timestamp.as_ref().map(|time| time.0);
        (present(service).is_empty(), created, key_of(&**service))
    });
    let mut taken = reserved(nodes, kubernetes);
    let mut decide = |service: &Service| -> Outcome {
        let spec = service.spec.as_ref().ok_or("it has no spec")?;
        let ports: Vec<(String, i32)> =
            spec.ports.iter().flatten().map(|port| (port.protocol.clone().unwrap_or_else(|| "TCP".into()), port.port)).collect();
        if let Some((port, owner)) = ports.iter().find_map(|port| Some((port, taken.get(port)?))) {
            return Err(format!("port {}/{} of the nodes belongs to {owner}", port.1, port.0));
        }
        let key = key_of(service);
        let local = if is_local(service) { with_endpoints(&key) } else { BTreeSet::new() };
        let addresses = addresses(spec, nodes, &local)?;
        taken.extend(ports.into_iter().map(|port| (port, format!("service {key}"))));
        Ok(addresses)
    };
    services.into_iter().map(|service| (service.clone(), decide(&service))).collect()
}

/// Ports without which a node could not be reached any more.
fn reserved(nodes: &[Arc<Node>], kubernetes: Option<&Service>) -> BTreeMap<(String, i32), String> {
    let server = kubernetes.and_then(|service| service.spec.as_ref()).into_iter().flat_map(|spec| spec.ports.iter().flatten());
    let server = server.filter_map(|port| match &port.target_port {
        Some(IntOrString::Int(number)) => Some((*number, "the API server")),
        _ => None,
    });
    let kubelet = nodes.iter().filter_map(|node| Some(node.status.as_ref()?.daemon_endpoints.as_ref()?.kubelet_endpoint.as_ref()?.port));
    let all = server.chain(kubelet.map(|port| (port, "the kubelet"))).chain([(SSH, "their ssh")]);
    all.map(|(port, owner)| (("TCP".to_owned(), port), owner.to_owned())).collect()
}

fn addresses(spec: &ServiceSpec, nodes: &[Arc<Node>], local: &BTreeSet<String>) -> Outcome {
    let name = |node: &Node| node.metadata.name.clone().unwrap_or_default();
    let mut usable: Vec<&Node> = nodes.iter().map(|node| &**node).filter(|node| !is_excluded(node)).collect();
    prefer(&mut usable, is_ready);
    prefer(&mut usable, |node| local.contains(&name(node)));
    usable.order_by_key(|node| name(node));
    let families = spec.ip_families.as_deref().unwrap_or_default();
    let is_wanted = |ip: &IpAddr| families.is_empty() || families.iter().any(|family| (family == "IPv6") == ip.is_ipv6());
    let mut addresses: Vec<IpAddr> = usable.into_iter().flat_map(internal_ips).filter(is_wanted).collect();
    if let Some(asked) = spec.load_balancer_ip.as_deref().filter(|ip| !ip.is_empty()) {
        addresses.retain(|ip| ip.to_string() == asked);
        if addresses.is_empty() {
            return Err(format!("spec.loadBalancerIP {asked} is no address of a node that can take its traffic"));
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
fn internal_ips(node: &Node) -> Vec<IpAddr> {
    let addresses = node.status.iter().flat_map(|status| status.addresses.iter().flatten());
    addresses.filter(|address| address.type_ == "InternalIP").filter_map(|address| address.address.parse().ok()).collect()
}

/// What of a Node counts here.
pub fn view(node: &Node) -> (bool, bool, Vec<IpAddr>) {
    (is_excluded(node), is_ready(node), internal_ips(node))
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
            let outcomes = plan(services.to_vec(), &nodes, Some(&kubernetes), on_b);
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
        let elsewhere = "spec.loadBalancerIP 10.0.0.9 is no address of a node that can take its traffic";
        check(&[service("web", 80, json!({ "loadBalancerIP": "10.0.0.9" }), None)], &[("web", Err(elsewhere))]);
        check(
            &[service("first", 80, none(), None), service("has", 80, none(), Some("10.0.0.1"))],
            &[("has", Ok(both)), ("first", Err("port 80/TCP of the nodes belongs to service x/has"))],
        );
        for (port, owner) in [(22, "their ssh"), (6443, "the API server"), (10250, "the kubelet")] {
            let reason = format!("port {port}/TCP of the nodes belongs to {owner}");
            check(&[service("web", port, none(), None)], &[("web", Err(&reason))]);
        }
        check(
            &[service("web", 80, json!({ "ipFamilies": ["IPv6"] }), None)],
            &[("web", Err("no node has an InternalIP of the service's family"))],
        );
    }

    #[test]
    fn a_node_that_is_not_ready_is_better_than_none() {
        let nodes = [node("a", "10.0.0.1", "False", json!({}))];
        let outcomes = plan(vec![service("web", 80, json!({}), None)], &nodes, None, |_| BTreeSet::new());
        assert_eq!(outcomes[0].1, Ok(vec!["10.0.0.1".parse().expect("an address")]));
    }
}

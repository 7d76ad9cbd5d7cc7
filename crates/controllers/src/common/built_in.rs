//! Lets Services in kube-system select the components inside a node's daemon, by the labels and ports of kubeadm's pods. Each node lists
//! its ports in an annotation. The endpoint controllers see a nameless stand-in pod per node, which never reaches the API.

use std::sync::Arc;

use api::IntOrString;
use api::core::v1::{Node, Service, ServicePort};
use client::known::KnownPod;
use client::{Informer, ObjectKey, ResourceExt, WorkQueue};
use codec::Codec;
use serde_json::json;

use super::{nodes, pods};

/// Maps kubeadm's ports to the node's, such as `53=10053,10249=10249`.
pub const ANNOTATION: &str = "oxikube.io/component-ports";
pub const NAMESPACE: &str = "kube-system";
pub const DNS_SERVICE: &str = "kube-dns";
/// On the built-in Service kube-dns. Its Endpoints inherit the label, because its EndpointSlices have their own controller.
pub const SKIP_MIRROR: &str = "endpointslice.kubernetes.io/skip-mirror";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Component {
    ControllerManager,
    Scheduler,
    Etcd,
    Proxy,
    Dns,
}

impl Component {
    /// The component whose label a Service selects, provided that it has all of the Service's target ports.
    pub fn selected_by(service: &Service) -> Option<Self> {
        let spec = service.spec.as_ref().filter(|_| service.metadata.namespace.as_deref() == Some(NAMESPACE))?;
        if service.metadata.name.as_deref() == Some(DNS_SERVICE) {
            return is_default_dns(service).then_some(Self::Dns);
        }
        let (selector, ports) = (spec.selector.as_ref()?, spec.ports.as_ref()?);
        let selects = |(key, value): (&str, &str)| selector.get(key).is_some_and(|found| found == value);
        let all = [Self::ControllerManager, Self::Scheduler, Self::Etcd, Self::Proxy, Self::Dns];
        let component = all.into_iter().find(|component| selects(component.label()))?;
        let matched = 1 + usize::from(component.is_control_plane() && selects(("tier", "control-plane")));
        (selector.len() == matched && ports.iter().all(|port| component.has(port))).then_some(component)
    }

    pub fn label(self) -> (&'static str, &'static str) {
        match self {
            Self::ControllerManager => ("component", "kube-controller-manager"),
            Self::Scheduler => ("component", "kube-scheduler"),
            Self::Etcd => ("component", "etcd"),
            Self::Proxy => ("k8s-app", "kube-proxy"),
            Self::Dns => ("k8s-app", "kube-dns"),
        }
    }

    pub fn metrics_port(self) -> u16 {
        match self {
            Self::ControllerManager => 10257,
            Self::Scheduler => 10259,
            Self::Etcd => 2381,
            Self::Proxy => 10249,
            Self::Dns => 9153,
        }
    }

    fn is_control_plane(self) -> bool {
        !matches!(self, Self::Proxy | Self::Dns)
    }

    /// Name, number and protocol.
    pub fn ports(self) -> impl Iterator<Item = (&'static str, u16, &'static str)> {
        let dns = [("dns", 53, "UDP"), ("dns-tcp", 53, "TCP")].into_iter().filter(move |_| self == Self::Dns);
        dns.chain([("metrics", self.metrics_port(), "TCP")])
    }

    fn has(self, port: &ServicePort) -> bool {
        self.ports().any(|(name, number, _)| match &port.target_port {
            Some(IntOrString::String(target)) => target == name,
            Some(IntOrString::Int(target)) => *target == i32::from(number),
            None => port.port == i32::from(number),
        })
    }

    fn stand_in(self, node: &Node) -> Option<KnownPod> {
        let port = |(name, number, protocol): (&str, u16, &str)| {
            let actual = node_port(node, number)?;
            Some(json!({"name": name, "containerPort": number, "hostPort": actual, "protocol": protocol}))
        };
        let ports: Vec<_> = self.ports().filter_map(port).collect();
        // A worker can write the annotation, but not the role label.
        if ports.is_empty() || (self.is_control_plane() && !has_control_plane_role(node)) {
            return None;
        }
        let ips: Vec<_> = addresses(node).into_iter().flatten().map(|ip| json!({"ip": ip})).collect();
        let status = json!({"podIPs": ips, "conditions": [{"type": "Ready", "status": if is_reachable(node) { "True" } else { "False" }}]});
        let spec = json!({"nodeName": node.metadata.name, "containers": [{"name": self.label().1, "ports": ports}]});
        KnownPod::decode_value(&json!({"metadata": {}, "spec": spec, "status": status})).ok()
    }
}

/// The Service kube-dns as the daemon creates it. With a selector, it is the user's.
pub(crate) fn is_default_dns(service: &Service) -> bool {
    (service.metadata.namespace.as_deref(), service.metadata.name.as_deref()) == (Some(NAMESPACE), Some(DNS_SERVICE))
        && service.spec.as_ref().is_some_and(|spec| spec.selector.is_none())
        && service.labels().contains_key(SKIP_MIRROR)
}

pub(crate) fn is_stand_in(pod: &KnownPod) -> bool {
    pod.metadata.name.is_none()
}

/// Mirror pods do not count: any node could create one, and so receive all DNS queries.
pub(crate) fn is_serving(pod: &KnownPod) -> bool {
    let is_mirror = pod.metadata.annotations.as_ref().is_some_and(|all| all.contains_key("kubernetes.io/config.mirror"));
    pods::is_ready(pod) && pods::is_active(pod) && !is_mirror
}

/// Where the node serves what kubeadm's pod has on the port `usual`.
pub(crate) fn node_port(node: &Node, usual: u16) -> Option<u16> {
    let mut pairs = node.annotations().get(ANNOTATION)?.split(',').filter_map(|pair| pair.split_once('='));
    pairs.find(|(from, _)| from.parse::<u16>() == Ok(usual))?.1.parse().ok().filter(|port| *port != 0)
}

/// The first internal IPv4 and IPv6 address.
pub(crate) fn addresses(node: &Node) -> [Option<&str>; 2] {
    let all = node.status.iter().flat_map(|status| status.addresses.iter().flatten());
    let internal = all.filter(|address| address.type_ == "InternalIP").map(|address| address.address.as_str());
    [false, true].map(|is_v6| internal.clone().find(|address| address.contains(':') == is_v6))
}

/// A node that reports itself as not ready still runs its components.
pub(crate) fn is_reachable(node: &Node) -> bool {
    nodes::ready(node).is_none_or(|ready| ready.status != "Unknown")
}

fn has_control_plane_role(node: &Node) -> bool {
    node.labels().contains_key("node-role.kubernetes.io/control-plane")
}

/// All that a node contributes to endpoints, to tell a change from a heartbeat.
pub(crate) fn view(node: &Node) -> impl PartialEq + '_ {
    (node.annotations().get(ANNOTATION), addresses(node), is_reachable(node), has_control_plane_role(node))
}

/// Adds the stand-ins to the pods that a Service selects. Built-in DNS yields to DNS pods.
pub(crate) fn extend(mut pods: Vec<Arc<KnownPod>>, service: &Service, nodes: &Informer<Node>) -> Vec<Arc<KnownPod>> {
    match Component::selected_by(service) {
        Some(Component::Dns) if pods.iter().any(|pod| is_serving(pod)) => {}
        Some(component) => pods.extend(nodes.by_index(ANNOTATION, "").iter().filter_map(|node| component.stand_in(node)).map(Arc::new)),
        None => {}
    }
    pods
}

pub(crate) fn watch(nodes: &Informer<Node>, services: &Informer<Service>, queue: &WorkQueue<ObjectKey>) {
    nodes.index(ANNOTATION, |node| Vec::from_iter(node.annotations().contains_key(ANNOTATION).then(String::new)));
    let (services, queue) = (services.clone(), queue.clone());
    nodes.on_change(move |delta| {
        let [old, new] = [delta.old(), delta.current()].map(|node| node.filter(|node| node.annotations().contains_key(ANNOTATION)));
        if old.map(|node| view(node)) != new.map(|node| view(node)) {
            let selecting = services.list_in(NAMESPACE).into_iter().filter(|service| Component::selected_by(service).is_some());
            selecting.for_each(|service| queue.add(client::key_of(&*service)));
        }
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_kubeadms_labels_and_ports_select_a_component() {
        for (namespace, selector, port, expected) in [
            (NAMESPACE, json!({"component": "etcd"}), json!(2381), Some(Component::Etcd)),
            (NAMESPACE, json!({"component": "etcd", "tier": "control-plane"}), json!(2381), Some(Component::Etcd)),
            (NAMESPACE, json!({"k8s-app": "kube-dns"}), json!("dns-tcp"), Some(Component::Dns)),
            (NAMESPACE, json!({"component": "etcd"}), json!(2379), None),
            (NAMESPACE, json!({"component": "etcd", "app": "own"}), json!(2381), None),
            ("tenant", json!({"component": "etcd"}), json!(2381), None),
        ] {
            let service =
                json!({"metadata": {"namespace": namespace}, "spec": {"selector": selector, "ports": [{"port": 1, "targetPort": port}]}});
            assert_eq!(Component::selected_by(&Service::decode_value(&service).unwrap()), expected, "{service}");
        }
    }

    #[test]
    fn a_worker_cannot_publish_a_control_plane_component_or_an_invalid_port() {
        let node =
            Node::decode_value(&json!({"metadata": {"annotations": {ANNOTATION: "=,x,2381=2381,10249=0,9153=70000,53=10053"}}})).unwrap();
        assert_eq!([Component::Etcd, Component::Proxy].map(|component| component.stand_in(&node)), [None, None]);
        let dns = Component::Dns.stand_in(&node).unwrap();
        let target = |port| crate::common::services::target_port(&dns, &ServicePort { port, ..ServicePort::default() });
        assert_eq!([53, 9153].map(target), [Some(10053), None]);
    }
}

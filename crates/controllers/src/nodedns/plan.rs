//! The contents of one node's EndpointSlices of kube-dns. Pure.

use std::sync::Arc;

use api::core::v1::Node;
use api::discovery::v1::{Endpoint, EndpointConditions, EndpointHints, EndpointPort, EndpointSlice, ForNode};
use api::meta::v1::{ObjectMeta, OwnerReference};
use client::ResourceExt;
use client::known::KnownPod;

use crate::common::built_in::{self, Component, DNS_SERVICE, NAMESPACE};
use crate::common::services;

/// A node's label with the port of its cluster DNS.
pub const LABEL: &str = "oxikube.io/dns-port";
pub const MANAGED_BY: &str = "endpointslice.kubernetes.io/managed-by";
/// `NODE ADDRESS PORT`: what a bootstrap slice returns to after pods have served DNS.
const SERVER: &str = "oxikube.io/dns-server";

/// What serves cluster DNS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Backend {
    Nodes,
    /// Ready pods with kubeadm's label.
    Pods,
    /// Ready pods that the Service's own selector matches. The EndpointSlice controller publishes them.
    Selector,
}

/// A node's built-in server.
pub struct Server<'a> {
    pub node: &'a str,
    address: &'a str,
    port: u16,
    is_ready: bool,
}

impl<'a> Server<'a> {
    pub fn of_bootstrap(slice: &'a EndpointSlice) -> Option<Self> {
        if let Some(own) = slice.endpoints.iter().flatten().find(|endpoint| endpoint.target_ref.is_none()) {
            let port = slice.ports.as_ref()?.first()?.port?.try_into().ok()?;
            return Some(Self { node: own.node_name.as_deref()?, address: own.addresses.first()?, port, is_ready: true });
        }
        let mut words = slice.annotations().get(SERVER)?.split(' ');
        Some(Self { node: words.next()?, address: words.next()?, port: words.next()?.parse().ok()?, is_ready: true })
    }
}

pub struct Snapshot {
    pub backend: Backend,
    pub name: String,
    pub node: Option<Arc<Node>>,
    /// The node's ready DNS pods.
    pub pods: Vec<Arc<KnownPod>>,
}

impl Snapshot {
    /// `None` if the slice is another node's. `is_new_cluster`: no node has registered yet.
    pub fn bootstrap_slice(&self, present: &EndpointSlice, is_new_cluster: bool) -> Option<EndpointSlice> {
        let server = Server::of_bootstrap(present).filter(|server| server.node == self.name)?;
        let mut metadata = present.metadata.clone();
        metadata.annotations.get_or_insert_default().insert(SERVER.into(), format!("{} {} {}", server.node, server.address, server.port));
        // The empty slice stays, because a node that was deleted while running registers again.
        let is_ready = self.node.as_deref().map(built_in::is_reachable).or(is_new_cluster.then_some(true));
        Some(self.slice(metadata, &present.address_type, is_ready.map(|is_ready| Server { is_ready, ..server })))
    }

    /// One for each address family that has endpoints.
    pub fn slices(&self) -> Vec<EndpointSlice> {
        let Some(node) = self.node.as_deref() else { return Vec::new() };
        let port = node.labels().get(LABEL).and_then(|port| port.parse::<u16>().ok());
        let families = [("IPv4", ""), ("IPv6", "-ipv6")].into_iter().zip(built_in::addresses(node));
        let slices = families.map(|((family, suffix), address)| {
            let labels = [("kubernetes.io/service-name", DNS_SERVICE), (MANAGED_BY, "oxikube")];
            let metadata = ObjectMeta {
                name: Some(format!("kube-dns-{}{suffix}", self.name)),
                namespace: Some(NAMESPACE.into()),
                labels: Some(labels.map(|(key, value)| (key.to_owned(), value.to_owned())).into()),
                owner_references: Some(vec![OwnerReference {
                    controller: None,
                    block_owner_deletion: None,
                    ..client::owner_reference(node)
                }]),
                ..ObjectMeta::default()
            };
            let server =
                address.zip(port).map(|(address, port)| Server { node: &self.name, address, port, is_ready: built_in::is_reachable(node) });
            self.slice(metadata, family, server)
        });
        slices.filter(|slice| slice.endpoints.iter().flatten().next().is_some()).collect()
    }

    fn slice(&self, metadata: ObjectMeta, family: &str, server: Option<Server<'_>>) -> EndpointSlice {
        let server = server.filter(|_| self.backend == Backend::Nodes);
        let mut endpoints: Vec<_> = server.iter().map(|server| self.endpoint(server.address, server.is_ready)).collect();
        for pod in self.pods.iter().filter(|_| self.backend == Backend::Pods) {
            let addresses = services::addresses(pod, family == "IPv6");
            endpoints.extend(
                addresses.first().map(|address| Endpoint { target_ref: services::target_ref(pod), ..self.endpoint(address, true) }),
            );
        }
        endpoints.sort_by(|one, other| one.addresses.cmp(&other.addresses));
        let ports = Component::Dns.ports().filter_map(|(name, usual, protocol)| {
            let port = match &server {
                None => usual,
                Some(server) if usual == 53 => server.port,
                Some(_) => built_in::node_port(self.node.as_deref()?, usual)?,
            };
            Some(EndpointPort { name: Some(name.into()), port: Some(port.into()), protocol: Some(protocol.into()), app_protocol: None })
        });
        EndpointSlice { metadata, address_type: family.into(), endpoints: Some(endpoints), ports: Some(ports.collect()) }
    }

    fn endpoint(&self, address: &str, is_ready: bool) -> Endpoint {
        Endpoint {
            addresses: vec![address.into()],
            node_name: Some(self.name.clone()),
            hints: Some(EndpointHints { for_nodes: Some(vec![ForNode { name: self.name.clone() }]), for_zones: None }),
            conditions: Some(EndpointConditions { ready: Some(is_ready), serving: Some(is_ready), terminating: Some(false) }),
            ..Endpoint::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use codec::Codec;
    use serde_json::json;

    use super::*;

    fn snapshot(backend: Backend, port: &str, ready: &str) -> Snapshot {
        let addresses = ["192.0.2.7", "fd00::7"].map(|ip| json!({"type": "InternalIP", "address": ip}));
        let status = json!({"addresses": addresses, "conditions": [{"type": "Ready", "status": ready}]});
        let node = Node::decode_value(&json!({"metadata": {"name": "n", "uid": "u", "labels": {LABEL: port}}, "status": status})).unwrap();
        let pod = KnownPod::decode_value(&json!({"metadata": {"name": "p"}, "status": {"podIP": "10.244.0.2"}})).unwrap();
        Snapshot { backend, name: "n".into(), node: Some(node.into()), pods: vec![pod.into()] }
    }

    #[test]
    fn slices_follow_the_backend_and_the_node() {
        let show = |slice: &EndpointSlice| {
            let (endpoint, port) = (&slice.endpoints.as_ref().unwrap()[0], slice.ports.as_ref().unwrap()[0].port.unwrap());
            format!("{} {} {port} {}", slice.name_any(), endpoint.addresses[0], endpoint.conditions.as_ref().unwrap().ready.unwrap())
        };
        for (backend, port, ready, expected) in [
            (Backend::Nodes, "10053", "False", "kube-dns-n 192.0.2.7 10053 true, kube-dns-n-ipv6 fd00::7 10053 true"),
            (Backend::Nodes, "10053", "Unknown", "kube-dns-n 192.0.2.7 10053 false, kube-dns-n-ipv6 fd00::7 10053 false"),
            (Backend::Nodes, "soon", "True", ""),
            (Backend::Pods, "", "True", "kube-dns-n 10.244.0.2 53 true"),
            (Backend::Selector, "10053", "True", ""),
        ] {
            assert_eq!(snapshot(backend, port, ready).slices().iter().map(show).collect::<Vec<_>>().join(", "), expected);
        }
    }

    #[test]
    fn a_bootstrap_slice_follows_its_node() {
        let mut slice = snapshot(Backend::Nodes, "10053", "True").slices().remove(0);
        for (ready, is_new, expected) in
            [("", true, Some(true)), ("Unknown", false, Some(false)), ("", false, None), ("True", false, Some(true))]
        {
            let mut snapshot = snapshot(Backend::Nodes, "", ready);
            snapshot.node.take_if(|_| ready.is_empty());
            slice = snapshot.bootstrap_slice(&slice, is_new).unwrap();
            assert_eq!(slice.endpoints.iter().flatten().find_map(|endpoint| endpoint.conditions.as_ref()?.ready), expected);
        }
    }

    #[test]
    fn a_bootstrap_slice_returns_to_its_server() {
        let original = snapshot(Backend::Nodes, "10053", "True").slices().remove(0);
        let mut slice = original.clone();
        for backend in [Backend::Pods, Backend::Selector, Backend::Nodes] {
            slice = snapshot(backend, "", "True").bootstrap_slice(&slice, false).unwrap();
            assert_eq!((&slice.endpoints, &slice.ports) == (&original.endpoints, &original.ports), backend == Backend::Nodes);
        }
    }
}

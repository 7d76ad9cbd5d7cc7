//! Which ports the node keeps from Services and pods, and whom its DNS server answers.

use std::sync::Arc;

use anyhow::Result;
use api::core::v1::Node;
use client::{Client, Informer};
use host::Port;
use node_state::Installation;
use node_state::config::Addon;
use steps::labels::DNS_PORT;

/// Ports that must stay free while their component is starting, or not yet needed. All others are found by their sockets.
pub fn configured_ports(node: &Installation) -> Vec<Port> {
    let config = &node.config;
    let mut ports = vec![Port::tcp(config.kubelet_port)];
    ports.extend((config.peer_probe_port != 0).then_some(Port::tcp(config.peer_probe_port)));
    if config.has(Addon::Coredns) {
        ports.extend([Port::tcp(DNS_PORT), Port::udp(DNS_PORT)]);
    }
    if !config.has_external_cni() {
        ports.push(Port::udp(network::plan::VXLAN_PORT));
    }
    if node.is_control_plane() {
        ports.extend([config.apiserver_bind_port, config.etcd_client_port, config.etcd_peer_port].map(Port::tcp));
    }
    ports.extend(config.pod_encryption.then_some(Port::udp(network::encryption::PORT)));
    ports.extend(config.dashboard.then_some(Port::tcp(config.dashboard_port)));
    if config.ingress {
        ports.extend([config.ingress_http_port, config.ingress_https_port].map(Port::tcp));
    }
    ports
}

pub fn proxy_guard(node: &Installation, nodes: Informer<Node>, node_client: Client) -> proxy::GuardOptions {
    let (config, state) = (&node.config, node.layout.cni_state());
    let host_ports = move || {
        network::cni::ports::in_use(&state).unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot list the host ports of pods");
            Vec::new()
        })
    };
    let cluster_cidrs = config.pod_network_cidr.iter().chain(config.service_cidr.iter()).copied().collect();
    proxy::GuardOptions { nodes, node_client, configured_ports: configured_ports(node), cluster_cidrs, host_ports: Arc::new(host_ports) }
}

pub fn dns_clients(node: &Installation, nodes: Informer<Node>, has_external_cni: bool) -> Result<dns::Clients> {
    let cidrs = node.config.pod_network_cidr.iter().chain(&node.config.dns_allow_cidr).copied().collect();
    Ok(dns::Clients::new(cidrs, nodes, Arc::new(host::LinuxNet::here()?), has_external_cni))
}

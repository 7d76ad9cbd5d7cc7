//! Decides which node ports, load balancer addresses and external IPs this node programs. Pure.
//!
//! In order of precedence: the node's own ports, node ports, load balancers, external IPs. Among external IPs the current
//! owner comes first, then the oldest Service.

use std::collections::{BTreeSet, HashMap};
use std::net::IpAddr;

use host::Port;
use ipnet::IpNet;

use super::reserved::Reserved;
use crate::complaints::Complaint;
use crate::model::{NodeView, PortKey, ServicePort};

pub type Owners = HashMap<(IpAddr, Port), PortKey>;

pub enum Peer {
    Reserves(BTreeSet<Port>),
    /// The node has not published its ports.
    Unknown,
}

pub struct Surroundings<'a> {
    pub node: &'a NodeView,
    /// All addresses of this node.
    pub local: &'a BTreeSet<IpAddr>,
    pub reserved: &'a Reserved,
    pub peers: HashMap<IpAddr, Peer>,
    pub cluster_cidrs: Vec<IpNet>,
}

#[derive(Debug, thiserror::Error)]
enum Conflict {
    #[error("the port is in use on node {0}")]
    Reserved(String),
    #[error("the address is in the cluster's pod or Service CIDR {0}")]
    ClusterAddress(IpNet),
    #[error("the port belongs to service {}/{}", .0.namespace, .0.name)]
    Service(PortKey),
}

struct Admission<'a> {
    surroundings: &'a Surroundings<'a>,
    node_ports: HashMap<Port, PortKey>,
    owners: Owners,
    complaints: Vec<Complaint>,
}

/// Returns the Services without what they may not have. `owners` carries over from one call to the next.
pub fn admit(mut services: Vec<ServicePort>, surroundings: &Surroundings<'_>, owners: &mut Owners) -> (Vec<ServicePort>, Vec<Complaint>) {
    services.sort_by_key(|service| service.created);
    let mut admission = Admission { surroundings, node_ports: HashMap::new(), owners: Owners::new(), complaints: Vec::new() };
    services.iter_mut().for_each(|service| admission.node_port(service));
    for service in &mut services {
        service.load_balancer_ips = service.load_balancer_ips.iter().copied().filter(|ip| admission.address(service, *ip)).collect();
    }
    for service in &services {
        let frontends = service.external_ips.iter().map(|ip| (*ip, service.key.protocol.port(service.port)));
        for frontend in frontends.filter(|frontend| owners.get(frontend) == Some(&service.key)) {
            admission.owners.entry(frontend).or_insert_with(|| service.key.clone());
        }
    }
    for service in &mut services {
        service.external_ips = service.external_ips.iter().copied().filter(|ip| admission.address(service, *ip)).collect();
    }
    *owners = admission.owners;
    (services, admission.complaints)
}

/// The ports that these Services occupy on a node with the `local` addresses.
pub fn served<'a>(services: impl Iterator<Item = &'a ServicePort>, local: &BTreeSet<IpAddr>) -> BTreeSet<Port> {
    let ports = |service: &'a ServicePort| {
        let is_local = service.external_ips.iter().chain(&service.load_balancer_ips).any(|ip| local.contains(ip));
        let numbers = [is_local.then_some(service.port), (service.node_port != 0).then_some(service.node_port)];
        numbers.into_iter().flatten().map(|number| service.key.protocol.port(number))
    };
    services.flat_map(ports).collect()
}

impl Admission<'_> {
    fn node_port(&mut self, service: &mut ServicePort) {
        if service.node_port == 0 {
            return;
        }
        let (port, Surroundings { node, reserved, .. }) = (service.key.protocol.port(service.node_port), self.surroundings);
        self.node_ports.insert(port, service.key.clone());
        if node.ips.iter().any(|ip| reserved.contains(*ip, port)) {
            let text = format!("node port {port} is not forwarded: {}", Conflict::Reserved(node.name.clone()));
            self.complaints.push(Complaint::new(&service.key, "NodePortInUse", "OpeningNodePort", text));
            service.node_port = 0;
        }
    }

    fn address(&mut self, service: &ServicePort, ip: IpAddr) -> bool {
        let port = service.key.protocol.port(service.port);
        // Packets then travel to that node unchanged. It decides, and reports a conflict.
        let is_left_to_peer = match self.surroundings.peers.get(&ip).filter(|_| !self.surroundings.local.contains(&ip)) {
            Some(Peer::Reserves(ports)) => ports.contains(&port),
            Some(Peer::Unknown) => true,
            None => false,
        };
        if is_left_to_peer {
            return false;
        }
        if let Some(conflict) = self.conflict(service, ip, port) {
            let text = format!("port {port} of {ip} is not forwarded: {conflict}");
            self.complaints.push(Complaint::new(&service.key, "ExternalAddressConflict", "ForwardingAddress", text));
            return false;
        }
        self.owners.insert((ip, port), service.key.clone());
        true
    }

    fn conflict(&self, service: &ServicePort, ip: IpAddr, port: Port) -> Option<Conflict> {
        let Surroundings { node, local, reserved, peers, cluster_cidrs } = self.surroundings;
        if local.contains(&ip) && reserved.contains(ip, port) {
            return Some(Conflict::Reserved(node.name.clone()));
        }
        // Load balancer addresses come from the status, which tenants cannot write.
        let is_trusted = service.load_balancer_ips.contains(&ip) || service.cluster_ips.contains(&ip);
        if let Some(cidr) = cluster_cidrs.iter().find(|cidr| !is_trusted && cidr.contains(&ip)) {
            return Some(Conflict::ClusterAddress(*cidr));
        }
        let node_port = self.node_ports.get(&port).filter(|_| local.contains(&ip) || peers.contains_key(&ip));
        node_port.or_else(|| self.owners.get(&(ip, port))).filter(|owner| **owner != service.key).cloned().map(Conflict::Service)
    }
}

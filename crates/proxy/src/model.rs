//! Services, EndpointSlices and the Node, reduced to what the rules are made of.
//! Source of what is ignored: pkg/proxy/util/utils.go (ShouldSkipService), pkg/proxy/endpointslicecache.go.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::net::IpAddr;
use std::sync::Arc;

use client::ObjectKey;
use host::flows::{SCTP, TCP, UDP};
use ipnet::IpNet;
use k8s_openapi::api::core::v1::{Node, Service};
use k8s_openapi::api::discovery::v1::{Endpoint as SliceEndpoint, EndpointPort, EndpointSlice};
use k8s_openapi::api::networking::v1::ServiceCIDR;

use crate::feed::Followed;
use crate::unreachable::{self, Host};

pub const SERVICE_NAME_LABEL: &str = "kubernetes.io/service-name";
pub const PROXY_NAME_LABEL: &str = "service.kubernetes.io/service-proxy-name";
pub const HEADLESS_LABEL: &str = "service.kubernetes.io/headless";
const ZONE_LABEL: &str = "topology.kubernetes.io/zone";

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Protocol {
    Tcp,
    Udp,
    Sctp,
}

impl Protocol {
    pub fn parse(text: Option<&str>) -> Option<Self> {
        match text.unwrap_or("TCP") {
            "TCP" => Some(Self::Tcp),
            "UDP" => Some(Self::Udp),
            "SCTP" => Some(Self::Sctp),
            _ => None,
        }
    }

    pub fn number(self) -> u8 {
        match self {
            Self::Tcp => TCP,
            Self::Udp => UDP,
            Self::Sctp => SCTP,
        }
    }

    pub fn port(self, number: u16) -> host::Port {
        host::Port { number, protocol: self.number() }
    }

    /// As nft and conntrack write it.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Tcp => "tcp",
            Self::Udp => "udp",
            Self::Sctp => "sctp",
        }
    }
}

/// One port of one service.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct PortKey {
    pub namespace: String,
    pub name: String,
    pub port: String,
    pub protocol: Protocol,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServicePort {
    pub key: PortKey,
    pub cluster_ips: Vec<IpAddr>,
    pub port: u16,
    /// 0: none.
    pub node_port: u16,
    pub external_ips: Vec<IpAddr>,
    pub load_balancer_ips: Vec<IpAddr>,
    /// Who may use the load balancer; empty: all.
    pub source_ranges: Vec<IpNet>,
    /// Seconds for which a client keeps its endpoint.
    pub affinity_secs: Option<u32>,
    pub internal_local: bool,
    pub external_local: bool,
    /// 0: none.
    pub health_port: u16,
    /// The Service's creation time, in Unix seconds.
    pub created: i64,
}

impl ServicePort {
    /// Whether it is reachable by more than its cluster IPs.
    pub fn is_exposed(&self) -> bool {
        self.node_port != 0 || !self.external_ips.is_empty() || !self.load_balancer_ips.is_empty()
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Endpoint {
    pub ip: IpAddr,
    pub port: u16,
    pub ready: bool,
    pub serving: bool,
    pub terminating: bool,
    pub local: bool,
    /// It is known on which node it is.
    pub is_placed: bool,
    /// Few have any, and there may be hundreds of thousands of endpoints.
    pub hints: Option<Box<Hints>>,
}

/// For whom an endpoint is meant.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Hints {
    pub zones: Vec<String>,
    pub nodes: Vec<String>,
}

impl Endpoint {
    pub fn zones(&self) -> &[String] {
        self.hints.as_ref().map_or(&[], |hints| &hints.zones)
    }

    pub fn nodes(&self) -> &[String] {
        self.hints.as_ref().map_or(&[], |hints| &hints.nodes)
    }
}

/// What of the Node the rules depend on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeView {
    pub name: String,
    pub zone: String,
    /// The first InternalIP of each family, else the first ExternalIP.
    pub ips: Vec<IpAddr>,
    pub pod_cidrs: Vec<IpNet>,
    /// False while a cluster autoscaler removes the node.
    pub eligible: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Snapshot {
    pub services: BTreeMap<PortKey, ServicePort>,
    /// Of both families.
    pub endpoints: BTreeMap<PortKey, Vec<Endpoint>>,
    pub node: NodeView,
    /// All addresses of the node's interfaces.
    pub addresses: Vec<IpAddr>,
    /// Where cluster IPs are taken from.
    pub service_cidrs: Vec<IpNet>,
}

impl Snapshot {
    pub fn of(services: impl IntoIterator<Item = (ServicePort, Vec<Endpoint>)>, node: NodeView) -> Self {
        let mut snapshot = Self { node, ..Self::default() };
        for (service, endpoints) in services {
            snapshot.endpoints.insert(service.key.clone(), endpoints);
            snapshot.services.insert(service.key.clone(), service);
        }
        snapshot
    }

    pub fn endpoints_of(&self, key: &PortKey) -> &[Endpoint] {
        self.endpoints.get(key).map_or(&[], Vec::as_slice)
    }
}

/// What rules read of an EndpointSlice. Its endpoints have no port yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Slice {
    service: ObjectKey,
    ports: Vec<(String, Protocol, u16)>,
    endpoints: Vec<(Host, Endpoint)>,
}

impl Slice {
    pub(crate) fn drop_node_hints(&mut self) {
        self.endpoints.iter_mut().filter_map(|(_, endpoint)| endpoint.hints.as_mut()).for_each(|hints| hints.nodes.clear());
    }
}

/// Keeps a snapshot in step with the objects, one by one, and notes which ports of Services their changes touch.
#[derive(Default)]
pub struct Tracker {
    pub snapshot: Snapshot,
    /// The exposed ports as their Services request them. The guard may restrict them in the snapshot.
    pub exposed: BTreeMap<PortKey, ServicePort>,
    slices: HashMap<ObjectKey, Slice>,
    /// By Service.
    slices_of: HashMap<ObjectKey, BTreeSet<ObjectKey>>,
    changed: BTreeSet<PortKey>,
    opened: BTreeSet<PortKey>,
    /// Services and slices that a list has not named yet.
    doubtful: [HashSet<ObjectKey>; 2],
    unreachable: HashSet<Host>,
}

/// The keys of a Service's ports in a map.
fn keys_of<V>(map: &BTreeMap<PortKey, V>, service: &ObjectKey) -> Vec<PortKey> {
    let (namespace, name) = (service.namespace.clone(), service.name.clone());
    let first = PortKey { namespace, name, port: String::new(), protocol: Protocol::Tcp };
    let is_its = |key: &&PortKey| key.namespace == first.namespace && key.name == first.name;
    map.range(first.clone()..).map(|(key, _)| key).take_while(is_its).cloned().collect()
}

impl Tracker {
    /// The ports that changed since the last call.
    pub fn take_changed(&mut self) -> BTreeSet<PortKey> {
        std::mem::take(&mut self.changed)
    }

    /// Those that got a node port since the last call.
    pub fn take_opened(&mut self) -> BTreeSet<PortKey> {
        std::mem::take(&mut self.opened)
    }

    /// A list of a kind begins.
    pub fn doubt(&mut self, kind: Followed) {
        self.doubtful[kind as usize] = match kind {
            Followed::Services => {
                self.snapshot.services.keys().map(|key| ObjectKey::new(key.namespace.as_str(), key.name.as_str())).collect()
            }
            Followed::Slices => self.slices.keys().cloned().collect(),
        };
    }

    /// The list has ended: what it did not name is gone.
    pub fn settle(&mut self, kind: Followed) {
        for key in std::mem::take(&mut self.doubtful[kind as usize]) {
            match kind {
                Followed::Services => self.set_service(&key, Vec::new()),
                Followed::Slices => self.set_slice(&key, None),
            }
        }
    }

    /// No ports: the Service is gone, or none of ours.
    pub fn set_service(&mut self, service: &ObjectKey, ports: Vec<ServicePort>) {
        self.doubtful[Followed::Services as usize].remove(service);
        let known = keys_of(&self.snapshot.services, service);
        for gone in known.into_iter().filter(|key| !ports.iter().any(|port| port.key == *key)) {
            self.snapshot.services.remove(&gone);
            self.exposed.remove(&gone);
            self.changed.insert(gone);
        }
        for port in ports {
            let known = self.snapshot.services.get(&port.key);
            if port.node_port != known.map_or(0, |known| known.node_port) {
                self.opened.insert(port.key.clone());
            }
            if port.is_exposed() {
                self.exposed.insert(port.key.clone(), port.clone());
            } else {
                self.exposed.remove(&port.key);
            }
            self.set_port(port);
        }
    }

    pub fn set_port(&mut self, port: ServicePort) {
        if self.snapshot.services.get(&port.key) != Some(&port) {
            self.changed.insert(port.key.clone());
            self.snapshot.services.insert(port.key.clone(), port);
        }
    }

    pub fn set_slice(&mut self, key: &ObjectKey, slice: Option<Slice>) {
        self.doubtful[Followed::Slices as usize].remove(key);
        let old = self.slices.remove(key).map(|old| old.service);
        if let Some(slice) = &slice {
            self.slices_of.entry(slice.service.clone()).or_default().insert(key.clone());
        }
        let new = slice.as_ref().map(|slice| slice.service.clone());
        if let Some(former) = old.as_ref().filter(|_| old != new)
            && let Some(slices) = self.slices_of.get_mut(former)
        {
            slices.remove(key);
            if slices.is_empty() {
                self.slices_of.remove(former);
            }
        }
        self.slices.extend(slice.map(|slice| (key.clone(), slice)));
        let services: BTreeSet<ObjectKey> = old.into_iter().chain(new).collect();
        services.iter().for_each(|service| self.gather(service));
    }

    pub fn set_unreachable(&mut self, nodes: &unreachable::Nodes) {
        let before = std::mem::replace(&mut self.unreachable, Host::all(nodes));
        let changed = &before ^ &self.unreachable;
        let affected = self.slices.values().filter(|slice| slice.endpoints.iter().any(|(host, _)| changed.contains(host)));
        let services: BTreeSet<ObjectKey> = affected.map(|slice| slice.service.clone()).collect();
        services.iter().for_each(|service| self.gather(service));
    }

    /// Puts the endpoints of a Service's slices together.
    fn gather(&mut self, service: &ObjectKey) {
        let mut found: BTreeMap<PortKey, Vec<Endpoint>> = BTreeMap::new();
        let slices = self.slices_of.get(service).into_iter().flatten().filter_map(|key| self.slices.get(key));
        let mut down = HashSet::new();
        for slice in slices {
            down.extend(slice.endpoints.iter().filter(|(host, _)| self.unreachable.contains(host)).map(|(_, endpoint)| endpoint.ip));
            for (port, protocol, number) in &slice.ports {
                let (namespace, name) = (service.namespace.clone(), service.name.clone());
                let key = PortKey { namespace, name, port: port.clone(), protocol: *protocol };
                found
                    .entry(key)
                    .or_default()
                    .extend(slice.endpoints.iter().map(|(_, endpoint)| Endpoint { port: *number, ..endpoint.clone() }));
            }
        }
        found.values_mut().for_each(merge);
        found.values_mut().for_each(|list| unreachable::withdraw(list, &down));
        let endpoints = &mut self.snapshot.endpoints;
        for gone in keys_of(endpoints, service).into_iter().filter(|key| !found.contains_key(key)) {
            endpoints.remove(&gone);
            self.changed.insert(gone);
        }
        for (key, mut list) in found {
            if endpoints.get(&key) != Some(&list) {
                list.shrink_to_fit();
                self.changed.insert(key.clone());
                endpoints.insert(key, list);
            }
        }
    }
}

/// While slices are rearranged an endpoint may be in two of them: the better state counts.
fn merge(list: &mut Vec<Endpoint>) {
    list.sort_by(|a, b| (a.ip, a.port, b.ready, b.serving).cmp(&(b.ip, b.port, a.ready, a.serving)));
    list.dedup_by(|b, a| (a.ip, a.port) == (b.ip, b.port));
}

fn has_label(labels: Option<&BTreeMap<String, String>>, name: &str) -> bool {
    labels.is_some_and(|labels| labels.contains_key(name))
}

fn parse_all<T: std::str::FromStr>(texts: Option<&Vec<String>>) -> Vec<T> {
    texts.into_iter().flatten().filter_map(|text| text.trim().parse().ok()).collect()
}

fn port_number(port: i32) -> u16 {
    u16::try_from(port).unwrap_or(0)
}

/// The ports of a service that this proxy serves.
pub fn service_ports(service: &Service) -> Vec<ServicePort> {
    let Some(spec) = &service.spec else { return Vec::new() };
    let kind = spec.type_.as_deref().unwrap_or("ClusterIP");
    let cluster_ip = spec.cluster_ip.as_deref().unwrap_or_default();
    let skip = kind == "ExternalName" || matches!(cluster_ip, "" | "None") || has_label(service.metadata.labels.as_ref(), PROXY_NAME_LABEL);
    if skip {
        return Vec::new();
    }
    let cluster_ips = match &spec.cluster_ips {
        Some(ips) if !ips.is_empty() => parse_all(Some(ips)),
        _ => cluster_ip.parse().into_iter().collect(),
    };
    let ingress = service.status.as_ref().and_then(|s| s.load_balancer.as_ref()).and_then(|lb| lb.ingress.as_ref());
    // A load balancer of mode Proxy wants traffic to come through it. Source: KEP-1860.
    let vips = ingress.into_iter().flatten().filter(|i| i.ip_mode.as_deref() != Some("Proxy"));
    let client_ip = spec.session_affinity_config.as_ref().and_then(|c| c.client_ip.as_ref()).and_then(|c| c.timeout_seconds);
    let sticky = spec.session_affinity.as_deref() == Some("ClientIP");
    let external_local = spec.external_traffic_policy.as_deref() == Some("Local");
    let base = ServicePort {
        key: PortKey {
            namespace: service.metadata.namespace.clone().unwrap_or_default(),
            name: service.metadata.name.clone().unwrap_or_default(),
            port: String::new(),
            protocol: Protocol::Tcp,
        },
        cluster_ips,
        port: 0,
        node_port: 0,
        external_ips: parse_all(spec.external_ips.as_ref()),
        load_balancer_ips: if kind == "LoadBalancer" { vips.filter_map(|i| i.ip.as_ref()?.parse().ok()).collect() } else { Vec::new() },
        source_ranges: parse_all(spec.load_balancer_source_ranges.as_ref()),
        affinity_secs: sticky.then(|| client_ip.and_then(|s| u32::try_from(s).ok()).unwrap_or(10800)),
        internal_local: spec.internal_traffic_policy.as_deref() == Some("Local"),
        external_local,
        created: service.metadata.creation_timestamp.as_ref().map_or(0, |time| time.0.as_second()),
        health_port: if external_local { port_number(spec.health_check_node_port.unwrap_or(0)) } else { 0 },
    };
    let ports = spec.ports.iter().flatten().filter_map(|port| {
        let protocol = Protocol::parse(port.protocol.as_deref())?;
        let key = PortKey { port: port.name.clone().unwrap_or_default(), protocol, ..base.key.clone() };
        Some(ServicePort { key, port: port_number(port.port), node_port: port_number(port.node_port.unwrap_or(0)), ..base.clone() })
    });
    ports.filter(|p| p.port != 0).collect()
}

/// `None` for a slice that no rule is made of.
pub fn read_slice(slice: &EndpointSlice, node: &str) -> Option<Slice> {
    let name = slice.metadata.labels.as_ref()?.get(SERVICE_NAME_LABEL).filter(|_| slice.address_type != "FQDN")?;
    let port = |port: &EndpointPort| {
        Some((port.name.clone().unwrap_or_default(), Protocol::parse(port.protocol.as_deref())?, port_number(port.port?)))
    };
    let located = |one: &SliceEndpoint| endpoint(one, node).map(|read| (Host::of(one.node_name.as_deref().ok_or(read.ip)), read));
    Some(Slice {
        service: ObjectKey::new(slice.metadata.namespace.as_deref().unwrap_or_default(), name.as_str()),
        ports: slice.ports.iter().flatten().filter_map(port).collect(),
        endpoints: slice.endpoints.iter().flatten().filter_map(located).collect(),
    })
}

fn endpoint(endpoint: &SliceEndpoint, node: &str) -> Option<Endpoint> {
    let conditions = endpoint.conditions.as_ref();
    let hints = endpoint.hints.as_ref().map(|hints| Hints {
        zones: hints.for_zones.iter().flatten().map(|zone| zone.name.clone()).collect(),
        nodes: hints.for_nodes.iter().flatten().map(|node| node.name.clone()).collect(),
    });
    Some(Endpoint {
        // Endpoints have one address each: all others are ignored, as upstream does.
        ip: endpoint.addresses.first()?.parse().ok()?,
        port: 0,
        ready: conditions.and_then(|c| c.ready).unwrap_or(true),
        serving: conditions.and_then(|c| c.serving).unwrap_or(true),
        terminating: conditions.and_then(|c| c.terminating).unwrap_or(false),
        local: endpoint.node_name.as_deref() == Some(node),
        is_placed: endpoint.node_name.is_some(),
        hints: hints.filter(|hints| *hints != Hints::default()).map(Box::new),
    })
}

/// The networks of all ServiceCIDRs, each address in one of them only.
pub fn service_networks(ranges: &[Arc<ServiceCIDR>]) -> Vec<IpNet> {
    let cidrs = ranges.iter().filter_map(|range| range.spec.as_ref()?.cidrs.as_ref());
    IpNet::aggregate(&cidrs.flat_map(|cidrs| parse_all(Some(cidrs))).collect())
}

/// What the rules read of a Node.
pub fn node_view(node: &Node) -> NodeView {
    let labels = node.metadata.labels.as_ref();
    let addresses = node.status.as_ref().and_then(|s| s.addresses.as_deref()).unwrap_or_default();
    let first = |v4: bool| {
        let of = |kind: &str| {
            let mut ips = addresses.iter().filter(|a| a.type_ == kind).filter_map(|a| a.address.parse::<IpAddr>().ok());
            ips.find(|ip| ip.is_ipv4() == v4)
        };
        of("InternalIP").or_else(|| of("ExternalIP"))
    };
    let spec = node.spec.as_ref();
    let leaving = spec.and_then(|s| s.taints.as_ref()).into_iter().flatten().any(|t| t.key == "ToBeDeletedByClusterAutoscaler");
    NodeView {
        name: node.metadata.name.clone().unwrap_or_default(),
        zone: labels.and_then(|l| l.get(ZONE_LABEL)).cloned().unwrap_or_default(),
        ips: [first(true), first(false)].into_iter().flatten().collect(),
        pod_cidrs: parse_all(spec.and_then(|s| s.pod_cidrs.as_ref())),
        eligible: !leaving && node.metadata.deletion_timestamp.is_none(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_endpoint_serves_unless_it_says_no() {
        let ending = serde_json::json!({"addresses": ["10.0.0.1"], "conditions": {"ready": false, "terminating": true}});
        assert!(endpoint(&serde_json::from_value(ending).unwrap(), "n").unwrap().serving);
    }

    #[test]
    fn what_a_later_list_does_not_name_is_gone() {
        let mut tracker = Tracker::default();
        let keys = ["a", "b"].map(|name| ObjectKey::new("default", name));
        let port = |service: &ObjectKey| ServicePort {
            key: PortKey { namespace: "default".into(), name: service.name.clone(), port: String::new(), protocol: Protocol::Tcp },
            cluster_ips: Vec::new(),
            port: 80,
            node_port: 0,
            external_ips: Vec::new(),
            load_balancer_ips: Vec::new(),
            source_ranges: Vec::new(),
            affinity_secs: None,
            internal_local: false,
            external_local: false,
            health_port: 0,
            created: 0,
        };
        let slice = |service: &ObjectKey| {
            Some(Slice { service: service.clone(), ports: vec![(String::new(), Protocol::Tcp, 8080)], endpoints: Vec::new() })
        };
        for named in [&keys[..], &keys[..1]] {
            tracker.doubt(Followed::Services);
            tracker.doubt(Followed::Slices);
            named.iter().for_each(|key| tracker.set_service(key, vec![port(key)]));
            named.iter().for_each(|key| tracker.set_slice(key, slice(key)));
            assert_eq!(tracker.snapshot.services.len(), 2);
            tracker.settle(Followed::Services);
            tracker.settle(Followed::Slices);
            assert_eq!((tracker.snapshot.services.len(), tracker.snapshot.endpoints.len()), (named.len(), named.len()));
        }
    }
}

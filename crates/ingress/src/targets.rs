//! The pods behind a Service's port: the ready ones in turn, or, where none is ready, those that still answer while they end. Pure.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use api::core::v1::{Service, ServicePort};
use api::discovery::v1::{Endpoint, EndpointSlice};

use crate::pool::Backends;
use crate::routes::Port;
use crate::upstream::Protocol;

#[derive(Default)]
pub struct Targets {
    pub addresses: Vec<SocketAddr>,
    next: AtomicUsize,
    /// What the Service's port says of itself (`appProtocol`).
    pub protocol: Protocol,
    /// Where pods have to prove who they are: the way to them, `None` if nobody knows who they should be.
    pub secured: Option<Option<Backends>>,
}

fn is_udp(port: &ServicePort) -> bool {
    port.protocol.as_deref() == Some("UDP")
}

pub fn port_of<'s>(service: &'s Service, wanted: &Port) -> Option<&'s ServicePort> {
    let ports = service.spec.as_ref()?.ports.as_ref()?;
    ports.iter().find(|port| match wanted {
        Port::Number(number) => port.port == *number && !is_udp(port),
        Port::Datagrams(number) => port.port == *number && is_udp(port),
        Port::First => true,
        Port::Name(name) => port.name.as_deref() == Some(name),
    })
}

impl Targets {
    /// Pods on `unreachable` nodes are used only if there are no others, since the verdict may be wrong.
    pub fn new(service: &Service, wanted: &Port, slices: &[Arc<EndpointSlice>], unreachable: &BTreeSet<String>) -> Option<Self> {
        let port = port_of(service, wanted)?;
        let protocol = match port.app_protocol.as_deref() {
            Some("kubernetes.io/h2c" | "grpc") => Protocol::Http2,
            Some("https" | "HTTPS") => Protocol::Https,
            _ => Protocol::Http,
        };
        let choose = |is_wanted: fn(&Endpoint) -> bool| {
            let is_usable =
                |endpoint: &Endpoint| is_wanted(endpoint) && !endpoint.node_name.as_ref().is_some_and(|node| unreachable.contains(node));
            let mut found: Vec<SocketAddr> = slices.iter().flat_map(|slice| of_slice(slice, port, is_usable)).collect();
            if found.is_empty() {
                found.extend(slices.iter().flat_map(|slice| of_slice(slice, port, is_wanted)));
            }
            found.sort_unstable();
            found.dedup();
            found
        };
        let ready = choose(|endpoint| endpoint.conditions.as_ref().and_then(|conditions| conditions.ready) != Some(false));
        let addresses = if ready.is_empty() {
            choose(|endpoint| endpoint.conditions.as_ref().and_then(|conditions| conditions.serving) == Some(true))
        } else {
            ready
        };
        Some(Self { addresses, next: AtomicUsize::new(0), protocol, secured: None })
    }

    pub fn outside(addresses: Vec<SocketAddr>) -> Self {
        Self { addresses, next: AtomicUsize::new(rand::random::<u16>().into()), ..Self::default() }
    }

    /// A copy that starts with the pod whose turn it is.
    pub fn for_one_request(&self) -> Self {
        let next = AtomicUsize::new(self.next.fetch_add(1, Ordering::Relaxed));
        Self { addresses: self.addresses.clone(), next, protocol: self.protocol, secured: self.secured.clone() }
    }

    /// `usual`: where pods have to prove nothing.
    pub fn ways<'a>(&'a self, usual: &'a Backends) -> Option<&'a Backends> {
        self.secured.as_ref().map_or(Some(usual), Option::as_ref)
    }

    pub fn has(&self, pod: SocketAddr) -> bool {
        self.addresses.binary_search(&pod).is_ok()
    }

    /// All of them, each time another one first.
    pub fn in_turn(&self) -> impl Iterator<Item = SocketAddr> {
        let first = self.next.fetch_add(1, Ordering::Relaxed);
        let count = self.addresses.len();
        (0..count).map(move |at| self.addresses[(first.wrapping_add(at)) % count])
    }
}

fn of_slice(slice: &EndpointSlice, port: &ServicePort, is_wanted: impl Fn(&Endpoint) -> bool) -> Vec<SocketAddr> {
    let name = port.name.as_deref().unwrap_or_default();
    let numbers = slice.ports.iter().flatten().filter(|port| port.name.as_deref().unwrap_or_default() == name);
    let numbers: Vec<u16> = numbers.filter_map(|port| port.port.and_then(|number| u16::try_from(number).ok())).collect();
    let endpoints = slice.endpoints.iter().flatten().filter(|endpoint| is_wanted(endpoint));
    let addresses = endpoints.filter_map(|endpoint| endpoint.addresses.first()?.parse().ok());
    addresses.flat_map(|ip| numbers.iter().map(move |number| SocketAddr::new(ip, *number))).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn ready_ones_in_turn() {
        let service: Service = serde_json::from_value(json!({"metadata": {}, "spec": {"ports": [
            {"name": "web", "port": 80}, {"name": "rpc", "port": 90, "appProtocol": "kubernetes.io/h2c"}]}}))
        .unwrap();
        let slice = |endpoints: serde_json::Value| {
            let ports = json!([{"name": "web", "port": 8080}, {"name": "rpc", "port": 9090}]);
            let slice = json!({"metadata": {}, "addressType": "IPv4", "endpoints": endpoints, "ports": ports});
            vec![Arc::new(serde_json::from_value::<EndpointSlice>(slice).unwrap())]
        };
        let some = slice(json!([{"addresses": ["10.0.0.1"]}, {"addresses": ["10.0.0.2"], "conditions": {"ready": true}},
            {"addresses": ["10.0.0.3"], "conditions": {"ready": false, "serving": true}}]));
        let web = Targets::new(&service, &Port::Number(80), &some, &BTreeSet::new()).unwrap();
        let first: Vec<String> = (0..3).map(|_| web.in_turn().next().unwrap().to_string()).collect();
        assert_eq!(first, ["10.0.0.1:8080", "10.0.0.2:8080", "10.0.0.1:8080"]);
        let ending = slice(json!([{"addresses": ["10.0.0.3"], "conditions": {"ready": false, "serving": true}}]));
        let rpc = Targets::new(&service, &Port::Name("rpc".into()), &ending, &BTreeSet::new()).unwrap();
        assert_eq!((rpc.in_turn().count(), rpc.protocol), (1, Protocol::Http2));
        assert!(Targets::new(&service, &Port::Number(81), &some, &BTreeSet::new()).is_none());
    }

    #[test]
    fn pods_on_unreachable_nodes_are_the_last_resort() {
        let service = serde_json::from_value(json!({"spec": {"ports": [{"port": 80}]}})).unwrap();
        let endpoints = [1, 2].map(|n| json!({"addresses": [format!("10.0.0.{n}")], "nodeName": n.to_string()}));
        let slices = [serde_json::from_value(json!({"addressType": "IPv4", "ports": [{"port": 80}], "endpoints": endpoints})).unwrap()];
        let without =
            |nodes: &str| Targets::new(&service, &Port::First, &slices, &nodes.split(' ').map(str::to_owned).collect()).unwrap().addresses;
        assert_eq!((without("1"), without("1 2").len()), (vec![([10, 0, 0, 2], 80).into()], 2));
    }
}

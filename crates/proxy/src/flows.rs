//! Tracked connections that lead nowhere: UDP has no end that would remove them, so clients that keep sending would never reach
//! another endpoint. All of them are compared with what the services say, not only those that a change seems to touch: a change
//! that was missed is made up for by the next. Pure. Source: pkg/proxy/conntrack/cleanup.go.

use std::collections::{BTreeSet, HashMap};
use std::net::{IpAddr, SocketAddr};

use host::Flow;
use host::flows::UDP;

use crate::model::{Protocol, Snapshot};

/// Where services are reached, each with the endpoints that serve it, as the protocol's number, address and port.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Frontends {
    addresses: HashMap<(u8, SocketAddr), BTreeSet<SocketAddr>>,
    node_ports: HashMap<(u8, u16), BTreeSet<SocketAddr>>,
}

impl Frontends {
    /// Those of the services that `protocols` names. Traffic policies and hints do not count: they say where new connections go,
    /// and leave those alone that work.
    pub fn new(snapshot: &Snapshot, protocols: &[Protocol]) -> Self {
        let mut frontends = Self::default();
        for service in snapshot.services.values().filter(|service| protocols.contains(&service.key.protocol)) {
            let protocol = service.key.protocol.number();
            let serving = snapshot.endpoints_of(&service.key).iter().filter(|endpoint| endpoint.serving);
            let endpoints: BTreeSet<SocketAddr> = serving.map(|endpoint| SocketAddr::new(endpoint.ip, endpoint.port)).collect();
            for ip in service.cluster_ips.iter().chain(&service.external_ips).chain(&service.load_balancer_ips) {
                frontends.addresses.insert((protocol, SocketAddr::new(*ip, service.port)), endpoints.clone());
            }
            if service.node_port != 0 {
                frontends.node_ports.insert((protocol, service.node_port), endpoints);
            }
        }
        frontends
    }

    /// Adds what `old` has and these have not: services that are gone, and so have no endpoints.
    pub fn with_gone(mut self, old: &Self) -> Self {
        for key in old.addresses.keys() {
            self.addresses.entry(*key).or_default();
        }
        for key in old.node_ports.keys() {
            self.node_ports.entry(*key).or_default();
        }
        self
    }

    /// True if the connection is one to a service and does not lead to an endpoint of it. `node`: the node's addresses.
    pub fn is_stale(&self, flow: &Flow, node: &[IpAddr]) -> bool {
        let by_port = || self.node_ports.get(&(flow.protocol, flow.to.port())).filter(|_| node.contains(&flow.to.ip()));
        let Some(endpoints) = self.addresses.get(&(flow.protocol, flow.to)).or_else(by_port) else { return false };
        match flow.protocol {
            UDP => !endpoints.contains(&flow.reply_from),
            // A connection that works ends by itself. An attempt that began before the rules were there, or whose endpoint is gone,
            // is retransmitted for minutes on the same path.
            _ => !flow.replied && !endpoints.contains(&flow.reply_from),
        }
    }
}

#[cfg(test)]
mod tests {
    use host::flows::TCP;

    use super::*;
    use crate::model::{Endpoint, NodeView, PortKey, ServicePort};

    fn at(text: &str) -> SocketAddr {
        text.parse().unwrap()
    }

    fn snapshot(protocol: Protocol, endpoints: &[(&str, bool)]) -> Snapshot {
        let key = PortKey { namespace: "ns".into(), name: "dns".into(), port: String::new(), protocol };
        let service = ServicePort {
            key,
            cluster_ips: vec!["10.96.0.10".parse().unwrap()],
            port: 53,
            node_port: 30053,
            external_ips: vec![],
            load_balancer_ips: vec![],
            source_ranges: vec![],
            affinity_secs: None,
            internal_local: true,
            external_local: true,
            health_port: 0,
            created: 0,
        };
        let endpoint = |(address, serving): &(&str, bool)| Endpoint {
            ip: at(address).ip(),
            port: at(address).port(),
            ready: false,
            serving: *serving,
            terminating: false,
            local: false,
            is_placed: true,
            hints: None,
        };
        Snapshot::of([(service, endpoints.iter().map(endpoint).collect())], NodeView::default())
    }

    fn flow(protocol: u8, to: &str, reply_from: &str, replied: bool) -> Flow {
        let client = at("10.244.0.9:5000");
        Flow::example(protocol, (client, at(to)), (at(reply_from), client), replied)
    }

    const NODE: &str = "192.0.2.1";

    #[test]
    fn udp_leads_to_a_serving_endpoint_by_address_and_port() {
        let frontends = Frontends::new(&snapshot(Protocol::Udp, &[("10.244.0.2:53", true), ("10.244.0.3:53", false)]), &[Protocol::Udp]);
        let check = |to: &str, reply_from: &str, stale: bool| {
            assert_eq!(frontends.is_stale(&flow(UDP, to, reply_from, true), &[NODE.parse().unwrap()]), stale, "{to} {reply_from}");
        };
        check("10.96.0.10:53", "10.244.0.2:53", false);
        check("10.96.0.10:53", "10.244.0.2:5353", true);
        check("10.96.0.10:53", "10.244.0.3:53", true);
        check("10.96.0.10:53", "10.96.0.10:53", true);
        check("192.0.2.1:30053", "10.244.0.2:53", false);
        check("192.0.2.1:30053", "10.244.0.2:1", true);
        // Not a service's, though the port is the same.
        check("203.0.113.1:30053", "203.0.113.1:30053", false);
        check("10.96.0.10:54", "10.96.0.10:54", false);
    }

    #[test]
    fn without_endpoints_nothing_stays() {
        let none = Frontends::new(&snapshot(Protocol::Udp, &[]), &[Protocol::Udp]);
        let gone = Frontends::default().with_gone(&none);
        for frontends in [none, gone] {
            assert!(frontends.is_stale(&flow(UDP, "10.96.0.10:53", "10.244.0.2:53", true), &[]));
        }
    }

    #[test]
    fn of_tcp_only_attempts_that_lead_to_no_endpoint() {
        let frontends = Frontends::new(&snapshot(Protocol::Tcp, &[("10.244.0.2:53", true)]), &[Protocol::Tcp]);
        let check = |reply_from: &str, replied: bool, stale: bool| {
            assert_eq!(frontends.is_stale(&flow(TCP, "10.96.0.10:53", reply_from, replied), &[]), stale, "{reply_from} {replied}");
        };
        check("10.96.0.10:53", false, true);
        check("10.96.0.10:53", true, false);
        check("10.244.0.9:53", false, true);
        check("10.244.0.9:53", true, false);
        check("10.244.0.2:53", false, false);
    }
}

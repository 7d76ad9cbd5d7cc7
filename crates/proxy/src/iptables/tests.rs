//! Rules of small services in upstream's words (pkg/proxy/iptables/proxier_test.go has the same names for the same services).

use super::*;
use crate::model::{NodeView, PortKey, Protocol};

fn ip(text: &str) -> IpAddr {
    text.parse().unwrap()
}

fn service() -> ServicePort {
    ServicePort {
        key: PortKey { namespace: "ns1".into(), name: "svc1".into(), port: "p80".into(), protocol: Protocol::Tcp },
        cluster_ips: vec![ip("172.30.0.41")],
        port: 80,
        node_port: 0,
        external_ips: vec![],
        load_balancer_ips: vec![],
        source_ranges: vec![],
        affinity_secs: None,
        internal_local: false,
        external_local: false,
        health_port: 0,
        created: 0,
    }
}

fn endpoint(text: &str, local: bool) -> Endpoint {
    let address: SocketAddr = text.parse().unwrap();
    let (ready, serving, terminating) = (true, true, false);
    Endpoint { ip: address.ip(), port: address.port(), ready, serving, terminating, local, is_placed: true, hints: None }
}

fn tables(service: ServicePort, endpoints: Vec<Endpoint>) -> Tables {
    let node = NodeView { name: "n1".into(), ips: vec![ip("192.0.2.1")], eligible: true, ..NodeView::default() };
    let snapshot = Snapshot::of([(service, endpoints)], node);
    let settings = Settings {
        local_traffic: LocalTraffic::Cidrs(vec!["10.0.0.0/8".parse().unwrap()]),
        node_ports: NodePorts::Cidrs(vec!["0.0.0.0/0".parse().unwrap()]),
        ..Settings::default()
    };
    compile(&snapshot, &settings, Family::Ip)
}

/// What a service adds, without comments.
fn rules(service: ServicePort, endpoints: Vec<Endpoint>) -> Vec<String> {
    let common = tables(ServicePort { cluster_ips: vec![], ..service.clone() }, vec![]);
    let mut lines = Vec::new();
    for (name, table) in tables(service, endpoints) {
        for (chain, rules) in table.chains {
            let known = common[name].chains.get(&chain).cloned().unwrap_or_default();
            for rule in rules.iter().filter(|rule| !known.contains(rule)) {
                let mut parts: Vec<&str> = rule.split('"').collect();
                if parts.len() == 3 {
                    parts.remove(1);
                }
                let plain = parts.concat().replace("-m comment --comment ", "");
                lines.push(format!("{chain} {}", plain.trim()));
            }
        }
    }
    lines
}

#[test]
fn names_are_upstreams() {
    let named = |namespace: &str, name: &str, port: &str, protocol| {
        let key = PortKey { namespace: namespace.into(), name: name.into(), port: port.into(), protocol };
        chain("SVC", &ServicePort { key, ..service() })
    };
    assert_eq!(named("default", "kubernetes", "https", Protocol::Tcp), "KUBE-SVC-NPX46M4PTMTKRN6Y");
    assert_eq!(named("kube-system", "kube-dns", "dns", Protocol::Udp), "KUBE-SVC-TCOU7JCQXEZGVUNU");
    assert_eq!(named("kube-system", "kube-dns", "dns-tcp", Protocol::Tcp), "KUBE-SVC-ERIFXISQEP7F7OF4");
    assert_eq!(endpoint_chain(&service(), &endpoint("10.180.0.1:80", true)), "KUBE-SEP-SXIVWICOYRO3J4NJ");
}

#[test]
fn node_port_with_two_endpoints() {
    let endpoints = vec![endpoint("10.180.0.1:80", true), endpoint("10.180.0.2:80", false)];
    assert_eq!(
        rules(ServicePort { node_port: 3001, ..service() }, endpoints),
        [
            "KUBE-EXT-XPGD46QRK7WJZT7O -j KUBE-MARK-MASQ",
            "KUBE-EXT-XPGD46QRK7WJZT7O -j KUBE-SVC-XPGD46QRK7WJZT7O",
            "KUBE-NODEPORTS -m tcp -p tcp --dport 3001 -j KUBE-EXT-XPGD46QRK7WJZT7O",
            "KUBE-SEP-LXVODXWDISEETFEF -s 10.180.0.2 -j KUBE-MARK-MASQ",
            "KUBE-SEP-LXVODXWDISEETFEF -m tcp -p tcp -j DNAT --to-destination 10.180.0.2:80",
            "KUBE-SEP-SXIVWICOYRO3J4NJ -s 10.180.0.1 -j KUBE-MARK-MASQ",
            "KUBE-SEP-SXIVWICOYRO3J4NJ -m tcp -p tcp -j DNAT --to-destination 10.180.0.1:80",
            "KUBE-SERVICES -m tcp -p tcp -d 172.30.0.41 --dport 80 -j KUBE-SVC-XPGD46QRK7WJZT7O",
            "KUBE-SVC-XPGD46QRK7WJZT7O -m tcp -p tcp -d 172.30.0.41 --dport 80 ! -s 10.0.0.0/8 -j KUBE-MARK-MASQ",
            "KUBE-SVC-XPGD46QRK7WJZT7O -m statistic --mode random --probability 0.5000000000 -j KUBE-SEP-SXIVWICOYRO3J4NJ",
            "KUBE-SVC-XPGD46QRK7WJZT7O -j KUBE-SEP-LXVODXWDISEETFEF",
        ]
    );
}

#[test]
fn what_cannot_be_reached_is_refused() {
    let outside = ServicePort { external_ips: vec![ip("192.168.99.22")], node_port: 3001, ..service() };
    assert_eq!(
        rules(outside.clone(), vec![]),
        [
            "KUBE-EXTERNAL-SERVICES -m tcp -p tcp -d 192.168.99.22 --dport 80 -j REJECT --reject-with tcp-reset",
            "KUBE-EXTERNAL-SERVICES -m addrtype --dst-type LOCAL -m tcp -p tcp --dport 3001 -j REJECT --reject-with tcp-reset",
            "KUBE-SERVICES -m tcp -p tcp -d 172.30.0.41 --dport 80 -j REJECT --reject-with tcp-reset",
        ]
    );
    let away = rules(ServicePort { external_local: true, health_port: 30000, ..outside }, vec![endpoint("10.180.0.1:80", false)]);
    for expected in [
        "KUBE-EXTERNAL-SERVICES -m tcp -p tcp -d 192.168.99.22 --dport 80 -j DROP",
        "KUBE-NODEPORTS -m tcp -p tcp --dport 30000 -j ACCEPT",
        "KUBE-EXT-XPGD46QRK7WJZT7O -s 10.0.0.0/8 -j KUBE-SVC-XPGD46QRK7WJZT7O",
        "KUBE-EXT-XPGD46QRK7WJZT7O -m addrtype --src-type LOCAL -j KUBE-SVC-XPGD46QRK7WJZT7O",
    ] {
        assert!(away.iter().any(|line| line == expected), "{expected}: {away:#?}");
    }
}

#[test]
fn a_load_balancer_for_some() {
    let ranges = vec!["203.0.113.0/25".parse().unwrap()];
    let balanced = ServicePort { load_balancer_ips: vec![ip("5.6.7.8")], source_ranges: ranges, affinity_secs: Some(60), ..service() };
    let lines = rules(balanced, vec![endpoint("10.180.0.1:80", true)]);
    for expected in [
        "KUBE-PROXY-FIREWALL -m tcp -p tcp -d 5.6.7.8 --dport 80 -j DROP",
        "KUBE-SERVICES -m tcp -p tcp -d 5.6.7.8 --dport 80 -j KUBE-FW-XPGD46QRK7WJZT7O",
        "KUBE-FW-XPGD46QRK7WJZT7O -s 203.0.113.0/25 -j KUBE-EXT-XPGD46QRK7WJZT7O",
        "KUBE-SVC-XPGD46QRK7WJZT7O -m recent --name KUBE-SEP-SXIVWICOYRO3J4NJ --rcheck --seconds 60 --reap -j KUBE-SEP-SXIVWICOYRO3J4NJ",
        "KUBE-SEP-SXIVWICOYRO3J4NJ -m recent --name KUBE-SEP-SXIVWICOYRO3J4NJ --set -m tcp -p tcp -j DNAT --to-destination 10.180.0.1:80",
    ] {
        assert!(lines.iter().any(|line| line == expected), "{expected}: {lines:#?}");
    }
}

#[test]
fn every_jump_has_a_target() {
    let endpoints = [vec![], vec![endpoint("10.0.0.1:80", true)], vec![endpoint("10.0.0.2:80", false)]];
    let kinds = [(false, false), (true, false), (false, true), (true, true)];
    for ((internal_local, external_local), endpoints) in kinds.into_iter().flat_map(|kind| endpoints.iter().map(move |some| (kind, some))) {
        let balancers = vec![ip("5.6.7.8")];
        let service = ServicePort { internal_local, external_local, node_port: 3001, load_balancer_ips: balancers, ..service() };
        for table in tables(service, endpoints.clone()).values() {
            let jumps = table.jumps.iter().map(|(_, rule)| rule).chain(table.chains.values().flatten());
            for target in jumps.filter_map(|rule| rule.rsplit_once("-j KUBE-")) {
                let name = format!("KUBE-{}", target.1.split(' ').next().unwrap());
                assert!(table.chains.contains_key(&name), "{name}: {table:#?}");
            }
        }
    }
}

#[test]
fn localhost_node_ports_do_not_expose_loopback() {
    let node_ports = NodePorts::Cidrs(vec!["0.0.0.0/0".parse().unwrap()]);
    let settings = Settings { node_ports, localhost_node_ports: true, ..Settings::default() };
    let filter = compile(&Snapshot::of([(service(), vec![])], NodeView::default()), &settings, Family::Ip).remove("filter").unwrap();
    let rule = &filter.chains["KUBE-FIREWALL"][0];
    assert!(rule.contains("-d 127.0.0.0/8 ! -s 127.0.0.0/8") && rule.ends_with("-j DROP"), "{rule}");
    assert!(filter.jumps.contains(&("INPUT", "-j KUBE-FIREWALL".to_owned())));
}

//! Listeners, attachments and rules as tables of conditions.

use serde_json::{Value, json};

use super::*;
use crate::routes::{Question, Routes};

const REACHED_AT: [IpAddr; 2] = [IpAddr::V4(std::net::Ipv4Addr::LOCALHOST), IpAddr::V6(std::net::Ipv6Addr::LOCALHOST)];

struct Cluster;

impl Lookup for Cluster {
    fn service(&self, _: &str, name: &str) -> Option<Arc<Service>> {
        let service =
            json!({"metadata": {"name": name}, "spec": {"ports": [{"port": 80}, {"name": "dns", "port": 53, "protocol": "UDP"}]}});
        (name != "missing").then(|| Arc::new(serde_json::from_value(service).unwrap()))
    }

    fn certificate(&self, _: &str, name: &str) -> Result<Arc<CertifiedKey>, String> {
        if name != "good" {
            return Err("there is none".into());
        }
        let leaf = pki::Leaf::server("x", vec!["x".into()], Vec::new());
        let (certificate, key) = pki::authority::self_signed(&leaf, 1, base::clock::now()).unwrap();
        Ok(Arc::new(pki::tls::certified_key(&certificate, &key.to_pem()).unwrap()))
    }

    fn authorities(&self, _: &str, name: &str) -> Result<String, String> {
        if name == "missing" { Err("there is none".into()) } else { Ok("-----BEGIN".into()) }
    }

    fn namespace_labels(&self, name: &str) -> BTreeMap<String, String> {
        BTreeMap::from([("team".to_owned(), name.to_owned())])
    }
}

fn object<S: serde::de::DeserializeOwned>(namespace: &str, name: &str, spec: Value) -> Object<S> {
    let meta = json!({"namespace": namespace, "name": name, "generation": 3});
    Object { meta: serde_json::from_value(meta).unwrap(), spec: serde_json::from_value(spec).unwrap(), status: Value::Null }
}

fn world(listeners: Value, routes: Vec<(&'static str, Object<RouteSpec>)>) -> World<'static> {
    let gateways = vec![object("infra", "way", json!({"gatewayClassName": "oxikube", "listeners": listeners}))];
    let grant = json!({"from": [{"group": GROUP, "kind": "HTTPRoute", "namespace": "shop"}], "to": [{"group": "", "kind": "Service", "name": "open"}]});
    World {
        classes: Vec::new(),
        ports: ports(&gateways),
        gateways,
        routes,
        grants: vec![object("other", "grant", grant)],
        tls_policies: Vec::new(),
        refused: HashMap::from([(Traffic::Http.at(22), "port 22 cannot be opened".to_owned())]),
        reached_at: &REACHED_AT,
        virtual_ips: None,
        owners: Arc::default(),
        now: Timestamp::UNIX_EPOCH,
        lookup: &Cluster,
    }
}

/// `Type=reason` of those that are not as they should be.
fn wrong(conditions: &Value) -> String {
    let is_wrong = |condition: &&Value| {
        (condition["status"] == "True") == ["Conflicted", "PartiallyInvalid"].contains(&condition["type"].as_str().unwrap())
    };
    let text = |condition: &Value| format!("{}={}", condition["type"].as_str().unwrap(), condition["reason"].as_str().unwrap());
    conditions.as_array().unwrap().iter().filter(is_wrong).map(text).collect::<Vec<_>>().join(" ")
}

#[test]
fn listeners() {
    let tls = json!({"certificateRefs": [{"name": "pair"}]});
    for (listener, expected) in [
        (json!({"port": 80, "protocol": "HTTP"}), ""),
        (json!({"port": 53, "protocol": "SCTP"}), "Accepted=UnsupportedProtocol Programmed=Invalid"),
        (json!({"port": 8080, "protocol": "UDP"}), ""),
        (json!({"port": 8080, "protocol": "TCP"}), "Accepted=ProtocolConflict Conflicted=ProtocolConflict Programmed=Invalid"),
        (json!({"port": 22, "protocol": "HTTP"}), "Accepted=PortUnavailable Programmed=Invalid"),
        (json!({"port": 443, "protocol": "HTTPS", "tls": tls}), "ResolvedRefs=InvalidCertificateRef Programmed=Invalid"),
        (json!({"port": 443, "protocol": "TLS", "tls": tls}), "ResolvedRefs=InvalidCertificateRef Programmed=Invalid"),
        (json!({"port": 443, "protocol": "TLS", "tls": {"mode": "Passthrough"}}), ""),
        (
            json!({"port": 443, "protocol": "TLS", "tls": {"mode": "Passthrough"}, "allowedRoutes": {"kinds": [{"kind": "HTTPRoute"}]}}),
            "ResolvedRefs=InvalidRouteKinds Programmed=Invalid",
        ),
        (
            json!({"port": 8080, "protocol": "HTTPS", "tls": tls}),
            "Accepted=ProtocolConflict Conflicted=ProtocolConflict ResolvedRefs=InvalidCertificateRef Programmed=Invalid",
        ),
        (
            json!({"port": 8080, "protocol": "HTTP", "hostname": "A.com"}),
            "Accepted=HostnameConflict Conflicted=HostnameConflict Programmed=Invalid",
        ),
        (
            json!({"port": 80, "protocol": "HTTP", "allowedRoutes": {"kinds": [{"kind": "TCPRoute"}]}}),
            "ResolvedRefs=InvalidRouteKinds Programmed=Invalid",
        ),
        (
            json!({"port": 80, "protocol": "HTTP", "allowedRoutes": {"kinds": [{"kind": "TCPRoute"}, {"kind": "HTTPRoute"}]}}),
            "ResolvedRefs=InvalidRouteKinds",
        ),
    ] {
        let mut listener = listener;
        listener["name"] = "one".into();
        let other = json!({"name": "other", "port": 8080, "protocol": "HTTP", "hostname": "a.com"});
        let plan = world(json!([listener, other]), Vec::new()).plan();
        assert_eq!(wrong(&plan.statuses[0].value["listeners"][0]["conditions"]), expected, "{listener}");
    }
}

#[test]
fn who_may_attach() {
    let listeners = json!([
        {"name": "same", "port": 80, "protocol": "HTTP"},
        {"name": "all", "port": 81, "protocol": "HTTP", "hostname": "*.a.com", "allowedRoutes": {"namespaces": {"from": "All"}}},
        {"name": "chosen", "port": 82, "protocol": "HTTP", "allowedRoutes": {"namespaces": {"from": "Selector", "selector": {"matchLabels": {"team": "shop"}}}}},
        {"name": "grpc", "port": 83, "protocol": "HTTP", "allowedRoutes": {"namespaces": {"from": "All"}, "kinds": [{"kind": "GRPCRoute"}]}},
    ]);
    let backend = |name: &str, namespace: Value| json!({"name": name, "namespace": namespace, "port": 80});
    for (namespace, section, hosts, backend, expected) in [
        ("infra", json!("same"), json!([]), backend("s", Value::Null), ""),
        ("shop", json!("same"), json!([]), backend("s", Value::Null), "Accepted=NotAllowedByListeners"),
        ("shop", json!("none"), json!([]), backend("s", Value::Null), "Accepted=NoMatchingParent"),
        ("shop", json!("grpc"), json!([]), backend("s", Value::Null), "Accepted=NotAllowedByListeners"),
        ("shop", json!("all"), json!(["x.a.com", "b.com"]), backend("s", Value::Null), ""),
        ("shop", json!("all"), json!(["a.com"]), backend("s", Value::Null), "Accepted=NoMatchingListenerHostname"),
        ("shop", json!("chosen"), json!([]), backend("s", Value::Null), ""),
        ("infra", json!("chosen"), json!([]), backend("s", Value::Null), "Accepted=NotAllowedByListeners"),
        ("shop", Value::Null, json!([]), backend("missing", Value::Null), "ResolvedRefs=BackendNotFound"),
        ("shop", Value::Null, json!([]), backend("closed", json!("other")), "ResolvedRefs=RefNotPermitted"),
        ("shop", Value::Null, json!([]), backend("open", json!("other")), ""),
        ("shop", Value::Null, json!([]), json!({"kind": "Bucket", "name": "b"}), "ResolvedRefs=InvalidKind"),
    ] {
        let parent = json!({"namespace": "infra", "name": "way", "sectionName": section});
        let spec = json!({"parentRefs": [parent], "hostnames": hosts, "rules": [{"backendRefs": [backend]}]});
        let plan = world(listeners.clone(), vec![("HTTPRoute", object(namespace, "r", spec.clone()))]).plan();
        assert_eq!(wrong(&plan.statuses[0].value["parents"][0]["conditions"]), expected, "{namespace} {spec}");
        assert_eq!(plan.entries.is_empty(), expected.starts_with("Accepted"), "{spec}");
    }
}

#[test]
fn whole_ports() {
    let listeners = json!([{"name": "tcp", "port": 53, "protocol": "TCP"}, {"name": "udp", "port": 53, "protocol": "UDP"}]);
    let route = |section: Value, port: u16| {
        let parent = json!({"name": "way", "sectionName": section});
        object("infra", "r", json!({"parentRefs": [parent], "rules": [{"backendRefs": [{"name": "dns", "port": port}]}]}))
    };
    for (kind, section, port, expected) in [
        ("TCPRoute", Value::Null, 80, ""),
        ("UDPRoute", Value::Null, 53, ""),
        ("TCPRoute", Value::Null, 53, "ResolvedRefs=BackendNotFound"),
        ("UDPRoute", json!("tcp"), 53, "Accepted=NotAllowedByListeners"),
        ("HTTPRoute", Value::Null, 80, "Accepted=NotAllowedByListeners"),
    ] {
        let plan = world(listeners.clone(), vec![(kind, route(section, port))]).plan();
        assert_eq!(wrong(&plan.statuses[0].value["parents"][0]["conditions"]), expected, "{kind} {port}");
        let gates: Vec<Gate> = plan.whole.keys().copied().collect();
        let own = if kind == "UDPRoute" { Traffic::Udp } else { Traffic::Tcp };
        assert_eq!(gates, if expected.starts_with("Accepted") { vec![] } else { vec![own.at(53)] }, "{kind} {port}");
        assert!(plan.entries.is_empty() && plan.listeners.is_empty());
    }
}

#[test]
fn a_port_that_another_gateway_has() {
    let route = |gateway: &str, kind| {
        let rules = json!([{"backendRefs": [{"name": gateway, "port": 80}]}]);
        (kind, object("infra", gateway, json!({"parentRefs": [{"name": gateway}], "rules": rules})))
    };
    let raw = json!({"protocol": "TLS", "tls": {"mode": "Passthrough"}});
    for (older, younger, kinds) in [
        (json!({"protocol": "TCP"}), json!({"protocol": "TCP"}), ["TCPRoute", "TCPRoute"]),
        (json!({"protocol": "TCP"}), json!({"protocol": "HTTP"}), ["TCPRoute", "HTTPRoute"]),
        (json!({"protocol": "HTTP"}), raw.clone(), ["HTTPRoute", "TLSRoute"]),
        (raw, json!({"protocol": "HTTPS", "tls": {"certificateRefs": [{"name": "good"}]}}), ["TLSRoute", "HTTPRoute"]),
    ] {
        let listener = |mut listener: Value| {
            (listener["name"], listener["port"]) = (json!("one"), json!(90));
            json!([listener])
        };
        let mut world = world(listener(older), vec![route("way", kinds[0]), route("late", kinds[1])]);
        world.gateways.push(object("infra", "late", json!({"gatewayClassName": "oxikube", "listeners": listener(younger.clone())})));
        world.ports = ports(&world.gateways);
        let plan = world.plan();
        let of_late = &plan.statuses[3].value["listeners"][0]["conditions"];
        assert_eq!(wrong(of_late), "Accepted=PortUnavailable Programmed=Invalid", "{younger}");
        // Its routes must not reach those who come to the older one.
        let actions = plan.entries.iter().map(|entry| &entry.route.action).chain(plan.whole.values());
        let backends: Vec<&str> = actions.flat_map(|action| action.backends()).map(|backend| backend.service.as_str()).collect();
        assert_eq!(backends, ["way"], "{younger}");
    }
}

#[test]
fn whom_pods_have_to_be() {
    let spec = json!({"parentRefs": [{"name": "way"}], "rules": [{"backendRefs": [{"name": "safe", "port": 80}]}]});
    let mut world = world(json!([{"name": "web", "port": 80, "protocol": "HTTP"}]), vec![("HTTPRoute", object("infra", "r", spec))]);
    let policy = |authorities: &str, section: Value| {
        json!({"targetRefs": [{"group": "", "kind": "Service", "name": "safe", "sectionName": section}],
            "validation": {"hostname": "safe.com", "caCertificateRefs": [{"group": "", "kind": "ConfigMap", "name": authorities}]}})
    };
    world.tls_policies = vec![
        object("infra", "one", policy("ca", Value::Null)),
        object("infra", "two", policy("ca", Value::Null)),
        object("infra", "three", policy("missing", json!("web"))),
        object("else", "where", policy("ca", Value::Null)),
    ];
    let plan = world.plan();
    let of = |section: Option<&str>| &plan.trusts[&("infra".to_owned(), "safe".to_owned(), section.map(str::to_owned))];
    assert_eq!(of(None).as_ref().map(|trust| trust.names.clone()), Some(vec!["safe.com".to_owned()]));
    assert_eq!(*of(Some("web")), None);
    let of_policies = plan.statuses.iter().filter_map(|status| status.value.get("ancestors"));
    let wrong: Vec<String> = of_policies.map(|ancestors| wrong(&ancestors[0]["conditions"])).collect();
    assert_eq!(wrong, ["", "Accepted=Conflicted", "Accepted=NoValidCACertificate ResolvedRefs=InvalidCACertificateRef"]);
}

#[test]
fn rules_that_cannot_be_are_left_out() {
    let rules = json!([
        {"matches": [{"path": {"type": "RegularExpression", "value": "("}}], "backendRefs": [{"name": "a", "port": 80}]},
        {"matches": [{"path": {"type": "RegularExpression", "value": "/v[12]/.*"}}], "backendRefs": [{"name": "b", "port": 80}]},
    ]);
    let spec = json!({"parentRefs": [{"name": "way"}], "rules": rules});
    let grpc = json!({"parentRefs": [{"name": "way"}], "hostnames": ["g.com"], "rules": [
        {"matches": [{"method": {"service": "a.B", "method": "C"}}], "backendRefs": [{"name": "c", "port": 80}]},
        {"matches": [{"method": {"method": "D"}}], "backendRefs": [{"name": "d", "port": 80}]},
    ]});
    let routes = vec![("HTTPRoute", object("infra", "r", spec)), ("GRPCRoute", object("infra", "g", grpc))];
    let plan = world(json!([{"name": "web", "port": 80, "protocol": "HTTP"}]), routes).plan();
    let conditions = &plan.statuses[0].value["parents"][0]["conditions"];
    assert_eq!(wrong(conditions), "PartiallyInvalid=UnsupportedValue");
    assert!(conditions[2]["message"].as_str().unwrap().starts_with("Dropped Rule: rules[0]: "), "{conditions}");
    assert_eq!(plan.statuses[2].value["listeners"][0]["attachedRoutes"], 2);

    let table = Routes::new(&[], plan.entries, plan.listeners, Arc::default());
    for (host, path, expected) in [
        ("h", "/v1/x", Some("b")),
        ("h", "/v3/x", None),
        ("g.com", "/a.B/C", Some("c")),
        ("g.com", "/x/D", Some("d")),
        ("g.com", "/a.B/E", None),
    ] {
        let (uri, headers) = (path.parse().unwrap(), http::HeaderMap::new());
        let question = Question { port: 80, has_ingresses: false, method: &http::Method::POST, uri: &uri, headers: &headers };
        let found = table.find(host, &question).and_then(|route| route.action.share()?.backend.as_ref().ok());
        assert_eq!(found.map(|backend| backend.service.as_str()), expected, "{host}{path}");
    }
}

#[test]
fn client_certificate_validation_fails_closed() {
    let listener =
        |port: u16| json!({"name": port.to_string(), "port": port, "protocol": "HTTPS", "tls": {"certificateRefs": [{"name": "good"}]}});
    let mut world = world(json!([listener(443), listener(444)]), Vec::new());
    world.gateways[0].spec.tls = json!({"frontend": {"default": {"validation": {}}, "perPort": [{"port": 444, "tls": {}}]}});
    assert_eq!(world.plan().listeners.keys().collect::<Vec<_>>(), [&444]);
}

#[test]
fn gateways_with_their_own_addresses_share_no_routes() {
    let listeners = json!([{"name": "web", "port": 80, "protocol": "HTTP"}, {"name": "ssh", "port": 22, "protocol": "TCP"}]);
    let route = object("infra", "r", json!({"parentRefs": [{"name": "second"}], "rules": [{"backendRefs": [{"name": "s", "port": 80}]}]}));
    let mut world = world(listeners.clone(), vec![("HTTPRoute", route)]);
    world.gateways.push(object("infra", "second", json!({"listeners": listeners})));
    world.virtual_ips = Some(vec![Vec::new(), vec![REACHED_AT[0]]]);
    let plan = world.plan();
    assert_eq!([&plan, &plan.dedicated[&0], &plan.dedicated[&1]].map(|plan| plan.entries.len()), [0, 0, 1]);
    assert_eq!(plan.dedicated[&1].forwards, [Forward { ip: REACHED_AT[0], port: 80, is_udp: false }].into());
    assert_eq!(wrong(&plan.statuses[1].value["conditions"]), "Programmed=AddressNotAssigned");
}

//! Gateways with their routes to rules, certificates and statuses: who may attach where, and whom a reference may name. Pure.

mod claims;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use api::core::v1::Service;
use api::selector::Selector;
use api::virtual_ip::Forward;
use hashbrown::HashMap;
use jiff::Timestamp;
use rustls::sign::CertifiedKey;

use super::rules::{Compiled, Compiler, Fault};
use super::status::{Condition, Status};
use super::trust::{Trusts, Uses};
use super::types::{ClassSpec, GatewaySpec, GrantSpec, ListenerSpec, Object, Reference, RouteSpec, TlsPolicySpec};
use super::{GROUP, status};
use crate::action::Action;
use crate::certificates::ByHost;
use crate::hosts;
use crate::listen::{Gate, Traffic};
use crate::ownership::Owners;
use crate::routes::{Attachment, Backend, Entry, Listeners, Mode, Port, Route, Source, age};
use crate::targets::port_of;

/// Objects that others own.
pub trait Lookup: Sync {
    fn service(&self, namespace: &str, name: &str) -> Option<Arc<Service>>;
    fn certificate(&self, namespace: &str, name: &str) -> Result<Arc<CertifiedKey>, String>;
    fn namespace_labels(&self, name: &str) -> BTreeMap<String, String>;
    /// The certificates in a ConfigMap.
    fn authorities(&self, namespace: &str, name: &str) -> Result<String, String>;
}

#[derive(Default)]
pub struct Plan {
    pub entries: Vec<Entry>,
    pub listeners: HashMap<u16, Listeners>,
    /// For TCP and UDP.
    pub whole: HashMap<Gate, Arc<Action>>,
    pub certificates: HashMap<u16, ByHost>,
    pub trusts: Trusts,
    pub statuses: Vec<Status>,
    /// With virtual IPs: what each Gateway serves, by its index in the world.
    pub dedicated: BTreeMap<usize, Plan>,
    /// The addresses and ports of such a Gateway.
    pub forwards: BTreeSet<Forward>,
}

impl Plan {
    /// A UDP socket cannot tell which virtual IP a datagram was sent to, so UDP ports stay unique among all Gateways.
    fn scope(&mut self, gateway: Option<usize>, is_udp: bool) -> &mut Self {
        match gateway.filter(|_| !is_udp) {
            Some(at) => self.dedicated.entry(at).or_default(),
            None => self,
        }
    }
}

pub struct World<'a> {
    /// Ours; Gateways too, the oldest first.
    pub classes: Vec<Object<ClassSpec>>,
    pub gateways: Vec<Object<GatewaySpec>>,
    /// Of all controllers, with their kind, the oldest first.
    pub routes: Vec<(&'static str, Object<RouteSpec>)>,
    pub grants: Vec<Object<GrantSpec>>,
    /// The oldest first.
    pub tls_policies: Vec<Object<TlsPolicySpec>>,
    /// What was asked for, and what could not be opened.
    pub ports: BTreeMap<Gate, Traffic>,
    pub refused: HashMap<Gate, String>,
    pub reached_at: &'a [IpAddr],
    /// Those of each Gateway, if there is a load balancer pool. Hosts then need no owners.
    pub virtual_ips: Option<Vec<Vec<IpAddr>>>,
    /// Decided from `claimants`, before `plan` is called.
    pub owners: Arc<Owners>,
    pub now: Timestamp,
    pub lookup: &'a dyn Lookup,
}

/// A listener and what is wrong with it.
pub struct Listener<'a> {
    pub spec: &'a ListenerSpec,
    pub kinds: Vec<&'static str>,
    pub refused: Option<Fault>,
    pub conflict: Option<Fault>,
    pub unresolved: Option<Fault>,
    pub attached: usize,
    /// The index of its Gateway, if that has its own addresses.
    scope: Option<usize>,
    namespace: &'a str,
    pattern: Arc<str>,
    certificate: Option<Arc<CertifiedKey>>,
}

impl Listener<'_> {
    pub fn is_accepted(&self) -> bool {
        self.refused.is_none() && self.conflict.is_none()
    }

    /// Where TLS ends, nothing is served without a certificate.
    pub fn is_served(&self) -> bool {
        let needs_certificate = traffic(self.spec) == Some(Traffic::Tls) && mode(self.spec) != Mode::Passthrough;
        self.is_accepted() && !self.kinds.is_empty() && (self.certificate.is_some() || !needs_certificate)
    }
}

/// `None` for protocols that are not served.
fn traffic(listener: &ListenerSpec) -> Option<Traffic> {
    match listener.protocol.to_ascii_uppercase().as_str() {
        "HTTP" => Some(Traffic::Http),
        "HTTPS" | "TLS" => Some(Traffic::Tls),
        "TCP" => Some(Traffic::Tcp),
        "UDP" => Some(Traffic::Udp),
        _ => None,
    }
}

fn mode(listener: &ListenerSpec) -> Mode {
    let tls = listener.tls.as_ref().and_then(|tls| tls.mode.as_deref());
    match (listener.protocol.eq_ignore_ascii_case("TLS"), tls) {
        (false, _) => Mode::Http,
        (true, Some("Passthrough")) => Mode::Passthrough,
        (true, _) => Mode::Terminate,
    }
}

/// Listeners of one Gateway that cannot be told apart are all refused.
fn conflict(gateway: &GatewaySpec, listener: &ListenerSpec) -> Option<Fault> {
    let is_udp = |listener: &ListenerSpec| traffic(listener) == Some(Traffic::Udp);
    let is_other = |other: &&ListenerSpec| other.name != listener.name && other.port == listener.port && is_udp(other) == is_udp(listener);
    gateway.listeners.iter().filter(is_other).find_map(|other| {
        let text = |what: &str| format!("listener {:?} has port {} with {what}", other.name, other.port);
        // HTTPS and TLS are told apart by the name that a client asks for.
        let can_share =
            other.protocol.eq_ignore_ascii_case(&listener.protocol) || [traffic(other), traffic(listener)] == [Some(Traffic::Tls); 2];
        if !can_share {
            Some(("ProtocolConflict", text("another protocol")))
        } else if hosts::pattern(&other.hostname) == hosts::pattern(&listener.hostname) {
            Some(("HostnameConflict", text("the same hostname")))
        } else {
            None
        }
    })
}

/// The ports that Gateways want, and for what. Of two that do not agree the older Gateway gets the port.
pub fn ports(gateways: &[Object<GatewaySpec>]) -> BTreeMap<Gate, Traffic> {
    let mut ports = BTreeMap::new();
    for gateway in gateways {
        for listener in gateway.spec.listeners.iter().filter(|listener| conflict(&gateway.spec, listener).is_none()) {
            if let Some(traffic) = traffic(listener) {
                ports.entry(traffic.at(listener.port)).or_insert(traffic);
            }
        }
    }
    ports
}

/// Puts the listeners that are well into the plan. Gateways share one that does the same for both; else the older Gateway has it.
fn serve(listeners: &mut [Vec<Listener<'_>>], plan: &mut Plan) {
    let mut taken = BTreeMap::new();
    for listener in listeners.iter_mut().flatten().filter(|listener| listener.is_served()) {
        let (port, mode, Some(traffic)) = (listener.spec.port, mode(listener.spec), traffic(listener.spec)) else { continue };
        let is_whole = [Traffic::Tcp, Traffic::Udp].contains(&traffic);
        // A TLS listener may join an older HTTPS one, because it then gets only the names that its routes list.
        let key = |is_http: bool| (listener.scope.filter(|_| traffic != Traffic::Udp), traffic.at(port), listener.pattern.clone(), is_http);
        let place = key(mode == Mode::Http);
        if taken.get(&place).or(taken.get(&key(false))).is_some_and(|former| is_whole || *former != mode) {
            listener.refused = Some(("PortUnavailable", format!("an older Gateway has port {port} for other connections")));
            continue;
        }
        taken.insert(place, mode);
        if is_whole {
            continue;
        }
        let plan = plan.scope(listener.scope, false);
        plan.listeners.entry(port).or_default().push(&listener.pattern, listener.namespace, mode);
        if let Some(key) = &listener.certificate {
            let hosts = plan.certificates.entry(port).or_default();
            hosts.push(&listener.pattern, listener.namespace, key.clone());
        }
    }
}

impl World<'_> {
    pub fn plan(&self) -> Plan {
        let mut plan = Plan::default();
        let mut listeners: Vec<Vec<Listener<'_>>> = (0..self.gateways.len()).map(|at| self.listeners(at)).collect();
        serve(&mut listeners, &mut plan);
        let mut uses = Uses::new();
        for (kind, route) in &self.routes {
            let parents = self.route(kind, route, &mut listeners, &mut plan, &mut uses);
            plan.statuses.extend(status::route(kind, route, parents, self.now));
        }
        let (trusts, statuses) = self.trusts(&uses);
        plan.trusts = trusts;
        plan.statuses.extend(statuses);
        plan.statuses.extend(self.classes.iter().filter_map(|class| status::class(class, self.now)));
        for (at, (gateway, listeners)) in self.gateways.iter().zip(&listeners).enumerate() {
            let own = self.virtual_ips.as_ref().map(|all| &all[at][..]);
            plan.statuses.extend(status::gateway(gateway, listeners, own.unwrap_or(self.reached_at), self.now));
            // A port that was refused may be another program's, which the virtual IP must not expose.
            for Gate { port, is_udp } in
                listeners.iter().filter(|one| one.is_served()).filter_map(|one| Some(traffic(one.spec)?.at(one.spec.port)))
            {
                plan.scope(self.scope(at), false).forwards.extend(own.into_iter().flatten().map(|ip| Forward { ip: *ip, port, is_udp }));
            }
        }
        plan.dedicated.values_mut().for_each(|dedicated| dedicated.trusts.clone_from(&plan.trusts));
        plan
    }

    fn scope(&self, gateway: usize) -> Option<usize> {
        self.virtual_ips.as_ref().map(|_| gateway)
    }

    fn listeners<'g>(&'g self, at: usize) -> Vec<Listener<'g>> {
        let gateway = &self.gateways[at];
        let listener = |spec: &'g ListenerSpec| {
            let refused = match traffic(spec) {
                None => {
                    Some(("UnsupportedProtocol", format!("protocol {:?} is not served: HTTP, HTTPS, TLS, TCP and UDP are", spec.protocol)))
                }
                Some(Traffic::Tls) if mode(spec) != Mode::Passthrough && validates_clients(&gateway.spec, spec) => {
                    Some(("UnsupportedValue", "client certificate validation is not supported".into()))
                }
                Some(traffic) if self.ports.get(&traffic.at(spec.port)).is_some_and(|open| *open != traffic) => {
                    Some(("PortUnavailable", format!("an older Gateway has port {} for another protocol", spec.port)))
                }
                Some(traffic) => self.refused.get(&traffic.at(spec.port)).map(|text| ("PortUnavailable", text.clone())),
            };
            let (kinds, mut unresolved) = kinds(spec);
            let certificate = match traffic(spec) {
                Some(Traffic::Tls) if mode(spec) != Mode::Passthrough => {
                    self.certificate(gateway, spec).map_err(|fault| unresolved = Some(fault)).ok()
                }
                _ => None,
            };
            let (namespace, pattern) = (gateway.namespace(), Arc::<str>::from(hosts::pattern(&spec.hostname)));
            let is_foreign = !pattern.starts_with('.') && !self.owners.of(spec.port, &pattern).permits(namespace);
            let conflict = conflict(&gateway.spec, spec).or_else(|| is_foreign.then(foreign_host));
            Listener { spec, kinds, refused, conflict, unresolved, attached: 0, scope: self.scope(at), namespace, pattern, certificate }
        };
        gateway.spec.listeners.iter().map(listener).collect()
    }

    fn certificate(&self, gateway: &Object<GatewaySpec>, listener: &ListenerSpec) -> Result<Arc<CertifiedKey>, Fault> {
        let invalid = |text: String| ("InvalidCertificateRef", text);
        let tls = listener.tls.as_ref().ok_or_else(|| invalid("tls.certificateRefs has no Secret".into()))?;
        let reference = tls.certificate_refs.first().ok_or_else(|| invalid("tls.certificateRefs has no Secret".into()))?;
        let (group, kind) = (reference.group.as_deref().unwrap_or_default(), reference.kind.as_deref().unwrap_or("Secret"));
        if (group, kind) != ("", "Secret") {
            return Err(invalid(format!("{kind} {:?} is not a Secret", reference.name)));
        }
        let namespace = self.permitted("Gateway", gateway.namespace(), group, kind, reference)?;
        self.lookup.certificate(namespace, &reference.name).map_err(|text| invalid(format!("Secret {:?}: {text}", reference.name)))
    }

    /// The namespace of a reference, which another namespace must have allowed.
    fn permitted<'r>(&self, kind: &str, own: &'r str, group: &str, to: &str, reference: &'r Reference) -> Result<&'r str, Fault> {
        let namespace = reference.namespace.as_deref().filter(|namespace| !namespace.is_empty()).unwrap_or(own);
        let is_granted = self.grants.iter().filter(|grant| grant.namespace() == namespace).any(|grant| {
            let from = grant.spec.from.iter().any(|from| {
                let is_kind = from.group.as_deref() == Some(GROUP) && from.kind.as_deref() == Some(kind);
                is_kind && from.namespace.as_deref() == Some(own)
            });
            let is_it = |name: &Option<String>| name.as_deref().is_none_or(|name| name.is_empty() || name == reference.name);
            from && grant.spec.to.iter().any(|allowed| allowed.group == group && allowed.kind == to && is_it(&allowed.name))
        });
        if namespace == own || is_granted {
            return Ok(namespace);
        }
        Err((
            "RefNotPermitted",
            format!("no ReferenceGrant in namespace {namespace:?} lets a {kind} of {own:?} name {to} {:?}", reference.name),
        ))
    }

    fn backend(&self, kind: &str, own: &str, reference: &Reference) -> Result<Backend, Fault> {
        let (group, to) = (reference.group.as_deref().unwrap_or_default(), reference.kind.as_deref().unwrap_or("Service"));
        if (group, to) != ("", "Service") {
            return Err(("InvalidKind", format!("{to} {:?} is not a Service, and only Services are served", reference.name)));
        }
        let namespace = self.permitted(kind, own, group, to, reference)?;
        let missing = |text: String| ("BackendNotFound", text);
        let service = self.lookup.service(namespace, &reference.name);
        let service = service.ok_or_else(|| missing(format!("there is no Service {:?} in namespace {namespace:?}", reference.name)))?;
        let number = i32::from(reference.port.unwrap_or_default());
        let (port, protocol) = if kind == "UDPRoute" { (Port::Datagrams(number), "UDP") } else { (Port::Number(number), "TCP") };
        if port_of(&service, &port).is_none() {
            return Err(missing(format!("Service {:?} has no port {number}/{protocol}", reference.name)));
        }
        Ok(Backend { namespace: namespace.to_owned(), service: reference.name.clone(), port })
    }

    /// What each of our parents says of a route.
    fn route<'r>(
        &self,
        kind: &'static str,
        route: &'r Object<RouteSpec>,
        listeners: &mut [Vec<Listener<'_>>],
        plan: &mut Plan,
        uses: &mut Uses,
    ) -> Vec<(&'r Reference, Vec<Condition>)> {
        let compiled = self.compile(kind, route);
        let mut parents = Vec::new();
        // Two references may name the same listener.
        let mut places = BTreeSet::new();
        for parent in &route.spec.parent_refs {
            let Some(at) = self.parent(route, parent) else { continue };
            let outcome = self.attach(kind, route, parent, &self.gateways[at], &mut listeners[at]);
            if let Ok(found) = &outcome {
                places.extend(found.iter().map(|place| (self.scope(at), self.gateways[at].namespace(), place.clone())));
                let backends = compiled.rules.iter().flat_map(|(_, action)| action.backends());
                uses.extend(backends.map(|backend| (at, backend.namespace.clone(), backend.service.clone())));
            }
            parents.push((parent, status::of_route(outcome.err(), &compiled)));
        }
        for (scope, namespace, (port, listener, host)) in places {
            let plan = plan.scope(scope, whole(kind) == Some(Traffic::Udp));
            if let Some(traffic) = whole(kind) {
                // Nothing tells connections apart, so one rule has them all.
                if let Some((_, action)) = compiled.rules.first() {
                    plan.whole.entry(traffic.at(port)).or_insert_with(|| action.clone());
                }
                continue;
            }
            let attachment = if kind == "TLSRoute" { Attachment::TlsListener } else { Attachment::Listener };
            for (number, (matcher, action)) in compiled.rules.iter().enumerate() {
                let mut route_ = Route::new(namespace, attachment(port, listener.clone()), matcher.clone(), action.clone());
                route_.source = Source::new(kind, &route.meta, &host, &format!("match-{number}"));
                plan.entries.push(Entry { age: age(&route.meta), host: host.clone(), route: route_ });
            }
        }
        parents
    }

    /// The index of the Gateway that a route's reference names.
    fn parent(&self, route: &Object<RouteSpec>, parent: &Reference) -> Option<usize> {
        let is_gateway = (parent.group.as_deref().unwrap_or(GROUP), parent.kind.as_deref().unwrap_or("Gateway")) == (GROUP, "Gateway");
        let namespace = parent.namespace.as_deref().unwrap_or(route.namespace());
        self.gateways.iter().position(|gateway| is_gateway && gateway.namespace() == namespace && gateway.name() == parent.name)
    }

    fn compile(&self, kind: &str, route: &Object<RouteSpec>) -> Compiled {
        let backend = |reference: &Reference| self.backend(kind, route.namespace(), reference);
        let mut compiler = Compiler { is_grpc: kind == "GRPCRoute", backend: &backend, compiled: Compiled::default() };
        for (number, rule) in route.spec.rules.iter().enumerate() {
            compiler.rule(number, rule);
        }
        compiler.compiled
    }

    /// The port, the listener and the host of each place where the route holds.
    fn attach(
        &self,
        kind: &'static str,
        route: &Object<RouteSpec>,
        parent: &Reference,
        gateway: &Object<GatewaySpec>,
        listeners: &mut [Listener<'_>],
    ) -> Result<Vec<(u16, Arc<str>, String)>, Fault> {
        let mut named: Vec<&mut Listener<'_>> = listeners.iter_mut().filter(|listener| is_named(parent, listener.spec)).collect();
        if named.is_empty() {
            return Err(("NoMatchingParent", format!("Gateway {:?} has no such listener", parent.name)));
        }
        named.retain(|listener| listener.kinds.contains(&kind) && self.allows(gateway, listener.spec, route.namespace()));
        if named.is_empty() {
            return Err(("NotAllowedByListeners", format!("no listener of Gateway {:?} allows a {kind} of this namespace", parent.name)));
        }
        let (mut places, mut is_attached, mut has_common) = (Vec::new(), false, false);
        for listener in named {
            let mut hosts = common_hosts(&route.spec, listener.spec);
            has_common |= !hosts.is_empty();
            hosts.retain(|host| self.owners.of(listener.spec.port, host).permits(gateway.namespace()));
            if hosts.is_empty() {
                continue;
            }
            listener.attached += 1;
            is_attached = true;
            // One that is not served has no place: its port may be somebody else's.
            let served = hosts.into_iter().filter(|_| listener.is_served());
            places.extend(served.map(|host| (listener.spec.port, listener.pattern.clone(), host)));
        }
        if !has_common {
            return Err(("NoMatchingListenerHostname", "no listener has a hostname in common with the route".into()));
        }
        if is_attached { Ok(places) } else { Err(foreign_host()) }
    }

    fn allows(&self, gateway: &Object<GatewaySpec>, listener: &ListenerSpec, namespace: &str) -> bool {
        let allowed = &listener.allowed_routes.namespaces;
        match allowed.from.as_deref() {
            None | Some("Same") => gateway.namespace() == namespace,
            Some("All") => true,
            Some("Selector") => {
                let selector = allowed.selector.as_ref().and_then(|selector| Selector::from_label_selector(selector).ok());
                selector.is_some_and(|selector| selector.matches(&self.lookup.namespace_labels(namespace)))
            }
            Some(_) => false,
        }
    }
}

fn is_named(parent: &Reference, listener: &ListenerSpec) -> bool {
    let section = parent.section_name.as_deref().is_none_or(|name| name.is_empty() || name == listener.name);
    section && parent.port.is_none_or(|port| port == listener.port)
}

/// The patterns that match both a route and a listener.
fn common_hosts(route: &RouteSpec, listener: &ListenerSpec) -> Vec<String> {
    let pattern = hosts::pattern(&listener.hostname);
    if route.hostnames.is_empty() {
        return vec![pattern];
    }
    route.hostnames.iter().filter_map(|name| hosts::common(&hosts::pattern(name), &pattern).map(str::to_owned)).collect()
}

fn foreign_host() -> Fault {
    ("HostnameConflict", "the hostname belongs to another namespace; see the HostConflict event".into())
}

fn validates_clients(gateway: &GatewaySpec, listener: &ListenerSpec) -> bool {
    let frontend = &gateway.tls["frontend"];
    let of_port = frontend["perPort"].as_array().into_iter().flatten().find(|entry| entry["port"] == listener.port);
    of_port.map_or(&frontend["default"], |entry| &entry["tls"])["validation"].is_object()
        || listener.tls.as_ref().is_some_and(|tls| tls.frontend_validation.is_some())
}

/// What a kind of route is for whose rules know nothing but backends.
fn whole(kind: &str) -> Option<Traffic> {
    match kind {
        "TCPRoute" => Some(Traffic::Tcp),
        "UDPRoute" => Some(Traffic::Udp),
        _ => None,
    }
}

/// The kinds of route that a listener takes.
fn kinds(listener: &ListenerSpec) -> (Vec<&'static str>, Option<Fault>) {
    let served: &[&str] = match (traffic(listener), mode(listener)) {
        (None, _) => return (Vec::new(), None),
        (Some(Traffic::Tcp), _) => &["TCPRoute"],
        (Some(Traffic::Udp), _) => &["UDPRoute"],
        (_, Mode::Http) => &["HTTPRoute", "GRPCRoute"],
        _ => &["TLSRoute"],
    };
    let wanted = &listener.allowed_routes.kinds;
    if wanted.is_empty() {
        return (served.to_vec(), None);
    }
    let known = |reference: &Reference| {
        let is_ours = reference.group.as_deref().unwrap_or(GROUP) == GROUP;
        served.iter().copied().find(|kind| is_ours && reference.kind.as_deref() == Some(*kind))
    };
    let unknown = wanted.iter().find(|reference| known(reference).is_none());
    let fault = unknown.map(|reference| {
        let kind = reference.kind.as_deref().unwrap_or_default();
        ("InvalidRouteKinds", format!("routes of kind {kind:?} are not served at this protocol"))
    });
    (wanted.iter().filter_map(known).collect(), fault)
}

#[cfg(test)]
mod tests;

//! Builds the routing table and the certificates from the cached objects.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use api::core::v1::{Namespace, Node, Service, ServicePort};
use api::discovery::v1::EndpointSlice;
use api::networking::v1::{Ingress, IngressBackend, IngressClass, NetworkPolicy};
use base::Tasks;
use client::{Client, Informer, Informers};
use hashbrown::HashMap;
use rustls::sign::CertifiedKey;
use tokio::sync::Notify;

use super::warnings::Warnings;
use crate::certificates::{ByHost, ByPort};
use crate::classes::{self, Profile};
use crate::external_name::{self, ExternalName, Refusal};
use crate::gateway::{Lookup, Plan, Trust};
use crate::nginx::{self, Global, Policy};
use crate::nodes::NodeFacts;
use crate::ownership::Owners;
use crate::pool::Backends;
use crate::references::{Data, Kind, Objects, Reference, References, pem};
use crate::routes::{Backend, Routes, age, backends_of};
use crate::state::{State, View};
use crate::targets::{Targets, port_of};
use crate::{hosts, verified};

const SERVICE_OF_SLICE: &str = "kubernetes.io/service-name";
const BY_SERVICE: &str = "service";

pub struct Table {
    pub classes: Informer<IngressClass>,
    pub ingresses: Informer<Ingress>,
    pub references: References,
    pub unreachable: Arc<BTreeSet<String>>,
    pub services: Informer<Service>,
    slices: Informer<EndpointSlice>,
    namespaces: Informer<Namespace>,
    nodes: Informer<Node>,
    network_policies: Informer<NetworkPolicy>,
    global: Arc<Global>,
    /// The connection pools of BackendTLSPolicies.
    secured: HashMap<Trust, Option<Backends>>,
    /// By the UID of the Ingress.
    policies: HashMap<Option<String>, Arc<Policy>>,
}

fn noted<K: client::meta::Object<DynamicType = ()>>(informer: &Informer<K>, changed: &Arc<Notify>) {
    let changed = changed.clone();
    informer.on_change(move |_| changed.notify_one());
}

impl Table {
    /// `policy_reader` lists NetworkPolicies: a control plane of an earlier release would remove that permission from the controller's role.
    pub fn new(client: &Client, policy_reader: &Client, tasks: &Tasks, changed: &Arc<Notify>) -> Self {
        let informers = Informers::new(client.clone(), tasks.clone());
        let slices = informers.of::<EndpointSlice>();
        slices.index(BY_SERVICE, |slice| {
            let name = slice.metadata.labels.as_ref().and_then(|labels| labels.get(SERVICE_OF_SLICE));
            name.map(|name| format!("{}/{name}", slice.metadata.namespace.as_deref().unwrap_or_default())).into_iter().collect()
        });
        informers.trimmed::<Node>(|node| node.status.iter_mut().for_each(|status| (status.images, status.node_info) = (None, None)));
        let table = Self {
            classes: informers.of(),
            ingresses: informers.of(),
            references: References::new(client, tasks, changed),
            unreachable: Arc::default(),
            services: informers.of(),
            slices,
            namespaces: informers.of(),
            nodes: informers.of(),
            network_policies: Informers::new(policy_reader.clone(), tasks.clone())
                .trimmed::<NetworkPolicy>(|policy| policy.spec = None)
                .of(),
            global: Arc::default(),
            secured: HashMap::new(),
            policies: HashMap::new(),
        };
        noted(&table.classes, changed);
        noted(&table.ingresses, changed);
        noted(&table.services, changed);
        noted(&table.slices, changed);
        noted(&table.network_policies, changed);
        noted(&table.namespaces, changed);
        let changed = changed.clone();
        table.nodes.on_change(move |delta| {
            if delta.old().map(|node| NodeFacts::of(node)) != delta.current().map(|node| NodeFacts::of(node)) {
                changed.notify_one();
            }
        });
        table
    }

    pub async fn synced(&self) {
        tokio::join!(self.classes.synced(), self.ingresses.synced(), self.services.synced(), self.slices.synced());
        tokio::join!(self.nodes.synced(), self.namespaces.synced(), self.network_policies.synced());
    }

    pub fn nodes(&self) -> Vec<NodeFacts> {
        self.nodes.list().iter().map(|node| NodeFacts::of(node)).collect()
    }

    /// For the Ingresses of our classes, the oldest first.
    pub fn policies(&mut self, warnings: &mut Warnings) -> Vec<Arc<Policy>> {
        let global = Arc::new(Global::new(&self.references.data(&Reference::system(nginx::CONFIG_MAP)).unwrap_or_default()));
        global.warnings.iter().for_each(|text| warnings.global(text.clone()));
        let (classes, mut previous) = (self.classes.list(), std::mem::take(&mut self.policies));
        for ingress in self.ingresses.list() {
            let Some(profile) = classes::profile(&ingress, &classes) else { continue };
            let global = (profile == Profile::Nginx).then_some(&global);
            let kept = previous.remove(&ingress.metadata.uid).filter(|policy| policy.is_current(&ingress, global, &self.references));
            let policy = kept.unwrap_or_else(|| Arc::new(Policy::new(ingress.clone(), global.cloned(), Some(&self.references))));
            policy.warnings.iter().for_each(|text| warnings.add(&policy.ingress, "InvalidAnnotation", text.clone()));
            self.unserved(&ingress).into_iter().for_each(|(reason, text)| warnings.add(&policy.ingress, reason, text));
            self.policies.insert(ingress.metadata.uid.clone(), policy);
        }
        self.global = global;
        let mut policies: Vec<Arc<Policy>> = self.policies.values().cloned().collect();
        policies.sort_by_cached_key(|policy| age(&policy.ingress.metadata));
        policies
    }

    pub fn view(&mut self, policies: &[Arc<Policy>], plan: Plan, owners: Arc<Owners>, state: &State, warnings: &mut Warnings) -> View {
        let mut routes = Routes::new(policies, plan.entries, plan.listeners, owners);
        routes.attach_metrics(&state.metrics);
        for (ingress, host) in std::mem::take(&mut routes.alone) {
            warnings.add(
                &ingress,
                "CanaryAlone",
                format!("no other Ingress has this path of host {host:?}, so the canary gets no requests"),
            );
        }
        let external_names = self.external_names(policies, state, warnings);
        let aliased = external_names.values().filter_map(|name| if let ExternalName::Service(to) = name { Some(to.clone()) } else { None });
        let extra: Vec<Backend> = policies.iter().flat_map(|policy| policy.extra_backends(&state.cluster_domain)).chain(aliased).collect();
        self.secured.retain(|trust, _| plan.trusts.values().flatten().any(|wanted| wanted == trust));
        let mut targets = HashMap::new();
        for backend in routes.backends().chain(&extra).chain(plan.whole.values().flat_map(|action| action.backends())) {
            let Some(service) = self.services.get(Some(&backend.namespace), &backend.service) else { continue };
            let slices = self.slices.by_index(BY_SERVICE, &format!("{}/{}", backend.namespace, backend.service));
            if let Some(mut found) = Targets::new(&service, &backend.port, &slices, &self.unreachable) {
                let port = port_of(&service, &backend.port).and_then(|port| port.name.clone());
                let place = |port| (backend.namespace.clone(), backend.service.clone(), port);
                let trust = plan.trusts.get(&place(port)).or_else(|| plan.trusts.get(&place(None)));
                found.secured = trust.map(|trust| trust.as_ref().and_then(|trust| self.secured(trust)));
                targets.insert(backend.clone(), found);
            }
        }
        let services = if external_names.is_empty() { Vec::new() } else { self.services.list() };
        let services = services.iter().flat_map(|service| external_name::addresses_of(service)).collect();
        let accepts_proxy_protocol = self.global.uses_proxy_protocol && classes::has_adopted(&self.classes.list());
        View { routes, whole: plan.whole, targets, external_names, services, accepts_proxy_protocol, ..View::default() }
    }

    fn external_names(&self, policies: &[Arc<Policy>], state: &State, warnings: &mut Warnings) -> HashMap<Backend, ExternalName> {
        let (previous, mut names) = (state.view.read().clone(), HashMap::new());
        for (policy, backend) in policies.iter().flat_map(|policy| backends_of(policy).map(move |backend| (policy, backend))) {
            let Some(service) = self.service(&backend.namespace, &backend.service) else { continue };
            let Some(name) = external_name::name_of(&service) else { continue };
            let name = ExternalName::new(name, &service, &backend.port, &state.cluster_domain).and_then(|name| self.admit(policy, name));
            match (name, previous.external_names.get(&backend)) {
                // Keeps its DNS cache.
                (Ok(ExternalName::Host(new)), Some(kept @ ExternalName::Host(old))) if (&new.host, new.port) == (&old.host, old.port) => {
                    names.insert(backend, kept.clone());
                }
                (Ok(name), _) => _ = names.insert(backend, name),
                (Err(refusal), _) => {
                    let text = format!("the Service {:?} is of type ExternalName, and {refusal}", backend.service);
                    warnings.add(&policy.ingress, "UnsupportedBackend", text);
                }
            }
        }
        names
    }

    fn admit(&self, policy: &Policy, name: ExternalName) -> Result<ExternalName, Refusal> {
        if !policy.global.as_ref().ok_or(Refusal::Class)?.allows_external_names {
            return Err(Refusal::Disabled);
        }
        let (ExternalName::Service(to), from) = (&name, policy.namespace()) else { return Ok(name) };
        let is_usable = |service: &Arc<Service>| external_name::name_of(service).is_none() && port_of(service, &to.port).is_some();
        let service = self.service(&to.namespace, &to.service).filter(is_usable).ok_or_else(|| Refusal::Target(to.clone()))?;
        // Without policies, the tenant could run a proxy of its own.
        let is_open = [from, &to.namespace].iter().all(|namespace| self.network_policies.list_in(namespace).is_empty());
        if from == to.namespace || is_open || external_name::is_shared(&service, from) {
            return Ok(name);
        }
        Err(Refusal::NotShared { from: from.into(), to: to.clone() })
    }

    /// Connections stay open while nothing changes.
    fn secured(&mut self, trust: &Trust) -> Option<Backends> {
        let make = || Backends::verified(trust).inspect_err(|error| tracing::warn!(error, "cannot apply a BackendTLSPolicy")).ok();
        self.secured.entry(trust.clone()).or_insert_with(make).clone()
    }

    /// Backends that the API allows and nothing here serves, with a reason each.
    fn unserved(&self, ingress: &Ingress) -> Vec<(&'static str, String)> {
        let Some(spec) = &ingress.spec else { return Vec::new() };
        let of_rules = spec.rules.iter().flatten().flat_map(|rule| rule.http.iter().flat_map(|http| &http.paths)).map(|path| &path.backend);
        let fault = |backend: &IngressBackend| {
            if let Some(resource) = &backend.resource {
                let text = format!("the backend {} {:?} is not a Service, and only Services are served", resource.kind, resource.name);
                return Some(("UnsupportedBackend", text));
            }
            let (name, port) = (&backend.service.as_ref()?.name, backend.service.as_ref()?.port.as_ref()?);
            let Some(service) = self.services.get(ingress.metadata.namespace.as_deref(), name) else {
                return Some(("MissingBackend", format!("there is no Service {name:?}")));
            };
            let spec = service.spec.as_ref().filter(|_| external_name::name_of(&service).is_none())?;
            let is_it = |own: &ServicePort| match &port.name {
                Some(wanted) => own.name.as_ref() == Some(wanted),
                None => Some(own.port) == port.number,
            };
            let shown = port.name.clone().unwrap_or_else(|| port.number.unwrap_or_default().to_string());
            let has_port = spec.ports.iter().flatten().any(is_it);
            (!has_port).then(|| ("MissingBackend", format!("the Service {name:?} has no port {shown}")))
        };
        spec.default_backend.iter().chain(of_rules).filter_map(fault).collect()
    }

    /// An older Ingress takes precedence over a newer one, and any Ingress over a Gateway.
    pub fn certificates(&self, policies: &[Arc<Policy>], plan: &mut Plan, https_port: u16, warnings: &mut Warnings) -> ByPort {
        let (mut ports, mut hosts) = (std::mem::take(&mut plan.certificates), ByHost::default());
        policies.iter().for_each(|policy| self.add_certificates(policy, &mut hosts, warnings));
        hosts.append(ports.remove(&https_port).unwrap_or_default());
        ports.insert(https_port, hosts);
        let default = policies.iter().find_map(|policy| policy.global.as_ref()?.default_certificate.as_ref()).and_then(|secret| {
            let key = self.certificate(&secret.namespace, &secret.name);
            key.map_err(|error| warnings.global(format!("default-ssl-certificate: {error}"))).ok()
        });
        ByPort { ports, default: default.map(|key| (https_port, key)) }
    }

    fn add_certificates(&self, policy: &Policy, known: &mut ByHost, warnings: &mut Warnings) {
        let (ingress, mut keys) = (&policy.ingress, Vec::new());
        let of_rules = || policy.rules().filter_map(|rule| rule.host.clone());
        for tls in ingress.spec.iter().flat_map(|spec| spec.tls.iter().flatten()) {
            let Some(name) = tls.secret_name.as_deref().filter(|name| !name.is_empty()) else { continue };
            match self.references.data(&Reference::new(Kind::Secret, policy.namespace(), name)).as_ref().map(certificate) {
                Some(Ok(key)) => {
                    let named = tls.hosts.clone().unwrap_or_else(|| of_rules().collect());
                    named.iter().for_each(|host| known.push(&hosts::pattern(host), policy.namespace(), key.clone()));
                    keys.push(key);
                }
                Some(Err(error)) => warnings.add(ingress, "InvalidSecret", format!("Secret {name:?}: {error}")),
                None => warnings.add(ingress, "MissingSecret", format!("there is no Secret {name:?}")),
            }
        }
        // ingress-nginx also uses a certificate for the unlisted hosts that it is valid for.
        for key in keys {
            let Some(Ok(leaf)) = key.cert.first().cloned().map(pki::Certificate::from_der) else { continue };
            let valid = of_rules().filter(|_| policy.global.is_some()).chain(policy.extra_hosts()).filter(|host| leaf.is_for(host));
            valid.for_each(|host| known.push(&hosts::pattern(&host), policy.namespace(), key.clone()));
        }
    }
}

impl Lookup for Table {
    fn service(&self, namespace: &str, name: &str) -> Option<Arc<Service>> {
        self.services.get(Some(namespace), name)
    }

    fn certificate(&self, namespace: &str, name: &str) -> Result<Arc<CertifiedKey>, String> {
        let secret = self.references.data(&Reference::new(Kind::Secret, namespace, name)).ok_or("not found")?;
        certificate(&secret).map_err(|error| error.to_string())
    }

    fn authorities(&self, namespace: &str, name: &str) -> Result<String, String> {
        let map = self.references.data(&Reference::new(Kind::ConfigMap, namespace, name)).ok_or("not found")?;
        let text = pem(&map, "ca.crt").map_err(|error| error.to_string())?;
        verified::authorities(text).map(|_| text.to_owned()).map_err(|error| format!("ca.crt: {error}"))
    }

    fn namespace_labels(&self, name: &str) -> BTreeMap<String, String> {
        self.namespaces.get(None, name).and_then(|namespace| namespace.metadata.labels.clone()).unwrap_or_default()
    }
}

fn certificate(secret: &Data) -> pki::Result<Arc<CertifiedKey>> {
    pki::tls::certified_key(pem(secret, "tls.crt")?, pem(secret, "tls.key")?).map(Arc::new)
}

//! Follows Ingresses and the objects of the Gateway API, their Services, slices and Secrets, and makes of them what requests are judged by.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use api::core::v1::{ConfigMap, Namespace, ObjectReference, Secret, Service, ServicePort};
use api::discovery::v1::EndpointSlice;
use api::networking::v1::{Ingress, IngressBackend, IngressClass};
use base::Tasks;
use client::{Client, EventType, Informer, Informers, Recorder, object_ref};
use hashbrown::{HashMap, HashSet};
use parking_lot::RwLock;
use tokio::sync::Notify;

use crate::action::Action;
use crate::annotations::Wishes;
use crate::certificates::{ByHost, Certificates};
use crate::gateway::{self, Look, Plan, Trust};
use crate::listen::{Doors, Gate};
use crate::ownership::{self, Claimant, Conflict, Owners, Record, SHARE_ANNOTATION};
use crate::pool::Backends;
use crate::routes::{Age, Backend, Routes, age, path_match};
use crate::targets::{Targets, port_of};
use crate::{CONTROLLER, Error, hosts, status, verified};

/// Changes of one moment are taken together.
const GATHER: Duration = Duration::from_millis(20);
/// For a port that could not be opened and a record that could not be saved.
const RETRY: Duration = Duration::from_secs(5);
const SERVICE_OF_SLICE: &str = "kubernetes.io/service-name";
const BY_SERVICE: &str = "service";
const DEFAULT_CLASS: &str = "ingressclass.kubernetes.io/is-default-class";
const CLASS_ANNOTATION: &str = "kubernetes.io/ingress.class";

/// What every request needs.
pub struct State {
    pub view: RwLock<Arc<View>>,
    pub certificates: Arc<Certificates>,
    pub backends: Backends,
    pub https_port: u16,
}

#[derive(Default)]
pub struct View {
    pub routes: Routes,
    /// What comes in at ports of Gateways for TCP and UDP.
    pub whole: HashMap<Gate, Arc<Action>>,
    pub targets: HashMap<Backend, Targets>,
}

impl State {
    pub fn new(https_port: u16) -> Result<Self, Error> {
        let certificates = Arc::new(Certificates::new()?);
        Ok(Self { view: RwLock::default(), certificates, backends: Backends::new()?, https_port })
    }
}

struct Watch {
    classes: Informer<IngressClass>,
    ingresses: Informer<Ingress>,
    services: Informer<Service>,
    slices: Informer<EndpointSlice>,
    secrets: Informer<Secret>,
    namespaces: Informer<Namespace>,
    recorder: Recorder,
    /// The ways to pods that have to prove who they are.
    secured: HashMap<Trust, Option<Backends>>,
    /// Followed from the first one on that somebody asks for.
    maps: OnceLock<Informer<ConfigMap>>,
    informers: Informers,
    changed: Arc<Notify>,
    /// What was said of which version of an Ingress.
    told: HashSet<String>,
}

/// Runs until the tasks stop.
pub fn start(client: &Client, installer: Option<&Client>, state: &Arc<State>, mut doors: Doors, reached_at: &[IpAddr], tasks: &Tasks) {
    let (client, installer, state, group) = (client.clone(), installer.cloned(), state.clone(), tasks.clone());
    let reached_at = reached_at.to_vec();
    tasks.spawn_critical("ingress-watch", async move {
        let changed = Arc::new(Notify::new());
        let mut watch = Watch::new(&client, &group, &changed);
        let mut record = Record::load(installer.as_ref().unwrap_or(&client)).await;
        let gateways = installer.map(|installer| gateway::follow(installer, &client, &group, &changed)).unwrap_or_default();
        status::ensure_class(&client, &watch.classes).await;
        watch.synced().await;
        loop {
            let ours = watch.ours();
            let listed = gateways.get().map(gateway::Objects::listed_kinds).unwrap_or_default();
            let world = match gateways.get() {
                Some(objects) => objects.world(&mut doors, &watch, &reached_at).await,
                None => None,
            };
            let mut claimants = known_claimants(&ours, &record, &listed);
            claimants.extend(world.iter().flat_map(|world| world.claimants()));
            let (mut owners, conflicts) = Owners::decide(doors.ingress_ports, &record.claims, claimants);
            record.claims = std::mem::take(&mut owners.granted);
            let owners = Arc::new(owners);
            let has_refused_ports = world.as_ref().is_some_and(|world| !world.refused.is_empty());
            let mut plan = world.map(|world| gateway::World { owners: owners.clone(), ..world }.plan()).unwrap_or_default();
            conflicts.iter().for_each(|conflict| watch.report(conflict));
            let mut certificates = std::mem::take(&mut plan.certificates);
            // Of two for one host that of the Ingress is shown.
            let mut for_https = watch.certificates(&ours);
            for_https.append(certificates.remove(&state.https_port).unwrap_or_default());
            certificates.insert(state.https_port, for_https);
            let statuses = std::mem::take(&mut plan.statuses);
            let view = watch.view(&ours, plan, owners.clone());
            record.save().await;
            state.certificates.set(certificates, owners);
            *state.view.write() = Arc::new(view);
            status::publish(&client, &ours, &watch.ingresses.list(), &reached_at).await;
            gateway::publish(&client, statuses).await;
            tokio::select! {
                () = changed.notified() => {}
                () = tokio::time::sleep(RETRY), if has_refused_ports || !record.is_saved() => {}
            }
            tokio::time::sleep(GATHER).await;
        }
    });
}

/// The Ingresses' claims, and the recorded ones of Gateway API kinds that are not `listed` yet: Ingresses are served before that.
fn known_claimants(ingresses: &[Arc<Ingress>], record: &Record, listed: &[&str]) -> Vec<Claimant> {
    let pending = record.claims.iter().filter(|claim| claim.kind != ownership::INGRESS && !listed.contains(&claim.kind.as_str()));
    let pending = pending.map(|claim| Claimant { claim: claim.clone(), age: Age::default(), object: None });
    ingresses.iter().flat_map(|ingress| ownership::claimants(ingress)).chain(pending).collect()
}

fn noted<K: client::meta::Object<DynamicType = ()>>(informer: &Informer<K>, changed: &Arc<Notify>) {
    let changed = changed.clone();
    informer.on_change(move |_| changed.notify_one());
}

impl Watch {
    fn new(client: &Client, tasks: &Tasks, changed: &Arc<Notify>) -> Self {
        let informers = Informers::new(client.clone(), tasks.clone());
        let slices = informers.of::<EndpointSlice>();
        slices.index(BY_SERVICE, |slice| {
            let name = slice.metadata.labels.as_ref().and_then(|labels| labels.get(SERVICE_OF_SLICE));
            name.map(|name| format!("{}/{name}", slice.metadata.namespace.as_deref().unwrap_or_default())).into_iter().collect()
        });
        let watch = Self {
            classes: informers.of(),
            ingresses: informers.of(),
            services: informers.of(),
            slices,
            secrets: informers.selected("type=kubernetes.io/tls", ""),
            namespaces: informers.of(),
            recorder: Recorder::new(client.clone(), "oxikube-ingress", ""),
            secured: HashMap::new(),
            maps: OnceLock::new(),
            informers,
            changed: changed.clone(),
            told: HashSet::new(),
        };
        noted(&watch.classes, changed);
        noted(&watch.ingresses, changed);
        noted(&watch.services, changed);
        noted(&watch.slices, changed);
        noted(&watch.secrets, changed);
        noted(&watch.namespaces, changed);
        watch
    }

    async fn synced(&self) {
        tokio::join!(self.classes.synced(), self.ingresses.synced(), self.services.synced(), self.slices.synced());
        tokio::join!(self.secrets.synced(), self.namespaces.synced());
    }

    /// Those of our classes; those without a class where one of ours is the default. The oldest first.
    fn ours(&self) -> Vec<Arc<Ingress>> {
        let classes = self.classes.list();
        let own = classes.iter().filter(|class| class.spec.as_ref().and_then(|spec| spec.controller.as_deref()) == Some(CONTROLLER));
        let own: Vec<&Arc<IngressClass>> = own.collect();
        let is_default = |class: &&Arc<IngressClass>| {
            class.metadata.annotations.as_ref().and_then(|all| all.get(DEFAULT_CLASS)).is_some_and(|value| value == "true")
        };
        let takes_all = own.iter().any(is_default);
        let is_ours = |ingress: &Arc<Ingress>| {
            let of_spec = ingress.spec.as_ref().and_then(|spec| spec.ingress_class_name.as_deref());
            let annotated = ingress.metadata.annotations.as_ref().and_then(|all| all.get(CLASS_ANNOTATION)).map(String::as_str);
            match of_spec.or(annotated) {
                Some(wanted) => own.iter().any(|class| class.metadata.name.as_deref() == Some(wanted)),
                None => takes_all,
            }
        };
        let mut ours: Vec<Arc<Ingress>> = self.ingresses.list().into_iter().filter(is_ours).collect();
        ours.sort_by_cached_key(|ingress| age(&ingress.metadata));
        ours
    }

    fn view(&mut self, ours: &[Arc<Ingress>], plan: Plan, owners: Arc<Owners>) -> View {
        let mut routes = Routes::new(ours, plan.entries, plan.listeners, owners);
        for (ingress, host) in std::mem::take(&mut routes.alone) {
            self.tell(&ingress, "CanaryAlone", &format!("no other Ingress has this path of host {host:?}, so the canary gets no requests"));
        }
        self.secured.retain(|trust, _| plan.trusts.values().flatten().any(|wanted| wanted == trust));
        let mut targets = HashMap::new();
        for backend in routes.backends().chain(plan.whole.values().flat_map(|action| action.backends())) {
            let Some(service) = self.services.get(Some(&backend.namespace), &backend.service) else { continue };
            let slices = self.slices.by_index(BY_SERVICE, &format!("{}/{}", backend.namespace, backend.service));
            if let Some(mut found) = Targets::new(&service, &backend.port, &slices) {
                let port = port_of(&service, &backend.port).and_then(|port| port.name.clone());
                let place = |port| (backend.namespace.clone(), backend.service.clone(), port);
                let trust = plan.trusts.get(&place(port)).or_else(|| plan.trusts.get(&place(None)));
                found.secured = trust.map(|trust| trust.as_ref().and_then(|trust| self.secured(trust)));
                targets.insert(backend.clone(), found);
            }
        }
        for ingress in ours {
            for fault in Wishes::of(ingress.metadata.annotations.as_ref()).1 {
                self.tell(ingress, "InvalidAnnotation", &fault);
            }
            for (reason, fault) in self.unserved(ingress) {
                self.tell(ingress, reason, &fault);
            }
        }
        View { routes, whole: plan.whole, targets }
    }

    /// Connections stay open while nothing changes.
    fn secured(&mut self, trust: &Trust) -> Option<Backends> {
        let make = || Backends::verified(trust).inspect_err(|error| tracing::warn!(error, "cannot apply a BackendTLSPolicy")).ok();
        self.secured.entry(trust.clone()).or_insert_with(make).clone()
    }

    /// Paths and backends that the API allows and nothing here serves, with a reason each.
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
            let spec = service.spec.as_ref()?;
            if spec.type_.as_deref() == Some("ExternalName") {
                let text = format!("the Service {name:?} is of type ExternalName, and only Services with pods are served");
                return Some(("UnsupportedBackend", text));
            }
            let is_it = |own: &ServicePort| match &port.name {
                Some(wanted) => own.name.as_ref() == Some(wanted),
                None => Some(own.port) == port.number,
            };
            let shown = port.name.clone().unwrap_or_else(|| port.number.unwrap_or_default().to_string());
            let has_port = spec.ports.iter().flatten().any(is_it);
            (!has_port).then(|| ("MissingBackend", format!("the Service {name:?} has no port {shown}")))
        };
        let wishes = Wishes::of(ingress.metadata.annotations.as_ref()).0;
        let paths = spec.rules.iter().flatten().flat_map(|rule| rule.http.iter().flat_map(|http| &http.paths));
        let wrong = paths.filter_map(|path| path_match(&wishes, path).err()).map(|error| ("InvalidPath", error.to_string()));
        spec.default_backend.iter().chain(of_rules).filter_map(fault).chain(wrong).collect()
    }

    fn certificates(&mut self, ours: &[Arc<Ingress>]) -> ByHost {
        let mut known = ByHost::default();
        for ingress in ours {
            let Some(spec) = &ingress.spec else { continue };
            for tls in spec.tls.iter().flatten() {
                let Some(name) = tls.secret_name.as_deref().filter(|name| !name.is_empty()) else { continue };
                let secret = self.secrets.get(ingress.metadata.namespace.as_deref(), name);
                let key = match secret.as_deref().map(certificate) {
                    Some(Ok(key)) => Arc::new(key),
                    Some(Err(error)) => {
                        self.tell(ingress, "InvalidSecret", &format!("Secret {name:?}: {error}"));
                        continue;
                    }
                    None => {
                        self.tell(ingress, "MissingSecret", &format!("there is no Secret {name:?} of type kubernetes.io/tls"));
                        continue;
                    }
                };
                let named = tls
                    .hosts
                    .iter()
                    .flatten()
                    .chain(spec.rules.iter().flatten().filter(|_| tls.hosts.is_none()).filter_map(|rule| rule.host.as_ref()));
                // As with paths, a later Ingress takes no host from an older one.
                for host in named {
                    known.push(&hosts::pattern(host), ingress.metadata.namespace.as_deref().unwrap_or_default(), key.clone());
                }
            }
        }
        known
    }

    fn report(&mut self, Conflict { owner, rejected }: &Conflict) {
        let (Some(winner), Some(loser)) = (&owner.object, &rejected.object) else { return };
        let host = format!("{}{}", if rejected.claim.host.starts_with('.') { "*" } else { "" }, rejected.claim.host);
        let (first, other) = (&owner.claim.namespace, &rejected.claim.namespace);
        let text = format!(
            "host {host:?} belongs to namespace {first:?}, so rules and certificates for it from namespace {other:?} are ignored; \
             the owner can allow them with the annotation {SHARE_ANNOTATION}"
        );
        [winner, loser].into_iter().for_each(|object| self.warn(object, "HostConflict", &text));
    }

    fn tell(&mut self, ingress: &Ingress, reason: &str, text: &str) {
        self.warn(&object_ref(ingress), reason, text);
    }

    /// An event, once for each version of the object.
    fn warn(&mut self, object: &ObjectReference, reason: &str, text: &str) {
        let version = object.resource_version.as_deref().unwrap_or_default();
        let id = format!("{}/{version}/{text}", object.uid.as_deref().unwrap_or_default());
        if self.told.len() > 10_000 {
            self.told.clear();
        }
        if self.told.insert(id) {
            self.recorder.event(object, EventType::Warning, reason, "Configure", text);
        }
    }
}

impl Look for Watch {
    fn service(&self, namespace: &str, name: &str) -> Option<Arc<Service>> {
        self.services.get(Some(namespace), name)
    }

    fn certificate(&self, namespace: &str, name: &str) -> Result<Arc<rustls::sign::CertifiedKey>, String> {
        let secret = self.secrets.get(Some(namespace), name);
        certificate(&*secret.ok_or("there is none of type kubernetes.io/tls")?).map(Arc::new)
    }

    fn authorities(&self, namespace: &str, name: &str) -> Result<String, String> {
        let maps = self.maps.get_or_init(|| {
            let maps = self.informers.of();
            noted(&maps, &self.changed);
            maps
        });
        let map = maps.get(Some(namespace), name).ok_or("there is none")?;
        let text = map.data.as_ref().and_then(|data| data.get("ca.crt")).ok_or("ca.crt is missing")?;
        verified::authorities(text).map(|_| text.clone()).map_err(|error| format!("ca.crt: {error}"))
    }

    fn namespace_labels(&self, name: &str) -> BTreeMap<String, String> {
        self.namespaces.get(None, name).and_then(|namespace| namespace.metadata.labels.clone()).unwrap_or_default()
    }
}

fn certificate(secret: &Secret) -> Result<rustls::sign::CertifiedKey, String> {
    let text = |name: &str| {
        let bytes = secret.data.as_ref().and_then(|data| data.get(name)).ok_or_else(|| format!("{name} is missing"))?;
        std::str::from_utf8(&bytes.0).map_err(|_| format!("{name} is not PEM text"))
    };
    pki::tls::certified_key(text("tls.crt")?, text("tls.key")?).map_err(|error| error.to_string())
}

//! Gives Services of type LoadBalancer addresses of nodes or of a pool, where no cloud has a load balancer for them. Upstream's controller of this name asks a cloud
//! (k8s.io/cloud-provider, service/controller.go); its events are kept.

mod ownership;
mod plan;
mod pool;

use std::collections::{BTreeSet, HashMap};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use api::core::v1::{Node, Service};
use api::discovery::v1::{EndpointConditions, EndpointSlice};
use api::virtual_ip::IpRange;
use client::{Api, Client, EventType, Informer, ObjectKey, Recorder, WorkQueue, key_of};
use kube::api::{Patch, PatchParams};
use parking_lot::Mutex;
use serde_json::{Value, json};

use self::ownership::{Claim, FIELD_MANAGER, History};
use self::plan::{is_balanced, is_local, present, view};
use crate::context::Context;
use crate::frame::{Controller, Error, Next, Result};

const SERVICE_ACCOUNT: &str = "service-controller";
const SERVICE_OF_SLICE: &str = "kubernetes.io/service-name";
/// Indexes: Services that want addresses here or have some, Services by their node ports and external ports, and slices by their Service.
const BALANCED: &str = "balanced";
const BY_PORT: &str = "node-address-port";
const BY_ADDRESS: &str = "load-balancer-address";
const BY_SERVICE: &str = "service";

pub struct ServiceLb {
    services: Informer<Service>,
    nodes: Informer<Node>,
    slices: Informer<EndpointSlice>,
    /// Empty: the nodes' addresses are used.
    pool: Vec<IpRange>,
    client: Client,
    recorder: Recorder,
    /// Why a Service has no address: said once.
    told: Mutex<HashMap<ObjectKey, String>>,
    /// By UID.
    histories: Mutex<HashMap<Option<String>, History>>,
}

/// Also if it has changed its type: then its addresses go.
fn is_ours(service: &Service) -> bool {
    is_balanced(service) || (is_former(service) && !present(service).is_empty())
}

fn is_former(service: &Service) -> bool {
    service.spec.as_ref().is_some_and(|spec| spec.type_.as_deref() != Some("LoadBalancer"))
}

/// Terminating endpoints count: without its address, a node would refuse the clients that they still serve.
fn is_serving(conditions: &EndpointConditions) -> bool {
    conditions.ready != Some(false) || conditions.serving == Some(true)
}

fn service_of(slice: &EndpointSlice) -> Option<ObjectKey> {
    let name = slice.metadata.labels.as_ref()?.get(SERVICE_OF_SLICE)?;
    Some(ObjectKey::new(slice.metadata.namespace.clone()?, name.clone()))
}

impl ServiceLb {
    pub fn new(context: &Context, pool: &[IpRange]) -> Self {
        let (services, slices) = (context.informer::<Service>(), context.informer::<EndpointSlice>());
        services.index(BALANCED, |service| if is_ours(service) { vec![BALANCED.to_owned()] } else { Vec::new() });
        services.index(BY_ADDRESS, |service| present(service).iter().map(IpAddr::to_string).collect());
        services.index(BY_PORT, plan::claims);
        slices.index(BY_SERVICE, |slice| service_of(slice).iter().map(ObjectKey::to_string).collect());
        let (client, recorder) = (context.client(SERVICE_ACCOUNT), context.recorder(SERVICE_ACCOUNT));
        Self {
            services,
            nodes: context.informer(),
            slices,
            pool: pool.to_vec(),
            client,
            recorder,
            told: Mutex::default(),
            histories: Mutex::default(),
        }
    }

    /// The nodes that have serving endpoints of a Service.
    fn with_endpoints(&self, key: &ObjectKey) -> BTreeSet<String> {
        let slices = self.slices.by_index(BY_SERVICE, &key.to_string());
        let endpoints = slices.iter().flat_map(|slice| slice.endpoints.iter().flatten());
        let serving = endpoints.filter(|endpoint| endpoint.conditions.as_ref().is_none_or(is_serving));
        serving.filter_map(|endpoint| endpoint.node_name.clone()).collect()
    }

    async fn set(&self, service: &Service, addresses: &[IpAddr]) -> Result<()> {
        let key = key_of(service);
        let ingress = match addresses {
            [] => Value::Null,
            some => some.iter().map(|ip| json!({ "ip": ip, "ipMode": "VIP" })).collect(),
        };
        let patch = json!({ "metadata": { "resourceVersion": service.metadata.resource_version }, "status": { "loadBalancer": { "ingress": ingress } } });
        let api = Api::<Service>::namespaced(self.client.clone(), &key.namespace);
        let params = PatchParams { field_manager: Some(FIELD_MANAGER.into()), ..PatchParams::default() };
        let written = match api.patch_status(&key.name, &params, &Patch::Merge(patch)).await.map_err(Error::from) {
            // The change that came first triggers another reconcile.
            Err(error) if error.is_not_found() || error.is_conflict() => return Ok(()),
            outcome => outcome?,
        };
        if let Some(history) = self.histories.lock().get_mut(&service.metadata.uid) {
            history.wrote(service, &written, base::clock::monotonic());
        }
        if !addresses.is_empty() {
            self.recorder.event(&client::object_ref(service), EventType::Normal, "EnsuredLoadBalancer", "", "Ensured load balancer");
        }
        Ok(())
    }

    /// Reads the Services that have changed, to learn who wrote their status.
    async fn observe(&self, cached: Vec<Arc<Service>>) -> Result<Vec<(Arc<Service>, History)>> {
        let (now, mut observed) = (base::clock::monotonic(), Vec::new());
        for mut service in cached {
            let mut history = self.histories.lock().get(&service.metadata.uid).cloned().unwrap_or_else(|| History::new(now));
            if history.version != service.metadata.resource_version {
                let key = key_of(&*service);
                let live = Api::<Service>::namespaced(self.client.clone(), &key.namespace).get_opt(&key.name).await?;
                let Some(live) = live.filter(|live| is_balanced(live) && live.metadata.uid == service.metadata.uid) else { continue };
                history.observe(&live, now);
                service = Arc::new(live);
            }
            observed.push((service, history));
        }
        *self.histories.lock() = observed.iter().map(|(service, history)| (service.metadata.uid.clone(), history.clone())).collect();
        Ok(observed)
    }

    /// The Services that no other load balancer claims, and when that may change by itself.
    fn unclaimed(&self, observed: Vec<(Arc<Service>, History)>) -> (Vec<Arc<Service>>, Option<Duration>) {
        let has_rival = observed.iter().any(|(_, history)| history.is_foreign());
        let (mut ours, mut delays) = (Vec::new(), Vec::new());
        for (service, history) in observed {
            let report = |cause: &str| {
                self.report(
                    &service,
                    EventType::Normal,
                    "LeftToOtherLoadBalancer",
                    format!("The built-in load balancer skips this Service: {cause}"),
                )
            };
            match history.claim(&service, has_rival, base::clock::monotonic()) {
                Claim::Ours => ours.push(service),
                Claim::Foreign(manager) => report(&format!("{manager:?} manages its addresses")),
                Claim::Undecided(delay) => delays.push(delay),
                Claim::Contested(delay) => {
                    report("another controller keeps removing its addresses");
                    delays.push(delay);
                }
            }
        }
        (ours, delays.into_iter().min())
    }

    fn plan(&self, balanced: Vec<Arc<Service>>) -> Vec<(Arc<Service>, plan::Outcome)> {
        let keys =
            |index, value: &str| -> Vec<ObjectKey> { self.services.by_index(index, value).iter().map(|other| key_of(&**other)).collect() };
        if !self.pool.is_empty() {
            return pool::plan(balanced, &self.pool, &self.nodes.list(), |ip| !keys(BY_ADDRESS, &ip.to_string()).is_empty());
        }
        let kubernetes = self.services.get(Some("default"), "kubernetes");
        plan::plan(balanced, &self.nodes.list(), kubernetes.as_deref(), |key| self.with_endpoints(key), |claim| keys(BY_PORT, claim))
    }

    fn report(&self, service: &Service, type_: EventType, reason: &'static str, note: String) {
        if self.told.lock().insert(key_of(service), note.clone()).as_ref() != Some(&note) {
            self.recorder.event(&client::object_ref(service), type_, reason, "", note);
        }
    }
}

impl Controller for ServiceLb {
    type Key = &'static str;

    fn name(&self) -> &'static str {
        "service-lb-controller"
    }

    fn watch(&self, queue: &WorkQueue<&'static str>) {
        let changed = queue.clone();
        self.services.on_change(move |delta| {
            if [delta.old(), delta.current()].into_iter().flatten().any(|service| is_ours(service) || !plan::claims(service).is_empty()) {
                changed.add("all");
            }
        });
        let changed = queue.clone();
        self.nodes.on_change(move |delta| {
            if delta.old().map(|node| view(node)) != delta.current().map(|node| view(node)) {
                changed.add("all");
            }
        });
        let (changed, services) = (queue.clone(), self.services.clone());
        self.slices.on_change(move |delta| {
            let service = service_of(delta.object()).and_then(|key| services.get_key(&key));
            if service.is_some_and(|service| is_balanced(&service) && is_local(&service)) {
                changed.add("all");
            }
        });
    }

    async fn synced(&self) {
        tokio::join!(self.services.synced(), self.nodes.synced(), self.slices.synced());
    }

    async fn reconcile(&self, _: &&'static str) -> Result<Next> {
        let (former, balanced): (Vec<_>, Vec<_>) =
            self.services.by_index(BALANCED, BALANCED).into_iter().partition(|service| is_former(service));
        self.told.lock().retain(|key, _| balanced.iter().any(|service| key_of(&**service) == *key));
        let (balanced, delay) = self.unclaimed(self.observe(balanced).await?);
        let next = delay.map_or(Next::Done, Next::After);
        // Thousands of nodes may come one by one.
        if former.is_empty() && balanced.is_empty() {
            return Ok(next);
        }
        for (service, outcome) in self.plan(balanced) {
            let addresses = match outcome {
                Ok(addresses) => {
                    self.told.lock().remove(&key_of(&*service));
                    addresses
                }
                Err(reason) => {
                    let note = format!("Error syncing load balancer: failed to ensure load balancer: {reason}");
                    self.report(&service, EventType::Warning, "SyncLoadBalancerFailed", note);
                    Vec::new()
                }
            };
            if present(&service) != addresses {
                self.set(&service, &addresses).await?;
            }
        }
        for service in former {
            self.set(&service, &[]).await?;
        }
        Ok(next)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_terminating_endpoint_keeps_its_node_while_it_serves() {
        let terminating = |serving| EndpointConditions { ready: Some(false), serving: Some(serving), terminating: Some(true) };
        assert!(is_serving(&terminating(true)) && !is_serving(&terminating(false)));
    }
}

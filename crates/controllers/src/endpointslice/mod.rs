//! Keeps the EndpointSlices of Services with selectors.

mod plan;
#[cfg(test)]
mod tests;
mod zones;

use std::collections::HashMap;
use std::sync::Arc;

use api::core::v1::{Node, Service};
use api::discovery::v1::EndpointSlice;
use client::known::KnownPod;
use client::{Api, Client, EventType, Informer, ObjectKey, Recorder, WorkQueue};
use kube::api::{DeleteParams, PostParams};
use parking_lot::Mutex;

use self::plan::{MANAGED_BY, MANAGER, SERVICE_NAME, Snapshot};
use crate::common::{built_in, pods, services};
use crate::context::Context;
use crate::expectations::{Expectations, LOOK_AGAIN};
use crate::frame::{Controller, Error, Next, Result};

const SERVICE_ACCOUNT: &str = "endpointslice-controller";
const BY_SERVICE: &str = "service";
/// Index of the Services that are shared out among zones.
const ZONED: &str = "zoned";

pub struct EndpointSliceController {
    services: Informer<Service>,
    pods: Informer<KnownPod>,
    nodes: Informer<Node>,
    slices: Informer<EndpointSlice>,
    client: Client,
    recorder: Recorder,
    written: Expectations,
    zones: Arc<Mutex<zones::Totals>>,
    max_per_slice: usize,
}

impl EndpointSliceController {
    pub fn new(context: &Context, max_per_slice: usize) -> Self {
        let slices = context.informer::<EndpointSlice>();
        slices.index(BY_SERVICE, |slice| service_of(slice).map(|key| key.to_string()).into_iter().collect());
        let services = context.informer::<Service>();
        services.index(ZONED, |service| zones::is_asked_for(service).then(|| ZONED.to_owned()).into_iter().collect());
        Self {
            services,
            pods: context.informer(),
            nodes: context.informer(),
            slices,
            client: context.client(SERVICE_ACCOUNT),
            recorder: Recorder::new(context.client(SERVICE_ACCOUNT), "endpoint-slice-controller", ""),
            written: Expectations::default(),
            zones: Arc::default(),
            max_per_slice,
        }
    }

    fn snapshot(&self, key: &ObjectKey, service: Arc<Service>) -> Option<Snapshot> {
        let selector = services::selector(&service).filter(|_| !built_in::is_default_dns(&service))?;
        let pods = built_in::extend(self.pods.select(&key.namespace, &selector), &service, &self.nodes);
        let names = pods.iter().filter_map(|pod| pod.node_name());
        let nodes: HashMap<String, Arc<Node>> = names.filter_map(|name| Some((name.to_owned(), self.nodes.get(None, name)?))).collect();
        let slices = self.slices.by_index(BY_SERVICE, &key.to_string());
        let zones = zones::is_asked_for(&service).then(|| self.zones.lock().sizes());
        Some(Snapshot { service, pods, nodes, slices, zones, max_per_slice: self.max_per_slice })
    }

    async fn apply(&self, key: &ObjectKey, plan: plan::Plan) -> Result<()> {
        let api = Api::<EndpointSlice>::namespaced(self.client.clone(), &key.namespace);
        for slice in &plan.create {
            match api.create(&PostParams::default(), slice).await.map_err(Error::from) {
                Ok(slice) => self.written.changed(key, &slice),
                Err(error) if error.is_namespace_terminating() => return Ok(()),
                Err(error) => return Err(error),
            }
        }
        for slice in &plan.update {
            let slice = api.replace(slice.metadata.name.as_deref().unwrap_or_default(), &PostParams::default(), slice).await?;
            self.written.changed(key, &slice);
        }
        for slice in &plan.delete {
            match api.delete(slice.metadata.name.as_deref().unwrap_or_default(), &DeleteParams::default()).await.map_err(Error::from) {
                Ok(_) => self.written.deleted(key, &**slice),
                Err(error) if error.is_not_found() => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

/// The Service of a slice that this controller manages.
fn service_of(slice: &EndpointSlice) -> Option<ObjectKey> {
    let labels = slice.metadata.labels.as_ref()?;
    let ours = labels.get(MANAGED_BY).is_some_and(|manager| manager == MANAGER);
    let name = labels.get(SERVICE_NAME).filter(|_| ours)?;
    Some(ObjectKey::new(slice.metadata.namespace.as_deref().unwrap_or_default(), name.as_str()))
}

/// Puts the Services that select a changed pod on the queue.
pub fn watch_pods(pods: &Informer<KnownPod>, services: &Informer<Service>, queue: &WorkQueue<ObjectKey>) {
    let (services, queue) = (services.index_selectors(services::selector).clone(), queue.clone());
    pods.on_change(move |delta| {
        if let (Some(old), Some(new)) = (delta.old(), delta.current())
            && !matters(old, new)
        {
            return;
        }
        let relabelled = delta.old().filter(|old| old.metadata.labels != delta.object().metadata.labels);
        for pod in relabelled.into_iter().chain([delta.object()]) {
            services.selecting(&pod.metadata).iter().for_each(|service| queue.add(client::key_of(&**service)));
        }
    });
}

/// Whether endpoints can differ between two states of a pod.
fn matters(old: &KnownPod, new: &KnownPod) -> bool {
    fn facts(pod: &KnownPod) -> impl PartialEq + '_ {
        let addresses = pod.status.as_ref().map(|status| (&status.pod_ip, &status.pod_ips));
        let states = (pods::is_ready(pod), pods::is_terminating(pod), pods::is_finished(pod));
        (states, addresses, pod.node_name(), &pod.metadata.labels)
    }
    facts(old) != facts(new)
}

impl Controller for EndpointSliceController {
    type Key = ObjectKey;

    fn name(&self) -> &'static str {
        "endpointslice-controller"
    }

    fn watch(&self, queue: &WorkQueue<ObjectKey>) {
        let services = queue.clone();
        self.services.on_change(move |delta| services.add(client::key_of(&**delta.object())));
        let slices = queue.clone();
        self.slices.on_change(move |delta| {
            [delta.old(), delta.current()].into_iter().flatten().filter_map(|slice| service_of(slice)).for_each(|key| slices.add(key))
        });
        watch_pods(&self.pods, &self.services, queue);
        built_in::watch(&self.nodes, &self.services, queue);
        let (services, queue, totals) = (self.services.clone(), queue.clone(), self.zones.clone());
        self.nodes.on_change(move |delta| {
            let [old, new] = [delta.old(), delta.current()].map(|node| node.and_then(|node| zones::share(node)));
            if old != new {
                totals.lock().replace(old, new);
                services.by_index(ZONED, ZONED).iter().for_each(|service| queue.add(client::key_of(&**service)));
            }
        });
    }

    async fn synced(&self) {
        self.services.synced().await;
        self.pods.synced().await;
        self.nodes.synced().await;
        self.slices.synced().await;
    }

    async fn reconcile(&self, key: &ObjectKey) -> Result<Next> {
        let Some(service) = self.services.get_key(key).filter(|service| service.metadata.deletion_timestamp.is_none()) else {
            // The garbage collector deletes the slices: the Service owns them.
            self.written.forget(key);
            return Ok(Next::Done);
        };
        if !self.written.seen(key, &self.slices) {
            return Ok(Next::After(LOOK_AGAIN));
        }
        let Some(snapshot) = self.snapshot(key, service.clone()) else { return Ok(Next::Done) };
        let count = snapshot.pods.len();
        let mut plan = plan::plan(&snapshot);
        if let Some(why) = plan.unshared.take() {
            self.recorder.event(&client::object_ref(&*service), EventType::Warning, "TopologyAwareHintsDisabled", "", why);
        }
        if let Err(error) = self.apply(key, plan).await {
            if !error.is_conflict() {
                let note = format!("Error updating Endpoint Slices for Service {key}: {error}");
                self.recorder.event(&client::object_ref(&*service), EventType::Warning, "FailedToUpdateEndpointSlices", "", note);
            }
            return Err(error);
        }
        Ok(Next::by_size(count))
    }
}

//! Keeps the EndpointSlices of kube-dns: one per node and address family, which that node prefers. They point to DNS pods while the cluster
//! has a ready one, and otherwise to the nodes' built-in servers. Earlier releases own the same slices, so a rollback leaves none stale.

mod plan;

use std::sync::{Arc, OnceLock};

use api::core::v1::{Node, Service};
use api::discovery::v1::EndpointSlice;
use client::known::KnownPod;
use client::{Api, Informer, ResourceExt, WorkQueue};
use kube::api::PostParams;
use parking_lot::Mutex;

pub use self::plan::LABEL;
use self::plan::{Backend, MANAGED_BY, Server, Snapshot};
use crate::common::built_in::{self, Component, DNS_SERVICE, NAMESPACE};
use crate::common::services;
use crate::context::Context;
use crate::frame::{Controller, Error, Next, Result};

/// The first control plane creates these for itself, so that its DNS does not wait for a controller.
pub const BOOTSTRAP_SLICES: [&str; 2] = ["kube-dns-oxikube", "kube-dns-oxikube-2"];
const BY_NODE: &str = "dns by node";
/// The key that chooses the backend. All other keys are node names.
const BACKEND: &str = "(backend)";

pub struct NodeDns {
    nodes: Informer<Node>,
    pods: Informer<KnownPod>,
    services: Informer<Service>,
    slices: Informer<EndpointSlice>,
    api: Api<EndpointSlice>,
    backend: Mutex<Option<Backend>>,
    queue: OnceLock<WorkQueue<String>>,
}

/// The node of a ready DNS pod.
fn node_of_pod(pod: &KnownPod) -> Option<String> {
    let (key, value) = Component::Dns.label();
    let is_dns = pod.metadata.namespace.as_deref() == Some(NAMESPACE) && pod.metadata.labels.as_ref()?.get(key)? == value;
    pod.node_name().filter(|_| is_dns && built_in::is_serving(pod)).map(str::to_owned)
}

fn is_bootstrap(slice: &EndpointSlice) -> bool {
    BOOTSTRAP_SLICES.contains(&slice.metadata.name.as_deref().unwrap_or_default())
}

/// The node of a slice that this controller manages.
fn node_of_slice(slice: &EndpointSlice) -> Option<String> {
    if slice.metadata.namespace.as_deref() != Some(NAMESPACE) || slice.labels().get(MANAGED_BY)? != "oxikube" {
        return None;
    }
    match is_bootstrap(slice) {
        true => Server::of_bootstrap(slice).map(|server| server.node.to_owned()),
        false => slice.owner_references().iter().find(|owner| owner.kind == "Node").map(|owner| owner.name.clone()),
    }
}

impl NodeDns {
    pub fn new(context: &Context) -> Self {
        let (pods, slices) = (context.informer::<KnownPod>(), context.informer::<EndpointSlice>());
        pods.index(BY_NODE, |pod| node_of_pod(pod).into_iter().collect());
        slices.index(BY_NODE, |slice| node_of_slice(slice).into_iter().collect());
        // It does to slices what that one does, and needs no more.
        let api = Api::namespaced(context.client("endpointslice-controller"), NAMESPACE);
        Self {
            nodes: context.informer(),
            pods,
            services: context.informer(),
            slices,
            api,
            backend: Mutex::default(),
            queue: OnceLock::new(),
        }
    }

    fn pod_backend(&self) -> Option<Backend> {
        let service = self.services.get(Some(NAMESPACE), DNS_SERVICE)?;
        let (selector, pods) = (services::selector(&service)?, self.pods.list_in(NAMESPACE));
        let has_pod = pods.iter().any(|pod| selector.matches_opt(pod.metadata.labels.as_ref()) && built_in::is_serving(pod));
        has_pod.then_some(if built_in::is_default_dns(&service) { Backend::Pods } else { Backend::Selector })
    }

    fn choose_backend(&self) {
        let backend = self.pod_backend().unwrap_or(Backend::Nodes);
        let has_changed = self.backend.lock().replace(backend) != Some(backend);
        if let Some(queue) = self.queue.get().filter(|_| has_changed) {
            self.nodes.list().iter().for_each(|node| queue.add(node.name_any()));
            // A bootstrap slice outlives its node.
            self.slices.list_in(NAMESPACE).iter().filter_map(|slice| node_of_slice(slice)).for_each(|node| queue.add(node));
        }
    }

    /// Node names can collide in slice names (`a` and `a-ipv6`), also with the bootstrap slices. A node never gets another one's slice.
    fn with_free_name(&self, mut wanted: EndpointSlice) -> EndpointSlice {
        let uid = wanted.owner_references().first().map_or("", |owner| owner.uid.as_str());
        let unique = format!("kube-dns.{uid}.{}", wanted.address_type.to_lowercase());
        let is_taken =
            self.slices.get(Some(NAMESPACE), &wanted.name_any()).is_some_and(|present| node_of_slice(&present) != node_of_slice(&wanted));
        if is_taken || is_bootstrap(&wanted) || self.slices.get(Some(NAMESPACE), &unique).is_some() {
            wanted.metadata.name = Some(unique);
        }
        wanted
    }

    async fn write(&self, mut wanted: EndpointSlice, present: Option<&Arc<EndpointSlice>>) -> kube::Result<()> {
        let Some(present) = present else { return self.api.create(&PostParams::default(), &wanted).await.map(drop) };
        let is_same = present.endpoints.iter().flatten().eq(wanted.endpoints.iter().flatten()) && present.ports == wanted.ports;
        if !is_same || present.owner_references() != wanted.owner_references() {
            wanted.metadata.resource_version = present.metadata.resource_version.clone();
            self.api.replace(&present.name_any(), &PostParams::default(), &wanted).await?;
        }
        Ok(())
    }

    async fn publish(&self, name: &str, backend: Backend) -> kube::Result<()> {
        let snapshot =
            Snapshot { backend, name: name.to_owned(), node: self.nodes.get(None, name), pods: self.pods.by_index(BY_NODE, name) };
        let present = self.slices.by_index(BY_NODE, name);
        let mut wanted: Vec<_> = present
            .iter()
            .filter(|slice| is_bootstrap(slice))
            .filter_map(|slice| snapshot.bootstrap_slice(slice, self.nodes.is_empty()))
            .collect();
        // A node that joined under the first one's name has the label, and perhaps another address.
        if wanted.is_empty() || snapshot.node.as_ref().is_some_and(|node| node.labels().contains_key(LABEL)) {
            wanted = snapshot.slices().into_iter().map(|slice| self.with_free_name(slice)).collect();
        }
        for slice in &wanted {
            self.write(slice.clone(), present.iter().find(|present| present.metadata.name == slice.metadata.name)).await?;
        }
        for slice in &present {
            if wanted.iter().all(|wanted| wanted.metadata.name != slice.metadata.name) {
                self.api.delete(&slice.name_any(), &Default::default()).await?;
            }
        }
        Ok(())
    }
}

impl Controller for NodeDns {
    type Key = String;

    fn name(&self) -> &'static str {
        "node-dns-controller"
    }

    fn watch(&self, queue: &WorkQueue<String>) {
        self.queue.get_or_init(|| queue.clone()).add(BACKEND.into());
        let [nodes, pods, services, slices] = [(); 4].map(|()| queue.clone());
        self.nodes.on_change(move |delta| {
            let [old, new] =
                [delta.old(), delta.current()].map(|node| node.map(|node| (built_in::view(node), node.labels().get(LABEL), node.uid())));
            if old != new {
                nodes.add(delta.object().name_any());
            }
        });
        self.pods.on_change(move |delta| {
            if delta.object().metadata.namespace.as_deref() != Some(NAMESPACE) {
                return;
            }
            let states = [delta.old(), delta.current()];
            let [old, new] = states.map(|pod| pod.filter(|pod| built_in::is_serving(pod)).map(|pod| &pod.metadata.labels));
            if old != new {
                pods.add(BACKEND.into());
            }
            states.into_iter().flatten().filter_map(|pod| node_of_pod(pod)).for_each(|node| pods.add(node));
        });
        self.services.on_change(move |delta| {
            if delta.object().metadata.name.as_deref() == Some(DNS_SERVICE) {
                services.add(BACKEND.into());
            }
        });
        self.slices.on_change(move |delta| {
            if let Some(node) = node_of_slice(delta.object()) {
                slices.add(node);
            }
        });
    }

    async fn synced(&self) {
        tokio::join!(self.nodes.synced(), self.pods.synced(), self.services.synced(), self.slices.synced());
    }

    async fn reconcile(&self, key: &String) -> Result<Next> {
        if key == BACKEND {
            self.choose_backend();
            return Ok(Next::by_size(self.nodes.len()));
        }
        // The first choice queues all nodes.
        let Some(backend) = *self.backend.lock() else { return Ok(Next::Done) };
        match self.publish(key, backend).await.map_err(Error::from) {
            // The cache is behind.
            Err(error) if error.is_not_found() || error.is_already_exists() => Ok(Next::After(std::time::Duration::from_secs(1))),
            result => result.map(|()| Next::Done),
        }
    }
}

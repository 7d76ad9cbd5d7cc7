//! Makes the node's components reachable for a Prometheus in the cluster. A loopback endpoint also listens on the node's addresses, with
//! authentication, but only while a Service selects it (`controllers::built_in`).

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use api::core::v1::{Node, Service};
use base::Tasks;
use client::{Api, Client, Informer, Selection};
use codec::Codec;
use controllers::built_in::{ANNOTATION, Component, NAMESPACE};
use kube::api::{DynamicObject, PostParams};
use kube::core::{ApiResource, GroupVersionKind};
use node_state::Installation;
use node_state::config::Addon;
use node_state::report::Check;
use serde_json::json;
use steps::components::{self, has_arg};
use tokio::sync::{Notify, watch};

use crate::supervisor::Supervisor;

/// kubeadm's `--listen-metrics-urls`.
pub const DATASTORE_URL: &str = "http://127.0.0.1:2381";
const RETRY: Duration = Duration::from_secs(3);

#[derive(Clone)]
pub enum Listener {
    /// The component's own server, which authenticates.
    Tls(Arc<serve::Secure>),
    /// Adds authentication to the plain loopback endpoint.
    Relay,
}

#[derive(Clone)]
pub struct Target {
    component: Component,
    address: SocketAddr,
    /// `None`: the operator has already bound it to a reachable address.
    listener: Option<Listener>,
}

impl Target {
    /// An address that the operator has set is never widened.
    pub fn new(component: Component, address: SocketAddr, is_explicit: bool, listener: Listener) -> Option<Self> {
        let is_local = address.ip().is_loopback();
        (!(is_explicit && is_local)).then(|| Self { component, address, listener: is_local.then_some(listener) })
    }

    pub fn datastore(node: &Installation) -> Result<Option<Self>> {
        let configured = steps::etcd_config::etcd_options(node)?.listen_metrics_urls;
        let urls = configured.as_deref().unwrap_or(DATASTORE_URL).split(',');
        let mut addresses = urls.filter_map(|url| url.split_once("://")?.1.parse().ok());
        Ok(addresses.find_map(|address| Self::new(Component::Etcd, address, configured.is_some(), Listener::Relay)))
    }

    fn proxy(node: &Installation) -> Result<Option<Self>> {
        let config = &node.config;
        if !config.has(Addon::KubeProxy) {
            return Ok(None);
        }
        let in_document = config.kube_proxy.as_ref().and_then(|document| document["metricsBindAddress"].as_str());
        let is_explicit = in_document.is_some_and(|address| !address.is_empty())
            || ["metrics-bind-address", "config"].iter().any(|name| has_arg(&config.kube_proxy_arg, name));
        let address = components::kube_proxy(node, &node.addresses()?)?.metrics;
        Ok(address.and_then(|address| Self::new(Component::Proxy, address, is_explicit, Listener::Relay)))
    }

    async fn listen(&self, ips: &[IpAddr], client: &Client, tasks: &Tasks) -> Result<()> {
        for ip in ips {
            let address = SocketAddr::new(*ip, self.address.port());
            match &self.listener {
                Some(Listener::Tls(server)) => _ = serve::Secure::clone(server).start(address, self.component.label().1, tasks).await?,
                Some(Listener::Relay) => serve::relay::start(serve::plain::bind(address).await?, self.address, client.clone(), tasks),
                None => {}
            }
        }
        Ok(())
    }

    async fn follow(self, services: Informer<Service>, ips: Vec<IpAddr>, client: Client, supervisor: Supervisor, tasks: Tasks) {
        let (changed, name) = (Arc::new(Notify::new()), format!("{} metrics", self.component.label().1));
        let notify = changed.clone();
        services.on_change(move |_| notify.notify_one());
        let is_selected = || services.list().iter().any(|service| Component::selected_by(service) == Some(self.component));
        loop {
            supervisor.update(|report| _ = report.checks.remove(&name));
            while !is_selected() {
                changed.notified().await;
            }
            let listeners = tasks.child();
            if let Err(error) = self.listen(&ips, &client, &listeners).await {
                let warning = format!("{name} are not served on the node's port {}: {error}", self.address.port());
                supervisor.publish(&name, vec![Check::warning("metrics", &warning)]);
                tokio::time::sleep(RETRY).await;
            } else {
                while is_selected() {
                    changed.notified().await;
                }
            }
            listeners.stop();
            listeners.join().await;
        }
    }
}

/// `targets`: those of a control plane. `client` is the kubelet's, which may review tokens.
pub async fn start(
    node: &Installation,
    mut targets: Vec<Target>,
    client: Client,
    nodes: Informer<Node>,
    supervisor: &Supervisor,
) -> Result<()> {
    targets.extend(Target::proxy(node)?);
    let mut ports: Vec<_> = targets.iter().map(|target| format!("{}={}", target.component.metrics_port(), target.address.port())).collect();
    if node.config.has(Addon::Coredns) {
        ports.push(format!("53={0},{1}={1}", steps::labels::DNS_PORT, Component::Dns.metrics_port()));
    }
    let (ports, name, ips, reporter) =
        (watch::Sender::new(Some(ports.join(","))), node.name().to_owned(), node.addresses()?, supervisor.clone());
    let start = move |tasks: Tasks| {
        tasks.spawn_critical(
            "component ports",
            client::annotate_node(client.clone(), nodes.clone(), name.clone(), ANNOTATION, ports.subscribe()),
        );
        let services = Informer::start(&Api::<Service>::namespaced(client.clone(), NAMESPACE), Selection::new("", ""), &tasks);
        for target in &targets {
            tasks.spawn_critical(
                "scrape target",
                target.clone().follow(services.clone(), ips.clone(), client.clone(), reporter.clone(), tasks.clone()),
            );
        }
        std::future::ready(Ok(()))
    };
    supervisor.start("scrape-targets", start).await
}

/// kube-prometheus' manifests monitor two Services that they leave to the distribution. These exist while its ServiceMonitor CRD does.
pub async fn supply_discovery_services(admin: Client, tasks: Tasks) {
    let kind = ApiResource::from_gvk(&GroupVersionKind::gvk("apiextensions.k8s.io", "v1", "CustomResourceDefinition"));
    let selection = Selection::new("metadata.name=servicemonitors.monitoring.coreos.com", "");
    let definitions = Informer::start(&Api::<DynamicObject>::all_with(admin.clone(), &kind), selection, &tasks);
    let mut changes = definitions.subscribe();
    loop {
        let client::Delta::Added(definition) = changes.recv().await else { continue };
        let mut backoff = base::Backoff::new(RETRY, Duration::from_secs(300));
        while let Err(error) = create_discovery_services(&admin, &definition).await {
            tracing::warn!("cannot create the Services for kube-prometheus; retrying: {error:#}");
            tokio::time::sleep(backoff.next_delay()).await;
        }
    }
}

async fn create_discovery_services(admin: &Client, definition: &DynamicObject) -> Result<()> {
    const NAME: &str = "app.kubernetes.io/name";
    let (api, meta) = (Api::<Service>::namespaced(admin.clone(), NAMESPACE), &definition.metadata);
    let owner = json!({ "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition", "name": meta.name, "uid": meta.uid });
    for component in [Component::ControllerManager, Component::Scheduler] {
        let (key, name) = component.label();
        // A second Service would double the series.
        if !api.list(&kube::api::ListParams::default().labels(&format!("{NAME}={name}"))).await?.items.is_empty() {
            continue;
        }
        let service = Service::decode_value(&json!({
            "metadata": { "name": format!("{name}-prometheus-discovery"), "labels": { NAME: name }, "ownerReferences": [owner] },
            "spec": { "clusterIP": "None", "selector": { key: name }, "ports": [{ "name": "https-metrics", "port": component.metrics_port() }] },
        }))?;
        steps::objects::made(api.create(&PostParams::default(), &service).await)?;
    }
    Ok(())
}

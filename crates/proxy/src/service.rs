//! The loop: objects change, rules are compiled, the difference is written. Writes are bundled: at most one per `min_sync_period`.
//! What somebody else flushes is written again.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use base::{Backoff, Tasks};
use client::{Client, Informer, Informers};
use host::Net;
use host::ruleset::Family;
use k8s_openapi::api::core::v1::Node;
use k8s_openapi::api::networking::v1::ServiceCIDR;
use prometheus_client::registry::Registry;
use serve::plain as http;
use tokio::net::TcpListener;
use tokio::sync::{Notify, mpsc, watch};

use crate::compile::NodePorts;
use crate::complaints::{Complaints, closed_check, taken_ports};
use crate::feed::{self, Change};
use crate::guard::{Guard, GuardOptions};
use crate::health::{self, CheckServers, Health};
use crate::iptables;
use crate::limits::Limits;
use crate::metrics::{Metrics, Triggers};
use crate::model::{NodeView, Tracker, node_view, service_networks};
use crate::options::Config;
use crate::unreachable;
use crate::writer::{self, Writer};

/// How often somebody else's changes of the packet filter are looked for.
const LOOK_EVERY: Duration = Duration::from_millis(800);

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{what} address {address}: {source}; is another kube-proxy running?")]
    Bind { what: &'static str, address: std::net::SocketAddr, source: std::io::Error },
    #[error("write the service rules: {0}")]
    Rules(#[from] host::Error),
}

/// kube-proxy.
pub struct Proxy {
    config: Config,
    client: Client,
    net: Arc<dyn Net>,
    health: Arc<Health>,
    metrics: Metrics,
    registry: Arc<Registry>,
    healthz: Option<TcpListener>,
    metrics_listener: Option<TcpListener>,
    ready: watch::Sender<bool>,
    guard: Option<GuardOptions>,
    unreachable: watch::Receiver<Arc<unreachable::Nodes>>,
}

/// Removes the rules of kube-proxy, those of each mode (`--cleanup`).
pub fn cleanup(net: &dyn Net) -> Result<(), host::Error> {
    writer::remove_nftables(net)?;
    writer::remove_iptables(net)
}

/// Sets what takes more than CAP_NET_ADMIN (`--init-only`).
pub fn prepare(config: &Config, net: &dyn Net) -> Result<(), host::Error> {
    Limits::new(&config.conntrack).apply(net);
    if iptables::has_localhost_ports(&config.settings, Family::Ip) { writer::admit_localhost(net) } else { Ok(()) }
}

impl Proxy {
    /// Opens the ports; nothing is written yet.
    pub fn new(config: Config, client: Client, net: Arc<dyn Net>) -> base::Boxed<'static, Result<Self, Error>> {
        Box::pin(Self::open(config, client, net))
    }

    async fn open(config: Config, client: Client, net: Arc<dyn Net>) -> Result<Self, Error> {
        let mut registry = Registry::default();
        let metrics = Metrics::register(&mut registry);
        let healthz = bind("healthz", config.healthz, config.bind_hard_fail).await?;
        let metrics_listener = bind("metrics", config.metrics, config.bind_hard_fail).await?;
        let health = Arc::new(Health::new(config.sync_period * 2));
        let ready = watch::Sender::new(false);
        config.features.warnings().iter().for_each(|warning| tracing::warn!("{warning}"));
        let (_, unreachable) = watch::channel(Arc::default());
        Ok(Self {
            config,
            client,
            net,
            health,
            metrics,
            registry: Arc::new(registry),
            healthz,
            metrics_listener,
            ready,
            guard: None,
            unreachable,
        })
    }

    /// Refuses addresses and ports that belong to a node, a pod or another Service.
    #[must_use]
    pub fn guarded(self, options: GuardOptions) -> Self {
        Self { guard: Some(options), ..self }
    }

    /// Sends no new connections to these nodes while a Service has other ready endpoints.
    #[must_use]
    pub fn avoiding(self, mut unreachable: watch::Receiver<Arc<unreachable::Nodes>>) -> Self {
        unreachable.mark_changed();
        Self { unreachable, ..self }
    }

    /// True once the rules were written for the first time.
    pub fn ready(&self) -> watch::Receiver<bool> {
        self.ready.subscribe()
    }

    /// Runs until the tasks are stopped. The rules stay: traffic goes on while the proxy is away.
    pub fn run(self, tasks: Tasks) -> base::Boxed<'static, ()> {
        Box::pin(self.work(tasks))
    }

    async fn work(mut self, tasks: Tasks) {
        self.serve(&tasks);
        let informers = Informers::new(self.client.clone(), tasks.clone());
        let changes = feed::start(&self.client, &self.config.node_name, &tasks);
        let nodes = informers.selected::<Node>(&format!("metadata.name={}", self.config.node_name), "");
        let ranges = informers.of::<ServiceCIDR>();
        let changed = Arc::new(Notify::new());
        let notify = changed.clone();
        ranges.on_change(move |_| notify.notify_one());
        let notify = changed.clone();
        nodes.on_change(move |delta| {
            // Heartbeats are no news.
            if delta.old().map(|n| node_view(n)) != delta.current().map(|n| node_view(n)) {
                notify.notify_one();
            }
        });
        // Not for the ranges: servers before 1.33 have none.
        nodes.synced().await;
        let guard = match self.guard.take() {
            Some(options) => Some(Guard::start(options, &self.config.node_name, self.net.clone(), changed.clone(), &tasks).await),
            None => None,
        };
        let checks = CheckServers::new(self.health.clone(), tasks.clone());
        let limits = Limits::new(&self.config.conntrack);
        let complaints = Complaints::new(&self.client, &self.config.node_name);
        let (tracker, writer) = (Tracker::default(), Writer::default());
        let triggers = Triggers::since(base::clock::unix_ms());
        Syncer { proxy: self, triggers, changes, tracker, is_all_new: true, nodes, ranges, checks, complaints, limits, writer, guard }
            .run(changed)
            .await;
    }

    fn serve(&mut self, tasks: &Tasks) {
        if let Some(listener) = self.healthz.take() {
            let health = self.health.clone();
            tasks.spawn_critical("proxy healthz", http::serve(listener, Arc::new(move |path: &str| health.answer(path))));
        }
        if let Some(listener) = self.metrics_listener.take() {
            let (registry, health, mode) = (self.registry.clone(), self.health.clone(), self.config.settings.mode);
            let diagnostics = serve::Diagnostics::new("kube-proxy", self.config.features.clone(), self.config.flags.clone());
            let handler: http::HeaderHandler = Arc::new(move |path: &str, headers: &http::HeaderMap| match path {
                "/metrics" => diagnostics.metrics(headers, |page| page.add_registry(&registry)),
                "/proxyMode" => http::text(200, http::PLAIN, mode.as_str()),
                other => diagnostics.page(other, headers, &["/healthz", "/metrics", "/proxyMode"]).unwrap_or_else(|| health.answer(other)),
            });
            tasks.spawn_critical("proxy metrics", http::serve_with_headers(listener, handler, Box::new(|_| true)));
        }
    }
}

async fn bind(what: &'static str, address: Option<std::net::SocketAddr>, hard: bool) -> Result<Option<TcpListener>, Error> {
    let Some(address) = address else { return Ok(None) };
    match http::bind(address).await {
        Ok(listener) => Ok(Some(listener)),
        Err(source) if hard => Err(Error::Bind { what, address, source }),
        Err(error) => {
            tracing::error!(%error, %address, "{what} is not served: the address cannot be bound");
            Ok(None)
        }
    }
}

struct Syncer {
    proxy: Proxy,
    changes: mpsc::UnboundedReceiver<Change>,
    tracker: Tracker,
    /// What was written last is no base for a difference.
    is_all_new: bool,
    nodes: Informer<Node>,
    ranges: Informer<ServiceCIDR>,
    checks: CheckServers,
    complaints: Complaints,
    limits: Limits,
    writer: Writer,
    guard: Option<Guard>,
    triggers: Triggers,
}

impl Syncer {
    fn take(&mut self, change: Change) {
        let metrics = &self.proxy.metrics;
        match change.gated(&self.proxy.config.features) {
            Change::Service(key, ports) => {
                metrics.service_changes.inc();
                self.tracker.set_service(&key, ports);
            }
            Change::Slice(key, slice, triggered) => {
                metrics.endpoint_changes.inc();
                self.tracker.set_slice(&key, slice);
                self.triggers.changed(key, triggered);
            }
            Change::Listing(kind) => return self.tracker.doubt(kind),
            Change::Listed(kind) => self.tracker.settle(kind),
        }
        metrics.last_queued_seconds.set(base::clock::unix_ms() as f64 / 1000.0);
        self.proxy.health.queued();
    }

    async fn run(mut self, changed: Arc<Notify>) {
        let mut known = feed::Known::default();
        while !known.is_whole() {
            // The feeds end with the tasks.
            let Some(change) = self.changes.recv().await else { return };
            known.hear(&change);
            self.take(change);
        }
        let mut backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(30));
        loop {
            while let Ok(change) = self.changes.try_recv() {
                self.take(change);
            }
            if self.proxy.unreachable.has_changed().unwrap_or(false) {
                let nodes = self.proxy.unreachable.borrow_and_update().clone();
                self.tracker.set_unreachable(&nodes);
                self.writer.must_check_flows = true;
            }
            let started = base::clock::monotonic();
            let outcome = self.sync().await;
            let written = outcome.is_ok();
            let wait = match outcome {
                Ok(()) => {
                    backoff.reset();
                    self.proxy.config.sync_period
                }
                Err(error) => {
                    tracing::error!(%error, "writing the service rules failed");
                    self.proxy.metrics.sync_failures.inc();
                    backoff.next_delay()
                }
            };
            // A dead node does not wait for the minimum period.
            let mut unreachable = self.proxy.unreachable.clone();
            tokio::select! {
                () = tokio::time::sleep_until(started + self.proxy.config.min_sync_period) => {}
                Ok(()) = unreachable.changed() => continue,
            }
            tokio::select! {
                Ok(()) = unreachable.changed() => {}
                Some(change) = self.changes.recv() => self.take(change),
                () = changed.notified() => {}
                Some(()) = async { self.guard.as_mut()?.changed().await; Some(()) } => {}
                () = tokio::time::sleep(wait) => {}
                () = disturbed(&self.writer, &*self.proxy.net), if written => {}
            }
        }
    }

    async fn sync(&mut self) -> Result<(), Error> {
        let started = base::clock::monotonic();
        let proxy = &self.proxy;
        let node = self.node();
        proxy.health.set_eligible(node.eligible);
        let addresses = match proxy.config.settings.node_ports {
            NodePorts::Primary => Vec::new(),
            NodePorts::Cidrs(_) => proxy.net.addresses()?.into_iter().map(|a| a.net.addr()).collect(),
        };
        let (ranges, snapshot) = (service_networks(&self.ranges.list()), &mut self.tracker.snapshot);
        let is_same = (&snapshot.node, &snapshot.addresses, &snapshot.service_cidrs) == (&node, &addresses, &ranges);
        (snapshot.node, snapshot.addresses, snapshot.service_cidrs) = (node, addresses, ranges);
        self.is_all_new |= !is_same;
        let refused = match &mut self.guard {
            Some(guard) => guard.restrict(&mut self.tracker).await?,
            None => Vec::new(),
        };
        let (net, settings) = (proxy.net.clone(), proxy.config.settings.clone());
        let (mut writer, mut tracker) = (std::mem::take(&mut self.writer), std::mem::take(&mut self.tracker));
        let changed = Some(tracker.take_changed()).filter(|_| !self.is_all_new);
        let work = move || {
            let outcome = writer.write(&*net, &tracker.snapshot, &settings, changed.as_ref());
            let opened = if outcome.is_ok() { tracker.take_opened() } else { Default::default() };
            let taken = taken_ports(&*net, &tracker.snapshot, &opened).unwrap_or_else(|error| {
                tracing::warn!(%error, "cannot check whether host processes use node ports");
                Vec::new()
            });
            (outcome, writer, health::checks(&tracker.snapshot), taken, tracker)
        };
        let (outcome, writer, checks, taken, tracker) = tokio::task::spawn_blocking(work).await.expect("writing rules does not panic");
        (self.writer, self.tracker, self.is_all_new) = (writer, tracker, outcome.is_err());
        outcome?;
        self.limits.apply(&*self.proxy.net);
        let node = &self.tracker.snapshot.node.name;
        let closed = self.checks.sync(checks).await;
        let closed = closed.iter().map(|(port, check, error)| closed_check(node, *port, check, error));
        self.complaints.tell(taken.into_iter().chain(closed).chain(refused).collect()).await;
        let proxy = &self.proxy;
        proxy.health.updated();
        self.triggers.programmed(base::clock::unix_ms(), &proxy.metrics);
        proxy.metrics.sync_seconds.observe(started.elapsed().as_secs_f64());
        proxy.metrics.last_sync_seconds.set(base::clock::unix_ms() as f64 / 1000.0);
        proxy.ready.send_if_modified(|ready| !std::mem::replace(ready, true));
        Ok(())
    }

    fn node(&self) -> NodeView {
        let config = &self.proxy.config;
        let found = self.nodes.get(None, &config.node_name);
        let mut view =
            found.map_or_else(|| NodeView { name: config.node_name.clone(), eligible: true, ..NodeView::default() }, |n| node_view(&n));
        for ip in &config.node_ips {
            view.ips.retain(|other: &IpAddr| other.is_ipv4() != ip.is_ipv4());
            view.ips.push(*ip);
        }
        view
    }
}

/// Returns when somebody else may have flushed the packet filter.
async fn disturbed(writer: &Writer, net: &dyn Net) {
    loop {
        match writer.is_disturbed(net) {
            Ok(false) => tokio::time::sleep(LOOK_EVERY).await,
            Ok(true) => return,
            // Writing will meet the same error and tell it.
            Err(_) => return std::future::pending().await,
        }
    }
}

//! Sockets and loops: UDP and TCP, health, readiness, metrics; and the informers that keep the index.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use base::{CoreRuntimes, Tasks};
use client::{Client, Informer, Informers};
use connections::{Connection, Pool};
use k8s_openapi::api::core::v1::{Namespace, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use parking_lot::{Mutex, RwLock};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::registry::Registry;
use serve::plain::{self as http, PLAIN};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::watch;

use crate::chain::{Asked, Block, Chain, Step, renamed};
use crate::corefile::{Fault, Settings};
use crate::metrics::{Metrics, OfZone, Request, Response, SERVER, Upstream};
use crate::ready::{Lasting, Ready};
use crate::records::{Entry, Key, Records, SERVICE_NAME_LABEL, entry, service_of};
use crate::sending::Sending;
use crate::wire::{self, Bad, Query, Rcode, Reply, kind};
use crate::{Clients, Options, forward, reload};

/// An idle TCP connection is closed after this. Source: CoreDNS core/dnsserver (tcpIdleTimeout).
const TCP_IDLE: Duration = Duration::from_secs(8);
/// Beyond this, the client with the most connections loses one.
const MAX_CONNECTIONS: usize = 256;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{what} address {address}: {source}")]
    Bind { what: &'static str, address: SocketAddr, source: std::io::Error },
    #[error("--dns-listen {0}: answers must leave from the address that was asked; name the address, such as the node's, not a wildcard")]
    Wildcard(SocketAddr),
    #[error("--dns-upstream {0:?}: must be IP or IP:port")]
    Upstream(String),
    #[error("--dns-domain {0:?}: must be a domain name")]
    Domain(String),
    #[error("--conf {path}: {source}")]
    Read { path: String, source: std::io::Error },
    #[error(transparent)]
    Corefile(#[from] Fault),
}

struct Socket {
    /// One for each thread that answers.
    udp: Vec<std::net::UdpSocket>,
    tcp: TcpListener,
}

/// Cluster DNS.
pub struct Dns {
    shared: Arc<Shared>,
    client: Client,
    options: Options,
    sockets: Vec<Socket>,
    side: Vec<(&'static str, TcpListener)>,
    ready: watch::Sender<bool>,
    node_metrics_port: Option<u16>,
}

/// What every question needs.
pub struct Shared {
    chain: RwLock<Arc<Chain>>,
    pub settings: Mutex<Settings>,
    records: Records,
    pub metrics: Metrics,
    registry: Registry,
    /// What flags have opened beside DNS.
    pub sides: Vec<(&'static str, SocketAddr)>,
    pub own: Vec<SocketAddr>,
    turn: AtomicU32,
    /// Unset: everybody is answered, as by CoreDNS in a pod.
    clients: OnceLock<Clients>,
    ready: watch::Receiver<bool>,
}

impl Dns {
    /// Opens the sockets; nothing is answered yet.
    pub fn new(options: Options, client: Client) -> base::Boxed<'static, Result<Self, Error>> {
        Box::pin(Self::open(options, client))
    }

    async fn open(options: Options, client: Client) -> Result<Self, Error> {
        let domain = options.domain.trim_matches('.').to_ascii_lowercase();
        if domain.is_empty() || Query::new(0, &domain, kind::A).is_none() {
            return Err(Error::Domain(options.domain.clone()));
        }
        let mut sockets = Vec::new();
        for address in &options.listen {
            sockets.push(open(*address).await?);
        }
        let mut side = Vec::new();
        for (what, address) in [("health", options.health), ("ready", options.ready), ("metrics", options.metrics)] {
            if let Some(address) = address {
                side.push((what, http::bind(address).await.map_err(|source| Error::Bind { what, address, source })?));
            }
        }
        if let Some(wrong) = options.upstreams.iter().find(|text| forward::server(text).is_none()) {
            return Err(Error::Upstream(wrong.clone()));
        }
        let text = match &options.conf {
            Some(path) => std::fs::read_to_string(path).map_err(|source| Error::Read { path: path.display().to_string(), source })?,
            None => options.corefile(),
        };
        let settings = reload::read(&text)?;
        let own: Vec<SocketAddr> = sockets.iter().filter_map(|s| s.tcp.local_addr().ok()).collect();
        let mut registry = Registry::default();
        let metrics = Metrics::register(&mut registry);
        let ready = watch::Sender::new(false);
        let shared = Shared {
            chain: RwLock::new(Arc::new(Chain::new(&settings, &own, &metrics))),
            settings: Mutex::new(settings),
            records: Records::default(),
            metrics,
            registry,
            sides: side.iter().filter_map(|(what, listener)| Some((*what, listener.local_addr().ok()?))).collect(),
            own,
            turn: AtomicU32::new(0),
            clients: OnceLock::new(),
            ready: ready.subscribe(),
        };
        Ok(Self { shared: Arc::new(shared), client, options, sockets, side, ready, node_metrics_port: None })
    }

    /// Answers only these clients.
    #[must_use]
    pub fn restricted_to(self, clients: Clients) -> Self {
        self.shared.clients.get_or_init(|| clients);
        self
    }

    /// For a server in the host's network. It serves metrics to its DNS clients on this port, unless the Corefile uses that. While the
    /// user's own DNS is installed, the Corefile is meant for its pods, so no HTTP port is opened.
    #[must_use]
    pub fn on_node(self, metrics_port: u16) -> Self {
        Self { node_metrics_port: Some(metrics_port), ..self }
    }

    /// The addresses that are answered on; with the real ports if 0 was asked for.
    pub fn addresses(&self) -> Vec<SocketAddr> {
        self.sockets.iter().filter_map(|s| s.tcp.local_addr().ok()).collect()
    }

    /// True once the index is complete.
    pub fn ready(&self) -> watch::Receiver<bool> {
        self.ready.subscribe()
    }

    /// Runs until the tasks are stopped.
    pub fn run(self, tasks: Tasks) -> base::Boxed<'static, ()> {
        Box::pin(self.serve(tasks))
    }

    async fn serve(self, tasks: Tasks) {
        let informers = Informers::new(self.client.clone(), tasks.clone());
        informers.trimmed::<Service>(trim_service).trimmed::<EndpointSlice>(trim_slice).trimmed::<Namespace>(|namespace| {
            namespace.metadata.annotations = None;
            namespace.metadata.labels = None;
            namespace.status = None;
        });
        let (services, slices, namespaces) = (informers.of::<Service>(), informers.of::<EndpointSlice>(), informers.of::<Namespace>());
        let _updater = follow(&self.shared, &services, &slices, &namespaces);
        for (what, listener) in self.side {
            let shared = self.shared.clone();
            let handler: http::Handler = Arc::new(move |path: &str| side_answer(&shared, what, path));
            tasks.spawn_critical("dns side server", http::serve(listener, handler));
        }
        let node = self.node_metrics_port.map(|metrics_port| reload::OnNode { metrics_port, services: services.clone() });
        reload::start(&self.shared, &self.client, &self.options, node, &tasks).await;
        // Questions that come before the index is complete wait in the socket: NXDOMAIN would be a lie that clients keep.
        tokio::join!(services.synced(), slices.synced(), namespaces.synced());
        let lanes = match CoreRuntimes::new("dns-lane", &tasks) {
            Ok(lanes) => lanes,
            Err(error) => return tracing::error!(%error, "cluster DNS has no threads"),
        };
        let pool = Pool::new(MAX_CONNECTIONS, 0, TCP_IDLE);
        for socket in self.sockets {
            for udp in socket.udp {
                let _lane = lanes.enter();
                match UdpSocket::from_std(udp) {
                    Ok(udp) => tasks.spawn_critical("dns udp", serve_udp(self.shared.clone(), Arc::new(udp), tasks.clone())),
                    Err(error) => return tracing::error!(%error, "cluster DNS cannot use its socket"),
                }
            }
            tasks.spawn_critical("dns tcp", serve_tcp(self.shared.clone(), socket.tcp, pool.clone(), tasks.clone()));
        }
        self.ready.send_replace(true);
        tracing::info!(services = services.len(), "cluster DNS is serving");
        tasks.stopping().await;
    }
}

async fn open(address: SocketAddr) -> Result<Socket, Error> {
    if address.ip().is_unspecified() {
        return Err(Error::Wildcard(address));
    }
    let bind = |source| Error::Bind { what: "DNS", address, source };
    let tcp = TcpListener::bind(address).await.map_err(bind)?;
    // With port 0 both protocols still share a number.
    let udp = base::address::datagrams(tcp.local_addr().map_err(bind)?, base::runtimes::count()).map_err(bind)?;
    Ok(Socket { udp, tcp })
}

fn trim_service(service: &mut Service) {
    service.metadata.annotations = None;
    service.metadata.labels = None;
    service.status = None;
    if let Some(spec) = &mut service.spec {
        // Only its presence matters.
        spec.selector.iter_mut().for_each(|selector| selector.clear());
    }
}

fn trim_slice(slice: &mut EndpointSlice) {
    slice.metadata.annotations = None;
    slice.metadata.owner_references = None;
    if let Some(labels) = &mut slice.metadata.labels {
        labels.retain(|name, _| name == SERVICE_NAME_LABEL);
    }
    for endpoint in slice.endpoints.iter_mut().flatten() {
        (endpoint.target_ref, endpoint.hints, endpoint.zone, endpoint.node_name) = (None, None, None, None);
    }
}

/// Keeps the index in step with the objects while the result lives. The handlers hold it weakly: it holds their informers, and
/// a cycle would leak the caches at each restart.
fn follow(
    shared: &Arc<Shared>,
    services: &Informer<Service>,
    slices: &Informer<EndpointSlice>,
    namespaces: &Informer<Namespace>,
) -> Arc<dyn Send + Sync> {
    slices.index("service", |slice| service_of(slice).map(|(namespace, name)| format!("{namespace}/{name}")).into_iter().collect());
    let updater = {
        let (shared, services, slices) = (shared.clone(), services.clone(), slices.clone());
        Arc::new(move |key: &Key| {
            let (namespace, name) = key;
            shared.records.set(key, || {
                let service = services.get(Some(namespace), name)?;
                let headless = service.spec.as_ref().is_some_and(|s| s.cluster_ip.as_deref() == Some("None"));
                let slices = if headless { slices.by_index("service", &format!("{namespace}/{name}")) } else { Vec::new() };
                entry(&service, &slices)
            });
        })
    };
    let weak = Arc::downgrade(&updater);
    let update = move |key: &Key| {
        if let Some(updater) = weak.upgrade() {
            updater(key);
        }
    };
    let of_service = update.clone();
    services.on_change(move |delta| {
        let meta = &delta.object().metadata;
        of_service(&(meta.namespace.clone().unwrap_or_default(), meta.name.clone().unwrap_or_default()));
    });
    let records = shared.clone();
    slices.on_change(move |delta| {
        records.records.set_slice(delta.old(), delta.current());
        let mut keys: Vec<Key> = [delta.old(), delta.current()].into_iter().flatten().filter_map(|slice| service_of(slice)).collect();
        keys.dedup();
        // Only the entries of headless services are made of their endpoints; all others would be work for nothing.
        let is_plain = |(namespace, name): &Key| matches!(records.records.get(namespace, name).as_deref(), Some(Entry::ClusterIp { .. }));
        keys.iter().filter(|key| !is_plain(key)).for_each(&update);
    });
    let shared = shared.clone();
    namespaces.on_change(move |delta| {
        shared.records.set_namespace(delta.object().metadata.name.as_deref().unwrap_or_default(), delta.current().is_some());
    });
    updater
}

pub fn side_answer(shared: &Shared, what: &str, path: &str) -> http::Answer {
    match (what, path) {
        ("health", "/health") => http::text(200, PLAIN, "OK"),
        ("ready", "/ready") if *shared.ready.borrow() => http::text(200, PLAIN, "OK"),
        ("ready", "/ready") => http::text(503, PLAIN, "kubernetes"),
        ("metrics" | reload::CLUSTER_METRICS, "/metrics") => {
            for block in shared.chain.read().blocks() {
                shared.metrics.set_entries(&block.zone, block.cache.entries());
            }
            http::metrics(&shared.registry)
        }
        _ => http::not_found(),
    }
}

async fn serve_udp(shared: Arc<Shared>, socket: Arc<UdpSocket>, tasks: Tasks) {
    let (mut buffer, mut ready, mut sending) = (vec![0; 4096], Ready::default(), Sending::default());
    loop {
        let received = match socket.try_recv_from(&mut buffer) {
            Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => {
                sending.flush(&socket).await;
                socket.recv_from(&mut buffer).await
            }
            received => received,
        };
        if sending.is_full() {
            sending.flush(&socket).await;
            // Others live on this thread, too.
            tokio::task::yield_now().await;
        }
        let (length, from) = match received {
            Ok(received) => received,
            // An earlier answer's "port unreachable".
            Err(error) => {
                tracing::debug!(%error, "receiving a question failed");
                continue;
            }
        };
        if !shared.allows(from) {
            if let Some(refusal) = wire::deny(&buffer[..length]) {
                sending.push(&refusal, from);
            }
            // A flood of these must not starve the other tasks of this thread.
            tokio::task::consume_budget().await;
            continue;
        }
        let (question, version) = (&buffer[..length], shared.records.version());
        let started = base::clock::monotonic();
        if let Some(found) = ready.find(question, version) {
            found.count();
            found.block.meters.observe("udp", started, [length, found.answer.len()]);
            sending.push(&found.answer, from);
            continue;
        }
        match shared.local(question, Origin { from, proto: "udp" }, None) {
            Local::Silence => {}
            Local::Answer(answer) => sending.push(&answer, from),
            Local::Lasting(lasting) => {
                sending.push(&lasting.answer, from);
                ready.keep(question, version, lasting);
            }
            Local::Ask(pending) => {
                let (shared, socket) = (shared.clone(), socket.clone());
                tasks.spawn("dns question", async move {
                    let limit = pending.visit.query.udp_limit();
                    send(&socket, &shared.remote(*pending, limit).await, from).await;
                });
            }
        }
    }
}

async fn send(socket: &UdpSocket, answer: &[u8], to: SocketAddr) {
    if let Err(error) = socket.send_to(answer, to).await {
        tracing::debug!(%error, %to, "sending a response failed");
    }
}

async fn serve_tcp(shared: Arc<Shared>, listener: TcpListener, pool: Pool, tasks: Tasks) {
    loop {
        let (stream, from, connection) = pool.accept(&listener).await;
        if !shared.allows(from) {
            continue;
        }
        let shared = shared.clone();
        tasks.spawn("dns connection", async move {
            if let Ok(Err(error)) = connection.run(converse(&shared, stream, from, &connection)).await {
                tracing::debug!(%error, "a DNS connection ended");
            }
        });
    }
}

async fn converse(shared: &Shared, mut stream: TcpStream, from: SocketAddr, connection: &Connection) -> std::io::Result<()> {
    loop {
        let mut message = vec![0; usize::from(stream.read_u16().await?)];
        stream.read_exact(&mut message).await?;
        let _active = connection.activate();
        let limit = usize::from(u16::MAX);
        let answer = match shared.local(&message, Origin { from, proto: "tcp" }, Some(limit)) {
            Local::Silence => return Ok(()),
            Local::Answer(answer) | Local::Lasting(Lasting { answer, .. }) => answer,
            Local::Ask(pending) => shared.remote(*pending, limit).await,
        };
        let mut framed = (answer.len() as u16).to_be_bytes().to_vec();
        framed.extend(&answer);
        // A client that does not read would keep its place for ever.
        let Ok(written) = tokio::time::timeout(TCP_IDLE, stream.write_all(&framed)).await else { return Ok(()) };
        written?;
    }
}

/// What can be said without waiting.
enum Local {
    Silence,
    Answer(Vec<u8>),
    /// The same for all who ask the same.
    Lasting(Lasting),
    Ask(Box<Pending>),
}

/// Who asks, and how.
#[derive(Clone, Copy)]
struct Origin {
    from: SocketAddr,
    proto: &'static str,
}

/// A question on its way.
struct Visit {
    query: Query,
    block: Arc<Block>,
    origin: Origin,
    size: usize,
    started: tokio::time::Instant,
}

/// A question for other servers.
struct Pending {
    visit: Visit,
    asked: Asked,
}

impl Shared {
    pub fn allows(&self, from: SocketAddr) -> bool {
        self.clients.get().is_none_or(|clients| clients.allows(from.ip()))
    }

    /// New settings, from the next question on.
    pub fn take(&self, settings: &Settings) {
        let chain = Arc::new(Chain::new(settings, &self.own, &self.metrics));
        *self.chain.write() = chain;
        self.records.touch();
        *self.settings.lock() = settings.clone();
    }

    fn local(&self, message: &[u8], origin: Origin, limit: Option<usize>) -> Local {
        let started = base::clock::monotonic();
        let query = match wire::parse(message) {
            Ok(query) => query,
            Err(Bad::Ignore) => return Local::Silence,
            Err(Bad::Reply(rcode, id, flags)) => return Local::Answer(wire::refuse(rcode, id, flags)),
        };
        let limit = limit.unwrap_or_else(|| query.udp_limit());
        let chain = self.chain.read().clone();
        let Some(block) = chain.find(&query.name).cloned() else {
            return Local::Answer(Reply::new(Rcode::Refused).encode(&query, limit));
        };
        let visit = Visit { query, block, origin, size: message.len(), started };
        let query = &visit.query;
        let searches = self.records.searches();
        let asked = match visit.block.step(&self.records, query, self.turn.fetch_add(1, Ordering::Relaxed)) {
            Step::Reply(reply, plugin) => {
                let answer = reply.encode(query, limit);
                let counters = self.done(&visit, reply.rcode.name(), plugin, answer.len());
                let settings = &visit.block.settings;
                let is_lasting =
                    self.records.searches() == searches && settings.logs.is_none() && (reply.answers.len() < 2 || !settings.rotates);
                return if is_lasting { Local::Lasting(Lasting { answer, block: visit.block, counters }) } else { Local::Answer(answer) };
            }
            Step::Ask(asked) => asked,
        };
        if asked.alias.is_none()
            && asked.names.is_none()
            && let Some(answer) = kept(&visit.block, query)
        {
            let answer = query.adopt(answer, limit);
            self.done(&visit, rcode(&answer), "cache", answer.len());
            return Local::Answer(answer);
        }
        Local::Ask(Box::new(Pending { visit, asked }))
    }

    async fn remote(&self, pending: Pending, limit: usize) -> Vec<u8> {
        let Pending { visit, asked } = pending;
        let query = &visit.query;
        let answer = match (asked.alias, asked.names) {
            (None, None) => self.ask(&visit.block, query).await.map(|answer| query.adopt(answer, limit)),
            (None, Some(names)) => {
                let answer = self.kept_or_asked(&visit.block, &asked.query).await;
                answer.map(|answer| renamed(&names, &answer).encode(query, limit))
            }
            (Some((reply, target)), names) => {
                let mut reply = self.through_alias(query, reply, &target).await;
                if let Some(names) = names {
                    names.restore_all(&mut reply.answers);
                }
                Ok(reply.encode(query, limit))
            }
        };
        let answer = answer.unwrap_or_else(|error| {
            if visit.block.settings.tells_errors {
                tracing::warn!("{} {}: {error}", query.name, kind::name(query.kind));
            }
            Reply::new(Rcode::ServFail).encode(query, limit)
        });
        self.done(&visit, rcode(&answer), "forward", answer.len());
        answer
    }

    async fn kept_or_asked(&self, block: &Block, query: &Query) -> Result<Vec<u8>, forward::Error> {
        match kept(block, query) {
            Some(answer) => Ok(answer),
            None => self.ask(block, query).await,
        }
    }

    /// The answer of other servers, with the ID 0.
    async fn ask(&self, block: &Block, query: &Query) -> Result<Vec<u8>, forward::Error> {
        let started = base::clock::monotonic();
        let answer = block.ask(query).await;
        match &answer {
            Ok(answer) => {
                let labels = Upstream { proxy_name: "forward", to: answer.from.to_string(), rcode: rcode(&answer.message) };
                self.metrics.forward_seconds.get_or_create(&labels).observe(started.elapsed().as_secs_f64());
            }
            Err(forward::Error::Busy) => drop(self.metrics.rejects.inc()),
            Err(_) => {}
        }
        answer.map(|answer| answer.message)
    }

    /// Adds the addresses behind an alias that leads out of the cluster. If they cannot be had, the alias alone is the answer.
    async fn through_alias(&self, query: &Query, mut reply: Reply, target: &str) -> Reply {
        if !forward::follows_alias(query.kind) {
            return reply;
        }
        let chain = self.chain.read().clone();
        let (Some(next), Some(block)) = (Query::new(0, target, query.kind), chain.find(target)) else { return reply };
        match self.kept_or_asked(block, &next).await {
            Ok(answer) => reply.answers.extend(wire::answers_of(&answer).unwrap_or_default()),
            Err(error) => tracing::debug!(%error, target, "cannot resolve an ExternalName"),
        }
        reply
    }

    /// Counts an answer; with the counters that there are for such ones.
    fn done(&self, visit: &Visit, rcode: &'static str, plugin: &'static str, size: usize) -> Vec<Counter> {
        let Visit { query, block, origin, .. } = visit;
        let (server, view, zone) = (SERVER, "", &block.zone);
        let family = if origin.from.ip().to_canonical().is_ipv4() { "1" } else { "2" };
        let request = Request { server, zone: zone.clone(), view, proto: origin.proto, family, r#type: kind::name(query.kind) };
        let response = Response { server, zone: zone.clone(), view, rcode, plugin };
        let (requests, responses) = (&self.metrics.requests, &self.metrics.responses);
        let mut counters = vec![requests.get_or_create_owned(&request), responses.get_or_create_owned(&response)];
        if query.edns.is_some_and(|edns| edns.dnssec) {
            counters.push(self.metrics.signed_requests.get_or_create_owned(&OfZone { server, zone: zone.clone(), view }));
        }
        for counter in &counters {
            counter.inc();
        }
        let seconds = block.meters.observe(origin.proto, visit.started, [visit.size, size]);
        if let Some(classes) = &block.settings.logs {
            log(visit, classes, rcode, size, seconds);
        }
        counters
    }
}

/// A line for an answer, if it is of one of the classes; without any all are.
fn log(visit: &Visit, classes: &[String], rcode: &str, size: usize, seconds: f64) {
    let class = match rcode {
        "NOERROR" => "success",
        "NXDOMAIN" => "denial",
        _ => "error",
    };
    if classes.is_empty() || classes.iter().any(|wanted| wanted == class || wanted == "all") {
        let Visit { query, origin: Origin { from, proto }, size: length, .. } = visit;
        let (id, type_, name) = (query.id, kind::name(query.kind), &query.name);
        // The shape of CoreDNS' lines, which tools read.
        tracing::info!("{from} - {id} \"{type_} IN {name}. {proto} {length}\" {rcode} {size} {seconds:.9}s");
    }
}

/// From the cache, with the ID 0.
fn kept(block: &Block, query: &Query) -> Option<Vec<u8>> {
    let meters = &block.meters;
    meters.cache_requests.inc();
    let found = block.cache.get(query);
    match &found {
        Some(found) => meters.cache_hits[usize::from(found.is_denial)].inc(),
        None => meters.cache_misses.inc(),
    };
    Some(found?.answer)
}

fn rcode(answer: &[u8]) -> &'static str {
    match wire::rcode(answer) {
        0 => "NOERROR",
        3 => "NXDOMAIN",
        _ => "SERVFAIL",
    }
}

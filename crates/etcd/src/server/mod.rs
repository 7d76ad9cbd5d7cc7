//! The etcd server: finds out who it is, opens the store as that member, binds the sockets, runs the services.

mod alarms;
pub(crate) mod auth;
pub(crate) mod authority;
mod cluster;
mod compactor;
mod core;
mod election;
mod frontend;
pub(crate) mod gateway;
pub(crate) mod gzip;
mod health;
pub(crate) mod http;
pub(crate) mod identity;
mod in_task;
mod kv;
pub(crate) mod leader;
mod lease;
pub(crate) mod listener;
mod lock;
mod maintenance;
pub(crate) mod metrics;
mod rows;
pub(crate) mod tls;
pub(crate) mod unary;
mod wait_queue;
pub(crate) mod wal_dir;
mod watch;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use base::CoreRuntimes;
use store::{Engine, KvError, Member, Role, Transport};
use tokio_rustls::TlsConnector;

use self::core::Core;
pub use self::frontend::Frontend;
use self::identity::{Identity, Known};
use self::listener::{Router, Serves, Socket};
use self::tls::{Tls, make_certificate};
use crate::bootstrap::{self, BootstrapError, Start};
use crate::options::{AutoCompaction, Options, OptionsError, urls};
use crate::peer::{self, PeerHandler, Peers};

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Options(#[from] OptionsError),
    #[error(transparent)]
    Store(#[from] KvError),
    #[error(transparent)]
    Bootstrap(#[from] BootstrapError),
    #[error("TLS: {0}")]
    Tls(String),
    #[error("TLS: {0}")]
    Certificate(#[from] pki::Error),
    #[error("listening on {url}: {source}")]
    Bind { url: String, source: std::io::Error },
    #[error("{path}: {source}", path = path.display())]
    Io { path: PathBuf, source: std::io::Error },
    #[error("{path} is damaged ({reason}): restore it from a copy of the data directory, or start with an empty --data-dir", path = path.display())]
    Identity { path: PathBuf, reason: String },
    #[error("{path} was the directory of a member, but the member's log is missing: restore it, or remove this member from the cluster \
     and add it as a new one with an empty --data-dir", path = .0.display())]
    LogLost(PathBuf),
    #[error("{path} is left from an incomplete restore: run 'etcdctl snapshot restore' again with the same --data-dir, or remove it to \
     start empty", path = .0.display())]
    HalfRestored(PathBuf),
    #[error("{path}: a newer version wrote it, use that version", path = .0.display())]
    Newer(PathBuf),
    #[error("{path} holds the data of member {holds}, but --initial-advertise-peer-urls={given} is that of member {theirs}: start each member with its own \
             --data-dir", path = path.display())]
    OtherMember { path: PathBuf, holds: String, given: String, theirs: String },
    #[error("starting the threads that serve connections: {0}")]
    Threads(std::io::Error),
    #[error("--wal-dir: {0}")]
    WalDir(String),
    #[error("a part of the network between members failed: see the log above")]
    Network,
    #[error("{path} holds the data of another etcd: stop it, make a new directory from its data with 'oxikube etcdctl snapshot restore \
     {path}/snap/db --skip-hash-check --data-dir NEW', and start with --data-dir NEW", path = .0.display())]
    ForeignData(PathBuf),
    #[error("{path} holds a standalone datastore, which an etcd member would ignore: use another --data-dir", path = .0.display())]
    Standalone(PathBuf),
}

/// A server that is bound and open, and serves once it runs.
pub struct Server {
    core: Arc<Core>,
    router: Router,
    clients: Vec<Socket>,
    /// For HTTP, and for metrics.
    others: Vec<(Socket, Serves)>,
    peer_urls: Vec<String>,
    peers: Arc<Peers>,
    lanes: CoreRuntimes,
    /// The network between members outlives the stop: a leader hands over first.
    net: base::Tasks,
    published: (String, Vec<String>),
    compaction: AutoCompaction,
    is_ready: tokio::sync::watch::Sender<bool>,
}

impl Server {
    /// Opens the data folder and binds the sockets.
    pub fn init(options: Options, tasks: &base::Tasks) -> base::Boxed<'_, Result<Self, Error>> {
        Box::pin(Self::open(options, tasks))
    }

    async fn open(options: Options, tasks: &base::Tasks) -> Result<Self, Error> {
        let net = base::Tasks::new();
        let made = Self::init_with(options.resolve()?, tasks, &net).await;
        if made.is_err() {
            net.stop();
        }
        made
    }

    async fn init_with(options: Options, tasks: &base::Tasks, net: &base::Tasks) -> Result<Self, Error> {
        options.check_cluster()?;
        let compaction = options.auto_compaction()?;
        let engine_options = options.engine()?;
        let advertised = urls("advertise-client-urls", &options.advertise_client_urls)?;
        for flag in options.idle() {
            tracing::info!(flag, "this flag has no effect here");
        }
        for key in &options.unknown {
            tracing::warn!(key, "ignoring an unknown key in the configuration file");
        }
        let calls = metrics::Calls::new(options.measures_calls()?);
        let gate = auth::Gate::new(&options.auth, options.client_tls.client_cert_auth)?;
        let dir = options.data_dir().join("member");
        identity::check_folder(&dir)?;
        let (tls, peer_tls, connector) = secure(&options)?;
        let binding = Binding { reuse_port: options.named.is_on("socket-reuse-port", false)?, keepalive: options.keepalive()? };
        let clients = binding.bind("listen-client-urls", &options.listen_client_urls, tls.as_ref()).await?;
        let mut others = Vec::new();
        for (flag, list, serves) in [
            ("listen-client-http-urls", &options.listen_client_http_urls, Serves::Http),
            ("listen-metrics-urls", &options.listen_metrics_urls, Serves::Metrics),
        ] {
            if let Some(list) = list.as_ref().filter(|list| !list.is_empty()) {
                let sockets = binding.bind(flag, list, tls.as_ref()).await?;
                others.extend(sockets.into_iter().map(|socket| (socket, serves)));
            }
        }
        let handler = PeerHandler::new(net);
        let lanes = CoreRuntimes::new("etcd-lane", net).map_err(Error::Threads)?;
        let mut peer_urls = Vec::new();
        for socket in binding.bind("listen-peer-urls", &options.listen_peer_urls, peer_tls.as_ref()).await? {
            tracing::info!(url = socket.url, "serving peers");
            peer_urls.push(socket.url.clone());
            net.spawn_critical("etcd peer listener", socket.serve(lanes.clone(), Arc::new(handler.clone())));
        }
        let (start, is_fresh) = begin(&dir, &options, connector.as_ref(), net).await?;
        let Start { cluster_id, member_id, .. } = start;
        let (quota_bytes, max_request_bytes) = (engine_options.quota_bytes, engine_options.max_request_bytes);
        let peers = Peers::new(cluster_id, member_id, start.peer_urls.clone(), connector, is_fresh, net);
        let member_options = options.member(cluster_id, member_id, start.bootstrap.clone())?;
        if let Some(wal_dir) = &options.wal_dir {
            wal_dir::place(&dir, wal_dir)?;
        }
        let engine = Engine::open_member(&dir, engine_options, member_options, peers.clone(), tasks)?;
        identity::write(&dir, &start, true)?;
        check_urls(&dir, &engine.members(), member_id, &options.peer_urls()?)?;
        let own_engine = engine.acting_as(store::Identity::Server);
        handler.open(own_engine.clone(), peers.clone());
        net.spawn_critical("etcd peers", peers.clone().run(own_engine));
        tracing::info!(cluster_id = format!("{cluster_id:x}"), member_id = format!("{member_id:x}"), is_fresh, "opened the datastore");
        let identity = Identity { cluster_id, member_id };
        let metrics_values = metrics::Metrics { peers: peers.traffic.clone(), calls, ..metrics::Metrics::default() };
        engine.set_token_ttl(auth::token_ttl(&options.auth));
        let core = Arc::new(Core {
            engine,
            gate,
            identity,
            standalone: None,
            metrics: metrics_values,
            quota_bytes,
            max_request_bytes,
            leader_patience: Duration::from_millis(options.election_timeout) * leader::PATIENCE,
            tasks: tasks.child(),
        });
        let router = Router::new(core.clone(), options.max_concurrent_streams, &options.web);
        let published = (options.name.clone(), advertised);
        Ok(Self {
            core,
            router,
            clients,
            others,
            peer_urls,
            peers,
            lanes,
            net: net.clone(),
            published,
            compaction,
            is_ready: tokio::sync::watch::Sender::new(false),
        })
    }

    /// Where other members connect, with the ports that were taken.
    pub fn peer_urls(&self) -> Vec<String> {
        self.peer_urls.clone()
    }

    /// The store, for the rest of this process: it may do everything.
    pub fn store(&self) -> Engine {
        self.core.own_engine()
    }

    /// Where clients connect, with the ports that were taken.
    pub fn client_urls(&self) -> Vec<String> {
        self.clients.iter().map(|socket| socket.url.clone()).collect()
    }

    /// Where only health and metrics are served.
    pub fn metrics_urls(&self) -> Vec<String> {
        let metrics = self.others.iter().filter(|(_, serves)| *serves == Serves::Metrics);
        metrics.map(|(socket, _)| socket.url.clone()).collect()
    }

    /// Resolves to true once a quorum has committed a write of this member, and to false if it stops first.
    pub fn ready(&self) -> base::Boxed<'static, bool> {
        let mut is_ready = self.is_ready.subscribe();
        Box::pin(async move { is_ready.wait_for(|is_ready| *is_ready).await.is_ok() })
    }

    /// Serves until the tasks stop, then closes the store. Ends by itself, without an error, when the member is removed from its cluster.
    pub fn run(self, tasks: base::Tasks) -> base::Boxed<'static, Result<(), Error>> {
        Box::pin(self.serve(tasks))
    }

    async fn serve(self, tasks: base::Tasks) -> Result<(), Error> {
        let Self { core, router, clients, others, peers, lanes, net, published, compaction, is_ready, .. } = self;
        let serving = core.tasks.clone();
        let has_http = others.iter().any(|(_, serves)| *serves == Serves::Http);
        let for_clients = if has_http { Serves::Grpc } else { Serves::All };
        for (socket, serves) in clients.into_iter().map(|socket| (socket, for_clients)).chain(others) {
            tracing::info!(url = socket.url, ?serves, "serving clients");
            let router = router.behind(&socket, serves);
            serving.spawn_critical("etcd client listener", socket.serve(lanes.clone(), Arc::new(router)));
        }
        serving.spawn_critical("etcd compactor", compactor::run(core.own_engine(), compaction));
        serving.spawn("etcd publication", publish(core.own_engine(), peers.clone(), published, is_ready));
        let ended = tokio::select! {
            () = tasks.stopping() => {
                hand_over(&core.own_engine(), &*peers, core.identity.member_id).await;
                Ok(())
            }
            () = net.failed() => Err(Error::Network),
            () = peers.data_is_lost() => Err(BootstrapError::Bootstrapped { id: core.identity.member_id }.into()),
            stopped = stopped(&core.engine) => match stopped {
                KvError::Removed => {
                    tracing::warn!("the member has been permanently removed from the cluster; the data-dir used by this member must be removed");
                    Ok(())
                }
                error => Err(error.into()),
            },
        };
        serving.stop();
        net.stop();
        serving.join().await;
        net.join().await;
        let closed = core.engine.close().await;
        ended?;
        match closed {
            Err(KvError::Removed) => Ok(()),
            closed => Ok(closed?),
        }
    }
}

/// How sockets are bound.
struct Binding {
    reuse_port: bool,
    keepalive: Option<(Duration, Duration)>,
}

impl Binding {
    async fn bind(&self, flag: &'static str, list: &str, tls: Option<&Arc<Tls>>) -> Result<Vec<Socket>, Error> {
        let mut sockets = Vec::new();
        for url in urls(flag, list)? {
            let mut socket = Socket::bind(&url, tls, self.reuse_port).await?;
            socket.keepalive = self.keepalive;
            sockets.push(socket);
        }
        Ok(sockets)
    }
}

/// TLS towards clients, that towards members, and how they are called.
type Secured = (Option<Arc<Tls>>, Option<Arc<Tls>>, Option<TlsConnector>);

fn secure(options: &Options) -> Result<Secured, Error> {
    let (limits, days) = (options.tls_limits()?, options.self_signed_days()?);
    let (clients, peers) = options.tls()?;
    let fixtures = options.data_dir().join("fixtures");
    let client_urls = urls("listen-client-urls", &options.listen_client_urls)?;
    let peer_urls = urls("listen-peer-urls", &options.listen_peer_urls)?;
    let clients = make_certificate(clients, &fixtures.join("client"), &client_urls, days)?;
    let peers = make_certificate(peers, &fixtures.join("peer"), &peer_urls, days)?;
    let (client_tls, peer_tls) = (Tls::load(&clients, &limits)?, Tls::load(&peers, &limits)?);
    let connector = peer::connector(&peers, peer_tls.as_ref().map(|tls| tls.certificate()), &limits)?;
    Ok((client_tls, peer_tls, connector))
}

/// Who the folder's member is, and whether its store is yet to be made.
async fn begin(dir: &Path, options: &Options, tls: Option<&TlsConnector>, tasks: &base::Tasks) -> Result<(Start, bool), Error> {
    let has_log = Engine::is_member_folder(dir)?;
    match identity::read(dir)? {
        Some(Known { begun: true, .. }) if !has_log => Err(Error::LogLost(dir.to_owned())),
        Some(Known { start, .. }) => Ok((start, !has_log)),
        None if has_log => Err(Error::Identity { path: dir.to_owned(), reason: "its member.json is missing".into() }),
        None => {
            if options.force_new_cluster {
                tracing::warn!(path = %dir.display(), "--force-new-cluster has no effect: there is no data that could be kept");
            }
            let start = bootstrap::start(options, tls, tasks).await?;
            identity::write(dir, &start, false)?;
            Ok((start, true))
        }
    }
}

/// What a folder says of its member counts, whatever the flags say (server/etcdserver/bootstrap.go). But whoever gives a member the folder of another one
/// is told.
fn check_urls(dir: &Path, members: &[Member], own: u64, given: &[String]) -> Result<(), Error> {
    let Some(member) = members.iter().find(|member| member.id == own) else { return Ok(()) };
    let sorted = |urls: &[String]| BTreeSet::from_iter(urls.iter().cloned());
    let given_set = sorted(given);
    if sorted(&member.peer_urls) == given_set {
        return Ok(());
    }
    let given = given.join(",");
    if let Some(other) = members.iter().find(|other| sorted(&other.peer_urls) == given_set) {
        let describe = |member: &Member| format!("{:x} ({})", member.id, member.name);
        return Err(Error::OtherMember { path: dir.to_owned(), holds: describe(member), given, theirs: describe(other) });
    }
    tracing::warn!(
        given,
        known = member.peer_urls.join(","),
        "--initial-advertise-peer-urls differs from this member's registered peer URLs and has no effect: change it with 'etcdctl member update'"
    );
    Ok(())
}

/// Says to the cluster that this member is there.
async fn publish(
    engine: Engine,
    peers: Arc<Peers>,
    (name, client_urls): (String, Vec<String>),
    is_ready: tokio::sync::watch::Sender<bool>,
) {
    // Whoever knows this member from an earlier life has refused it before there is a leader.
    if let Some(mut changes) = engine.raft_changes()
        && changes.wait_for(|raft| raft.leader != 0).await.is_err()
    {
        return;
    }
    peers.started().await;
    match engine.publish(name.clone(), client_urls.clone()).await {
        Ok(()) => {
            tracing::info!(name, client_urls = client_urls.join(","), "published local member to cluster through raft");
            is_ready.send_replace(true);
        }
        Err(error) => tracing::warn!(%error, "the member could not publish its name and client URLs to the cluster"),
    }
}

/// Why the member takes part no more.
async fn stopped(engine: &Engine) -> KvError {
    let Some(mut changes) = engine.raft_changes() else { return std::future::pending().await };
    let stopped = match changes.wait_for(|raft| raft.stopped.is_some()).await {
        Ok(raft) => raft.stopped.clone(),
        Err(_) => None,
    };
    stopped.unwrap_or_else(|| KvError::Unavailable("the datastore stopped".into()))
}

/// A leader that stops gives the lead to the voter that it has reached for longest (etcdserver.TryTransferLeadershipOnShutdown).
async fn hand_over(engine: &Engine, peers: &dyn Transport, own: u64) {
    if engine.raft_status().is_none_or(|raft| raft.role != Role::Leader) {
        return;
    }
    let members = engine.members();
    let voters = members.iter().filter(|member| member.id != own && !member.is_learner);
    let reached = voters.filter_map(|member| Some((peers.connected_for(member.id)?, member.id)));
    if let Some((_, to)) = reached.max() {
        match engine.transfer_leader(to).await {
            Ok(()) => tracing::info!(to = format!("{to:x}"), "transferred leadership while stopping server"),
            Err(error) => tracing::warn!(to = format!("{to:x}"), %error, "leadership transfer failed"),
        }
    }
}

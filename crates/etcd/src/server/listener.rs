//! Connections: TCP and Unix sockets, TLS, HTTP/2 and HTTP/1.1, and which service a path belongs to.

use std::convert::Infallible;
use std::future::Future;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use base::{Boxed, CoreRuntimes};
use connections::{Connection, Pool, TrackedBody, TrackedStream};
use futures::FutureExt;
use http::{Request, Response, header};
use http_body_util::Either;
use hyper::body::Incoming;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};
use tonic::body::Body;
use tower::Service;

use super::auth::PeerName;
use super::authority::Lenient;
use super::core::Core;
use super::gateway::schema::{Method, SERVICES};
use super::gateway::{self, Access};
use super::in_task::InTask;
use super::metrics::{Counted, End, Tallied};
use super::tls::Tls;
use super::{Error, auth, cluster, election, gzip, health, http as plain, kv, leader, lease, lock, maintenance, watch};
use crate::options::Web;
use crate::{errors, pb};

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
const RELOAD_EVERY: Duration = Duration::from_secs(60);
/// What a message may be larger than a request (grpcOverheadBytes).
const OVERHEAD_BYTES: usize = 512 << 10;
/// Calls of a connection that are cancelled before they were looked at; more end it with all its watches. A client gives up many at once when the server stalls.
const CANCELLED_UNSEEN: usize = 1024;
const STREAM_WINDOW: u32 = 1 << 20;
const CONNECTION_WINDOW: u32 = 4 << 20;

/// A bound socket.
pub struct Socket {
    pub url: String,
    kind: Kind,
    tls: Option<Arc<Tls>>,
    /// How often a quiet connection is probed, and how long it may stay silent then.
    pub keepalive: Option<(Duration, Duration)>,
}

enum Kind {
    Tcp(TcpListener),
    Unix(UnixListener),
}

/// What answers the requests of a socket.
pub trait Handler: Send + Sync {
    /// Boxed from the beginning: it is too large to be handed around.
    fn handle(self: Arc<Self>, request: Request<Incoming>) -> Boxed<'static, Response<Body>>;
    fn max_concurrent_streams(&self) -> u32;
    /// Where connections run.
    fn tasks(&self) -> &base::Tasks;
}

impl Socket {
    /// Binds a URL; port 0 takes a free one, which `url` then names.
    pub async fn bind(url: &str, tls: Option<&Arc<Tls>>, reuse_port: bool) -> Result<Self, Error> {
        let failed = |source| Error::Bind { url: url.to_owned(), source };
        let (scheme, address) = url.split_once("://").unwrap_or(("http", url));
        let secure = matches!(scheme, "https" | "unixs");
        let tls = match (secure, tls) {
            (false, _) => None,
            (true, Some(tls)) => Some(tls.clone()),
            (true, None) => {
                return Err(Error::Tls(format!(
                    "{url} needs a certificate: --cert-file and --key-file or --auto-tls for clients, --peer-cert-file and --peer-key-file or \
                     --peer-auto-tls for members"
                )));
            }
        };
        if scheme.starts_with("unix") {
            match std::fs::remove_file(address) {
                Err(error) if error.kind() != std::io::ErrorKind::NotFound => return Err(failed(error)),
                _ => {}
            }
            let listener = UnixListener::bind(address).map_err(failed)?;
            return Ok(Self { url: url.to_owned(), kind: Kind::Unix(listener), tls, keepalive: None });
        }
        let addresses: Vec<_> = tokio::net::lookup_host(address).await.map_err(failed)?.collect();
        let listener = listen(&addresses, reuse_port).map_err(failed)?;
        let port = listener.local_addr().map_err(failed)?.port();
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        Ok(Self { url: format!("{scheme}://{host}:{port}"), kind: Kind::Tcp(listener), tls, keepalive: None })
    }

    /// Takes connections until the tasks stop.
    pub async fn serve(self, lanes: CoreRuntimes, handler: Arc<dyn Handler>) {
        let mut reload = tokio::time::interval(RELOAD_EVERY);
        loop {
            let taken = tokio::select! {
                _ = reload.tick() => {
                    if let Some(tls) = &self.tls
                        && let Err(error) = tls.certificate().reload()
                    {
                        tracing::warn!(%error, "cannot reload the serving certificate; keeping the previous one");
                    }
                    continue;
                }
                taken = self.kind.accept() => taken,
            };
            if let Err(error) = taken.and_then(|taken| self.begin(taken, &lanes, &handler)) {
                // Out of file descriptors and the like: give others time to end.
                tracing::warn!(%error, "cannot accept a connection");
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        }
    }

    /// Serves a connection on the next lane.
    fn begin(&self, (taken, slot): (Taken, Connection), lanes: &CoreRuntimes, handler: &Arc<dyn Handler>) -> std::io::Result<()> {
        let _lane = lanes.enter();
        let stream = taken.settle()?;
        let (tls, handler, keepalive) = (self.tls.clone(), handler.clone(), self.keepalive);
        handler.tasks().clone().spawn("etcd connection", async move {
            if let Ok(Err(error)) = slot.run(Box::pin(connection(stream, slot.clone(), tls, keepalive, handler))).await {
                tracing::debug!(error, "a connection ended");
            }
        });
        Ok(())
    }
}

/// A connection that belongs to no runtime yet.
enum Taken {
    Tcp(std::net::TcpStream, IpAddr),
    Unix(std::os::unix::net::UnixStream),
}

impl Kind {
    async fn accept(&self) -> std::io::Result<(Taken, Connection)> {
        match self {
            Self::Tcp(listener) => {
                let (stream, from, slot) = Pool::shared().accept(listener).await;
                Ok((Taken::Tcp(stream.into_std()?, from.ip()), slot))
            }
            Self::Unix(listener) => {
                let stream = listener.accept().await?.0.into_std()?;
                Ok((Taken::Unix(stream), Pool::shared().admit(Ipv4Addr::LOCALHOST.into(), 0)))
            }
        }
    }
}

impl Taken {
    /// Gives it to the present runtime; with the address it comes from.
    fn settle(self) -> std::io::Result<(wire::Stream, Option<IpAddr>)> {
        Ok(match self {
            Self::Tcp(stream, from) => (Box::new(TcpStream::from_std(stream)?), Some(from)),
            Self::Unix(stream) => (Box::new(UnixStream::from_std(stream)?), None),
        })
    }
}

/// Listens at one of a name's addresses, of IPv4 if it can: resolvers put ::1 first for localhost, and clients come to 127.0.0.1.
pub fn listen(addresses: &[SocketAddr], reuse_port: bool) -> std::io::Result<TcpListener> {
    let family = |v4| addresses.iter().filter(move |address| address.is_ipv4() == v4);
    for address in family(true).chain(family(false)) {
        match base::address::listen_with(*address, reuse_port) {
            Err(error) if error.kind() == std::io::ErrorKind::AddrNotAvailable => {}
            bound => return bound,
        }
    }
    Err(rustix::io::Errno::ADDRNOTAVAIL.into())
}

type Keepalive = Option<(Duration, Duration)>;

async fn connection(
    (stream, from): (wire::Stream, Option<IpAddr>),
    slot: Connection,
    tls: Option<Arc<Tls>>,
    keepalive: Keepalive,
    handler: Arc<dyn Handler>,
) -> Result<(), String> {
    let stream = TrackedStream::new(stream, &slot);
    match tls {
        None => http(Box::new(stream), slot, from, None, keepalive, handler).await,
        Some(tls) => {
            let taken = tokio::time::timeout(HANDSHAKE_TIMEOUT, tls.accept(stream, from)).await;
            let taken = taken.unwrap_or_else(|_| Err("TLS handshake timed out".to_owned()));
            let (stream, peer) = taken.inspect_err(|error| {
                let advice = "check that each side's certificate is unexpired, has the right key usage, and is signed by a CA that the other side trusts";
                tracing::warn!(error, from = ?from, advice, "rejected connection");
            })?;
            if let Some(PeerName(name)) = &peer {
                slot.authenticated_as(name);
            }
            http(Box::new(stream), slot, from, peer, keepalive, handler).await
        }
    }
}

async fn http(
    stream: wire::Stream,
    slot: Connection,
    from: Option<IpAddr>,
    peer: Option<PeerName>,
    keepalive: Keepalive,
    handler: Arc<dyn Handler>,
) -> Result<(), String> {
    let io = TokioIo::new(Lenient::new(stream));
    let streams = handler.max_concurrent_streams();
    let source: Arc<str> = from.map(|address| address.to_string()).unwrap_or_default().into();
    let service = hyper::service::service_fn(move |mut request: Request<Incoming>| {
        if let Some(peer) = &peer {
            request.extensions_mut().insert(peer.clone());
        }
        // Without client certificates, a successful call is the only credential that every configuration has.
        let unproven = (peer.is_none() && request.method() == http::Method::POST).then(|| (slot.clone(), source.clone()));
        let active = slot.activate();
        let is_head = request.method() == http::Method::HEAD;
        handler.clone().handle(request).map(move |response| {
            if let Some((slot, source)) = unproven
                && response.status().is_success()
                && !response.headers().contains_key("grpc-status")
            {
                slot.authenticated_as(&source);
            }
            Ok::<_, Infallible>(response.map(|body| TrackedBody::new(body, active).omit_if(is_head)))
        })
    });
    let streams_in_task = InTask::default();
    let mut builder = auto::Builder::new(streams_in_task.clone());
    builder.http1().timer(TokioTimer::new());
    builder
        .http2()
        .auto_date_header(false)
        .timer(TokioTimer::new())
        .max_concurrent_streams(streams)
        .max_pending_accept_reset_streams(CANCELLED_UNSEEN)
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .keep_alive_interval(keepalive.map(|(interval, _)| interval));
    if let Some((_, timeout)) = keepalive {
        builder.http2().keep_alive_timeout(timeout);
    }
    streams_in_task.drive(builder.serve_connection_with_upgrades(io, service)).await.map_err(|error| error.to_string())
}

/// The body of a gRPC request: a client's, or what the JSON gateway makes of a client's.
pub type GrpcBody = Either<Incoming, Body>;

/// What a socket is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Serves {
    All,
    /// Because HTTP has sockets of its own (--listen-client-http-urls).
    Grpc,
    Http,
    /// Health and metrics.
    Metrics,
}

/// All services, by path.
#[derive(Clone)]
pub struct Router {
    core: Arc<Core>,
    serves: Serves,
    /// Whether this socket speaks TLS.
    secure: bool,
    has_gateway: bool,
    access: Arc<Access>,
    max_concurrent_streams: u32,
    kv: pb::kv_server::KvServer<kv::KvService>,
    fast: kv::KvService,
    watch: watch::WatchService,
    lease: pb::lease_server::LeaseServer<lease::LeaseService>,
    cluster: pb::cluster_server::ClusterServer<cluster::ClusterService>,
    maintenance: pb::maintenance_server::MaintenanceServer<maintenance::MaintenanceService>,
    auth: pb::auth_server::AuthServer<auth::AuthService>,
    lock: pb::v3lockpb::lock_server::LockServer<lock::LockService>,
    election: pb::v3electionpb::election_server::ElectionServer<election::ElectionService>,
    health: pb::health::health_server::HealthServer<health::HealthService>,
}

type Answer = Pin<Box<dyn Future<Output = Result<Response<Body>, Infallible>> + Send>>;

impl Router {
    pub fn new(core: Arc<Core>, max_concurrent_streams: u32, web: &Web) -> Self {
        let limit = core.max_request_bytes + OVERHEAD_BYTES;
        Self {
            serves: Serves::All,
            secure: false,
            has_gateway: web.enable_grpc_gateway,
            access: Arc::new(Access::new(&web.cors, &web.host_whitelist)),
            max_concurrent_streams,
            fast: kv::KvService(core.clone()),
            kv: pb::kv_server::KvServer::new(kv::KvService(core.clone())).max_decoding_message_size(limit),
            watch: watch::WatchService { core: core.clone(), limit },
            lease: pb::lease_server::LeaseServer::new(lease::LeaseService(core.clone())).max_decoding_message_size(limit),
            cluster: pb::cluster_server::ClusterServer::new(cluster::ClusterService(core.clone())).max_decoding_message_size(limit),
            maintenance: pb::maintenance_server::MaintenanceServer::new(maintenance::MaintenanceService(core.clone()))
                .max_decoding_message_size(limit),
            auth: pb::auth_server::AuthServer::new(auth::AuthService(core.clone())).max_decoding_message_size(limit),
            lock: pb::v3lockpb::lock_server::LockServer::new(lock::LockService(core.clone())).max_decoding_message_size(limit),
            election: pb::v3electionpb::election_server::ElectionServer::new(election::ElectionService(core.clone()))
                .max_decoding_message_size(limit),
            health: pb::health::health_server::HealthServer::new(health::HealthService),
            core,
        }
    }

    /// For one socket.
    pub fn behind(&self, socket: &Socket, serves: Serves) -> Self {
        Self { secure: socket.tls.is_some(), serves, ..self.clone() }
    }

    /// The largest message of a request.
    pub fn message_limit(&self) -> usize {
        self.core.max_request_bytes + OVERHEAD_BYTES
    }

    /// Answers a gRPC request.
    pub async fn grpc(&self, request: Request<GrpcBody>) -> Response<Body> {
        match self.dispatch(request).await {
            Ok(response) => response,
            Err(never) => match never {},
        }
    }

    async fn dispatch(&self, request: Request<GrpcBody>) -> Result<Response<Body>, Infallible> {
        let path = request.uri().path().to_owned();
        let (service, method) = path.trim_start_matches('/').rsplit_once('/').unwrap_or_default();
        let metrics = &self.core.metrics;
        let Some((call, kind)) = metrics.calls.of(service, method) else { return Ok(unimplemented(&path).into_http()) };
        let mut request = match gzip::unpack(request, self.message_limit()) {
            Ok(request) => request,
            Err(status) => return Ok(status.into_http()),
        };
        let call = call.clone();
        call.started.inc();
        let began = metrics.calls.clock();
        metrics.clients.call(request.headers(), kind.takes_stream || kind.gives_stream);
        let needs_leader = leader::is_required(request.headers());
        let mut admitted = self.core.admit(service, method, needs_leader);
        if admitted.is_ok() {
            admitted = self.core.gate.admit(&self.core.engine, service, method, &mut request).await;
        }
        let response = match admitted {
            Ok(()) => self.call(service, kind, request).await?,
            Err(status) => status.into_http(),
        };
        let status = tonic::Status::from_header_map(response.headers());
        if kind.gives_stream && status.is_none() {
            if !kind.takes_stream {
                call.received.inc();
            }
            let end = needs_leader.then(|| {
                let lost = leader::wait_lost(self.core.engine.clone(), self.core.leader_patience);
                Box::pin(lost.map(|()| leader::lost())) as End
            });
            return Ok(response.map(|body| Body::new(Counted::new(body, metrics.clients.clone(), call, began, end))));
        }
        // gRPC in Go has other words and another code for it.
        let too_large = status.as_ref().and_then(|status| errors::said_too_large(status, self.message_limit()));
        call.received.inc();
        let code = too_large.as_ref().or(status.as_ref()).map_or(tonic::Code::Ok, tonic::Status::code);
        call.handled(code, began);
        if code == tonic::Code::Ok {
            call.sent.inc();
        }
        Ok(too_large.map_or(response, tonic::Status::into_http))
    }

    /// Has the service answer.
    async fn call(&self, service: &str, method: &Method, mut request: Request<GrpcBody>) -> Result<Response<Body>, Infallible> {
        if service == "etcdserverpb.KV" {
            request = match self.fast.fast(method.name, self.message_limit(), request).await {
                Ok(response) => return Ok(response),
                Err(request) => request,
            };
        }
        let clients = || self.core.metrics.clients.clone();
        let request = request.map(|body| GrpcBody::Right(Body::new(Tallied::new(body, clients(), |clients| &clients.received))));
        let answer: Answer = match service {
            "etcdserverpb.KV" => self.kv.clone().call(request),
            "etcdserverpb.Watch" => Box::pin(std::future::ready(Ok(self.watch.call(request)))),
            "etcdserverpb.Lease" => self.lease.clone().call(request),
            "etcdserverpb.Cluster" => self.cluster.clone().call(request),
            "etcdserverpb.Maintenance" => self.maintenance.clone().call(request),
            "etcdserverpb.Auth" => self.auth.clone().call(request),
            "v3lockpb.Lock" => self.lock.clone().call(request),
            "v3electionpb.Election" => self.election.clone().call(request),
            _ => self.health.clone().call(request),
        };
        let response = answer.await?;
        if method.gives_stream {
            return Ok(response);
        }
        Ok(response.map(|body| Body::new(Tallied::new(body, clients(), |clients| &clients.sent))))
    }

    /// Answers what is not gRPC.
    async fn plain(self, request: Request<Incoming>) -> Response<Body> {
        match self.serves {
            Serves::All | Serves::Http => {}
            Serves::Metrics => return plain::serve(&self.core, &request).await,
            Serves::Grpc => return plain::not_found(),
        }
        let (access, origin) = (self.access.clone(), request.headers().get(header::ORIGIN).cloned());
        let mut response = match access.answer(&request, self.secure) {
            Some(response) => response,
            None if self.has_gateway && gateway::is_mine(request.uri().path()) => gateway::serve(self, request).await,
            None => plain::serve(&self.core, &request).await,
        };
        access.mark(origin.as_ref(), response.headers_mut());
        response
    }
}

/// No service has such a method; in the words of gRPC in Go.
pub fn unimplemented(path: &str) -> tonic::Status {
    tonic::Status::unimplemented(match path.trim_start_matches('/').rsplit_once('/') {
        None => format!("malformed method name: {path:?}"),
        Some((service, method)) if SERVICES.iter().any(|known| known.name == service) => {
            format!("unknown method {method} for service {service}")
        }
        Some((service, _)) => format!("unknown service {service}"),
    })
}

/// Shared, since each request has a handle of its own.
impl Handler for Router {
    fn handle(self: Arc<Self>, request: Request<Incoming>) -> Boxed<'static, Response<Body>> {
        let is_grpc = request.headers().get(header::CONTENT_TYPE).is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"));
        if is_grpc && matches!(self.serves, Serves::All | Serves::Grpc) {
            Box::pin(async move { self.grpc(request.map(Either::Left)).await })
        } else {
            Box::pin(Router::clone(&self).plain(request))
        }
    }

    fn max_concurrent_streams(&self) -> u32 {
        self.max_concurrent_streams
    }

    fn tasks(&self) -> &base::Tasks {
        &self.core.tasks
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_name_of_both_families_is_served_on_ipv4() {
        let at = |port| [format!("[::1]:{port}"), format!("127.0.0.1:{port}")].map(|address| address.parse().unwrap());
        let first = listen(&at(0), false).unwrap();
        let address = first.local_addr().unwrap();
        assert_eq!(address.ip().to_string(), "127.0.0.1");
        let second = listen(&at(address.port()), false).unwrap_err();
        assert_eq!(second.kind(), std::io::ErrorKind::AddrInUse, "a second server does not go to the other address");
    }
}

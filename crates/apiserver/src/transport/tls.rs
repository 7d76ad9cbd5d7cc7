//! The listener: TLS with optional client certificates, HTTP/1.1 and HTTP/2, graceful end. Certificates are read again when their files change.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use connections::{Connection, Pool, TrackedBody, TrackedStream};
use http::Request;
use hyper::body::Incoming;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use pki::tls::{ClientAuth, ServingCertificate};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;

use super::body::request_body;
use super::certificates::Certificates;
use super::unread::Kept;
use crate::auth::{PeerAddress, PeerCertificates};
use crate::options::Options;
use crate::pipeline::{self, Core};

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Requests at once in one HTTP/2 connection.
const STREAMS: u32 = 250;
/// Requests of a connection that are cancelled before they were looked at; more end it with all its watches. A client gives up many at once when the server stalls.
const CANCELLED_UNSEEN: usize = 1024;
/// All headers of a request, with its query (upstream: MaxHeaderBytes). Tokens of users in many groups are long, and so are selectors of sets.
const HEADER_BYTES: u32 = 1 << 20;
/// How far a response is encoded ahead of the socket, per stream.
const SEND_BUFFER: usize = 128 << 10;
const RELOAD_EVERY: Duration = Duration::from_secs(60);

#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    #[error("--tls-cert-file and --tls-private-key-file are both needed")]
    Missing,
    #[error("{0}")]
    Flags(String),
    #[error("the serving certificate: {0}")]
    Certificate(#[from] pki::Error),
}

/// A request extension that ends its HTTP/2 connection after the requests in flight. Used on unauthenticated clients, for which opening and
/// resetting streams would otherwise be a cheap way to load the server (CVE-2023-44487).
#[derive(Clone)]
pub struct GoAway(pub tokio_util::sync::CancellationToken);

/// The serving certificate, and the configuration around it.
#[derive(Clone)]
pub struct ServerTls {
    config: Arc<rustls::ServerConfig>,
    certificates: Arc<Certificates>,
}

impl ServerTls {
    pub fn load(options: &Options) -> Result<Self, TlsError> {
        let (cert, key) = super::own_certificate::files(options)?;
        let flags = &options.connections;
        let certificates = Certificates::new(ServingCertificate::load(cert, key)?, &flags.tls_sni_cert_key).map_err(TlsError::Flags)?;
        let certificates = Arc::new(certificates);
        // Who signed a client's certificate is the authenticator's question: there may be several authorities (clients, front proxies).
        let mut config = flags.tls_limits().map_err(TlsError::Flags)?.server_config(certificates.clone(), ClientAuth::Request)?;
        if flags.disable_http2_serving {
            config.alpn_protocols.retain(|protocol| protocol != b"h2");
        }
        Ok(Self { config: Arc::new(config), certificates })
    }
}

/// Takes connections until the tasks stop.
pub async fn accept(listener: TcpListener, tls: ServerTls, core: Arc<Core>, tasks: base::Tasks) {
    let acceptor = TlsAcceptor::from(tls.config.clone());
    let mut reload = tokio::time::interval(RELOAD_EVERY);
    loop {
        tokio::select! {
            () = tasks.stopping() => return,
            () = core.stop.cancelled() => break,
            _ = reload.tick() => {
                tls.certificates.reload();
                core.kubelets.reload();
                core.aggregation.reload();
            }
            (stream, peer, slot) = Pool::shared().accept(&listener) => {
                let serving = Box::pin(connection(stream, peer, slot.clone(), acceptor.clone(), core.clone()));
                tasks.spawn("apiserver-connection", core.connections.track_future(async move {
                    if let Ok(Err(error)) = slot.run(base::polling::eagerly(serving)).await {
                        tracing::debug!(%peer, error, "a connection ended");
                    }
                }));
            }
        }
    }
    drop(listener);
    // Draining: the task is ended with the others.
    std::future::pending::<()>().await;
}

async fn connection(stream: TcpStream, peer: SocketAddr, slot: Connection, acceptor: TlsAcceptor, core: Arc<Core>) -> Result<(), String> {
    let stream = TrackedStream::new(stream, &slot);
    let handshake = tokio::time::timeout(HANDSHAKE_TIMEOUT, acceptor.accept(stream)).await;
    let stream = handshake.map_err(|_| "TLS handshake timed out".to_owned())?.map_err(|e| format!("TLS handshake: {e}"))?;
    let session = stream.get_ref().1;
    let certificates: Option<PeerCertificates> =
        session.peer_certificates().map(|chain| PeerCertificates(chain.iter().map(|c| c.clone().into_owned()).collect()));
    let is_h2 = session.alpn_protocol() == Some(b"h2");
    let served = core.clone();
    // Cancelled when the client is to connect anew.
    let (leaves, chance) = (core.stop.child_token(), core.options.connections.goaway_chance);
    let leave = leaves.clone();
    let limits_unauthenticated = is_h2 && core.features.has(api::features::Gate::UnauthenticatedHTTP2DOSMitigation);
    let service = hyper::service::service_fn(move |mut request: Request<Incoming>| {
        if let Some(certificates) = &certificates {
            request.extensions_mut().insert(certificates.clone());
        }
        request.extensions_mut().insert(PeerAddress(peer));
        request.extensions_mut().insert(slot.clone());
        if limits_unauthenticated {
            request.extensions_mut().insert(GoAway(leave.clone()));
        }
        let (core, active) = (served.clone(), slot.activate());
        let is_head = request.method() == http::Method::HEAD;
        if chance > 0.0 && rand::random_bool(chance) {
            leave.cancel();
        }
        async move {
            let mut kept = None;
            let request = request.map(|body| if is_h2 { request_body(kept.insert(Kept::new(body)).clone()) } else { request_body(body) });
            let response = pipeline::handle(core, request).await;
            if let Some(kept) = kept {
                kept.finish().await;
            }
            base::polling::after_others().await;
            Ok::<_, Infallible>(response.map(|body| TrackedBody::new(body, active).omit_if(is_head)))
        }
    });
    if is_h2 {
        let streams = core.options.connections.http2_max_streams_per_connection;
        let mut http2 = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
        http2
            .timer(TokioTimer::new())
            .max_concurrent_streams(if streams == 0 { STREAMS } else { streams })
            .max_pending_accept_reset_streams(CANCELLED_UNSEEN)
            .max_send_buf_size(SEND_BUFFER)
            .max_header_list_size(HEADER_BYTES)
            .initial_stream_window_size(256 * 1024)
            .initial_connection_window_size(1024 * 1024)
            .keep_alive_interval(Duration::from_secs(30))
            .keep_alive_timeout(Duration::from_secs(20));
        let serve = |stream| async move {
            let mut connection = pin!(http2.serve_connection(TokioIo::new(stream), service));
            tokio::select! {
                ended = connection.as_mut() => return ended,
                () = leaves.cancelled() => connection.as_mut().graceful_shutdown(),
            }
            connection.await
        };
        super::batched::run(stream, serve).await.map_err(|e| e.to_string())?.map_err(|e| e.to_string())
    } else {
        let mut http1 = hyper::server::conn::http1::Builder::new();
        // Without `pipeline_flush`: with it hyper takes all of an answer into memory, however little of it the client reads.
        http1.timer(TokioTimer::new());
        // A token of its own: it is looked at with every request, and all connections would share the lock of the server's.
        let stop = core.stop.child_token();
        let mut connection = pin!(http1.serve_connection(TokioIo::new(stream), service).with_upgrades());
        tokio::select! {
            ended = connection.as_mut() => return ended.map_err(|e| e.to_string()),
            () = stop.cancelled() => connection.as_mut().graceful_shutdown(),
        }
        connection.await.map_err(|e| e.to_string())
    }
}

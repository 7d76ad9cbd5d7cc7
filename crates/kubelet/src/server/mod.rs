//! The kubelet's HTTPS server on 10250 and its health endpoint on 10248 (pkg/kubelet/server/server.go). Owns connections; what is answered is in `routes`.

pub mod answers;
pub mod attach;
pub mod auth;
mod cadvisor;
mod checkpoint;
pub(crate) mod counters;
pub mod images;
pub mod logs;
pub mod metrics;
mod node_logs;
pub mod routes;
pub mod stats;
pub mod streaming;
mod volumes;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use api::features::Gate as FeatureGate;
use base::Boxed;
use connections::{Connection, Pool, TrackedBody, TrackedStream};
use futures::FutureExt;
use http::{Request, StatusCode};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto::Builder;
use pki::tls::{ClientAuth, ServingCertificate};
use rustls::server::ResolvesServerCert;
use rustls_pki_types::CertificateDer;
use serve::traces;
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;

use crate::context::Context;
use crate::options::Settings;
use crate::pods::Workers;
use crate::serving::{self, Requested};
use auth::{Gate, Refusal};
use routes::Routes;

/// A handshake that takes longer is given up.
const HANDSHAKE: Duration = Duration::from_secs(10);
/// What `readOnlyPort` shows.
const READ_ONLY: &[&str] = &["healthz", "metrics", "pods", "stats"];
/// How often files of the serving certificate are read again.
const RELOAD_EVERY: Duration = Duration::from_secs(60);
const RELOAD_CA_EVERY: Duration = Duration::from_secs(10);

/// The listening sockets, bound before anything starts so that a taken port is found at once.
pub struct Listeners {
    pub main: TcpListener,
    pub healthz: Option<TcpListener>,
    pub read_only: Option<TcpListener>,
}

impl Listeners {
    pub async fn bind(settings: &Settings) -> std::io::Result<Self> {
        let bind = |address: SocketAddr| async move {
            base::address::listen(address).await.map_err(|error| {
                let text = format!("failed to listen on {address}: {error}; is another kubelet running, or is the port to be changed?");
                std::io::Error::new(error.kind(), text)
            })
        };
        let main = bind(SocketAddr::new(settings.config.address, settings.config.port)).await?;
        let healthz = match settings.config.healthz_port {
            0 => None,
            port => Some(bind(SocketAddr::new(settings.config.healthz_bind_address, port)).await?),
        };
        let read_only = match settings.config.read_only_port {
            0 => None,
            port => Some(bind(SocketAddr::new(settings.config.address, port)).await?),
        };
        Ok(Self { main, healthz, read_only })
    }
}

/// The given certificate, or one that signs itself and is kept in the certificate folder.
pub fn certificate(settings: &Settings, addresses: &[String]) -> Result<Arc<ServingCertificate>, String> {
    if let (Some(certificate), Some(key)) = (&settings.config.tls_cert_file, &settings.config.tls_private_key_file) {
        return ServingCertificate::load(certificate, key).map_err(|error| error.to_string());
    }
    let (certificate, key) = (settings.cert_dir.join("kubelet.crt"), settings.cert_dir.join("kubelet.key"));
    let now = base::clock::now();
    let valid = pki::files::read(&certificate)
        .ok()
        .flatten()
        .and_then(|pem| pki::Certificate::from_pem(&pem).ok())
        .is_some_and(|found| !found.expires_within(30, now) && found.check_time(now).is_ok());
    if !valid {
        let make = || -> pki::Result<()> {
            let authority = pki::Authority::create(&format!("{}-ca@{}", settings.node_name, now.as_second()), now)?;
            let ips = addresses.iter().filter_map(|ip| ip.parse().ok()).collect();
            let leaf = pki::Leaf::server(format!("{}@{}", settings.node_name, now.as_second()), vec![settings.node_name.clone()], ips);
            let (pem, private) = authority.issue(&leaf, now)?;
            pki::files::write(&key, private.to_pem().as_bytes(), 0o600)?;
            pki::files::write(&certificate, format!("{pem}{}", authority.certificate_pem).as_bytes(), 0o644)
        };
        make().map_err(|error| format!("a serving certificate cannot be created in {}: {error}", settings.cert_dir.display()))?;
    }
    ServingCertificate::load(certificate, key).map_err(|error| error.to_string())
}

/// Serves with what the files hold now.
async fn follow(files: Arc<ServingCertificate>) {
    loop {
        tokio::time::sleep(RELOAD_EVERY).await;
        let read = files.clone();
        if let Err(error) = crate::run_blocking(move || read.reload()).await {
            tracing::warn!(%error, "cannot reload the serving certificate; keeping the previous one");
        }
    }
}

async fn follow_client_ca(gate: Arc<Gate>) {
    loop {
        tokio::time::sleep(RELOAD_CA_EVERY).await;
        let gate = gate.clone();
        crate::run_blocking(move || gate.reload()).await;
    }
}

pub struct Server {
    context: Arc<Context>,
    routes: Arc<Routes>,
    gate: Arc<Gate>,
    acceptor: TlsAcceptor,
    /// The certificate, if it comes from files: others renew them.
    files: Option<Arc<ServingCertificate>>,
    /// The certificate, if the cluster gives it.
    requested: Option<Arc<Requested>>,
}

impl Server {
    pub fn new(context: Arc<Context>, workers: Workers) -> Result<Self, String> {
        let gate = Arc::new(Gate::new(context.client.clone(), &context.settings)?);
        let settings = &context.settings;
        let requested =
            (settings.config.server_tls_bootstrap && settings.config.tls_cert_file.is_none()).then(|| Requested::load(&settings.cert_dir));
        let (certificate, files): (Arc<dyn ResolvesServerCert>, _) = match &requested {
            Some(requested) => (requested.clone(), None),
            None => {
                let files = certificate(settings, &context.machine.read().addresses.clone())?;
                (files.clone(), Some(files))
            }
        };
        let config = context.settings.tls_limits.server_config(certificate, ClientAuth::Request).map_err(|error| error.to_string())?;
        let routes = Arc::new(Routes::new(context.clone(), workers));
        Ok(Self { context, routes, gate, acceptor: TlsAcceptor::from(Arc::new(config)), files, requested })
    }

    /// Serves until the tasks are stopped.
    pub fn start(self, listeners: Listeners) {
        let tasks = self.context.tasks.clone();
        if let Some(listener) = listeners.healthz {
            let routes = self.routes.clone();
            tasks.spawn_critical("healthz", serve_openly(listener, routes, &["healthz"]));
        }
        if let Some(listener) = listeners.read_only {
            tasks.spawn_critical("read-only-port", serve_openly(listener, self.routes.clone(), READ_ONLY));
        }
        if let Some(requested) = self.requested.clone() {
            let context = self.context.clone();
            tasks.spawn_restarting("serving-certificate", move || serving::run(context.clone(), requested.clone()));
        }
        if let Some(files) = self.files.clone().filter(|_| self.context.has(FeatureGate::ReloadKubeletServerCertificateFile)) {
            tasks.spawn_critical("serving-certificate-files", follow(files));
        }
        if !crate::changes::is_turned_off(&self.context.settings.features, FeatureGate::ReloadKubeletClientCAFile) {
            tasks.spawn_critical("client-ca-file", follow_client_ca(self.gate.clone()));
        }
        tasks.spawn_critical("server", self.accept(listeners.main));
    }

    async fn accept(self, listener: TcpListener) {
        let this = Arc::new(self);
        loop {
            let (stream, _, connection) = Pool::shared().accept(&listener).await;
            let serving = this.clone().serve(stream, connection.clone()).boxed();
            this.context.tasks.spawn("connection", async move { _ = connection.run(serving).await });
        }
    }

    async fn serve(self: Arc<Self>, stream: TcpStream, connection: Connection) {
        let stream = TrackedStream::new(stream, &connection);
        let tls = match tokio::time::timeout(HANDSHAKE, self.acceptor.accept(stream)).await {
            Ok(Ok(tls)) => tls,
            Ok(Err(error)) => return tracing::debug!(%error, "a TLS handshake failed"),
            Err(_) => return tracing::debug!("a TLS handshake took too long"),
        };
        let chain: Arc<Vec<CertificateDer<'static>>> = Arc::new(
            tls.get_ref().1.peer_certificates().map(|chain| chain.iter().map(|der| der.clone().into_owned()).collect()).unwrap_or_default(),
        );
        let shared = connection.clone();
        let answer = move |request| {
            let (this, chain, connection) = (self.clone(), chain.clone(), shared.clone());
            async move { this.answer(&connection, &chain, request).await }.boxed()
        };
        talk(Box::new(tls), connection, Box::new(answer)).await;
    }

    async fn answer(
        &self,
        connection: &Connection,
        chain: &[CertificateDer<'static>],
        request: Request<Incoming>,
    ) -> http::Response<answers::Body> {
        let path = request.uri().path().to_owned();
        match self.gate.check(chain, request.headers(), request.method(), &path).await {
            Ok(user) => {
                connection.authenticated_as(&user);
                let (method, link) = (request.method().clone(), traces::Context::of(request.headers()));
                let mut span = self.context.traces.root(traces::Kind::Server, path.split('/').nth(1).unwrap_or_default());
                let response = span.scope(self.routes.answer(request)).await;
                span.describe(|span| {
                    span.link = link;
                    span.set_http(&method, response.status());
                });
                response
            }
            Err(Refusal::Unauthorized) => answers::text(StatusCode::UNAUTHORIZED, "Unauthorized"),
            Err(Refusal::Forbidden(cause)) => answers::text(StatusCode::FORBIDDEN, &cause),
            Err(Refusal::Failed(cause)) => answers::text(StatusCode::INTERNAL_SERVER_ERROR, &cause),
        }
    }
}

type Answer = Box<dyn Fn(Request<Incoming>) -> Boxed<'static, http::Response<answers::Body>> + Send + Sync>;

async fn talk(stream: wire::Stream, connection: Connection, answer: Answer) {
    let service = service_fn(move |request: Request<Incoming>| {
        let active = connection.activate();
        let is_head = request.method() == http::Method::HEAD;
        answer(request)
            .map(move |response| Ok::<_, std::convert::Infallible>(response.map(|body| TrackedBody::new(body, active).omit_if(is_head))))
    });
    if let Err(error) = Builder::new(TokioExecutor::new()).serve_connection_with_upgrades(TokioIo::new(stream), service).await {
        tracing::debug!(%error, "a connection ended");
    }
}

/// Serves what is below some paths to everybody, without TLS.
async fn serve_openly(listener: TcpListener, routes: Arc<Routes>, paths: &'static [&'static str]) {
    loop {
        let (stream, _, connection) = Pool::shared().accept(&listener).await;
        let routes_of_connection = routes.clone();
        let answer = move |request: Request<Incoming>| {
            let routes = routes_of_connection.clone();
            async move {
                let first = request.uri().path().trim_start_matches('/').split('/').next().unwrap_or_default();
                match paths.contains(&first) {
                    true => routes.answer(request).await,
                    false => answers::text(StatusCode::NOT_FOUND, "404 page not found\n"),
                }
            }
            .boxed()
        };
        let serving = talk(Box::new(stream), connection.clone(), Box::new(answer)).boxed();
        routes.spawn(async move { _ = connection.run(serving).await });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_replaced_serving_certificate_is_reloaded() {
        let directory = tempfile::tempdir().unwrap();
        let settings = crate::Options { cert_dir: Some(directory.path().into()), ..Default::default() }.resolve().unwrap();
        let (files, path) = (certificate(&settings, &[]).unwrap(), directory.path().join("kubelet.crt"));
        let acceptor = TlsAcceptor::from(Arc::new(pki::tls::server_config(files.clone(), ClientAuth::Request).unwrap()));
        std::fs::remove_file(&path).unwrap();
        certificate(&settings, &["127.0.0.1".into()]).unwrap();
        let client = pki::tls::client_config(&std::fs::read_to_string(path).unwrap(), None).unwrap();
        let connector = tokio_rustls::TlsConnector::from(Arc::new(client));
        for is_new in [false, true] {
            let (near, far) = tokio::io::duplex(1 << 16);
            let (connected, _) = tokio::join!(connector.connect("127.0.0.1".try_into().unwrap(), near), acceptor.accept(far));
            assert_eq!(connected.is_ok(), is_new);
            tokio::time::timeout(RELOAD_EVERY * 3 / 2, follow(files.clone())).await.unwrap_err();
        }
    }
}

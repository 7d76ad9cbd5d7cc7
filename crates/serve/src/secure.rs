//! `/healthz`, `/livez`, `/readyz` for everybody and `/metrics`, `/flagz` and `/statusz` for authorized clients, over TLS with a certificate that is given or made at start, as upstream's. Must serve
//! nothing else.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use api::authentication::v1::UserInfo;
use base::Tasks;
use base::scrape::{Family, Kind};
use bytes::Bytes;
use client::Client;
use connections::{Connection, Pool};
use http::{HeaderMap, Request, Response, StatusCode, header};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper_util::rt::{TokioIo, TokioTimer};
use pki::tls::ClientAuth;
use prometheus_client::registry::Registry;
use rustls::pki_types::CertificateDer;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;

use crate::flags::CertificateFiles;
use crate::{Diagnostics, Exposition, delegated};

const TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    #[error("cannot make a serving certificate, or read that of --tls-cert-file: {0}")]
    Certificate(#[from] pki::Error),
    #[error("cannot listen on {address}: {cause}. Stop what uses the port, or choose another with --secure-port")]
    Listen { address: SocketAddr, cause: std::io::Error },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Page {
    /// `/metrics`.
    Component,
    /// `/metrics/resources`, which is empty except on the leading scheduler.
    PodResources,
}

/// Collects the metrics of a page.
pub type Metrics = Arc<dyn Fn(Page, &mut Exposition) -> std::fmt::Result + Send + Sync>;

pub fn metrics_of(registry: Registry) -> Metrics {
    Arc::new(move |page, exposition| if page == Page::Component { exposition.add_registry(&registry) } else { Ok(()) })
}

/// What the server answers from.
#[derive(Clone)]
pub struct Secure {
    pub metrics: Metrics,
    pub diagnostics: Diagnostics,
    /// Asked about bearer tokens.
    pub client: Client,
    pub certificate: CertificateFiles,
}

impl Secure {
    /// Listens until the tasks are stopped. Returns the address once connections are taken.
    pub fn start<'a>(self, address: SocketAddr, host: &'a str, tasks: &'a Tasks) -> base::Boxed<'a, Result<SocketAddr, ServeError>> {
        Box::pin(self.begin(address, host, tasks))
    }

    async fn begin(self, address: SocketAddr, host: &str, tasks: &Tasks) -> Result<SocketAddr, ServeError> {
        let certified = self.certified(host)?;
        let clients = if self.certificate.client_ca_file.is_some() { ClientAuth::Request } else { ClientAuth::None };
        let mut config = pki::tls::server_config(Arc::new(SingleCertAndKey::from(certified)), clients)?;
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        let acceptor = TlsAcceptor::from(Arc::new(config));
        let failed = |cause| ServeError::Listen { address, cause };
        let listener = base::address::listen(address).await.map_err(failed)?;
        let bound = listener.local_addr().map_err(failed)?;
        let connections = tasks.clone();
        tasks.spawn_critical("health and metrics server", async move { self.accept(listener, acceptor, connections).await });
        Ok(bound)
    }

    fn certified(&self, host: &str) -> Result<CertifiedKey, pki::Error> {
        if let (Some(certificate), Some(key)) = (&self.certificate.tls_cert_file, &self.certificate.tls_private_key_file) {
            let read = |path: &Path| pki::files::read_required(path);
            return pki::tls::certified_key(&read(certificate)?, &read(key)?).map_err(|error| error.in_file(certificate));
        }
        let now = base::clock::now();
        let authority = pki::Authority::create(&format!("{host}-ca@{}", now.as_second()), now)?;
        let name = format!("{host}@{}", now.as_second());
        let leaf = pki::Leaf::server(name, vec![host.to_owned(), "localhost".into()], vec![[127, 0, 0, 1].into()]);
        let (certificate, key) = authority.issue(&leaf, now)?;
        pki::tls::certified_key(&certificate, &key.to_pem())
    }

    async fn accept(self, listener: TcpListener, acceptor: TlsAcceptor, tasks: Tasks) {
        loop {
            let (stream, _, connection) = Pool::shared().accept(&listener).await;
            let serving = Box::pin(self.clone().connection(stream, connection.clone(), acceptor.clone()));
            tasks.spawn("health or metrics connection", async move { _ = connection.run(serving).await });
        }
    }

    async fn connection(self, stream: TcpStream, connection: Connection, acceptor: TlsAcceptor) {
        let Ok(Ok(stream)) = tokio::time::timeout(TIMEOUT, acceptor.accept(stream)).await else { return };
        let chain = stream.get_ref().1.peer_certificates().unwrap_or_default().to_vec();
        let service = hyper::service::service_fn(move |request: Request<Incoming>| {
            let (server, chain, active) = (self.clone(), chain.clone(), connection.activate());
            async move {
                let _active = active;
                Ok::<_, Infallible>(server.answer(request.uri().path(), &chain, request.headers()).await)
            }
        });
        let mut builder = hyper::server::conn::http1::Builder::new();
        builder.timer(TokioTimer::new()).header_read_timeout(TIMEOUT);
        if let Err(error) = builder.serve_connection(TokioIo::new(stream), service).await {
            tracing::debug!(%error, "a connection ended");
        }
    }

    async fn answer(&self, path: &str, chain: &[CertificateDer<'_>], headers: &HeaderMap) -> Response<Full<Bytes>> {
        match path {
            "/healthz" | "/livez" | "/readyz" => return text(StatusCode::OK, "ok"),
            "/metrics" | "/metrics/slis" | "/metrics/resources" => {}
            _ if self.diagnostics.paths().any(|enabled| enabled == path) => {}
            _ => return crate::plain::not_found(),
        }
        let status = self.authorize(path, chain, delegated::bearer_token(headers)).await;
        match path {
            _ if status != StatusCode::OK => text(status, status.canonical_reason().unwrap_or_default()),
            "/metrics" => self.diagnostics.metrics(headers, |page| (self.metrics)(Page::Component, page)),
            "/metrics/resources" => Exposition::default().respond(|page| (self.metrics)(Page::PodResources, page)),
            "/metrics/slis" => {
                let ping = [("name", "ping"), ("type", "healthz")];
                text(status, Family::single("kubernetes_healthcheck", Kind::GAUGE, "1 for checks that pass", &ping, 1.0))
            }
            _ => {
                self.diagnostics.page(path, headers, &["/healthz", "/livez", "/metrics", "/readyz"]).unwrap_or_else(crate::plain::not_found)
            }
        }
    }

    async fn authorize(&self, path: &str, chain: &[CertificateDer<'_>], token: Option<String>) -> StatusCode {
        match (self.certificate_user(chain), token) {
            (Some(user), _) => delegated::check_user(&self.client, user, path).await,
            (None, Some(token)) => delegated::check_token(&self.client, token, path).await,
            (None, None) if chain.is_empty() => StatusCode::FORBIDDEN,
            (None, None) => StatusCode::UNAUTHORIZED,
        }
    }

    /// Reads the bundle for each request, so that a rotated CA applies at once.
    fn certificate_user(&self, chain: &[CertificateDer<'_>]) -> Option<UserInfo> {
        let path = self.certificate.client_ca_file.as_ref().filter(|_| !chain.is_empty())?;
        let roots = pki::files::read_required(path).and_then(|bundle| pki::verify::ClientRoots::from_pem(&bundle));
        let roots = roots.inspect_err(|error| tracing::warn!(%error, "cannot load --client-ca-file")).ok()?;
        let certificate = roots.verify(chain, base::clock::now()).ok().filter(|certificate| !certificate.common_name.is_empty())?;
        let groups = certificate.organizations.into_iter().chain(["system:authenticated".to_owned()]).collect();
        Some(UserInfo { username: Some(certificate.common_name), groups: Some(groups), ..UserInfo::default() })
    }
}

fn text(status: StatusCode, body: impl Into<Bytes>) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(body.into()));
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, header::HeaderValue::from_static("text/plain; charset=utf-8"));
    response
}

#[cfg(test)]
mod tests {
    use client::script::Script;
    use serde_json::json;

    use super::*;

    fn server(script: &Script) -> Secure {
        let diagnostics = Diagnostics::new("test", api::features::Features::default(), [].into());
        Secure { metrics: Arc::new(|_, _| Ok(())), diagnostics, client: script.client(), certificate: CertificateFiles::default() }
    }

    #[tokio::test]
    async fn metrics_need_a_token_that_may() {
        let review = |ok: bool| json!({"spec": {}, "status": {"authenticated": ok, "user": {"username": "prometheus"}}}).to_string();
        let access = |ok: bool| json!({"spec": {}, "status": {"allowed": ok}}).to_string();
        let script = Script::new([review(false), review(true), access(false), review(true), access(true), review(true), access(true)]);
        let server = server(&script);
        let token = HeaderMap::from_iter([(header::AUTHORIZATION, "Bearer token".parse().unwrap())]);
        assert_eq!(server.answer("/flagz", &[], &HeaderMap::new()).await.status(), StatusCode::FORBIDDEN);
        let mut codes = vec![
            server.answer("/healthz", &[], &HeaderMap::new()).await.status().as_u16(),
            server.answer("/metrics", &[], &HeaderMap::new()).await.status().as_u16(),
        ];
        for _ in 0..3 {
            codes.push(server.answer("/metrics", &[], &token).await.status().as_u16());
        }
        assert_eq!(codes, [200, 403, 401, 403, 200]);
        assert_eq!(server.answer("/metrics/slis", &[], &token).await.status(), StatusCode::OK);
        assert_eq!(server.answer("/other", &[], &HeaderMap::new()).await.status(), StatusCode::NOT_FOUND);
    }

    #[tokio::test]
    async fn serves_over_tls() {
        let (script, tasks) = (Script::new([]), Tasks::new());
        let server = server(&script);
        let address = server.start(([127, 0, 0, 1], 0).into(), "test", &tasks).await.expect("it listens");
        assert_ne!(address.port(), 0);
        let stream = TcpStream::connect(address).await.expect("it takes connections");
        drop(stream);
        tasks.stop();
    }
}

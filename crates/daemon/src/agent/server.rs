//! Serves the agent on a witness, which has no kubelet. Clients need a certificate from etcd's CA, which only control planes have.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use bytes::Bytes;
use http::{Method, Request, Response, StatusCode};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper_util::rt::{TokioIo, TokioTimer};
use kubelet::server::images::MAX_BODY_BYTES;
use pki::tls::{ClientAuth, ServingCertificate};
use steps::agent::{PREFIX, WITNESS_PORT};
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;

use super::Agent;

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

pub async fn run(agent: Arc<Agent>) {
    let Err(error) = listen(agent).await;
    tracing::error!("cannot serve port {WITNESS_PORT}, which upgrades and CA rotations need: {error:#}");
}

async fn listen(agent: Arc<Agent>) -> Result<Infallible> {
    let (pki, tasks) = (agent.node.layout.pki().join("etcd"), base::Tasks::new());
    let _stop = tasks.token().drop_guard();
    let certificate = ServingCertificate::load(pki.join("server.crt"), pki.join("server.key"))?;
    let mut config = pki::tls::server_config(certificate.clone(), ClientAuth::Require(&pki::files::read_required(&pki.join("ca.crt"))?))?;
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    let (acceptor, listener) =
        (TlsAcceptor::from(Arc::new(config)), base::address::listen((agent.node.address()?, WITNESS_PORT).into()).await?);
    loop {
        let (stream, _, connection) = connections::Pool::shared().accept(&listener).await;
        // During a renewal the two files may not match, and the loaded pair is still valid.
        _ = certificate.reload();
        let serving = Box::pin(serve(agent.clone(), acceptor.clone(), stream, connection.clone()));
        tasks.spawn("agent connection", async move { _ = connection.run(serving).await });
    }
}

async fn serve(agent: Arc<Agent>, acceptor: TlsAcceptor, stream: TcpStream, connection: connections::Connection) {
    let Ok(Ok(stream)) = tokio::time::timeout(HANDSHAKE_TIMEOUT, acceptor.accept(stream)).await else { return };
    let _active = connection.activate();
    let service = hyper::service::service_fn(move |request| respond(agent.clone(), request));
    if let Err(error) =
        hyper::server::conn::http1::Builder::new().timer(TokioTimer::new()).serve_connection(TokioIo::new(stream), service).await
    {
        tracing::debug!(%error, "an agent connection ended");
    }
}

async fn respond(agent: Arc<Agent>, request: Request<Incoming>) -> http::Result<Response<Full<Bytes>>> {
    let (head, body) = request.into_parts();
    let path = head.uri.path().strip_prefix(&format!("/{PREFIX}/")).filter(|_| head.method == Method::POST).unwrap_or_default().to_owned();
    let (status, text) = match Limited::new(body, MAX_BODY_BYTES).collect().await {
        Ok(body) => agent.handle(path, body.to_bytes()).await,
        Err(error) => (StatusCode::BAD_REQUEST, error.to_string()),
    };
    Response::builder().status(status).body(text.into())
}

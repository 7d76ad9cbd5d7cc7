//! An HTTPS server that answers JSON with JSON: stands in for webhooks and converters in tests.

use std::convert::Infallible;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use anyhow::Result;
use http::{Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::body::{Bytes, Incoming};
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use pki::tls::{ClientAuth, certified_key, server_config};
use rustls::sign::SingleCertAndKey;
use serde_json::Value;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tokio_rustls::TlsAcceptor;

/// Gets the path and the body, gives the code and the answer. A text is sent as it is; with a 3xx code it is also the `Location`.
pub type Answer = dyn Fn(&str, Value) -> (u16, Value) + Send + Sync;

/// Stops when it is dropped.
pub struct Server {
    pub address: SocketAddr,
    pub ca_pem: String,
    connections: Arc<AtomicUsize>,
    task: JoinHandle<()>,
}

impl Drop for Server {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// A new authority's certificate, and one of a server with its key.
pub fn certificates(names: &[&str], addresses: Vec<IpAddr>) -> Result<(String, String, String)> {
    let now = base::clock::now();
    let authority = pki::Authority::create("test-ca", now)?;
    let names = names.iter().map(|name| (*name).to_owned()).collect();
    let (certificate, key) = authority.issue(&pki::Leaf::server("test-server", names, addresses), now)?;
    Ok((authority.certificate_pem, certificate, key.to_pem()))
}

impl Server {
    /// On `address`, where port 0 is any free one. `names` are those that its certificate has beside the address.
    pub async fn start(address: SocketAddr, names: &[&str], answer: Arc<Answer>) -> Result<Self> {
        let (ca_pem, certificate, key) = certificates(names, vec![address.ip()])?;
        let listener = TcpListener::bind(address).await?;
        let (address, connections) = (listener.local_addr()?, Arc::new(AtomicUsize::new(0)));
        let accepted = accept(listener, &certificate, &key, answer, connections.clone())?;
        Ok(Self { address, ca_pem, connections, task: tokio::spawn(accepted) })
    }

    pub fn url(&self, path: &str) -> String {
        format!("https://{}{path}", self.address)
    }

    /// How many there were so far.
    pub fn connections(&self) -> usize {
        self.connections.load(Ordering::Relaxed)
    }
}

/// Serves with a given certificate for as long as it is polled.
pub fn accept(
    listener: TcpListener,
    certificate: &str,
    key: &str,
    answer: Arc<Answer>,
    connections: Arc<AtomicUsize>,
) -> Result<impl Future<Output = ()> + Send + use<>> {
    accept_with(listener, certificate, key, Answering { answer, may_block: true }, connections)
}

/// Who answers.
#[derive(Clone)]
pub struct Answering {
    pub answer: Arc<Answer>,
    /// Then it gets a thread of its own for each request.
    pub may_block: bool,
}

pub fn accept_with(
    listener: TcpListener,
    certificate: &str,
    key: &str,
    answer: Answering,
    connections: Arc<AtomicUsize>,
) -> Result<impl Future<Output = ()> + Send + use<>> {
    let own = Arc::new(SingleCertAndKey::from(certified_key(certificate, key)?));
    let acceptor = TlsAcceptor::from(Arc::new(server_config(own, ClientAuth::None)?));
    Ok(async move {
        while let Ok((stream, _)) = listener.accept().await {
            connections.fetch_add(1, Ordering::Relaxed);
            let (acceptor, answer) = (acceptor.clone(), answer.clone());
            tokio::spawn(async move {
                let Ok(stream) = acceptor.accept(stream).await else { return };
                let service = service_fn(move |request| respond(request, answer.clone()));
                // A client that goes away is no error here.
                _ = hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(stream), service).await;
            });
        }
    })
}

async fn respond(request: Request<Incoming>, Answering { answer, may_block }: Answering) -> Result<Response<Full<Bytes>>, Infallible> {
    // As the firewalls in front of many public servers do.
    if request.uri().path().contains("/.well-known/") && !request.headers().contains_key(http::header::USER_AGENT) {
        return Ok(Response::builder().status(403).body(Full::default()).unwrap_or_default());
    }
    let path = request.uri().path().to_owned();
    let body = request.into_body().collect().await.map(|body| body.to_bytes()).unwrap_or_default();
    let body = serde_json::from_slice(&body).unwrap_or(Value::Null);
    let answered = if may_block { tokio::task::spawn_blocking(move || answer(&path, body)).await } else { Ok(answer(&path, body)) };
    let (code, value) = answered.unwrap_or_else(|panic| (500, Value::from(panic.to_string())));
    let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    let mut response = Response::new(Full::new(Bytes::from(text)));
    *response.status_mut() = http::StatusCode::from_u16(code).unwrap_or(http::StatusCode::INTERNAL_SERVER_ERROR);
    response.headers_mut().insert(http::header::CONTENT_TYPE, http::HeaderValue::from_static("application/json"));
    if let Some(Ok(location)) = value.as_str().filter(|_| response.status().is_redirection()).map(http::HeaderValue::from_str) {
        response.headers_mut().insert(http::header::LOCATION, location);
    }
    Ok(response)
}

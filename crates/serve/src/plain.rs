//! Small answers to GET over HTTP/1.1 without TLS: health, metrics. Must never serve anything that needs authorization.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
pub use http::HeaderMap;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::{Request, Response};
use hyper_util::rt::{TokioIo, TokioTimer};
use prometheus_client::registry::Registry;
use tokio::net::TcpListener;

/// The content type of short texts.
pub const PLAIN: &str = "text/plain; charset=utf-8";

pub type Answer = Response<Full<Bytes>>;

/// What a path answers.
pub type Handler = Arc<dyn Fn(&str) -> Answer + Send + Sync>;

pub fn text(status: u16, content_type: &'static str, body: impl Into<Bytes>) -> Answer {
    let response = Response::builder().status(status).header("Content-Type", content_type).header("X-Content-Type-Options", "nosniff");
    response.body(Full::new(body.into())).expect("constant headers are valid")
}

pub fn not_found() -> Answer {
    text(404, PLAIN, "404 page not found\n")
}

/// What a scraper gets.
pub fn metrics(registry: &Registry) -> Answer {
    crate::Exposition::default().respond(|page| page.add_registry(registry).and_then(|()| page.add_process()))
}

pub async fn bind(address: SocketAddr) -> std::io::Result<TcpListener> {
    base::address::listen(address).await
}

/// Serves until dropped.
pub fn serve(listener: TcpListener, handler: Handler) -> base::Boxed<'static, ()> {
    serve_to(listener, handler, Box::new(|_| true))
}

/// Whether a client's address is allowed.
pub type Filter = Box<dyn Fn(SocketAddr) -> bool + Send + Sync>;

/// Like [`serve`], but disconnects other clients.
pub fn serve_to(listener: TcpListener, handler: Handler, allows: Filter) -> base::Boxed<'static, ()> {
    serve_with_headers(listener, Arc::new(move |path: &str, _: &HeaderMap| handler(path)), allows)
}

pub type HeaderHandler = Arc<dyn Fn(&str, &HeaderMap) -> Answer + Send + Sync>;

/// Like [`serve_to`], for pages that negotiate their format.
pub fn serve_with_headers(listener: TcpListener, handler: HeaderHandler, allows: Filter) -> base::Boxed<'static, ()> {
    Box::pin(accept(listener, handler, allows))
}

async fn accept(listener: TcpListener, handler: HeaderHandler, allows: Filter) {
    loop {
        let (stream, from, connection) = connections::Pool::shared().accept(&listener).await;
        if !allows(from) {
            continue;
        }
        let (handler, requests) = (handler.clone(), connection.clone());
        let service = hyper::service::service_fn(move |request: Request<Incoming>| {
            let _active = requests.activate();
            let answer = handler(request.uri().path(), request.headers());
            async move { Ok::<_, Infallible>(answer) }
        });
        tokio::spawn(async move {
            let mut builder = hyper::server::conn::http1::Builder::new();
            builder.timer(TokioTimer::new()).header_read_timeout(std::time::Duration::from_secs(10));
            if let Ok(Err(error)) = connection.run(builder.serve_connection(TokioIo::new(stream), service)).await {
                tracing::debug!(%error, "a health connection ended");
            }
        });
    }
}

//! Serves `/metrics` of an unauthenticated loopback endpoint to authorized bearer tokens. No part of the client's request is forwarded.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::time::Duration;

use base::Tasks;
use bytes::Bytes;
use client::Client;
use http::{Request, StatusCode};
use http_body_util::{BodyExt, Empty, Limited};
use hyper::body::Incoming;
use hyper_util::client::legacy;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use tokio::net::TcpListener;

use crate::delegated;
use crate::plain::{Answer, PLAIN, not_found, text};

const PATH: &str = "/metrics";
const TIMEOUT: Duration = Duration::from_secs(10);
const MAX_BYTES: usize = 16 << 20;

/// Serves until `tasks` stop. `client` reviews the tokens.
pub fn start(listener: TcpListener, backend: SocketAddr, client: Client, tasks: &Tasks) {
    tasks.spawn_critical("metrics relay", accept(listener, backend, client, tasks.clone()));
}

async fn accept(listener: TcpListener, backend: SocketAddr, client: Client, tasks: Tasks) {
    loop {
        let (stream, _, connection) = connections::Pool::shared().accept(&listener).await;
        let (client, requests) = (client.clone(), connection.clone());
        let service = hyper::service::service_fn(move |request: Request<Incoming>| {
            let (client, active) = (client.clone(), requests.activate());
            let (is_known, token) = (request.uri().path() == PATH, delegated::bearer_token(request.headers()));
            async move {
                let _active = active;
                Ok::<_, Infallible>(if is_known { respond(backend, &client, token).await } else { not_found() })
            }
        });
        tasks.spawn("metrics connection", async move {
            let mut builder = hyper::server::conn::http1::Builder::new();
            builder.timer(TokioTimer::new()).header_read_timeout(TIMEOUT);
            _ = connection.run(builder.serve_connection(TokioIo::new(stream), service)).await;
        });
    }
}

async fn respond(backend: SocketAddr, client: &Client, token: Option<String>) -> Answer {
    let status = match token {
        Some(token) => delegated::check_token(client, token, PATH).await,
        None => StatusCode::FORBIDDEN,
    };
    if status != StatusCode::OK {
        return text(status.as_u16(), PLAIN, status.canonical_reason().unwrap_or_default());
    }
    match tokio::time::timeout(TIMEOUT, fetch(backend)).await {
        Ok(Ok(response)) => response,
        Ok(Err(error)) => text(502, PLAIN, format!("{backend}: {error}")),
        Err(_) => text(504, PLAIN, format!("{backend} does not respond")),
    }
}

async fn fetch(backend: SocketAddr) -> Result<Answer, Box<dyn std::error::Error + Send + Sync>> {
    let http = legacy::Client::builder(TokioExecutor::new()).build_http::<Empty<Bytes>>();
    let uri: http::Uri = format!("http://{backend}{PATH}").parse()?;
    let (head, body) = http.get(uri).await?.into_parts();
    Ok(text(head.status.as_u16(), base::scrape::CONTENT_TYPE, Limited::new(body, MAX_BYTES).collect().await?.to_bytes()))
}

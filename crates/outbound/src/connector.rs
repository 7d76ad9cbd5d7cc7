//! Opens a connection for a URL: TCP, then the proxy's handshake, then TLS.

use std::error::Error;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures::future::BoxFuture;
use http::Uri;
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper_util::client::legacy::connect::{Connected, Connection, HttpConnector};
use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::time::{Sleep, sleep, timeout};
use tower::ServiceExt;
use wire::Stream;

use crate::{Cause, Proxies, describe_io, tls};

// The defaults of Go's transport.
const DIAL_TIMEOUT: Duration = Duration::from_secs(30);
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
const KEEP_ALIVE: Duration = Duration::from_secs(30);

type Dialer = Arc<dyn Fn(String, u16) -> BoxFuture<'static, io::Result<Stream>> + Send + Sync>;

#[derive(Clone)]
pub struct Connector {
    pub proxies: Proxies,
    pub tls: Option<Arc<ClientConfig>>,
    pub dialer: Option<Dialer>,
}

pub fn is_https(uri: &Uri) -> bool {
    uri.scheme_str() == Some("https")
}

/// The host, without the brackets of an IPv6 address, and the port.
pub fn endpoint(uri: &Uri) -> (&str, u16) {
    (uri.host().unwrap_or_default().trim_matches(['[', ']']), uri.port_u16().unwrap_or(if is_https(uri) { 443 } else { 80 }))
}

impl Connector {
    async fn connect(self, server: Uri) -> Result<Transport, Cause> {
        let Some(proxy) = self.proxies.select(&server) else {
            return Ok(Transport::new(self.open(&server).await?, false));
        };
        let stream = self.open(proxy.address()).await.map_err(|cause| Cause::Proxy(cause.to_string()))?;
        let stream = timeout(DIAL_TIMEOUT, proxy.handshake(stream, &server)).await.map_err(|_| Cause::Proxy("i/o timeout".into()))??;
        Ok(Transport::new(self.secure(stream, &server).await?, proxy.forwards(&server)))
    }

    async fn open(&self, uri: &Uri) -> Result<Stream, Cause> {
        let (host, port) = endpoint(uri);
        let dialing = match &self.dialer {
            Some(dial) => dial(host.to_owned(), port),
            None => Box::pin(tcp(uri.clone())),
        };
        let dialed = timeout(DIAL_TIMEOUT, dialing).await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
        let stream = dialed.map_err(|error| {
            let address = format!("{}:{port}", uri.host().unwrap_or_default());
            error.downcast::<Cause>().unwrap_or_else(|error| Cause::Dial { address, reason: describe_io(&error) })
        })?;
        self.secure(stream, uri).await
    }

    async fn secure(&self, stream: Stream, uri: &Uri) -> Result<Stream, Cause> {
        if !is_https(uri) {
            return Ok(stream);
        }
        let config = self.tls.clone().map_or_else(|| tls::DEFAULT.clone(), Ok)?;
        let name = ServerName::try_from(endpoint(uri).0.to_owned()).map_err(|error| Cause::Url(error.to_string()))?;
        match timeout(HANDSHAKE_TIMEOUT, tokio_rustls::TlsConnector::from(config).connect(name, stream)).await {
            Ok(Ok(stream)) => Ok(Box::new(stream)),
            Ok(Err(error)) => Err(Cause::of_handshake(&error)),
            Err(_) => Err(Cause::Tls("net/http: TLS handshake timeout".into())),
        }
    }
}

/// hyper-util's connector races IPv6 against IPv4, and divides the timeout among a name's addresses.
async fn tcp(uri: Uri) -> io::Result<Stream> {
    let mut connector = HttpConnector::new();
    connector.enforce_http(false);
    connector.set_nodelay(true);
    connector.set_keepalive(Some(KEEP_ALIVE));
    connector.set_connect_timeout(Some(DIAL_TIMEOUT));
    let stream =
        connector.oneshot(uri).await.map_err(|error| match error.source().and_then(|cause| cause.downcast_ref::<io::Error>()) {
            Some(cause) => io::Error::new(cause.kind(), cause.to_string()),
            None => io::Error::other(error.to_string()),
        })?;
    Ok(Box::new(stream.into_inner()))
}

impl tower::Service<Uri> for Connector {
    type Response = Transport;
    type Error = Cause;
    type Future = BoxFuture<'static, Result<Transport, Cause>>;

    fn poll_ready(&mut self, _context: &mut Context<'_>) -> Poll<Result<(), Cause>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, server: Uri) -> Self::Future {
        Box::pin(self.clone().connect(server))
    }
}

pub struct Transport {
    io: TokioIo<Stream>,
    /// The peer is a proxy that expects absolute URLs.
    is_forwarded: bool,
    /// Reads wait for the first write, because hyper rejects a response that precedes its request, as from `nc -l` behind a probe.
    /// The wait is bounded, so that a spare connection in the pool still notices when it is closed.
    before_request: Option<Pin<Box<Sleep>>>,
}

impl Transport {
    fn new(stream: Stream, is_forwarded: bool) -> Self {
        Self { io: TokioIo::new(stream), is_forwarded, before_request: Some(Box::pin(sleep(Duration::from_secs(1)))) }
    }
}

impl Connection for Transport {
    fn connected(&self) -> Connected {
        Connected::new().proxy(self.is_forwarded)
    }
}

impl Read for Transport {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, buffer: ReadBufCursor<'_>) -> Poll<io::Result<()>> {
        if let Some(wait) = &mut self.before_request {
            ready!(wait.as_mut().poll(context));
        }
        Pin::new(&mut self.io).poll_read(context, buffer)
    }
}

impl Write for Transport {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        if self.before_request.take().is_some() {
            // hyper reads and writes in one task.
            context.waker().wake_by_ref();
        }
        Pin::new(&mut self.io).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(context)
    }
}

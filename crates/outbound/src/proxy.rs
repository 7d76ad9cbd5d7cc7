//! HTTP and SOCKS5 proxies. The proxy resolves the server's name: it may be the only one that can.

use std::io;

use bytes::Bytes;
use futures::future::{FutureExt, TryFutureExt, ready, try_join};
use http::header::{HOST, PROXY_AUTHORIZATION};
use http::{HeaderValue, Request, Uri};
use http_body_util::Empty;
use hyper_util::client::legacy::connect::proxy::SocksV5;
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use hyper_util::rt::TokioIo;
use tower::ServiceExt;
use wire::Stream;

use crate::connector::{endpoint, is_https};
use crate::{Cause, environment};

/// How a client chooses a proxy.
#[derive(Clone, Debug)]
pub enum Proxies {
    /// Never uses one: for probes and other traffic within the cluster.
    Direct,
    /// By `HTTP_PROXY`, `HTTPS_PROXY` and `NO_PROXY`.
    Environment,
    Fixed(Proxy),
}

impl Proxies {
    pub(crate) fn select(&self, server: &Uri) -> Option<Proxy> {
        match self {
            Self::Direct => None,
            Self::Environment => Proxy::from_environment(server),
            Self::Fixed(proxy) => Some(proxy.clone()),
        }
    }
}

#[derive(Clone, Debug)]
pub struct Proxy {
    settings: Box<Intercept>,
    address: Uri,
    is_socks: bool,
}

impl Proxy {
    /// Parses `[SCHEME://][USER:PASSWORD@]HOST[:PORT]`.
    pub fn parse(url: &str) -> Option<Self> {
        // The last `@` ends the password.
        let url = url.replacen('@', "%40", url.matches('@').count().saturating_sub(1));
        let settings = Matcher::builder().all(url).build().intercept(&Uri::from_static("https://any"))?;
        let uri = settings.uri();
        let (address, is_socks) = match uri.scheme_str()? {
            "http" | "https" => (uri.clone(), false),
            "socks5" | "socks5h" => (format!("http://{}:{}", uri.host()?, uri.port_u16().unwrap_or(1080)).parse().ok()?, true),
            _ => return None,
        };
        Some(Self { settings: Box::new(settings), address, is_socks })
    }

    pub fn from_environment(server: &Uri) -> Option<Self> {
        environment::CURRENT.read().proxy_for(server)
    }

    /// Where to connect. The scheme is `https` if the proxy itself expects TLS, otherwise `http`.
    pub fn address(&self) -> &Uri {
        &self.address
    }

    /// Plain HTTP requests are sent to the proxy one by one, because most proxies tunnel only to HTTPS ports.
    pub fn forwards(&self, server: &Uri) -> bool {
        !self.is_socks && !is_https(server)
    }

    /// The `Proxy-Authorization` header for each request. Requests in a tunnel have none: the server would see it.
    pub fn request_authorization(&self, server: &Uri) -> Option<HeaderValue> {
        self.settings.basic_auth().filter(|_| self.forwards(server)).cloned()
    }

    /// Turns a connection to the proxy into one for requests to `server`.
    pub async fn handshake(&self, stream: Stream, server: &Uri) -> Result<Stream, Cause> {
        if self.forwards(server) {
            return Ok(stream);
        }
        let target = format!("{}:{}", server.host().unwrap_or_default(), endpoint(server).1);
        let connected =
            if self.is_socks { self.socks(stream, &target).await } else { tunnel(stream, &target, self.settings.basic_auth()).await };
        connected.map_err(|error| Cause::Proxy(error.to_string()))
    }

    async fn socks(&self, stream: Stream, target: &str) -> io::Result<Stream> {
        let mut stream = Some(TokioIo::new(stream));
        let connected = tower::service_fn(move |_: Uri| ready(stream.take().ok_or(io::ErrorKind::NotConnected)));
        let mut socks = SocksV5::new(self.address.clone(), connected);
        if let Some((user, password)) = self.settings.raw_auth() {
            socks = socks.with_auth(user.to_owned(), password.to_owned());
        }
        let target: Uri = target.parse().map_err(io::Error::other)?;
        socks.oneshot(target).boxed().await.map(TokioIo::into_inner).map_err(|error| io::Error::other(error.to_string()))
    }
}

/// Sends `CONNECT` for `target` (`host:port`). Unlike hyper-util's `Tunnel`, this reports the proxy's status and keeps bytes that follow its response.
pub async fn tunnel(stream: Stream, target: &str, authorization: Option<&HeaderValue>) -> io::Result<Stream> {
    let mut request = Request::connect(target).header(HOST, target).body(Empty::<Bytes>::new()).map_err(io::Error::other)?;
    request.headers_mut().extend(authorization.map(|value| (PROXY_AUTHORIZATION, value.clone())));
    let mut options = hyper::client::conn::http1::Builder::new();
    let (mut sender, connection) = options.title_case_headers(true).handshake(TokioIo::new(stream)).await.map_err(io::Error::other)?;
    let exchange = async move {
        let response = sender.send_request(request).await.map_err(io::Error::other)?;
        if !response.status().is_success() {
            return Err(io::Error::other(format!("the proxy responded to CONNECT {target} with {}", response.status())));
        }
        hyper::upgrade::on(response).await.map_err(io::Error::other)
    };
    let (upgraded, ()) = try_join(exchange, connection.with_upgrades().map_err(io::Error::other).boxed()).await?;
    Ok(Box::new(TokioIo::new(upgraded)))
}

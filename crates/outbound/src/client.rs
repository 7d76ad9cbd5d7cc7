//! The client and its builder.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use http::header::{AUTHORIZATION, PROXY_AUTHORIZATION, USER_AGENT};
use http::{HeaderValue, Method, Request, Response, Uri};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full, LengthLimitError, Limited};
use hyper::body::Incoming;
use hyper_util::client::legacy;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use rustls::ClientConfig;

use crate::connector::Connector;
use crate::{Cause, Error, Proxies, Redirects};

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);
const IDLE_TIMEOUT: Duration = Duration::from_secs(90);
const MAX_REDIRECTS: usize = 10;

/// A streamed request body.
pub type Body = UnsyncBoxBody<Bytes, tower::BoxError>;

#[must_use]
pub struct Builder {
    connector: Connector,
    user_agent: HeaderValue,
    redirects: Redirects,
    timeout: Duration,
}

impl Builder {
    pub fn proxies(mut self, proxies: Proxies) -> Self {
        self.connector.proxies = proxies;
        self
    }

    pub fn redirects(self, redirects: Redirects) -> Self {
        Self { redirects, ..self }
    }

    /// The limit for a request with all its redirects.
    pub fn timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// As in Go, this also verifies a proxy that has TLS.
    pub fn tls(mut self, config: Arc<ClientConfig>) -> Self {
        self.connector.tls = Some(config);
        self
    }

    /// Replaces TCP: `dial` gets the host and port of the server or its proxy. An error that wraps a [`Cause`] is reported as that cause.
    pub fn dialer<F>(mut self, dial: impl Fn(String, u16) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = io::Result<wire::Stream>> + Send + 'static,
    {
        self.connector.dialer = Some(Arc::new(move |host, port| Box::pin(dial(host, port))));
        self
    }

    pub fn build(self) -> Client {
        let Self { connector, user_agent, redirects, timeout } = self;
        let has_certificate = connector.tls.as_ref().is_some_and(|tls| tls.client_auth_cert_resolver.has_certs());
        let proxies = connector.proxies.clone();
        let pool = legacy::Client::builder(Executor).pool_idle_timeout(IDLE_TIMEOUT).pool_timer(TokioTimer::new()).build(connector);
        Client { shared: Arc::new(Shared { pool, proxies, user_agent, redirects, has_certificate }), timeout }
    }
}

/// An HTTP/1.1 client. Clones share one connection pool.
#[derive(Clone)]
pub struct Client {
    shared: Arc<Shared>,
    pub(crate) timeout: Duration,
}

struct Shared {
    pool: legacy::Client<Connector, Body>,
    proxies: Proxies,
    user_agent: HeaderValue,
    redirects: Redirects,
    has_certificate: bool,
}

impl Client {
    /// By default a client uses the proxy variables and the system's CAs, follows any redirect, and times out after 30 seconds.
    /// A request may set its own `User-Agent`; an empty one removes the header.
    pub fn builder(user_agent: &str) -> Builder {
        Builder {
            connector: Connector { proxies: Proxies::Environment, tls: None, dialer: None },
            user_agent: HeaderValue::from_str(user_agent).unwrap_or_else(|_| HeaderValue::from_static("oxikube")),
            redirects: Redirects::Any,
            timeout: DEFAULT_TIMEOUT,
        }
    }

    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        Self { shared: self.shared.clone(), timeout }
    }

    pub async fn get(&self, url: &str, max_bytes: usize) -> Result<Response<Bytes>, Error> {
        let request = Request::get(url).body(Bytes::new()).map_err(|error| Error::new(&Method::GET, url, Cause::Url(error.to_string())))?;
        self.fetch(request, max_bytes).await
    }

    /// Reads the whole response within the timeout.
    pub async fn fetch(&self, request: Request<Bytes>, max_bytes: usize) -> Result<Response<Bytes>, Error> {
        self.within_timeout(request.method().clone(), request.uri().clone(), async {
            let (head, body) = self.follow(request).await?.into_parts();
            match Limited::new(body, max_bytes).collect().await {
                Ok(body) => Ok(Response::from_parts(head, body.to_bytes())),
                Err(error) if error.is::<LengthLimitError>() => Err(Cause::TooLarge(max_bytes)),
                Err(error) => Err(Cause::of(&*error)),
            }
        })
        .await
    }

    /// Returns when the response's headers arrive. The timeout does not cover its body.
    pub async fn send(&self, request: Request<Bytes>) -> Result<Response<Incoming>, Error> {
        self.within_timeout(request.method().clone(), request.uri().clone(), self.follow(request)).await
    }

    /// Relays somebody else's request: one exchange, without redirects, a timeout or a default `User-Agent`.
    pub async fn forward(&self, mut request: Request<Body>) -> Result<Response<Incoming>, Cause> {
        let uri = request.uri();
        if !matches!(uri.scheme_str(), Some("http" | "https")) {
            return Err(Cause::Scheme(uri.scheme_str().unwrap_or_default().to_owned()));
        }
        if let Some(authorization) = self.shared.proxies.select(uri).and_then(|proxy| proxy.request_authorization(uri)) {
            request.headers_mut().insert(PROXY_AUTHORIZATION, authorization);
        }
        *request.version_mut() = http::Version::HTTP_11;
        self.shared.pool.request(request).await.map_err(|error| Cause::of(&error))
    }

    async fn within_timeout<T>(&self, method: Method, uri: Uri, work: impl Future<Output = Result<T, Cause>>) -> Result<T, Error> {
        let result = tokio::time::timeout(self.timeout, work).await.unwrap_or(Err(Cause::Timeout));
        result.map_err(|cause| Error::new(&method, &uri.to_string(), cause))
    }

    async fn follow(&self, mut request: Request<Bytes>) -> Result<Response<Incoming>, Cause> {
        if request.headers_mut().entry(USER_AGENT).or_insert_with(|| self.shared.user_agent.clone()).is_empty() {
            request.headers_mut().remove(USER_AGENT);
        }
        for _ in 0..MAX_REDIRECTS {
            move_userinfo_to_header(&mut request).map_err(|error| Cause::Url(error.to_string()))?;
            let response = self.forward(request.clone().map(full)).await?;
            match self.shared.redirects.follow(request, &response, self.shared.has_certificate)? {
                Some(next) => request = next,
                None => return Ok(response),
            }
        }
        Err(Cause::TooManyRedirects(MAX_REDIRECTS))
    }
}

fn full(bytes: Bytes) -> Body {
    Full::new(bytes).map_err(Into::into).boxed_unsync()
}

/// `user:password@` in a URL means basic authentication.
fn move_userinfo_to_header(request: &mut Request<Bytes>) -> http::Result<()> {
    let Some((userinfo, host)) = request.uri().authority().and_then(|authority| authority.as_str().rsplit_once('@')) else { return Ok(()) };
    let mut credentials: Vec<u8> = percent_encoding::percent_decode_str(userinfo).collect();
    if !userinfo.contains(':') {
        credentials.push(b':');
    }
    *request.uri_mut() = http::uri::Builder::from(request.uri().clone()).authority(host).build()?;
    request.headers_mut().entry(AUTHORIZATION).or_insert(format!("Basic {}", BASE64_STANDARD.encode(credentials)).parse()?);
    Ok(())
}

/// Runs the connections of a hyper client.
#[derive(Clone, Copy)]
pub struct Executor;

impl<F: Future<Output: Send> + Send + 'static> hyper::rt::Executor<F> for Executor {
    fn execute(&self, connection: F) {
        TokioExecutor::new().execute(base::polling::eagerly(connection));
    }
}

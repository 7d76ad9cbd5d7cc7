//! Makes a `Client`: from a kubeconfig file over HTTPS, or around a server's own service in the same process.
//! TLS is rustls with ring, chosen here explicitly.

use std::path::Path;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::BoxFuture;
use http::{HeaderValue, Request, Response, header};
use hyper_util::client::legacy::connect::HttpConnector;
use kube::client::{Body, ConfigExt};
use kube::config::{KubeConfigOptions, Kubeconfig, KubeconfigError};
use kube::{Client, Config};
use outbound::{Executor, Proxy};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tower::{BoxError, Service, ServiceBuilder, ServiceExt};

use crate::limit::TokenBucket;
use crate::metrics;
use crate::patience::Patient;
use crate::servers::{Dialer, Way};

/// client-go pings a connection that has been silent for so long, and closes it when the answer takes longer than this. It speaks HTTP/2; here TCP does it.
const READ_IDLE: Duration = Duration::from_secs(30);
const PING_TIMEOUT: Duration = Duration::from_secs(15);

#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    #[error("cannot read the kubeconfig file {path}: {cause}")]
    Kubeconfig { path: String, cause: KubeconfigError },
    #[error("cannot use the credentials of {path}: {cause}")]
    Credentials { path: String, cause: Box<kube::Error> },
    #[error("the user agent {0:?} is not a valid header value")]
    UserAgent(String),
}

/// Who an in-process request comes from. The API server's authenticator trusts this request extension: it cannot arrive over the network.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InProcessUser {
    pub name: String,
    pub groups: Vec<String>,
    program: &'static str,
}

impl InProcessUser {
    pub fn new(name: impl Into<String>, groups: &[&str]) -> Self {
        Self { name: name.into(), groups: groups.iter().map(|&group| group.to_owned()).collect(), program: "oxikube" }
    }

    /// As a program of upstream. The server names it as the owner of the fields that it sets, and tools know those owners: Argo CD and Flux are
    /// told to leave alone what `kube-controller-manager` set.
    pub fn running(self, program: &'static str) -> Self {
        Self { program, ..self }
    }
}

/// Connects as a kubeconfig file's current context says (certificates, tokens, token files that are read again). `qps` limits requests per second on
/// the client's side with a burst of twice that; none by default, as the server's priority and fairness does it better.
pub async fn from_kubeconfig(path: impl AsRef<Path>, user_agent: &str, qps: Option<f32>) -> Result<Client, ConnectError> {
    let path = path.as_ref();
    from_config(config(path).await?, user_agent, qps).map_err(|error| match error {
        ConnectError::Credentials { cause, .. } => ConnectError::Credentials { path: path.display().to_string(), cause },
        other => other,
    })
}

/// What a kubeconfig file's current context says.
pub async fn config(path: &Path) -> Result<Config, ConnectError> {
    let named = |cause| ConnectError::Kubeconfig { path: path.display().to_string(), cause };
    let kubeconfig = Kubeconfig::read_from(path).map_err(named)?;
    crate::trust::config(kubeconfig).await.map_err(named)
}

/// For a server that no file names: `cluster` and `user` have the fields of a kubeconfig's.
pub fn config_of(cluster: &Value, user: &Value) -> BoxFuture<'static, Result<Config, KubeconfigError>> {
    let file = json!({ "clusters": [{ "name": "it", "cluster": cluster }], "users": [{ "name": "it", "user": user }],
        "contexts": [{ "name": "it", "context": { "cluster": "it", "user": "it" } }], "current-context": "it" });
    Box::pin(async move { Config::from_custom_kubeconfig(Kubeconfig::from_yaml(&file.to_string())?, &KubeConfigOptions::default()).await })
}

/// Connects as `config` says. Must be called within a Tokio runtime.
pub fn from_config(config: Config, user_agent: &str, qps: Option<f32>) -> Result<Client, ConnectError> {
    by(Dialer { tcp: tcp(), way: Way::Any }, config, user_agent, qps)
}

/// The same through a proxy, if there is one. `config.proxy_url` never counts: kube fills it from `HTTPS_PROXY` whatever `NO_PROXY` says, and nodes
/// have that variable for the sake of their images.
pub fn through(proxy: Option<Proxy>, mut config: Config, user_agent: &str) -> Result<Client, ConnectError> {
    let Some(proxy) = proxy else { return from_config(config, user_agent, None) };
    if let Some(login) = proxy.request_authorization(&config.cluster_url) {
        config.headers.push((header::PROXY_AUTHORIZATION, login));
    }
    choose_ring();
    // As in Go, a proxy with TLS is trusted by the same authorities as the server.
    let connector = crate::trust::connector(&config, tcp()).map_err(|cause| unusable(&config, cause))?;
    by(Dialer { tcp: tcp(), way: Way::Through(Arc::new((proxy, connector))) }, config, user_agent, None)
}

/// Connects to the server at `address` (`host:port`) and no other of the cluster.
pub fn pinned(config: Config, address: String) -> Result<Client, ConnectError> {
    by(Dialer { tcp: tcp(), way: Way::Only(address) }, config, "oxikube", None)
}

fn choose_ring() {
    // Another part of the process may have chosen it before: it is the same one.
    let _already_chosen = rustls::crypto::ring::default_provider().install_default();
}

fn unusable(config: &Config, cause: kube::Error) -> ConnectError {
    ConnectError::Credentials { path: config.cluster_url.to_string(), cause: Box::new(cause) }
}

fn by(dialer: Dialer, config: Config, user_agent: &str, qps: Option<f32>) -> Result<Client, ConnectError> {
    choose_ring();
    let agent = HeaderValue::from_str(user_agent).map_err(|_| ConnectError::UserAgent(user_agent.to_owned()))?;
    let credentials = |cause| unusable(&config, cause);

    // HTTP/1.1: a connection per watch. One HTTP/2 connection would run into the server's limit of streams and needs another one for upgrades.
    let https = crate::trust::connector(&config, dialer).map_err(credentials)?;
    let transport =
        hyper_util::client::legacy::Client::builder(Executor).pool_idle_timeout(Duration::from_secs(90)).build::<_, Body>(https);
    let service = ServiceBuilder::new()
        .layer(config.base_uri_layer())
        .option_layer(config.auth_layer().map_err(credentials)?)
        .layer(config.extra_headers_layer().map_err(credentials)?)
        .map_err(BoxError::from)
        .service(transport);
    let limit = qps.filter(|&qps| qps > 0.0);
    let host = config.cluster_url.authority().map(ToString::to_string).unwrap_or_default();
    Ok(Client::new(Outgoing::new(Patient(service), agent, limit, None, &host), config.default_namespace))
}

/// Connections that notice a peer whose packets vanish.
fn tcp() -> HttpConnector {
    let mut tcp = HttpConnector::new();
    tcp.enforce_http(false);
    tcp.set_nodelay(true);
    tcp.set_keepalive(Some(READ_IDLE));
    tcp.set_keepalive_interval(Some(PING_TIMEOUT / 3));
    // Whether this side has sent something or only listens: it outranks the number of keep-alive probes.
    tcp.set_tcp_user_timeout(Some(READ_IDLE + PING_TIMEOUT));
    tcp.set_connect_timeout(Some(Duration::from_secs(10)));
    tcp
}

/// A client of a server in this process: no TCP, no TLS, the same pipeline. `service` is the API server's router.
pub fn in_process<S, B>(service: S, user: InProcessUser) -> Client
where
    S: Service<Request<Body>, Response = Response<B>> + Clone + Send + 'static,
    S::Future: Send + 'static,
    S::Error: Into<BoxError>,
    B: http_body::Body<Data = bytes::Bytes> + Send + 'static,
    B::Error: Into<BoxError>,
{
    // Names of users are valid header values except for control characters.
    let agent =
        HeaderValue::from_str(&format!("{}/{}", user.program, user.name)).unwrap_or_else(|_| HeaderValue::from_static(user.program));
    Client::new(Outgoing::new(service, agent, None, Some(Arc::new(user)), "in-process"), "default")
}

/// Adds the agent and the in-process user to a request, holds it back to the rate, and counts what becomes of it.
#[derive(Clone)]
struct Outgoing<S> {
    inner: S,
    agent: HeaderValue,
    user: Option<Arc<InProcessUser>>,
    limit: Option<Arc<Mutex<TokenBucket>>>,
    /// As metrics name the server.
    host: Arc<str>,
}

impl<S> Outgoing<S> {
    fn new(inner: S, agent: HeaderValue, qps: Option<f32>, user: Option<Arc<InProcessUser>>, host: &str) -> Self {
        let bucket = |qps: f32| {
            let burst = (qps * 2.0).ceil().max(1.0) as u32;
            Arc::new(Mutex::new(TokenBucket::new(f64::from(qps), burst, base::clock::monotonic())))
        };
        Self { inner, agent, user, limit: qps.map(bucket), host: host.into() }
    }
}

impl<S, B> Service<Request<Body>> for Outgoing<S>
where
    S: Service<Request<Body>, Response = Response<B>> + Clone + Send + 'static,
    S::Future: Send + 'static,
    S::Error: Into<BoxError>,
    B: 'static,
{
    type Response = Response<B>;
    type Error = BoxError;
    type Future = BoxFuture<'static, Result<Response<B>, BoxError>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        request.headers_mut().insert(header::USER_AGENT, self.agent.clone());
        if let Some(user) = &self.user {
            request.extensions_mut().insert(InProcessUser::clone(user));
        } else {
            crate::servers::add_pins(&self.host, request.headers_mut());
        }
        let wait = self.limit.as_ref().map(|limit| limit.lock().reserve(base::clock::monotonic())).unwrap_or_default();
        let (inner, host, method) = (self.inner.clone(), self.host.clone(), request.method().clone());
        Box::pin(async move {
            if !wait.is_zero() {
                tokio::time::sleep(wait).await;
            }
            let start = base::clock::monotonic();
            let answer = inner.oneshot(request).await.map_err(Into::into);
            metrics::answered(&host, &method, answer.as_ref().ok().map(Response::status), start.elapsed());
            answer
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn in_process_requests_carry_the_user_and_the_agent() {
        let service = tower::service_fn(|request: Request<Body>| async move {
            let user = request.extensions().get::<InProcessUser>().expect("the user").clone();
            let agent = request.headers()[header::USER_AGENT].to_str().expect("text").to_owned();
            let info = serde_json::json!({"major": user.name, "minor": agent, "gitVersion": user.groups[0], "buildDate": "", "compiler": "",
                "gitCommit": "", "gitTreeState": "", "goVersion": "", "platform": ""});
            Ok::<_, BoxError>(Response::new(Body::from(info.to_string().into_bytes())))
        });
        let user = InProcessUser::new("system:kube-scheduler", &["system:authenticated"]);
        for (user, agent) in
            [(user.clone(), "oxikube/system:kube-scheduler"), (user.running("kube-scheduler"), "kube-scheduler/system:kube-scheduler")]
        {
            let info = in_process(service, user).apiserver_version().await.expect("an answer");
            assert_eq!((info.major.as_str(), info.minor.as_str()), ("system:kube-scheduler", agent));
            assert_eq!(info.git_version, "system:authenticated");
        }
    }

    /// A server on this machine that takes connections and never says a word.
    fn silent() -> (std::net::TcpListener, String) {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
        let url = format!("http://{}", listener.local_addr().expect("an address"));
        (listener, url)
    }

    #[tokio::test(start_paused = true)]
    async fn a_server_that_accepts_and_says_nothing_is_given_up() {
        let (_listener, url) = silent();
        let client = from_config(Config::new(url.parse().expect("a URL")), "test", None).expect("a client");
        let start = base::clock::monotonic();
        let error = client.apiserver_version().await.expect_err("nobody answers").to_string();
        assert!(error.contains("no response from the server within 65 s"), "{error}");
        assert_eq!(start.elapsed().as_secs(), 65);
    }

    #[tokio::test]
    async fn the_kernel_ends_a_connection_whose_packets_vanish() {
        let (_listener, url) = silent();
        let stream = tcp().oneshot(url.parse::<http::Uri>().expect("a URL")).await.expect("a connection").into_inner();
        // The kernel counts both: a watch that only listens sends probes, which nobody acknowledges.
        assert_eq!(rustix::net::sockopt::tcp_user_timeout(&stream).expect("an option"), 45_000);
        assert_eq!(rustix::net::sockopt::tcp_keepidle(&stream).expect("an option"), Duration::from_secs(30));
        assert_eq!(rustix::net::sockopt::tcp_keepintvl(&stream).expect("an option"), Duration::from_secs(5));
    }

    #[tokio::test]
    async fn kubeconfig_errors_name_the_file() {
        let Err(error) = from_kubeconfig("/nonexistent/admin.conf", "test", None).await else { panic!("no such file") };
        assert!(error.to_string().starts_with("cannot read the kubeconfig file /nonexistent/admin.conf"), "{error}");
    }
}

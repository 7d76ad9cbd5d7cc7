//! Connections to the servers: endpoints, certificates, and the token of a user who logs in. Requests go over the `etcd` crate's transport.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use etcd::pb::auth_client::AuthClient;
use etcd::pb::cluster_client::ClusterClient;
use etcd::pb::kv_client::KvClient;
use etcd::pb::lease_client::LeaseClient;
use etcd::pb::maintenance_client::MaintenanceClient;
use etcd::pb::watch_client::WatchClient;
use etcd::{Dial, Transport, pb};
use http::{HeaderValue, Request, Response};
use hyper::body::Incoming;
use tokio::sync::watch;
use tokio_rustls::TlsConnector;
use tonic::Status;
use tonic::body::Body;

use crate::exit::{self, Failure, Outcome};
use crate::global::{Global, TlsFlags};
use crate::terminal;

/// Messages from the server may have any size.
const MESSAGE_BYTES: usize = i32::MAX as usize;
/// The roots that a machine trusts, where no `--cacert` names others.
const SYSTEM_ROOTS: &str = "/etc/ssl/certs/ca-certificates.crt";
/// Requests look for an endpoint until the command's own time is over.
const SEARCH: Duration = Duration::from_secs(3600);
/// Refusals that a new token mends: the server was restarted, the old one is over, users have changed, or authentication was switched on.
const STALE: [&str; 3] = ["etcdserver: invalid auth token", "etcdserver: revision of auth store is old", "etcdserver: user name is empty"];

/// The servers, for all services. Cheap to clone.
#[derive(Clone)]
pub struct Channel {
    transport: Transport,
    user: Option<Arc<User>>,
}

struct User {
    credentials: pb::AuthenticateRequest,
    /// Goes with every request; none where the servers do without authentication.
    token: watch::Sender<Option<HeaderValue>>,
}

impl tower::Service<Request<Body>> for Channel {
    type Response = Response<Incoming>;
    type Error = Status;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, Status>> + Send>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Status>> {
        self.transport.poll_ready(context)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        if let Some(token) = self.user.as_ref().and_then(|user| user.token.borrow().clone()) {
            request.headers_mut().insert("token", token);
        }
        self.transport.call(request)
    }
}

impl Channel {
    /// The present server cannot serve: the next request goes to another, where there is one.
    pub fn leave(&self) {
        self.transport.leave_current();
    }

    /// Gets a new token, where there is a user.
    pub async fn log_in(&self) -> Result<(), Status> {
        let Some(user) = &self.user else { return Ok(()) };
        let nobody = Self { transport: self.transport.clone(), user: None };
        let token = match nobody.auth().authenticate(user.credentials.clone()).await {
            Ok(answer) => Some(answer.get_ref().token.parse().map_err(|_| Status::internal("the server's token is not a header value"))?),
            Err(status) if status.message() == "etcdserver: authentication is not enabled" => None,
            Err(status) => return Err(status),
        };
        user.token.send_replace(token);
        Ok(())
    }

    /// For commands that outlive a token: a request that is refused for it was not done, and is sent again with a new one.
    pub async fn logged_in<T, F>(&self, mut call: impl FnMut() -> F) -> Result<T, Status>
    where
        F: Future<Output = Result<T, Status>>,
    {
        let mut may_renew = self.user.is_some();
        loop {
            match call().await {
                Err(status) if std::mem::take(&mut may_renew) && STALE.contains(&status.message()) => {}
                answer => return answer,
            }
            self.log_in().await?;
        }
    }

    /// A transaction of such a command.
    pub async fn txn(&self, request: pb::TxnRequest) -> Result<tonic::Response<pb::TxnResponse>, Status> {
        self.logged_in(|| async { self.kv().txn(request.clone()).await }).await
    }

    pub fn kv(&self) -> KvClient<Self> {
        KvClient::new(self.clone()).max_decoding_message_size(MESSAGE_BYTES)
    }

    pub fn lease(&self) -> LeaseClient<Self> {
        LeaseClient::new(self.clone()).max_decoding_message_size(MESSAGE_BYTES)
    }

    pub fn watch(&self) -> WatchClient<Self> {
        WatchClient::new(self.clone()).max_decoding_message_size(MESSAGE_BYTES)
    }

    pub fn cluster(&self) -> ClusterClient<Self> {
        ClusterClient::new(self.clone()).max_decoding_message_size(MESSAGE_BYTES)
    }

    pub fn maintenance(&self) -> MaintenanceClient<Self> {
        MaintenanceClient::new(self.clone()).max_decoding_message_size(MESSAGE_BYTES)
    }

    pub fn auth(&self) -> AuthClient<Self> {
        AuthClient::new(self.clone()).max_decoding_message_size(MESSAGE_BYTES)
    }
}

/// With `--discovery-srv` the endpoints are those that DNS names; without TLS only where that is allowed.
pub async fn discover(global: &mut Global) -> Outcome {
    if global.discovery_srv.is_empty() {
        return Ok(());
    }
    let found = etcd::client_urls(&global.discovery_srv, &global.discovery_srv_name).await;
    let mut urls = found.map_err(|error| Failure::error(error.to_string()))?;
    if !global.insecure_discovery {
        urls.retain(|url| {
            let secure = url.starts_with("https://");
            if !secure {
                eprintln!("ignoring discovered insecure endpoint {url:?}");
            }
            secure
        });
    }
    if !urls.is_empty() {
        global.endpoints = urls;
    }
    Ok(())
}

/// Opens nothing unless a user has to log in: connections are made by requests.
pub async fn connect(global: &Global, endpoints: &[String], tasks: &base::Tasks) -> Outcome<Channel> {
    let connector = connector(&global.tls, endpoints, !global.discovery_srv.is_empty() && !global.insecure_discovery)?;
    let dial = Dial {
        connect_timeout: global.dial_timeout,
        search: SEARCH,
        keepalive: global.keepalive,
        server_name: (!global.insecure_discovery && !global.discovery_srv.is_empty()).then(|| global.discovery_srv.clone()),
        ..Dial::default()
    };
    let transport = Transport::new(endpoints, connector.as_ref(), &dial, tasks).map_err(|error| Failure::bad_args(error.to_string()))?;
    let user = credentials(global)?.map(|credentials| Arc::new(User { credentials, token: watch::Sender::new(None) }));
    let channel = Channel { transport, user };
    let failed = |text: String| Failure::new(exit::BAD_CONNECTION, text);
    let logged_in = tokio::time::timeout(global.dial_timeout, channel.log_in()).await;
    logged_in.map_err(|_| failed(exit::DEADLINE.to_owned()))?.map_err(|status| failed(exit::rpc_text(&status)))?;
    Ok(channel)
}

fn credentials(global: &Global) -> Outcome<Option<pb::AuthenticateRequest>> {
    if global.user.is_empty() {
        return Ok(None);
    }
    let (name, password) = match global.user.split_once(':') {
        _ if !global.password.is_empty() => (global.user.clone(), global.password.clone()),
        Some((name, password)) => (name.to_owned(), password.to_owned()),
        None => (global.user.clone(), terminal::ask_password("Password: ")?),
    };
    // Upstream's client logs nobody in who lacks one of them (client/v3/client.go, newClient).
    Ok((!name.is_empty() && !password.is_empty()).then_some(pb::AuthenticateRequest { name, password }))
}

/// Certificates, where any flag or endpoint asks for TLS.
fn connector(flags: &TlsFlags, endpoints: &[String], discovered: bool) -> Outcome<Option<TlsConnector>> {
    let files = [&flags.cert, &flags.key, &flags.cacert].iter().any(|file| !file.is_empty());
    let secure = endpoints.iter().any(|url| url.starts_with("https://") || url.starts_with("unixs://"));
    if !files && !secure && !discovered && flags.insecure_transport {
        return Ok(None);
    }
    if flags.cert.is_empty() != flags.key.is_empty() {
        let text = format!("KeyFile and CertFile must both be present[key: {}, cert: {}]", flags.key, flags.cert);
        return Err(Failure::bad_args(text));
    }
    let identity = if flags.cert.is_empty() { None } else { Some((read(&flags.cert)?, read(&flags.key)?)) };
    let identity = identity.as_ref().map(|(cert, key)| (cert.as_str(), key.as_str()));
    let config = if flags.skip_verify {
        pki::tls::unverified_client_config(identity)
    } else {
        let roots = if flags.cacert.is_empty() { system_roots() } else { read(&flags.cacert)? };
        pki::tls::client_config(&roots, identity)
    };
    let mut config = config.map_err(|error| Failure::bad_args(error.to_string()))?;
    config.alpn_protocols = vec![b"h2".to_vec()];
    Ok(Some(TlsConnector::from(Arc::new(config))))
}

/// Empty where the machine has none: then no server is believed.
fn system_roots() -> String {
    let path = std::env::var("SSL_CERT_FILE").unwrap_or_else(|_| SYSTEM_ROOTS.to_owned());
    std::fs::read_to_string(path).unwrap_or_default()
}

fn read(path: &str) -> Outcome<String> {
    std::fs::read_to_string(path).map_err(|error| Failure::bad_args(format!("open {path}: {}", go_error(&error))))
}

/// The system's text for an error, as Go writes it.
pub fn go_error(error: &std::io::Error) -> String {
    let text = error.to_string();
    let text = text.split(" (os error").next().unwrap_or_default();
    let mut chars = text.chars();
    chars.next().map(|first| first.to_lowercase().chain(chars).collect()).unwrap_or_default()
}

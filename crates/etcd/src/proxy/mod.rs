//! `etcd gateway` and `etcd grpc-proxy`: stateless proxies in front of any etcd cluster.

mod discovery;
mod gateway;
mod grpc;

use std::ffi::OsStr;
use std::net::SocketAddr;

use base::Tasks;
use clap::Subcommand;

#[derive(Debug, thiserror::Error)]
pub enum ProxyError {
    #[error(transparent)]
    Listen(#[from] crate::Error),
    #[error(transparent)]
    Connect(#[from] crate::ConnectError),
    #[error(transparent)]
    Discovery(#[from] crate::SrvError),
    #[error("TLS: {0}")]
    Certificate(#[from] pki::Error),
    #[error("--{0}: {1}")]
    Flag(&'static str, String),
    #[error("endpoint {endpoint} resolves to the proxy's own listen address {listen}")]
    Loop { endpoint: String, listen: String },
}

/// The subcommands of `etcd`.
#[derive(Subcommand, Debug)]
pub enum Proxy {
    /// Forward TCP connections to the members of a cluster
    #[command(subcommand)]
    Gateway(Action<gateway::Options>),
    /// Proxy gRPC calls, with watch coalescing, read caching and key namespaces
    #[command(subcommand)]
    GrpcProxy(Action<Box<grpc::Options>>),
}

#[derive(Subcommand, Debug)]
pub enum Action<O: clap::Args> {
    /// Start the proxy
    Start(O),
}

impl Proxy {
    /// Whether `word`, the first argument of `etcd`, selects a proxy.
    pub fn is_command(word: &OsStr) -> bool {
        word.to_str().is_some_and(Self::has_subcommand)
    }

    pub fn is_debug(&self) -> bool {
        matches!(self, Self::GrpcProxy(Action::Start(options)) if options.debug)
    }

    /// Serves until `tasks` stop. Returns the bound address.
    pub fn start(self, tasks: &Tasks) -> base::Boxed<'_, Result<String, ProxyError>> {
        match self {
            Self::Gateway(Action::Start(options)) => Box::pin(gateway::start(options, tasks)),
            Self::GrpcProxy(Action::Start(options)) => Box::pin(grpc::start(*options, tasks)),
        }
    }
}

/// Go's `:PORT` means all interfaces.
fn listen_address(text: &str) -> Result<String, &'static str> {
    match text.rsplit_once(':') {
        Some((host, port)) if port.parse::<u16>().is_ok() && !host.contains('/') => {
            Ok(format!("{}:{port}", if host.is_empty() { "0.0.0.0" } else { host }))
        }
        _ => Err("expected HOST:PORT"),
    }
}

fn without_scheme(url: &str) -> &str {
    url.split_once("://").map_or(url, |(_, address)| address).trim_end_matches('/')
}

/// A proxy that dials itself would use up its file descriptors on the first request.
async fn refuse_loop(listen: &str, endpoint: &str) -> Result<(), ProxyError> {
    let (own, targets) = (resolve(listen).await, resolve(without_scheme(endpoint)).await);
    let is_local = |target: &SocketAddr| std::net::UdpSocket::bind((target.ip(), 0)).is_ok();
    let is_own = |target: &SocketAddr| {
        own.iter().any(|own| own == target || own.ip().is_unspecified() && own.port() == target.port() && is_local(target))
    };
    if targets.iter().any(is_own) { Err(ProxyError::Loop { endpoint: endpoint.into(), listen: listen.into() }) } else { Ok(()) }
}

/// A member whose name does not resolve yet must not keep the proxy from starting.
async fn resolve(address: &str) -> Vec<SocketAddr> {
    tokio::net::lookup_host(address).await.map(Iterator::collect).unwrap_or_default()
}

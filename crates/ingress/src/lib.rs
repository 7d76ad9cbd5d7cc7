//! The way in for web traffic: ports of a machine, from which requests go to the Services that Ingresses and routes of the Gateway API name.
//!
//! `routes` finds the rule for a request, `action` says what it asks for, `targets` has the pods behind a Service, `certificates` what a name shows, `ownership` which namespaces may serve it;
//! `watch` makes all of them from the API's objects (`gateway` those of the Gateway API) and says in their status where they are reached;
//! `forward` passes one request on (`letter` to its pods, `line` and `pool` have the connections), `stream` a whole connection, `datagrams` those of a client, `listen` takes them. Must not know nodes or pod networks.

#![forbid(unsafe_code)]

mod action;
mod annotations;
mod body;
mod certificates;
mod datagrams;
mod forward;
pub mod gateway;
mod guards;
mod hosts;
mod letter;
mod line;
mod listen;
mod ownership;
mod paths;
mod pool;
mod routes;
mod status;
mod stream;
mod supervised;
mod targets;
mod verified;
mod watch;

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use base::Tasks;
use client::Client;
use tokio::net::TcpListener;

/// The IngressClass whose Ingresses are served, and the controller that it names.
pub const CLASS: &str = "oxikube";
pub const CONTROLLER: &str = "oxikube.io/ingress";

#[derive(clap::Args, Clone, Debug, serde::Serialize, serde::Deserialize)]
pub struct Options {
    /// Serve Ingresses and Gateways on this host
    #[arg(long)]
    pub ingress: bool,
    /// Port for HTTP
    #[arg(long, default_value_t = 80)]
    pub ingress_http_port: u16,
    /// Port for HTTPS
    #[arg(long, default_value_t = 443)]
    pub ingress_https_port: u16,
}

impl Default for Options {
    fn default() -> Self {
        Self { ingress: false, ingress_http_port: 80, ingress_https_port: 443 }
    }
}

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{flag} {address}: {cause}. Stop what uses the port, or choose another")]
    Listen { flag: &'static str, address: SocketAddr, cause: std::io::Error },
    #[error("port {port} cannot be opened: {cause}")]
    Port { port: u16, cause: std::io::Error },
    #[error("threads for connections: {0}")]
    Threads(std::io::Error),
    #[error("TLS: {0}")]
    Tls(#[from] pki::Error),
}

/// Open sockets; nothing is answered yet.
pub struct Ingress {
    address: IpAddr,
    http: TcpListener,
    https: TcpListener,
}

impl Ingress {
    /// 0.0.0.0 stands for all addresses of both families.
    pub fn open(options: &Options, address: IpAddr) -> base::Boxed<'_, Result<Self, Error>> {
        Box::pin(Self::listen(options, address))
    }

    async fn listen(options: &Options, address: IpAddr) -> Result<Self, Error> {
        let bind = async |flag, port| {
            let address = SocketAddr::new(address, port);
            base::address::listen(address).await.map_err(|cause| Error::Listen { flag, address, cause })
        };
        Ok(Self {
            address,
            http: bind("--ingress-http-port", options.ingress_http_port).await?,
            https: bind("--ingress-https-port", options.ingress_https_port).await?,
        })
    }

    /// Of HTTP and HTTPS.
    pub fn ports(&self) -> (u16, u16) {
        let port = |listener: &TcpListener| listener.local_addr().map_or(0, |address| address.port());
        (port(&self.http), port(&self.https))
    }

    /// `reached_at`: what Ingresses say of themselves. `installer` may record host owners in kube-system and create the kinds of the Gateway API; without it only Ingresses are served.
    pub fn start(self, client: &Client, installer: Option<&Client>, reached_at: &[IpAddr], tasks: &Tasks) -> Result<(), Error> {
        let (_, https_port) = self.ports();
        let state = Arc::new(watch::State::new(https_port)?);
        let doors = listen::Doors::open(self.address, reached_at, self.http, self.https, &state, tasks)?;
        watch::start(client, installer, &state, doors, reached_at, tasks);
        Ok(())
    }
}

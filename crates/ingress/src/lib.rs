//! The ingress controller: a reverse proxy for Ingresses, with ingress-nginx's annotations, and for the Gateway API.
//!
//! `controller` turns the API's objects into `routes`, `targets` and `certificates`, within the limits of host `ownership`. `listen` accepts
//! connections. `forward` routes a request, `nginx` applies annotations, and `upstream` sends it to a pod; `stream` and `datagrams` relay the rest.

#![forbid(unsafe_code)]

mod action;
mod body;
mod certificates;
mod classes;
mod controller;
mod datagrams;
mod exchange;
mod external_name;
mod forward;
pub mod gateway;
mod headers;
mod hosts;
mod identity;
mod keepalive;
mod lenient;
mod listen;
mod nginx;
mod nodes;
mod ownership;
mod paths;
mod pool;
mod proxy_protocol;
mod references;
mod resolver;
mod response;
mod routes;
mod spool;
mod state;
mod status;
mod stream;
mod subrequest;
mod supervised;
mod targets;
mod telemetry;
mod upstream;
mod verified;

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use base::Tasks;
use client::Client;
use prometheus_client::registry::Registry;
use tokio::net::TcpListener;
use tokio::sync::watch;

pub use self::classes::warnings;
pub use self::nodes::{APPROVAL_LABEL, ENABLED_LABEL};
use self::state::State;

/// The IngressClass whose Ingresses are served, and the controller that it names.
pub const CLASS: &str = "oxikube";
pub const CONTROLLER: &str = "oxikube.io/ingress";

#[derive(Clone, Debug, Default)]
pub struct Options {
    /// 0 picks a free port.
    pub http_port: u16,
    pub https_port: u16,
    /// This node's. They are published until a serving Node is Ready.
    pub addresses: Vec<IpAddr>,
    pub gateway_api: bool,
    /// IngressClasses to serve in place of ingress-nginx.
    pub nginx_classes: Vec<String>,
    pub cluster_domain: String,
    /// The pod and Service CIDRs, which `auth-url` reaches only by the name of a Service.
    pub cluster_cidrs: Vec<ipnet::IpNet>,
    /// For the unnamed files that hold large request bodies.
    pub spool_directory: std::path::PathBuf,
    /// The names of the nodes whose pods should get no requests.
    pub unreachable: Option<watch::Receiver<Arc<BTreeSet<String>>>>,
    /// With a load balancer pool each Gateway has its own addresses. This receives those that the node serves.
    pub virtual_ips: Option<watch::Sender<BTreeSet<api::virtual_ip::Forward>>>,
}

#[derive(Clone)]
pub enum Role {
    /// Also writes statuses and events. `admin` installs classes and CRDs, and keeps the controller's ConfigMaps in kube-system.
    ControlPlane { admin: Client },
    /// Only reads.
    Worker,
}

/// Does a control plane's part for the workers, without serving traffic itself.
pub fn coordinate(options: Options, client: &Client, admin: Client, tasks: &Tasks) -> Result<(), Error> {
    let state = Arc::new(State::new(&options)?);
    tasks.spawn_critical(
        "ingress-watch",
        controller::run(client.clone(), Role::ControlPlane { admin }, options, state, None, tasks.clone()),
    );
    Ok(())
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
    options: Options,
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
            options: options.clone(),
            address,
            http: bind("--ingress-http-port", options.http_port).await?,
            https: bind("--ingress-https-port", options.https_port).await?,
        })
    }

    /// Of HTTP and HTTPS.
    pub fn ports(&self) -> (u16, u16) {
        let port = |listener: &TcpListener| listener.local_addr().map_or(0, |address| address.port());
        (port(&self.http), port(&self.https))
    }

    /// Returns its metrics.
    pub fn start(self, client: &Client, role: Role, access_log: Option<std::fs::File>, tasks: &Tasks) -> Result<Registry, Error> {
        let (http_port, https_port) = self.ports();
        let options = Options { http_port, https_port, ..self.options };
        let access_log = access_log.map(telemetry::AccessLog::start).transpose().map_err(Error::Threads)?;
        let state = Arc::new(State { access_log, ..State::new(&options)? });
        let mut registry = Registry::default();
        registry.register_collector(Box::new(state.metrics.clone()));
        if let Some(log) = &state.access_log {
            registry.register("oxikube_ingress_access_log_dropped_lines", "Lines that could not be written", log.dropped.clone());
        }
        let ports = listen::Ports::open(self.address, &options.addresses, self.http, self.https, &state, tasks)?;
        tasks.spawn_critical("ingress-watch", controller::run(client.clone(), role, options, state, Some(ports), tasks.clone()));
        Ok(registry)
    }
}

//! What connections share with the controller.

use std::net::IpAddr;
use std::sync::Arc;

use hashbrown::{HashMap, HashSet};
use ipnet::IpNet;
use parking_lot::RwLock;

use crate::Error;
use crate::action::Action;
use crate::certificates::Certificates;
use crate::external_name::ExternalName;
use crate::identity::Identity;
use crate::listen::Gate;
use crate::pool::Backends;
use crate::routes::{Backend, Routes, Source};
use crate::spool::Space;
use crate::targets::Targets;
use crate::telemetry::{AccessLog, Metrics, RouteMetrics};

pub struct State {
    pub view: RwLock<Arc<View>>,
    pub certificates: Arc<Certificates>,
    pub backends: Backends,
    pub spool_space: Space,
    pub http_port: u16,
    pub https_port: u16,
    pub cluster_domain: String,
    pub cluster_cidrs: Vec<IpNet>,
    pub access_log: Option<AccessLog>,
    pub metrics: Arc<Metrics>,
    /// For requests that match no rule.
    pub unrouted: Arc<RouteMetrics>,
    /// The routes and certificates of the Gateways that have their own address.
    pub gateways: RwLock<HashMap<IpAddr, Arc<State>>>,
}

/// Replaced as a whole when an object changes.
#[derive(Default)]
pub struct View {
    pub routes: Routes,
    /// For the TCP and UDP ports of Gateways.
    pub whole: HashMap<Gate, Arc<Action>>,
    pub targets: HashMap<Backend, Targets>,
    /// The addresses of all nodes.
    pub nodes: HashSet<IpAddr>,
    /// Only routes of an ingress-nginx class may use these.
    pub external_names: HashMap<Backend, ExternalName>,
    /// The addresses of all Services; empty without `external_names`.
    pub services: HashSet<IpAddr>,
    pub identity: Arc<Identity>,
    pub accepts_proxy_protocol: bool,
}

impl State {
    pub fn new(options: &crate::Options) -> Result<Self, Error> {
        let metrics = Arc::<Metrics>::default();
        Ok(Self {
            view: RwLock::default(),
            certificates: Arc::new(Certificates::new()?),
            backends: Backends::new()?,
            http_port: options.http_port,
            https_port: options.https_port,
            cluster_domain: options.cluster_domain.clone(),
            cluster_cidrs: options.cluster_cidrs.clone(),
            access_log: None,
            spool_space: Space::new(options.spool_directory.clone()),
            unrouted: metrics.of(&Source::default(), Vec::new()),
            metrics,
            gateways: RwLock::default(),
        })
    }

    /// Shares all but the routes and certificates.
    pub fn for_gateway(&self) -> Self {
        Self {
            view: RwLock::default(),
            certificates: Arc::new(self.certificates.without_hosts()),
            backends: self.backends.clone(),
            spool_space: self.spool_space.clone(),
            cluster_domain: self.cluster_domain.clone(),
            cluster_cidrs: self.cluster_cidrs.clone(),
            access_log: self.access_log.clone(),
            metrics: self.metrics.clone(),
            unrouted: self.unrouted.clone(),
            gateways: RwLock::default(),
            ..*self
        }
    }
}

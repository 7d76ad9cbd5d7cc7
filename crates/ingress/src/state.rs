//! What connections share with the controller.

use std::net::IpAddr;
use std::sync::Arc;

use hashbrown::{HashMap, HashSet};
use ipnet::IpNet;
use parking_lot::RwLock;

use crate::Error;
use crate::action::Action;
use crate::certificates::Certificates;
use crate::listen::Gate;
use crate::pool::Backends;
use crate::routes::{Backend, Routes, Source};
use crate::targets::Targets;
use crate::telemetry::{AccessLog, Metrics, RouteMetrics};

pub struct State {
    pub view: RwLock<Arc<View>>,
    pub certificates: Arc<Certificates>,
    pub backends: Backends,
    pub http_port: u16,
    pub https_port: u16,
    pub cluster_domain: String,
    pub cluster_cidrs: Vec<IpNet>,
    pub access_log: Option<AccessLog>,
    pub metrics: Arc<Metrics>,
    /// For requests that match no rule.
    pub unrouted: Arc<RouteMetrics>,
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
            unrouted: metrics.of(&Source::default(), Vec::new()),
            metrics,
        })
    }
}

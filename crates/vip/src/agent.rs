//! Finds the virtual IPs that this node can serve, and keeps one candidate running for each.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use api::core::v1::{Node, Service};
use api::discovery::v1::EndpointSlice;
use api::virtual_ip::{API_LEASE, Forward, GATEWAY_LABEL, IpRange, NAMESPACE, lease_name};
use base::Tasks;
use client::{Api, Client, Informer, Informers, Selection};
use host::{Net, TableReconciler};
use tokio::sync::{oneshot, watch};

use crate::candidate::Candidate;
use crate::lan::{Lan, Responder};
use crate::redirect;

/// A round reads only caches, and visits only LoadBalancer Services.
const INTERVAL: Duration = Duration::from_millis(250);
const EXCLUDED: &str = "node.kubernetes.io/exclude-from-external-load-balancers";

#[derive(Clone)]
pub struct Options {
    pub node_name: String,
    /// The node's own addresses, at which its servers listen.
    pub addresses: Vec<IpAddr>,
    /// Only on a control plane.
    pub api: Option<Forward>,
    pub pool: Vec<IpRange>,
    /// What this node's ingress controller serves.
    pub gateways: watch::Receiver<BTreeSet<Forward>>,
    /// The names of the nodes that fail their probes.
    pub unreachable: watch::Receiver<Arc<BTreeSet<String>>>,
}

/// The Services' side of the pool.
struct Balancers {
    client: Client,
    own_node: Informer<Node>,
    services: Informer<Service>,
    /// Only of Services with `externalTrafficPolicy: Local`.
    slices: BTreeMap<client::ObjectKey, (Informer<EndpointSlice>, Tasks)>,
}

impl Balancers {
    fn new(client: &Client, node: &str, tasks: &Tasks) -> Self {
        let informers = Informers::new(client.clone(), tasks.clone());
        let services = informers.selected("spec.type=LoadBalancer", &format!("!{}", GATEWAY_LABEL.0));
        Self {
            client: client.clone(),
            own_node: informers.selected(&format!("metadata.name={node}"), ""),
            services,
            slices: BTreeMap::new(),
        }
    }

    fn addresses(&mut self, node: &str, tasks: &Tasks) -> Vec<IpAddr> {
        let is_included =
            self.own_node.get(None, node).is_some_and(|node| !node.metadata.labels.iter().any(|all| all.contains_key(EXCLUDED)));
        let (mut unused, mut addresses) = (std::mem::take(&mut self.slices), Vec::new());
        for service in self.services.list().iter().filter(|_| is_included) {
            let Some(spec) = service.spec.as_ref().filter(|spec| spec.load_balancer_class.is_none()) else { continue };
            if spec.external_traffic_policy.as_deref() == Some("Local") {
                let key = client::key_of(&**service);
                let watch = unused.remove(&key).unwrap_or_else(|| self.watch_slices(&key, tasks.child()));
                if !has_local_endpoint(&self.slices.entry(key).or_insert(watch).0.list(), node) {
                    continue;
                }
            }
            let ingress = service.status.iter().filter_map(|status| status.load_balancer.as_ref()?.ingress.as_ref()).flatten();
            addresses.extend(ingress.filter_map(|ingress| ingress.ip.as_ref()?.parse::<IpAddr>().ok()));
        }
        unused.values().for_each(|(_, tasks)| tasks.stop());
        addresses
    }

    fn watch_slices(&self, service: &client::ObjectKey, tasks: Tasks) -> (Informer<EndpointSlice>, Tasks) {
        let selection = Selection::new("", format!("kubernetes.io/service-name={}", service.name));
        (Informer::start(&Api::namespaced(self.client.clone(), &service.namespace), selection, &tasks), tasks)
    }
}

/// A terminating endpoint counts only while no node has a ready one.
fn has_local_endpoint(slices: &[Arc<EndpointSlice>], node: &str) -> bool {
    let endpoints = slices.iter().flat_map(|slice| slice.endpoints.iter().flatten());
    let ranked = endpoints.filter_map(|endpoint| {
        let conditions = endpoint.conditions.clone().unwrap_or_default();
        let is_ready = conditions.ready != Some(false);
        (is_ready || conditions.serving == Some(true)).then_some((is_ready, endpoint.node_name.as_deref() == Some(node)))
    });
    ranked.max().is_some_and(|(_, is_local)| is_local)
}

struct Agent {
    options: Options,
    client: Client,
    net: Arc<dyn Net>,
    tasks: Tasks,
    balancers: Option<Balancers>,
    /// `None` when they must be read again.
    lans: Option<Vec<Lan>>,
    filter: TableReconciler,
    forwarded: Option<Vec<(Forward, IpAddr)>>,
    candidates: BTreeMap<IpAddr, (Lan, oneshot::Sender<()>)>,
}

/// Runs until `tasks` stop.
pub async fn run(options: Options, client: Client, net: Arc<dyn Net>, tasks: Tasks) {
    let balancers = (!options.pool.is_empty()).then(|| Balancers::new(&client, &options.node_name, &tasks));
    let (filter, candidates) = Default::default();
    let mut agent = Agent { options, client, net, tasks, balancers, lans: None, filter, forwarded: None, candidates };
    let mut last_error = None;
    loop {
        let error = agent.reconcile().await.err().map(|error| error.to_string());
        if error.is_some() && error != last_error {
            tracing::error!(error, "cannot serve virtual IPs; retrying");
        }
        last_error = error;
        tokio::time::sleep(INTERVAL).await;
    }
}

impl Agent {
    async fn reconcile(&mut self) -> host::Result<()> {
        let has_changed = self.net.changed()?;
        let lans = self.lans.take().filter(|_| !has_changed).map_or_else(|| Lan::all(&*self.net), Ok)?;
        let Options { node_name, addresses, api, pool, gateways, .. } = &self.options;
        let is_pooled = |ip: &IpAddr| pool.iter().any(|range| range.contains(*ip));
        let target = |ip: IpAddr| addresses.iter().copied().find(|own| own.is_ipv4() == ip.is_ipv4());
        let forwards = gateways.borrow().clone().into_iter().filter(|forward| is_pooled(&forward.ip)).chain(*api);
        let forwards: Vec<(Forward, IpAddr)> = forwards.filter_map(|forward| Some((forward, target(forward.ip)?))).collect();
        let balanced = self.balancers.as_mut().map(|balancers| balancers.addresses(node_name, &self.tasks)).unwrap_or_default();
        let wanted: BTreeSet<IpAddr> =
            balanced.into_iter().filter(is_pooled).chain(forwards.iter().map(|(forward, _)| forward.ip)).collect();
        let wanted: BTreeMap<IpAddr, Lan> = wanted.into_iter().filter_map(|ip| Some((ip, Lan::of(&lans, ip)?))).collect();
        self.lans = Some(lans);
        for (_, (_, resign)) in self.candidates.extract_if(.., |ip, (lan, resign)| wanted.get(ip) != Some(lan) || resign.is_closed()) {
            _ = resign.send(());
        }
        self.forward(forwards).await?;
        wanted.into_iter().try_for_each(|(ip, lan)| self.compete(ip, lan))
    }

    async fn forward(&mut self, forwards: Vec<(Forward, IpAddr)>) -> host::Result<()> {
        if self.forwarded.take().as_ref() != Some(&forwards) || self.filter.is_disturbed(&*self.net)? {
            let (mut filter, net, table) = (std::mem::take(&mut self.filter), self.net.clone(), redirect::table(forwards.iter().copied()));
            let written = tokio::task::spawn_blocking(move || filter.write(&*net, vec![table]).map(|_| filter)).await;
            self.filter = written.map_err(|error| host::Error::os("run nft", error))??;
        }
        self.forwarded = Some(forwards);
        Ok(())
    }

    fn compete(&mut self, ip: IpAddr, lan: Lan) -> host::Result<()> {
        if self.candidates.contains_key(&ip) {
            return Ok(());
        }
        let candidate = Candidate {
            node: self.options.node_name.clone(),
            lease: if self.options.api.is_some_and(|api| api.ip == ip) { API_LEASE.into() } else { lease_name(ip) },
            unreachable: self.options.unreachable.clone(),
            leases: Api::namespaced(self.client.clone(), NAMESPACE),
            responder: Responder::open(lan, ip).map_err(|error| host::Error::os(format!("open a packet socket for {ip}"), error))?,
        };
        let (resign, resigned) = oneshot::channel();
        self.tasks.spawn("virtual IP", candidate.run(resigned, self.tasks.child()));
        self.candidates.insert(ip, (lan, resign));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_local_service_prefers_nodes_with_ready_endpoints() {
        let candidates = |is_b_ready: bool| {
            let endpoint =
                |node, ready, serving| json!({"addresses": [], "nodeName": node, "conditions": {"ready": ready, "serving": serving}});
            let slice = json!({"addressType": "IPv4", "endpoints": [endpoint("a", false, true), endpoint("b", is_b_ready, is_b_ready)]});
            let slices = [serde_json::from_value(slice).unwrap()];
            ["a", "b", "c"].map(|node| has_local_endpoint(&slices, node))
        };
        assert_eq!([true, false].map(candidates), [[false, true, false], [true, false, false]]);
    }
}

//! Follows the API's objects, rebuilds the routing table from them, and on a control plane publishes statuses, events and host owners.

mod table;
mod warnings;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use api::core::v1::ConfigMap;
use base::Tasks;
use client::{Api, Client};
use kube::api::{Patch, PatchParams};
use serde_json::json;
use tokio::sync::{Notify, watch};

use self::table::Table;
use self::warnings::Warnings;
use crate::certificates::ByPort;
use crate::gateway::addresses::{self, Reservations};
use crate::identity::Identity;
use crate::listen::Ports;
use crate::nginx::Policy;
use crate::nodes::NodeFacts;
use crate::ownership::{self, Claimant, Owners, Record};
use crate::references::{Data, Objects, Reference};
use crate::routes::Age;
use crate::state::{State, View};
use crate::{Options, Role, classes, gateway, status};

/// Lists the Secrets and ConfigMaps that the API server lets approved workers read.
pub const REFERENCES: &str = "oxikube-ingress-references";
const DEBOUNCE: Duration = Duration::from_millis(20);
/// For a port that could not be opened and a write that failed.
const RETRY: Duration = Duration::from_secs(5);
const SYNC_POLL: Duration = Duration::from_millis(100);
/// The most that a Gateway's status holds.
const MAX_ADDRESSES: usize = 16;

struct Controller {
    client: Client,
    /// `None` on a worker.
    admin: Option<Client>,
    options: Options,
    state: Arc<State>,
    /// `None` on a control plane that only acts for workers.
    ports: Option<Ports>,
    table: Table,
    warnings: Warnings,
    record: Record,
    served: status::Served,
    gateways: Arc<OnceLock<gateway::Objects>>,
    /// What remains to be written.
    reservations: Option<Reservations>,
}

impl Drop for Controller {
    fn drop(&mut self) {
        if let Some(served) = &self.options.virtual_ips {
            served.send_replace(BTreeSet::new());
        }
    }
}

pub async fn run(client: Client, role: Role, options: Options, state: Arc<State>, ports: Option<Ports>, tasks: Tasks) {
    let changed = Arc::new(Notify::new());
    let admin = if let Role::ControlPlane { admin } = role { Some(admin) } else { None };
    let table = Table::new(&client, admin.as_ref().unwrap_or(&client), &tasks, &changed);
    let record = Record::load(admin.as_ref().unwrap_or(&client)).await;
    let gateways = if options.gateway_api { gateway::follow(admin.clone(), &client, &tasks, &changed) } else { Arc::default() };
    table.synced().await;
    let (known, ingresses) = (table.classes.list(), table.ingresses.list().into_iter());
    let served =
        ingresses.filter(|ingress| classes::profile(ingress, &known).is_some()).map(|ingress| ingress.metadata.uid.clone()).collect();
    if let Some(admin) = &admin
        && let Err(error) = classes::ensure_own(admin, &known).await.and(classes::adopt(admin, &known, &options.nginx_classes).await)
    {
        tracing::warn!(%error, "cannot set up the IngressClasses");
    }
    // The Services of a former pool are removed only once, because a control plane that still has the pool would recreate them.
    let reservations = options.virtual_ips.is_none().then(Reservations::new);
    let mut controller = Controller {
        warnings: Warnings::new(&client),
        client,
        admin,
        options,
        state,
        ports,
        table,
        record,
        served,
        gateways,
        reservations,
    };
    let mut unreachable = controller.options.unreachable.clone().unwrap_or_else(|| watch::channel(Arc::default()).1);
    loop {
        controller.table.unreachable = unreachable.borrow_and_update().clone();
        let round = async {
            let retry = controller.reconcile().await;
            tokio::select! {
                () = changed.notified() => {}
                () = tokio::time::sleep(retry.unwrap_or_default()), if retry.is_some() => {}
            }
        };
        // A write may hang because of the same dead node, so a verdict restarts the round.
        tokio::select! {
            () = round => {}
            Ok(()) = unreachable.changed() => {}
        }
        tokio::time::sleep(DEBOUNCE).await;
    }
}

impl Controller {
    /// Returns when to run again even if nothing changes.
    async fn reconcile(&mut self) -> Option<Duration> {
        let nodes = self.table.nodes();
        let addresses = self.addresses(&nodes);
        // A control plane that listens knows which ports could not be opened, so the others leave the status to it.
        let is_covered = nodes.iter().any(|node| node.is_control_plane && !node.published.is_empty());
        let writer = self.admin.clone().filter(|_| self.ports.is_some() || !is_covered);
        if writer.is_none() {
            self.record.follow(&self.table.references);
        }
        self.warnings.clear();
        let policies = self.table.policies(&mut self.warnings);
        let (mut plan, owners, has_refused_ports) = self.plan(&policies, &addresses).await;
        let (statuses, dedicated) = (std::mem::take(&mut plan.statuses), std::mem::take(&mut plan.dedicated));
        let certificates = self.table.certificates(&policies, &mut plan, self.state.https_port, &mut self.warnings);
        let mut view = self.table.view(&policies, plan, owners.clone(), &self.state, &mut self.warnings);
        view.nodes = nodes.iter().flat_map(|node| &node.addresses).copied().collect();
        view.identity = self.identity(&nodes);
        let granted = writer.as_ref().and_then(|_| self.table.references.data(&Reference::system(REFERENCES)));
        if !self.table.references.finish_round() {
            return Some(SYNC_POLL);
        }
        if writer.is_some() {
            self.record.save().await;
        }
        self.state.certificates.set(certificates, owners);
        self.serve_virtual_ips(dedicated, &view);
        *self.state.view.write() = Arc::new(view);
        let Some(admin) = writer else { return has_refused_ports.then_some(RETRY) };
        let wanted = if nodes.iter().any(|node| node.is_approved) { self.table.references.index() } else { BTreeMap::new() };
        let written = grant(&admin, &granted.unwrap_or_default(), wanted).await;
        let written = written.and(classes::create_missing(&admin, &self.table.classes.list(), &self.options.nginx_classes).await);
        let written = written.and(self.reserve_virtual_ips(&admin).await);
        let has_failed =
            written.inspect_err(|error| tracing::warn!(%error, "cannot update the ingress controller's objects; retrying")).is_err();
        self.warnings.publish();
        status::publish(&self.client, &policies, &self.table.ingresses.list(), &addresses, &mut self.served).await;
        gateway::publish(&self.client, statuses).await;
        (has_refused_ports || has_failed || !self.record.is_saved()).then_some(RETRY)
    }

    fn serve_virtual_ips(&mut self, plans: BTreeMap<usize, gateway::Plan>, shared: &View) {
        let Some(served) = self.options.virtual_ips.as_ref().filter(|_| self.ports.is_some()) else { return };
        let (mut previous, mut states, mut forwards) = (self.state.gateways.read().clone(), hashbrown::HashMap::new(), BTreeSet::new());
        for mut plan in plans.into_values() {
            let Some(first) = plan.forwards.first() else { continue };
            // Open connections refer to the state, and must see its new routes.
            let state = previous.remove(&first.ip).unwrap_or_else(|| Arc::new(self.state.for_gateway()));
            previous.retain(|_, other| !Arc::ptr_eq(other, &state));
            states.extend(plan.forwards.iter().map(|forward| (forward.ip, state.clone())));
            forwards.append(&mut plan.forwards);
            state.certificates.set(ByPort { ports: std::mem::take(&mut plan.certificates), default: None }, Arc::default());
            let view = self.table.view(&[], plan, Arc::default(), &state, &mut self.warnings);
            *state.view.write() = Arc::new(View { nodes: shared.nodes.clone(), identity: shared.identity.clone(), ..view });
        }
        previous.values().for_each(|removed| *removed.view.write() = Arc::default());
        *self.state.gateways.write() = states;
        served.send_replace(forwards);
    }

    async fn reserve_virtual_ips(&mut self, admin: &Client) -> kube::Result<()> {
        let Some(wanted) = self.reservations.take() else { return Ok(()) };
        addresses::reserve(admin, wanted, self.table.services.list_in(api::virtual_ip::NAMESPACE)).await
    }

    fn identity(&self, nodes: &[NodeFacts]) -> Arc<Identity> {
        let own = nodes.iter().find(|node| self.options.addresses.iter().any(|address| node.addresses.contains(address)));
        let (sources, current) = (own.map(|node| node.bridge.clone()).unwrap_or_default(), self.state.view.read().identity.clone());
        if current.sources == sources { current } else { Arc::new(Identity::new(sources, self.state.cluster_cidrs.clone())) }
    }

    /// The same list on every control plane, or they would overwrite each other.
    fn addresses(&self, nodes: &[NodeFacts]) -> Vec<IpAddr> {
        let all: BTreeSet<IpAddr> = nodes.iter().flat_map(|node| &node.published).copied().collect();
        if all.is_empty() && self.ports.is_some() { self.options.addresses.clone() } else { all.into_iter().take(MAX_ADDRESSES).collect() }
    }

    /// Decides who owns each host, and opens the Gateways' ports. Also returns whether one of them was refused.
    async fn plan(&mut self, policies: &[Arc<Policy>], addresses: &[IpAddr]) -> (gateway::Plan, Arc<Owners>, bool) {
        let listed = self.gateways.get().map(gateway::Objects::listed_kinds).unwrap_or_default();
        let mut world = match self.gateways.get() {
            Some(objects) => objects.world(self.ports.as_mut(), &self.table, addresses).await,
            None => None,
        };
        let has_pool = self.options.virtual_ips.is_some();
        if let Some(world) = world.as_mut().filter(|_| has_pool) {
            self.reservations = Some(addresses::assign(world));
        }
        // Ingresses are served before the Gateway API kinds are listed; until then the recorded claims stand in.
        let pending = self.record.claims.iter().filter(|claim| claim.kind != ownership::INGRESS && !listed.contains(&claim.kind.as_str()));
        let pending = pending.map(|claim| Claimant { claim: claim.clone(), age: Age::default(), object: None });
        let claimants = policies.iter().flat_map(|policy| ownership::claimants(policy)).chain(pending);
        let claimants = claimants.chain(world.iter().filter(|_| !has_pool).flat_map(|world| world.claimants())).collect();
        let (mut owners, conflicts) = Owners::decide([self.state.http_port, self.state.https_port], &self.record.claims, claimants);
        self.record.claims = std::mem::take(&mut owners.granted);
        conflicts.iter().for_each(|conflict| self.warnings.conflict(conflict));
        let (owners, has_refused_ports) = (Arc::new(owners), world.as_ref().is_some_and(|world| !world.refused.is_empty()));
        let of_gateways = if has_pool { Arc::default() } else { owners.clone() };
        (world.map(|world| gateway::World { owners: of_gateways, ..world }.plan()).unwrap_or_default(), owners, has_refused_ports)
    }
}

async fn grant(admin: &Client, granted: &Data, wanted: BTreeMap<String, String>) -> kube::Result<()> {
    if granted.keys().eq(wanted.keys()) && granted.values().eq(wanted.values().map(String::as_bytes)) {
        return Ok(());
    }
    let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": REFERENCES}, "data": wanted});
    let api = Api::<ConfigMap>::namespaced(admin.clone(), "kube-system");
    api.patch_briefly(REFERENCES, &PatchParams::apply("oxikube-ingress").force(), &Patch::Apply(map)).await.map(drop)
}

//! The node objects and their leases. A node that the API has and shows as ready is left alone.

use std::sync::Arc;
use std::time::Duration;

use api::Quantity;
use api::coordination::v1::Lease;
use api::core::v1::{Node, NodeAddress, NodeSpec, NodeStatus};
use client::watch::{Step, follow};
use client::{Api, Selection, WorkQueue};
use futures::StreamExt;
use kube::api::{Patch, PatchParams, PostParams};
use parking_lot::Mutex;
use serde_json::json;

use super::{Fleet, LABEL, POD_ADDRESSES};
use crate::eviction::thresholds::Pressure;
use crate::node::{lease, status};
use crate::objects::{api_text, has_reason};

const WORKERS: usize = 16;
/// Upstream's defaults: a lease holds for so many seconds and is renewed at a quarter of that.
const LEASE_SECONDS: i32 = 40;
const LEASE_PERIOD: Duration = Duration::from_secs(10);
/// Leases are renewed in so many groups, so that the server's load is even.
const GROUPS: u32 = 100;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Known {
    /// Nobody has named it yet.
    #[default]
    Absent,
    NotReady,
    Ready,
}

#[derive(Default)]
struct Entry {
    known: Known,
    uid: Option<String>,
    lease: Option<Lease>,
}

pub(super) struct Nodes {
    fleet: Arc<Fleet>,
    entries: Vec<Mutex<Entry>>,
    queue: WorkQueue<u32>,
}

impl Nodes {
    pub fn start(fleet: &Arc<Fleet>, tasks: &base::Tasks) {
        // Pods may be listed before their nodes.
        let status = fleet.status(0);
        fleet.allocations.iter().take(fleet.options.nodes as usize).for_each(|node| node.lock().set_status(Some(&status)));
        let entries = (0..fleet.count()).map(|_| Mutex::default()).collect();
        let nodes = Arc::new(Self { fleet: fleet.clone(), entries, queue: WorkQueue::new() });
        for _ in 0..WORKERS {
            let nodes = nodes.clone();
            tasks.spawn_restarting("hollow-nodes", move || nodes.clone().work());
        }
        let following = nodes.clone();
        tasks.spawn_restarting("hollow-node-watch", move || following.clone().follow());
        tasks.spawn_restarting("hollow-leases", move || nodes.clone().renew_leases());
    }

    async fn follow(self: Arc<Self>) {
        let group = self.fleet.adopted.is_empty().then(|| format!("{LABEL}={}", self.fleet.options.name_prefix));
        let selection = Selection::new("", group.unwrap_or_default());
        let api: Api<Node> = Api::all(self.fleet.client.clone());
        follow(&api, &selection, |step| self.step(step)).await;
    }

    fn step(&self, step: Step<Node>) {
        let entry = |node: &Node| self.fleet.number(node.metadata.name.as_deref().unwrap_or_default());
        match step {
            Step::Listing => self.entries.iter().for_each(|entry| entry.lock().known = Known::Absent),
            Step::Listed(node) | Step::Applied(node) => {
                let Some(number) = entry(&node) else { return };
                self.fleet.allocations[number as usize].lock().set_status(node.status.as_ref());
                let known = if is_ready(&node) { Known::Ready } else { Known::NotReady };
                let mut entry = self.entries[number as usize].lock();
                entry.known = known;
                entry.uid.clone_from(&node.metadata.uid);
                if known == Known::NotReady {
                    self.queue.add(number);
                }
            }
            Step::Complete => {
                let absent = (0..self.fleet.options.nodes).filter(|number| self.entries[*number as usize].lock().known == Known::Absent);
                absent.for_each(|number| self.queue.add(number));
            }
            // As a real node, it does not come back by itself.
            Step::Deleted(_) | Step::Seen(_) => {}
        }
    }

    async fn work(self: Arc<Self>) {
        while let Some(number) = self.queue.get().await {
            let known = self.entries[number as usize].lock().known;
            let done = match known {
                Known::Absent => self.register(number).await,
                Known::NotReady => self.report(number).await,
                Known::Ready => Ok(()),
            };
            match done {
                Ok(()) => self.queue.forget(&number),
                Err(error) => {
                    tracing::warn!(node = self.fleet.name(number), error = api_text(&error), "cannot write a hollow node; retrying");
                    self.queue.add_rate_limited(number);
                }
            }
            self.queue.done(&number);
        }
    }

    async fn register(&self, number: u32) -> Result<(), kube::Error> {
        let api: Api<Node> = Api::all(self.fleet.client.clone());
        match api.create(&PostParams::default(), &self.fleet.node(number)).await {
            Err(error) if has_reason(&error, "AlreadyExists") => {
                tracing::warn!(node = self.fleet.name(number), "skipping a node of the same name that is not part of this simulation");
                Ok(())
            }
            Err(error) => Err(error),
            // As a kubelet, it takes its lease at once.
            Ok(node) => {
                self.write_lease(number, node.metadata.uid, Some(Lease::default())).await;
                Ok(())
            }
        }
    }

    async fn report(&self, number: u32) -> Result<(), kube::Error> {
        let api: Api<Node> = Api::all(self.fleet.client.clone());
        let patch = json!({ "status": { "conditions": self.fleet.status(number).conditions } });
        match api.patch_status(&self.fleet.name(number), &PatchParams::default(), &Patch::Strategic(patch)).await {
            Err(error) if has_reason(&error, "NotFound") => Ok(()),
            answer => answer.map(drop),
        }
    }

    async fn renew_leases(self: Arc<Self>) {
        let groups = self.fleet.count().clamp(1, GROUPS);
        let mut ticks = tokio::time::interval(LEASE_PERIOD / groups);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        for group in (0..groups).cycle() {
            ticks.tick().await;
            let due = (group..self.fleet.count()).step_by(groups as usize);
            futures::stream::iter(due).for_each_concurrent(WORKERS, |number| self.renew_lease(number)).await;
        }
    }

    async fn renew_lease(&self, number: u32) {
        let (held, uid) = {
            let mut entry = self.entries[number as usize].lock();
            (entry.lease.take(), entry.uid.clone())
        };
        // The lease belongs to the node object, which has to be there first.
        if uid.is_some() {
            self.write_lease(number, uid, held).await;
        }
    }

    async fn write_lease(&self, number: u32, uid: Option<String>, held: Option<Lease>) {
        match lease::renew(&self.fleet.client, &self.fleet.name(number), LEASE_SECONDS, uid, held).await {
            Ok(lease) => self.entries[number as usize].lock().lease = Some(lease),
            Err(error) => tracing::debug!(node = self.fleet.name(number), error = api_text(&error), "cannot renew a lease"),
        }
    }
}

fn is_ready(node: &Node) -> bool {
    let mut conditions = node.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.any(|condition| condition.type_ == "Ready" && condition.status == "True")
}

impl Fleet {
    fn node(&self, number: u32) -> Node {
        let (name, zone) = (self.name(number), format!("zone-{}", number % self.options.zones));
        let labels = [
            (LABEL, self.options.name_prefix.as_str()),
            ("kubernetes.io/hostname", &name),
            ("kubernetes.io/os", "linux"),
            ("kubernetes.io/arch", crate::node::info::architecture()),
            ("topology.kubernetes.io/zone", &zone),
            // Nobody answers at their addresses.
            ("node.kubernetes.io/exclude-from-external-load-balancers", ""),
        ];
        let mut all: std::collections::BTreeMap<_, _> = labels.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
        all.extend(self.labels.clone());
        let taints = Some(self.taints.clone()).filter(|taints| !taints.is_empty());
        // Its own range, so that real nodes keep the cluster's.
        let range = Some(format!("{}/24", std::net::Ipv4Addr::from(POD_ADDRESSES + (number << 8))));
        let spec = NodeSpec { taints, pod_cidrs: range.clone().map(|range| vec![range]), pod_cidr: range, ..NodeSpec::default() };
        let mut node = Node { spec: Some(spec), status: Some(self.status(number)), ..Node::default() };
        node.metadata.labels = Some(all);
        node.metadata.name = Some(name);
        node
    }

    fn status(&self, number: u32) -> NodeStatus {
        let options = &self.options;
        let amounts = [("cpu", options.cpu.clone()), ("memory", options.memory.clone()), ("pods", options.max_pods.to_string())];
        let capacity: std::collections::BTreeMap<_, _> = amounts.map(|(name, amount)| (name.to_owned(), Quantity(amount))).into();
        let address = |type_: &str, address: String| NodeAddress { type_: type_.into(), address };
        let mut system_info = self.system_info.clone();
        system_info.machine_id = self.name(number);
        system_info.system_uuid = self.name(number);
        NodeStatus {
            allocatable: Some(capacity.clone()),
            capacity: Some(capacity),
            addresses: Some(vec![address("InternalIP", self.address(number)), address("Hostname", self.name(number))]),
            conditions: Some(status::conditions(&[], Pressure::default(), &[], &crate::pod::api_now())),
            node_info: Some(system_info),
            declared_features: Some(api::features::DECLARED.map(String::from).into()),
            ..NodeStatus::default()
        }
    }
}

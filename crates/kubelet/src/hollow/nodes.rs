//! The node objects and their leases. A node that the API has with a complete status is left alone.

use std::sync::Arc;
use std::time::Duration;

use api::Quantity;
use api::coordination::v1::Lease;
use api::core::v1::{Node, NodeAddress, NodeSpec, NodeStatus};
use base::hash::HashMap;
use client::watch::{Step, follow};
use client::{Api, ResourceExt, Selection, WorkQueue};
use futures::StreamExt;
use kube::api::{Patch, PatchParams, PostParams};
use parking_lot::Mutex;
use serde_json::Value;

use super::members::Member;
use super::node_status::{self, Resources};
use super::pods::Pods;
use super::{Fleet, LABEL, Scope, addresses};
use crate::eviction::thresholds::Pressure;
use crate::node::{lease, status};
use crate::objects::{api_text, has_reason};

/// kwok manages the Nodes on which this annotation is `fake`.
const KWOK_ANNOTATION: &str = "kwok.x-k8s.io/node";
/// While it is `true`, the node acts as if it had lost power.
const UNREACHABLE_ANNOTATION: &str = "hollow.oxikube.io/unreachable";
const EPHEMERAL_STORAGE: &str = "100Gi";
const WORKERS: usize = 16;
/// Upstream's defaults: a lease holds for so many seconds and is renewed at a quarter of that.
const LEASE_SECONDS: i32 = 40;
const LEASE_PERIOD: Duration = Duration::from_secs(10);
/// Leases are renewed in so many groups, so that the server's load is even.
const GROUPS: u32 = 100;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
enum Known {
    /// Nobody has named it yet.
    #[default]
    Absent,
    /// Its status needs this patch.
    Stale(Value),
    Current,
}

#[derive(Default)]
struct Entry {
    known: Known,
    uid: Option<String>,
    lease: Option<Lease>,
    /// When the status was last current.
    capacity: Resources,
}

pub(super) struct Nodes {
    fleet: Arc<Fleet>,
    pods: Arc<Pods>,
    /// By node number.
    entries: Mutex<HashMap<u32, Entry>>,
    queue: WorkQueue<u32>,
}

impl Nodes {
    pub fn start(fleet: &Arc<Fleet>, pods: Arc<Pods>, tasks: &base::Tasks) {
        // Pods may be listed before their nodes.
        let status = NodeStatus { allocatable: Some(fleet.capacity()), ..NodeStatus::default() };
        (0..fleet.options.nodes).for_each(|number| fleet.members.get(number).allocations.lock().set_status(Some(&status)));
        let nodes = Arc::new(Self { fleet: fleet.clone(), pods, entries: Mutex::default(), queue: WorkQueue::new() });
        for _ in 0..WORKERS {
            let nodes = nodes.clone();
            tasks.spawn_restarting("hollow-nodes", move || nodes.clone().work());
        }
        let following = nodes.clone();
        tasks.spawn_restarting("hollow-node-watch", move || following.clone().follow());
        tasks.spawn_restarting("hollow-leases", move || nodes.clone().renew_leases());
    }

    async fn follow(self: Arc<Self>) {
        let group = (self.fleet.scope == Scope::Group).then(|| format!("{LABEL}={}", self.fleet.options.name_prefix));
        let selection = Selection::new("", group.unwrap_or_default());
        let api: Api<Node> = Api::all(self.fleet.client.clone());
        follow(&api, &selection, |step| self.step(step)).await;
    }

    fn entry<T>(&self, number: u32, access: impl FnOnce(&mut Entry) -> T) -> T {
        access(self.entries.lock().entry(number).or_default())
    }

    fn step(&self, step: Step<Node>) {
        match step {
            Step::Listing => self.entries.lock().values_mut().for_each(|entry| entry.known = Known::Absent),
            Step::Listed(node) | Step::Applied(node) => self.observe(&node),
            Step::Complete => {
                let absent = (0..self.fleet.options.nodes).filter(|number| self.entry(*number, |entry| entry.known == Known::Absent));
                absent.for_each(|number| self.queue.add(number));
            }
            // As a real node, it does not come back by itself.
            Step::Deleted(node) => {
                if let Some(member) = self.fleet.members.named(&node.name_any()) {
                    self.entries.lock().insert(member.number, Entry { known: Known::Current, ..Entry::default() });
                }
            }
            Step::Seen(_) => {}
        }
    }

    fn observe(&self, node: &Node) {
        let is_fake = node.annotations().get(KWOK_ANNOTATION).is_some_and(|value| value == "fake");
        let (member, is_new) = match self.fleet.members.named(&node.name_any()) {
            Some(member) => (member, false),
            None if is_fake && self.fleet.scope == Scope::Cluster => (self.fleet.members.adopt(node), true),
            None => return,
        };
        member.set_unreachable(node.annotations().get(UNREACHABLE_ANNOTATION).is_some_and(|value| value == "true"));
        member.allocations.lock().set_status(node.status.as_ref());
        self.entry(member.number, |entry| {
            entry.uid.clone_from(&node.metadata.uid);
            entry.known = node_status::patch(node, &entry.capacity, &self.fleet.status(&member)).map_or(Known::Current, Known::Stale);
            match entry.known {
                Known::Current => entry.capacity = node.status.as_ref().and_then(|status| status.capacity.clone()).unwrap_or_default(),
                _ => self.queue.add(member.number),
            }
        });
        if is_new {
            self.pods.claim(&member);
        }
    }

    async fn work(self: Arc<Self>) {
        while let Some(number) = self.queue.get().await {
            let done = match self.entry(number, |entry| entry.known.clone()) {
                Known::Absent if number < self.fleet.options.nodes => self.register(number).await,
                Known::Stale(patch) if !self.fleet.members.get(number).is_unreachable() => self.report(number, patch).await,
                _ => Ok(()),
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

    async fn report(&self, number: u32, patch: Value) -> Result<(), kube::Error> {
        let api: Api<Node> = Api::all(self.fleet.client.clone());
        match api.patch_status(&self.fleet.name(number), &PatchParams::default(), &Patch::Strategic(patch)).await {
            // The watch brings the newer state.
            Err(error) if has_reason(&error, "NotFound") || has_reason(&error, "Conflict") => Ok(()),
            answer => answer.map(drop),
        }
    }

    async fn renew_leases(self: Arc<Self>) {
        loop {
            let (count, started) = (self.fleet.members.count(), base::clock::monotonic());
            let groups = count.clamp(1, GROUPS);
            // Real nodes do not wait for each other, so a late group does not postpone the next.
            let due = futures::stream::iter(0..groups).then(|group| async move {
                tokio::time::sleep_until(started + LEASE_PERIOD / groups * group).await;
                futures::stream::iter((group..count).step_by(groups as usize))
            });
            // Only shared connections need a limit.
            let limit = (self.fleet.options.connections == super::Connections::Shared).then(|| (count / groups).max(128) as usize);
            due.flatten().for_each_concurrent(limit, |number| self.renew_lease(number)).await;
            tokio::time::sleep_until(started + LEASE_PERIOD).await;
        }
    }

    async fn renew_lease(&self, number: u32) {
        let (held, uid) = self.entry(number, |entry| (entry.lease.take(), entry.uid.clone()));
        // The lease belongs to the node object, which has to be there first.
        if uid.is_some() && !self.fleet.members.get(number).is_unreachable() {
            self.write_lease(number, uid, held).await;
        }
    }

    async fn write_lease(&self, number: u32, uid: Option<String>, held: Option<Lease>) {
        let member = self.fleet.members.get(number);
        match lease::renew(self.fleet.client_of(&member), &member.name, LEASE_SECONDS, uid, held).await {
            Ok(lease) => self.entry(number, |entry| entry.lease = Some(lease)),
            Err(error) => tracing::debug!(node = self.fleet.name(number), error = api_text(&error), "cannot renew a lease"),
        }
    }
}

impl Fleet {
    fn name(&self, number: u32) -> String {
        self.members.get(number).name.clone()
    }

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
        let range = Some(format!("{}/24", addresses::of_pod(self.members.get(number).subnet, 0)));
        let spec = NodeSpec { taints, pod_cidrs: range.clone().map(|range| vec![range]), pod_cidr: range, ..NodeSpec::default() };
        let mut node = Node { spec: Some(spec), status: Some(self.status(&self.members.get(number))), ..Node::default() };
        node.metadata.labels = Some(all);
        node.metadata.name = Some(name);
        node
    }

    fn capacity(&self) -> Resources {
        let (options, pods) = (&self.options, self.options.max_pods.to_string());
        let usual = [("cpu", &*options.cpu), ("memory", &options.memory), ("pods", &pods), ("ephemeral-storage", EPHEMERAL_STORAGE)];
        let amounts = usual.into_iter().chain(options.capacity.iter().map(|(name, amount)| (name.as_str(), amount.as_str())));
        amounts.map(|(name, amount)| (name.to_owned(), Quantity(amount.to_owned()))).collect()
    }

    fn status(&self, member: &Member) -> NodeStatus {
        let capacity = self.capacity();
        let address = |type_: &str, address: String| NodeAddress { type_: type_.into(), address };
        let mut system_info = self.system_info.clone();
        system_info.machine_id.clone_from(&member.name);
        system_info.system_uuid.clone_from(&member.name);
        NodeStatus {
            allocatable: Some(capacity.clone()),
            capacity: Some(capacity),
            addresses: Some(vec![address("InternalIP", member.address.clone()), address("Hostname", member.name.clone())]),
            conditions: Some(status::conditions(&[], Pressure::default(), &[], &crate::pod::api_now())),
            node_info: Some(system_info),
            declared_features: api::declared_features::declared(&self.features),
            ..NodeStatus::default()
        }
    }
}

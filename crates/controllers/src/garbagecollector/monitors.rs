//! A metadata watch per deletable resource, feeding the graph; follows what discovery says. Kinds that change often come from the caches of the other controllers.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use api::apps::v1::{Deployment, ReplicaSet};
use api::coordination::v1::Lease;
use api::core::v1::{self as core, Endpoints};
use api::discovery::v1::EndpointSlice;
use base::Tasks;
use client::known::KnownPod;
use client::watch::{Step, follow};
use client::{Client, Informers, Object, Selection, WorkQueue};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch as channel};

use super::graph::{Graph, Kind, Look, Node, Uid};
use crate::common::discovery::{self, Metadata, Resource};

/// An aggregated server gets new resources without a word.
const DISCOVERY_PERIOD: Duration = Duration::from_secs(30);
/// A resource that cannot be listed does not hold up the others for longer.
const SYNC_TIMEOUT: Duration = Duration::from_secs(30);

pub struct Monitors {
    client: Client,
    informers: Informers,
    /// The kinds that come from `informers`, and their first lists.
    shared: Mutex<Vec<Arc<Kind>>>,
    pending: Mutex<Vec<base::Boxed<'static, ()>>>,
    graph: Mutex<Graph>,
    queue: Mutex<WorkQueue<Look>>,
    running: Mutex<HashMap<Arc<Kind>, Monitor>>,
    /// Everything in discovery, for finding owners.
    resources: Mutex<HashMap<(String, String), Resource>>,
    synced: channel::Sender<bool>,
}

struct Monitor {
    tasks: Tasks,
    listed: channel::Receiver<bool>,
}

impl Drop for Monitor {
    fn drop(&mut self) {
        self.tasks.stop();
    }
}

impl Monitors {
    pub fn new(client: Client, informers: Informers) -> Self {
        Self {
            client,
            informers,
            shared: Mutex::default(),
            pending: Mutex::default(),
            graph: Mutex::default(),
            queue: Mutex::default(),
            running: Mutex::default(),
            resources: Mutex::default(),
            synced: channel::Sender::new(false),
        }
    }

    /// Once, before `run`.
    pub fn set_queue(self: &Arc<Self>, queue: WorkQueue<Look>) {
        *self.queue.lock() = queue;
        self.read::<core::Node>();
        self.read::<KnownPod>();
        self.read::<Lease>();
        self.read::<Deployment>();
        self.read::<ReplicaSet>();
        self.read::<Endpoints>();
        self.read::<EndpointSlice>();
    }

    fn read<K: Object<DynamicType = ()>>(self: &Arc<Self>) {
        let (monitors, kind) = (Arc::downgrade(self), self.graph.lock().kind(&K::api_version(&()), &K::kind(&())));
        let cache = self.informers.of::<K>();
        self.shared.lock().push(kind.clone());
        cache.on_change(move |delta| {
            let Some(monitors) = monitors.upgrade() else { return };
            let looks = match (delta.old().map(|old| old.meta()), delta.current().map(|new| new.meta())) {
                // Most changes are of the status.
                (Some(old), Some(new)) if new.deletion_timestamp.is_none() && old.owner_references == new.owner_references => return,
                (_, Some(new)) => monitors.graph.lock().apply(&kind, new),
                (_, None) => monitors.graph.lock().remove(&kind, Uid::of(delta.object().meta().uid.as_deref().unwrap_or_default())),
            };
            monitors.look(looks);
        });
        self.pending.lock().push(Box::pin(async move { cache.synced().await }));
    }

    pub fn queue(&self) -> WorkQueue<Look> {
        self.queue.lock().clone()
    }

    pub async fn synced(&self) {
        let mut synced = self.synced.subscribe();
        // Cannot fail: the sender lives in `self`.
        drop(synced.wait_for(|&synced| synced).await);
    }

    pub fn node(&self, uid: Uid) -> Option<Node> {
        self.graph.lock().node(uid).cloned()
    }

    pub fn blockers(&self, uid: Uid) -> Vec<(Uid, bool)> {
        self.graph.lock().blockers(uid)
    }

    /// The API server no longer has the object.
    pub fn gone(&self, kind: &Kind, uid: Uid) -> Vec<Look> {
        let mut graph = self.graph.lock();
        let kind = graph.kind(&kind.api_version, &kind.kind);
        graph.remove(&kind, uid)
    }

    /// An owner that was seen deleted and cannot be asked for any more, as after the deletion of its CustomResourceDefinition.
    pub fn went_with_its_kind(&self, kind: &Kind, uid: Uid) -> bool {
        self.resource(kind).is_none() && self.graph.lock().was_deleted(uid)
    }

    /// The resource of a kind; the version need not be the preferred one.
    pub fn resource(&self, kind: &Kind) -> Option<Resource> {
        self.resources.lock().get(&(kind.group().to_owned(), kind.kind.clone())).cloned()
    }

    /// Follows discovery for ever.
    pub async fn run(self: Arc<Self>, tasks: Tasks) {
        let changed = Notify::new();
        tokio::join!(discovery::follow_changes(&self.client, || changed.notify_one()), self.discover(&tasks, &changed));
    }

    async fn discover(self: &Arc<Self>, tasks: &Tasks, changed: &Notify) {
        loop {
            match discovery::resources(&self.client).await {
                Ok(resources) => {
                    self.follow_discovery(resources, tasks);
                    if !*self.synced.borrow() {
                        self.first_sync().await;
                    }
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot discover resources; retrying");
                    tokio::time::sleep(Duration::from_secs(1)).await;
                    continue;
                }
            }
            drop(tokio::time::timeout(DISCOVERY_PERIOD, changed.notified()).await);
        }
    }

    async fn first_sync(&self) {
        let pending: Vec<_> = self.running.lock().values().map(|monitor| monitor.listed.clone()).collect();
        let shared = std::mem::take(&mut *self.pending.lock());
        let all = async {
            futures::future::join_all(shared).await;
            for mut listed in pending {
                drop(listed.wait_for(|&listed| listed).await);
            }
        };
        if tokio::time::timeout(SYNC_TIMEOUT, all).await.is_err() {
            tracing::warn!("some resources cannot be listed, collecting garbage without them");
        }
        let (nodes, objects) = self.graph.lock().size();
        tracing::debug!(nodes, objects, "the owner graph is complete");
        self.synced.send_replace(true);
    }

    fn follow_discovery(self: &Arc<Self>, resources: Vec<Resource>, tasks: &Tasks) {
        let mut running = self.running.lock();
        let kind_of = |resource: &Resource| self.graph.lock().kind(&resource.api.api_version, &resource.api.kind);
        let mut wanted: Vec<_> =
            resources.iter().filter(|resource| is_monitored(resource)).map(|resource| (kind_of(resource), resource)).collect();
        wanted.retain(|(kind, _)| !self.shared.lock().contains(kind));
        let gone: Vec<Arc<Kind>> = running.keys().filter(|kind| !wanted.iter().any(|(other, _)| other == *kind)).cloned().collect();
        let mut looks = Vec::new();
        // Before the new watches begin, whose lists must find what they inherit.
        for kind in gone {
            running.remove(&kind);
            let mut new = wanted.iter().map(|(other, _)| other).filter(|other| !running.contains_key(*other));
            let heir = new.find(|other| other.kind == kind.kind && other.group() == kind.group());
            looks.extend(self.graph.lock().forget_kind(&kind, heir));
        }
        for (kind, resource) in wanted {
            running.entry(kind.clone()).or_insert_with(|| self.start(kind, resource, tasks));
        }
        *self.resources.lock() =
            resources.into_iter().map(|resource| ((resource.api.group.clone(), resource.api.kind.clone()), resource)).collect();
        // Not earlier: asked for at a path that is no longer served, an owner would seem deleted.
        self.look(looks);
    }

    fn start(self: &Arc<Self>, kind: Arc<Kind>, resource: &Resource, tasks: &Tasks) -> Monitor {
        let (listed, receiver) = channel::channel(false);
        let tasks = tasks.child();
        let (monitors, api) = (self.clone(), resource.everywhere(&self.client));
        let listed = Arc::new(listed);
        tasks.spawn_restarting("garbage collector monitor", move || {
            let (monitors, api, kind, listed) = (monitors.clone(), api.clone(), kind.clone(), listed.clone());
            async move {
                follow(&api, &Selection::default(), |step| monitors.step(&kind, step, &listed)).await;
            }
        });
        Monitor { tasks, listed: receiver }
    }

    fn step(&self, kind: &Arc<Kind>, step: Step<Metadata>, listed: &channel::Sender<bool>) {
        let mut graph = self.graph.lock();
        let looks = match step {
            Step::Listing => {
                graph.begin_list(kind);
                Vec::new()
            }
            Step::Listed(object) | Step::Applied(object) => graph.apply(kind, &object.metadata),
            Step::Deleted(object) => graph.remove(kind, Uid::of(object.metadata.uid.as_deref().unwrap_or_default())),
            Step::Complete => {
                let looks = graph.end_list(kind);
                listed.send_replace(true);
                looks
            }
            Step::Seen(_) => Vec::new(),
        };
        drop(graph);
        self.look(looks);
    }

    fn look(&self, looks: Vec<Look>) {
        if !looks.is_empty() {
            let queue = self.queue();
            looks.into_iter().for_each(|look| queue.add(look));
        }
    }
}

/// Events own nothing and are not owned, and they are many.
fn is_monitored(resource: &Resource) -> bool {
    let is_event = resource.api.plural == "events" && matches!(resource.api.group.as_str(), "" | "events.k8s.io");
    !is_event && resource.can("delete") && resource.can("list") && resource.can("watch")
}

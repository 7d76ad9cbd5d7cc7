//! All pods of the node: gives each its worker, tells workers what changed, finds what nobody wants any more.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use api::Quantity;
use api::core::v1::Pod;
use api::features::Gate;
use client::Delta;
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};

use crate::admission::{self, security::Protections};
use crate::context::Context;
use crate::pod::resize::Resize;
use crate::pod::resources::is_critical;
use crate::pod::status::Verdict;
use crate::pod::worker::{Shared, resume_termination, supervise};
use crate::pod::{self, gated, is_mirror, uid};
use crate::preemption;
use crate::resizes;
use crate::run_blocking;
use crate::runtime::owner;
use crate::source::mirror::{self, Manifests};
use crate::source::{Source, references};
use crate::status_manager::StatusManager;

/// How often the node is searched for pods that nobody wants (upstream's housekeeping).
const HOUSEKEEPING: Duration = Duration::from_secs(2);

/// The pods with a worker, by UID.
#[derive(Clone, Default)]
pub struct Workers(Arc<Mutex<HashMap<String, Arc<Shared>>>>);

impl Workers {
    pub fn get(&self, uid: &str) -> Option<Arc<Shared>> {
        self.0.lock().get(uid).cloned()
    }

    pub fn all(&self) -> Vec<Arc<Shared>> {
        self.0.lock().values().cloned().collect()
    }

    /// The pods that hold resources of the node: all that have not ended and are still wanted. A worker outlives its pod in the API, and the scheduler may have
    /// given the room to another one already.
    pub fn active(&self, statuses: &StatusManager) -> Vec<Arc<Pod>> {
        let ended = |pod: &Pod| {
            let phase = statuses.get(uid(pod)).and_then(|status| status.phase);
            pod::is_terminal_phase(phase.as_deref().or(pod::api_status(pod).phase.as_deref()))
        };
        let holds = |shared: &&Arc<Shared>| !shared.has_ended() && !shared.desired().removed;
        self.all().iter().filter(holds).map(|shared| shared.pod()).filter(|pod| !ended(pod)).collect()
    }

    pub fn by_name(&self, namespace: &str, name: &str) -> Option<Arc<Shared>> {
        let found = self.all().into_iter().filter(|shared| {
            let pod = shared.pod();
            pod::namespace(&pod) == namespace && pod::name(&pod) == name
        });
        // Of two pods of a name the one that is not going away.
        found.min_by_key(|shared| shared.desired().removed)
    }
}

/// The next change, from wherever it comes.
enum Change {
    Api(Box<Delta<Pod>>),
    Runtime(String),
    Ended(String),
    Manifests(Source, Vec<Pod>),
    Tick,
}

pub struct Pods {
    context: Arc<Context>,
    workers: Workers,
    ended: (mpsc::UnboundedSender<String>, mpsc::UnboundedReceiver<String>),
    /// Critical pods for which others are ending.
    waiting: Vec<Arc<Pod>>,
    /// By who brings them: the UIDs.
    brought: BTreeMap<Source, Vec<String>>,
    manifests: watch::Sender<Manifests>,
}

impl Pods {
    pub fn new(context: Arc<Context>, workers: Workers) -> Self {
        let manifests = Manifests { complete: context.settings.static_sources() == 0, ..Manifests::default() };
        Self {
            context,
            workers,
            ended: mpsc::unbounded_channel(),
            waiting: Vec::new(),
            brought: BTreeMap::new(),
            manifests: watch::Sender::new(manifests),
        }
    }

    /// Runs until the process stops. `runtime` brings the UIDs of pods that changed in the runtime, `manifests` the static pods.
    pub async fn run(mut self, mut runtime: mpsc::Receiver<String>, mut manifests: mpsc::Receiver<(Source, Vec<Pod>)>) {
        self.context.tasks.spawn_critical("mirror-pods", mirror::keep(self.context.clone(), self.manifests.subscribe()));
        let mut api = self.context.pods.subscribe();
        let mut ticks = tokio::time::interval(HOUSEKEEPING);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            let change = tokio::select! {
                delta = api.recv() => Change::Api(Box::new(delta)),
                Some(uid) = runtime.recv() => Change::Runtime(uid),
                Some(uid) = self.ended.1.recv() => Change::Ended(uid),
                Some((source, list)) = manifests.recv() => Change::Manifests(source, list),
                _ = ticks.tick() => Change::Tick,
            };
            self.context.sync_loop.beat();
            match change {
                Change::Api(delta) => self.on_api(*delta).await,
                Change::Runtime(uid) => {
                    if let Some(shared) = self.workers.get(&uid) {
                        shared.wake();
                    }
                }
                Change::Ended(uid) => {
                    self.workers.0.lock().remove(&uid);
                    self.context.pleg.forget(&uid);
                }
                Change::Manifests(source, list) => self.on_manifests(source, list),
                Change::Tick => {
                    for pod in std::mem::take(&mut self.waiting) {
                        let newest = self.context.pods.get(Some(pod::namespace(&pod)), pod::name(&pod));
                        if let Some(newest) = newest.filter(|newest| uid(newest) == uid(&pod)) {
                            self.on_pod(newest).await;
                        }
                    }
                    self.find_orphans().await;
                    self.refresh_device_health();
                    resizes::settle(&self.context, &self.workers);
                }
            }
        }
    }

    fn refresh_device_health(&self) {
        let (claims, devices) = (&self.context.claims, &self.context.devices);
        let (of_claims, of_plugins) = (claims.drivers.take_health_change(), devices.take_health_change());
        for (uid, shared) in self.workers.0.lock().iter() {
            if of_claims && claims.needs_unprepare(uid) || of_plugins && devices.is_used_by(uid) {
                shared.wake();
            }
        }
    }

    async fn on_api(&mut self, delta: Delta<Pod>) {
        match delta {
            Delta::Added(pod) => self.on_pod(pod).await,
            Delta::Updated { old, new } => {
                if uid(&old) != uid(&new) {
                    self.on_gone(&old);
                }
                self.on_pod(new).await;
            }
            Delta::Deleted(pod) => self.on_gone(&pod),
        }
    }

    async fn on_pod(&mut self, pod: Arc<Pod>) {
        if is_mirror(&pod) {
            return self.check_mirror(&pod);
        }
        let effective = gated::effective(&pod, &self.context.settings.features);
        if let Some(shared) = self.workers.get(uid(&pod)) {
            self.context.statuses.reconcile(&pod);
            shared.update(effective);
            if shared.desired().asked.is_some() {
                resizes::settle(&self.context, &self.workers);
            }
            return;
        }
        let new = self.is_new(&pod);
        let admitted = if new { self.admit(&pod) } else { Ok(true) };
        if admitted == Ok(false) {
            self.waiting.retain(|other| uid(other) != uid(&pod));
            return self.waiting.push(pod);
        }
        let path = crate::paths::resize(&self.context.settings.root_dir, uid(&pod));
        let earlier = if new { None } else { run_blocking(move || Resize::load(&path)).await };
        let shared = Shared::resumed(effective, false, earlier.unwrap_or_else(|| Resize::new(&pod)));
        if new {
            match admitted {
                Ok(_) => self.name_ignored_fields(&pod),
                Err(verdict) => {
                    self.context.event(&pod, None, client::EventType::Warning, &verdict.reason, verdict.message.clone());
                    shared.stop_with(verdict, None);
                }
            }
        } else {
            resume_termination(&self.context, &shared).await;
        }
        self.spawn(shared);
    }

    /// Neither started before nor known to the runtime.
    fn is_new(&self, pod: &Pod) -> bool {
        let status = pod::api_status(pod);
        status.start_time.is_none() && pod.metadata.deletion_timestamp.is_none() && !self.context.pleg.pods().contains_key(uid(pod))
    }

    /// Whether the pod can start, now or when others have ended for it.
    fn admit(&self, pod: &Pod) -> Result<bool, Verdict> {
        if self.context.going_down.load(Ordering::Acquire) {
            return Err(Verdict::new("NodeShutdown", "Pod was rejected as the node is shutting down."));
        }
        gated::admit(pod, &self.context.settings.features)?;
        let active = self.workers.active(&self.context.statuses);
        let others: Vec<&Pod> = active.iter().map(|other| &**other).filter(|other| uid(other) != uid(pod)).collect();
        let node = self.context.node.get(None, &self.context.settings.node_name);
        let machine = self.context.machine.read().clone();
        let protections = Protections {
            apparmor: machine.apparmor,
            unsafe_sysctls: &self.context.settings.config.allowed_unsafe_sysctls,
            release: self.context.release(),
        };
        let allocatable = crate::node::patch::allocatable(machine.allocatable, node.as_ref().and_then(|node| node.status.as_ref()));
        match admission::admit(pod, &others, node.as_deref(), &allocatable, &protections) {
            Err(verdict) if verdict.reason.starts_with(admission::NO_ROOM) && is_critical(pod) => {
                self.make_room(pod, &others, &allocatable)?;
                Ok(false)
            }
            verdict => verdict.map(|()| true),
        }
    }

    /// Ends less important pods, unless those that are ending already leave enough.
    fn make_room(&self, pod: &Pod, others: &[&Pod], allocatable: &BTreeMap<String, Quantity>) -> Result<(), Verdict> {
        let is_ending = |other: &Pod| {
            let stopped = self.workers.get(uid(other)).is_some_and(|shared| shared.desired().verdict.is_some());
            stopped || other.metadata.deletion_timestamp.is_some()
        };
        let staying: Vec<&Pod> = others.iter().filter(|other| !is_ending(other)).copied().collect();
        let chosen = preemption::choose(pod, &staying, &admission::missing(pod, &staying, allocatable)).map_err(|missing| {
            let list: Vec<String> = missing.iter().map(|(name, amount)| format!("(res: {name}, q: {amount})")).collect();
            let cause = format!("no set of running pods found to reclaim resources: [{}]", list.join(", "));
            let text =
                "Unexpected error while attempting to recover from admission failure: preemption: error finding a set of pods to preempt";
            Verdict::new("UnexpectedAdmissionError", format!("{text}: {cause}"))
        })?;
        for (other, shared) in chosen.into_iter().filter_map(|other| Some((other, self.workers.get(uid(other))?))) {
            let verdict = Verdict::preempted();
            tracing::warn!(pod = pod::described(other), critical = pod::described(pod), "preempting a pod to admit a critical pod");
            self.context.event(other, None, client::EventType::Warning, &verdict.reason, verdict.message.clone());
            shared.stop_with(verdict, None);
        }
        Ok(())
    }

    fn name_ignored_fields(&self, pod: &Pod) {
        let fields = pod::fields::without_effect(pod);
        if !fields.is_empty() {
            let note = format!("These fields have no effect on this node: {}", fields.join(", "));
            self.context.event(pod, None, client::EventType::Warning, "FieldsIgnored", note);
        }
    }

    fn spawn(&self, shared: Arc<Shared>) {
        let pod = shared.pod();
        self.workers.0.lock().insert(uid(&pod).to_owned(), shared.clone());
        let worker = supervise(self.context.clone(), shared);
        let ended = self.ended.0.clone();
        let uid = uid(&pod).to_owned();
        self.context.tasks.spawn("pod", async move {
            worker.await;
            // Nobody listens any more only when the process stops.
            drop(ended.send(uid));
        });
    }

    fn on_gone(&mut self, pod: &Arc<Pod>) {
        if let Some(shared) = self.workers.get(uid(pod)) {
            shared.remove();
        }
    }

    fn admits_static(&self, pod: &Pod) -> bool {
        let Some(resource) = references::find(pod).filter(|_| self.context.has(Gate::PreventStaticPodAPIReferences)) else { return true };
        let note = format!("cannot run static pod {}/{}: static pods may not reference {resource}", pod::namespace(pod), pod::name(pod));
        tracing::error!("{note}");
        self.context.node_event(client::EventType::Warning, "InvalidStaticPod", note);
        false
    }

    /// All that one source brings now.
    fn on_manifests(&mut self, source: Source, mut list: Vec<Pod>) {
        list.retain(|pod| self.admits_static(pod));
        let fresh: HashMap<String, Arc<Pod>> = list.into_iter().map(|pod| (uid(&pod).to_owned(), Arc::new(pod))).collect();
        let old = self.brought.insert(source, fresh.keys().cloned().collect()).unwrap_or_default();
        let gone: Vec<String> = old.into_iter().filter(|uid| !self.brought.values().flatten().any(|other| other == uid)).collect();
        let complete = self.brought.len() == self.context.settings.static_sources();
        self.manifests.send_modify(|manifests| {
            manifests.pods.retain(|uid, _| !gone.contains(uid));
            manifests.pods.extend(fresh.clone());
            manifests.complete = complete;
        });
        for shared in gone.iter().filter_map(|uid| self.workers.get(uid)) {
            shared.remove();
        }
        for (_, pod) in fresh.into_iter().filter(|(uid, _)| self.workers.get(uid).is_none()) {
            self.spawn(Shared::new(gated::effective(&pod, &self.context.settings.features), false));
        }
    }

    /// Somebody may have changed the status that a mirror shows.
    fn check_mirror(&self, mirror: &Pod) {
        let manifests = self.manifests.borrow();
        let shown = manifests
            .pods
            .values()
            .find(|own| pod::name(own) == pod::name(mirror) && pod::namespace(own) == pod::namespace(mirror) && mirror::shows(mirror, own));
        if let Some(own) = shown {
            self.context.statuses.reconcile(own);
        }
    }

    /// Our pods in the runtime or on disk without a worker, once all sources have spoken: they are stopped and removed.
    async fn find_orphans(&mut self) {
        let manifests = self.manifests.borrow().clone();
        if !(manifests.complete && self.context.pods.is_synced()) {
            return;
        }
        let root = &self.context.settings.root_dir;
        let folder = crate::paths::pods(root);
        let on_disk = run_blocking(move || {
            let entries = std::fs::read_dir(folder).into_iter().flatten().filter_map(Result::ok);
            entries.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect::<Vec<_>>()
        });
        let mut found: HashMap<String, (String, String)> = on_disk.await.into_iter().map(|uid| (uid, Default::default())).collect();
        for (uid, seen) in self.context.pleg.pods() {
            if owner::owns(seen.kubelet_root.as_deref(), root, || found.contains_key(&uid)) {
                found.insert(uid, (seen.namespace, seen.name));
            }
        }
        let known = self.context.pods.list();
        let is_here = |own: &str| {
            let wanted = known.iter().any(|pod| uid(pod) == own && !is_mirror(pod)) || manifests.pods.contains_key(own);
            wanted || self.workers.get(own).is_some()
        };
        for (orphan, (namespace, name)) in found.into_iter().filter(|(uid, _)| !is_here(uid)) {
            tracing::info!(uid = orphan, namespace, name, "cleaning up an orphaned pod");
            let mut pod = Pod::default();
            pod.metadata.uid = Some(orphan);
            pod.metadata.namespace = Some(namespace);
            pod.metadata.name = Some(name);
            self.spawn(Shared::new(Arc::new(pod), true));
        }
        // Those that are being cleaned up have a worker by now.
        self.context.cpus.keep_only(is_here).await;
        self.context.memory.keep_only(is_here).await;
    }
}

#[cfg(test)]
mod tests {
    use client::Informers;
    use client::script::Script;
    use serde_json::json;

    use super::*;

    #[tokio::test]
    async fn who_has_ended_holds_nothing() {
        let client = Script::new([]).client();
        let informer = Informers::new(client.clone(), base::Tasks::new()).of::<Pod>();
        let (statuses, workers) = (StatusManager::new(client, informer), Workers::default());
        let pod: Pod = serde_json::from_value(json!({"metadata": {"uid": "1"}, "status": {"phase": "Running"}})).unwrap();
        // The API has deleted it, and its containers may still run; then the worker only clears up.
        for leave in [Shared::remove as fn(&Shared), Shared::end] {
            let shared = Shared::new(Arc::new(pod.clone()), false);
            workers.0.lock().insert("1".into(), shared.clone());
            assert_eq!(workers.active(&statuses).len(), 1);
            leave(&shared);
            assert!(workers.active(&statuses).is_empty());
        }
    }
}

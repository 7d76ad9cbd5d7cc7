//! Runs a pod of a DaemonSet on every node that fits.

mod node;
mod plan;
mod pod;
#[cfg(test)]
mod tests;

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use api::apps::v1::{ControllerRevision, DaemonSet, DaemonSetStatus};
use api::core::v1::{Node, Pod};
use api::meta::v1::OwnerReference;
use api::selector::Selector;
use client::known::KnownPod;
use client::{Api, Client, Delta, EventType, Informer, ObjectKey, Recorder, WorkQueue};
use kube::api::{DeleteParams, PostParams, Preconditions};
use parking_lot::Mutex;
use tokio::time::Instant;

use self::node::Fact;
use self::plan::{BURST, Rollout};
use crate::common::children::{self, BY_CONTROLLER, Family, by_controller};
use crate::common::{batch, history, pods, status, taints};
use crate::context::Context;
use crate::expectations::{Expectations, LOOK_AGAIN};
use crate::frame::{Controller, Error, Next, Result, text};

const SERVICE_ACCOUNT: &str = "daemon-set-controller";
/// Index of pods by the UID of their DaemonSet and the name of their node.
const BY_DAEMON: &str = "daemon";
const MIN_BACKOFF: Duration = Duration::from_secs(1);
const MAX_BACKOFF: Duration = Duration::from_secs(15 * 60);

pub struct DaemonSetController {
    sets: Informer<DaemonSet>,
    revisions: Informer<ControllerRevision>,
    pods: Informer<KnownPod>,
    nodes: Informer<Node>,
    client: Client,
    recorder: Recorder,
    /// Writes to pods, to revisions, and to the set's own status.
    written: Expectations,
    written_revisions: Expectations,
    own: Expectations,
    /// How often the pod of a set on a node failed, and when it may be replaced again.
    failures: Mutex<HashMap<(String, String), (u32, Instant)>>,
    /// A sync takes its entry out. Without one, it assesses all nodes.
    rollouts: Mutex<HashMap<ObjectKey, Rollout>>,
    /// The nodes that the next sync of each DaemonSet must assess again.
    dirty: Arc<Mutex<HashMap<ObjectKey, HashSet<String>>>>,
}

fn selector(set: &DaemonSet) -> Option<Selector> {
    Selector::from_label_selector(&set.spec.selector).ok()
}

fn node_of(pod: &KnownPod) -> String {
    pod::target_node(pod).unwrap_or_default().to_owned()
}

fn owner_of(pod: &KnownPod) -> Option<&OwnerReference> {
    client::controller_of(&pod.metadata).filter(|owner| owner.kind == "DaemonSet")
}

impl DaemonSetController {
    pub fn new(context: &Context) -> Self {
        let pods = context.informer::<KnownPod>();
        pods.index(BY_CONTROLLER, by_controller);
        pods.index(BY_DAEMON, |pod| Vec::from_iter(owner_of(pod).map(|owner| format!("{}/{}", owner.uid, node_of(pod)))));
        let revisions = context.informer::<ControllerRevision>();
        revisions.index(BY_CONTROLLER, by_controller);
        Self {
            sets: context.informer(),
            revisions,
            pods,
            nodes: context.informer(),
            client: context.client(SERVICE_ACCOUNT),
            recorder: Recorder::new(context.client(SERVICE_ACCOUNT), "daemonset-controller", ""),
            written: Expectations::default(),
            written_revisions: Expectations::default(),
            own: Expectations::default(),
            failures: Mutex::default(),
            rollouts: Mutex::default(),
            dirty: Arc::default(),
        }
    }

    fn uid(set: &DaemonSet) -> &str {
        set.metadata.uid.as_deref().unwrap_or_default()
    }

    /// The hash of the current template's revision, which is made if it is missing. `None`: its name is taken, the collision count went up.
    async fn current_hash(&self, key: &ObjectKey, set: &DaemonSet, revisions: &[Arc<ControllerRevision>]) -> Result<Option<String>> {
        let api = Api::<ControllerRevision>::namespaced(self.client.clone(), &key.namespace);
        let mut status = set.status.clone().unwrap_or_default();
        let current = history::current(set, &pod::template_of(set), history::REVISION_HASH, status.collision_count, revisions);
        let Some(revision) = history::write(current, &api, key, &self.written_revisions).await? else {
            status.collision_count = Some(status.collision_count.unwrap_or(0) + 1);
            self.write_status(key, set, status).await?;
            return Ok(None);
        };
        Ok(Some(pod::hash_of(&revision).to_owned()))
    }

    /// Own revisions, also those that an earlier set of its name left: its pods need no replacement.
    async fn known_revisions(&self, key: &ObjectKey, set: &DaemonSet, selector: &Selector) -> Result<Vec<Arc<ControllerRevision>>> {
        let parents = Api::namespaced(self.client.clone(), &key.namespace);
        let children = Api::namespaced(self.client.clone(), &key.namespace);
        Family { parent: set, key, parents, children, written: &self.written_revisions }.claim(selector, &self.revisions).await
    }

    /// Brings the rollout up to date, adopting and releasing pods on the way.
    async fn assess(&self, key: &ObjectKey, set: &Arc<DaemonSet>, selector: &Selector, hash: String) -> Result<Rollout> {
        // Before the caches are read, so that no change is missed.
        let mut dirty = std::mem::take(self.dirty.lock().entry(key.clone()).or_default());
        let known = self.rollouts.lock().remove(key).filter(|rollout| rollout.is_for(set, &hash));
        let mut rollout = known.unwrap_or_else(|| {
            dirty.extend(self.nodes.list().iter().filter_map(|node| node.metadata.name.clone()));
            dirty.extend(self.pods.by_index(BY_CONTROLLER, Self::uid(set)).iter().map(|pod| node_of(pod)));
            Rollout::new(set.clone(), hash)
        });
        let (now, mut candidates) = (base::clock::now(), children::adoptable(&self.pods, &key.namespace, selector));
        dirty.extend(candidates.iter().map(|pod| node_of(pod)).chain(rollout.due(now)));
        candidates.extend(dirty.iter().flat_map(|node| self.pods.by_index(BY_DAEMON, &format!("{}/{node}", Self::uid(set)))));
        let (parents, children) =
            (Api::namespaced(self.client.clone(), &key.namespace), Api::namespaced(self.client.clone(), &key.namespace));
        let family = Family { parent: &**set, key, parents, children, written: &self.written };
        let mut by_node: HashMap<String, Vec<Arc<KnownPod>>> = dirty.into_iter().map(|node| (node, Vec::new())).collect();
        for pod in family.claim_among(selector, candidates, |_| true).await? {
            // An orphan that someone else gave to this DaemonSet between the two reads is there twice.
            let here = by_node.get_mut(&node_of(&pod)).filter(|here| here.iter().all(|other| other.metadata.uid != pod.metadata.uid));
            if let Some(here) = here {
                here.push(pod);
            }
        }
        by_node.into_iter().for_each(|(name, pods)| rollout.update(&name, self.nodes.get(None, &name).as_deref(), pods, now));
        Ok(rollout)
    }

    async fn apply(&self, key: &ObjectKey, set: &DaemonSet, rollout: &Rollout) -> Result<Option<Duration>> {
        let mut plan = rollout.plan();
        if !plan.replace.is_empty() {
            let now = base::clock::monotonic();
            self.failures.lock().retain(|_, (_, until)| now < *until + MAX_BACKOFF);
        }
        let regarding = client::object_ref(set);
        let mut wait: Option<Duration> = None;
        for pod in std::mem::take(&mut plan.replace) {
            let (name, node) = (pod.metadata.name.clone().unwrap_or_default(), pod::target_node(&pod).unwrap_or_default().to_owned());
            if pods::phase(&pod) == "Failed" {
                if let Some(left) = self.failed_too_often(Self::uid(set), &node) {
                    wait = Some(wait.map_or(left, |other| other.min(left)));
                    continue;
                }
                let note = format!(
                    "Found failed daemon pod {key_namespace}/{name} on node {node}, will try to kill it",
                    key_namespace = key.namespace
                );
                self.recorder.event(&regarding, EventType::Warning, "FailedDaemonPod", "", note);
            } else {
                let note = format!("Found succeeded daemon pod {}/{name} on node {node}, will try to delete it", key.namespace);
                self.recorder.event(&regarding, EventType::Normal, "SucceededDaemonPod", "", note);
            }
            plan.delete.push(pod);
        }
        let api = Api::<KnownPod>::namespaced(self.client.clone(), &key.namespace);
        // The cache has a write a moment before its handlers run, and the next sync must not repeat it.
        self.dirty.lock().entry(key.clone()).or_default().extend(plan.delete.iter().map(|pod| node_of(pod)).chain(plan.create.clone()));
        let whole = Api::<Pod>::namespaced(self.client.clone(), &key.namespace);
        let create = async |index: usize| {
            let pod = whole.create_briefly(&PostParams::default(), &pod::new_pod(set, &rollout.target.hash, &plan.create[index])).await?;
            self.written.reached(key, pod.revision());
            let note = format!("Created pod: {}", pod.name);
            self.recorder.event(&regarding, EventType::Normal, "SuccessfulCreate", "", note);
            Ok::<_, kube::Error>(())
        };
        let (_, failure) = batch::slow_start(plan.create.len(), create).await;
        let delete = async |index: usize| {
            let pod = &plan.delete[index];
            let name = pod.metadata.name.as_deref().unwrap_or_default();
            let only_this = Preconditions { uid: pod.metadata.uid.clone(), resource_version: None };
            match api.delete(name, &DeleteParams::default().preconditions(only_this)).await.map_err(Error::from) {
                Ok(_) => {
                    self.written.deleted(key, &**pod);
                    self.recorder.event(&regarding, EventType::Normal, "SuccessfulDelete", "", format!("Deleted pod: {name}"));
                }
                Err(error) if error.is_not_found() || error.is_conflict() => {}
                Err(error) => return Err(error),
            }
            Ok(())
        };
        batch::paced(plan.delete.len().min(BURST), delete).await.into_iter().collect::<Result<()>>()?;
        match failure.map(Error::from) {
            None => Ok(wait),
            Some(error) if error.is_namespace_terminating() => Ok(wait),
            Some(error) => {
                let cause = if let Error::Api(error) = &error { text(error) } else { error.to_string() };
                self.recorder.event(&regarding, EventType::Warning, "FailedCreate", "", format!("Error creating: {cause}"));
                Err(error)
            }
        }
    }

    /// How long the next replacement of a failed pod has to wait, or nothing and the next one waits twice as long.
    fn failed_too_often(&self, set: &str, node: &str) -> Option<Duration> {
        let now = base::clock::monotonic();
        let mut failures = self.failures.lock();
        let (count, until) = failures.entry((set.to_owned(), node.to_owned())).or_insert((0, now));
        if now < *until {
            return Some(*until - now);
        }
        *until = now + MIN_BACKOFF.saturating_mul(2u32.saturating_pow(*count)).min(MAX_BACKOFF);
        *count += 1;
        None
    }

    async fn write_status(&self, key: &ObjectKey, set: &DaemonSet, status: DaemonSetStatus) -> Result<()> {
        if plan::is_current(set.status.as_ref(), &status) {
            return Ok(());
        }
        let new = DaemonSet { status: Some(status), ..set.clone() };
        status::replace(&Api::namespaced(self.client.clone(), &key.namespace), &self.own, key, &new).await
    }

    async fn clean_up(&self, key: &ObjectKey, rollout: &Rollout, revisions: &[Arc<ControllerRevision>]) -> Result<()> {
        let is_live = |revision: &ControllerRevision| rollout.uses_revision(pod::hash_of(revision));
        let limit = rollout.target.set.spec.revision_history_limit;
        let api = Api::namespaced(self.client.clone(), &key.namespace);
        history::truncate(revisions, is_live, limit, &api, key, &self.written_revisions).await
    }

    fn is_up_to_date(&self, key: &ObjectKey) -> bool {
        self.written.seen(key, &self.pods) && self.written_revisions.seen(key, &self.revisions) && self.own.seen(key, &self.sets)
    }
}

impl Controller for DaemonSetController {
    type Key = ObjectKey;

    fn name(&self) -> &'static str {
        "daemonset-controller"
    }

    fn watch(&self, queue: &WorkQueue<ObjectKey>) {
        let sets = queue.clone();
        self.sets.on_change(move |delta| sets.add(client::key_of(&**delta.object())));
        // Registered first: a node must be dirty before its DaemonSet is queued.
        let dirty = self.dirty.clone();
        self.pods.on_change(move |delta| {
            for (pod, owner) in [delta.old(), delta.current()].into_iter().flatten().filter_map(|pod| Some((pod, owner_of(pod)?))) {
                if let Some(nodes) = dirty.lock().get_mut(&ObjectKey::new(pod.metadata.namespace.clone().unwrap_or_default(), &owner.name))
                {
                    nodes.insert(node_of(pod));
                }
            }
        });
        children::wake(queue, &self.sets, &self.pods, selector);
        let (queue, dirty) = (queue.clone(), self.dirty.clone());
        self.nodes.on_change(move |delta| {
            let same = |old: &Node, new: &Node| old.metadata.labels == new.metadata.labels && taints::of(old) == taints::of(new);
            if !matches!(delta, Delta::Updated { old, new } if same(old, new)) {
                for (key, nodes) in dirty.lock().iter_mut() {
                    nodes.extend(delta.object().metadata.name.clone());
                    queue.add(key.clone());
                }
            }
        });
    }

    async fn synced(&self) {
        self.sets.synced().await;
        self.revisions.synced().await;
        self.pods.synced().await;
        self.nodes.synced().await;
    }

    async fn reconcile(&self, key: &ObjectKey) -> Result<Next> {
        let Some(set) = self.sets.get_key(key) else {
            self.written.forget(key);
            self.written_revisions.forget(key);
            self.own.forget(key);
            self.rollouts.lock().remove(key);
            self.dirty.lock().remove(key);
            return Ok(Next::Done);
        };
        if set.metadata.deletion_timestamp.is_some() {
            return Ok(Next::Done);
        }
        if !self.is_up_to_date(key) {
            return Ok(Next::After(LOOK_AGAIN));
        }
        let selector = selector(&set);
        let Some(selector) = selector.filter(|selector| !selector.is_everything()) else {
            let note = "This daemon set is selecting all pods. A non-empty selector is required.";
            self.recorder.event(&client::object_ref(&*set), EventType::Warning, "SelectingAll", "", note);
            return Ok(Next::Done);
        };
        let revisions = self.known_revisions(key, &set, &selector).await?;
        let Some(hash) = self.current_hash(key, &set, &revisions).await? else { return Ok(Next::After(LOOK_AGAIN)) };
        let rollout = self.assess(key, &set, &selector, hash).await?;
        let synced = async {
            let applied = self.apply(key, &set, &rollout).await;
            self.write_status(key, &set, rollout.status(&set)).await?;
            let wait = applied?;
            self.clean_up(key, &rollout, &revisions).await?;
            // Pods become available by waiting.
            let maturing = (rollout.count(Fact::Maturing) > 0).then_some(Duration::from_secs(1));
            Ok(wait.into_iter().chain(maturing).min().into())
        }
        .await;
        self.rollouts.lock().insert(key.clone(), rollout);
        synced
    }
}

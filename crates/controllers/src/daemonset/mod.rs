//! Runs a pod of a DaemonSet on every node that fits.

mod plan;
mod pod;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use api::apps::v1::{ControllerRevision, DaemonSet, DaemonSetStatus};
use api::core::v1::{Node, Pod};
use api::selector::Selector;
use client::known::KnownPod;
use client::{Api, Client, Delta, EventType, Informer, ObjectKey, Recorder, WorkQueue};
use kube::api::{DeleteParams, PostParams, Preconditions};
use parking_lot::Mutex;
use tokio::time::Instant;

use self::plan::{Plan, Snapshot};
use crate::common::children::{self, BY_CONTROLLER, Family, by_controller};
use crate::common::{batch, history, pods, status, taints};
use crate::context::Context;
use crate::expectations::{Expectations, LOOK_AGAIN};
use crate::frame::{Controller, Error, Next, Result, text};

const SERVICE_ACCOUNT: &str = "daemon-set-controller";
const BURST: usize = 250;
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
}

impl DaemonSetController {
    pub fn new(context: &Context) -> Self {
        let pods = context.informer::<KnownPod>();
        pods.index(BY_CONTROLLER, by_controller);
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

    /// Own pods, after adopting and releasing.
    async fn claim(&self, key: &ObjectKey, set: &DaemonSet, selector: &Selector) -> Result<Vec<Arc<KnownPod>>> {
        let parents = Api::namespaced(self.client.clone(), &key.namespace);
        let pods = Api::namespaced(self.client.clone(), &key.namespace);
        Family { parent: set, key, parents, children: pods, written: &self.written }.claim(selector, &self.pods).await
    }

    async fn apply(&self, key: &ObjectKey, snapshot: &Snapshot, mut plan: Plan) -> Result<Option<Duration>> {
        let set = &snapshot.set;
        let regarding = client::object_ref(&**set);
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
        plan.create.truncate(BURST);
        let whole = Api::<Pod>::namespaced(self.client.clone(), &key.namespace);
        let create = async |index: usize| {
            let pod = whole.create(&PostParams::default(), &pod::new_pod(set, &snapshot.hash, &plan.create[index])).await?;
            self.written.changed(key, &pod);
            let note = format!("Created pod: {}", pod.metadata.name.as_deref().unwrap_or_default());
            self.recorder.event(&regarding, EventType::Normal, "SuccessfulCreate", "", note);
            Ok::<_, kube::Error>(())
        };
        let (_, failure) = batch::slow_start(plan.create.len(), create).await;
        for pod in plan.delete.iter().take(BURST) {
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
        }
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
        failures.retain(|_, (_, until)| now < *until + MAX_BACKOFF);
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

    async fn clean_up(&self, key: &ObjectKey, snapshot: &Snapshot, revisions: &[Arc<ControllerRevision>]) -> Result<()> {
        let used = history::of_pods(&snapshot.pods);
        let is_live = |revision: &ControllerRevision| {
            let hash = pod::hash_of(revision);
            used.contains(hash) || hash == snapshot.hash
        };
        let limit = snapshot.set.spec.as_ref().and_then(|spec| spec.revision_history_limit);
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
        children::wake(queue, &self.sets, &self.pods, |_, _| true);
        let (nodes, known) = (queue.clone(), self.sets.clone());
        self.nodes.on_change(move |delta| {
            let same = |old: &Node, new: &Node| old.metadata.labels == new.metadata.labels && taints::of(old) == taints::of(new);
            if !matches!(delta, Delta::Updated { old, new } if same(old, new)) {
                known.list().iter().for_each(|set| nodes.add(client::key_of(&**set)));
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
            return Ok(Next::Done);
        };
        if set.metadata.deletion_timestamp.is_some() {
            return Ok(Next::Done);
        }
        if !self.is_up_to_date(key) {
            return Ok(Next::After(LOOK_AGAIN));
        }
        let selector = set.spec.as_ref().and_then(|spec| Selector::from_label_selector(&spec.selector).ok());
        let Some(selector) = selector.filter(|selector| !selector.is_everything()) else {
            let note = "This daemon set is selecting all pods. A non-empty selector is required.";
            self.recorder.event(&client::object_ref(&*set), EventType::Warning, "SelectingAll", "", note);
            return Ok(Next::Done);
        };
        let revisions = self.known_revisions(key, &set, &selector).await?;
        let Some(hash) = self.current_hash(key, &set, &revisions).await? else { return Ok(Next::After(LOOK_AGAIN)) };
        let pods = self.claim(key, &set, &selector).await?;
        let snapshot = Snapshot { set: set.clone(), hash, nodes: self.nodes.list(), pods };
        let now = base::clock::now();
        let applied = self.apply(key, &snapshot, plan::plan(&snapshot, now)).await;
        self.write_status(key, &set, plan::status(&snapshot, now)).await?;
        let wait = applied?;
        self.clean_up(key, &snapshot, &revisions).await?;
        // Pods become available by waiting.
        let min_ready = set.spec.as_ref().and_then(|spec| spec.min_ready_seconds).filter(|&seconds| seconds > 0);
        let maturing =
            min_ready.filter(|&seconds| snapshot.pods.iter().any(|pod| pods::is_ready(pod) && !pods::is_available(pod, seconds, now)));
        Ok(wait.or(maturing.map(|_| Duration::from_secs(1))).into())
    }
}

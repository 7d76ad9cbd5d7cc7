//! Keeps as many pods of a ReplicaSet, or of its elder, a ReplicationController, as it asks for.

mod elder;
mod plan;
mod standing;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use api::apps::v1::{ReplicaSet, ReplicaSetStatus};
use api::core::v1::{Pod, PodTemplateSpec};
use api::features::{Features, Gate};
use api::selector::Selector;
use client::known::KnownPod;
use client::{Api, Client, EventType, Informer, Object, ObjectKey, Recorder, WorkQueue};
use hashbrown::HashMap;
use kube::api::{DeleteParams, PostParams, Preconditions};
use kube::core::NamespaceResourceScope;
use parking_lot::Mutex;
use serde::Serialize;

use self::plan::{Plan, Snapshot};
use self::standing::Standings;
use crate::common::children::{self, BY_CONTROLLER, Family, by_controller};
use crate::common::{batch, pods, status, template};
use crate::context::Context;
use crate::expectations::{Expectations, LOOK_AGAIN};
use crate::frame::{Controller, Error, Next, Result, is_namespace_terminating, text};

/// A kind that is a ReplicaSet in all but name. As upstream, one controller serves both.
pub trait Set: Object<DynamicType = (), Scope = NamespaceResourceScope> + Serialize {
    /// Upstream's names of the controller and of its service account.
    const CONTROLLER: &'static str;
    const SERVICE_ACCOUNT: &'static str;

    fn selector(&self) -> Option<Selector>;

    fn as_set(self: &Arc<Self>) -> Arc<ReplicaSet>;

    fn with_status(&self, status: ReplicaSetStatus) -> Self;
}

impl Set for ReplicaSet {
    const CONTROLLER: &'static str = "replicaset-controller";
    const SERVICE_ACCOUNT: &'static str = "replicaset-controller";

    fn selector(&self) -> Option<Selector> {
        Selector::from_label_selector(&self.spec.selector).ok()
    }

    fn as_set(self: &Arc<Self>) -> Arc<ReplicaSet> {
        self.clone()
    }

    fn with_status(&self, status: ReplicaSetStatus) -> Self {
        Self { status: Some(status), ..self.clone() }
    }
}

pub struct ReplicaSetController<K> {
    sets: Informer<K>,
    pods: Informer<KnownPod>,
    client: Client,
    recorder: Recorder,
    features: Features,
    /// Writes to pods, and to the set's own status.
    written: Expectations,
    own: Expectations,
    /// Of large sets, until they have what they want.
    standings: Mutex<HashMap<ObjectKey, Standings>>,
}

impl<K: Set> ReplicaSetController<K> {
    pub fn new(context: &Context) -> Self {
        let pods = context.informer::<KnownPod>();
        pods.index(BY_CONTROLLER, by_controller);
        let sets = context.informer::<K>();
        sets.index(BY_CONTROLLER, by_controller);
        Self {
            sets,
            pods,
            client: context.client(K::SERVICE_ACCOUNT),
            recorder: context.recorder(K::SERVICE_ACCOUNT),
            written: Expectations::default(),
            own: Expectations::default(),
            features: context.features.clone(),
            standings: Mutex::default(),
        }
    }

    fn snapshot(&self, set: Arc<ReplicaSet>, selector: &Selector, standings: &mut Standings) -> Snapshot {
        let namespace = set.metadata.namespace.as_deref().unwrap_or_default();
        let uid = set.metadata.uid.as_deref().unwrap_or_default();
        let candidates = children::candidates(&self.pods, uid, namespace, selector);
        let wanted = usize::try_from(plan::wanted_replicas(&set)).unwrap_or(0);
        let related = match client::controller_of(&set.metadata) {
            // They only matter to the choice of those that go.
            _ if candidates.len() <= wanted => Vec::new(),
            None => candidates.clone(),
            Some(owner) => {
                let siblings = self.sets.by_index(BY_CONTROLLER, &owner.uid);
                let uids = siblings.iter().filter_map(|sibling| sibling.meta().uid.as_deref());
                uids.flat_map(|uid| self.pods.by_index(BY_CONTROLLER, uid)).collect()
            }
        };
        let related = related.into_iter().filter(|pod| pods::is_active(pod)).collect();
        Snapshot { pods: standings.look(&set, selector, candidates), set, related, honors_cost: self.features.has(Gate::PodDeletionCost) }
    }

    async fn apply(&self, key: &ObjectKey, set: &K, plan: &Plan, template: Option<&PodTemplateSpec>) -> Result<()> {
        let pods = Api::<KnownPod>::namespaced(self.client.clone(), &key.namespace);
        let owner = client::owner_reference(set);
        let parents = Api::namespaced(self.client.clone(), &key.namespace);
        let family = Family { parent: set, key, parents, children: pods.clone(), written: &self.written };
        if !plan.adopt.is_empty() {
            family.check_adopting().await?;
        }
        for (pod, adopt) in plan.adopt.iter().map(|pod| (pod, true)).chain(plan.release.iter().map(|pod| (pod, false))) {
            // One that is gone meanwhile wakes the set again.
            family.change(&owner, pod, adopt).await?;
        }
        self.create(key, set, plan, template).await?;
        self.delete(key, set, plan, &pods).await
    }

    async fn create(&self, key: &ObjectKey, set: &K, plan: &Plan, template: Option<&PodTemplateSpec>) -> Result<()> {
        let Some(template) = template.filter(|_| plan.create > 0) else { return Ok(()) };
        let pods = Api::<Pod>::namespaced(self.client.clone(), &key.namespace);
        let pod = template::pod(template, client::owner_reference(set));
        let regarding = client::object_ref(set);
        let one = async |_| match pods.create_briefly(&PostParams::default(), &pod).await {
            Ok(created) => {
                self.written.reached(key, created.revision());
                self.recorder.event(&regarding, EventType::Normal, "SuccessfulCreate", "", format!("Created pod: {}", created.name));
                Ok(())
            }
            Err(error) => Err(error),
        };
        let (_, failure) = batch::start_with(plan.first_batch, plan.create, one).await;
        match failure {
            None => Ok(()),
            // The namespace is going away: nothing can be created, and nothing needs to be.
            Some(error) if is_namespace_terminating(&error) => Ok(()),
            Some(error) => {
                let note = format!("Error creating: {}", text(&error));
                self.recorder.event(&regarding, EventType::Warning, "FailedCreate", "", note);
                Err(error.into())
            }
        }
    }

    async fn delete(&self, key: &ObjectKey, set: &K, plan: &Plan, pods: &Api<KnownPod>) -> Result<()> {
        let regarding = client::object_ref(set);
        let one = async |index: usize| {
            let pod = &plan.delete[index];
            let name = pod.metadata.name.as_deref().unwrap_or_default();
            let only_this = Preconditions { uid: pod.metadata.uid.clone(), resource_version: None };
            match pods.delete(name, &DeleteParams::default().preconditions(only_this)).await {
                Ok(_) => {
                    self.written.deleted(key, &**pod);
                    self.recorder.event(&regarding, EventType::Normal, "SuccessfulDelete", "", format!("Deleted pod: {name}"));
                    Ok(())
                }
                Err(kube::Error::Api(status)) if status.is_not_found() || status.is_conflict() => Ok(()),
                Err(error) => {
                    let note = format!("Error deleting: {}", text(&error));
                    self.recorder.event(&regarding, EventType::Warning, "FailedDelete", "", note);
                    Err(error)
                }
            }
        };
        let results = batch::all(plan.delete.len(), one).await;
        results.into_iter().collect::<std::result::Result<(), kube::Error>>().map_err(Error::from)
    }

    async fn write_status(&self, set: &K, known: &ReplicaSet, mut status: ReplicaSetStatus) -> Result<()> {
        status.terminating_replicas.take_if(|_| !self.features.has(Gate::DeploymentReplicaSetTerminatingReplicas));
        let new = Arc::new(set.with_status(status));
        if new.as_set().status.as_ref().is_some_and(|status| plan::is_current(known, status)) {
            return Ok(());
        }
        let key = client::key_of(set);
        let sets = Api::<K>::namespaced(self.client.clone(), &key.namespace);
        status::replace(&sets, &self.own, &key, &*new).await
    }
}

impl<K: Set> Controller for ReplicaSetController<K> {
    type Key = ObjectKey;

    fn name(&self) -> &'static str {
        K::CONTROLLER
    }

    fn watch(&self, queue: &WorkQueue<ObjectKey>) {
        let sets = queue.clone();
        self.sets.on_change(move |delta| sets.add(client::key_of(&**delta.object())));
        children::wake(queue, &self.sets, &self.pods, K::selector);
    }

    async fn synced(&self) {
        self.sets.synced().await;
        self.pods.synced().await;
    }

    async fn reconcile(&self, key: &ObjectKey) -> Result<Next> {
        let Some(object) = self.sets.get_key(key) else {
            self.written.forget(key);
            self.own.forget(key);
            self.standings.lock().remove(key);
            return Ok(Next::Done);
        };
        if !self.written.seen(key, &self.pods) || !self.own.seen(key, &self.sets) {
            return Ok(Next::After(LOOK_AGAIN));
        }
        let Some(selector) = object.selector() else {
            tracing::error!(%key, "the selector of the replica set is not valid");
            return Ok(Next::Done);
        };
        let (set, now) = (object.as_set(), base::clock::now());
        let mut standings = self.standings.lock().remove(key).unwrap_or_default();
        let plan = plan::plan(&self.snapshot(set.clone(), &selector, &mut standings), now);
        if plan.active.len() >= plan::BURST && i32::try_from(plan.ready) != Ok(plan::wanted_replicas(&set)) {
            self.standings.lock().insert(key.clone(), standings);
        }
        let template = set.spec.template.as_ref();
        let managed = self.apply(key, &object, &plan, template).await;
        let failure = managed.as_ref().err().map(|error| match error {
            Error::Api(error) => text(error),
            Error::Retry(cause) => cause.clone(),
        });
        self.write_status(&object, &set, plan::status(&set, &plan, failure.as_deref(), now)).await?;
        managed?;
        Ok(match plan::next_availability(&set, &plan, now) {
            Some(delay) => Next::After(delay),
            None if plan.create > 0 || !plan.delete.is_empty() => Next::Done,
            None => match (plan.active.len(), plan.active.len() - plan.ready) {
                (all, 0) => Next::by_size(all),
                // Sooner as the last pods get ready: somebody waits for that.
                (all, unready) => Next::by_size(all.min(all / 8 + 8 * unready)),
            },
        })
    }
}

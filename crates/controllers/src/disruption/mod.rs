//! Keeps the status of PodDisruptionBudgets, from which evictions are allowed.

mod evictions;
mod plan;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use api::apps::v1::{Deployment, ReplicaSet, StatefulSet};
use api::core::v1::ReplicationController;
use api::meta::v1::{OwnerReference, Time};
use api::policy::v1::{PodDisruptionBudget, PodDisruptionBudgetStatus};
use api::selector::Selector;
use client::known::KnownPod;
use client::{Api, Client, EventType, Informer, ObjectKey, Recorder, WorkQueue};
use kube::api::{Patch, PatchParams};
use kube::core::DynamicObject;
use serde_json::json;

use self::plan::Snapshot;
use crate::common::{discovery, pods, status};
use crate::context::Context;
use crate::expectations::{Expectations, LOOK_AGAIN};
use crate::frame::{Controller, Error, Next, Result, text};

const SERVICE_ACCOUNT: &str = "disruption-controller";

pub struct DisruptionController {
    budgets: Informer<PodDisruptionBudget>,
    pods: Informer<KnownPod>,
    deployments: Informer<Deployment>,
    replica_sets: Informer<ReplicaSet>,
    stateful_sets: Informer<StatefulSet>,
    replication_controllers: Informer<ReplicationController>,
    client: Client,
    recorder: Recorder,
    own: Expectations,
    evictions: Arc<parking_lot::Mutex<evictions::Evictions>>,
}

impl DisruptionController {
    pub fn new(context: &Context) -> Self {
        Self {
            budgets: context.informer().index_selectors(selector).clone(),
            pods: context.informer(),
            deployments: context.informer(),
            replica_sets: context.informer(),
            stateful_sets: context.informer(),
            replication_controllers: context.informer(),
            client: context.client(SERVICE_ACCOUNT),
            recorder: Recorder::new(context.client(SERVICE_ACCOUNT), "controllermanager", ""),
            own: Expectations::default(),
            evictions: Arc::default(),
        }
    }

    /// How many pods all these controllers want.
    async fn scale(&self, namespace: &str, managers: &[&OwnerReference]) -> Result<i32> {
        let mut scales = HashMap::new();
        for manager in managers {
            let (uid, scale) = match self.known_scale(namespace, manager) {
                Some(known) => known,
                None => (manager.uid.clone(), self.asked_scale(namespace, manager).await?),
            };
            scales.insert(uid, scale);
        }
        Ok(scales.into_values().fold(0, i32::saturating_add))
    }

    /// Whose scale counts, and the scale, for the kinds that are watched. The ReplicaSets of a Deployment count as one.
    fn known_scale(&self, namespace: &str, manager: &OwnerReference) -> Option<(String, i32)> {
        fn find<K: client::Object<DynamicType = ()>>(cache: &Informer<K>, namespace: &str, owner: &OwnerReference) -> Option<Arc<K>> {
            let group = |version: &str| version.rsplit_once('/').map(|(group, _)| group.to_owned());
            let same = owner.kind == K::kind(&()) && group(&owner.api_version) == group(&K::api_version(&()));
            let found = cache.get(Some(namespace), &owner.name).filter(|_| same)?;
            (found.meta().uid.as_deref() == Some(&owner.uid)).then_some(found)
        }
        let scale = |replicas: Option<i32>| Some((manager.uid.clone(), replicas.unwrap_or(1)));
        if let Some(set) = find(&self.replica_sets, namespace, manager) {
            let deployment = client::controller_of(&set.metadata).and_then(|owner| find(&self.deployments, namespace, owner));
            return match deployment {
                Some(found) => Some((found.metadata.uid.clone()?, found.spec.replicas.unwrap_or(1))),
                None => scale(set.spec.replicas),
            };
        }
        if let Some(set) = find(&self.stateful_sets, namespace, manager) {
            return scale(set.spec.replicas);
        }
        find(&self.replication_controllers, namespace, manager).and_then(|found| scale(found.spec.as_ref()?.replicas))
    }

    /// The scale of any other kind, if it has one.
    async fn asked_scale(&self, namespace: &str, manager: &OwnerReference) -> Result<i32> {
        let resources = discovery::resources(&self.client).await?;
        let group = |version: &str| version.rsplit_once('/').map(|(group, _)| group.to_owned()).unwrap_or_default();
        let same = |resource: &&discovery::Resource| resource.api.kind == manager.kind && resource.api.group == group(&manager.api_version);
        let Some(resource) = resources.iter().find(same) else {
            return Err(Error::Retry(format!("found no controllers for kind {:?}", manager.kind)));
        };
        let objects = Api::<DynamicObject>::namespaced_with(self.client.clone(), namespace, &resource.api);
        match objects.get_scale(&manager.name).await {
            Ok(scale) => Ok(scale.spec.and_then(|spec| spec.replicas).unwrap_or(0)),
            Err(kube::Error::Api(status)) if status.code == 404 => {
                Err(Error::Retry(format!("{} does not implement the scale subresource", resource.title())))
            }
            Err(error) => Err(error.into()),
        }
    }

    fn selected(&self, key: &ObjectKey, budget: &PodDisruptionBudget) -> Vec<Arc<KnownPod>> {
        selector(budget).map(|selector| self.pods.select(&key.namespace, &selector)).unwrap_or_default()
    }

    async fn count(&self, key: &ObjectKey) -> Result<Next> {
        let Some(budget) = self.budgets.get_key(key) else {
            self.own.forget(key);
            return Ok(Next::Done);
        };
        if !self.own.seen(key, &self.budgets) {
            return Ok(Next::After(LOOK_AGAIN));
        }
        let (regarding, now) = (client::object_ref(&*budget), base::clock::now());
        let removed = self.evictions.lock().completed(&budget);
        let pods = self.selected(key, &budget);
        if pods.is_empty() {
            self.recorder.event(&regarding, EventType::Normal, "NoPods", "", "No matching pods found");
        }
        let mut scale = 0;
        if plan::needs_scale(&budget) {
            let (managers, unmanaged) = plan::managers(&pods);
            match self.scale(&key.namespace, &managers).await {
                Ok(sum) => scale = sum,
                Err(error) => {
                    let cause = if let Error::Api(error) = &error { text(error) } else { error.to_string() };
                    let note = format!("Failed to calculate the number of expected pods: {cause}");
                    self.recorder.event(&regarding, EventType::Warning, "CalculateExpectedPodCountFailed", "", note);
                    self.write_status(key, &budget, plan::failed(&budget, &cause, now)).await?;
                    return Ok(Next::Done);
                }
            }
            if unmanaged {
                let selector = budget.spec.as_ref().and_then(|spec| spec.selector.clone()).unwrap_or_default();
                let note = format!(
                    "Pods selected by this PodDisruptionBudget (selector: {}) were found to be unmanaged. As a result, the status of the PDB \
                     cannot be calculated correctly, which may result in undefined behavior. To account for these pods please set \
                     \".spec.minAvailable\" field of the PDB to an integer value.",
                    serde_json::to_string(&selector).unwrap_or_default()
                );
                self.recorder.event(&regarding, EventType::Warning, "UnmanagedPods", "", note);
            }
        }
        let count = pods.len();
        let plan = plan::plan(&Snapshot { budget: budget.clone(), pods, scale, removed }, now);
        for pod in &plan.overdue {
            let note = format!("Pod was expected by PDB {key} to be deleted but it wasn't");
            self.recorder.event(&client::object_ref(&**pod), EventType::Warning, "NotDeleted", "", note);
        }
        self.write_status(key, &budget, plan.status).await?;
        Ok(plan.look_again.map_or_else(|| Next::by_size(count), Next::After))
    }

    /// Takes back the word that a pod is to go, if nobody deletes it.
    async fn unmark(&self, key: &ObjectKey) -> Result<Next> {
        let now = base::clock::now();
        let Some(left) = self.pods.get_key(key).and_then(|pod| plan::target_for(&pod, now)) else { return Ok(Next::Done) };
        if left > 0 {
            return Ok(Next::After(Duration::from_secs(u64::try_from(left).unwrap_or(1))));
        }
        let condition =
            json!({"type": pods::DISRUPTION_TARGET, "status": "False", "lastTransitionTime": Time(now), "reason": null, "message": null});
        let patch = Patch::Strategic(json!({"status": {"conditions": [condition]}}));
        let pods = Api::<KnownPod>::namespaced(self.client.clone(), &key.namespace);
        match pods.patch_status(&key.name, &PatchParams::default(), &patch).await.map_err(Error::from) {
            Err(error) if !error.is_not_found() => Err(error),
            _ => Ok(Next::Done),
        }
    }

    async fn write_status(&self, key: &ObjectKey, budget: &PodDisruptionBudget, status: PodDisruptionBudgetStatus) -> Result<()> {
        if budget.status.as_ref() == Some(&status) {
            return Ok(());
        }
        // With its resource version: an eviction that was allowed meanwhile is not forgotten.
        let new = PodDisruptionBudget { status: Some(status), ..budget.clone() };
        status::replace(&Api::namespaced(self.client.clone(), &key.namespace), &self.own, key, &new).await
    }
}

/// What may have to be looked at.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Key {
    Budget(ObjectKey),
    /// A pod that was to be disrupted.
    Pod(ObjectKey),
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Self::Budget(key) | Self::Pod(key)) = self;
        key.fmt(f)
    }
}

impl Controller for DisruptionController {
    type Key = Key;

    fn name(&self) -> &'static str {
        "disruption-controller"
    }

    fn watch(&self, queue: &WorkQueue<Key>) {
        let (budgets, evictions) = (queue.clone(), self.evictions.clone());
        self.budgets.on_change(move |delta| evictions.lock().budget_changed(delta));
        self.budgets.on_change(move |delta| budgets.add(Key::Budget(client::key_of(&**delta.object()))));
        let (queue, known, evictions) = (queue.clone(), self.budgets.clone(), self.evictions.clone());
        self.pods.on_change(move |delta| {
            if let client::Delta::Deleted(pod) = delta
                && pods::condition(pod, pods::DISRUPTION_TARGET).is_some()
            {
                evictions.lock().pod_removed(client::key_of(&**pod), client::meta::revision_of(&pod.metadata));
            }
            for pod in [delta.old(), delta.current()].into_iter().flatten() {
                known.selecting(&pod.metadata).iter().for_each(|budget| queue.add(Key::Budget(client::key_of(&**budget))));
            }
            if delta.current().is_some_and(|pod| plan::target_for(pod, base::clock::now()).is_some()) {
                queue.add(Key::Pod(client::key_of(&**delta.object())));
            }
        });
    }

    async fn synced(&self) {
        self.budgets.synced().await;
        self.pods.synced().await;
        self.deployments.synced().await;
        self.replica_sets.synced().await;
        self.stateful_sets.synced().await;
        self.replication_controllers.synced().await;
    }

    async fn reconcile(&self, key: &Key) -> Result<Next> {
        match key {
            Key::Budget(key) => self.count(key).await,
            Key::Pod(key) => self.unmark(key).await,
        }
    }
}

/// Without a selector a budget has no pods, with an empty one all of its namespace.
fn selector(budget: &PodDisruptionBudget) -> Option<Selector> {
    Selector::from_label_selector(budget.spec.as_ref()?.selector.as_ref()?).ok()
}

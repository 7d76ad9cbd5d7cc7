//! Keeps the pods of a StatefulSet, each with a name, a place in the order and volumes of its own.

mod claims;
mod plan;
mod pod;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::sync::Arc;

use api::apps::v1::{ControllerRevision, StatefulSet, StatefulSetStatus};
use api::core::v1::{PersistentVolumeClaim, Pod};
use api::features::Features;
use api::selector::Selector;
use client::known::KnownPod;
use client::{Api, Client, EventType, Informer, ObjectKey, Recorder, WorkQueue};
use kube::api::{DeleteParams, Patch, PatchParams, PostParams, Preconditions};
use serde_json::json;

use self::plan::{NewPod, Plan, Snapshot};
use self::pod::Revision;
use crate::common::children::{self, BY_CONTROLLER, Family, by_controller};
use crate::common::history::{self, Current};
use crate::common::{batch, pods, status};
use crate::context::Context;
use crate::expectations::{Expectations, LOOK_AGAIN};
use crate::frame::{Controller, Error, Next, Result, is_namespace_terminating, text};

const SERVICE_ACCOUNT: &str = "statefulset-controller";
/// Where a revision keeps its hash; the pods' label has the revision's whole name.
const HASH_LABEL: &str = "controller.kubernetes.io/hash";

pub struct StatefulSetController {
    sets: Informer<StatefulSet>,
    revisions: Informer<ControllerRevision>,
    pods: Informer<KnownPod>,
    claims: Informer<PersistentVolumeClaim>,
    client: Client,
    recorder: Recorder,
    features: Features,
    /// Writes to pods, to revisions, to claims, and to the set's own status.
    written: Expectations,
    written_revisions: Expectations,
    written_claims: Expectations,
    own: Expectations,
}

impl StatefulSetController {
    pub fn new(context: &Context) -> Self {
        let pods = context.informer::<KnownPod>();
        pods.index(BY_CONTROLLER, by_controller);
        let revisions = context.informer::<ControllerRevision>();
        revisions.index(BY_CONTROLLER, by_controller);
        Self {
            sets: context.informer(),
            revisions,
            pods,
            claims: context.informer(),
            client: context.client(SERVICE_ACCOUNT),
            recorder: context.recorder(SERVICE_ACCOUNT),
            written: Expectations::default(),
            written_revisions: Expectations::default(),
            written_claims: Expectations::default(),
            own: Expectations::default(),
            features: context.features.clone(),
        }
    }

    fn api<K>(&self, key: &ObjectKey) -> Api<K>
    where
        K: kube::Resource<DynamicType = (), Scope = kube::core::NamespaceResourceScope>,
    {
        Api::namespaced(self.client.clone(), &key.namespace)
    }

    /// The set's revisions, also those that an earlier set of its name left, and the one of its present template; `None` if the name for that one was
    /// taken (the collision count went up) or the set is being deleted.
    async fn revisions(
        &self,
        key: &ObjectKey,
        set: &StatefulSet,
        selector: &Selector,
    ) -> Result<(Vec<Arc<ControllerRevision>>, Option<Arc<ControllerRevision>>)> {
        let api = self.api::<ControllerRevision>(key);
        let family = Family { parent: set, key, parents: self.api(key), children: api.clone(), written: &self.written_revisions };
        let known = family.claim(selector, &self.revisions).await?;
        let mut status = set.status.clone().unwrap_or_default();
        let template = set.spec.template.clone();
        let wanted = history::current(set, &template, HASH_LABEL, status.collision_count, &known);
        if set.metadata.deletion_timestamp.is_some() && !matches!(wanted, Current::Known(_)) {
            // The garbage collector takes the revisions; a new one would only be in its way.
            return Ok((known, None));
        }
        let update = history::write(wanted, &api, key, &self.written_revisions).await?;
        if update.is_none() {
            status.collision_count = Some(status.collision_count.unwrap_or(0) + 1);
            self.write_status(key, set, status).await?;
        }
        Ok((known, update))
    }

    async fn snapshot(
        &self,
        key: &ObjectKey,
        set: &Arc<StatefulSet>,
        selector: &Selector,
        revisions: &[Arc<ControllerRevision>],
        update: &ControllerRevision,
    ) -> Result<Snapshot> {
        let family = Family { parent: &**set, key, parents: self.api(key), children: self.api::<KnownPod>(key), written: &self.written };
        let pods = family.claim_members(selector, &self.pods, |pod| pod::ordinal(set, pod).is_some()).await?;
        let known = set.status.as_ref().and_then(|status| status.current_revision.as_deref());
        let current = revisions.iter().find(|revision| Some(history::name_of(revision)) == known).map_or(update, |revision| &**revision);
        let revision = |revision: &ControllerRevision| {
            let name = history::name_of(revision).to_owned();
            let template =
                history::template_of(revision).ok_or_else(|| Error::Retry(format!("the revision {name} has no pod template")))?;
            Ok::<_, Error>(Revision { name, template })
        };
        let ordinals = pod::ordinals(set).chain(pods.iter().filter_map(|pod| pod::ordinal(set, pod)));
        let claims: HashMap<_, _> = ordinals
            .flat_map(|ordinal| claims::templates(set).iter().map(move |template| claims::name(set, template, ordinal)))
            .filter_map(|name| Some((name.clone(), self.claims.get(Some(&key.namespace), &name)?)))
            .collect();
        Ok(Snapshot {
            set: set.clone(),
            current: revision(current)?,
            update: revision(update)?,
            pods,
            claims,
            features: self.features.clone(),
        })
    }

    /// Events have upstream's texts (pkg/controller/statefulset/stateful_pod_control.go).
    fn tell(&self, set: &StatefulSet, verb: &str, pod: &str, failure: Option<&str>) {
        let (name, regarding) = (set.metadata.name.as_deref().unwrap_or_default(), client::object_ref(set));
        let title = verb[..1].to_uppercase() + &verb[1..];
        let what = format!("{verb} Pod {pod} in StatefulSet {name}");
        match failure {
            None => {
                self.recorder.event(&regarding, EventType::Normal, &format!("Successful{title}"), "", format!("{what} successful"));
            }
            Some(cause) => {
                let note = format!("{what} failed error: {cause}");
                self.recorder.event(&regarding, EventType::Warning, &format!("Failed{title}"), "", note);
            }
        }
    }

    async fn apply(&self, key: &ObjectKey, set: &StatefulSet, plan: &Plan) -> Result<()> {
        for (pod, claim) in &plan.missing {
            self.create_claim(key, set, pod, claim).await?;
        }
        let one = async |index: usize| self.create(key, set, &plan.create[index]).await;
        if let (_, Some(error)) = batch::slow_start(plan.create.len(), one).await {
            return if error.is_namespace_terminating() { Ok(()) } else { Err(error) };
        }
        for (pod, ordinal) in &plan.relabel {
            let name = pod.metadata.name.as_deref().unwrap_or_default();
            let labels: HashMap<_, _> = pod::identity(name, *ordinal).into();
            let patch = Patch::Merge(json!({"metadata": {"uid": pod.metadata.uid, "labels": labels}}));
            let changed = self.api::<KnownPod>(key).patch(name, &PatchParams::default(), &patch).await;
            self.tell(set, "update", name, changed.as_ref().err().map(text).as_deref());
            self.written.changed(key, &changed?);
        }
        // Before their pods go: the claims may have to go with them.
        for claim in &plan.claims {
            let name = claim.metadata.name.as_deref().unwrap_or_default();
            let changed = self.api::<PersistentVolumeClaim>(key).replace(name, &PostParams::default(), claim).await?;
            self.written_claims.changed(key, &changed);
        }
        let one = async |index: usize| self.delete(key, set, &plan.delete[index]).await;
        let results = batch::all(plan.delete.len(), one).await;
        results.into_iter().collect()
    }

    async fn create(&self, key: &ObjectKey, set: &StatefulSet, new: &NewPod) -> Result<()> {
        let name = new.pod.metadata.name.as_deref().unwrap_or_default();
        let claims = new.claims.as_ref().map_err(|cause| {
            self.tell(set, "create", name, Some(cause));
            Error::Retry(cause.clone())
        })?;
        for claim in claims {
            if let Err(error) = self.create_claim(key, set, name, claim).await {
                let claim = claim.metadata.name.as_deref().unwrap_or_default();
                self.tell(set, "create", name, Some(&format!("failed to create PVC {claim}: {error}")));
                return Err(error);
            }
        }
        match self.api::<Pod>(key).create(&PostParams::default(), &new.pod).await {
            Ok(created) => {
                self.written.changed(key, &created);
                self.tell(set, "create", name, None);
                Ok(())
            }
            Err(error) => {
                let expected = matches!(&error, kube::Error::Api(status) if status.is_already_exists());
                if !expected && !is_namespace_terminating(&error) {
                    self.tell(set, "create", name, Some(&text(&error)));
                }
                Err(error.into())
            }
        }
    }

    async fn create_claim(&self, key: &ObjectKey, set: &StatefulSet, pod: &str, claim: &PersistentVolumeClaim) -> Result<()> {
        let regarding = client::object_ref(set);
        let (name, set_name) = (claim.metadata.name.as_deref().unwrap_or_default(), &key.name);
        match self.api::<PersistentVolumeClaim>(key).create(&PostParams::default(), claim).await {
            Ok(created) => {
                self.written_claims.changed(key, &created);
                let note = format!("create Claim {name} Pod {pod} in StatefulSet {set_name} success");
                self.recorder.event(&regarding, EventType::Normal, "SuccessfulCreate", "", note);
                Ok(())
            }
            Err(kube::Error::Api(status)) if status.is_already_exists() => Ok(()),
            Err(error) => {
                let note = format!("create Claim {name} for Pod {pod} in StatefulSet {set_name} failed error: {}", text(&error));
                self.recorder.event(&regarding, EventType::Warning, "FailedCreate", "", note);
                Err(error.into())
            }
        }
    }

    async fn delete(&self, key: &ObjectKey, set: &StatefulSet, pod: &KnownPod) -> Result<()> {
        let name = pod.metadata.name.as_deref().unwrap_or_default();
        let only_this = Preconditions { uid: pod.metadata.uid.clone(), resource_version: None };
        let mut params = DeleteParams::default().preconditions(only_this);
        if base::simulation::injected_bug("statefulset-force-deletes") {
            params = params.grace_period(0);
        }
        match self.api::<KnownPod>(key).delete(name, &params).await {
            Ok(_) => {
                self.written.deleted(key, pod);
                self.tell(set, "delete", name, None);
                Ok(())
            }
            Err(kube::Error::Api(status)) if status.is_not_found() || status.is_conflict() => Ok(()),
            Err(error) => {
                self.tell(set, "delete", name, Some(&text(&error)));
                Err(error.into())
            }
        }
    }

    async fn write_status(&self, key: &ObjectKey, set: &StatefulSet, status: StatefulSetStatus) -> Result<()> {
        if set.status.as_ref() == Some(&status) {
            return Ok(());
        }
        let new = StatefulSet { status: Some(status), ..set.clone() };
        status::replace(&self.api(key), &self.own, key, &new).await
    }

    async fn clean_up(&self, key: &ObjectKey, snapshot: &Snapshot, revisions: &[Arc<ControllerRevision>]) -> Result<()> {
        let used = history::of_pods(&snapshot.pods);
        let is_live = |revision: &ControllerRevision| {
            let name = history::name_of(revision);
            used.contains(name) || name == snapshot.current.name || name == snapshot.update.name
        };
        let limit = snapshot.set.spec.revision_history_limit;
        history::truncate(revisions, is_live, limit, &self.api(key), key, &self.written_revisions).await
    }

    fn is_up_to_date(&self, key: &ObjectKey) -> bool {
        self.written.seen(key, &self.pods)
            && self.written_revisions.seen(key, &self.revisions)
            && self.written_claims.seen(key, &self.claims)
            && self.own.seen(key, &self.sets)
    }
}

fn selector(set: &StatefulSet) -> Option<Selector> {
    Selector::from_label_selector(&set.spec.selector).ok()
}

impl Controller for StatefulSetController {
    type Key = ObjectKey;

    fn name(&self) -> &'static str {
        "statefulset-controller"
    }

    fn watch(&self, queue: &WorkQueue<ObjectKey>) {
        let sets = queue.clone();
        self.sets.on_change(move |delta| sets.add(client::key_of(&**delta.object())));
        children::wake(queue, &self.sets, &self.pods, selector);
    }

    async fn synced(&self) {
        self.sets.synced().await;
        self.revisions.synced().await;
        self.pods.synced().await;
        self.claims.synced().await;
    }

    async fn reconcile(&self, key: &ObjectKey) -> Result<Next> {
        let Some(set) = self.sets.get_key(key) else {
            for written in [&self.written, &self.written_revisions, &self.written_claims, &self.own] {
                written.forget(key);
            }
            return Ok(Next::Done);
        };
        if !self.is_up_to_date(key) {
            return Ok(Next::After(LOOK_AGAIN));
        }
        let Some(selector) = selector(&set) else {
            tracing::error!(%key, "the selector of the stateful set is not valid");
            return Ok(Next::Done);
        };
        let (revisions, update) = self.revisions(key, &set, &selector).await?;
        let Some(update) = update else { return Ok(Next::After(LOOK_AGAIN)) };
        let snapshot = self.snapshot(key, &set, &selector, &revisions, &update).await?;
        let now = base::clock::now();
        let plan = plan::plan(&snapshot, now);
        let applied = self.apply(key, &set, &plan).await;
        self.write_status(key, &set, plan::status(&snapshot, &plan, now)).await?;
        applied?;
        self.clean_up(key, &snapshot, &revisions).await?;
        let min_ready = set.spec.min_ready_seconds.unwrap_or(0);
        let maturing = pods::next_available(&snapshot.pods, min_ready, now);
        Ok(maturing.or(plan.look_again.then_some(LOOK_AGAIN)).map_or(Next::by_size(snapshot.pods.len()), Next::After))
    }
}

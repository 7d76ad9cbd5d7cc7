//! Runs the pods of Jobs until enough of them succeeded or too many failed. Jobs with a `managedBy` of another controller are left alone.

mod failures;
mod group;
mod indexes;
mod metrics;
mod plan;
mod pod;
#[cfg(test)]
mod tests;
mod tracking;
mod view;

use api::core::v1::Pod;
use api::features::{Features, Gate};
use client::known::KnownPod;
use std::collections::{HashMap, HashSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use api::batch::v1::{Job, JobSpec, JobStatus};
use api::meta::v1::OwnerReference;
use api::selector::Selector;
use client::{Api, Client, Delta, EventType, Informer, ObjectKey, Recorder, WorkQueue};
use jiff::Timestamp;
use kube::api::{DeleteParams, Patch, PatchParams, PostParams, Preconditions};
use parking_lot::Mutex;
use serde_json::{Value, json};

use self::failures::Backoff;
use self::group::Groups;
use self::plan::Plan;
use self::tracking::{Event, Managed};
use self::view::{TRACKING, View};
use crate::common::batch;
use crate::common::children::{self, BY_CONTROLLER, by_controller};
use crate::common::owners::{self, Claim};
use crate::context::Context;
use crate::expectations::{Expectations, LOOK_AGAIN};
use crate::frame::{Controller, Error, Next, Result, is_namespace_terminating, text};
use crate::metrics::Metrics;

pub use self::view::{finished, is_finished};

const SERVICE_ACCOUNT: &str = "job-controller";
const MANAGER: &str = "kubernetes.io/job-controller";

/// A job, or a pod that may have lost its job and must not keep the job's finalizer.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Key {
    Job(ObjectKey),
    Orphan(ObjectKey),
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Job(key) => key.fmt(f),
            Self::Orphan(key) => write!(f, "pod {key}"),
        }
    }
}

pub struct JobController {
    jobs: Informer<Job>,
    pods: Informer<KnownPod>,
    client: Client,
    recorder: Recorder,
    metrics: Metrics,
    features: Features,
    /// Writes to pods, and to the job's own status.
    written: Expectations,
    own: Expectations,
    backoffs: Mutex<HashMap<ObjectKey, Backoff>>,
    /// With the feature gate WorkloadWithJob.
    groups: Option<Groups>,
}

impl JobController {
    /// `with_groups`: pods that are of no use without each other start together.
    pub fn new(context: &Context, with_groups: bool) -> Self {
        let pods = context.informer::<KnownPod>();
        pods.index(BY_CONTROLLER, by_controller);
        Self {
            groups: with_groups.then(|| Groups::new(context, SERVICE_ACCOUNT)),
            jobs: context.informer::<Job>().index_selectors(selector).clone(),
            pods,
            client: context.client(SERVICE_ACCOUNT),
            recorder: context.recorder(SERVICE_ACCOUNT),
            metrics: context.metrics.clone(),
            features: context.features.clone(),
            written: Expectations::default(),
            own: Expectations::default(),
            backoffs: Mutex::default(),
        }
    }

    fn forget(&self, key: &ObjectKey) {
        self.written.forget(key);
        self.own.forget(key);
        self.backoffs.lock().remove(key);
    }

    async fn reconcile_job(&self, key: &ObjectKey) -> Result<Next> {
        let Some(job) = self.jobs.get_key(key).filter(|job| is_ours(job) && !is_finished(job)) else {
            self.forget(key);
            return Ok(Next::Done);
        };
        let has_seen_pods = self.written.seen(key, &self.pods) || base::simulation::injected_bug("job-trusts-stale-cache");
        if !has_seen_pods || !self.own.seen(key, &self.jobs) {
            return Ok(Next::After(LOOK_AGAIN));
        }
        let (started, mut action) = (base::clock::monotonic(), "reconciling");
        let result = self.sync(key, job.clone(), &mut action).await;
        metrics::synced(&self.metrics, &job, action, result.is_ok(), started.elapsed());
        result
    }

    /// Sets `action`, a metric label, once it is known.
    async fn sync(&self, key: &ObjectKey, job: Arc<Job>, action: &mut &'static str) -> Result<Next> {
        let (Some(spec), Some(selector)) = (&job.spec, selector(&job)) else {
            tracing::error!(%key, "the selector of the job is not valid");
            return Ok(Next::Done);
        };
        let now = base::clock::now();
        // The API keeps whole seconds; with fractions every new status would look changed when it comes back.
        let now = Timestamp::from_second(now.as_second()).unwrap_or(now);
        let pods = self.claim(key, &job, &selector).await?;
        let before = self.backoffs.lock().get(key).copied().unwrap_or_default();
        let view = View::new(&job, spec, &pods, before);
        let plan = plan::plan(&view, now);
        *action = metrics::action(&plan);
        let group = match &self.groups {
            Some(groups) if !plan.create.is_empty() || spec.scheduling.is_some() && !pods.is_empty() => {
                groups.of(key, &job, spec, !pods.is_empty()).await?
            }
            _ => None,
        };
        let (managed, failure) = self.manage(key, &job, spec, &plan, group.as_deref()).await;

        let mut tracking = tracking::track(&view, &plan, &managed, now);
        if view.is_suspended() && !self.features.has(Gate::MutableSchedulingDirectivesForSuspendedJobs) {
            tracking.status.start_time = job.status.as_ref().and_then(|status| status.start_time.clone());
        }
        let job = self.write_status(key, &job, &tracking.status).await?;
        self.backoffs.lock().insert(key.clone(), view.backoff);
        self.tell(&job, &tracking.events);
        let (tracked, stuck) = self.release(key, &pods, &tracking.release).await;
        let (status, events) = tracking.settle(&view, &tracked);
        let job = self.write_status(key, &job, &status).await?;
        self.tell(&job, &events);
        match failure.or(stuck) {
            Some(error) => Err(error.into()),
            None => Ok(plan.wait.map_or(Next::by_size(pods.len()), Next::After)),
        }
    }

    /// The pods that the job owns, after adopting and releasing. Adopted ones get the finalizer, released ones lose it.
    async fn claim(&self, key: &ObjectKey, job: &Job, selector: &Selector) -> Result<Vec<Arc<KnownPod>>> {
        let owner = client::owner_reference(job);
        let mut claimed = Vec::new();
        for pod in children::candidates(&self.pods, &owner.uid, &key.namespace, selector) {
            let uid = pod.metadata.uid.as_deref().unwrap_or_default();
            match owners::claim(&job.metadata, selector, &pod.metadata) {
                Claim::Ignore => {}
                Claim::Keep => claimed.push(pod),
                Claim::Adopt => {
                    let jobs = Api::<Job>::namespaced(self.client.clone(), &key.namespace);
                    if !owners::may_adopt(&jobs, job).await? {
                        return Err(Error::Retry("the Job is being deleted and adopts nothing".into()));
                    }
                    let mut patch = owners::adoption_patch(&owner, uid);
                    patch["metadata"]["finalizers"] = json!([TRACKING]);
                    let adopted = self.patch(&pod, patch).await?;
                    adopted.iter().for_each(|pod| self.written.changed(key, pod));
                    claimed.extend(adopted.map(Arc::new));
                }
                Claim::Release => {
                    let mut patch = owners::release_patch(&owner.uid, uid);
                    patch["metadata"]["$deleteFromPrimitiveList/finalizers"] = json!([TRACKING]);
                    self.patch(&pod, patch).await?;
                }
            }
        }
        Ok(claimed)
    }

    /// `None` where the pod is gone.
    async fn patch(&self, pod: &KnownPod, patch: Value) -> Result<Option<KnownPod>, kube::Error> {
        let pods = Api::<KnownPod>::namespaced(self.client.clone(), pod.metadata.namespace.as_deref().unwrap_or_default());
        match pods.patch(pod.metadata.name.as_deref().unwrap_or_default(), &PatchParams::default(), &Patch::Strategic(patch)).await {
            Ok(changed) => Ok(Some(changed)),
            Err(kube::Error::Api(status)) if status.is_not_found() => Ok(None),
            Err(error) => Err(error),
        }
    }

    async fn drop_finalizer(&self, pod: &KnownPod) -> Result<Option<KnownPod>, kube::Error> {
        let patch = json!({"metadata": {"uid": pod.metadata.uid, "$deleteFromPrimitiveList/finalizers": [TRACKING]}});
        self.patch(pod, patch).await
    }

    /// Deletes and creates. What was done counts even if something failed.
    async fn manage(&self, key: &ObjectKey, job: &Job, spec: &JobSpec, plan: &Plan, group: Option<&str>) -> (Managed, Option<kube::Error>) {
        let results = batch::all(plan.delete.len(), |at| self.delete(key, job, &plan.delete[at], plan.count_deleted)).await;
        let mut managed = Managed::default();
        let mut failure = None;
        for (pod, result) in plan.delete.iter().zip(results) {
            match result {
                Ok(()) => managed.deleted.push(pod.clone()),
                Err(error) => failure = Some(error),
            }
        }
        let create = async |index: usize| self.create(key, job, &pod::pod(job, spec, &plan.create[index], group)).await;
        let (created, refused) = batch::slow_start(plan.create.len(), create).await;
        managed.created = created;
        // The namespace is going away: nothing can be created, and nothing needs to be.
        (managed, failure.or(refused.filter(|error| !is_namespace_terminating(error))))
    }

    async fn create(&self, key: &ObjectKey, job: &Job, pod: &Pod) -> Result<(), kube::Error> {
        let pods = Api::<Pod>::namespaced(self.client.clone(), &key.namespace);
        let regarding = client::object_ref(job);
        let created = pods.create(&PostParams::default(), pod).await.inspect_err(|error| {
            if !is_namespace_terminating(error) {
                self.recorder.event(&regarding, EventType::Warning, "FailedCreate", "", format!("Error creating: {}", text(error)));
            }
        })?;
        self.written.changed(key, &created);
        let note = format!("Created pod: {}", created.metadata.name.as_deref().unwrap_or_default());
        self.recorder.event(&regarding, EventType::Normal, "SuccessfulCreate", "", note);
        Ok(())
    }

    async fn delete(&self, key: &ObjectKey, job: &Job, pod: &KnownPod, is_counted: bool) -> Result<(), kube::Error> {
        if !is_counted {
            self.drop_finalizer(pod).await?;
        }
        let pods = Api::<KnownPod>::namespaced(self.client.clone(), &key.namespace);
        let (regarding, name) = (client::object_ref(job), pod.metadata.name.as_deref().unwrap_or_default());
        let only_this = Preconditions { uid: pod.metadata.uid.clone(), resource_version: None };
        match pods.delete(name, &DeleteParams::default().preconditions(only_this)).await {
            Ok(_) => {
                self.written.deleted(key, pod);
                self.recorder.event(&regarding, EventType::Normal, "SuccessfulDelete", "", format!("Deleted pod: {name}"));
                Ok(())
            }
            Err(kube::Error::Api(status)) if status.is_not_found() => Ok(()),
            Err(error) => {
                self.recorder.event(&regarding, EventType::Warning, "FailedDelete", "", format!("Error deleting: {}", text(&error)));
                Err(error)
            }
        }
    }

    /// Takes the finalizer from pods whose end the status knows. Returns the uids of those that still have it.
    async fn release(&self, key: &ObjectKey, all: &[Arc<KnownPod>], release: &[Arc<KnownPod>]) -> (HashSet<String>, Option<kube::Error>) {
        let mut tracked: HashSet<String> =
            all.iter().filter(|pod| view::has_finalizer(pod)).filter_map(|pod| pod.metadata.uid.clone()).collect();
        let results = batch::all(release.len(), |at| self.drop_finalizer(&release[at])).await;
        let mut failure = None;
        for (pod, result) in release.iter().zip(results) {
            match result {
                // The cache still shows it with its finalizer. It stays uncounted until its deletion is seen, or it would be counted again.
                Ok(None) => {}
                Ok(Some(changed)) => {
                    // Until the cache has seen it, the pod would be counted again.
                    self.written.changed(key, &changed);
                    tracked.remove(pod.metadata.uid.as_deref().unwrap_or_default());
                }
                Err(error) => failure = Some(error),
            }
        }
        (tracked, failure)
    }

    /// The job as it is after the write.
    async fn write_status(&self, key: &ObjectKey, job: &Job, status: &JobStatus) -> Result<Job> {
        if job.status.as_ref() == Some(status) {
            return Ok(job.clone());
        }
        let jobs = Api::<Job>::namespaced(self.client.clone(), &key.namespace);
        let new = Job { status: Some(status.clone()), ..job.clone() };
        let written = jobs.replace_status(&key.name, &PostParams::default(), &new).await?;
        self.own.changed(key, &written);
        metrics::status_written(&self.metrics, job, &written);
        Ok(written)
    }

    fn tell(&self, job: &Job, events: &[Event]) {
        for (kind, reason, message) in events {
            self.recorder.event(&client::object_ref(job), *kind, reason, "", message.as_str());
        }
    }

    /// Frees a pod without a job that will count it (`syncOrphanPod`).
    async fn reconcile_orphan(&self, key: &ObjectKey) -> Result<Next> {
        let Some(pod) = self.pods.get_key(key).filter(|pod| view::has_finalizer(pod)) else { return Ok(Next::Done) };
        if let Some(owner) = client::controller_of(&pod.metadata) {
            if !is_job(owner) {
                return Ok(Next::Done);
            }
            // The cache may not know a new job yet.
            let job = Api::<Job>::namespaced(self.client.clone(), &key.namespace).get_opt(&owner.name).await?;
            if job.is_some_and(|job| job.metadata.uid.as_ref() == Some(&owner.uid) && !(is_ours(&job) && is_finished(&job))) {
                return Ok(Next::Done);
            }
        }
        self.drop_finalizer(&pod).await?;
        Ok(Next::Done)
    }
}

impl Controller for JobController {
    type Key = Key;

    fn name(&self) -> &'static str {
        "job-controller"
    }

    fn watch(&self, queue: &WorkQueue<Key>) {
        let (jobs, pods) = (queue.clone(), self.pods.clone());
        self.jobs.on_change(move |delta| {
            let job = delta.object();
            jobs.add(Key::Job(client::key_of(&**job)));
            if matches!(delta, Delta::Deleted(_)) || is_finished(job) {
                let left = pods.by_index(BY_CONTROLLER, job.metadata.uid.as_deref().unwrap_or_default());
                left.iter().filter(|pod| view::has_finalizer(pod)).for_each(|pod| jobs.add(Key::Orphan(client::key_of(&**pod))));
            }
        });
        let (queue, jobs) = (queue.clone(), self.jobs.clone());
        self.pods.on_change(move |delta| {
            for pod in [delta.old(), delta.current()].into_iter().flatten() {
                wake(&queue, &jobs, pod);
            }
        });
    }

    async fn synced(&self) {
        self.jobs.synced().await;
        self.pods.synced().await;
        if let Some(groups) = &self.groups {
            groups.synced().await;
        }
    }

    async fn reconcile(&self, key: &Key) -> Result<Next> {
        match key {
            Key::Job(key) => match self.reconcile_job(key).await {
                // Deleted meanwhile, and its deletion wakes the key again.
                Err(error) if error.is_not_found() => Ok(Next::Done),
                result => result,
            },
            Key::Orphan(key) => self.reconcile_orphan(key).await,
        }
    }

    fn retry_within(&self, key: &Key) -> Option<Duration> {
        let job = match key {
            Key::Job(key) => self.jobs.get_key(key),
            Key::Orphan(_) => None,
        };
        Some(plan::retry_within(job.as_deref(), base::clock::now()))
    }
}

/// Wakes the pod's job, or those that may adopt it; or the pod itself if there is none.
fn wake(queue: &WorkQueue<Key>, jobs: &Informer<Job>, pod: &KnownPod) {
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    let has_job = match client::controller_of(&pod.metadata) {
        Some(owner) if !is_job(owner) => return,
        Some(owner) => {
            let key = ObjectKey::new(namespace, owner.name.as_str());
            let job = jobs.get_key(&key).filter(|job| job.metadata.uid.as_ref() == Some(&owner.uid));
            queue.add(Key::Job(key));
            job.is_some_and(|job| !is_finished(&job))
        }
        None => {
            let adopting = jobs.selecting(&pod.metadata).into_iter().filter(|job| !is_finished(job));
            adopting.for_each(|job| queue.add(Key::Job(client::key_of(&*job))));
            false
        }
    };
    if !has_job && view::has_finalizer(pod) {
        queue.add(Key::Orphan(client::key_of(pod)));
    }
}

fn selector(job: &Job) -> Option<Selector> {
    Selector::from_label_selector(job.spec.as_ref()?.selector.as_ref()?).ok()
}

/// Other groups have Jobs too.
fn is_job(owner: &OwnerReference) -> bool {
    owner.kind == "Job" && owner.api_version == "batch/v1"
}

fn is_ours(job: &Job) -> bool {
    job.spec.as_ref().and_then(|spec| spec.managed_by.as_deref()).is_none_or(|manager| manager == MANAGER)
}

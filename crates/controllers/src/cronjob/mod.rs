//! Creates the Jobs of CronJobs when their time comes, and deletes old ones.

mod plan;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use api::batch::v1::{CronJob, CronJobStatus, Job};
use client::{Api, Client, EventType, Informer, ObjectKey, Recorder, WorkQueue};
use jiff::Timestamp;
use jiff::tz::TimeZone;
use kube::api::{DeleteParams, PostParams, Preconditions};

use self::plan::Snapshot;
use crate::common::children::{BY_CONTROLLER, by_controller};
use crate::common::status;
use crate::context::Context;
use crate::expectations::{Expectations, LOOK_AGAIN};
use crate::frame::{Controller, Next, Result, is_namespace_terminating, text};
use crate::metrics::Metrics;

const SERVICE_ACCOUNT: &str = "cronjob-controller";

pub struct CronJobController {
    crons: Informer<CronJob>,
    jobs: Informer<Job>,
    client: Client,
    recorder: Recorder,
    metrics: Metrics,
    /// Writes to Jobs, and to the CronJob's own status.
    written: Expectations,
    own: Expectations,
}

impl CronJobController {
    pub fn new(context: &Context) -> Self {
        let jobs = context.informer::<Job>();
        jobs.index(BY_CONTROLLER, by_controller);
        Self {
            crons: context.informer::<CronJob>(),
            jobs,
            client: context.client(SERVICE_ACCOUNT),
            recorder: context.recorder(SERVICE_ACCOUNT),
            metrics: context.metrics.clone(),
            written: Expectations::default(),
            own: Expectations::default(),
        }
    }

    async fn snapshot(&self, cron: Arc<CronJob>, key: &ObjectKey) -> Result<Snapshot> {
        let jobs = self.jobs.by_index(BY_CONTROLLER, cron.metadata.uid.as_deref().unwrap_or_default());
        let mut missing = Vec::new();
        for active in cron.status.iter().flat_map(|status| status.active.iter().flatten()) {
            let Some(uid) = active.uid.as_ref().filter(|uid| jobs.iter().all(|job| job.metadata.uid.as_ref() != Some(*uid))) else {
                continue;
            };
            // The cache of Jobs may be late.
            let job = self.api(key).get_opt(active.name.as_deref().unwrap_or_default()).await?;
            if job.is_none_or(|job| job.metadata.uid.as_ref() != Some(uid)) {
                missing.push(uid.clone());
            }
        }
        Ok(Snapshot { cron, jobs, missing, local: TimeZone::system() })
    }

    fn api(&self, key: &ObjectKey) -> Api<Job> {
        Api::namespaced(self.client.clone(), &key.namespace)
    }

    fn tell(&self, cron: &CronJob, kind: EventType, reason: &str, note: String) {
        self.recorder.event(&client::object_ref(cron), kind, reason, "", note);
    }

    async fn start(&self, key: &ObjectKey, cron: &CronJob, at: Timestamp, status: &mut CronJobStatus) -> Result<()> {
        let wanted = plan::job(cron, at);
        let job = match self.api(key).create(&PostParams::default(), &wanted).await {
            Ok(job) => {
                self.written.changed(key, &job);
                self.metrics.cron_skew_seconds.observe(base::clock::now().duration_since(at).as_secs_f64());
                let note = format!("Created job {}", job.metadata.name.as_deref().unwrap_or_default());
                self.tell(cron, EventType::Normal, "SuccessfulCreate", note);
                job
            }
            // Created before, but the status does not know: it may be ours.
            Err(kube::Error::Api(answer)) if answer.is_already_exists() => {
                let job = self.api(key).get(wanted.metadata.name.as_deref().unwrap_or_default()).await?;
                if !client::is_controlled_by(&job.metadata, cron.metadata.uid.as_deref().unwrap_or_default()) {
                    return Ok(());
                }
                job
            }
            Err(error) if is_namespace_terminating(&error) => return Ok(()),
            Err(error) => {
                self.tell(cron, EventType::Warning, "FailedCreate", format!("Error creating job: {}", text(&error)));
                return Err(error.into());
            }
        };
        plan::started(status, &job, at);
        Ok(())
    }

    async fn delete(&self, key: &ObjectKey, cron: &CronJob, job: &Job) -> Result<()> {
        let name = job.metadata.name.as_deref().unwrap_or_default();
        let only_this = Preconditions { uid: job.metadata.uid.clone(), resource_version: None };
        match self.api(key).delete(name, &DeleteParams::background().preconditions(only_this)).await {
            Ok(_) => {
                self.written.deleted(key, job);
                self.tell(cron, EventType::Normal, "SuccessfulDelete", format!("Deleted job {name}"));
                Ok(())
            }
            Err(kube::Error::Api(status)) if status.is_not_found() => Ok(()),
            Err(error) => {
                self.tell(cron, EventType::Warning, "FailedDelete", format!("Deleted job: {}", text(&error)));
                Err(error.into())
            }
        }
    }

    /// What was done is in the status even if something failed.
    async fn apply(&self, key: &ObjectKey, cron: &CronJob, plan: &plan::Plan, status: &mut CronJobStatus) -> Result<()> {
        for job in &plan.replace {
            self.delete(key, cron, job).await?;
            plan::forget(status, job.metadata.uid.as_ref());
        }
        if let Some(at) = plan.start {
            self.start(key, cron, at, status).await?;
        }
        for job in &plan.surplus {
            self.delete(key, cron, job).await?;
        }
        Ok(())
    }
}

impl Controller for CronJobController {
    type Key = ObjectKey;

    fn name(&self) -> &'static str {
        "cronjob-controller"
    }

    fn watch(&self, queue: &WorkQueue<ObjectKey>) {
        let crons = queue.clone();
        self.crons.on_change(move |delta| crons.add(client::key_of(&**delta.object())));
        let queue = queue.clone();
        self.jobs.on_change(move |delta| {
            let job = delta.object();
            if let Some(owner) = client::controller_of(&job.metadata).filter(|owner| owner.kind == "CronJob") {
                queue.add(ObjectKey::new(job.metadata.namespace.as_deref().unwrap_or_default(), owner.name.as_str()));
            }
        });
    }

    async fn synced(&self) {
        self.crons.synced().await;
        self.jobs.synced().await;
    }

    async fn reconcile(&self, key: &ObjectKey) -> Result<Next> {
        let Some(cron) = self.crons.get_key(key) else {
            self.written.forget(key);
            self.own.forget(key);
            return Ok(Next::Done);
        };
        if !self.written.seen(key, &self.jobs) || !self.own.seen(key, &self.crons) {
            return Ok(Next::After(LOOK_AGAIN));
        }
        let snapshot = self.snapshot(cron.clone(), key).await?;
        let mut plan = plan::plan(&snapshot, base::clock::now());
        for (kind, reason, note) in std::mem::take(&mut plan.events) {
            self.tell(&cron, kind, reason, note);
        }
        let mut status = plan.status.clone();
        let applied = self.apply(key, &cron, &plan, &mut status).await;
        if cron.status.as_ref() != Some(&status) {
            let crons = Api::<CronJob>::namespaced(self.client.clone(), &key.namespace);
            let new = CronJob { status: Some(status), ..(*cron).clone() };
            status::replace(&crons, &self.own, key, &new).await?;
        }
        applied?;
        Ok(plan.wait.into())
    }
}

//! What a CronJob needs: whether a time has come, which Jobs ended and which are too many (`syncCronJob` in
//! pkg/controller/cronjob/cronjob_controllerv2.go). Pure.

use std::sync::Arc;
use std::time::Duration;

use api::batch::v1::{CronJob, CronJobStatus, Job};
use api::core::v1::ObjectReference;
use api::meta::v1::{ObjectMeta, Time};
use client::EventType;
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};
use kinds::rows::batch::schedule::Schedule;

use crate::job::{finished, is_finished};

const SCHEDULED_AT: &str = "batch.kubernetes.io/cronjob-scheduled-timestamp";
/// Woken a little late rather than a little early (`nextScheduleDelta`).
const MARGIN: Duration = Duration::from_millis(100);
/// So many missed times are worth a warning.
const MANY: i64 = 100;

pub struct Snapshot {
    pub cron: Arc<CronJob>,
    /// The Jobs that it owns.
    pub jobs: Vec<Arc<Job>>,
    /// Uids in the status of Jobs that are gone.
    pub missing: Vec<String>,
    /// For schedules without a time zone.
    pub local: TimeZone,
}

/// Type, reason and message.
pub type Event = (EventType, &'static str, String);

#[derive(Debug, Default)]
pub struct Plan {
    pub status: CronJobStatus,
    pub events: Vec<Event>,
    /// The time whose Job is to be created.
    pub start: Option<Timestamp>,
    /// Running Jobs that make room for it.
    pub replace: Vec<Arc<Job>>,
    /// Old finished Jobs.
    pub surplus: Vec<Arc<Job>>,
    pub wait: Option<Duration>,
}

impl Plan {
    fn tell(&mut self, kind: EventType, reason: &'static str, message: impl Into<String>) {
        self.events.push((kind, reason, message.into()));
    }

    fn active(&self) -> &[ObjectReference] {
        self.status.active.as_deref().unwrap_or_default()
    }

    fn forget(&mut self, uid: Option<&String>) {
        forget(&mut self.status, uid);
    }
}

/// Takes a Job from the running ones.
pub fn forget(status: &mut CronJobStatus, uid: Option<&String>) {
    status.active.iter_mut().for_each(|active| active.retain(|job| job.uid.as_ref() != uid));
    status.active.take_if(|active| active.is_empty());
}

pub fn plan(snapshot: &Snapshot, now: Timestamp) -> Plan {
    let cron = &snapshot.cron;
    let mut plan = Plan { status: cron.status.clone().unwrap_or_default(), surplus: surplus(snapshot), ..Plan::default() };
    for job in &snapshot.jobs {
        see(&mut plan, job);
    }
    for uid in &snapshot.missing {
        let name = plan.active().iter().find(|job| job.uid.as_ref() == Some(uid)).and_then(|job| job.name.clone()).unwrap_or_default();
        plan.tell(EventType::Normal, "MissingJob", format!("Active job went missing: {name}"));
        plan.forget(Some(uid));
    }
    if cron.metadata.deletion_timestamp.is_none() {
        schedule(&mut plan, snapshot, now);
    }
    plan
}

/// Brings the status up to date with one Job.
fn see(plan: &mut Plan, job: &Job) {
    let (name, uid) = (job.metadata.name.as_deref().unwrap_or_default(), job.metadata.uid.as_ref());
    let is_known = plan.active().iter().any(|active| active.uid.as_ref() == uid);
    let Some(end) = finished(job) else {
        if !is_known {
            plan.tell(EventType::Warning, "UnexpectedJob", format!("Saw a job that the controller did not create or forgot: {name}"));
        }
        return;
    };
    if is_known {
        plan.forget(uid);
        plan.tell(EventType::Normal, "SawCompletedJob", format!("Saw completed job: {name}, condition: {}", end.type_));
    }
    let completed = job.status.as_ref().and_then(|status| status.completion_time.clone()).filter(|_| end.type_ == "Complete");
    if completed.as_ref().map(|time| time.0) > plan.status.last_successful_time.as_ref().map(|time| time.0) {
        plan.status.last_successful_time = completed;
    }
}

fn schedule(plan: &mut Plan, snapshot: &Snapshot, now: Timestamp) {
    let (cron, spec) = (&snapshot.cron, &snapshot.cron.spec);
    let zone = match spec.time_zone.as_deref().map(|name| (name, TimeZone::get(name))) {
        None => snapshot.local.clone(),
        Some((_, Ok(zone))) => zone,
        Some((name, Err(problem))) => {
            return plan.tell(EventType::Warning, "UnknownTimeZone", format!("invalid timeZone: {name:?}: {problem}"));
        }
    };
    if spec.suspend == Some(true) {
        return;
    }
    let schedule = match Schedule::parse(&spec.schedule) {
        Ok(schedule) => schedule,
        Err(problem) => {
            let message = format!("unparseable schedule: {:?} : {problem}", spec.schedule);
            return plan.tell(EventType::Warning, "UnparseableSchedule", message);
        }
    };
    let before = plan.status.last_schedule_time.as_ref().or(cron.metadata.creation_timestamp.as_ref()).map_or(now, |time| time.0);
    let last = schedule.last(before, now, &zone);
    let next = schedule.next(last.unwrap_or(before), &zone);
    plan.wait = next.map(|next| Duration::try_from(next.duration_since(now)).unwrap_or_default() + MARGIN);

    let too_old = spec.starting_deadline_seconds.and_then(|seconds| now.checked_sub(SignedDuration::from_secs(seconds)).ok());
    let since = too_old.map_or(before, |too_old| too_old.max(before));
    let Some(due) = last.filter(|last| *last > since) else { return };
    if missed(&schedule, since, now, &zone) > MANY {
        let message = "too many missed start times. Set or decrease .spec.startingDeadlineSeconds or check clock skew";
        plan.tell(EventType::Warning, "TooManyMissedTimes", message);
    }
    let name = job_name(cron, due);
    if plan.active().iter().any(|job| job.name.as_ref() == Some(&name)) {
        return;
    }
    match spec.concurrency_policy.as_deref() {
        Some("Forbid") if !plan.active().is_empty() => {
            let message = "Not starting job because prior execution is running and concurrency policy is Forbid";
            return plan.tell(EventType::Normal, "JobAlreadyActive", message);
        }
        Some("Replace") => {
            let is_active = |job: &&Arc<Job>| plan.active().iter().any(|active| active.uid == job.metadata.uid);
            plan.replace = snapshot.jobs.iter().filter(is_active).cloned().collect();
        }
        _ => {}
    }
    plan.start = Some(due);
}

/// About how many times passed, by the distance of the first two.
fn missed(schedule: &Schedule, since: Timestamp, now: Timestamp, zone: &TimeZone) -> i64 {
    let first = schedule.next(since, zone);
    let second = first.and_then(|first| schedule.next(first, zone));
    first.zip(second).map_or(0, |(first, second)| now.duration_since(first).as_secs() / second.duration_since(first).as_secs().max(1) + 1)
}

/// The same time gives the same name, so that no time can have two Jobs.
fn job_name(cron: &CronJob, at: Timestamp) -> String {
    format!("{}-{}", cron.metadata.name.as_deref().unwrap_or_default(), at.as_second() / 60)
}

/// The Job of a scheduled time.
pub fn job(cron: &CronJob, at: Timestamp) -> Job {
    let template = &cron.spec.job_template;
    let meta = template.metadata.clone().unwrap_or_default();
    let zone = cron.spec.time_zone.as_deref().and_then(|name| TimeZone::get(name).ok());
    let stamp = zone.map_or_else(|| at.to_string(), |zone| at.to_zoned(zone).strftime("%Y-%m-%dT%H:%M:%S%:z").to_string());
    let mut annotations = meta.annotations.unwrap_or_default();
    annotations.insert(SCHEDULED_AT.into(), stamp);
    Job {
        metadata: ObjectMeta {
            name: Some(job_name(cron, at)),
            namespace: cron.metadata.namespace.clone(),
            labels: meta.labels,
            annotations: Some(annotations),
            owner_references: Some(vec![client::owner_reference(cron)]),
            ..ObjectMeta::default()
        },
        spec: template.spec.clone(),
        status: None,
    }
}

/// Notes a Job that was created.
pub fn started(status: &mut CronJobStatus, job: &Job, at: Timestamp) {
    status.active.get_or_insert_default().push(client::object_ref(job));
    status.last_schedule_time = Some(Time(at));
}

/// Finished Jobs beyond the limits of the history, the oldest first.
fn surplus(snapshot: &Snapshot) -> Vec<Arc<Job>> {
    let spec = &snapshot.cron.spec;
    let mut surplus = Vec::new();
    for (kind, limit) in [("Complete", spec.successful_jobs_history_limit), ("Failed", spec.failed_jobs_history_limit)] {
        let Some(limit) = limit.and_then(|limit| usize::try_from(limit).ok()) else { continue };
        let is_kind = |job: &&Arc<Job>| finished(job).is_some_and(|end| end.type_ == kind);
        let mut jobs: Vec<Arc<Job>> = snapshot.jobs.iter().filter(|job| is_finished(job)).filter(is_kind).cloned().collect();
        let started = |job: &Job| job.status.as_ref().and_then(|status| status.start_time.as_ref()).map_or(Timestamp::MAX, |time| time.0);
        jobs.sort_by_key(|job| (started(job), job.metadata.name.clone()));
        jobs.truncate(jobs.len().saturating_sub(limit));
        surplus.extend(jobs);
    }
    surplus.retain(|job| job.metadata.deletion_timestamp.is_none());
    surplus
}

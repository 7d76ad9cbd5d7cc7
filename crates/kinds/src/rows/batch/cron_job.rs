//! CronJob.

use api::batch::v1::CronJob;
use api::features::Features;
use api::{FieldErrors, Path};
use serde_json::{Value, json};

use super::{job, schedule};
use crate::defaults::{set, set_text};
use crate::kind::{Column, Kind, KindInfo, Subresource};
use crate::printing::{AGE, NAME, NONE, UNSET, age, bool_or, column, containers, name, selector, since, wide};
use crate::rows::hooks::spec_and_status;
use crate::validation::{not_negative_opt, one_of};

impl Kind for CronJob {
    const INFO: KindInfo = KindInfo {
        singular: "cronjob",
        short_names: &["cj"],
        categories: &["all"],
        subresources: &[Subresource::STATUS],
        schema: "io.k8s.api.batch.v1.CronJob",
        has_generation: true,
        ..KindInfo::of::<Self>()
    };

    fn default_fields(&mut self, _: &Features) {
        let spec = &mut self.spec;
        set_text(&mut spec.concurrency_policy, "Allow");
        set(&mut spec.suspend, false);
        set(&mut spec.successful_jobs_history_limit, 3);
        set(&mut spec.failed_jobs_history_limit, 1);
        spec.job_template.metadata.get_or_insert_default();
        job::default_parts(spec.job_template.spec.get_or_insert_default());
        self.status.get_or_insert_default();
    }

    spec_and_status!();

    fn validate(&self, errors: &mut FieldErrors, features: &Features) {
        let (path, spec) = (Path::new("spec"), &self.spec);
        if spec.schedule.is_empty() {
            errors.required(&path.child("schedule"), "");
        } else {
            schedule::validate(errors, &path.child("schedule"), &spec.schedule);
        }
        schedule::validate_time_zone(errors, &path.child("timeZone"), spec.time_zone.as_deref());
        not_negative_opt(errors, &path.child("startingDeadlineSeconds"), spec.starting_deadline_seconds);
        one_of(errors, &path.child("concurrencyPolicy"), spec.concurrency_policy.as_deref(), &["Allow", "Forbid", "Replace"]);
        not_negative_opt(errors, &path.child("successfulJobsHistoryLimit"), spec.successful_jobs_history_limit);
        not_negative_opt(errors, &path.child("failedJobsHistoryLimit"), spec.failed_jobs_history_limit);
        let template_path = path.child("jobTemplate");
        if let Some(job) = &spec.job_template.spec {
            job::validate::spec(errors, &template_path.child("spec"), job, features);
            job::validate::no_selector(errors, &template_path.child("spec"), job);
        }
    }

    /// Jobs get an 11-character suffix and must fit into a label.
    fn validate_create(&self, errors: &mut FieldErrors, _: &Features) {
        let name = self.metadata.name.as_deref().unwrap_or_default();
        if name.len() > 52 {
            errors.invalid(&Path::new("metadata").child("name"), name, "must be no more than 52 characters");
        }
    }

    fn warnings(&self, _old: Option<&Self>, _: &Features) -> Vec<String> {
        let mut found = Vec::new();
        if self.spec.schedule.contains("TZ") {
            // Upstream names the field so.
            let detail = "see https://kubernetes.io/docs/concepts/workloads/controllers/cron-jobs/ for more details";
            found.push(format!("cannot use TZ or CRON_TZ in spec.spec.schedule, use timeZone instead, {detail}"));
        }
        let job = self.spec.job_template.spec.as_ref();
        found.extend(job.and_then(|job| job::too_many_indexes("spec.jobTemplate.spec", job)));
        found
    }

    fn columns() -> &'static [Column] {
        const {
            &[
                NAME,
                column("Schedule", "string"),
                column("Timezone", "string"),
                column("Suspend", "boolean"),
                column("Active", "integer"),
                column("Last Schedule", "string"),
                AGE,
                wide("Containers", "string"),
                wide("Images", "string"),
                wide("Selector", "string"),
            ]
        }
    }

    fn cells(&self, now: jiff::Timestamp) -> Vec<Value> {
        let status = self.status.clone().unwrap_or_default();
        let job = self.spec.job_template.spec.clone().unwrap_or_default();
        let [names, images] = containers(&job.template.spec.unwrap_or_default().containers);
        let last = status.last_schedule_time.as_ref().map_or_else(|| NONE.to_owned(), |time| since(Some(time), now));
        vec![
            name(&self.metadata),
            json!(self.spec.schedule),
            json!(self.spec.time_zone.as_deref().unwrap_or(NONE)),
            json!(bool_or(self.spec.suspend, UNSET)),
            json!(status.active.map_or(0, |active| active.len())),
            json!(last),
            age(&self.metadata, now),
            names,
            images,
            json!(selector(job.selector.as_ref())),
        ]
    }
}

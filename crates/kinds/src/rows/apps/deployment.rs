//! Deployment.

use api::apps::v1::{Deployment, DeploymentSpec, RollingUpdateDeployment};
use api::features::Features;
use api::{FieldErrors, IntOrString, Path};
use serde_json::{Value, json};

use crate::defaults::{self, set, set_text};
use crate::kind::{Column, Kind, KindInfo, Subresource};
use crate::printing::{AGE, NAME, age, column, containers, name, selector, wide};
use crate::validation::{
    self, at_most_hundred_percent, immutable, int_or_percent, is_zero, not_negative_opt, percent_of, pod_template, workloads,
};

impl Kind for Deployment {
    const INFO: KindInfo = KindInfo {
        singular: "deployment",
        short_names: &["deploy"],
        categories: &["all"],
        subresources: &[Subresource::SCALE, Subresource::STATUS],
        schema: "io.k8s.api.apps.v1.Deployment",
        has_generation: true,
        ..KindInfo::of::<Self>()
    };

    fn default_fields(&mut self, _: &Features) {
        let spec = &mut self.spec;
        set(&mut spec.replicas, 1);
        set(&mut spec.revision_history_limit, 10);
        set(&mut spec.progress_deadline_seconds, 600);
        let strategy = spec.strategy.get_or_insert_default();
        set_text(&mut strategy.type_, "RollingUpdate");
        if strategy.type_.as_deref() == Some("RollingUpdate") {
            let rolling = strategy.rolling_update.get_or_insert_default();
            set(&mut rolling.max_unavailable, IntOrString::String("25%".into()));
            set(&mut rolling.max_surge, IntOrString::String("25%".into()));
        }
        defaults::pod_template(&mut spec.template);
        self.status.get_or_insert_default();
    }

    fn prepare_create(&mut self, _: &Features) {
        self.status = Some(Default::default());
    }

    fn prepare_update(&mut self, old: &Self, _: &Features) {
        self.status = old.status.clone();
    }

    fn prepare_status_update(&mut self, old: &Self, _: &Features) {
        self.spec = old.spec.clone();
    }

    /// Annotations count too: they are copied to the replica sets.
    fn spec_changed(&self, old: &Self) -> bool {
        self.spec != old.spec || self.metadata.annotations != old.metadata.annotations
    }

    fn validate(&self, errors: &mut FieldErrors, features: &Features) {
        spec_rules(errors, &Path::new("spec"), &self.spec, features);
    }

    fn validate_update(&self, old: &Self, errors: &mut FieldErrors, _: &Features) {
        let (new, old) = (&self.spec, &old.spec);
        immutable(errors, &Path::new("spec").child("selector"), &new.selector, &old.selector);
    }

    fn validate_status_update(&self, old: &Self, errors: &mut FieldErrors, _: &Features) {
        let (status, old) = (self.status.clone().unwrap_or_default(), old.status.clone().unwrap_or_default());
        workloads::observed_generation(errors, status.observed_generation);
        not_negative_opt(errors, &Path::new("status").child("unavailableReplicas"), status.unavailable_replicas);
        not_negative_opt(errors, &Path::new("status").child("terminatingReplicas"), status.terminating_replicas);
        let parts = [("updatedReplicas", status.updated_replicas)];
        let counts = workloads::Counts {
            replicas: status.replicas.unwrap_or(0),
            parts: &parts,
            ready: status.ready_replicas,
            available: status.available_replicas,
            ready_name: "readyReplicas",
        };
        counts.check(errors);
        workloads::collision_count(errors, status.collision_count, old.collision_count);
    }

    fn columns() -> &'static [Column] {
        const {
            &[
                NAME,
                column("Ready", "string"),
                column("Up-to-date", "string"),
                column("Available", "string"),
                AGE,
                wide("Containers", "string"),
                wide("Images", "string"),
                wide("Selector", "string"),
            ]
        }
    }

    fn cells(&self, now: jiff::Timestamp) -> Vec<Value> {
        let (spec, status) = (self.spec.clone(), self.status.clone().unwrap_or_default());
        let [names, images] = containers(&spec.template.spec.unwrap_or_default().containers);
        vec![
            name(&self.metadata),
            json!(format!("{}/{}", status.ready_replicas.unwrap_or(0), spec.replicas.unwrap_or(0))),
            json!(status.updated_replicas.unwrap_or(0)),
            json!(status.available_replicas.unwrap_or(0)),
            age(&self.metadata, now),
            names,
            images,
            json!(selector(Some(&spec.selector))),
        ]
    }
}

fn spec_rules(errors: &mut FieldErrors, path: &Path, spec: &DeploymentSpec, features: &Features) {
    not_negative_opt(errors, &path.child("replicas"), spec.replicas);

    let template_path = path.child("template");
    workloads::selector(errors, path, &spec.selector, &spec.template, "Deployment");
    pod_template::pod_template(errors, &template_path, &spec.template, features);
    pod_template::always_restarting(errors, &template_path, &spec.template, "ReplicaSet");
    let strategy_path = path.child("strategy");
    let strategy = spec.strategy.clone().unwrap_or_default();
    let rolling_path = strategy_path.child("rollingUpdate");
    match (strategy.type_.as_deref().unwrap_or_default(), &strategy.rolling_update) {
        ("Recreate", Some(_)) => {
            errors.forbidden(&rolling_path, "may not be specified when strategy `type` is 'Recreate'");
        }
        ("Recreate", None) => {}
        ("RollingUpdate", None) => errors.required(&rolling_path, "this should be defaulted and never be nil"),
        ("RollingUpdate", Some(rolling)) => rolling_update(errors, &rolling_path, rolling),
        _ => errors.not_supported(&strategy_path, &validation::shown(&strategy), &["Recreate", "RollingUpdate"]),
    }
    not_negative_opt(errors, &path.child("minReadySeconds"), spec.min_ready_seconds);
    not_negative_opt(errors, &path.child("revisionHistoryLimit"), spec.revision_history_limit);
    if let Some(deadline) = spec.progress_deadline_seconds {
        validation::not_negative(errors, &path.child("progressDeadlineSeconds"), deadline);
        if deadline <= spec.min_ready_seconds.unwrap_or(0) {
            errors.invalid(&path.child("progressDeadlineSeconds"), deadline, "must be greater than minReadySeconds");
        }
    }
}

fn rolling_update(errors: &mut FieldErrors, path: &Path, rolling: &RollingUpdateDeployment) {
    let zero = IntOrString::Int(0);
    let unavailable = rolling.max_unavailable.as_ref().unwrap_or(&zero);
    let surge = rolling.max_surge.as_ref().unwrap_or(&zero);
    int_or_percent(errors, &path.child("maxUnavailable"), unavailable);
    int_or_percent(errors, &path.child("maxSurge"), surge);
    if is_zero(unavailable) && is_zero(surge) {
        let detail = "may not be 0 when `maxSurge` is 0";
        errors.invalid(&path.child("maxUnavailable"), &validation::shown(unavailable), detail);
    }
    if percent_of(unavailable).is_some() {
        at_most_hundred_percent(errors, &path.child("maxUnavailable"), unavailable);
    }
}

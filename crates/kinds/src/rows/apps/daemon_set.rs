//! DaemonSet.

use api::apps::v1::{DaemonSet, DaemonSetSpec};
use api::features::Features;
use api::{FieldErrors, IntOrString, Path};
use serde_json::{Value, json};

use crate::defaults::{self, set, set_text};
use crate::kind::{Column, Kind, KindInfo, Subresource};
use crate::printing::{AGE, NAME, age, column, containers, labels, name, selector, wide};
use crate::validation::{at_most_hundred_percent, immutable, int_or_percent, is_zero, not_negative_opt, pod_template, shown, workloads};

/// Counts changes of the template. Upstream's controller labels pods with it, and takes those with the present number as up to date.
const TEMPLATE_GENERATION: &str = "deprecated.daemonset.template.generation";

impl Kind for DaemonSet {
    const INFO: KindInfo = KindInfo {
        singular: "daemonset",
        short_names: &["ds"],
        categories: &["all"],
        subresources: &[Subresource::STATUS],
        schema: "io.k8s.api.apps.v1.DaemonSet",
        has_generation: true,
        ..KindInfo::of::<Self>()
    };

    fn default_fields(&mut self, _: &Features) {
        let spec = &mut self.spec;
        set(&mut spec.revision_history_limit, 10);
        let strategy = spec.update_strategy.get_or_insert_default();
        set_text(&mut strategy.type_, "RollingUpdate");
        if strategy.type_.as_deref() == Some("RollingUpdate") {
            let rolling = strategy.rolling_update.get_or_insert_default();
            set(&mut rolling.max_unavailable, IntOrString::Int(1));
            set(&mut rolling.max_surge, IntOrString::Int(0));
        }
        defaults::pod_template(&mut spec.template);
        self.status.get_or_insert_default();
    }

    fn prepare_create(&mut self, _: &Features) {
        self.status = Some(Default::default());
        let generation = template_generation(self).max(1);
        set_template_generation(self, generation);
    }

    fn prepare_update(&mut self, old: &Self, _: &Features) {
        self.status.clone_from(&old.status);
        let is_changed = self.spec.template != old.spec.template;
        // One that an earlier release stored without it gets it with its next template.
        set_template_generation(self, template_generation(old).saturating_add(is_changed.into()));
    }

    fn prepare_status_update(&mut self, old: &Self, _: &Features) {
        self.spec.clone_from(&old.spec);
        set_template_generation(self, template_generation(old));
    }

    fn spec_changed(&self, old: &Self) -> bool {
        self.spec != old.spec
    }

    fn validate(&self, errors: &mut FieldErrors, features: &Features) {
        let (path, spec) = (Path::new("spec"), &self.spec);

        let template_path = path.child("template");
        workloads::selector(errors, &path, &spec.selector, &spec.template, "DaemonSet");
        pod_template::pod_template(errors, &template_path, &spec.template, features);
        pod_template::always_restarting(errors, &template_path, &spec.template, "DaemonSet");
        not_negative_opt(errors, &path.child("minReadySeconds"), spec.min_ready_seconds);
        not_negative_opt(errors, &path.child("revisionHistoryLimit"), spec.revision_history_limit);
        strategy_rules(errors, &path.child("updateStrategy"), spec);
    }

    fn validate_update(&self, old: &Self, errors: &mut FieldErrors, _: &Features) {
        let (new, old) = (&self.spec, &old.spec);
        immutable(errors, &Path::new("spec").child("selector"), &new.selector, &old.selector);
    }

    fn validate_status_update(&self, old: &Self, errors: &mut FieldErrors, _: &Features) {
        let (status, old) = (self.status.clone().unwrap_or_default(), old.status.clone().unwrap_or_default());
        for (field, count) in [
            ("currentNumberScheduled", Some(status.current_number_scheduled)),
            ("numberMisscheduled", Some(status.number_misscheduled)),
            ("desiredNumberScheduled", Some(status.desired_number_scheduled)),
            ("numberReady", Some(status.number_ready)),
            ("updatedNumberScheduled", status.updated_number_scheduled),
            ("numberAvailable", status.number_available),
            ("numberUnavailable", status.number_unavailable),
        ] {
            not_negative_opt(errors, &Path::new("status").child(field), count);
        }
        workloads::observed_generation(errors, status.observed_generation);
        workloads::collision_count(errors, status.collision_count, old.collision_count);
    }

    fn columns() -> &'static [Column] {
        const {
            &[
                NAME,
                column("Desired", "integer"),
                column("Current", "integer"),
                column("Ready", "integer"),
                column("Up-to-date", "integer"),
                column("Available", "integer"),
                column("Node Selector", "string"),
                AGE,
                wide("Containers", "string"),
                wide("Images", "string"),
                wide("Selector", "string"),
            ]
        }
    }

    fn cells(&self, now: jiff::Timestamp) -> Vec<Value> {
        let (spec, status) = (self.spec.clone(), self.status.clone().unwrap_or_default());
        let pod = spec.template.spec.unwrap_or_default();
        let [names, images] = containers(&pod.containers);
        vec![
            name(&self.metadata),
            json!(status.desired_number_scheduled),
            json!(status.current_number_scheduled),
            json!(status.number_ready),
            json!(status.updated_number_scheduled.unwrap_or(0)),
            json!(status.number_available.unwrap_or(0)),
            json!(labels(pod.node_selector.as_ref())),
            age(&self.metadata, now),
            names,
            images,
            json!(selector(Some(&spec.selector))),
        ]
    }
}

fn template_generation(set: &DaemonSet) -> i64 {
    set.metadata.annotations.as_ref().and_then(|all| all.get(TEMPLATE_GENERATION)?.parse().ok()).unwrap_or(0)
}

fn set_template_generation(set: &mut DaemonSet, generation: i64) {
    if generation > 0 {
        set.metadata.annotations.get_or_insert_default().insert(TEMPLATE_GENERATION.to_owned(), generation.to_string());
    }
}

fn strategy_rules(errors: &mut FieldErrors, path: &Path, spec: &DaemonSetSpec) {
    let strategy = spec.update_strategy.clone().unwrap_or_default();
    let rolling_path = path.child("rollingUpdate");
    match (strategy.type_.as_deref().unwrap_or_default(), &strategy.rolling_update) {
        ("OnDelete", _) => {}
        ("RollingUpdate", None) => errors.required(&rolling_path, ""),
        ("RollingUpdate", Some(rolling)) => {
            let zero = IntOrString::Int(0);
            let unavailable = rolling.max_unavailable.as_ref().unwrap_or(&zero);
            let surge = rolling.max_surge.as_ref().unwrap_or(&zero);
            int_or_percent(errors, &rolling_path.child("maxUnavailable"), unavailable);
            int_or_percent(errors, &rolling_path.child("maxSurge"), surge);
            at_most_hundred_percent(errors, &rolling_path.child("maxUnavailable"), unavailable);
            at_most_hundred_percent(errors, &rolling_path.child("maxSurge"), surge);
            match (is_zero(unavailable), is_zero(surge)) {
                (false, false) => {
                    let detail = "may not be set when maxUnavailable is non-zero";
                    errors.invalid(&rolling_path.child("maxSurge"), &shown(surge), detail);
                }
                (true, true) => errors.required(&rolling_path.child("maxUnavailable"), "cannot be 0 when maxSurge is 0"),
                _ => {}
            }
        }
        _ => errors.not_supported(path, &shown(&strategy), &["RollingUpdate", "OnDelete"]),
    }
}

//! ReplicationController.

use api::core::v1::{ReplicationController, ReplicationControllerSpec};
use api::features::Features;
use api::{FieldErrors, Path};
use serde_json::Value;

use crate::defaults::{self, set};
use crate::kind::{Column, Kind, KindInfo, Subresource};
use crate::printing::{labels, replicas};
use crate::rows::hooks::spec_and_status;
use crate::selecting::Selectable;
use crate::validation::{self, not_negative, not_negative_opt, pod_template, workloads};

impl Kind for ReplicationController {
    const INFO: KindInfo = KindInfo {
        singular: "replicationcontroller",
        short_names: &["rc"],
        categories: &["all"],
        subresources: &[Subresource::SCALE, Subresource::STATUS],
        storage_prefix: "controllers",
        schema: "io.k8s.api.core.v1.ReplicationController",
        has_generation: true,
        ..KindInfo::of::<Self>()
    };

    const SELECTABLE: &[Selectable] = &[Selectable::text("status.replicas").or_else("0")];

    fn default_fields(&mut self, _: &Features) {
        let spec = self.spec.get_or_insert_default();
        set(&mut spec.replicas, 1);
        spec.template.iter_mut().for_each(defaults::pod_template);
        let labels =
            spec.template.as_ref().and_then(|template| template.metadata.as_ref()?.labels.clone()).filter(|labels| !labels.is_empty());
        if let Some(labels) = labels {
            if spec.selector.as_ref().is_none_or(|selector| selector.is_empty()) {
                spec.selector = Some(labels.clone());
            }
            if self.metadata.labels.as_ref().is_none_or(|own| own.is_empty()) {
                self.metadata.labels = Some(labels);
            }
        }
        self.status.get_or_insert_default();
    }

    spec_and_status!();

    fn validate(&self, errors: &mut FieldErrors, features: &Features) {
        let none = ReplicationControllerSpec::default();
        let (path, spec) = (Path::new("spec"), self.spec.as_ref().unwrap_or(&none));
        not_negative_opt(errors, &path.child("minReadySeconds"), spec.min_ready_seconds);
        not_negative(errors, &path.child("replicas"), spec.replicas.unwrap_or(0));
        let selector = spec.selector.clone().unwrap_or_default();
        if selector.is_empty() {
            errors.required(&path.child("selector"), "");
        }
        let Some(template) = &spec.template else {
            errors.required(&path.child("template"), "");
            return;
        };
        let template_path = path.child("template");
        let labels = template.metadata.as_ref().and_then(|meta| meta.labels.as_ref());
        if !selector.is_empty() && !api::selector::Selector::from_map(&selector).matches_opt(labels) {
            let detail = "`selector` does not match template `labels`";
            errors.invalid(&template_path.child("metadata").child("labels"), &validation::shown(&labels), detail);
        }
        pod_template::pod_template(errors, &template_path, template, features);
        pod_template::always_restarting(errors, &template_path, template, "ReplicationController");
    }

    fn validate_status_update(&self, _old: &Self, errors: &mut FieldErrors, _: &Features) {
        let status = self.status.clone().unwrap_or_default();
        workloads::observed_generation(errors, status.observed_generation);
        let parts = [("fullyLabeledReplicas", status.fully_labeled_replicas)];
        let counts = workloads::Counts {
            replicas: status.replicas,
            parts: &parts,
            ready: status.ready_replicas,
            available: status.available_replicas,
            ready_name: "readyReplicas",
        };
        counts.check(errors);
    }

    fn columns() -> &'static [Column] {
        replicas::COLUMNS
    }

    fn cells(&self, now: jiff::Timestamp) -> Vec<Value> {
        let (spec, status) = (self.spec.clone().unwrap_or_default(), self.status.clone().unwrap_or_default());
        let counts = [spec.replicas.unwrap_or(0), status.replicas, status.ready_replicas.unwrap_or(0)];
        replicas::cells(&self.metadata, counts, spec.template.as_ref(), labels(spec.selector.as_ref()), now)
    }
}

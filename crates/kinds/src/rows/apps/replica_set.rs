//! ReplicaSet.

use api::apps::v1::ReplicaSet;
use api::features::Features;
use api::{FieldErrors, Path};
use serde_json::Value;

use crate::defaults::{self, set};
use crate::kind::{Column, Kind, KindInfo, Subresource};
use crate::printing::{replicas, selector};
use crate::rows::hooks::spec_and_status;
use crate::selecting::Selectable;
use crate::validation::{immutable, not_negative_opt, pod_template, workloads};

impl Kind for ReplicaSet {
    const INFO: KindInfo = KindInfo {
        singular: "replicaset",
        short_names: &["rs"],
        categories: &["all"],
        subresources: &[Subresource::SCALE, Subresource::STATUS],
        schema: "io.k8s.api.apps.v1.ReplicaSet",
        has_generation: true,
        ..KindInfo::of::<Self>()
    };

    const SELECTABLE: &[Selectable] = &[Selectable::text("status.replicas").or_else("0")];

    fn default_fields(&mut self, _: &Features) {
        let spec = &mut self.spec;
        set(&mut spec.replicas, 1);
        defaults::pod_template(spec.template.get_or_insert_default());
        self.status.get_or_insert_default();
    }

    spec_and_status!();

    fn validate(&self, errors: &mut FieldErrors, features: &Features) {
        let (path, spec) = (Path::new("spec"), &self.spec);
        not_negative_opt(errors, &path.child("replicas"), spec.replicas);
        not_negative_opt(errors, &path.child("minReadySeconds"), spec.min_ready_seconds);

        let template = spec.template.clone().unwrap_or_default();
        let template_path = path.child("template");
        workloads::selector(errors, &path, &spec.selector, &template, "ReplicaSet");
        pod_template::pod_template(errors, &template_path, &template, features);
        pod_template::always_restarting(errors, &template_path, &template, "ReplicaSet");
    }

    fn validate_update(&self, old: &Self, errors: &mut FieldErrors, _: &Features) {
        let (new, old) = (&self.spec, &old.spec);
        immutable(errors, &Path::new("spec").child("selector"), &new.selector, &old.selector);
    }

    fn validate_status_update(&self, _old: &Self, errors: &mut FieldErrors, _: &Features) {
        let status = self.status.clone().unwrap_or_default();
        workloads::observed_generation(errors, status.observed_generation);
        not_negative_opt(errors, &Path::new("status").child("terminatingReplicas"), status.terminating_replicas);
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
        let (spec, status) = (self.spec.clone(), self.status.clone().unwrap_or_default());
        let counts = [spec.replicas.unwrap_or(0), status.replicas, status.ready_replicas.unwrap_or(0)];
        replicas::cells(&self.metadata, counts, spec.template.as_ref(), selector(Some(&spec.selector)), now)
    }
}

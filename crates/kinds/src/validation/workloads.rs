//! Rules that workloads share: on their selectors, and on the counts in their status (pkg/apis/apps/validation).

use api::core::v1::PodTemplateSpec;
use api::meta::v1::LabelSelector;
use api::{FieldErrors, Path};

use super::{not_negative_opt, pod_template, selectors};

/// A selector that is valid, not empty, and matches the template. An absent one decodes as empty, and is reported as absent.
pub fn selector(errors: &mut FieldErrors, path: &Path, selector: &LabelSelector, template: &PodTemplateSpec, kind: &str) {
    let (at, before) = (path.child("selector"), errors.0.len());
    selectors::label_selector(errors, &at, Some(selector));
    if errors.0.len() > before {
        if kind != "DaemonSet" {
            errors.invalid(&at, &super::shown(selector), if kind == "StatefulSet" { "" } else { "invalid label selector" });
        }
    } else if selectors::is_empty(selector) {
        errors.required(&at, "");
        pod_template::selected(errors, &path.child("template"), template, None);
    } else {
        pod_template::selected(errors, &path.child("template"), template, Some(selector));
    }
}

/// The counts of pods in a status, by field.
pub struct Counts<'a> {
    pub replicas: i32,
    /// Parts of `replicas`.
    pub parts: &'a [(&'a str, Option<i32>)],
    pub ready: Option<i32>,
    pub available: Option<i32>,
    /// How upstream names the ready ones in its errors.
    pub ready_name: &'a str,
}

impl Counts<'_> {
    pub fn check(&self, errors: &mut FieldErrors) {
        let path = Path::new("status");
        let parts = || self.parts.iter().copied().chain([("readyReplicas", self.ready), ("availableReplicas", self.available)]);
        not_negative_opt(errors, &path.child("replicas"), Some(self.replicas));
        for (field, count) in parts() {
            not_negative_opt(errors, &path.child(field), count);
        }
        for (field, count) in parts() {
            if let Some(count) = count.or(Some(0)).filter(|count| *count > self.replicas) {
                errors.invalid(&path.child(field), count, "cannot be greater than status.replicas");
            }
        }
        let available = self.available.unwrap_or(0);
        if available > self.ready.unwrap_or(0) {
            errors.invalid(&path.child("availableReplicas"), available, &format!("cannot be greater than {}", self.ready_name));
        }
    }
}

/// How often a name was taken already: it only grows.
pub fn collision_count(errors: &mut FieldErrors, new: Option<i32>, old: Option<i32>) {
    let path = Path::new("status").child("collisionCount");
    not_negative_opt(errors, &path, new);
    if old.is_some_and(|old| new.is_none_or(|new| new < old)) {
        errors.invalid(&path, new.unwrap_or(0), "cannot be decremented");
    }
}

pub fn observed_generation(errors: &mut FieldErrors, generation: Option<i64>) {
    not_negative_opt(errors, &Path::new("status").child("observedGeneration"), generation);
}

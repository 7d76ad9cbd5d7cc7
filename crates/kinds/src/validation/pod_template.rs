//! Rules on the pod templates of workloads.

use api::core::v1::{PodSpec, PodTemplateSpec};
use api::features::Features;
use api::meta::v1::LabelSelector;
use api::{FieldErrors, Path};

use super::{metadata, pod_meta, pod_spec};

/// Labels, annotations, spec.
pub fn pod_template(errors: &mut FieldErrors, path: &Path, template: &PodTemplateSpec, features: &Features) {
    let default = PodSpec::default();
    let spec = template.spec.as_ref().unwrap_or(&default);
    template_meta(errors, path, template, features);
    let path = path.child("spec");
    pod_spec::pod_spec(errors, &path, spec, None, features);
    let annotations = template.metadata.as_ref().and_then(|meta| meta.annotations.as_ref());
    pod_meta::profiles_agree(errors, &path, annotations, spec);
    if spec.ephemeral_containers.as_ref().is_some_and(|list| !list.is_empty()) {
        errors.forbidden(&path.child("ephemeralContainers"), "ephemeral containers not allowed in pod template");
    }
}

/// What stands beside the spec.
fn template_meta(errors: &mut FieldErrors, path: &Path, template: &PodTemplateSpec, features: &Features) {
    let Some(meta) = &template.metadata else { return };
    metadata::labels(meta.labels.as_ref(), &path.child("labels"), errors);
    let path = path.child("annotations");
    metadata::annotations(meta.annotations.as_ref(), &path, errors);
    pod_meta::annotations(errors, &path, meta.annotations.as_ref(), template.spec.as_ref().unwrap_or(&PodSpec::default()), features);
}

/// A template of a workload that keeps its pods running. `kind` is the workload's, as upstream names it here.
pub fn always_restarting(errors: &mut FieldErrors, path: &Path, template: &PodTemplateSpec, kind: &str) {
    let Some(spec) = &template.spec else { return };
    let path = path.child("spec");
    if spec.restart_policy.as_deref().unwrap_or("Always") != "Always" {
        errors.not_supported(&path.child("restartPolicy"), spec.restart_policy.as_deref().unwrap_or_default(), &["Always"]);
    }
    if spec.active_deadline_seconds.is_some() {
        errors.forbidden(&path.child("activeDeadlineSeconds"), &format!("activeDeadlineSeconds in {kind} is not Supported"));
    }
}

/// A template whose labels the workload's selector must match.
pub fn selected(errors: &mut FieldErrors, path: &Path, template: &PodTemplateSpec, selector: Option<&LabelSelector>) {
    let labels = template.metadata.as_ref().and_then(|meta| meta.labels.as_ref());
    let Ok(parsed) = selector.map(api::selector::Selector::from_label_selector).transpose() else { return };
    if !parsed.is_some_and(|parsed| parsed.matches_opt(labels)) {
        errors.invalid(&path.child("metadata").child("labels"), &super::shown(&labels), "`selector` does not match template `labels`");
    }
}

//! Rules on a pod itself; what it has in common with templates is in `pod_spec` (pkg/apis/core/validation: ValidatePodCreate).

use api::core::v1::{Pod, PodSpec};
use api::features::Features;
use api::{FieldErrors, Path};

use super::{not_negative_opt, pod_meta, pod_spec};

pub fn pod(errors: &mut FieldErrors, pod: &Pod, features: &Features) {
    let default = PodSpec::default();
    let (path, spec) = (Path::new("spec"), pod.spec.as_ref().unwrap_or(&default));
    let annotations = pod.metadata.annotations.as_ref();
    pod_meta::annotations(errors, &Path::new("metadata").child("annotations"), annotations, spec, features);
    pod_spec::pod_spec(errors, &path, spec, Some(pod.metadata.name.as_deref().unwrap_or_default()), features);
    if spec.service_account_name.as_deref().unwrap_or_default().is_empty() {
        for (index, volume) in spec.volumes.iter().flatten().enumerate() {
            let sources = volume.projected.iter().flat_map(|projected| projected.sources.iter().flatten());
            for (position, _) in sources.enumerate().filter(|(_, source)| source.service_account_token.is_some()) {
                let path = path.child("volumes").index(index).child("projected").child("sources").index(position);
                errors.forbidden(&path.child("serviceAccountToken"), "must not be specified when serviceAccountName is not set");
            }
        }
    }
    not_negative_opt(errors, &path.child("terminationGracePeriodSeconds"), spec.termination_grace_period_seconds);
}

/// What comes to a pod later, or goes before it is placed.
pub fn created(errors: &mut FieldErrors, pod: &Pod) {
    let default = PodSpec::default();
    let (path, spec) = (Path::new("spec"), pod.spec.as_ref().unwrap_or(&default));
    if spec.ephemeral_containers.as_ref().is_some_and(|list| !list.is_empty()) {
        errors.forbidden(&path.child("ephemeralContainers"), "cannot be set on create");
    }
    let is_placed = !spec.node_name.as_deref().unwrap_or_default().is_empty();
    if is_placed && spec.scheduling_gates.as_ref().is_some_and(|gates| !gates.is_empty()) {
        errors.forbidden(&path.child("nodeName"), "cannot be set until all schedulingGates have been cleared");
    }
    pod_meta::profiles_agree(errors, &path, pod.metadata.annotations.as_ref(), spec);
}

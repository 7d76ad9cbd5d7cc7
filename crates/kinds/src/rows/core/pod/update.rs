//! Rules on changes of a pod, by subresource (pkg/apis/core/validation: ValidatePodUpdate and friends). Those on its status are in `status`.

use api::core::v1::{Affinity, Container, NodeAffinity, NodeSelectorTerm, Pod, PodSpec, Toleration};
use api::{FieldErrors, Path, names};

use crate::validation::{self, pod_meta, shown};

const MAIN_DETAIL: &str = "pod updates may not change fields other than `spec.containers[*].image`,\
`spec.initContainers[*].image`,`spec.activeDeadlineSeconds`,`spec.tolerations` (only additions to existing tolerations),\
`spec.terminationGracePeriodSeconds` (allow it to be set to 1 if it was previously negative)\n";

/// PUT and PATCH of the pod itself.
pub fn validate(new: &Pod, old: &Pod, errors: &mut FieldErrors) {
    let path = Path::new("metadata").child("annotations");
    pod_meta::annotations_update(errors, &path, new.metadata.annotations.as_ref(), old.metadata.annotations.as_ref());
    let path = Path::new("spec");
    let empty = PodSpec::default();
    let (new, old) = (new.spec.as_ref().unwrap_or(&empty), old.spec.as_ref().unwrap_or(&empty));
    if new == old {
        return;
    }
    let inits = |spec: &PodSpec| spec.init_containers.as_ref().map_or(0, Vec::len);
    for (field, is_same) in [("containers", new.containers.len() == old.containers.len()), ("initContainers", inits(new) == inits(old))] {
        if !is_same {
            errors.forbidden(&path.child(field), "pod updates may not add or remove containers");
            return;
        }
    }
    if !deadline(errors, &path.child("activeDeadlineSeconds"), new, old) {
        return;
    }
    tolerations(errors, &path.child("tolerations"), new, old);
    gates(errors, &path.child("schedulingGates"), new, old);
    let mut kept = with_allowed_changes(new, old);
    if old.scheduling_gates.as_ref().is_some_and(|gates| !gates.is_empty()) {
        narrowed(errors, &path, &mut kept, old);
    }
    if kept != *old {
        errors.forbidden(&path, MAIN_DETAIL);
    }
}

/// Answers with whether there is more to look at: upstream stops at a deadline that cannot be.
fn deadline(errors: &mut FieldErrors, path: &Path, new: &PodSpec, old: &PodSpec) -> bool {
    match (new.active_deadline_seconds, old.active_deadline_seconds) {
        (Some(new), _) if !(0..=i64::from(i32::MAX)).contains(&new) => {
            validation::each_int(errors, path, new, names::in_range(new, 0, i64::from(i32::MAX)));
            false
        }
        (Some(new), Some(old)) if new > old => {
            errors.invalid(path, new, "must be less than or equal to previous value");
            false
        }
        (None, Some(_)) => {
            errors.invalid(path, &serde_json::Value::Null, "must not update from a positive integer to nil value");
            true
        }
        _ => true,
    }
}

fn tolerations(errors: &mut FieldErrors, path: &Path, new: &PodSpec, old: &PodSpec) {
    let without_time = |toleration: &Toleration| Toleration { toleration_seconds: None, ..toleration.clone() };
    let kept: Vec<Toleration> = new.tolerations.iter().flatten().map(without_time).collect();
    if !old.tolerations.iter().flatten().all(|toleration| kept.contains(&without_time(toleration))) {
        errors.forbidden(path, "existing toleration can not be modified except its tolerationSeconds");
    }
}

fn gates(errors: &mut FieldErrors, path: &Path, new: &PodSpec, old: &PodSpec) {
    for (index, gate) in new.scheduling_gates.iter().flatten().enumerate() {
        if !old.scheduling_gates.iter().flatten().any(|old| old.name == gate.name)
            && !new.scheduling_gates.iter().flatten().skip(index + 1).any(|later| later == gate)
        {
            let detail = format!("only deletion is allowed, but found new scheduling gate '{}'", gate.name);
            errors.forbidden(&path.index(index).child("name"), &detail);
        }
    }
}

/// `new` with everything that may change taken back to `old`: what is left over may not have changed.
fn with_allowed_changes(new: &PodSpec, old: &PodSpec) -> PodSpec {
    let mut spec = new.clone();
    let images = |new: &mut [Container], old: &[Container]| {
        for (new, old) in new.iter_mut().zip(old) {
            new.image.clone_from(&old.image);
        }
    };
    images(&mut spec.containers, &old.containers);
    images(spec.init_containers.as_deref_mut().unwrap_or_default(), old.init_containers.as_deref().unwrap_or_default());
    spec.active_deadline_seconds = old.active_deadline_seconds;
    spec.tolerations.clone_from(&old.tolerations);
    spec.scheduling_gates.clone_from(&old.scheduling_gates);
    // Stored projections differ in whether they have an empty list or none.
    for (new, old) in spec.volumes.iter_mut().flatten().zip(old.volumes.iter().flatten()) {
        if let (Some(new), Some(old)) = (&mut new.projected, &old.projected)
            && new.sources.iter().chain(&old.sources).all(Vec::is_empty)
        {
            new.sources.clone_from(&old.sources);
        }
    }
    if old.termination_grace_period_seconds.is_some_and(|seconds| seconds < 0) && spec.termination_grace_period_seconds == Some(1) {
        spec.termination_grace_period_seconds = old.termination_grace_period_seconds;
    }
    spec
}

/// A gated pod is not placed yet: the nodes where it may go can become fewer, never more. What was narrowed is taken back in `new`.
fn narrowed(errors: &mut FieldErrors, path: &Path, new: &mut PodSpec, old: &PodSpec) {
    let (selector, old_selector) = (new.node_selector.clone().unwrap_or_default(), old.node_selector.clone().unwrap_or_default());
    if !old_selector.iter().all(|(key, value)| selector.get(key) == Some(value)) {
        let detail = "only additions to spec.nodeSelector are allowed (no mutations or deletions)";
        errors.invalid(&path.child("nodeSelector"), &shown(&selector), detail);
    }
    new.node_selector.clone_from(&old.node_selector);
    let nodes = |spec: &PodSpec| spec.affinity.as_ref().and_then(|affinity| affinity.node_affinity.clone());
    let (new_nodes, old_nodes) = (nodes(new), nodes(old));
    if new_nodes != old_nodes {
        let path = path.child("affinity").child("nodeAffinity").child("requiredDuringSchedulingIgnoredDuringExecution");
        narrowed_terms(errors, &path, new_nodes.as_ref(), old_nodes.as_ref());
        let mut affinity = new.affinity.take().unwrap_or_default();
        affinity.node_affinity = old_nodes;
        new.affinity = Some(affinity).filter(|affinity| old.affinity.is_some() || *affinity != Affinity::default());
    }
}

fn narrowed_terms(errors: &mut FieldErrors, path: &Path, new: Option<&NodeAffinity>, old: Option<&NodeAffinity>) {
    let terms = |affinity: Option<&NodeAffinity>| -> Vec<NodeSelectorTerm> {
        let selector = affinity.and_then(|affinity| affinity.required_during_scheduling_ignored_during_execution.clone());
        selector.map(|selector| selector.node_selector_terms).unwrap_or_default()
    };
    let (new, old) = (terms(new), terms(old));
    let path = path.child("nodeSelectorTerms");
    if old.is_empty() {
        return;
    }
    if new.len() != old.len() {
        errors.invalid(&path, &shown(&new), "no additions/deletions to non-empty NodeSelectorTerms list are allowed");
        return;
    }
    for (index, (new, old)) in new.iter().zip(&old).enumerate() {
        let (expressions, fields) = (old.match_expressions.as_deref().unwrap_or_default(), old.match_fields.as_deref().unwrap_or_default());
        let (new_expressions, new_fields) =
            (new.match_expressions.as_deref().unwrap_or_default(), new.match_fields.as_deref().unwrap_or_default());
        // A term without anything matches no node: more in it would match some.
        let was_nothing = expressions.is_empty() && fields.is_empty() && new != old;
        if was_nothing || !new_expressions.starts_with(expressions) || !new_fields.starts_with(fields) {
            errors.invalid(&path.index(index), &shown(new), "only additions are allowed (no mutations or deletions)");
        }
    }
}

/// PUT and PATCH of `ephemeralcontainers`: everything else is taken from `old`.
pub fn prepare_ephemeral_containers(new: &mut Pod, old: &Pod) {
    let sent = new.spec.as_mut().and_then(|spec| spec.ephemeral_containers.take());
    *new = old.clone();
    new.spec.get_or_insert_default().ephemeral_containers = sent;
}

/// Ephemeral containers can be added, never changed or removed.
pub fn validate_ephemeral_containers(new: &Pod, old: &Pod, errors: &mut FieldErrors) {
    if pod_meta::is_mirror(&old.metadata) {
        errors.forbidden(&Path::new("[]"), "static pods do not support ephemeral containers");
        return;
    }
    let path = Path::new("spec").child("ephemeralContainers");
    let list = |pod: &Pod| pod.spec.as_ref().and_then(|spec| spec.ephemeral_containers.clone()).unwrap_or_default();
    let (new, old) = (list(new), list(old));
    for before in &old {
        match new.iter().find(|container| container.name == before.name) {
            None => errors.forbidden(&path, &format!("existing ephemeral containers {:?} may not be removed\n", before.name)),
            Some(after) if after != before => {
                errors.forbidden(&path, &format!("existing ephemeral containers {:?} may not be changed\n", before.name));
            }
            Some(_) => {}
        }
    }
}

//! Rules on nodes (pkg/apis/core/validation: ValidateNode).

use api::core::v1::{Node, NodeSpec, Taint};
use api::features::Features;
use api::{FieldErrors, Path, names};

use super::addresses;
use super::{detail, each, resources, scheduling, shown};

pub fn node(errors: &mut FieldErrors, node: &Node, features: &Features) {
    let default = NodeSpec::default();
    let spec = node.spec.as_ref().unwrap_or(&default);
    // Upstream's path: taints were annotations once.
    taints(errors, &Path::new("metadata").child("taints"), spec.taints.as_deref().unwrap_or_default());
    capacity(errors, node);
    pod_ranges(errors, &Path::new("spec").child("podCIDRs"), spec.pod_cidrs.as_deref().unwrap_or_default(), features);
    declared_features(errors, node.status.as_ref().and_then(|status| status.declared_features.as_deref()).unwrap_or_default());
    if let Some(policy) = &spec.pod_preemption_policy {
        let path = Path::new("spec.podPreemptionPolicy.disableResizePreemption");
        let rule = |errors: &mut FieldErrors, path: &Path, key: &String| each(errors, path, key, names::qualified_name(key));
        super::keyed(errors, &path, policy.disable_resize_preemption.as_deref(), 20, |key| key, rule);
    }
}

fn taints(errors: &mut FieldErrors, path: &Path, taints: &[Taint]) {
    for (index, taint) in taints.iter().enumerate() {
        let path = path.index(index);
        each(errors, &path.child("key"), &taint.key, names::qualified_name(&taint.key));
        let value = taint.value.as_deref().unwrap_or_default();
        let problems = names::label_value(value);
        if !problems.is_empty() {
            errors.invalid(&path.child("value"), value, &problems.join(";"));
        }
        scheduling::taint_effect(errors, &path.child("effect"), &taint.effect, false);
        if taints.iter().take(index).any(|other| other.key == taint.key && other.effect == taint.effect) {
            errors.duplicate(&path, &shown(taint));
            detail(errors, "taints must be unique by key and effect pair");
        }
    }
}

fn capacity(errors: &mut FieldErrors, node: &Node) {
    let Some(status) = &node.status else { return };
    for (field, list) in [("capacity", &status.capacity), ("allocatable", &status.allocatable)] {
        for (name, quantity) in list.iter().flatten() {
            resources::amount(errors, &Path::new("status").child(field).child(name), name, quantity);
        }
    }
}

/// The addresses of a node's pods: one range of each kind.
fn pod_ranges(errors: &mut FieldErrors, path: &Path, ranges: &[String], features: &Features) {
    for (index, range) in ranges.iter().enumerate() {
        each(errors, &path.index(index), range, addresses::cidr(range, features));
    }
    if ranges.len() < 2 {
        return;
    }
    let has_both = ranges.iter().any(|range| range.contains(':')) && ranges.iter().any(|range| !range.contains(':'));
    if ranges.len() > 2 || !has_both {
        errors.invalid(path, &shown(&ranges), "may specify no more than one CIDR for each IP family");
    }
    for (index, range) in ranges.iter().enumerate().filter(|(index, range)| ranges[..*index].contains(range)) {
        errors.duplicate(&path.index(index), range);
    }
}

/// What is said of a node once stays.
pub fn update(errors: &mut FieldErrors, node: &Node, before: &Node) {
    if let Some(status) = &node.status {
        let list = status.addresses.as_deref().unwrap_or_default();
        for (index, address) in list.iter().enumerate().filter(|(index, address)| list[..*index].contains(address)) {
            errors.duplicate(&Path::new("status").child("addresses").index(index), &shown(address));
        }
    }
    let (Some(new), Some(old), path) = (&node.spec, &before.spec, Path::new("spec")) else { return };
    // Earlier releases stored a range beside a list that begins with another; defaults then change the list.
    let is_set = old.pod_cidrs.iter().flatten().next().is_some_and(|first| Some(first) == old.pod_cidr.as_ref());
    if is_set && new.pod_cidrs != old.pod_cidrs {
        errors.forbidden(&path.child("podCIDRs"), "node updates may not change podCIDR except from \"\" to valid");
    }
    if old.provider_id.as_ref().is_some_and(|id| !id.is_empty()) && new.provider_id != old.provider_id {
        errors.forbidden(&path.child("providerID"), "node updates may not change providerID except from \"\" to valid");
    }
    if new.external_id != old.external_id {
        errors.forbidden(&path.child("externalID"), "may not be updated");
    }
}

fn declared_features(errors: &mut FieldErrors, declared: &[String]) {
    const RULE: &str = "must start with an UpperCamelCase segment, with subsequent segments separated by '/' (e.g., MyFeature or \
        MyFeature/mySubFeature), and contain only alphanumeric characters and slashes";
    let is_segment =
        |part: &str| part.starts_with(|c: char| c.is_ascii_alphabetic()) && part.bytes().all(|byte| byte.is_ascii_alphanumeric());
    for (index, name) in declared.iter().enumerate() {
        let path = || Path::new("status.declaredFeatures").index(index);
        match declared[..index].last() {
            Some(previous) if previous == name => errors.duplicate(&path(), name),
            Some(previous) if previous > name => errors.invalid(&path(), name, "list must be sorted alphabetically"),
            _ => {}
        }
        if name.len() > 253 {
            errors.invalid(&path(), name, &format!("invalid feature name {name:?}: {}", names::max_length_error(253)));
        } else if !name.starts_with(|c: char| c.is_ascii_uppercase()) || !name.split('/').all(is_segment) {
            errors.invalid(&path(), name, &format!("invalid feature name {name:?}: {RULE}"));
        }
    }
}

//! Rules on PersistentVolumeClaims; their spec is also that of ephemeral volumes and StatefulSets.

use api::core::v1::{PersistentVolumeClaim, PersistentVolumeClaimSpec, PersistentVolumeClaimStatus};
use api::features::{Features, Gate};
use api::quantity::{self, Amount};
use api::{FieldErrors, Path, Quantity, names};

use super::resources::ResourceList;
use super::{each, one_of_present, optional_text, selectors};

pub const OLD_CLASS: &str = "volume.beta.kubernetes.io/storage-class";
pub const ACCESS_MODES: &[&str] = &["ReadOnlyMany", "ReadWriteMany", "ReadWriteOnce", "ReadWriteOncePod"];

/// The access modes of claims and volumes. `missing` is what is said where there are none.
pub fn access_modes(errors: &mut FieldErrors, path: &Path, modes: &[String], missing: &str) {
    if modes.is_empty() {
        errors.required(path, missing);
    }
    for mode in modes {
        one_of_present(errors, path, Some(mode), ACCESS_MODES);
    }
    let is_alone = |mode: &String| mode == "ReadWriteOncePod";
    let is_other = |mode: &String| !is_alone(mode) && ACCESS_MODES.contains(&mode.as_str());
    if modes.iter().any(is_alone) && modes.iter().any(is_other) {
        errors.forbidden(path, "may not use ReadWriteOncePod with other access modes");
    }
}

/// A size of something: more than nothing.
pub fn size(errors: &mut FieldErrors, path: &Path, quantity: &Quantity) {
    match quantity::parse(&quantity.0) {
        Ok(amount) if amount.sign() <= 0 => errors.invalid(path, amount.to_string(), "must be greater than zero"),
        Ok(_) => {}
        Err(error) => errors.invalid(path, &quantity.0, &error.to_string()),
    }
}

pub fn claim_spec(errors: &mut FieldErrors, path: &Path, spec: &PersistentVolumeClaimSpec) {
    let modes = spec.access_modes.as_deref().unwrap_or_default();
    access_modes(errors, &path.child("accessModes"), modes, "at least 1 access mode is required");
    selectors::label_selector(errors, &path.child("selector"), spec.selector.as_ref());
    let size_path = path.child("resources").key("storage");
    match spec.resources.as_ref().and_then(|resources| resources.requests.as_ref()?.get("storage")) {
        None => errors.required(&size_path, ""),
        Some(quantity) => size(errors, &size_path, quantity),
    }
    optional_text(errors, &path.child("storageClassName"), spec.storage_class_name.as_deref(), names::dns_subdomain);
    one_of_present(errors, &path.child("volumeMode"), spec.volume_mode.as_deref(), &["Block", "Filesystem"]);
    data_sources(errors, path, spec);
    let class = spec.volume_attributes_class_name.as_deref();
    optional_text(errors, &path.child("volumeAttributesClassName"), class, names::dns_subdomain);
}

fn data_sources(errors: &mut FieldErrors, path: &Path, spec: &PersistentVolumeClaimSpec) {
    let (source, reference) = (&spec.data_source, &spec.data_source_ref);
    let own = source.as_ref().map(|source| ("dataSource", &source.api_group, &source.kind, &source.name));
    let other = reference.as_ref().map(|source| ("dataSourceRef", &source.api_group, &source.kind, &source.name));
    for (field, group, kind, name) in own.into_iter().chain(other) {
        let path = path.child(field);
        let group = group.as_deref().unwrap_or_default();
        super::required(errors, &path.child("name"), name, "");
        super::required(errors, &path.child("kind"), kind, "");
        if group.is_empty() && kind != "PersistentVolumeClaim" {
            errors.invalid(&path, kind, "must be 'PersistentVolumeClaim' when referencing the default apiGroup");
        }
        optional_text(errors, &path.child("apiGroup"), Some(group), names::dns_subdomain);
    }
    let namespace = reference.as_ref().and_then(|reference| reference.namespace.as_deref());
    optional_text(errors, &path.child("dataSourceRef").child("namespace"), namespace, names::dns_label);
    let (Some((_, group, kind, name)), Some((_, other_group, other_kind, other_name))) = (own, other) else { return };
    let shown = path.child("dataSource").as_str().to_owned();
    if namespace.is_some_and(|namespace| !namespace.is_empty()) {
        errors.invalid(path, shown, "may not be specified when dataSourceRef.namespace is specified");
    } else if (group, kind, name) != (other_group, other_kind, other_name) {
        errors.invalid(path, shown, "must match dataSourceRef");
    }
}

fn storage(list: Option<&ResourceList>) -> Amount {
    let amount = list.and_then(|list| quantity::parse(&list.get("storage")?.0).ok());
    amount.unwrap_or_default()
}

fn old_class(claim: &PersistentVolumeClaim) -> Option<&String> {
    claim.metadata.annotations.as_ref()?.get(OLD_CLASS)
}

/// A claim stays as it was made, but for what its volume can still become.
pub fn claim_update(errors: &mut FieldErrors, claim: &PersistentVolumeClaim, before: &PersistentVolumeClaim, features: &Features) {
    let (Some(new), Some(old)) = (&claim.spec, &before.spec) else { return };
    let path = Path::new("spec");
    let mut comparable = new.clone();
    if old.volume_name.as_deref().unwrap_or_default().is_empty() {
        // The binder sets it once.
        comparable.volume_name.clone_from(&old.volume_name);
    }
    let (old_annotation, new_annotation) = (old_class(before), old_class(claim));
    let moves_to_field = old.storage_class_name.is_none()
        && old_annotation.is_some()
        && new.storage_class_name.as_ref() == old_annotation
        && (new_annotation.is_none() || new_annotation == old_annotation);
    if !moves_to_field && new_annotation != old_annotation {
        let value = new_annotation.cloned().unwrap_or_default();
        errors.invalid(&Path::new("metadata").child("annotations").key(OLD_CLASS), value, super::IMMUTABLE);
    }
    if old.storage_class_name.is_none() && (old_annotation.is_none() || moves_to_field) {
        // It may be older than the default class, which the binder gives it then (KEP-3333).
        comparable.storage_class_name = None;
    }
    if claim.status.as_ref().and_then(|status| status.phase.as_deref()) == Some("Bound") {
        let old_size = old.resources.as_ref().and_then(|resources| resources.requests.as_ref()?.get("storage"));
        if let (Some(requests), Some(size)) = (comparable.resources.as_mut().and_then(|resources| resources.requests.as_mut()), old_size) {
            requests.insert("storage".into(), size.clone());
        }
        comparable.volume_attributes_class_name.clone_from(&old.volume_attributes_class_name);
    }
    if comparable != *old {
        let detail = "spec is immutable after creation except resources.requests and volumeAttributesClassName for bound claims\n";
        errors.forbidden(&path, detail);
    }
    let requested = |spec: &PersistentVolumeClaimSpec| storage(spec.resources.as_ref().and_then(|resources| resources.requests.as_ref()));
    let capacity = storage(before.status.as_ref().and_then(|status| status.capacity.as_ref()));
    if requested(new) < requested(old) && requested(new) <= capacity {
        let path = path.child("resources").child("requests").child("storage");
        errors.forbidden(&path, "field can not be less than status.capacity");
    }
    super::immutable(errors, &Path::new("volumeMode"), &new.volume_mode, &old.volume_mode);
    attributes_class(errors, &path.child("volumeAttributesClassName"), new, before, features);
}

/// A class that the volume has got already cannot be taken away.
fn attributes_class(
    errors: &mut FieldErrors,
    path: &Path,
    new: &PersistentVolumeClaimSpec,
    before: &PersistentVolumeClaim,
    features: &Features,
) {
    let old = before.spec.as_ref().and_then(|spec| spec.volume_attributes_class_name.as_ref());
    if !features.has(Gate::VolumeAttributesClass) && new.volume_attributes_class_name.as_ref() != old {
        errors.forbidden(path, "update is forbidden when the VolumeAttributesClass feature gate is disabled");
    }
    let has_class = before.status.as_ref().is_some_and(|status| status.current_volume_attributes_class_name.is_some());
    if !has_class || new.volume_attributes_class_name.as_ref() == old {
        return;
    }
    let detail = |what: &str| format!("update to {what} is forbidden when status.currentVolumeAttributesClassName is not nil");
    match new.volume_attributes_class_name.as_deref() {
        None => errors.forbidden(path, &detail("nil")),
        Some("") => errors.forbidden(path, &detail("empty string")),
        Some(_) => {}
    }
}

const RESIZE_STATES: &[&str] =
    &["ControllerResizeInProgress", "ControllerResizeInfeasible", "NodeResizeInProgress", "NodeResizeInfeasible", "NodeResizePending"];

pub fn claim_status(errors: &mut FieldErrors, status: &PersistentVolumeClaimStatus) {
    let path = Path::new("status");
    for (name, quantity) in status.capacity.iter().flatten() {
        not_negative(errors, &path.child("capacity").key(name), quantity);
    }
    let states = path.child("allocatedResourceStatuses");
    for (name, state) in status.allocated_resource_statuses.iter().flatten() {
        resource_key(errors, &states, name);
        if !RESIZE_STATES.contains(&state.as_str()) {
            errors.not_supported(&states, name, RESIZE_STATES);
        }
    }
    let allocated = path.child("allocatedResources");
    for (name, quantity) in status.allocated_resources.iter().flatten() {
        if resource_key(errors, &allocated, name) {
            not_negative(errors, &allocated.key(name), quantity);
        }
    }
    if let Some(health) = &status.health_status {
        super::health::of_volume(errors, &path.child("healthStatus"), health.health_conditions.as_deref());
    }
}

fn not_negative(errors: &mut FieldErrors, path: &Path, quantity: &Quantity) {
    if let Some(value) = quantity::parse(&quantity.0).ok().map(|amount| amount.value()).filter(|value| *value < 0) {
        errors.invalid(path, value, "must be a valid resource quantity");
    }
}

/// Of the resources without a domain only storage is a claim's.
fn resource_key(errors: &mut FieldErrors, path: &Path, name: &str) -> bool {
    let problems = names::qualified_name(name);
    let is_native = !name.contains('/') || name.contains("kubernetes.io/");
    if problems.is_empty() && is_native && name != "storage" {
        errors.not_supported(path, name, &["storage"]);
        return false;
    }
    let is_right = problems.is_empty();
    each(errors, path, name, problems);
    is_right
}

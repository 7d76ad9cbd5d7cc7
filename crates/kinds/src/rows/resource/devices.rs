//! What claims for devices and their templates share (pkg/apis/resource).

use api::features::{Features, Gate};
use api::resource::v1::{DeviceRequest, DeviceSubRequest, DeviceToleration, ResourceClaimSpec};
use api::{FieldErrors, Path, names};
use serde_json::Value;

use super::parts;
use crate::changes;
use crate::defaults::set_text;
use crate::validation::keyed;
use crate::validation::{each, one_of_present};

const MAX_REQUESTS: usize = 32;
const MAX_CONSTRAINTS: usize = 32;
const MAX_ALTERNATIVES: usize = 8;
const MAX_TOLERATIONS: usize = 16;

pub fn default_spec(spec: &mut ResourceClaimSpec) {
    spec.devices.get_or_insert_default();
    for request in spec.devices.iter_mut().flat_map(|devices| devices.requests.iter_mut().flatten()) {
        if let Some(exact) = &mut request.exactly {
            set_text(&mut exact.allocation_mode, "ExactCount");
            if exact.allocation_mode.as_deref() == Some("ExactCount") {
                exact.count = exact.count.filter(|count| *count != 0).or(Some(1));
            }
            default_tolerations(&mut exact.tolerations);
        }
        for alternative in request.first_available.iter_mut().flatten() {
            set_text(&mut alternative.allocation_mode, "ExactCount");
            if alternative.allocation_mode.as_deref() == Some("ExactCount") {
                alternative.count = alternative.count.filter(|count| *count != 0).or(Some(1));
            }
            default_tolerations(&mut alternative.tolerations);
        }
    }
}

pub fn default_tolerations(tolerations: &mut Option<Vec<DeviceToleration>>) {
    for toleration in tolerations.iter_mut().flatten() {
        set_text(&mut toleration.operator, "Equal");
    }
}

pub fn spec(errors: &mut FieldErrors, path: &Path, spec: &ResourceClaimSpec, features: &Features) {
    let Some(devices) = &spec.devices else { return };
    let path = path.child("devices");
    let requests = devices.requests.as_deref().unwrap_or_default();
    keyed(
        errors,
        &path.child("requests"),
        Some(requests),
        MAX_REQUESTS,
        |request| &request.name,
        |errors, path, one| request(errors, path, one, features),
    );
    let constraints = devices.constraints.as_deref().unwrap_or_default();
    parts::list(errors, &path.child("constraints"), constraints, MAX_CONSTRAINTS, |errors, path, constraint| {
        request_names(errors, &path.child("requests"), constraint.requests.as_deref(), requests);
        match (&constraint.match_attribute, &constraint.distinct_attribute) {
            (Some(name), _) => parts::fully_qualified_name(errors, &path.child("matchAttribute"), name),
            (None, Some(name)) => parts::fully_qualified_name(errors, &path.child("distinctAttribute"), name),
            (None, None) if !features.has(Gate::DRAConsumableCapacity) => errors.required(&path.child("matchAttribute"), ""),
            (None, None) => {
                let detail = "exactly one of \"matchAttribute\" or \"distinctAttribute\" is required, but multiple fields are set";
                errors.required(path, detail);
            }
        }
    });
    let configurations = devices.config.as_deref().unwrap_or_default();
    parts::list(errors, &path.child("config"), configurations, parts::MAX_CONFIGURATIONS, |errors, path, configuration| {
        request_names(errors, &path.child("requests"), configuration.requests.as_deref(), requests);
        parts::configuration(errors, path, configuration.opaque.as_ref());
    });
}

/// Names of requests, or `REQUEST/ALTERNATIVE`.
pub fn request_names(errors: &mut FieldErrors, path: &Path, names: Option<&[String]>, requests: &[DeviceRequest]) {
    let names = names.unwrap_or_default();
    keyed(errors, path, Some(names), MAX_REQUESTS, |name| name, |errors, path, name| request_name(errors, path, name, requests));
}

pub fn request_name(errors: &mut FieldErrors, path: &Path, name: &str, requests: &[DeviceRequest]) {
    let detail = "must be the name of a request in the claim or the name of a request and a subrequest separated by '/'";
    let segments: Vec<&str> = name.split('/').collect();
    if segments.len() > 2 {
        return errors.invalid(path, name, detail);
    }
    for segment in &segments {
        each(errors, path, segment, names::dns_label(segment));
    }
    let is_there = requests.iter().filter(|request| request.name == segments[0]).any(|request| {
        let mut alternatives = request.first_available.iter().flatten();
        segments.get(1).is_none_or(|wanted| alternatives.any(|alternative| alternative.name == *wanted))
    });
    if !is_there {
        errors.invalid(path, name, detail);
    }
}

fn request(errors: &mut FieldErrors, path: &Path, request: &DeviceRequest, features: &Features) {
    each(errors, &path.child("name"), &request.name, names::dns_label(&request.name));
    let alternatives = request.first_available.as_deref().unwrap_or_default();
    let is_both = request.exactly.is_some() && !alternatives.is_empty();
    if is_both {
        errors.invalid(path, &Value::Null, "exactly one of `exactly` or `firstAvailable` is required, but multiple fields are set");
    } else if request.exactly.is_none() && alternatives.is_empty() {
        errors.required(path, "exactly one of `exactly` or `firstAvailable` is required");
    }
    if is_both && features.includes(changes::MESSAGES_1_35) {
        return;
    }
    let rule = |errors: &mut FieldErrors, path: &Path, one: &DeviceSubRequest| alternative(errors, path, one, features);
    keyed(errors, &path.child("firstAvailable"), Some(alternatives), MAX_ALTERNATIVES, |one| &one.name, rule);
    let (path, Some(exact)) = (path.child("exactly"), &request.exactly) else { return };
    parts::class_name(errors, &path.child("deviceClassName"), &exact.device_class_name);
    parts::selectors(errors, &path.child("selectors"), exact.selectors.as_deref(), features);
    count(errors, &path, exact.allocation_mode.as_deref(), exact.count);
    tolerations(errors, &path, exact.tolerations.as_deref(), features);
    parts::derived_attributes(errors, &path, exact.derived_attributes.as_deref(), features);
}

fn alternative(errors: &mut FieldErrors, path: &Path, alternative: &DeviceSubRequest, features: &Features) {
    each(errors, &path.child("name"), &alternative.name, names::dns_label(&alternative.name));
    parts::class_name(errors, &path.child("deviceClassName"), &alternative.device_class_name);
    parts::selectors(errors, &path.child("selectors"), alternative.selectors.as_deref(), features);
    count(errors, path, alternative.allocation_mode.as_deref(), alternative.count);
    tolerations(errors, path, alternative.tolerations.as_deref(), features);
    parts::derived_attributes(errors, path, alternative.derived_attributes.as_deref(), features);
}

fn count(errors: &mut FieldErrors, path: &Path, mode: Option<&str>, count: Option<i64>) {
    let (count, mode) = (count.unwrap_or(0), mode.unwrap_or_default());
    match mode {
        "All" if count != 0 => {
            errors.invalid(&path.child("count"), count, "must not be specified when allocationMode is 'All'");
        }
        "ExactCount" if count <= 0 => errors.invalid(&path.child("count"), count, "must be greater than zero"),
        mode => one_of_present(errors, &path.child("allocationMode"), Some(mode), &["All", "ExactCount"]),
    }
}

fn tolerations(errors: &mut FieldErrors, path: &Path, tolerations: Option<&[DeviceToleration]>, features: &Features) {
    parts::list(errors, &path.child("tolerations"), tolerations.unwrap_or_default(), MAX_TOLERATIONS, |errors, path, one| {
        parts::toleration(errors, path, one, features)
    });
}

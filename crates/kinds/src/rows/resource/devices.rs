//! What claims for devices and their templates share (pkg/apis/resource).

use api::resource::v1::{DeviceRequest, DeviceSubRequest, DeviceToleration, ResourceClaimSpec};
use api::{FieldErrors, Path, names};
use serde_json::Value;

use super::parts;
use crate::defaults::set_text;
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

fn default_tolerations(tolerations: &mut Option<Vec<DeviceToleration>>) {
    for toleration in tolerations.iter_mut().flatten() {
        set_text(&mut toleration.operator, "Equal");
    }
}

pub fn spec(errors: &mut FieldErrors, path: &Path, spec: &ResourceClaimSpec) {
    let Some(devices) = &spec.devices else { return };
    let path = path.child("devices");
    let requests = devices.requests.as_deref().unwrap_or_default();
    parts::set(errors, &path.child("requests"), requests, MAX_REQUESTS, |request| &request.name, request);
    let constraints = devices.constraints.as_deref().unwrap_or_default();
    parts::list(errors, &path.child("constraints"), constraints, MAX_CONSTRAINTS, |errors, path, constraint| {
        request_names(errors, &path.child("requests"), constraint.requests.as_deref(), requests);
        match (&constraint.match_attribute, &constraint.distinct_attribute) {
            (Some(name), _) => parts::fully_qualified_name(errors, &path.child("matchAttribute"), name),
            (None, Some(name)) => parts::fully_qualified_name(errors, &path.child("distinctAttribute"), name),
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
    parts::set(errors, path, names, MAX_REQUESTS, |name| name, |errors, path, name| request_name(errors, path, name, requests));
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

fn request(errors: &mut FieldErrors, path: &Path, request: &DeviceRequest) {
    each(errors, &path.child("name"), &request.name, names::dns_label(&request.name));
    let alternatives = request.first_available.as_deref().unwrap_or_default();
    match &request.exactly {
        None if alternatives.is_empty() => errors.required(path, "exactly one of `exactly` or `firstAvailable` is required"),
        Some(_) if !alternatives.is_empty() => {
            let detail = "exactly one of `exactly` or `firstAvailable` is required, but multiple fields are set";
            errors.invalid(path, &Value::Null, detail);
        }
        None => parts::set(errors, &path.child("firstAvailable"), alternatives, MAX_ALTERNATIVES, |one| &one.name, alternative),
        Some(exact) => {
            let path = path.child("exactly");
            parts::class_name(errors, &path.child("deviceClassName"), &exact.device_class_name);
            parts::selectors(errors, &path.child("selectors"), exact.selectors.as_deref());
            count(errors, &path, exact.allocation_mode.as_deref(), exact.count);
            tolerations(errors, &path, exact.tolerations.as_deref());
        }
    }
}

fn alternative(errors: &mut FieldErrors, path: &Path, alternative: &DeviceSubRequest) {
    each(errors, &path.child("name"), &alternative.name, names::dns_label(&alternative.name));
    parts::class_name(errors, &path.child("deviceClassName"), &alternative.device_class_name);
    parts::selectors(errors, &path.child("selectors"), alternative.selectors.as_deref());
    count(errors, path, alternative.allocation_mode.as_deref(), alternative.count);
    tolerations(errors, path, alternative.tolerations.as_deref());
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

fn tolerations(errors: &mut FieldErrors, path: &Path, tolerations: Option<&[DeviceToleration]>) {
    parts::list(errors, &path.child("tolerations"), tolerations.unwrap_or_default(), MAX_TOLERATIONS, parts::toleration);
}

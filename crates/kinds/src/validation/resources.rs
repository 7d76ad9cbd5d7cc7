//! Rules on resource names and amounts (pkg/apis/core/validation: ValidateContainerResourceRequirements and friends).

use std::collections::BTreeMap;

use api::core::v1::ResourceRequirements;
use api::quantity::{self, Amount};
use api::{FieldErrors, Path, Quantity, names};

use super::{NOT_NEGATIVE, detail, each};

pub type ResourceList = BTreeMap<String, Quantity>;

const STANDARD_CONTAINER: [&str; 3] = ["cpu", "memory", "ephemeral-storage"];

/// What quotas count beside the resources of containers.
const COUNTED: &[&str] = &[
    "pods",
    "services",
    "resourcequotas",
    "replicationcontrollers",
    "secrets",
    "persistentvolumeclaims",
    "configmaps",
    "services.nodeports",
    "services.loadbalancers",
];

const STANDARD_QUOTA: &[&str] = &[
    "cpu",
    "memory",
    "ephemeral-storage",
    "requests.cpu",
    "requests.memory",
    "requests.ephemeral-storage",
    "requests.storage",
    "limits.cpu",
    "limits.memory",
    "limits.ephemeral-storage",
];

pub fn is_huge_page(name: &str) -> bool {
    name.starts_with("hugepages-")
}

/// A resource that some device plugin brings.
pub fn is_extended(name: &str) -> bool {
    !is_native(name) && !name.starts_with("requests.") && names::qualified_name(&format!("requests.{name}")).is_empty()
}

fn is_native(name: &str) -> bool {
    !name.contains('/') || name.contains("kubernetes.io/")
}

/// Whether requests may be below limits.
pub fn is_overcommit_allowed(name: &str) -> bool {
    is_native(name) && !is_huge_page(name)
}

/// Whether a quota knows the name without a domain.
pub fn is_standard_quota(name: &str) -> bool {
    COUNTED.contains(&name) || STANDARD_QUOTA.contains(&name) || is_huge_page(name) || name.starts_with("requests.hugepages-")
}

/// Parses, and reports what is no quantity, negative, or broken where only whole things can be.
pub fn amount(errors: &mut FieldErrors, path: &Path, name: &str, quantity: &Quantity) -> Option<Amount> {
    let amount = match quantity::parse(&quantity.0) {
        Ok(amount) => amount,
        Err(error) => {
            errors.invalid(path, &quantity.0, &error.to_string());
            return None;
        }
    };
    if amount.sign() < 0 {
        errors.invalid(path, amount.to_string(), NOT_NEGATIVE);
    }
    if (COUNTED.contains(&name) || is_extended(name)) && !amount.is_integer() {
        errors.invalid(path, amount.to_string(), "must be an integer");
    }
    Some(amount)
}

/// The name of a resource in general: quotas, limit ranges, volumes. Answers with whether it is one.
pub fn resource_name(errors: &mut FieldErrors, path: &Path, name: &str) -> bool {
    let problems = names::qualified_name(name);
    let is_known = name.contains('/') || is_standard_quota(name) || name == "storage" || name.starts_with("count/");
    if problems.is_empty() && !is_known {
        errors.invalid(path, name, "must be a standard resource type or fully qualified");
        return false;
    }
    let is_right = problems.is_empty();
    each(errors, path, name, problems);
    is_right
}

pub fn container_resource_name(errors: &mut FieldErrors, path: &Path, name: &str) {
    resource_name(errors, path, name);
    if !name.contains('/') && !STANDARD_CONTAINER.contains(&name) && !is_huge_page(name) {
        errors.invalid(path, name, "must be a standard resource for containers");
    } else if !is_native(name) && !is_extended(name) {
        errors.invalid(path, name, "doesn't follow extended resource name standard");
    }
}

/// Whole pods have fewer resources than their containers.
fn pod_resource_name(errors: &mut FieldErrors, path: &Path, name: &str) {
    if resource_name(errors, path, name) && !matches!(name, "cpu" | "memory") && !is_huge_page(name) {
        errors.not_supported(path, name, &["cpu", "hugepages-", "memory"]);
    }
}

/// Requests and limits of a container.
pub fn requirements(errors: &mut FieldErrors, path: &Path, resources: Option<&ResourceRequirements>, claim_names: &[&str]) {
    let Some(resources) = resources else { return };
    requests_and_limits(errors, path, resources, container_resource_name);
    claims(errors, &path.child("claims"), resources, claim_names);
}

/// Requests and limits of a whole pod.
pub fn pod_requirements(errors: &mut FieldErrors, path: &Path, resources: &ResourceRequirements, claim_names: &[&str]) {
    requests_and_limits(errors, path, resources, pod_resource_name);
    claims(errors, &path.child("claims"), resources, claim_names);
}

type NameRule = fn(&mut FieldErrors, &Path, &str);

fn requests_and_limits(errors: &mut FieldErrors, path: &Path, resources: &ResourceRequirements, name_rule: NameRule) {
    let empty = ResourceList::new();
    let limits = resources.limits.as_ref().unwrap_or(&empty);
    let requests = resources.requests.as_ref().unwrap_or(&empty);
    list(errors, &path.child("limits"), limits, name_rule);
    let requests_path = path.child("requests");
    for (name, quantity) in requests {
        let request = entry(errors, &requests_path.key(name), name, quantity, name_rule);
        match limits.get(name) {
            Some(limit) => request_within_limit(errors, &requests_path, name, request, limit),
            None if !is_overcommit_allowed(name) => {
                errors.required(&path.child("limits"), "Limit must be set for non overcommitable resources");
            }
            None => {}
        }
        huge_page(errors, &requests_path.key(name), name, request);
    }
    huge_pages_alone(errors, path, limits.keys().chain(requests.keys()));
}

pub fn huge_pages_alone<'a>(errors: &mut FieldErrors, path: &Path, mut all: impl Iterator<Item = &'a String> + Clone) {
    if all.clone().any(|name| is_huge_page(name)) && !all.any(|name| matches!(name.as_str(), "cpu" | "memory")) {
        errors.forbidden(path, "HugePages require cpu or memory");
    }
}

/// A list of limits as containers have it, wherever it stands.
pub fn list(errors: &mut FieldErrors, path: &Path, list: &ResourceList, name_rule: NameRule) {
    for (name, quantity) in list {
        let amount = entry(errors, &path.key(name), name, quantity, name_rule);
        huge_page(errors, &path.key(name), name, amount);
    }
}

fn entry(errors: &mut FieldErrors, path: &Path, name: &str, quantity: &Quantity, name_rule: NameRule) -> Option<Amount> {
    name_rule(errors, path, name);
    amount(errors, path, name, quantity)
}

/// Huge pages come whole; their name has their size.
fn huge_page(errors: &mut FieldErrors, path: &Path, name: &str, amount: Option<Amount>) {
    let (Some(amount), Some(size)) = (amount, name.strip_prefix("hugepages-")) else { return };
    let size = quantity::parse(size).map_or(0, |size| size.value());
    if size <= 0 || amount.value() % size != 0 {
        errors.invalid(path, amount.to_string(), &format!("{amount} is not positive integer multiple of {name}"));
    }
}

fn request_within_limit(errors: &mut FieldErrors, path: &Path, name: &str, request: Option<Amount>, limit: &Quantity) {
    let (Some(request), Ok(limit)) = (request, quantity::parse(&limit.0)) else { return };
    if !is_overcommit_allowed(name) && request != limit {
        errors.invalid(path, request.to_string(), &format!("must be equal to {name} limit of {limit}"));
    } else if request > limit {
        errors.invalid(path, request.to_string(), &format!("must be less than or equal to {name} limit of {limit}"));
    }
}

/// References to the pod's claims, whole or by request: nothing twice.
fn claims(errors: &mut FieldErrors, path: &Path, resources: &ResourceRequirements, claim_names: &[&str]) {
    let mut seen: Vec<(&str, &str)> = Vec::new();
    for (index, claim) in resources.claims.iter().flatten().enumerate() {
        let path = path.index(index);
        let (name, request) = (claim.name.as_str(), claim.request.as_deref().unwrap_or_default());
        if name.is_empty() {
            errors.required(&path, "");
            continue;
        }
        if seen.contains(&(name, "")) {
            errors.duplicate(&path, name);
        } else if !request.is_empty() {
            each(errors, &path.child("request"), request, names::dns_label(request));
            if seen.contains(&(name, request)) {
                errors.duplicate(&path, format!("{name}/{request}"));
            }
        } else if seen.iter().any(|(seen, _)| *seen == name) {
            errors.duplicate(&path, name);
        }
        seen.push((name, request));
        if !claim_names.contains(&name) {
            errors.not_found(&path, name);
            let known = if claim_names.is_empty() { " which is empty".to_owned() } else { format!(": {}", claim_names.join(", ")) };
            detail(errors, &format!("must be one of the names in pod.spec.resourceClaims{known}"));
        }
    }
}

//! Rules on the status of a pod: what can become of it (pkg/apis/core/validation: ValidatePodStatusUpdate), and what stays in it.

use std::net::IpAddr;

use api::core::v1::{Container, ContainerStatus, Pod, PodCondition, PodIP, PodSpec, PodStatus};
use api::features::{Features, Gate};
use api::{FieldErrors, Path, names};

use super::container_status;
use crate::defaults::resource_list;
use crate::validation::addresses;
use crate::validation::{self, each, pod_meta, shown};

/// The address and the list say the same. Where they differ the address wins: its writer may not know the list.
fn default_ips(status: &mut PodStatus) {
    let first = status.pod_ips.iter().flatten().next().map(|first| &first.ip);
    match status.pod_ip.as_ref().filter(|ip| !ip.is_empty()) {
        None => status.pod_ip = first.cloned(),
        Some(ip) if first != Some(ip) => status.pod_ips = Some(vec![PodIP { ip: ip.clone() }]),
        Some(_) => {}
    }
}

/// A writer that knows nothing of observed generations leaves them as they were (upstream: preserveOldObservedGeneration).
pub fn keep_observed_generations(new: &mut PodStatus, old: Option<&PodStatus>) {
    let Some(old) = old else { return };
    let keep = |new: &mut Option<i64>, old: Option<i64>| {
        if new.unwrap_or(0) == 0 {
            *new = old;
        }
    };
    keep(&mut new.observed_generation, old.observed_generation);
    // A type may be there more than once: the first is kept for the first.
    let mut before: Vec<&PodCondition> = old.conditions.iter().flatten().collect();
    for condition in new.conditions.iter_mut().flatten() {
        if let Some(at) = before.iter().position(|known| known.type_ == condition.type_) {
            keep(&mut condition.observed_generation, before.remove(at).observed_generation);
        }
    }
}

/// PUT and PATCH of `status`.
pub fn validate(new: &Pod, old: &Pod, errors: &mut FieldErrors, features: &Features) {
    let (no_spec, no_status) = (PodSpec::default(), PodStatus::default());
    let (status, before) = (new.status.as_ref().unwrap_or(&no_status), old.status.as_ref().unwrap_or(&no_status));
    let (spec, old_spec) = (new.spec.as_ref().unwrap_or(&no_spec), old.spec.as_ref().unwrap_or(&no_spec));
    let annotations = Path::new("metadata").child("annotations");
    pod_meta::annotations_update(errors, &annotations, new.metadata.annotations.as_ref(), old.metadata.annotations.as_ref());
    let path = Path::new("status");
    conditions(errors, &path.child("conditions"), status);
    nominated(errors, &path.child("nominatedNodeName"), status, before, old_spec, features);
    if let Some(generation) = status.observed_generation.filter(|generation| *generation < 0) {
        errors.invalid(&path.child("observedGeneration"), generation, "must be a non-negative integer");
    }
    if status.qos_class != before.qos_class {
        errors.invalid(&path.child("qosClass"), &shown(&status.qos_class), validation::IMMUTABLE);
    }
    for (field, new, old) in [
        ("containerStatuses", &status.container_statuses, &before.container_statuses),
        ("initContainerStatuses", &status.init_container_statuses, &before.init_container_statuses),
        ("ephemeralContainerStatuses", &status.ephemeral_container_statuses, &before.ephemeral_container_statuses),
    ] {
        states(errors, &path.child(field), new.as_deref().unwrap_or_default(), old.as_deref().unwrap_or_default(), old_spec);
    }
    claims(errors, &path.child("resourceClaimStatuses"), status, spec);
    container_status::validate(errors, status, spec);
    validation::health::of_pod(errors, status);
    pod_ips(errors, &path, status, before, features);
    host_ips(errors, &path, status, before, features);
}

fn conditions(errors: &mut FieldErrors, path: &Path, status: &PodStatus) {
    for (index, condition) in status.conditions.iter().flatten().enumerate() {
        let path = path.index(index);
        if let Some(generation) = condition.observed_generation.filter(|generation| *generation < 0) {
            errors.invalid(&path.child("observedGeneration"), generation, "must be a non-negative integer");
        }
        each(errors, &path.child("Type"), &condition.type_, names::qualified_name(&condition.type_));
    }
}

fn nominated(errors: &mut FieldErrors, path: &Path, status: &PodStatus, before: &PodStatus, spec: &PodSpec, features: &Features) {
    let node = status.nominated_node_name.as_deref().unwrap_or_default();
    if node.is_empty() || status.nominated_node_name == before.nominated_node_name {
        return;
    }
    each(errors, path, node, names::dns_subdomain(node));
    if !spec.node_name.as_deref().unwrap_or_default().is_empty() && features.has(Gate::ClearingNominatedNodeNameAfterBinding) {
        errors.forbidden(path, "may not be set on pods that are already bound to a node");
    }
}

/// What has ended stays so, but where it restarts.
fn states(errors: &mut FieldErrors, path: &Path, new: &[ContainerStatus], old: &[ContainerStatus], spec: &PodSpec) {
    let all = || spec.containers.iter().chain(spec.init_containers.iter().flatten());
    let restarts_all =
        |container: &Container| container.restart_policy_rules.iter().flatten().any(|rule| rule.action == "RestartAllContainers");
    if all().any(restarts_all) {
        return;
    }
    for (index, before) in old.iter().enumerate() {
        let Some(ended) = before.state.as_ref().and_then(|state| state.terminated.as_ref()) else { continue };
        let mut namesakes = new.iter().filter(|status| status.name == before.name);
        let has_ended = namesakes.all(|after| after.state.as_ref().is_some_and(|state| state.terminated.is_some()));
        let may_restart = all().find(|c| c.name == before.name).is_some_and(|c| restarts(c, spec, ended.exit_code));
        if !has_ended && !may_restart {
            errors.forbidden(&path.index(index).child("state"), "may not be transitioned to non-terminated state");
        }
    }
}

fn restarts(container: &Container, spec: &PodSpec, exit_code: i32) -> bool {
    for rule in container.restart_policy_rules.iter().flatten().filter(|rule| rule.action == "Restart") {
        let Some(codes) = &rule.exit_codes else { continue };
        let is_listed = codes.values.iter().flatten().any(|code| *code == exit_code);
        if is_listed == (codes.operator == "In") {
            return true;
        }
    }
    match container.restart_policy.as_deref().or(spec.restart_policy.as_deref()) {
        Some("Never") => false,
        Some("OnFailure") => exit_code != 0,
        _ => true,
    }
}

fn claims(errors: &mut FieldErrors, path: &Path, status: &PodStatus, spec: &PodSpec) {
    let list = status.resource_claim_statuses.as_deref().unwrap_or_default();
    for (index, claim) in list.iter().enumerate() {
        let path = path.index(index);
        if !spec.resource_claims.iter().flatten().any(|known| known.name == claim.name) {
            errors.invalid(&path.child("name"), &claim.name, "must match the name of an entry in `spec.resourceClaims`");
        }
        if list.iter().take(index).any(|other| other.name == claim.name) {
            errors.duplicate(&path.child("name"), &claim.name);
        }
        if let Some(name) = &claim.resource_claim_name {
            each(errors, &path.child("resourceClaimName"), name, names::dns_subdomain(name));
        }
    }
}

fn pod_ips(errors: &mut FieldErrors, path: &Path, status: &PodStatus, before: &PodStatus, features: &Features) {
    let list = |status: &PodStatus| -> Vec<String> { status.pod_ips.iter().flatten().map(|ip| ip.ip.clone()).collect() };
    family(errors, &path.child("podIPs"), &list(status), &list(before), &shown(&status.pod_ips), features);
}

fn host_ips(errors: &mut FieldErrors, path: &Path, status: &PodStatus, before: &PodStatus, features: &Features) {
    let list = |status: &PodStatus| -> Vec<String> { status.host_ips.iter().flatten().map(|ip| ip.ip.clone()).collect() };
    let (ips, path) = (list(status), path.child("hostIPs"));
    if let Some(ip) = ips.first().filter(|ip| *ip != status.host_ip.as_deref().unwrap_or_default()) {
        errors.invalid(&path.index(0).child("ip"), ip, "must be equal to `hostIP`");
    }
    family(errors, &path, &ips, &list(before), &shown(&status.host_ips), features);
}

/// At most one address of each kind. Addresses that were there before may be written in any way.
fn family(errors: &mut FieldErrors, path: &Path, ips: &[String], before: &[String], value: &serde_json::Value, features: &Features) {
    for (index, ip) in ips.iter().enumerate().filter(|(_, ip)| !before.contains(ip)) {
        each(errors, &path.index(index), ip, addresses::ip(ip, features));
    }
    let is_v6 = |ip: &String| ip.parse::<IpAddr>().is_ok_and(|ip| ip.is_ipv6());
    let both = ips.len() == 2 && is_v6(&ips[0]) != is_v6(&ips[1]);
    if ips.len() > 1 && !both {
        errors.invalid(path, value, "may specify no more than one IP for each IP family");
    }
}

pub fn defaults(status: &mut PodStatus) {
    default_ips(status);
    let lists = [&mut status.container_statuses, &mut status.init_container_statuses, &mut status.ephemeral_container_statuses];
    for container in lists.into_iter().flatten().flatten() {
        resource_list(&mut container.allocated_resources);
        container.resources.iter_mut().flat_map(|resources| [&mut resources.limits, &mut resources.requests]).for_each(resource_list);
    }
}

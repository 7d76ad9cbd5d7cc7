//! Defaults of a pod's spec, in a Pod or in a template.

use std::collections::BTreeMap;

use api::core::v1::{Container, PodSpec};
use api::features::{Features, Gate};
use api::{Quantity, quantity};

use super::{containers, resource_list, set, set_text, volumes};
use crate::validation::pod_resources;
use crate::validation::resources::is_huge_page;

/// What Pods and templates have in common.
pub fn pod_spec(spec: &mut PodSpec) {
    set_text(&mut spec.dns_policy, "ClusterFirst");
    set_text(&mut spec.restart_policy, "Always");
    set_text(&mut spec.scheduler_name, "default-scheduler");
    set(&mut spec.termination_grace_period_seconds, 30);
    spec.security_context.get_or_insert_default();
    service_account(spec);
    for container in spec.containers.iter_mut().chain(spec.init_containers.iter_mut().flatten()) {
        containers::container(container);
    }
    for container in spec.ephemeral_containers.iter_mut().flatten() {
        containers::ephemeral(container);
    }
    for volume in spec.volumes.iter_mut().flatten() {
        volumes::volume(volume);
    }
    resource_list(&mut spec.overhead);
    if let Some(resources) = &mut spec.resources {
        resource_list(&mut resources.limits);
        resource_list(&mut resources.requests);
    }
}

/// What only Pods get: what is not set here follows the node or the namespace at creation.
pub fn pod(spec: &mut PodSpec, features: &Features) {
    set(&mut spec.enable_service_links, true);
    if spec.host_network == Some(true) {
        host_ports(&mut spec.containers);
        host_ports(spec.init_containers.as_deref_mut().unwrap_or_default());
    }
    for container in spec.containers.iter_mut().chain(spec.init_containers.iter_mut().flatten()) {
        if let Some(resources) = &mut container.resources {
            requests_from_limits(resources.limits.as_ref(), &mut resources.requests);
        }
    }
    if !features.has(Gate::PodLevelResourcesFixDefaulting) {
        pod_requests(spec);
    }
}

/// The old name of the field and the new one always say the same (pkg/apis/core/v1/conversion.go).
fn service_account(spec: &mut PodSpec) {
    let name = spec.service_account_name.as_deref().filter(|name| !name.is_empty());
    match (name, spec.service_account.as_deref()) {
        (Some(name), _) => spec.service_account = Some(name.to_owned()),
        (None, Some(old)) if !old.is_empty() => spec.service_account_name = Some(old.to_owned()),
        _ => {}
    }
}

/// On the host's network a port of the container is one of the host.
fn host_ports(containers: &mut [Container]) {
    for port in containers.iter_mut().flat_map(|container| container.ports.iter_mut().flatten()) {
        if port.host_port.unwrap_or(0) == 0 {
            port.host_port = Some(port.container_port);
        }
    }
}

type ResourceList = BTreeMap<String, Quantity>;

fn requests_from_limits(limits: Option<&ResourceList>, requests: &mut Option<ResourceList>) {
    let Some(limits) = limits.filter(|limits| !limits.is_empty()) else { return };
    let requests = requests.get_or_insert_default();
    for (name, limit) in limits {
        if !requests.contains_key(name) {
            requests.insert(name.clone(), limit.clone());
        }
    }
}

/// Requests of the pod as a whole, where it has limits: what its containers need at once, else the limit (KEP-2837).
fn pod_requests(spec: &mut PodSpec) {
    let Some(limits) = spec.resources.as_ref().and_then(|resources| resources.limits.clone()) else { return };
    for (name, limit) in limits.into_iter().filter(|(name, _)| is_huge_page(name) || name == "cpu" || name == "memory") {
        pod_request(spec, &name, Some(limit));
    }
}

/// Completes pod-level resources from the containers'. Only for new pods: a stored spec must not seem to change.
pub fn pod_resources(spec: &mut PodSpec, features: &Features) {
    if !pod_resources::is_set(spec) {
        return;
    }
    huge_page_limits(spec);
    let is_complete = features.has(Gate::PodLevelResourcesFixDefaulting);
    if !is_complete && spec.resources.iter().flat_map(|own| &own.limits).all(BTreeMap::is_empty) {
        return;
    }
    pod_request(spec, "cpu", None);
    pod_request(spec, "memory", None);
    pod_requests(spec);
    for (name, request) in spec.resources.as_ref().and_then(|own| own.requests.clone()).filter(|_| is_complete).unwrap_or_default() {
        if let ((sum, true), Ok(request)) = (pod_resources::limited(spec, &name), quantity::parse(&request.0)) {
            spec.resources.get_or_insert_default().limits.get_or_insert_default().entry(name).or_insert(sum.max(request).to_quantity());
        }
    }
}

fn huge_page_limits(spec: &mut PodSpec) {
    let containers = spec.containers.iter().chain(spec.init_containers.iter().flatten());
    let names = containers.filter_map(|container| container.resources.as_ref()?.limits.as_ref()).flat_map(BTreeMap::keys);
    for name in names.filter(|name| is_huge_page(name)).cloned().collect::<Vec<_>>() {
        let (sum, _) = pod_resources::limited(spec, &name);
        let own = spec.resources.get_or_insert_default();
        if !own.requests.as_ref().is_some_and(|requests| requests.contains_key(&name)) {
            own.limits.get_or_insert_default().entry(name).or_insert(sum.to_quantity());
        }
    }
}

fn pod_request(spec: &mut PodSpec, name: &str, limit: Option<Quantity>) {
    let Some(amount) = pod_resources::requested(spec, name).filter(|_| !is_huge_page(name)).map(quantity::Amount::to_quantity).or(limit)
    else {
        return;
    };
    spec.resources.get_or_insert_default().requests.get_or_insert_default().entry(name.to_owned()).or_insert(amount);
}

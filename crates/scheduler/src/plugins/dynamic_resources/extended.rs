//! Extended resources that a class of devices stands for: a pod asks for them as for those of device plugins, and on nodes without such a plugin it gets a
//! claim of its own for them (KEP-5004). Pure.

use api::core::v1::{Container, ContainerExtendedResourceRequest, PodSpec};
use api::meta::v1::{ObjectMeta, OwnerReference};
use api::resource::v1::{DeviceClaim, DeviceRequest, ExactDeviceRequest, ResourceClaim, ResourceClaimSpec};

use super::FINALIZER;
use crate::state::devices::FOR_RESOURCES;
use crate::state::{Cache, PodInfo};

/// The requests of the claim, and which container has what of them.
#[derive(Debug, Default)]
pub struct Wanted {
    pub requests: Vec<DeviceRequest>,
    pub mappings: Vec<ContainerExtendedResourceRequest>,
}

/// The pod's extended resources that a class stands for, each with the class.
pub fn backed<'p>(pod: &'p PodInfo, cluster: &Cache) -> Vec<(&'p str, String)> {
    let asked = pod.requests.extended.iter().filter(|(_, amount)| *amount > 0);
    asked.filter_map(|(name, _)| Some((&**name, cluster.devices.class_of(name)?.metadata.name.clone()?))).collect()
}

fn amount(container: &Container, resource: &str) -> i64 {
    let requests = container.resources.as_ref().and_then(|resources| resources.requests.as_ref());
    requests.and_then(|requests| api::quantity::parse(&requests.get(resource)?.0).ok()).map_or(0, |amount| amount.value())
}

/// Named by the places of the container and of the resource among all that the container asks for.
fn request(at: usize, container: &Container, resource: &str, class: &str, count: i64) -> DeviceRequest {
    let names = container.resources.iter().flat_map(|resources| resources.requests.iter().flatten());
    let place = names.map(|(name, _)| name).position(|name| name == resource).unwrap_or_default();
    let exactly = ExactDeviceRequest {
        device_class_name: class.to_owned(),
        allocation_mode: Some("ExactCount".into()),
        count: Some(count),
        ..ExactDeviceRequest::default()
    };
    DeviceRequest { name: format!("container-{at}-request-{place}"), exactly: Some(exactly), first_available: None }
}

pub fn wanted(spec: &PodSpec, resources: &[(&str, String)]) -> Wanted {
    let mut wanted = Wanted::default();
    let init = spec.init_containers.iter().flatten();
    // Those that end before the others start leave them their devices.
    let ends = init.clone().map(|container| container.restart_policy.as_deref() != Some("Always"));
    let containers: Vec<(&Container, bool)> =
        init.clone().zip(ends).chain(spec.containers.iter().map(|container| (container, false))).collect();
    for (resource, class) in resources {
        of_resource(&containers, resource, class, &mut wanted);
    }
    wanted.requests.sort_by(|one, other| one.name.cmp(&other.name));
    wanted
}

fn of_resource(containers: &[(&Container, bool)], resource: &str, class: &str, wanted: &mut Wanted) {
    let mapping = |container: &Container, request: &str| ContainerExtendedResourceRequest {
        container_name: container.name.clone(),
        resource_name: resource.to_owned(),
        request_name: request.to_owned(),
    };
    let asking = containers.iter().enumerate().filter(|(_, (container, _))| amount(container, resource) > 0);
    let lasting: Vec<(usize, i64, DeviceRequest)> = asking
        .clone()
        .filter(|(_, (_, ends))| !ends)
        .map(|(at, (container, _))| (at, amount(container, resource), request(at, container, resource, class, amount(container, resource))))
        .collect();
    wanted.mappings.extend(lasting.iter().map(|(at, _, request)| mapping(containers[*at].0, &request.name)));
    let mut more = Vec::new();
    for (at, (container, _)) in asking.filter(|(_, (_, ends))| *ends) {
        let mut missing = amount(container, resource);
        for (_, count, request) in lasting.iter().filter(|(other, ..)| *other > at) {
            if missing > 0 {
                wanted.mappings.push(mapping(container, &request.name));
                missing -= count;
            }
        }
        if missing > 0 {
            more.push((at, missing));
        }
    }
    // They run one after the other, so the greatest need covers all.
    if let Some((at, count)) = more.iter().rev().max_by_key(|(_, count)| *count) {
        let request = request(*at, containers[*at].0, resource, class, *count);
        wanted.mappings.extend(more.iter().map(|(at, _)| mapping(containers[*at].0, &request.name)));
        wanted.requests.push(request);
    }
    wanted.requests.extend(lasting.into_iter().map(|(.., request)| request));
}

pub fn claim(pod: &PodInfo, requests: Vec<DeviceRequest>) -> ResourceClaim {
    let owner = OwnerReference {
        api_version: "v1".into(),
        kind: "Pod".into(),
        name: pod.key.name.clone(),
        uid: pod.uid.clone(),
        controller: Some(true),
        block_owner_deletion: None,
    };
    let mut metadata = ObjectMeta {
        generate_name: Some(format!("{}-extended-resources-", pod.key.name)),
        namespace: Some(pod.key.namespace.clone()),
        owner_references: Some(vec![owner]),
        finalizers: Some(vec![FINALIZER.into()]),
        ..ObjectMeta::default()
    };
    api::volumes::annotate(&mut metadata, FOR_RESOURCES, "true");
    let devices = DeviceClaim { requests: Some(requests), ..DeviceClaim::default() };
    ResourceClaim { metadata, spec: Some(ResourceClaimSpec { devices: Some(devices) }), status: None }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn containers_share_what_they_do_not_need_at_once() {
        let container =
            |name: &str, gpus: i64| json!({"name": name, "resources": {"requests": {"cpu": "1", "example.com/gpu": gpus.to_string()}}});
        let check = |init: Value, containers: Value, requests: &[(&str, i64)], mappings: &[(&str, &str)]| {
            let spec = serde_json::from_value(json!({"initContainers": init, "containers": containers})).unwrap();
            let wanted = wanted(&spec, &[("example.com/gpu", "gpu".into())]);
            let seen: Vec<_> =
                wanted.requests.iter().map(|one| (one.name.as_str(), one.exactly.as_ref().unwrap().count.unwrap())).collect();
            assert_eq!(seen, requests);
            let seen: Vec<_> = wanted.mappings.iter().map(|one| (one.container_name.as_str(), one.request_name.as_str())).collect();
            assert_eq!(seen, mappings);
        };
        let (first, second) = ("container-0-request-1", "container-1-request-1");
        check(json!([]), json!([container("a", 2), container("b", 0)]), &[(first, 2)], &[("a", first)]);
        check(json!([container("i", 1)]), json!([container("a", 2)]), &[(second, 2)], &[("a", second), ("i", second)]);
        check(
            json!([container("i", 3)]),
            json!([container("a", 2)]),
            &[(first, 1), (second, 2)],
            &[("a", second), ("i", second), ("i", first)],
        );
        let greatest = "container-1-request-1";
        check(
            json!([container("i", 1), container("j", 4)]),
            json!([container("a", 0)]),
            &[(greatest, 4)],
            &[("i", greatest), ("j", greatest)],
        );
    }
}

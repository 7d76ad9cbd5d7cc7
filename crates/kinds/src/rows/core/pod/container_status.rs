//! What a pod's status says about each container's user, devices and image volumes.

use std::collections::HashSet;

use api::core::v1::{Container, ContainerStatus, LinuxContainerUser, PodExtendedResourceClaimStatus, PodSpec, PodStatus, ResourceStatus};
use api::{FieldErrors, Path, names};

use crate::validation::{at_most, each, each_int, one_of_present, required, required_text};

pub fn validate(errors: &mut FieldErrors, status: &PodStatus, spec: &PodSpec) {
    let extended = status.extended_resource_claim_status.as_ref();
    for (field, list, has_devices) in [
        ("status.containerStatuses", &status.container_statuses, true),
        ("status.initContainerStatuses", &status.init_container_statuses, true),
        ("status.ephemeralContainerStatuses", &status.ephemeral_container_statuses, false),
    ] {
        for (index, own) in list.iter().flatten().enumerate() {
            let path = |child: &str| Path::new(field).index(index).child(child);
            if let Some(linux) = own.user.as_ref().and_then(|user| user.linux.as_ref()) {
                user(errors, &path("user.linux"), linux, spec);
            }
            image_volumes(errors, || path("volumeMounts"), own);
            for (index, resource) in own.allocated_resources_status.iter().flatten().enumerate() {
                let path = path("allocatedResourcesStatus");
                if !has_devices {
                    errors.forbidden(&path, "must not be specified in container status");
                    break;
                }
                if let Some(container) = named(spec, &own.name) {
                    resource_name(errors, &path.index(index).child("name"), &resource.name, container, extended);
                }
                devices(errors, &path.index(index).child("resources"), resource);
            }
        }
    }
    if let Some(extended) = extended {
        extended_claim(errors, &Path::new("status.extendedResourceClaimStatus"), extended, spec);
    }
}

fn named<'a>(spec: &'a PodSpec, name: &str) -> Option<&'a Container> {
    spec.containers.iter().chain(spec.init_containers.iter().flatten()).find(|container| container.name == name)
}

fn requests(container: &Container, resource: &str) -> bool {
    container.resources.iter().flat_map(|resources| &resources.requests).any(|requests| requests.contains_key(resource))
}

fn user(errors: &mut FieldErrors, path: &Path, user: &LinuxContainerUser, spec: &PodSpec) {
    if spec.os.as_ref().is_some_and(|os| os.name == "windows") {
        return errors.forbidden(path, "cannot be set for a windows pod");
    }
    each_int(errors, &path.child("uid"), user.uid, names::id_number(user.uid));
    each_int(errors, &path.child("gid"), user.gid, names::id_number(user.gid));
    for (index, group) in user.supplemental_groups.iter().flatten().enumerate() {
        each_int(errors, &path.child("supplementalGroups").index(index), *group, names::id_number(*group));
    }
}

fn image_volumes(errors: &mut FieldErrors, path: impl Fn() -> Path, status: &ContainerStatus) {
    for (index, mount) in status.volume_mounts.iter().flatten().enumerate() {
        let Some(image) = mount.volume_status.as_ref().and_then(|volume| volume.image.as_ref()) else { continue };
        let path = path().index(index).child("volumeStatus.imageVolumeStatus.imageRef");
        required(errors, &path, &image.image_ref, "imageRef must not be empty");
        at_most(errors, &path, &image.image_ref, 256);
    }
}

fn resource_name(
    errors: &mut FieldErrors,
    path: &Path,
    name: &str,
    container: &Container,
    extended: Option<&PodExtendedResourceClaimStatus>,
) {
    let Some(reference) = name.strip_prefix("claim:") else {
        if !requests(container, name) {
            errors.invalid(path, name, "must match one of the container's resource requests");
        }
        return;
    };
    let (claim, request) = reference.split_once('/').unwrap_or((reference, ""));
    let mut claims = container.resources.iter().flat_map(|resources| resources.claims.iter().flatten());
    let mut mappings =
        extended.into_iter().filter(|status| status.resource_claim_name == claim).flat_map(|status| &status.request_mappings);
    if !claims.any(|own| own.name == claim && own.request.as_deref().unwrap_or_default() == request)
        && !mappings.any(|mapping| mapping.container_name == container.name && mapping.request_name == request)
    {
        let forms = "'claim:<claimName>/<request>' or 'claim:<claimName>' if request is empty";
        errors.invalid(path, name, &format!("must match one of the container's resource claims in a format {forms}"));
    }
}

fn devices(errors: &mut FieldErrors, path: &Path, resource: &ResourceStatus) {
    let mut seen = HashSet::new();
    for (index, device) in resource.resources.iter().flatten().enumerate() {
        let path = path.index(index);
        one_of_present(errors, &path.child("health"), device.health.as_deref().or(Some("")), &["Healthy", "Unhealthy", "Unknown"]);
        if let Some(message) = &device.message {
            required(errors, &path.child("message"), message, "must be non-empty if specified");
            at_most(errors, &path.child("message"), message, 1024);
        }
        if !seen.insert(&device.resource_id) {
            errors.duplicate(&path.child("resourceID"), &device.resource_id);
        }
    }
}

fn extended_claim(errors: &mut FieldErrors, path: &Path, status: &PodExtendedResourceClaimStatus, spec: &PodSpec) {
    if status.request_mappings.is_empty() {
        errors.required(&path.child("requestMappings"), "at least one request mapping is required");
    }
    let mut seen = HashSet::new();
    for (index, mapping) in status.request_mappings.iter().enumerate() {
        let (at, container, resource) = (path.child("requestMappings").index(index), &mapping.container_name, &mapping.resource_name);
        let rule = |what: &str, field: &str| {
            format!("must match the {what} of an entry in spec.initContainers.{field} or spec.containers.{field}")
        };
        match named(spec, container) {
            None => errors.invalid(&at.child("containerName"), container, &rule("name", "name")),
            Some(found) if requests(found, resource) => {}
            Some(_) => errors.invalid(&at.child("resourceName"), resource, &rule("extended resource name", "resources.requests")),
        }
        each(errors, &path.child("requestName"), &mapping.request_name, names::dns_label(&mapping.request_name));
        if !seen.insert((container, resource, &mapping.request_name)) {
            errors.duplicate(&at.child("containerName"), container);
            errors.duplicate(&at.child("resourceName"), resource);
        }
    }
    required_text(errors, &path.child("resourceClaimName"), &status.resource_claim_name, names::dns_subdomain);
}

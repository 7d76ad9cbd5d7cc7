//! The `resize` subresource of pods.

use std::collections::BTreeMap;

use api::core::v1::{Container, Pod, PodSpec, ResourceRequirements};
use api::features::{Features, Gate};
use api::{FieldErrors, Path, Quantity};

use crate::validation::{pod_meta, pod_resources};

/// PUT and PATCH of `resize`: only resources and resize policies are taken from what was sent.
pub fn prepare(new: &mut Pod, old: &Pod, features: &Features) {
    let sent = new.spec.take().unwrap_or_default();
    *new = old.clone();
    let spec = new.spec.get_or_insert_default();
    if features.has(Gate::InPlacePodLevelResourcesVerticalScaling) {
        spec.resources = sent.resources;
    }
    let merge = |old: &mut Vec<Container>, sent: Vec<Container>| {
        // Other containers than the pod's stay as they were sent, to be refused.
        if !old.iter().map(|old| &old.name).eq(sent.iter().map(|sent| &sent.name)) {
            *old = sent;
            return;
        }
        for (container, sent) in old.iter_mut().zip(sent) {
            (container.resources, container.resize_policy) = (sent.resources, sent.resize_policy);
        }
    };
    merge(&mut spec.containers, sent.containers);
    let sent = sent.init_containers.unwrap_or_default();
    if spec.init_containers.is_some() || !sent.is_empty() {
        merge(spec.init_containers.get_or_insert_default(), sent);
    }
}

/// Refuses other containers than the pod has, and says whether there were none.
fn same_containers(errors: &mut FieldErrors, field: &str, new: &[Container], old: &[Container]) -> bool {
    let path = Path::new("spec").child(field);
    if new.len() != old.len() {
        errors.forbidden(&path, &format!("{field} may not be added or removed on resize"));
        return false;
    }
    let count = errors.0.len();
    for index in (0..new.len()).filter(|index| new[*index].name != old[*index].name) {
        errors.forbidden(&path.index(index).child("name"), &format!("{field} may not be renamed or reordered on resize"));
    }
    errors.0.len() == count
}

/// A resize changes cpu and memory only, and never the class of service.
pub fn validate(new: &Pod, old: &Pod, errors: &mut FieldErrors, features: &Features) {
    let empty = PodSpec::default();
    let (spec, before) = (new.spec.as_ref().unwrap_or(&empty), old.spec.as_ref().unwrap_or(&empty));
    if let Some(reason) = refusal(old, before, features) {
        // The other errors are beside the point.
        errors.0.clear();
        return errors.forbidden(&Path::new("[]"), reason);
    }
    let (path, class) = (Path::new("spec"), super::qos::class(before, features));
    if super::qos::class(spec, features) != class {
        errors.invalid(&path, class, "Pod QOS Class may not change as a result of resizing");
    }
    let (inits, old_inits) = (spec.init_containers.as_deref().unwrap_or_default(), before.init_containers.as_deref().unwrap_or_default());
    if !same_containers(errors, "containers", &spec.containers, &before.containers)
        || !same_containers(errors, "initContainers", inits, old_inits)
    {
        return;
    }
    let count = errors.0.len();
    resized_pod(errors, &path, spec.resources.as_ref(), before.resources.as_ref());
    resized(errors, &path.child("containers"), &spec.containers, &before.containers, &path, "only cpu and memory resources are mutable");
    for (index, (new, old)) in inits.iter().zip(old_inits).enumerate() {
        resized_init(errors, &path.child("initContainers").index(index), new, old, features);
    }
    let mut rest = spec.clone();
    rest.containers.clone_from(&before.containers);
    rest.init_containers.clone_from(&before.init_containers);
    rest.resources.clone_from(&before.resources);
    if errors.0.len() == count && rest != *before {
        errors.forbidden(&path, "only cpu and memory resources are mutable");
    }
}

fn resized(errors: &mut FieldErrors, path: &Path, new: &[Container], old: &[Container], others_path: &Path, detail: &str) {
    for (index, (new, old)) in new.iter().zip(old).enumerate() {
        resized_one(errors, &path.index(index), new, old, others_path, detail);
    }
}

fn resized_one(errors: &mut FieldErrors, path: &Path, new: &Container, old: &Container, others_path: &Path, detail: &str) {
    let none = ResourceRequirements::default();
    let (resources, before) = (new.resources.as_ref().unwrap_or(&none), old.resources.as_ref().unwrap_or(&none));
    removed(errors, &path.child("resources"), resources, before, "resource");
    let kept = Container { resources: Some(others(resources, before)), ..new.clone() };
    let old = Container { resources: Some(others(before, before)), ..old.clone() };
    if kept != old {
        errors.forbidden(others_path, detail);
    }
}

fn resized_pod(errors: &mut FieldErrors, path: &Path, new: Option<&ResourceRequirements>, old: Option<&ResourceRequirements>) {
    let none = ResourceRequirements::default();
    match (new, old) {
        (None, None) => return,
        (None, Some(_)) => {
            errors.forbidden(&path.child("resources"), "pod-level resources cannot be removed");
            return;
        }
        (Some(new), Some(old)) => removed(errors, &path.child("resources"), new, old, "pod-level resource"),
        (Some(_), None) => {}
    }
    let (new, old) = (new.unwrap_or(&none), old.unwrap_or(&none));
    if others(new, old) != others(old, old) {
        errors.forbidden(path, "only cpu and memory resources are mutable at pod-level");
    }
}

type Amounts = BTreeMap<String, Quantity>;

fn removed(errors: &mut FieldErrors, path: &Path, new: &ResourceRequirements, old: &ResourceRequirements, what: &str) {
    let is_kept = |new: &Option<Amounts>, old: &Option<Amounts>| {
        old.iter().flatten().all(|(name, _)| new.as_ref().is_some_and(|new| new.contains_key(name)))
    };
    if !is_kept(&new.requests, &old.requests) {
        errors.forbidden(&path.child("requests"), &format!("{what} requests cannot be removed"));
    }
    if !is_kept(&new.limits, &old.limits) {
        errors.forbidden(&path.child("limits"), &format!("{what} limits cannot be removed"));
    }
}

/// The resources with cpu and memory as they were.
fn others(resources: &ResourceRequirements, old: &ResourceRequirements) -> ResourceRequirements {
    let kept = |new: &Option<Amounts>, old: &Option<Amounts>| -> Option<Amounts> {
        let mut list = new.clone().unwrap_or_default();
        for name in ["cpu", "memory"] {
            match old.as_ref().and_then(|old| old.get(name)) {
                Some(amount) => _ = list.insert(name.to_owned(), amount.clone()),
                None => _ = list.remove(name),
            }
        }
        Some(list)
    };
    ResourceRequirements {
        requests: kept(&resources.requests, &old.requests),
        limits: kept(&resources.limits, &old.limits),
        claims: resources.claims.clone(),
    }
}

fn refusal(pod: &Pod, spec: &PodSpec, features: &Features) -> Option<&'static str> {
    if pod_meta::is_mirror(&pod.metadata) {
        Some("static pods cannot be resized")
    } else if pod_resources::is_set(spec) && !features.has(Gate::InPlacePodLevelResourcesVerticalScaling) {
        Some(
            "resize of pods with pod-level resources is forbidden when InPlacePodLevelResourcesVerticalScalingEnabled feature gate is disabled",
        )
    } else {
        spec.os.as_ref().is_some_and(|os| os.name == "windows").then_some("windows pods cannot be resized")
    }
}

fn resized_init(errors: &mut FieldErrors, path: &Path, new: &Container, old: &Container, features: &Features) {
    if new != old && new.restart_policy.as_deref() != Some("Always") {
        if !features.has(Gate::InPlacePodVerticalScalingInitContainers) {
            return errors.forbidden(&Path::new("spec"), "resources for non-sidecar init containers are immutable");
        }
        if new.resize_policy.iter().flatten().any(|policy| policy.restart_policy == "RestartContainer") {
            errors.forbidden(path, "non-sidecar init containers with a resize policy of RestartContainer cannot be resized");
        }
    }
    resized_one(errors, path, new, old, path, "only cpu and memory resources for init or sidecar containers are mutable");
}

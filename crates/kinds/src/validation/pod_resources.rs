//! Rules on the resources of a whole pod: they must hold those of its containers (pkg/apis/core/validation: validatePodResources).

use api::core::v1::{Container, PodSpec, ResourceRequirements};
use api::quantity::{self, Amount};
use api::{FieldErrors, Path};

use super::resources::{self, ResourceList, is_huge_page};

pub fn check(errors: &mut FieldErrors, path: &Path, spec: &PodSpec) {
    let Some(resources) = &spec.resources else { return };
    let path = path.child("resources");
    if spec.os.as_ref().is_some_and(|os| os.name == "windows") {
        errors.forbidden(&path, "may not be set for a windows pod");
        return;
    }
    if resources.claims.is_some() {
        errors.forbidden(&path.child("claims"), "claims may not be set for Resources at pod-level");
    }
    let claims: Vec<_> = spec.resource_claims.iter().flatten().map(|claim| claim.name.as_str()).collect();
    resources::pod_requirements(errors, &path, resources, &claims);
    for (name, amount) in amounts(resources.requests.as_ref()) {
        let needed = aggregate(spec, name, |resources| resources.requests.as_ref());
        if needed > amount {
            let detail = format!("must be greater than or equal to aggregate container requests of {needed}");
            errors.invalid(&path.child("requests").key(name), amount.to_string(), &detail);
        }
    }
    for (name, amount) in amounts(resources.limits.as_ref()) {
        let needed = aggregate(spec, name, |resources| resources.limits.as_ref());
        if is_huge_page(name) && needed > amount {
            let detail = format!("must be greater than or equal to aggregate container limits of {needed}");
            errors.invalid(&path.child("limits").key(name), amount.to_string(), &detail);
        }
        for (index, container) in spec.containers.iter().enumerate() {
            let own = amount_of(container, name, |resources| resources.limits.as_ref());
            if let Some(own) = own.filter(|own| *own > amount) {
                let path = path.child("containers").index(index).key(name).child("limits");
                errors.invalid(&path, own.to_string(), &format!("must be less than or equal to pod limits of {amount}"));
            }
        }
    }
}

fn amounts(list: Option<&ResourceList>) -> impl Iterator<Item = (&String, Amount)> {
    list.into_iter().flatten().filter_map(|(name, quantity)| Some((name, quantity::parse(&quantity.0).ok()?)))
}

type Part = fn(&ResourceRequirements) -> Option<&ResourceList>;

fn amount_of(container: &Container, name: &str, part: Part) -> Option<Amount> {
    quantity::parse(&part(container.resources.as_ref()?)?.get(name)?.0).ok()
}

/// What the containers request at once, if any of them names the resource.
pub fn requested(spec: &PodSpec, name: &str) -> Option<Amount> {
    let part: Part = |resources| resources.requests.as_ref();
    let mut all = spec.containers.iter().chain(spec.init_containers.iter().flatten());
    all.any(|container| amount_of(container, name, part).is_some()).then(|| aggregate(spec, name, part))
}

/// What the containers need at once: main ones and sidecars together, or any init container with the sidecars before it.
fn aggregate(spec: &PodSpec, name: &str, part: Part) -> Amount {
    let of = |container: &Container| amount_of(container, name, part).unwrap_or_default();
    let (mut sidecars, mut peak) = (Amount::default(), Amount::default());
    for container in spec.init_containers.iter().flatten() {
        if container.restart_policy.as_deref() == Some("Always") {
            sidecars += of(container);
            peak = peak.max(sidecars);
        } else {
            peak = peak.max(sidecars + of(container));
        }
    }
    peak.max(spec.containers.iter().map(of).sum::<Amount>() + sidecars)
}

/// The containers' limits together, and whether every container has one.
pub fn limited(spec: &PodSpec, name: &str) -> (Amount, bool) {
    let part: Part = |resources| resources.limits.as_ref();
    let mut all = spec.containers.iter().chain(spec.init_containers.iter().flatten());
    (aggregate(spec, name, part), all.all(|container| amount_of(container, name, part).is_some()))
}

/// Whether the pod has a request or a limit of its own.
pub fn is_set(spec: &PodSpec) -> bool {
    spec.resources.iter().flat_map(|own| [&own.requests, &own.limits]).flatten().any(|list| !list.is_empty())
}

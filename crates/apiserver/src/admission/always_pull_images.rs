//! AlwaysPullImages: nobody uses an image that is on a node already without showing that he may pull it
//! (plugin/pkg/admission/alwayspullimages).

use api::core::v1::{Pod, PodSpec};
use api::{FieldErrors, Path, StatusError};
use base::Boxed;

use super::{AdmissionRequest, Operation, Plugin, forbid};

const ALWAYS: &str = "Always";

pub struct AlwaysPullImages;

/// Each policy of the spec, with its path.
fn policies(spec: &PodSpec) -> Vec<(Path, Option<&String>)> {
    let path = Path::new("spec");
    let mut found = Vec::new();
    macro_rules! add {
        ($name:literal, $containers:expr) => {
            found.extend(
                $containers.enumerate().map(|(at, c)| (path.child($name).index(at).child("imagePullPolicy"), c.image_pull_policy.as_ref())),
            )
        };
    }
    add!("initContainers", spec.init_containers.iter().flatten());
    add!("containers", spec.containers.iter());
    add!("ephemeralContainers", spec.ephemeral_containers.iter().flatten());
    let volumes = spec.volumes.iter().flatten().enumerate();
    found.extend(volumes.filter_map(|(at, volume)| {
        let image = volume.image.as_ref()?;
        Some((path.child("volumes").index(at).child("image").child("pullPolicy"), image.pull_policy.as_ref()))
    }));
    found
}

fn set(spec: &mut PodSpec) {
    let always = || Some(ALWAYS.to_owned());
    spec.init_containers.iter_mut().flatten().chain(&mut spec.containers).for_each(|c| c.image_pull_policy = always());
    spec.ephemeral_containers.iter_mut().flatten().for_each(|c| c.image_pull_policy = always());
    spec.volumes.iter_mut().flatten().filter_map(|v| v.image.as_mut()).for_each(|image| image.pull_policy = always());
}

fn images(spec: &PodSpec) -> Vec<&String> {
    let containers = spec.init_containers.iter().flatten().chain(&spec.containers).filter_map(|c| c.image.as_ref());
    containers.chain(spec.ephemeral_containers.iter().flatten().filter_map(|c| c.image.as_ref())).collect()
}

/// Updates without a new image are not its affair: pods from before it was enabled can still be labelled.
fn concerns(request: &AdmissionRequest<'_>) -> bool {
    let spec = |pod: Option<&Pod>| pod.and_then(|pod| pod.spec.clone()).unwrap_or_default();
    let brings_images = || {
        let (old, new) = (spec(request.old()), spec(request.get()));
        let known = images(&old);
        images(&new).iter().any(|image| !known.contains(image))
    };
    request.writes_pod() && (request.operation == Operation::Create || brings_images())
}

impl Plugin for AlwaysPullImages {
    fn name(&self) -> &'static str {
        "AlwaysPullImages"
    }

    fn mutate<'a>(&'a self, request: &'a mut AdmissionRequest<'_>) -> Boxed<'a, Result<(), StatusError>> {
        Box::pin(async move {
            if concerns(request)
                && let Some(spec) = request.get_mut::<Pod>().and_then(|pod| pod.spec.as_mut())
            {
                set(spec);
            }
            Ok(())
        })
    }

    fn validate<'a>(&'a self, request: &'a mut AdmissionRequest<'_>) -> Boxed<'a, Result<(), StatusError>> {
        Box::pin(async move {
            if !concerns(request) {
                return Ok(());
            }
            let mut errors = FieldErrors::default();
            if let Some(spec) = request.get::<Pod>().and_then(|pod| pod.spec.as_ref()) {
                for (path, policy) in policies(spec).iter().filter(|(_, policy)| policy.is_none_or(|policy| policy != ALWAYS)) {
                    errors.not_supported(path, policy.map_or("", String::as_str), &[ALWAYS]);
                }
            }
            errors.0.first().map_or(Ok(()), |error| Err(forbid(request, error.to_string())))
        })
    }
}

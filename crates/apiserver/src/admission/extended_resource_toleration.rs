//! ExtendedResourceToleration: pods that ask for a device tolerate the taint that keeps others off its nodes
//! (plugin/pkg/admission/extendedresourcetoleration).

use std::collections::BTreeSet;

use api::StatusError;
use api::core::v1::{Pod, PodSpec, Toleration};
use base::Boxed;
use kinds::validation::resources::is_extended;

use super::{AdmissionRequest, Plugin};

pub struct ExtendedResourceToleration;

fn tolerate(spec: &mut PodSpec) {
    let containers = spec.containers.iter().chain(spec.init_containers.iter().flatten());
    let requests = containers.filter_map(|c| c.resources.as_ref()?.requests.as_ref());
    let names: BTreeSet<String> = requests.flat_map(|list| list.keys()).filter(|name| is_extended(name)).cloned().collect();
    for name in names {
        let wanted =
            Toleration { key: Some(name), operator: Some("Exists".into()), effect: Some("NoSchedule".into()), ..Toleration::default() };
        let tolerations = spec.tolerations.get_or_insert_default();
        if !tolerations.contains(&wanted) {
            tolerations.push(wanted);
        }
    }
}

impl Plugin for ExtendedResourceToleration {
    fn name(&self) -> &'static str {
        "ExtendedResourceToleration"
    }

    fn mutate<'a>(&'a self, request: &'a mut AdmissionRequest<'_>) -> Boxed<'a, Result<(), StatusError>> {
        Box::pin(async move {
            if request.writes_pod()
                && let Some(spec) = request.get_mut::<Pod>().and_then(|pod| pod.spec.as_mut())
            {
                tolerate(spec);
            }
            Ok(())
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn devices_are_tolerated_once() {
        let mut spec: PodSpec = serde_json::from_value(json!({"containers": [
            {"name": "a", "resources": {"requests": {"example.com/gpu": "1", "cpu": "1"}}},
            {"name": "b", "resources": {"requests": {"example.com/gpu": "1", "example.com/disk": "1"}}}]}))
        .unwrap();
        tolerate(&mut spec);
        tolerate(&mut spec);
        let keys: Vec<String> = spec.tolerations.unwrap().into_iter().filter_map(|t| t.key).collect();
        assert_eq!(keys, ["example.com/disk", "example.com/gpu"]);
    }
}

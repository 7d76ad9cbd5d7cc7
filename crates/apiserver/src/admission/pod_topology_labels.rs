//! PodTopologyLabels: a pod that gets its node gets the labels with the node's zone and region too, so that its containers can be told (KEP-4742).

use std::collections::BTreeMap;

use api::StatusError;
use api::core::v1::{Binding, Node, Pod};
use api::meta::v1::ObjectMeta;
use base::Boxed;

use super::{AdmissionRequest, Operation, Plugin};
use crate::Objects;

const COPIED: [&str; 2] = ["topology.kubernetes.io/zone", "topology.kubernetes.io/region"];

pub struct PodTopologyLabels {
    objects: Objects,
    is_on: bool,
}

impl PodTopologyLabels {
    pub fn new(objects: Objects, is_on: bool) -> Self {
        Self { objects, is_on }
    }

    fn copy(&self, node: Option<&str>, to: &mut ObjectMeta) {
        let labels = node.and_then(|node| self.objects.labels::<Node>(None, node, "topology.kubernetes.io/"));
        add(to, &labels.unwrap_or_default());
    }
}

/// What the node says goes before what the pod's author wrote.
fn add(to: &mut ObjectMeta, of_node: &BTreeMap<String, String>) {
    for key in COPIED {
        if let Some(value) = of_node.get(key) {
            to.labels.get_or_insert_default().insert(key.to_owned(), value.clone());
        }
    }
}

impl Plugin for PodTopologyLabels {
    fn name(&self) -> &'static str {
        "PodTopologyLabels"
    }

    fn resources(&self) -> &'static [&'static str] {
        &["pods", "bindings"]
    }

    fn mutate<'a>(&'a self, request: &'a mut AdmissionRequest<'_>) -> Boxed<'a, Result<(), StatusError>> {
        Box::pin(async move {
            if !self.is_on || request.operation != Operation::Create || !request.info.group.is_empty() {
                return Ok(());
            }
            if request.subresource == "binding" || request.info.resource == "bindings" {
                if let Some(binding) = request.get_mut::<Binding>() {
                    self.copy(binding.target.name.as_deref(), &mut binding.metadata);
                }
            } else if request.subresource.is_empty()
                && let Some(pod) = request.get_mut::<Pod>()
                && let Some(node) = pod.spec.as_ref().and_then(|spec| spec.node_name.clone())
            {
                self.copy(Some(&node), &mut pod.metadata);
            }
            Ok(())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zone_and_region_alone() {
        let map =
            |pairs: &[(&str, &str)]| pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect::<BTreeMap<_, _>>();
        let mut meta = ObjectMeta { labels: Some(map(&[("app", "a"), (COPIED[0], "old")])), ..ObjectMeta::default() };
        add(&mut meta, &map(&[(COPIED[0], "z"), ("kubernetes.io/hostname", "n")]));
        assert_eq!(meta.labels, Some(map(&[("app", "a"), (COPIED[0], "z")])));
        let mut none = ObjectMeta::default();
        add(&mut none, &map(&[("kubernetes.io/hostname", "n")]));
        assert_eq!(none.labels, None);
    }
}

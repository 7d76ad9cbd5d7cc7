//! PodResizeValidator and NodeDeclaredFeatureValidator: reject a resize that the pod's node can never carry out.

use std::sync::Arc;

use api::core::v1::{Node, Pod, PodSpec};
use api::declared_features::RESIZES_INIT_CONTAINERS;
use api::meta::v1::StatusCause;
use api::quantity::Amount;
use api::{StatusError, quota};
use base::Boxed;

use super::{AdmissionRequest, Plugin, forbid};
use crate::Objects;
use crate::changes::RESIZE_ADMISSION;

pub struct PodResizeValidator(pub Objects);

pub struct NodeDeclaredFeatureValidator {
    pub objects: Objects,
    pub is_on: bool,
}

/// The new and the old spec, if the request resizes a scheduled pod.
fn resize<'r>(request: &'r AdmissionRequest<'_>) -> Option<(&'r PodSpec, &'r PodSpec)> {
    if request.subresource != "resize" {
        return None;
    }
    let (new, old) = (request.get::<Pod>()?.spec.as_ref()?, request.old::<Pod>()?.spec.as_ref()?);
    (new != old && !node_name(new).is_empty()).then_some((new, old))
}

fn node_name(spec: &PodSpec) -> &str {
    spec.node_name.as_deref().unwrap_or_default()
}

fn node(objects: &Objects, request: &AdmissionRequest<'_>, spec: &PodSpec) -> Result<Arc<Node>, StatusError> {
    objects.get::<Node>(None, node_name(spec)).ok_or_else(|| forbid(request, format!("node {:?} not found", node_name(spec))))
}

/// The cause type, which autoscalers act on, and the message.
fn infeasibility(spec: &PodSpec, node: &Node) -> Option<(&'static str, String)> {
    if let Some(os) = node.metadata.labels.as_ref().and_then(|labels| labels.get("kubernetes.io/os")).filter(|os| *os != "linux") {
        return Some(("UnsupportedPlatform", format!("pod resize is only supported on linux nodes, node {:?} is {os:?}", node_name(spec))));
    }
    let mut requests = quota::pod_requests(spec);
    quota::add_all(&mut requests, quota::amounts(spec.overhead.as_ref()));
    let allocatable = quota::amounts(node.status.as_ref().and_then(|status| status.allocatable.as_ref()));
    let excess = |name: &str| {
        let number = |amount: &Amount| if name == "cpu" { amount.milli_value() } else { amount.value() };
        let [requested, allocatable] = [&requests, &allocatable].map(|list| list.get(name).map_or(0, number));
        (requested > allocatable).then(|| format!("{name}, requested: {requested}, allocatable: {allocatable}"))
    };
    let excesses: Vec<String> = ["cpu", "memory"].into_iter().filter_map(excess).collect();
    (!excesses.is_empty()).then(|| ("NodeCapacity", format!("node didn't have enough allocatable resources: {}", excesses.join("; "))))
}

impl Plugin for PodResizeValidator {
    fn name(&self) -> &'static str {
        "PodResizeValidator"
    }

    fn resources(&self) -> &'static [&'static str] {
        &["pods"]
    }

    fn validate<'a>(&'a self, request: &'a mut AdmissionRequest<'_>) -> Boxed<'a, Result<(), StatusError>> {
        Box::pin(async move {
            let Some((spec, _)) = resize(request).filter(|_| request.features.includes(RESIZE_ADMISSION)) else { return Ok(()) };
            let node = node(&self.0, request, spec)?;
            let Some((cause, message)) = infeasibility(spec, &node) else { return Ok(()) };
            let mut error = forbid(request, message);
            error.0.details.get_or_insert_default().causes =
                Some(vec![StatusCause { reason: Some(cause.into()), ..StatusCause::default() }]);
            Err(error)
        })
    }
}

impl Plugin for NodeDeclaredFeatureValidator {
    fn name(&self) -> &'static str {
        "NodeDeclaredFeatureValidator"
    }

    fn resources(&self) -> &'static [&'static str] {
        &["pods"]
    }

    /// Unlike upstream, this allows pod-level resizes on any node: earlier releases perform them without declaring the feature.
    fn validate<'a>(&'a self, request: &'a mut AdmissionRequest<'_>) -> Boxed<'a, Result<(), StatusError>> {
        Box::pin(async move {
            let Some((spec, old)) = resize(request).filter(|_| self.is_on) else { return Ok(()) };
            let mut pairs = spec.init_containers.iter().flatten().zip(old.init_containers.iter().flatten());
            if pairs.all(|(new, old)| old.restart_policy.as_deref() == Some("Always") || new.resources == old.resources) {
                return Ok(());
            }
            let node = node(&self.objects, request, spec)?;
            if node.status.iter().flat_map(|status| status.declared_features.iter().flatten()).any(|name| name == RESIZES_INIT_CONTAINERS) {
                return Ok(());
            }
            let name = node_name(spec);
            Err(forbid(request, format!("pod update requires features {RESIZES_INIT_CONTAINERS} which are not available on node {name:?}")))
        })
    }
}

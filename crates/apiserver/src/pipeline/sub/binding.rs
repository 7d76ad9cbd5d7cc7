//! `pods/NAME/binding`: gives a pod its node (upstream: BindingREST in registry/core/pod/storage).

use api::StatusError;
use api::core::v1::{Binding, Pod, PodCondition};
use api::features::Gate;
use bytes::Bytes;
use http::Response;
use kinds::Object;

use super::super::body;
use super::super::call::Call;
use super::super::stages::{self, Step};
use super::super::update::{Current, check_uid, update_with};
use super::super::write::{self, Ownership};
use crate::admission::Operation;
use crate::transport::body::Body;
use crate::transport::response::method_not_allowed;

pub async fn create(call: &mut Call, bytes: &Bytes) -> Result<Response<Body>, StatusError> {
    let binding: Binding = body::typed(call, bytes, "v1", "Binding")?;
    if binding.metadata.name.as_deref().unwrap_or_default() != call.name() {
        return Err(StatusError::bad_request("name in URL does not match name in Binding object"));
    }
    let binding = admitted(call, call.name(), binding).await?;
    assign(call, &binding).await
}

/// POST of a Binding to `bindings`: admission sees that resource, the rest is as with its pod's `binding`.
pub async fn create_alone(call: &Call, bytes: &Bytes) -> Result<Response<Body>, StatusError> {
    let binding: Binding = body::typed(call, bytes, "v1", "Binding")?;
    let mut inner = call.shallow();
    inner.resource = call.core.table.now().find("", "v1", "pods").cloned().ok_or_else(method_not_allowed)?;
    inner.path.resource = "pods".into();
    inner.path.name = binding.metadata.name.clone();
    inner.path.subresource = Some("binding".into());
    let binding = admitted(call, inner.name(), binding).await?;
    assign(&mut inner, &binding).await
}

async fn assign(call: &mut Call, binding: &Binding) -> Result<Response<Body>, StatusError> {
    // Upstream's binding passes by the tracking of fields: a pod's node is nobody's.
    update_with(call, &mut |call, current| bound(call, current, binding), Ownership::Keep).await?;
    super::success(call, 201)
}

async fn admitted(call: &Call, name: &str, binding: Binding) -> Result<Binding, StatusError> {
    let mut errors = api::FieldErrors::default();
    let target = api::Path::new("target");
    if binding.target.kind.as_deref().is_some_and(|k| !k.is_empty() && k != "Node") {
        errors.not_supported(&target.child("kind"), binding.target.kind.as_deref().unwrap_or_default(), &["Node", "<empty>"]);
    }
    if binding.target.name.as_deref().unwrap_or_default().is_empty() {
        errors.required(&target.child("name"), "");
    }
    if !errors.is_empty() {
        return Err(StatusError::invalid("", "Binding", name, &errors));
    }
    stages::admit_body(call, Step::new(Operation::Create, name, call.is_dry_run()?), binding).await
}

fn bound(call: &mut Call, current: &Current, binding: &Binding) -> Result<Box<dyn Object>, StatusError> {
    let mut pod = current.object.get::<Pod>().cloned().ok_or_else(|| StatusError::internal("a binding is for pods"))?;
    let name = call.name();
    let refuse = |cause: String| Err(StatusError::conflict("", "pods/binding", name, &cause));
    check_uid(call, binding.metadata.uid.as_deref(), pod.metadata.uid.as_deref())?;
    if pod.metadata.deletion_timestamp.is_some() {
        return refuse(format!("pod {name} is being deleted, cannot be assigned to a host"));
    }
    let spec = pod.spec.get_or_insert_default();
    if let Some(node) = spec.node_name.as_deref().filter(|n| !n.is_empty()) {
        return refuse(format!("pod {name} is already assigned to node {node:?}"));
    }
    if spec.scheduling_gates.as_ref().is_some_and(|g| !g.is_empty()) {
        return refuse(format!("pod {name} has non-empty .spec.schedulingGates"));
    }
    spec.node_name.clone_from(&binding.target.name);
    if let Some(annotations) = &binding.metadata.annotations {
        pod.metadata.annotations.get_or_insert_default().extend(annotations.clone());
    }
    if let Some(labels) = binding.metadata.labels.as_ref().filter(|_| call.core.features.has(Gate::PodTopologyLabelsAdmission)) {
        pod.metadata.labels.get_or_insert_default().extend(labels.clone());
    }
    let status = pod.status.get_or_insert_default();
    // A promise of a node is void once there is one.
    if call.core.features.has(Gate::ClearingNominatedNodeNameAfterBinding) {
        status.nominated_node_name = None;
    }
    let conditions = status.conditions.get_or_insert_default();
    let scheduled = PodCondition {
        type_: "PodScheduled".into(),
        status: "True".into(),
        last_transition_time: Some(write::now()),
        ..PodCondition::default()
    };
    match conditions.iter_mut().find(|c| c.type_ == scheduled.type_) {
        Some(found) if found.status == "True" => {}
        Some(found) => *found = scheduled,
        None => conditions.push(scheduled),
    }
    pod.metadata.resource_version = None;
    Ok(Box::new(pod))
}

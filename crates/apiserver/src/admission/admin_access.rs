//! Access to devices that others use is for namespaces whose label allows it (pkg/registry/resource/utils.go).

use api::core::v1::Namespace;
use api::resource::v1::{ResourceClaim, ResourceClaimSpec, ResourceClaimTemplate};
use api::{FieldErrors, Path, StatusError};
use base::Boxed;

use super::{AdmissionRequest, Operation, Plugin};
use crate::Objects;

const LABEL: &str = "resource.kubernetes.io/admin-access";

pub struct AdminAccess(pub Objects);

fn asked(spec: &ResourceClaimSpec) -> Option<Path> {
    let mut requests = spec.devices.as_ref()?.requests.as_ref()?.iter();
    let index = requests.position(|request| request.exactly.as_ref().is_some_and(|exact| exact.admin_access == Some(true)))?;
    Some(Path::new("spec").child("devices").child("requests").index(index))
}

fn granted(claim: &ResourceClaim) -> Option<Path> {
    let results = claim.status.as_ref()?.allocation.as_ref()?.devices.as_ref()?.results.as_ref()?;
    let index = results.iter().position(|result| result.admin_access == Some(true))?;
    Some(Path::new("status").child("allocation").child("devices").child("results").index(index))
}

/// Where the write brings it in. What is there already may stay when the label goes.
fn brought(request: &AdmissionRequest<'_>) -> Option<Path> {
    match (request.operation, request.get::<ResourceClaim>()) {
        (Operation::Create, Some(claim)) => asked(claim.spec.as_ref()?),
        (Operation::Create, None) => asked(request.get::<ResourceClaimTemplate>()?.spec.as_ref()?.spec.as_ref()?),
        (_, claim) => granted(claim?).filter(|_| request.old().and_then(granted).is_none()),
    }
}

impl Plugin for AdminAccess {
    fn name(&self) -> &'static str {
        "AdminAccess"
    }

    fn group(&self) -> Option<&'static str> {
        Some("resource.k8s.io")
    }

    fn validate<'a>(&'a self, request: &'a mut AdmissionRequest<'_>) -> Boxed<'a, Result<(), StatusError>> {
        Box::pin(async move {
            let Some(path) = brought(request) else { return Ok(()) };
            // From the store: the label is often set just before.
            let labels = self.0.read::<Namespace>(None, request.namespace).await?.and_then(|namespace| namespace.metadata.labels);
            if labels.is_some_and(|labels| labels.get(LABEL).is_some_and(|value| value == "true")) {
                return Ok(());
            }
            let mut errors = FieldErrors::default();
            let detail = format!("admin access to devices requires the `{LABEL}: true` label on the containing namespace");
            errors.forbidden(&path.child("adminAccess"), &detail);
            Err(StatusError::invalid(request.info.group, request.info.kind, request.name, &errors))
        })
    }
}

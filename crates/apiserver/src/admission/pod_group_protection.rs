//! PodGroupProtection: a PodGroup stays until its pods are gone (plugin/pkg/admission/scheduling/podgroupprotection).

use api::StatusError;
use api::scheduling::v1beta1::PodGroup;
use base::Boxed;

use super::storage::protect;
use super::{AdmissionRequest, Operation, Plugin};

pub struct PodGroupProtection;

impl Plugin for PodGroupProtection {
    fn name(&self) -> &'static str {
        "PodGroupProtection"
    }

    fn resources(&self) -> &'static [&'static str] {
        &["podgroups"]
    }

    fn mutate<'a>(&'a self, request: &'a mut AdmissionRequest<'_>) -> Boxed<'a, Result<(), StatusError>> {
        Box::pin(async move {
            if request.operation == Operation::Create
                && request.subresource.is_empty()
                && let Some(group) = request.get_mut::<PodGroup>()
            {
                protect(&mut group.metadata, "scheduling.k8s.io/podgroup-protection");
            }
            Ok(())
        })
    }
}

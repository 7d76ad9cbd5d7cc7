//! AlwaysAdmit does nothing, AlwaysDeny refuses every write: for those who test other parts (plugin/pkg/admission/admit and deny).

use api::StatusError;
use base::Boxed;

use super::{AdmissionRequest, Plugin, forbid};

pub struct AlwaysAdmit;

impl Plugin for AlwaysAdmit {
    fn name(&self) -> &'static str {
        "AlwaysAdmit"
    }
}

pub struct AlwaysDeny;

impl Plugin for AlwaysDeny {
    fn name(&self) -> &'static str {
        "AlwaysDeny"
    }

    fn mutate<'a>(&'a self, request: &'a mut AdmissionRequest<'_>) -> Boxed<'a, Result<(), StatusError>> {
        Box::pin(async move { Err(forbid(request, "admission control is denying all modifications")) })
    }
}

//! Rejects `minReplicas: 0` while the HPAScaleToZero feature gate is off.

use api::autoscaling::{v1, v2};
use api::{FieldErrors, Path, StatusError};
use base::Boxed;

use super::{AdmissionRequest, Plugin};

pub struct DenyScaleToZero;

fn has_zero_minimum(v1: Option<&v1::HorizontalPodAutoscaler>, v2: Option<&v2::HorizontalPodAutoscaler>) -> bool {
    v1.is_some_and(|hpa| hpa.spec.min_replicas == Some(0)) || v2.is_some_and(|hpa| hpa.spec.min_replicas == Some(0))
}

impl Plugin for DenyScaleToZero {
    fn name(&self) -> &'static str {
        "DenyScaleToZero"
    }

    fn group(&self) -> Option<&'static str> {
        Some("autoscaling")
    }

    fn validate<'a>(&'a self, request: &'a mut AdmissionRequest<'_>) -> Boxed<'a, Result<(), StatusError>> {
        Box::pin(async move {
            // An autoscaler that was created with the gate on stays writable.
            if !has_zero_minimum(request.get(), request.get()) || has_zero_minimum(request.old(), request.old()) {
                return Ok(());
            }
            let mut errors = FieldErrors::default();
            errors.invalid(&Path::new("spec").child("minReplicas"), 0, "must be greater than or equal to 1");
            Err(StatusError::invalid(request.info.group, request.info.kind, request.name, &errors))
        })
    }
}

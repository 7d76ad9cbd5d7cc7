//! DenyServiceExternalIPs: whoever may write a Service cannot take over the traffic to an address by naming it
//! (plugin/pkg/admission/network/denyserviceexternalips).

use api::StatusError;
use api::core::v1::Service;
use base::Boxed;

use super::{AdmissionRequest, Plugin, forbid};

pub struct DenyServiceExternalIPs;

fn addresses(service: Option<&Service>) -> Vec<String> {
    service.and_then(|s| s.spec.as_ref()).and_then(|spec| spec.external_ips.clone()).unwrap_or_default()
}

impl Plugin for DenyServiceExternalIPs {
    fn name(&self) -> &'static str {
        "DenyServiceExternalIPs"
    }

    fn validate<'a>(&'a self, request: &'a mut AdmissionRequest<'_>) -> Boxed<'a, Result<(), StatusError>> {
        Box::pin(async move {
            if !request.is("", "services") {
                return Ok(());
            }
            // What a Service has already it may keep.
            let known = addresses(request.old());
            if addresses(request.get()).iter().all(|address| known.contains(address)) {
                return Ok(());
            }
            Err(forbid(request, "Use of external IPs is denied by admission control"))
        })
    }
}

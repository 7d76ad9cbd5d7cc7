//! Warns about an Ingress that the built-in ingress controller will not serve as written. Never rejects one.

use std::sync::Arc;

use api::StatusError;
use api::networking::v1::{Ingress, IngressClass};
use base::Boxed;

use super::{AdmissionRequest, Plugin};
use crate::Objects;

/// Supplied by the binary, because components do not depend on each other.
pub type IngressCheck = fn(&Ingress, &[Arc<IngressClass>]) -> Vec<String>;

pub struct IngressWarnings {
    pub objects: Objects,
    pub check: IngressCheck,
}

impl Plugin for IngressWarnings {
    fn name(&self) -> &'static str {
        "IngressWarnings"
    }

    fn resources(&self) -> &'static [&'static str] {
        &["ingresses"]
    }

    fn validate<'a>(&'a self, request: &'a mut AdmissionRequest<'_>) -> Boxed<'a, Result<(), StatusError>> {
        Box::pin(async move {
            let Some(ingress) = request.get::<Ingress>().filter(|_| request.subresource.is_empty()).cloned() else { return Ok(()) };
            let (check, classes) = (self.check, self.objects.list::<IngressClass>(None));
            // It compiles regular expressions.
            let warnings = tokio::task::spawn_blocking(move || check(&ingress, &classes)).await;
            request.record.warn(warnings.unwrap_or_default());
            Ok(())
        })
    }
}

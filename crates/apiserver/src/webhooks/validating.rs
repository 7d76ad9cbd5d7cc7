//! ValidatingAdmissionWebhook: all webhooks are asked at once, and each may say no.

use std::sync::Arc;

use api::StatusError;
use api::admissionregistration::v1::ValidatingWebhookConfiguration;
use base::Boxed;

use super::call::{Refusal, Versioned, answered, ask, concerns, unanswered, wants};
use super::configured::{Configured, Hook, applicable};
use crate::admission::manifests::Manifests;
use crate::admission::matching::Equivalents;
use crate::admission::{AdmissionRequest, Plugin};
use crate::auth::Authorizer;
use crate::callouts::{Callouts, Logins};
use crate::metrics::admission::{AdmissionMetrics, VALIDATING};

const ANNOTATION: &str = "failed-open.validating.webhook.admission.k8s.io";

pub struct Validating(Configured, AdmissionMetrics);

impl Validating {
    pub fn new(
        manifests: Arc<Manifests>,
        callouts: Arc<Callouts>,
        authorizer: Arc<dyn Authorizer>,
        logins: Logins,
        meters: AdmissionMetrics,
    ) -> Self {
        Self(Configured::new(manifests, callouts, authorizer, logins), meters)
    }
}

impl Plugin for Validating {
    fn name(&self) -> &'static str {
        "ValidatingAdmissionWebhook"
    }

    fn validate<'a>(&'a self, request: &'a mut AdmissionRequest<'_>) -> Boxed<'a, Result<(), StatusError>> {
        Box::pin(async move {
            let hooks = self.0.hooks::<ValidatingWebhookConfiguration>();
            let hooks = applicable(&hooks, request);
            if hooks.is_empty() {
                return Ok(());
            }
            request.show_version();
            let mut equivalents = Equivalents::default();
            let mut asked: Vec<(&Hook, Arc<Versioned>)> = Vec::new();
            for hook in hooks {
                let Some(resource) = concerns(hook, &mut equivalents, &self.0.objects, request).await? else { continue };
                let known = asked.iter().map(|(_, versioned)| versioned).find(|known| Arc::ptr_eq(&known.resource, &resource)).cloned();
                let versioned = match known {
                    Some(known) => known,
                    None => Arc::new(Versioned::new(&self.0.callouts, request, resource).await?),
                };
                if wants(hook, self.0.authorizer.as_ref(), request, &versioned).await? {
                    asked.push((hook, versioned));
                }
            }
            let request = &*request;
            if asked.is_empty() {
                return Ok(());
            }
            let started = base::clock::monotonic();
            let answers = asked.iter().enumerate().map(|(index, (hook, versioned))| judge(hook, index, request, versioned, &self.1));
            let answers = futures::future::join_all(answers).await;
            request.record.wait(started.elapsed());
            answers.into_iter().collect()
        })
    }
}

async fn judge(
    hook: &Hook,
    index: usize,
    request: &AdmissionRequest<'_>,
    versioned: &Versioned,
    meters: &AdmissionMetrics,
) -> Result<(), StatusError> {
    let started = base::clock::monotonic();
    let said = ask(hook, request, versioned, false).await;
    meters.webhook(&hook.name, VALIDATING, request.operation, answered(hook, &said), started.elapsed());
    match said {
        Ok(_) => Ok(()),
        Err(Refusal::Denied(error)) => Err(error),
        Err(Refusal::Failed(cause)) => unanswered(hook, request, &cause, format!("{ANNOTATION}/round_0_index_{index}")),
    }
}

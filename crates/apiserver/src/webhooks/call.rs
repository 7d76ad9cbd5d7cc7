//! Whether a webhook is to be asked about a write, and what it answers.

use std::sync::Arc;

use api::StatusError;
use serde_json::Value;

use super::configured::Hook;
use super::review::{self, Answer, Shown};
use crate::Objects;
use crate::admission::matching::{Equivalents, matched};
use crate::admission::{AdmissionRequest, forbid};
use crate::auth::Authorizer;
use crate::callouts::Callouts;
use crate::metrics::admission::Answered;
use crate::pipeline::between;
use crate::policies::{Answers, Subject, own_resource};
use crate::table::Resource;

/// Why a webhook's answer is no yes.
pub enum Refusal {
    /// It gave none that can be used: its failure policy decides.
    Failed(String),
    Denied(StatusError),
}

impl From<StatusError> for Refusal {
    fn from(error: StatusError) -> Self {
        Self::Denied(error)
    }
}

/// The resource by which the webhook wants to hear of the request; `None`: it does not.
pub async fn concerns(
    hook: &Hook,
    equivalents: &mut Equivalents,
    objects: &Objects,
    request: &AdmissionRequest<'_>,
) -> Result<Option<Arc<Resource>>, StatusError> {
    let Some(resource) = matched(hook.rules.iter(), hook.takes_equivalent, equivalents, objects, request) else { return Ok(None) };
    let selectors = hook.selectors.as_ref().map_err(|error| StatusError::internal(format!("webhook {:?}: {error}", hook.name)))?;
    Ok(selectors.choose(objects, request).await?.then_some(resource))
}

/// The objects of a request in one of their versions.
pub struct Versioned {
    pub resource: Arc<Resource>,
    pub object: Arc<Value>,
    pub old: Arc<Value>,
    /// Whether they had to be converted.
    pub is_other: bool,
}

impl Versioned {
    pub async fn new(callouts: &Callouts, request: &AdmissionRequest<'_>, resource: Arc<Resource>) -> Result<Self, StatusError> {
        let object = request.object.as_ref().map_or_else(Arc::default, |draft| draft.json().clone());
        let old = request.old.map_or_else(Arc::default, |draft| draft.json().clone());
        let some = if object.is_null() { &old } else { &object };
        // Bodies of subresources are of one version, whatever that of their object.
        let is_other = resource.api_version != request.resource.api_version && some["kind"] == request.info.kind;
        if !is_other {
            return Ok(Self { resource, object, old, is_other });
        }
        let object = converted(callouts, request.resource, &resource, object).await?;
        let old = converted(callouts, request.resource, &resource, old).await?;
        Ok(Self { resource, object, old, is_other })
    }
}

async fn converted(callouts: &Callouts, from: &Resource, to: &Resource, value: Arc<Value>) -> Result<Arc<Value>, StatusError> {
    if value.is_null() { Ok(value) } else { between(callouts, from, to, Value::clone(&value)).await.map(Arc::new) }
}

/// Whether the webhook's match conditions hold. Where that cannot be told, its failure policy decides.
pub async fn wants(
    hook: &Hook,
    authorizer: &dyn Authorizer,
    request: &AdmissionRequest<'_>,
    versioned: &Versioned,
) -> Result<bool, StatusError> {
    let held = match &hook.conditions {
        Ok(conditions) if conditions.is_empty() => return Ok(true),
        Ok(conditions) => {
            let Versioned { resource, object, old, .. } = versioned;
            let about = Value::Object(request.described(resource, if object.is_null() { old } else { object }));
            let subject = Subject { object, old, request: &about, namespace: &Value::Null, params: &Value::Null };
            conditions.hold(&subject, &Answers::new(authorizer, request.user, own_resource(request))).await
        }
        Err(cause) => Err(cause.clone()),
    };
    held.or_else(|cause| {
        tracing::warn!(webhook = hook.name, configuration = hook.configuration, cause, "its match conditions cannot be evaluated");
        if hook.is_optional { Ok(false) } else { Err(forbid(request, cause)) }
    })
}

/// Asks, and notes what the webhook has to say beside its answer.
pub async fn ask(hook: &Hook, request: &AdmissionRequest<'_>, versioned: &Versioned, may_change: bool) -> Result<Answer, Refusal> {
    if request.dry_run && !hook.takes_dry_runs {
        let message = format!("admission webhook {:?} does not support dry run", hook.name);
        return Err(Refusal::Denied(StatusError::bad_request(message)));
    }
    let (remote, path, authorization) =
        hook.server.as_ref().map_err(|cause| Refusal::Failed(format!("could not get REST client: {cause}")))?;
    let uid = uuid::Uuid::new_v4().to_string();
    let shown = Shown { resource: &versioned.resource, object: &versioned.object, old: &versioned.old };
    let question = review::question(hook.version, &uid, request, &shown)?;
    let bytes = remote
        .post_as(path, question, hook.timeout, authorization.as_ref())
        .await
        .map_err(|error| Refusal::Failed(format!("failed to call webhook: {error}")))?;
    let answer = review::answer(&bytes, hook.version, &uid, may_change)
        .map_err(|cause| Refusal::Failed(format!("received invalid webhook response: {cause}")))?;
    for (key, value) in &answer.annotations {
        request.record.annotate(format!("{}/{key}", hook.name), value.as_str());
    }
    request.record.warn(answer.warnings.iter().cloned());
    if answer.is_allowed { Ok(answer) } else { Err(Refusal::Denied(review::denial(&hook.name, answer.status))) }
}

/// For metrics.
pub fn answered<T>(hook: &Hook, said: &Result<T, Refusal>) -> Answered {
    match said {
        Ok(_) => Answered::Yes,
        Err(Refusal::Denied(error)) => Answered::No(error.code()),
        Err(Refusal::Failed(_)) => Answered::Nothing { goes_on: hook.is_optional },
    }
}

/// The end of a write that needed the webhook, or nothing where it may go on without. `key` is noted then.
pub fn unanswered(hook: &Hook, request: &AdmissionRequest<'_>, cause: &str, key: String) -> Result<(), StatusError> {
    let message = format!("failed calling webhook {:?}: {cause}", hook.name);
    tracing::warn!(webhook = hook.name, configuration = hook.configuration, ignored = hook.is_optional, "{message}");
    if !hook.is_optional {
        return Err(StatusError::internal(message));
    }
    request.record.annotate(key, hook.name.as_str());
    Ok(())
}

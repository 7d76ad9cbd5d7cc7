//! MutatingAdmissionWebhook: one webhook after the other may change the object by a JSON patch.

use std::sync::Arc;

use api::StatusError;
use api::admissionregistration::v1::MutatingWebhookConfiguration;
use base::Boxed;
use serde_json::{Value, json};

use super::call::{Refusal, Versioned, answered, ask, concerns, unanswered, wants};
use super::configured::{Configured, Hook, applicable};
use crate::admission::manifests::Manifests;
use crate::admission::matching::Equivalents;
use crate::admission::{AdmissionRequest, Plugin};
use crate::audit::Trail;
use crate::auth::Authorizer;
use crate::callouts::{Callouts, Logins};
use crate::metrics::admission::{ADMIT, AdmissionMetrics};
use crate::pipeline::between;

const NAME: &str = "MutatingAdmissionWebhook";
const MUTATION: &str = "mutation.webhook.admission.k8s.io";
const PATCH: &str = "patch.webhook.admission.k8s.io";

pub struct Mutating(Configured, AdmissionMetrics);

impl Mutating {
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

impl Plugin for Mutating {
    fn name(&self) -> &'static str {
        NAME
    }

    fn mutate<'a>(&'a self, request: &'a mut AdmissionRequest<'_>) -> Boxed<'a, Result<(), StatusError>> {
        Box::pin(async move {
            let hooks = self.0.hooks::<MutatingWebhookConfiguration>();
            let hooks = applicable(&hooks, request);
            if hooks.is_empty() {
                return Ok(());
            }
            request.show_version();
            let (mut equivalents, mut has_asked) = (Equivalents::default(), false);
            for (index, hook) in hooks.iter().enumerate() {
                let Some(resource) = concerns(hook, &mut equivalents, &self.0.objects, request).await? else { continue };
                let versioned = Versioned::new(&self.0.callouts, request, resource).await?;
                if !wants(hook, self.0.authorizer.as_ref(), request, &versioned).await? {
                    continue;
                }
                if !has_asked && let Some(now) = request.object.as_ref().map(|draft| draft.json().clone()) {
                    request.rounds.resume(NAME, &now);
                }
                has_asked = true;
                let who = format!("{}/{index}", hook.configuration);
                if request.rounds.asks(&who) {
                    self.step(hook, index, request, versioned).await?;
                    if hook.is_reinvoked {
                        request.rounds.answered(who);
                    }
                }
            }
            if has_asked && let Some(now) = request.object.as_ref().map(|draft| draft.json().clone()) {
                request.rounds.pause(NAME, &now);
            }
            Ok(())
        })
    }
}

impl Mutating {
    /// Asks one webhook and does what it wants.
    async fn step(&self, hook: &Hook, index: usize, request: &mut AdmissionRequest<'_>, versioned: Versioned) -> Result<(), StatusError> {
        let place = format!("round_{}_index_{index}", u8::from(request.rounds.is_second()));
        let key = format!("{MUTATION}/{place}");
        let started = base::clock::monotonic();
        let changed = change(&self.0.callouts, hook, &place, request, versioned).await;
        let took = started.elapsed();
        request.record.wait(took);
        self.1.webhook(&hook.name, ADMIT, request.operation, answered(hook, &changed), took);
        let is_changed = match changed {
            Ok(is_changed) => is_changed,
            Err(Refusal::Denied(error)) => return Err(error),
            Err(Refusal::Failed(cause)) => {
                unanswered(hook, request, &cause, format!("failed-open.{key}"))?;
                false
            }
        };
        let note = json!({"configuration": hook.configuration, "webhook": hook.name, "mutated": is_changed});
        request.record.annotate(key, note.to_string());
        if is_changed {
            request.rounds.changed();
        }
        Ok(())
    }
}

/// Whether the object is another one now.
async fn change(
    callouts: &Callouts,
    hook: &Hook,
    place: &str,
    request: &mut AdmissionRequest<'_>,
    versioned: Versioned,
) -> Result<bool, Refusal> {
    let answer = ask(hook, request, &versioned, true).await?;
    let Some(patch) = answer.patch else { return Ok(false) };
    let undecodable = |cause: &dyn std::fmt::Display| Refusal::Failed(format!("received undecodable patch in webhook response: {cause}"));
    let operations: Value = serde_json::from_slice(&patch).map_err(|error| undecodable(&error))?;
    match &operations {
        // What Go makes of a list that nothing was added to.
        Value::Null => return Ok(false),
        Value::Array(list) if list.is_empty() => return Ok(false),
        Value::Array(list) if list.iter().all(Value::is_object) => {}
        _ => return Err(undecodable(&"it is not a list of operations")),
    }
    let name = &hook.name;
    let Some(draft) = request.object.as_deref_mut() else {
        let message = format!("admission webhook {name:?} attempted to modify the object, which is not supported for this operation");
        return Err(StatusError::internal(message).into());
    };
    let failed = |cause: &dyn std::fmt::Display| StatusError::internal(format!("the patch of admission webhook {name:?}: {cause}"));
    let mut patched = kinds::patch::json_patch(&versioned.object, &patch).map_err(|error| failed(&error))?;
    // A patch tells what is in the object: it is kept only where that is.
    if request.record.trail().is_some_and(Trail::wants_request) {
        let note = json!({"configuration": hook.configuration, "webhook": name, "patch": operations, "patchType": "JSONPatch"});
        request.record.annotate(format!("{PATCH}/{place}"), note.to_string());
    }
    // Webhooks that compare with a typed object of their own often lose these.
    for name in ["apiVersion", "kind"] {
        if let Some(all) = patched.as_object_mut().filter(|all| all.get(name).is_none_or(|value| value.is_null() || value == "")) {
            all.insert(name.into(), versioned.object[name].clone());
        }
    }
    if patched == *versioned.object {
        return Ok(false);
    }
    let kind = |value: &Value| (value["apiVersion"].clone(), value["kind"].clone());
    if kind(&patched) != kind(&versioned.object) {
        return Err(failed(&format!("it makes another kind of object: {}, Kind={}", patched["apiVersion"], patched["kind"])).into());
    }
    let own = if versioned.is_other { between(callouts, &versioned.resource, request.resource, patched).await? } else { patched };
    draft.replace(own, request.features).map_err(|error| failed(&error))?;
    Ok(true)
}

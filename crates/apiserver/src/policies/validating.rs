//! ValidatingAdmissionPolicy: expressions that every write must satisfy, or that note those which do not.

use std::sync::Arc;

use api::StatusError;
use api::admissionregistration::v1::{ValidatingAdmissionPolicy, ValidatingAdmissionPolicyBinding};
use base::Boxed;
use cel::{Env, Program, Type};
use kinds::expressions;
use serde_json::{Value, json};

use super::configured::{Binding, Configuration, Configured, Policy, Source, applicable};
use super::shown::{Shown, own_resource, refusal};
use super::target::Target;
use super::verdict::{Check, Denial, Note, judge};
use super::{Answers, params, types};
use crate::admission::manifests::Manifests;
use crate::admission::matching::Equivalents;
use crate::admission::{AdmissionRequest, Plugin};
use crate::auth::Authorizer;
use crate::callouts::Callouts;

const FAILURES: &str = "validation.policy.admission.k8s.io/validation_failure";
/// How many failures one audit annotation holds, and how long the value of one may be.
const MOST_FAILURES: usize = 50;
const LONGEST_NOTE: usize = 10 * 1024;

pub struct Validating {
    configured: Configured<Kinds>,
    callouts: Arc<Callouts>,
    authorizer: Arc<dyn Authorizer>,
}

struct Kinds;

/// What a policy checks, and what it notes for the audit log.
pub struct Work {
    pub checks: Vec<Check>,
    pub notes: Vec<Note>,
}

impl Configuration for Kinds {
    type Policy = ValidatingAdmissionPolicy;
    type Binding = ValidatingAdmissionPolicyBinding;
    type Work = Work;

    fn source(policy: &Self::Policy) -> Source {
        let spec = policy.spec.clone().unwrap_or_default();
        Source {
            name: policy.metadata.name.clone().unwrap_or_default(),
            matches: spec.match_constraints,
            conditions: spec.match_conditions.unwrap_or_default(),
            variables: spec.variables.into_iter().flatten().map(|variable| (variable.name, variable.expression)).collect(),
            params: spec.param_kind,
            failure_policy: spec.failure_policy,
        }
    }

    fn binding(binding: &Self::Binding) -> (String, Binding) {
        let spec = binding.spec.clone();
        let own = Binding {
            name: binding.metadata.name.clone().unwrap_or_default(),
            target: spec.match_resources.map(Target::new),
            params: spec.param_ref,
            actions: spec.validation_actions,
        };
        (spec.policy_name, own)
    }

    fn work(policy: &Self::Policy, env: Env, seen: &mut dyn FnMut(&Program)) -> Work {
        let mut compile = |source: &str, wanted: &[Type]| {
            let program = expressions::compile(&env, source, wanted);
            program.iter().for_each(&mut *seen);
            program
        };
        let spec = policy.spec.clone().unwrap_or_default();
        let checks = spec.validations.into_iter().flatten().map(|validation| Check {
            program: compile(&validation.expression, &[Type::Bool]),
            message_program: validation.message_expression.as_deref().and_then(|source| compile(source, &[Type::String]).ok()),
            message: validation.message.map(|text| text.trim().to_owned()).filter(|text| !text.is_empty()),
            reason: validation.reason,
            source: validation.expression,
        });
        let checks = checks.collect();
        let notes = spec.audit_annotations.into_iter().flatten().map(|note| Note {
            program: compile(&note.value_expression, &[Type::String, Type::Null]),
            key: note.key,
            source: note.value_expression,
        });
        Work { checks, notes: notes.collect() }
    }
}

/// What all policies have to say of one write.
#[derive(Default)]
struct Outcome {
    /// The message with the names of policy and binding, and the reason.
    denied: Option<(String, String)>,
    failures: Vec<Value>,
}

impl Outcome {
    /// The first one decides.
    fn deny(&mut self, policy: &str, binding: Option<&str>, message: &str, reason: Option<&str>) {
        let binding = binding.map(|name| format!(" with binding '{name}'")).unwrap_or_default();
        let text = || format!("ValidatingAdmissionPolicy '{policy}'{binding} denied request: {message}");
        self.denied.get_or_insert_with(|| (text(), reason.unwrap_or("Invalid").to_owned()));
    }
}

impl Validating {
    pub fn new(manifests: Arc<Manifests>, callouts: Arc<Callouts>, authorizer: Arc<dyn Authorizer>) -> Self {
        Self { configured: Configured::new(callouts.objects().clone(), manifests), callouts, authorizer }
    }

    async fn policy(
        &self,
        policy: &Policy<Work>,
        equivalents: &mut Equivalents,
        answers: &Answers<'_>,
        request: &AdmissionRequest<'_>,
        outcome: &mut Outcome,
    ) -> Result<(), StatusError> {
        let objects = &self.configured.objects;
        let Some(resource) = policy.target.find(equivalents, objects, request).await? else { return Ok(()) };
        let mut shown: Option<Shown> = None;
        let mut notes: Vec<(&str, Vec<String>)> = Vec::new();
        for binding in &policy.bindings {
            if let Some(target) = &binding.target
                && target.find(equivalents, objects, request).await?.is_none()
            {
                continue;
            }
            let params = match params::find(&self.callouts, policy.params.as_ref(), binding.params.as_ref(), request.namespace).await {
                Ok(params) => params,
                Err(cause) if !policy.is_optional => {
                    outcome.deny(&policy.name, Some(&binding.name), &format!("failed to configure binding: {cause}"), None);
                    continue;
                }
                Err(_) => continue,
            };
            if shown.is_none() {
                let made = Shown::new(objects, &self.callouts, request, resource.clone(), policy.reads);
                shown = Some(made.await?);
            }
            let Some(shown) = &shown else { continue };
            for params in &params {
                let verdict = judge(policy, &shown.subject(params), answers).await;
                for denial in &verdict.denials {
                    act(policy, binding, denial, request, outcome);
                }
                for (key, value) in verdict.notes {
                    match notes.iter_mut().find(|(known, _)| *known == key) {
                        Some((_, values)) if !values.contains(&value) => values.push(value),
                        Some(_) => {}
                        None => notes.push((key, vec![value])),
                    }
                }
            }
        }
        for (key, values) in notes {
            request.record.annotate(format!("{}/{key}", policy.name), values.join(", "));
        }
        Ok(())
    }
}

/// What the binding wants done about a write that the policy refuses.
fn act(policy: &Policy<Work>, binding: &Binding, denial: &Denial, request: &AdmissionRequest<'_>, outcome: &mut Outcome) {
    if denial.is_final {
        return outcome.deny(&policy.name, Some(&binding.name), &denial.message, None);
    }
    for action in &binding.actions {
        match action.as_str() {
            "Deny" => outcome.deny(&policy.name, Some(&binding.name), &denial.message, denial.reason.as_deref()),
            "Warn" => request.record.warn([format!(
                "Validation failed for ValidatingAdmissionPolicy '{}' with binding '{}': {}",
                policy.name, binding.name, denial.message
            )]),
            "Audit" => outcome.failures.push(json!({"message": denial.message, "policy": policy.name, "binding": binding.name,
                "expressionIndex": denial.index, "validationActions": binding.actions})),
            _ => {}
        }
    }
}

impl Plugin for Validating {
    fn name(&self) -> &'static str {
        "ValidatingAdmissionPolicy"
    }

    fn connect(&self, client: &kube::Client, tasks: &base::Tasks) {
        let (client, objects) = (client.clone(), self.configured.objects.clone());
        tasks.spawn_restarting("apiserver-policy-types", move || types::keep(client.clone(), objects.clone()));
    }

    fn validate<'a>(&'a self, request: &'a mut AdmissionRequest<'_>) -> Boxed<'a, Result<(), StatusError>> {
        Box::pin(async move {
            let policies = self.configured.policies();
            let policies = applicable(&policies, request);
            if policies.is_empty() {
                return Ok(());
            }
            request.show_version();
            let answers = Answers::new(self.authorizer.as_ref(), request.user, own_resource(request));
            let (mut equivalents, mut outcome) = (Equivalents::default(), Outcome::default());
            for policy in policies {
                self.policy(policy, &mut equivalents, &answers, request, &mut outcome).await?;
            }
            if !outcome.failures.is_empty() {
                outcome.failures.truncate(MOST_FAILURES);
                request.record.annotate(FAILURES, Value::Array(outcome.failures).to_string());
            }
            outcome.denied.map_or(Ok(()), |(message, reason)| Err(refusal(request, message, reason)))
        })
    }
}

/// A note for the audit log, no longer than it may be.
pub fn cut(mut text: String) -> String {
    if text.len() > LONGEST_NOTE {
        let end = (0..=LONGEST_NOTE).rev().find(|end| text.is_char_boundary(*end)).unwrap_or(0);
        text.truncate(end);
    }
    text
}

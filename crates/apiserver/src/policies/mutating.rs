//! MutatingAdmissionPolicy: expressions that make a part of an object, or a JSON patch, and so change what is written.

use std::sync::Arc;

use api::StatusError;
use api::admissionregistration::v1::{MutatingAdmissionPolicy, MutatingAdmissionPolicyBinding};
use base::Boxed;
use cel::{Env, Error, Program, Type};
use kinds::expressions::{self, REQUEST_BUDGET};
use serde_json::Value;

use super::configured::{Binding, Configuration, Configured, Policy, Source, applicable};
use super::scene::Scene;
use super::shown::{Shown, own_resource, refusal};
use super::target::Target;
use super::{Answers, params};
use crate::admission::manifests::Manifests;
use crate::admission::matching::Equivalents;
use crate::admission::{AdmissionRequest, Plugin};
use crate::auth::Authorizer;
use crate::callouts::Callouts;
use crate::pipeline::between;
use crate::table::Resource;

const NAME: &str = "MutatingAdmissionPolicy";

pub struct Mutating {
    configured: Configured<Kinds>,
    callouts: Arc<Callouts>,
    authorizer: Arc<dyn Authorizer>,
}

struct Kinds;

pub struct Work {
    mutations: Vec<Mutation>,
    /// Wants to be asked again after later changes.
    is_reinvoked: bool,
}

struct Mutation {
    /// Whether it makes a JSON patch, not a part of the object.
    is_patch: bool,
    program: Result<Program, String>,
    source: String,
}

impl Configuration for Kinds {
    type Policy = MutatingAdmissionPolicy;
    type Binding = MutatingAdmissionPolicyBinding;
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
        let spec = binding.spec.clone().unwrap_or_default();
        let own = Binding {
            name: binding.metadata.name.clone().unwrap_or_default(),
            target: spec.match_resources.map(Target::new),
            params: spec.param_ref,
            actions: Vec::new(),
        };
        (spec.policy_name.unwrap_or_default(), own)
    }

    fn work(policy: &Self::Policy, env: Env, seen: &mut dyn FnMut(&Program)) -> Work {
        let env = expressions::with_changes(env);
        let spec = policy.spec.clone().unwrap_or_default();
        let mutations = spec.mutations.into_iter().flatten().map(|mutation| {
            let is_patch = mutation.patch_type == "JSONPatch";
            let patch = mutation.json_patch.and_then(|patch| patch.expression);
            let source = patch.or_else(|| mutation.apply_configuration.and_then(|apply| apply.expression)).unwrap_or_default();
            let wanted = if is_patch { Type::list(Type::object("JSONPatch", [])) } else { Type::object("Object", []) };
            let program = expressions::compile(&env, &source, &[wanted]);
            program.iter().for_each(&mut *seen);
            Mutation { is_patch, program, source }
        });
        Work { mutations: mutations.collect(), is_reinvoked: spec.reinvocation_policy.as_deref() == Some("IfNeeded") }
    }
}

/// What one policy is to do by one binding with one object of parameters.
struct Turn<'t> {
    policy: &'t Policy<Work>,
    binding: &'t Binding,
    params: Arc<Value>,
    resource: Arc<Resource>,
    answers: &'t Answers<'t>,
}

impl Mutating {
    pub fn new(manifests: Arc<Manifests>, callouts: Arc<Callouts>, authorizer: Arc<dyn Authorizer>) -> Self {
        Self { configured: Configured::new(callouts.objects().clone(), manifests), callouts, authorizer }
    }

    /// All are chosen before the first acts: a label that one of them sets does not bring in another.
    async fn turns<'t>(
        &self,
        policies: &'t [Policy<Work>],
        answers: &'t Answers<'t>,
        request: &AdmissionRequest<'_>,
    ) -> Result<Vec<Turn<'t>>, StatusError> {
        let (objects, mut equivalents, mut turns) = (&self.configured.objects, Equivalents::default(), Vec::new());
        for policy in policies {
            let Some(resource) = policy.target.find(&mut equivalents, objects, request).await? else { continue };
            for binding in &policy.bindings {
                if let Some(target) = &binding.target
                    && target.find(&mut equivalents, objects, request).await?.is_none()
                {
                    continue;
                }
                match params::find(&self.callouts, policy.params.as_ref(), binding.params.as_ref(), request.namespace).await {
                    Ok(all) => {
                        turns.extend(all.into_iter().map(|params| Turn { policy, binding, params, resource: resource.clone(), answers }))
                    }
                    Err(cause) => failed(policy, binding, request, &format!("failed to configure binding: {cause}"), "Forbidden")?,
                }
            }
        }
        Ok(turns)
    }

    async fn turn(&self, turn: &Turn<'_>, request: &mut AdmissionRequest<'_>) -> Result<(), StatusError> {
        let Turn { policy, binding, params, resource, answers } = turn;
        let who = format!("{}/{}/{}", policy.name, binding.name, params["metadata"]["name"].as_str().unwrap_or_default());
        if !request.rounds.asks(&who) {
            return Ok(());
        }
        for (index, mutation) in policy.work.mutations.iter().enumerate() {
            // Each of them sees what the one before has made.
            let shown = Shown::new(&self.configured.objects, &self.callouts, request, resource.clone(), policy.reads).await?;
            if index == 0 {
                let hold = match &policy.conditions {
                    Ok(conditions) => conditions.hold(&shown.subject(params), answers).await,
                    Err(cause) => Err(cause.clone()),
                };
                match hold {
                    Ok(true) => {}
                    Ok(false) => return Ok(()),
                    Err(cause) => return failed(policy, binding, request, &cause, "Invalid"),
                }
            }
            let change = answers.settle(|| evaluate(turn, mutation, &shown)).await;
            let patched = match change.and_then(|change| applied(resource, mutation, &shown, &change)) {
                Ok(patched) if patched == *shown.versioned.object => continue,
                Ok(patched) => patched,
                Err(cause) => {
                    // Where a failure is ignored, the other mutations are made all the same.
                    failed(policy, binding, request, &cause, "Invalid")?;
                    continue;
                }
            };
            let own = if shown.versioned.is_other { between(&self.callouts, resource, request.resource, patched).await? } else { patched };
            match request.object.as_deref_mut().map_or(Ok(()), |draft| draft.replace(own, request.features)) {
                Ok(()) => request.rounds.changed(),
                Err(error) => failed(policy, binding, request, &format!("the changed object cannot be read: {error}"), "Invalid")?,
            }
        }
        if policy.work.is_reinvoked {
            request.rounds.answered(who);
        }
        Ok(())
    }
}

/// `None`: the authorizer has to answer first.
fn evaluate(turn: &Turn<'_>, mutation: &Mutation, shown: &Shown) -> Option<Result<Value, String>> {
    let subject = shown.subject(&turn.params);
    let scene = Scene::new(&subject, turn.answers, &turn.policy.variables, REQUEST_BUDGET);
    let value = match &mutation.program {
        Ok(program) => scene.run(program),
        Err(cause) => return Some(Err(cause.clone())),
    };
    match value {
        Ok(value) => {
            Some(value.to_json().ok_or_else(|| format!("expression '{}' returned a value that JSON cannot represent", mutation.source)))
        }
        Err(Error::Unanswered) => None,
        Err(error) => Some(Err(format!("expression '{}' resulted in error: {error}", mutation.source))),
    }
}

fn applied(resource: &Resource, mutation: &Mutation, shown: &Shown, change: &Value) -> Result<Value, String> {
    let object = &shown.versioned.object;
    if mutation.is_patch {
        let patch = change.to_string();
        return match kinds::patch::json_patch(object, patch.as_bytes()) {
            Err(_) if ends_at_test(object, change) => Ok(Value::clone(object)),
            done => done.map_err(|error| format!("JSON Patch: {error}")),
        };
    }
    let schema = resource.row.schema().ok_or("the kind has no schema: only JSON patches can change it")?;
    kinds::apply::merged(schema, object, change).map_err(|cause| format!("error applying patch: invalid ApplyConfiguration: {cause}"))
}

/// Whether what stops a patch is a `test` that does not hold: by that a policy says when its patch is not meant.
fn ends_at_test(object: &Value, patch: &Value) -> bool {
    let mut object = object.clone();
    for operation in patch.as_array().into_iter().flatten() {
        let Ok(next) = kinds::patch::json_patch(&object, format!("[{operation}]").as_bytes()) else {
            // A path that leads through nothing is an error all the same.
            let parent = operation["path"].as_str().and_then(|path| path.rsplit_once('/'));
            return operation["op"] == "test" && parent.is_some_and(|(parent, _)| object.pointer(parent).is_some());
        };
        object = next;
    }
    false
}

/// The end of the write, unless it may go on without the policy.
fn failed(policy: &Policy<Work>, binding: &Binding, request: &AdmissionRequest<'_>, cause: &str, reason: &str) -> Result<(), StatusError> {
    if policy.is_optional {
        return Ok(());
    }
    let message = format!("policy '{}' with binding '{}' denied request: {cause}", policy.name, binding.name);
    let mut error = refusal(request, message.clone(), reason.into());
    // Unlike that of a validating policy it is 403 whatever the reason, and does not name the object.
    (error.0.code, error.0.message) = (Some(403), Some(message));
    Err(error)
}

impl Plugin for Mutating {
    fn name(&self) -> &'static str {
        NAME
    }

    fn mutate<'a>(&'a self, request: &'a mut AdmissionRequest<'_>) -> Boxed<'a, Result<(), StatusError>> {
        Box::pin(async move {
            let policies = self.configured.policies();
            let policies = applicable(&policies, request);
            if policies.is_empty() {
                return Ok(());
            }
            request.show_version();
            let Some(now) = request.object.as_ref().map(|draft| draft.json().clone()) else { return Ok(()) };
            request.rounds.resume(NAME, &now);
            let (own, user) = (own_resource(request), request.user);
            let answers = Answers::new(self.authorizer.as_ref(), user, own);
            for turn in self.turns(policies, &answers, request).await? {
                self.turn(&turn, request).await?;
            }
            if let Some(now) = request.object.as_ref().map(|draft| draft.json().clone()) {
                request.rounds.pause(NAME, &now);
            }
            Ok(())
        })
    }
}

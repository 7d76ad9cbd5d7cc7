//! Policies with their bindings as they are now, compiled. Made again when one of them has changed.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::admissionregistration::v1::{MatchCondition, MatchResources, ParamKind, ParamRef};
use cel::{Env, Program, Type};
use kinds::Kind;
use kinds::expressions::{self, Names};
use parking_lot::RwLock;

use super::conditions::Conditions;
use super::scene::Variable;
use super::shown::Reads;
use super::target::Target;
use crate::Objects;
use crate::admission::AdmissionRequest;
use crate::admission::manifests::Manifests;
use crate::admission::matching::{is_exempt, is_review};

/// What both kinds of policies have.
pub struct Policy<W> {
    pub name: String,
    pub target: Target,
    pub conditions: Result<Conditions, String>,
    pub variables: Vec<Variable>,
    pub params: Option<ParamKind>,
    /// Whether a write goes on when the policy fails.
    pub is_optional: bool,
    pub reads: Reads,
    /// What it does to writes.
    pub work: W,
    pub bindings: Vec<Binding>,
    /// Whether it comes from a manifest file.
    is_static: bool,
}

pub struct Binding {
    pub name: String,
    pub target: Option<Target>,
    pub params: Option<ParamRef>,
    pub actions: Vec<String>,
}

/// A policy as its kind has it.
pub struct Source {
    pub name: String,
    pub matches: Option<MatchResources>,
    pub conditions: Vec<MatchCondition>,
    pub variables: Vec<(String, String)>,
    pub params: Option<ParamKind>,
    pub failure_policy: Option<String>,
}

/// A kind of policy with its kind of binding.
pub trait Configuration: Send + Sync + 'static {
    type Policy: Kind;
    type Binding: Kind;
    type Work: Send + Sync;

    fn source(policy: &Self::Policy) -> Source;
    /// The name of its policy, and the binding.
    fn binding(binding: &Self::Binding) -> (String, Binding);
    /// Compiles what is the policy's own. `seen` gets every program.
    fn work(policy: &Self::Policy, env: Env, seen: &mut dyn FnMut(&Program)) -> Self::Work;
}

type Made<C> = Arc<[Policy<<C as Configuration>::Work>]>;

pub struct Configured<C: Configuration> {
    pub objects: Objects,
    manifests: Arc<Manifests>,
    /// With the revisions of policies and bindings, and the generation of the manifests, that they are made of.
    made: RwLock<([i64; 3], Made<C>)>,
}

impl<C: Configuration> Configured<C> {
    pub fn new(objects: Objects, manifests: Arc<Manifests>) -> Self {
        Self { objects, manifests, made: RwLock::default() }
    }

    /// Those that are bound, by name. Static ones come first, and only static bindings bind them.
    pub fn policies(&self) -> Made<C> {
        let changed = [self.objects.changed::<C::Policy>(), self.objects.changed::<C::Binding>(), self.manifests.generation()];
        {
            let made = self.made.read();
            if made.0 == changed {
                return made.1.clone();
            }
        }
        let manifests = self.manifests.snapshot();
        let mut policies = bind::<C>(manifests.of(), manifests.of(), true);
        let (stored, bindings) = (self.objects.list::<C::Policy>(None), self.objects.list::<C::Binding>(None));
        policies.extend(bind::<C>(stored.iter().map(Arc::as_ref), bindings.iter().map(Arc::as_ref), false));
        let policies: Made<C> = policies.into();
        *self.made.write() = (changed, policies.clone());
        policies
    }
}

/// The policies that may see the request. Only static ones guard policies and bindings: a wrong one can be fixed on disk.
pub fn applicable<'p, W>(policies: &'p [Policy<W>], request: &AdmissionRequest<'_>) -> &'p [Policy<W>] {
    if is_review(request.info) {
        return &[];
    }
    let is_policy = is_exempt(request.info) && request.info.resource.contains("admissionpolic");
    if is_policy { &policies[..policies.partition_point(|policy| policy.is_static)] } else { policies }
}

fn bind<'a, C: Configuration>(
    policies: impl Iterator<Item = &'a C::Policy>,
    bindings: impl Iterator<Item = &'a C::Binding>,
    is_static: bool,
) -> Vec<Policy<C::Work>> {
    let mut by_policy: BTreeMap<String, Vec<Binding>> = BTreeMap::new();
    for (policy, binding) in bindings.map(C::binding) {
        by_policy.entry(policy).or_default().push(binding);
    }
    let mut bound = Vec::new();
    for policy in policies {
        let source = C::source(policy);
        if let Some(mut bindings) = by_policy.remove(&source.name) {
            bindings.sort_by(|a, b| a.name.cmp(&b.name));
            bound.push(compile::<C>(policy, source, bindings, is_static));
        }
    }
    bound.sort_by(|a, b| a.name.cmp(&b.name));
    bound
}

fn compile<C: Configuration>(policy: &C::Policy, source: Source, bindings: Vec<Binding>, is_static: bool) -> Policy<C::Work> {
    let has_params = source.params.is_some();
    let env = expressions::env(Names { params: has_params, authorizer: true }, &Type::Dyn);
    let is_named = |name: &str| source.conditions.iter().any(|condition| condition.expression.contains(name));
    let (mut variables, mut reads) = (Vec::new(), Reads { request: is_named("request"), namespace: is_named("namespaceObject") });
    let mut names = source.variables.iter().map(|(name, _)| name.clone());
    let list = source.variables.iter().map(|(name, expression)| (name.as_str(), expression.as_str()));
    let env = expressions::variables(env, list, |program| {
        program.iter().for_each(|program| reads.add(program));
        variables.push(Variable { name: names.next().unwrap_or_default(), program });
    });
    let work = C::work(policy, env, &mut |program| reads.add(program));
    Policy {
        name: source.name,
        target: Target::new(source.matches.unwrap_or_default()),
        conditions: Conditions::compile(&source.conditions, has_params),
        variables,
        params: source.params,
        is_optional: source.failure_policy.as_deref() == Some("Ignore"),
        reads,
        work,
        bindings,
        is_static,
    }
}

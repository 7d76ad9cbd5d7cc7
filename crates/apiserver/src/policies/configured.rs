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
    /// With the revisions of policies and bindings that they are made of.
    made: RwLock<((i64, i64), Made<C>)>,
}

impl<C: Configuration> Configured<C> {
    pub fn new(objects: Objects) -> Self {
        Self { objects, made: RwLock::new(((0, 0), Arc::from([]))) }
    }

    /// Those that are bound, by name.
    pub fn policies(&self) -> Made<C> {
        let changed = (self.objects.changed::<C::Policy>(), self.objects.changed::<C::Binding>());
        {
            let made = self.made.read();
            if made.0 == changed {
                return made.1.clone();
            }
        }
        let mut bindings: BTreeMap<String, Vec<Binding>> = BTreeMap::new();
        for binding in self.objects.list::<C::Binding>(None) {
            let (policy, binding) = C::binding(&binding);
            bindings.entry(policy).or_default().push(binding);
        }
        let mut policies = Vec::new();
        for policy in self.objects.list::<C::Policy>(None) {
            let source = C::source(&policy);
            if let Some(mut bindings) = bindings.remove(&source.name) {
                bindings.sort_by(|a, b| a.name.cmp(&b.name));
                policies.push(compile::<C>(&policy, source, bindings));
            }
        }
        policies.sort_by(|a, b| a.name.cmp(&b.name));
        let policies: Made<C> = policies.into();
        *self.made.write() = (changed, policies.clone());
        policies
    }
}

fn compile<C: Configuration>(policy: &C::Policy, source: Source, bindings: Vec<Binding>) -> Policy<C::Work> {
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
    }
}

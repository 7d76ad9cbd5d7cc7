//! What expressions about a write may name (apiserver/pkg/admission/plugin/cel): the same for webhooks' match conditions and for policies. They are
//! checked here when a configuration is written, and run by the server. Must not run them.

use std::sync::LazyLock;

use api::features::{Features, Gate};
use api::{FieldErrors, Path};
use cel::{Env, Field, Program, Type};

use crate::changes;
use crate::custom;
use crate::facts::{Shape, Special, TypeId};
use crate::row::Row;
use crate::schema::Schema;

/// The places of variables, as a scope is asked for them. What a policy defines itself comes behind these.
pub const OBJECT: usize = 0;
pub const OLD_OBJECT: usize = 1;
pub const REQUEST: usize = 2;
pub const NAMESPACE: usize = 3;
pub const AUTHORIZER: usize = 4;
pub const REQUEST_RESOURCE: usize = 5;
pub const PARAMS: usize = 6;
pub const FIRST_OWN: usize = 7;

/// What one evaluation may cost, and all of one policy for one request (apiserver/pkg/apis/cel/config.go).
pub const CALL_LIMIT: u64 = 1_000_000;
pub const REQUEST_BUDGET: u64 = 10_000_000;

/// What may be named beside the write itself.
#[derive(Clone, Copy, Debug, Default)]
pub struct Names {
    pub params: bool,
    pub authorizer: bool,
}

pub(crate) fn fields(list: impl IntoIterator<Item = (&'static str, Type)>) -> Vec<(String, Field)> {
    list.into_iter()
        .map(|(name, ty)| (name.to_owned(), Field { json: if name == "UID" { "uid" } else { name }.to_owned(), value: ty.into() }))
        .collect()
}

fn request() -> Type {
    let text = || Type::String;
    let kind = || Type::object("kubernetes.GroupVersionKind", fields([("group", text()), ("version", text()), ("kind", text())]));
    let resource =
        || Type::object("kubernetes.GroupVersionResource", fields([("group", text()), ("version", text()), ("resource", text())]));
    let extra = Type::map(text(), Type::list(text()));
    let user = [("username", text()), ("uid", text()), ("groups", Type::list(text())), ("extra", extra)];
    let all = [
        ("kind", kind()),
        ("resource", resource()),
        ("subResource", text()),
        ("requestKind", kind()),
        ("requestResource", resource()),
        ("requestSubResource", text()),
        ("name", text()),
        ("namespace", text()),
        ("operation", text()),
        ("userInfo", Type::object("kubernetes.UserInfo", fields(user))),
        ("dryRun", Type::Bool),
        ("options", Type::Dyn),
    ];
    Type::object("kubernetes.AdmissionRequest", fields(all))
}

/// Of `namespaceObject`.
pub static NAMESPACE_TYPE: LazyLock<Type> = LazyLock::new(namespace);

fn namespace() -> Type {
    let texts = || Type::map(Type::String, Type::String);
    let metadata = [
        ("name", Type::String),
        ("generateName", Type::String),
        ("namespace", Type::String),
        ("labels", texts()),
        ("annotations", texts()),
        ("UID", Type::String),
        ("creationTimestamp", Type::Timestamp),
        ("deletionGracePeriodSeconds", Type::Int),
        ("deletionTimestamp", Type::Timestamp),
        ("generation", Type::Int),
        ("resourceVersion", Type::String),
        ("finalizers", Type::list(Type::String)),
    ];
    let spec = Type::object("kubernetes.NamespaceSpec", fields([("finalizers", Type::list(Type::String))]));
    let condition = ["type", "status", "reason", "message"].map(|name| (name, Type::String));
    let condition =
        Type::object("kubernetes.NamespaceCondition", fields(condition.into_iter().chain([("lastTransitionTime", Type::Timestamp)])));
    let status = Type::object("kubernetes.NamespaceStatus", fields([("phase", Type::String), ("conditions", Type::list(condition))]));
    let metadata = Type::object("kubernetes.NamespaceMetadata", fields(metadata));
    Type::object("kubernetes.Namespace", fields([("metadata", metadata), ("status", status), ("spec", spec)]))
}

/// The declarations. `object` is the type of the objects, if it is known.
pub fn env(names: Names, object: &Type) -> Env {
    // A name that no expression can write keeps the place of what may not be named.
    let known = |is_known: bool, name: &'static str| if is_known { name } else { "" };
    Env::default()
        .with("object", object.clone())
        .with("oldObject", object.clone())
        .with("request", request())
        .with("namespaceObject", NAMESPACE_TYPE.clone())
        .with(known(names.authorizer, "authorizer"), Type::Opaque("kubernetes.authorization.Authorizer"))
        .with(known(names.authorizer, "authorizer.requestResource"), Type::Opaque("kubernetes.authorization.ResourceCheck"))
        .with(known(names.params, "params"), Type::Dyn)
}

/// Declares the variables of a policy, `(name, expression)`, each of which may name those before it. `found` gets what became of each.
pub fn variables<'v>(mut env: Env, list: impl Iterator<Item = (&'v str, &'v str)>, mut found: impl FnMut(Result<Program, String>)) -> Env {
    for (name, source) in list {
        let compiled = compile(&env, source, &[]);
        let value = compiled.as_ref().map_or_else(|_| Type::Dyn.into(), Program::result);
        env.declare(format!("variables.{name}"), value);
        found(compiled);
    }
    env
}

/// The type of a kind's objects, as far as it is known: for warnings about fields that there are not.
pub fn type_of(row: &dyn Row) -> Option<Type> {
    match row.schema()? {
        Schema::Built { shape, .. } => Some(built(shape, &mut Vec::new())),
        Schema::Structural(schema) => custom::rules::type_of(schema),
        _ => None,
    }
}

fn built(shape: Shape, around: &mut Vec<TypeId>) -> Type {
    match shape {
        Shape::String => Type::String,
        Shape::Bytes => Type::Bytes,
        Shape::Bool => Type::Bool,
        Shape::Int32 | Shape::Int64 => Type::Int,
        Shape::Double => Type::Double,
        Shape::Any => Type::Dyn,
        Shape::List(items) => Type::list(built(*items, around)),
        Shape::Map(values) => Type::map(Type::String, built(*values, around)),
        Shape::Type(id) => match id.facts().special {
            Special::Time | Special::MicroTime => Type::Timestamp,
            // Types that hold themselves would have no end.
            Special::None if !around.contains(&id) => {
                around.push(id);
                let mut list: Vec<(String, Field)> = Vec::new();
                for field in &id.facts().fields {
                    let value = built(field.shape, around).into();
                    list.push((field.name.to_owned(), Field { json: field.name.to_owned(), value }));
                }
                if around.len() == 1 {
                    list.extend(fields([("apiVersion", Type::String), ("kind", Type::String)]));
                }
                around.pop();
                Type::object(id.facts().name, list)
            }
            _ => Type::Dyn,
        },
    }
}

/// What mutations may make: `Object{spec: Object.spec{...}}` and `JSONPatch{op: "add", ...}`.
pub fn with_changes(mut env: Env) -> Env {
    let text = || Type::String;
    env.constructs("Object", Type::object("Object", []));
    env.constructs(
        "JSONPatch",
        Type::object("JSONPatch", fields([("op", text()), ("path", text()), ("from", text()), ("value", Type::Dyn)])),
    );
    env
}

/// Compiles an expression whose value must be of one of these types; none: of any. What is only known when it runs is none of them, as upstream has it.
pub fn compile(env: &Env, source: &str, wanted: &[Type]) -> Result<Program, String> {
    let program = env.compile(source).map_err(|error| format!("compilation failed: {error}"))?;
    let found = program.ty().to_string();
    // An empty list is one of anything.
    let fits = |wanted: &Type| wanted.to_string() == found || (matches!(wanted, Type::List(_)) && found == "list(dyn)");
    if wanted.is_empty() || wanted.iter().any(fits) {
        return Ok(program);
    }
    Err(match wanted {
        [only] => format!("must evaluate to {only} but got {found}"),
        several => {
            format!("must evaluate to one of [{}] but got {found}", several.iter().map(ToString::to_string).collect::<Vec<_>>().join(" "))
        }
    })
}

/// Notes why an expression cannot be used. That it is missing is reported as such.
pub fn check(errors: &mut FieldErrors, path: &Path, env: &Env, source: &str, wanted: &[Type]) {
    if !source.trim().is_empty()
        && let Err(detail) = compile(env, source, wanted)
    {
        errors.invalid(path, source, &detail);
    }
}

/// Hides the functions that a new expression may not call yet. Stored expressions may call all.
pub(crate) fn for_new(env: Env, features: &Features) -> Env {
    for_new_selector(env, features).without(&["includes"])
}

/// The same for a device selector, which gets `includes` with list attributes.
pub(crate) fn for_new_selector(mut env: Env, features: &Features) -> Env {
    if !features.includes(changes::CEL_LIST_EXTENSIONS) {
        env = env.without(&["distinct", "flatten", "lists.range", "reverse", "slice", "sort", "sortBy"]);
    }
    if features.has(Gate::DRAListTypeAttributes) { env } else { env.without(&["includes"]) }
}

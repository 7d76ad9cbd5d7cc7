//! `x-kubernetes-validations`: rules in CEL on the values of a schema (apiextensions-apiserver/pkg/apiserver/schema/cel). Compiled once for each
//! version of a definition.

mod definition;
mod path;
mod run;
mod types;

use cel::{Bounded, Env, Program, Type};
use serde_json::Value;

pub use definition::check;
pub use run::run;
pub use types::escaped;

/// The type of the objects of a version.
pub fn type_of(schema: &Value) -> Option<Type> {
    types::of(schema, true).map(|declared| declared.value.ty)
}

const RULES: &str = "x-kubernetes-validations";
/// The variables' places.
const SELF: usize = 0;
const OLD_SELF: usize = 1;

/// The rules on a value, and on what is in it. Parts without any are left out.
pub struct Rules {
    /// The type that the schema names, which errors show.
    shown: String,
    ty: Type,
    own: Vec<Rule>,
    fields: Vec<(String, Rules)>,
    /// Of the values of a map, or of the items of a list.
    inner: Option<Box<Rules>>,
    /// What tells items apart, so that each finds the one it was before.
    keys: Vec<String>,
    all_of: Vec<Rules>,
}

pub struct Rule {
    program: Program,
    message: Option<Program>,
    /// What is said when there is no other message.
    text: String,
    /// The rule in errors about itself.
    name: String,
    reason: Option<String>,
    /// Below the value.
    path: Option<path::Steps>,
    /// Whether it runs without a value before, too.
    optional_old: bool,
}

fn text<'v>(rule: &'v Value, field: &str) -> &'v str {
    rule.get(field).and_then(Value::as_str).unwrap_or_default()
}

fn own(schema: &Value) -> impl Iterator<Item = &Value> {
    schema.get(RULES).and_then(Value::as_array).into_iter().flatten()
}

/// What a rule may name.
fn env(value: &Bounded, rule: &Value) -> Env {
    let old = match rule.get("optionalOldSelf") {
        Some(Value::Bool(true)) => Type::optional(value.ty.clone()).into(),
        _ => value.clone(),
    };
    Env::default().with("self", value.clone()).with("oldSelf", old)
}

/// The type of a field, an item or a map's value.
fn part(ty: &Type, field: Option<&str>) -> Option<Bounded> {
    match (ty, field) {
        (Type::Object(object), Some(name)) => object.fields.get(&types::escaped(name)?).map(|field| field.value.clone()),
        (Type::List(list), None) => Some(list.items.clone()),
        (Type::Map(map), None) => Some(map.value.clone()),
        _ => None,
    }
}

impl Rules {
    /// Of a version's schema. `None`: there are none.
    pub fn new(schema: &Value) -> Option<Self> {
        // Most definitions have none: their types need not be made.
        if !has_any(schema) {
            return None;
        }
        Self::of(schema, &types::of(schema, true)?.value)
    }

    fn of(schema: &Value, value: &Bounded) -> Option<Self> {
        if !has_any(schema) {
            return None;
        }
        let own = own(schema).filter_map(|rule| Rule::new(rule, value)).collect();
        let properties = schema.get("properties").and_then(Value::as_object).into_iter().flatten();
        let field = |(name, property): (&String, &Value)| {
            // A name that expressions cannot say has its rules all the same.
            let value = part(&value.ty, Some(name)).or_else(|| types::of(property, false).map(|declared| declared.value))?;
            Some((name.clone(), Self::of(property, &value)?))
        };
        let inner = ["items", "additionalProperties"].into_iter().find_map(|name| schema.get(name).filter(|inner| inner.is_object()));
        Some(Self {
            shown: text(schema, "type").to_owned(),
            own,
            fields: properties.filter_map(field).collect(),
            inner: inner.and_then(|inner| Self::of(inner, &part(&value.ty, None)?)).map(Box::new),
            keys: types::keys(schema).map(str::to_owned).collect(),
            all_of: schema.get("allOf").and_then(Value::as_array).into_iter().flatten().filter_map(|all| Self::of(all, value)).collect(),
            ty: value.ty.clone(),
        })
    }
}

impl Rule {
    /// Definitions are checked when they are written: what does not compile was not let in.
    fn new(rule: &Value, value: &Bounded) -> Option<Self> {
        let (source, message) = (text(rule, "rule"), text(rule, "message").trim());
        let env = env(value, rule);
        let name = if message.is_empty() { source.trim() } else { message };
        Some(Self {
            program: env.compile(source).ok()?,
            message: Some(text(rule, "messageExpression")).filter(|text| !text.is_empty()).and_then(|text| env.compile(text).ok()),
            text: if message.is_empty() { format!("failed rule: {name}") } else { message.to_owned() },
            name: name.to_owned(),
            reason: rule.get("reason").and_then(Value::as_str).map(str::to_owned),
            path: path::parse(text(rule, "fieldPath")).ok().filter(|steps| !steps.is_empty()),
            optional_old: rule.get("optionalOldSelf") == Some(&Value::Bool(true)),
        })
    }
}

fn has_any(schema: &Value) -> bool {
    let inner = ["items", "additionalProperties"].into_iter().filter_map(|name| schema.get(name)).filter(|inner| inner.is_object());
    let fields = schema.get("properties").and_then(Value::as_object).into_iter().flat_map(|fields| fields.values());
    let all = schema.get("allOf").and_then(Value::as_array).into_iter().flatten();
    own(schema).next().is_some() || inner.chain(fields).chain(all).any(has_any)
}

#[cfg(test)]
mod tests;

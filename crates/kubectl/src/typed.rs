//! Objects that this program makes itself, as upstream prints them: with what Go's types always write, and in JSON in the order of their fields.

use anyhow::Result;
use kinds::facts::{Shape, Special, TypeFacts};
use kinds::schema::Schema;
use rand::Rng;
use serde_json::{Map, Value};

use crate::changes::{self, DryRun, name_of, report};
use crate::flags::Given;
use crate::last_applied;
use crate::output::{self, Format, json, say};
use crate::resources::Resource;
use crate::session::Session;

/// Adds what Go always writes, and drops what it leaves out.
pub fn complete(object: &mut Value) {
    let schema = Schema::of_kind(object["apiVersion"].as_str().unwrap_or_default(), object["kind"].as_str().unwrap_or_default());
    if let Some(schema) = schema {
        kinds::omit::as_go(object, schema);
    }
}

/// Fields without those that Go leaves out: the empty texts and what is off.
pub fn filled(mut fields: Value) -> Value {
    if let Some(fields) = fields.as_object_mut() {
        fields.retain(|_, value| value != "" && *value != Value::Bool(false));
    }
    fields
}

/// Keeps the object's configuration in its annotation, for a later apply.
pub fn save(object: &mut Value) {
    let configuration = text(object, None) + "\n";
    last_applied::set(object, configuration);
}

/// Creates such an object, and gives back the server's; with `--dry-run=client` its own.
pub async fn create(session: &Session, given: &Given, resource: &Resource, mut object: Value, dry_run: DryRun) -> Result<Value> {
    complete(&mut object);
    if dry_run == DryRun::Client {
        if session.namespace_is_given {
            object["metadata"]["namespace"] = session.namespace.clone().into();
        }
        return Ok(object);
    }
    if given.on("save-config") {
        save(&mut object);
    }
    changes::create(session, resource, object, given.text("field-manager"), dry_run).await
}

/// Five letters that make no words, as Kubernetes adds them to names.
pub fn suffix() -> String {
    const LETTERS: &[u8] = b"bcdfghjklmnpqrstvwxz2456789";
    let mut random = rand::rng();
    (0..5).map(|_| char::from(LETTERS[random.random_range(0..LETTERS.len())])).collect()
}

/// `report` for such an object.
pub fn print(given: &Given, object: &Value, done: &str, dry_run: DryRun) -> Result<()> {
    match output::format(given)? {
        Some(format @ Format::Json { .. }) => {
            let mut object = object.clone();
            if !matches!(format, Format::Json { with_managed: true }) {
                without_managed(&mut object);
            }
            say(&text(&object, Some(0)));
        }
        Some(format) => output::print(object, &name_of(object), &format)?,
        None => report(given, object, done, dry_run)?,
    }
    Ok(())
}

fn without_managed(object: &mut Value) {
    object.get_mut("metadata").and_then(Value::as_object_mut).map(|meta| meta.remove("managedFields"));
    object.get_mut("items").and_then(Value::as_array_mut).into_iter().flatten().for_each(without_managed);
}

/// JSON in Go's order, on one line or with a level to begin with.
pub fn text(object: &Value, level: Option<usize>) -> String {
    let schema = Schema::of_kind(object["apiVersion"].as_str().unwrap_or_default(), object["kind"].as_str().unwrap_or_default());
    let shape = match schema {
        Some(Schema::Built { shape, .. }) => Some(shape),
        _ => None,
    };
    let mut out = String::new();
    write(object, shape, level, &mut out);
    out
}

fn write(value: &Value, shape: Option<Shape>, level: Option<usize>, out: &mut String) {
    let inner = level.map(|level| level + 1);
    match value {
        Value::Object(fields) if !fields.is_empty() => {
            out.push('{');
            for (index, (name, shape)) in ordered(fields, shape).into_iter().enumerate() {
                begin(index, inner, out);
                out.push_str(&json::compact(&Value::String(name.clone())));
                out.push_str(if level.is_some() { ": " } else { ":" });
                write(&fields[name], shape, inner, out);
            }
            line(level, out);
            out.push('}');
        }
        Value::Array(items) if !items.is_empty() => {
            let shape = if let Some(Shape::List(item)) = shape { Some(*item) } else { None };
            out.push('[');
            for (index, item) in items.iter().enumerate() {
                begin(index, inner, out);
                write(item, shape, inner, out);
            }
            line(level, out);
            out.push(']');
        }
        _ => out.push_str(&json::compact(value)),
    }
}

fn begin(index: usize, level: Option<usize>, out: &mut String) {
    out.push_str(if index == 0 { "" } else { "," });
    line(level, out);
}

fn line(level: Option<usize>, out: &mut String) {
    if let Some(level) = level {
        out.push('\n');
        (0..level).for_each(|_| out.push_str("    "));
    }
}

/// The names of an object's fields in Go's order, and what each is. Maps have theirs by name.
fn ordered(fields: &Map<String, Value>, shape: Option<Shape>) -> Vec<(&String, Option<Shape>)> {
    let facts = shape.and_then(Shape::facts).filter(|facts| facts.special == Special::None);
    let value = if let Some(Shape::Map(value)) = shape { Some(*value) } else { None };
    let is_list = facts.is_none() && fields.contains_key("items") && fields.contains_key("kind");
    let rank = |name: &str| match facts {
        Some(facts) => rank(facts, name),
        None if is_list => ["kind", "apiVersion", "metadata", "items"].iter().position(|known| *known == name).unwrap_or(9),
        None => 0,
    };
    let shape_of = |name: &str| facts.and_then(|facts| facts.field(name)).map_or(value, |field| Some(field.shape));
    let mut names: Vec<_> = fields.keys().map(|name| (name, shape_of(name))).collect();
    names.sort_by_key(|(name, _)| rank(name));
    names
}

/// Go's fields stand in the order of their protobuf numbers, but for a few that came later.
fn rank(facts: &TypeFacts, name: &str) -> usize {
    match (name, facts.name) {
        ("kind", _) if facts.field("metadata").is_some() => 0,
        ("apiVersion", _) if facts.field("metadata").is_some() => 1,
        ("ingressClassName", _) => 2,
        ("backend", "io.k8s.api.networking.v1.HTTPIngressPath") => 99,
        _ => facts.by_path().position(|field| field.name == name).map_or(98, |at| at + 3),
    }
}

/// Several objects as one `List`.
pub fn list(items: Vec<Value>) -> Value {
    serde_json::json!({"apiVersion": "v1", "kind": "List", "metadata": {}, "items": items})
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn fields_stand_in_gos_order() {
        let mut namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "p"}});
        complete(&mut namespace);
        assert_eq!(text(&namespace, None), r#"{"kind":"Namespace","apiVersion":"v1","metadata":{"name":"p"},"spec":{},"status":{}}"#);
        let list = list(vec![json!({"b": 1, "a": "<"})]);
        assert_eq!(text(&list, None), r#"{"kind":"List","apiVersion":"v1","metadata":{},"items":[{"a":"\u003c","b":1}]}"#);
        assert_eq!(text(&json!({"a": [1]}), Some(0)), "{\n    \"a\": [\n        1\n    ]\n}");
    }
}

//! Finds and removes the fields of JSON that a built-in schema does not have.

use api::Path;
use serde_json::{Map, Value};

use crate::facts::{Shape, Special, TypeFacts};
use crate::schema::Schema;

pub type Visit<'v> = dyn FnMut(&'static TypeFacts, Schema<'_>, &mut Map<String, Value>, &dyn Fn() -> Path) + 'v;

/// Visits each struct before the structs inside it, with its schema and a function that returns its path.
pub fn each_struct(value: &mut Value, schema: Schema<'_>, visit: &mut Visit<'_>) {
    walk(value, schema, &Path::default, visit);
}

fn walk(value: &mut Value, schema: Schema<'_>, path: &dyn Fn() -> Path, visit: &mut Visit<'_>) {
    let Schema::Built { shape, .. } = schema else { return };
    match (value, shape) {
        (Value::Array(items), Shape::List(_)) => {
            items.iter_mut().enumerate().for_each(|(at, item)| walk(item, schema.item(), &|| path().index(at), visit));
        }
        (Value::Object(fields), _) => {
            if let Some(facts) = shape.facts().filter(|facts| facts.special == Special::None) {
                visit(facts, schema, fields, path);
            }
            for (name, value) in fields {
                if let Some((child, _)) = schema.child(name) {
                    walk(value, child, &|| path().child(name), visit);
                }
            }
        }
        _ => {}
    }
}

pub fn prune(value: &mut Value, schema: Schema<'_>) {
    each_struct(value, schema, &mut |_, schema, fields, _| fields.retain(|name, _| schema.child(name).is_some()));
}

/// What `prune` would remove, apart from what the server derives: an empty status, and observed generations.
pub fn unknown_paths(value: &mut Value, schema: Schema<'_>) -> Vec<String> {
    let mut paths = Vec::new();
    each_struct(value, schema, &mut |_, schema, fields, path| {
        let is_derived =
            |name: &str, value: &Value| name == "observedGeneration" || name == "status" && value.as_object().is_some_and(Map::is_empty);
        let unknown = fields.iter().filter(|(name, value)| schema.child(name).is_none() && !is_derived(name, value));
        paths.extend(unknown.map(|(name, _)| path().child(name).as_str().to_owned()));
    });
    paths
}

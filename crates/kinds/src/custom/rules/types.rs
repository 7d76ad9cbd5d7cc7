//! What a schema is to expressions (apiserver/pkg/cel/common/schemas.go): its type, and how large and how small its values can be.

use std::sync::Arc;

use cel::{Bounded, Field, Identity, ListType, Type};
use serde_json::Value;

use crate::custom::structure::flag;

/// No request is larger.
const REQUEST: u64 = 3 * 1024 * 1024;

/// The name by which expressions call a field. `None`: they cannot.
pub fn escaped(name: &str) -> Option<String> {
    if cel::is_reserved(name) {
        return Some(format!("__{name}__"));
    }
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "_.-/".contains(c);
    if name.is_empty() || name.starts_with(|c: char| c.is_ascii_digit()) || !name.chars().all(is_allowed) {
        return None;
    }
    let name = name.replace("__", "__underscores__");
    Some(name.replace('.', "__dot__").replace('-', "__dash__").replace('/', "__slash__"))
}

/// A type with the fewest bytes that its values have in JSON. To upstream's estimate, objects, numbers and flags have no size.
pub struct Declared {
    pub value: Bounded,
    pub least: u64,
}

fn declared(ty: Type, max: u64, least: u64) -> Option<Declared> {
    Some(Declared { value: Bounded { ty, max }, least })
}

fn limit(schema: &Value, name: &str) -> Option<u64> {
    schema.get(name).and_then(Value::as_i64).map(|limit| u64::try_from(limit).unwrap_or(0))
}

/// `None`: expressions cannot see such values. `is_root`: what every object has is there too.
pub fn of(schema: &Value, is_root: bool) -> Option<Declared> {
    if flag(schema, "x-kubernetes-int-or-string") {
        return declared(Type::Dyn, limit(schema, "maxLength").map_or(REQUEST - 2, |max| max.saturating_mul(4)), 1);
    }
    match schema.get("type").and_then(Value::as_str)? {
        "boolean" => declared(Type::Bool, 0, 4),
        "number" => declared(Type::Double, 0, 1),
        "integer" => declared(Type::Int, 0, 1),
        "string" => text(schema),
        "array" => {
            let items = inner(schema.get("items")?)?;
            let max = limit(schema, "maxItems").unwrap_or((REQUEST - 2) / (items.least + 1));
            declared(Type::List(Arc::new(ListType { items: items.value, identity: identity(schema) })), max, 2)
        }
        "object" => match schema.get("additionalProperties").filter(|values| values.is_object()) {
            Some(values) => {
                let values = inner(values)?;
                let max = limit(schema, "maxProperties").unwrap_or((REQUEST - 2) / (values.least + 6));
                // No schema can limit a key, so upstream counts it as empty. A run still pays for its length.
                let key = Bounded { ty: Type::String, max: 0 };
                declared(Type::Map(Arc::new(cel::MapType { key, value: values.value })), max, 2)
            }
            None => object(schema, is_root),
        },
        _ => None,
    }
}

fn inner(schema: &Value) -> Option<Declared> {
    of(schema, flag(schema, "x-kubernetes-embedded-resource"))
}

fn identity(schema: &Value) -> Identity {
    match schema.get("x-kubernetes-list-type").and_then(Value::as_str) {
        Some("set") => Identity::Value,
        Some("map") => Identity::Fields(keys(schema).filter_map(escaped).collect()),
        _ => Identity::Place,
    }
}

/// The fields that tell the items of a list apart.
pub fn keys(schema: &Value) -> impl Iterator<Item = &str> {
    schema.get("x-kubernetes-list-map-keys").and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str)
}

fn text(schema: &Value) -> Option<Declared> {
    let max = limit(schema, "maxLength");
    match schema.get("format").and_then(Value::as_str) {
        Some("byte") => declared(Type::Bytes, max.unwrap_or(REQUEST - 2), 2),
        Some("duration") => declared(Type::Duration, 32, 3),
        Some("date") => declared(Type::Timestamp, 12, 12),
        Some("date-time") => declared(Type::Timestamp, 32, 21),
        _ => {
            // Characters may have four bytes each.
            let longest = || schema.get("enum")?.as_array()?.iter().filter_map(Value::as_str).map(|text| text.len() as u64).max();
            let max = max.map(|max| max.saturating_mul(4)).or_else(longest).unwrap_or(REQUEST - 2);
            declared(Type::String, max, 2)
        }
    }
}

fn object(schema: &Value, is_root: bool) -> Option<Declared> {
    let (mut fields, mut least) = (Vec::new(), 2);
    let required: Vec<&str> = schema.get("required").and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str).collect();
    for (name, property) in schema.get("properties").and_then(Value::as_object).into_iter().flatten() {
        let Some(value) = inner(property) else { continue };
        if required.contains(&name.as_str()) && property.get("default").is_none() {
            least += name.len() as u64 + value.least + 4;
        }
        if let Some(known) = escaped(name) {
            fields.push((known, Field { json: name.clone(), value: value.value }));
        }
    }
    if is_root && !names_itself(schema) {
        let text = |name: &str| (name.to_owned(), Field { json: name.to_owned(), value: Bounded { ty: Type::String, max: REQUEST - 2 } });
        let metadata = Type::of_schema([text("name"), text("generateName")]);
        fields.extend([text("apiVersion"), text("kind")]);
        fields.push(("metadata".into(), Field { json: "metadata".into(), value: Bounded { ty: metadata, max: 0 } }));
    }
    declared(Type::of_schema(fields), 0, least)
}

/// Whether the schema declares all that every object has: then its own limits count, and its own fields of metadata.
fn names_itself(schema: &Value) -> bool {
    let (fields, metadata) = (&schema["properties"], &schema["properties"]["metadata"]["properties"]);
    [&fields["apiVersion"], &fields["kind"], &metadata["name"], &metadata["generateName"]].iter().all(|field| field["type"] == "string")
}

/// How often such a value can be in one request, if no list or map around it says so.
pub fn most(least: u64) -> u64 {
    REQUEST / (least + 1)
}

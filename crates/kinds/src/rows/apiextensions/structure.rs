//! Whether a schema is structural: every field has its type at its own place, not in one of several alternatives
//! (apiextensions-apiserver/pkg/apiserver/schema/validation.go). Without that, nothing could say which fields an object may have.

use api::{FieldErrors, Path};
use serde_json::{Value, json};

use crate::custom::structure::flag;

const INT_OR_STRING: &str = "x-kubernetes-int-or-string";
const EMBEDDED: &str = "x-kubernetes-embedded-resource";
const PRESERVE: &str = "x-kubernetes-preserve-unknown-fields";

#[derive(Clone, Copy, PartialEq, Eq)]
enum Level {
    Root,
    Item,
    Field,
}

/// In upstream's order: by text.
pub fn check(errors: &mut FieldErrors, path: &Path, schema: &Value) {
    let mut found = FieldErrors::default();
    invariants(&mut found, path, schema, Level::Root);
    alternatives_are_known(&mut found, (path, schema), (path, schema));
    found.0.sort_by_cached_key(ToString::to_string);
    errors.0.extend(found.0);
}

fn text<'a>(schema: &'a Value, name: &str) -> &'a str {
    schema[name].as_str().unwrap_or_default()
}

fn properties(schema: &Value) -> impl Iterator<Item = (&String, &Value)> {
    schema["properties"].as_object().into_iter().flatten()
}

fn invariants(errors: &mut FieldErrors, path: &Path, schema: &Value, level: Level) {
    if text(schema, "type") == "array" && schema["items"].is_null() {
        errors.required(&path.child("items"), "must be specified");
    }
    if schema["items"].is_object() {
        invariants(errors, &path.child("items"), &schema["items"], Level::Item);
    }
    for (name, inner) in properties(schema) {
        invariants(errors, &path.child("properties").key(name), inner, Level::Field);
    }
    let (values, values_path) = (&schema["additionalProperties"], path.child("additionalProperties"));
    if !values.is_null() && level == Level::Root {
        errors.forbidden(&values_path, "must not be used at the root");
    }
    if values.is_object() {
        invariants(errors, &values_path, values, Level::Field);
    }
    for name in [PRESERVE, EMBEDDED].iter().filter(|name| flag(schema, INT_OR_STRING) && flag(schema, name)) {
        errors.invalid(&path.child(name), true, "must be false if x-kubernetes-int-or-string is true");
    }
    let is_in_all = is_int_or_string(&schema["allOf"][0]["anyOf"]);
    alternatives(errors, path, schema, is_int_or_string(&schema["anyOf"]), is_in_all);
    types(errors, path, schema, level);
    if level == Level::Root || flag(schema, EMBEDDED) {
        object_fields(errors, &path.child("properties"), schema, level);
    }
}

/// The one form in which alternatives may have types.
fn is_int_or_string(any_of: &Value) -> bool {
    *any_of == json!([{"type": "integer"}, {"type": "string"}])
}

fn types(errors: &mut FieldErrors, path: &Path, schema: &Value, level: Level) {
    let (type_, type_path, is_embedded) = (text(schema, "type"), path.child("type"), flag(schema, EMBEDDED));
    if is_embedded && type_ != "object" {
        let detail = "must be object if x-kubernetes-embedded-resource is true";
        if type_.is_empty() {
            errors.required(&type_path, detail);
        } else {
            errors.invalid(&type_path, type_, detail);
        }
    } else if type_.is_empty() && !flag(schema, INT_OR_STRING) && !flag(schema, PRESERVE) {
        let place = match level {
            Level::Root => "at the root",
            Level::Item => "for specified array items",
            Level::Field => "for specified object fields",
        };
        errors.required(&type_path, &format!("must not be empty {place}"));
    }
    if is_embedded && !schema["additionalProperties"].is_null() {
        errors.forbidden(&path.child("additionalProperties"), "must not be used if x-kubernetes-embedded-resource is set");
    }
    if level == Level::Root && !matches!(type_, "" | "object") {
        errors.invalid(&type_path, type_, "must be object at the root");
    }
    if is_embedded && !flag(schema, PRESERVE) && properties(schema).next().is_none() {
        let detail = "must not be empty if x-kubernetes-embedded-resource is true without x-kubernetes-preserve-unknown-fields";
        errors.required(&path.child("properties"), detail);
    }
}

/// What every object has: it is not the schema's to say.
fn object_fields(errors: &mut FieldErrors, path: &Path, schema: &Value, level: Level) {
    for (name, wanted) in [("kind", "string"), ("apiVersion", "string"), ("metadata", "object")] {
        let Some(field) = schema["properties"].get(name) else { continue };
        if text(field, "type") != wanted {
            errors.invalid(&path.key(name).child("type"), text(field, "type"), &format!("must be {wanted}"));
        }
    }
    let Some(meta) = schema["properties"].get("metadata").filter(|_| level == Level::Root) else { return };
    let names_only = properties(meta).all(|(name, _)| matches!(name.as_str(), "name" | "generateName"));
    let is_plain = |(field, value): (&String, &Value)| match field.as_str() {
        "type" | "default" => true,
        "properties" => names_only,
        _ => *value == false,
    };
    if !meta.as_object().into_iter().flatten().all(is_plain) {
        let detail = "must not specify anything other than name and generateName, but metadata is implicitly specified";
        errors.forbidden(&path.key("metadata"), detail);
    }
}

/// `anyOf` and its kin, and the pattern. `skips_any`: its `anyOf` is the one that may have types; `skips_in_all`: that of the first of `allOf` is.
fn alternatives(errors: &mut FieldErrors, path: &Path, schema: &Value, skips_any: bool, skips_in_all: bool) {
    for name in ["anyOf", "allOf", "oneOf"].iter().filter(|name| **name != "anyOf" || !skips_any) {
        for (index, inner) in schema[*name].as_array().into_iter().flatten().enumerate() {
            let skips = *name == "allOf" && index == 0 && skips_in_all;
            alternative(errors, &path.child(name).index(index), inner, skips);
        }
    }
    if schema["not"].is_object() {
        alternative(errors, &path.child("not"), &schema["not"], false);
    }
    if let Err(error) = cel::pattern::of_schema(text(schema, "pattern")) {
        let detail = format!("must be a valid regular expression, but isn't: {error}");
        errors.invalid(&path.child("pattern"), text(schema, "pattern"), &detail);
    }
}

/// What only the structure may say, with the words for how it should be.
const STRUCTURE: &[(&str, &str)] = &[
    ("type", "empty"),
    ("additionalProperties", "undefined"),
    ("default", "undefined"),
    ("title", "empty"),
    ("description", "empty"),
    ("nullable", "false"),
    (PRESERVE, "false"),
    (EMBEDDED, "false"),
    (INT_OR_STRING, "false"),
    ("x-kubernetes-list-map-keys", "empty"),
    ("x-kubernetes-list-type", "undefined"),
];

fn alternative(errors: &mut FieldErrors, path: &Path, schema: &Value, skips_any: bool) {
    alternatives(errors, path, schema, skips_any, false);
    if schema["items"].is_object() {
        alternative(errors, &path.child("items"), &schema["items"], false);
    }
    for (name, inner) in properties(schema) {
        alternative(errors, &path.child("properties").key(name), inner, false);
    }
    for (field, wanted) in STRUCTURE {
        let is_set = match &schema[*field] {
            Value::Null | Value::Bool(false) => *field == "additionalProperties" && schema.get(*field).is_some(),
            Value::String(text) => !text.is_empty(),
            Value::Array(list) => !list.is_empty(),
            _ => true,
        };
        if is_set {
            errors.forbidden(&path.child(field), &format!("must be {wanted} to be structural"));
        }
    }
    if schema["properties"].get("metadata").is_some() {
        errors.forbidden(&path.child("properties").key("metadata"), "must not be specified in a nested context");
    }
}

type SchemaPosition<'a> = (&'a Path, &'a Value);

/// Fields that an alternative talks about must be there outside of it. Upstream asks that of the root's alternatives alone.
fn alternatives_are_known(errors: &mut FieldErrors, structure: SchemaPosition<'_>, rules: SchemaPosition<'_>) {
    for name in ["anyOf", "allOf", "oneOf"] {
        for (index, inner) in rules.1[name].as_array().into_iter().flatten().enumerate() {
            is_known(errors, structure, (&rules.0.child(name).index(index), inner));
        }
    }
    if rules.1["not"].is_object() {
        is_known(errors, structure, (&rules.0.child("not"), &rules.1["not"]));
    }
}

fn is_known(errors: &mut FieldErrors, structure: SchemaPosition<'_>, rules: SchemaPosition<'_>) {
    alternatives_are_known(errors, structure, rules);
    let mut inner = |path: Path, schema: Option<&Value>, rules_path: Path, rules: &Value| match schema {
        Some(schema) => is_known(errors, (&path, schema), (&rules_path, rules)),
        None => errors.required(&path, &format!("because it is defined in {rules_path}")),
    };
    if rules.1["items"].is_object() {
        let items = structure.1.get("items").filter(|items| items.is_object());
        inner(structure.0.child("items"), items, rules.0.child("items"), &rules.1["items"]);
    }
    for (name, field) in properties(rules.1) {
        let place = |path: &Path| path.child("properties").key(name);
        inner(place(structure.0), structure.1["properties"].get(name), place(rules.0), field);
    }
}

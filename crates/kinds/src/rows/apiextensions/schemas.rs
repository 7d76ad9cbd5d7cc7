//! Rules on the schema of a definition's version, beside those on its structure (apiextensions/validation: ValidateCustomResourceDefinitionOpenAPISchema).

use api::features::Features;
use api::field::FieldErrorKind;
use api::{FieldErrors, Path};
use serde_json::Value;

use super::structure;
use crate::custom;
use crate::custom::structure::{flag, prune};
use crate::custom::validate;
use crate::validation::one_of_present;

const LIST_TYPE: &str = "x-kubernetes-list-type";
const MAP_TYPE: &str = "x-kubernetes-map-type";
const MAP_KEYS: &str = "x-kubernetes-list-map-keys";
const TYPES: &[&str] = &["array", "boolean", "integer", "number", "object", "string"];

/// `path` is that of what holds the schema.
pub fn check(errors: &mut FieldErrors, path: &Path, schema: &Value, has_status: bool, features: &Features) {
    let root = path.child("openAPIV3Schema");
    if has_status {
        status_can_be_taken_out(errors, &root, schema);
    }
    if flag(schema, "nullable") {
        errors.forbidden(&root.child("nullable"), "nullable cannot be true at the root");
    }
    let before = errors.0.len();
    structure::check(errors, &root, schema);
    if errors.0.len() == before {
        defaults(errors, &root, schema);
    }
    rules(errors, &root, schema, None);
    // Expressions are only compiled for a schema that is right.
    if errors.0.len() == before {
        custom::rules::check(errors, &root, schema, features);
    }
}

/// As upstream names them.
const AT_ROOT: &str = "Description Type Format Title Maximum ExclusiveMaximum Minimum ExclusiveMinimum MaxLength MinLength Pattern MaxItems \
                       MinItems UniqueItems MultipleOf Required Items Properties ExternalDocs Example XPreserveUnknownFields XValidations";

/// The status is written on its own: what the root says of all fields together could not be checked then.
fn status_can_be_taken_out(errors: &mut FieldErrors, path: &Path, schema: &Value) {
    let is_allowed = |field: &String| {
        let field = match field.as_str() {
            "x-kubernetes-preserve-unknown-fields" => "XPreserveUnknownFields",
            "x-kubernetes-validations" => "XValidations",
            field => field,
        };
        AT_ROOT.split(' ').any(|name| name.eq_ignore_ascii_case(field))
    };
    let mut fields = schema.as_object().into_iter().flatten().filter(|(_, value)| **value != false).map(|(field, _)| field);
    if !fields.all(is_allowed) {
        let detail = format!("only [{AT_ROOT}] fields are allowed at the root of the schema if the status subresource is enabled");
        errors.invalid(path, schema, &detail);
    }
}

/// Each schema inside of this one, with its path.
fn inner<'a>(path: &Path, schema: &'a Value) -> Vec<(Path, &'a Value)> {
    let mut found = Vec::new();
    for name in ["additionalProperties", "not", "items"] {
        found.extend(schema.get(name).filter(|inner| inner.is_object()).map(|inner| (path.child(name), inner)));
    }
    for (name, field) in schema["properties"].as_object().into_iter().flatten() {
        found.push((path.child("properties").key(name), field));
    }
    for name in ["allOf", "oneOf", "anyOf"] {
        let list = schema[name].as_array().into_iter().flatten().enumerate();
        found.extend(list.map(|(index, inner)| (path.child(name).index(index), inner)));
    }
    found
}

/// `no_defaults` says why there may be none.
fn rules(errors: &mut FieldErrors, path: &Path, schema: &Value, no_defaults: Option<&str>) {
    unsupported(errors, path, schema);
    if let Some(reason) = no_defaults.filter(|_| schema.get("default").is_some()) {
        errors.forbidden(&path.child("default"), &format!("must not be set {reason}"));
    }
    if flag(schema, "uniqueItems") {
        let detail = "uniqueItems cannot be set to true since the runtime complexity becomes quadratic";
        errors.forbidden(&path.child("uniqueItems"), detail);
    }
    let has_fields = schema["properties"].as_object().is_some_and(|fields| !fields.is_empty());
    if has_fields && schema.get("additionalProperties").is_some_and(|values| *values != true) {
        errors.forbidden(&path.child("additionalProperties"), "additionalProperties and properties are mutual exclusive");
    }
    let is_root = path.as_str().ends_with("openAPIV3Schema");
    for (inner_path, inner) in inner(path, schema) {
        let place = ["metadata", "kind", "apiVersion"].iter().find(|name| inner_path == path.child("properties").key(name));
        let reason = place.filter(|_| is_root).map(|name| format!("in top-level {name}"));
        rules(errors, &inner_path, inner, reason.as_deref().or(no_defaults));
    }
    if schema["x-kubernetes-preserve-unknown-fields"] == false {
        errors.invalid(&path.child("x-kubernetes-preserve-unknown-fields"), false, "must be true or undefined");
    }
    for (name, wanted, known) in [(MAP_TYPE, "object", &["atomic", "granular"][..]), (LIST_TYPE, "array", &["atomic", "set", "map"])] {
        let Some(value) = schema[name].as_str() else { continue };
        let detail = format!("must be {wanted} if {name} is specified");
        match schema["type"].as_str().unwrap_or_default() {
            "" => errors.required(&path.child("type"), &detail),
            type_ if type_ != wanted => errors.invalid(&path.child("type"), type_, &detail),
            _ => {}
        }
        one_of_present(errors, &path.child(name), Some(value), known);
    }
    lists(errors, path, schema);
}

fn unsupported(errors: &mut FieldErrors, path: &Path, schema: &Value) {
    match schema["type"].as_str() {
        None | Some("") => {}
        Some(type_) => one_of_present(errors, &path.child("type"), Some(type_), TYPES),
    }
    for field in ["id", "additionalItems", "patternProperties", "definitions", "dependencies", "$ref"] {
        let may_be_empty = matches!(field, "id" | "patternProperties" | "definitions");
        let is_empty = |value: &Value| value == "" || value.as_object().is_some_and(|fields| fields.is_empty());
        if schema.get(field).is_some_and(|value| !(may_be_empty && is_empty(value))) {
            errors.forbidden(&path.child(field), &format!("{field} is not supported"));
        }
    }
    if schema["type"] == "null" {
        errors.forbidden(&path.child("type"), "type cannot be set to null, use nullable as an alternative");
    }
    if schema["items"].is_array() {
        errors.forbidden(&path.child("items"), "items must be a schema object and not an array");
    }
}

/// Lists that are merged by their items must be able to tell them apart.
fn lists(errors: &mut FieldErrors, path: &Path, schema: &Value) {
    let (list_type, items, items_path) = (schema[LIST_TYPE].as_str(), &schema["items"], path.child("items"));
    let keys: Vec<&str> = schema[MAP_KEYS].as_array().into_iter().flatten().filter_map(Value::as_str).collect();
    if list_type == Some("set") && schema["type"] == "array" {
        let detail = "must be atomic as item of a list with x-kubernetes-list-type=set";
        let wrong = match items["type"].as_str() {
            Some("array") if items[LIST_TYPE].as_str().is_some_and(|inner| inner != "atomic") => Some(LIST_TYPE),
            Some("object") if items[MAP_TYPE] != "atomic" => Some(MAP_TYPE),
            _ => None,
        };
        if let Some(field) = wrong {
            errors.invalid(&items_path.child(field), &items[LIST_TYPE], detail);
        }
    }
    if !keys.is_empty() && list_type != Some("map") {
        let detail = "must be map if x-kubernetes-list-map-keys is non-empty";
        match list_type {
            None => errors.required(&path.child(LIST_TYPE), detail),
            Some(other) => errors.invalid(&path.child(LIST_TYPE), other, detail),
        }
    }
    if list_type == Some("map") {
        map_keys(errors, path, schema, &keys);
    }
    if matches!(list_type, Some("map" | "set")) && flag(items, "nullable") {
        let detail = format!("cannot be nullable when x-kubernetes-list-type is {}", list_type.unwrap_or_default());
        errors.forbidden(&items_path.child("nullable"), &detail);
    }
}

fn map_keys(errors: &mut FieldErrors, path: &Path, schema: &Value, keys: &[&str]) {
    let (items, items_path, keys_path) = (&schema["items"], path.child("items"), path.child(MAP_KEYS));
    if keys.is_empty() {
        errors.required(&keys_path, "must not be empty if x-kubernetes-list-type is map");
    }
    if items.is_null() {
        errors.required(&items_path, "must have a schema if x-kubernetes-list-type is map");
        return;
    }
    if items["type"] != "object" {
        let type_ = items["type"].as_str().unwrap_or_default();
        errors.invalid(&items_path.child("type"), type_, "must be object if parent array's x-kubernetes-list-type is map");
        return;
    }
    for (index, key) in keys.iter().enumerate() {
        if keys[..index].contains(key) {
            errors.invalid(&keys_path, &schema[MAP_KEYS], "must not contain duplicate entries");
        }
        let Some(field) = items["properties"].get(*key) else {
            errors.invalid(&keys_path, &schema[MAP_KEYS], "entries must all be names of item properties");
            continue;
        };
        let field_path = items_path.child("properties").key(key);
        if matches!(field["type"].as_str(), Some("array" | "object")) {
            let detail = "must be a scalar type if parent array's x-kubernetes-list-type is map";
            errors.invalid(&field_path.child("type"), &items["type"], detail);
        }
        let is_required = items["required"].as_array().is_some_and(|required| required.iter().any(|name| name == key));
        let what = "this property is in x-kubernetes-list-map-keys, so it";
        if !is_required && field.get("default").is_none() {
            errors.required(&field_path.child("default"), &format!("{what} must have a default or be a required property"));
        }
        if flag(field, "nullable") {
            errors.forbidden(&field_path.child("nullable"), &format!("{what} cannot be nullable"));
        }
    }
}

/// A default must itself be right, or objects that leave the field out could not be written.
fn defaults(errors: &mut FieldErrors, path: &Path, schema: &Value) {
    if let Some(default) = schema.get("default") {
        let path = path.child("default");
        let mut pruned = default.clone();
        prune(&mut pruned, schema);
        if pruned != *default {
            errors.invalid(&path, default, "must not have unknown fields");
        }
        let mut found = FieldErrors::default();
        validate::validate(&path, default, schema, &mut found);
        errors.0.extend(found.0.into_iter().filter(|error| error.kind != FieldErrorKind::Duplicate));
    }
    // Upstream tries none below the values of a map, and looks for no duplicates.
    let values = path.child("additionalProperties");
    for (path, inner) in inner(path, schema).into_iter().filter(|(path, _)| *path != values) {
        defaults(errors, &path, inner);
    }
}

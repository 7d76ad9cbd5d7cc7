//! OpenAPI v3 schemas as rules on objects, in upstream's words (kube-openapi/pkg/validation, apiextensions-apiserver/pkg/apiserver/validation).

use std::sync::{Arc, LazyLock};

use api::meta::v1::ObjectMeta;
use api::{FieldErrors, Path, names};
use hashbrown::HashMap;
use parking_lot::RwLock;
use regex::Regex;
use serde_json::{Map, Value};

use super::formats;
use super::structure::flag;
use crate::validation::{each, metadata};

/// Adds what is wrong with `value`.
pub fn validate(path: &Path, value: &Value, schema: &Value, errors: &mut FieldErrors) {
    changed(path, value, None, schema, errors);
}

/// The same for a value that takes the place of `old`. What stays as it was may stay wrong: the schema may have come later (KEP-4008).
pub fn changed(path: &Path, value: &Value, old: Option<&Value>, schema: &Value, errors: &mut FieldErrors) {
    if old.is_some_and(|old| is_unchanged(value, old, schema)) || value.is_null() && flag(schema, "nullable") {
        return;
    }
    if !fits_type(value, schema) {
        let wanted = if flag(schema, "x-kubernetes-int-or-string") { Some("integer,string") } else { schema["type"].as_str() };
        let (wanted, got) = (wanted.unwrap_or_default(), type_of(value));
        errors.type_invalid(path, got, &format!("{path} in body must be of type {wanted}: {got:?}"));
        return;
    }
    if let Some(values) = schema.get("enum").and_then(Value::as_array)
        && !values.is_empty()
        && !values.contains(value)
    {
        let values: Vec<String> = values.iter().map(text).collect();
        errors.not_supported(path, value, &values.iter().map(String::as_str).collect::<Vec<_>>());
    }
    match value {
        Value::String(string) => strings(path, string, schema, errors),
        Value::Number(_) => numbers(path, value, schema, errors),
        Value::Array(items) => lists(path, items, old.and_then(Value::as_array).map_or(&[], Vec::as_slice), schema, errors),
        Value::Object(_) => objects(path, value, old, schema, errors),
        _ => {}
    }
    combinations(path, value, schema, errors);
}

fn is_map_list(schema: &Value) -> bool {
    schema["x-kubernetes-list-type"] == "map"
}

/// Equality, except that the order of a map list does not count.
fn is_unchanged(new: &Value, old: &Value, schema: &Value) -> bool {
    match (new, old) {
        _ if new == old => true,
        (Value::Object(new), Value::Object(old)) if new.len() == old.len() => new.iter().all(|(name, value)| {
            let inner = schema["properties"].get(name).unwrap_or(&schema["additionalProperties"]);
            old.get(name).is_some_and(|old| is_unchanged(value, old, inner))
        }),
        (Value::Array(new), Value::Array(old)) if new.len() == old.len() && is_map_list(schema) => {
            let mut old: HashMap<_, _> = old.iter().map(|item| (key_of(item, schema), item)).collect();
            new.iter().all(|item| old.remove(&key_of(item, schema)).is_some_and(|old| is_unchanged(item, old, &schema["items"])))
        }
        _ => false,
    }
}

fn text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

fn type_of(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(number) if number.is_f64() => "number",
        Value::Number(_) => "integer",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    }
}

fn fits_type(value: &Value, schema: &Value) -> bool {
    let got = type_of(value);
    if flag(schema, "x-kubernetes-int-or-string") {
        return matches!(got, "integer" | "string");
    }
    match schema.get("type").and_then(Value::as_str) {
        None | Some("") => true,
        Some("number") => matches!(got, "integer" | "number"),
        Some("integer") => got == "integer" || value.as_f64().is_some_and(|number| number.fract() == 0.0),
        Some(wanted) => got == wanted,
    }
}

fn count(schema: &Value, name: &str) -> Option<usize> {
    schema.get(name).and_then(Value::as_u64).and_then(|count| usize::try_from(count).ok())
}

fn strings(path: &Path, value: &str, schema: &Value, errors: &mut FieldErrors) {
    let length = value.chars().count();
    if let Some(max) = count(schema, "maxLength").filter(|max| length > *max) {
        errors.too_long(path, max);
    }
    if let Some(min) = count(schema, "minLength").filter(|min| length < *min) {
        errors.invalid(path, value, &format!("{path} in body should be at least {min} chars long"));
    }
    if let Some(pattern) = schema.get("pattern").and_then(Value::as_str) {
        // A pattern that this engine cannot read refuses nothing: the object is not to blame.
        if compiled(pattern).is_some_and(|regex| !regex.is_match(value)) {
            errors.invalid(path, value, &format!("{path} in body should match '{pattern}'"));
        }
    }
    if let Some(format) = schema.get("format").and_then(Value::as_str).filter(|format| !formats::fits(value, format)) {
        errors.type_invalid(path, value, &format!("{path} in body must be of type {format}: {value:?}"));
    }
}

/// How many patterns are remembered: definitions have the same ones in many places.
const MOST_PATTERNS: usize = 512;

/// To compile one takes a hundred times longer than to look whether a text fits it.
fn compiled(pattern: &str) -> Option<Arc<Regex>> {
    static KNOWN: LazyLock<RwLock<HashMap<String, Option<Arc<Regex>>>>> = LazyLock::new(RwLock::default);
    if let Some(known) = KNOWN.read().get(pattern) {
        return known.clone();
    }
    let made = cel::pattern::of_schema(pattern).ok().map(Arc::new);
    let mut known = KNOWN.write();
    if known.len() >= MOST_PATTERNS {
        known.clear();
    }
    known.insert(pattern.to_owned(), made.clone());
    made
}

fn numbers(path: &Path, value: &Value, schema: &Value, errors: &mut FieldErrors) {
    let text = |name: &str| schema.get(name).and_then(Value::as_str).unwrap_or_default();
    if let Some(detail) = formats::refusal(value, text("type"), text("format"), path.as_str()) {
        // Upstream's error has no place of its own.
        errors.invalid(&Path::new("<nil>"), "", &detail);
    }
    let number = value.as_f64().unwrap_or_default();
    let limit = |name: &str| schema.get(name).and_then(|limit| Some((limit, limit.as_f64()?)));
    if let Some((shown, max)) = limit("maximum") {
        match flag(schema, "exclusiveMaximum") {
            true if number >= max => errors.invalid(path, value, &format!("{path} in body should be less than {shown}")),
            false if number > max => errors.invalid(path, value, &format!("{path} in body should be less than or equal to {shown}")),
            _ => {}
        }
    }
    if let Some((shown, min)) = limit("minimum") {
        match flag(schema, "exclusiveMinimum") {
            true if number <= min => errors.invalid(path, value, &format!("{path} in body should be greater than {shown}")),
            false if number < min => errors.invalid(path, value, &format!("{path} in body should be greater than or equal to {shown}")),
            _ => {}
        }
    }
    if let Some((shown, _)) = limit("multipleOf").filter(|(_, factor)| *factor > 0.0 && !is_multiple(value, *factor)) {
        errors.invalid(path, value, &format!("{path} in body should be a multiple of {shown}"));
    }
}

/// As nearly as fractions can be: 0.3 is one of 0.1.
fn is_multiple(value: &Value, factor: f64) -> bool {
    if let Some(whole) = value.as_i64().filter(|_| factor.fract() == 0.0) {
        return whole % (factor as i64) == 0;
    }
    let times = value.as_f64().unwrap_or_default() / factor;
    (times - times.round()).abs() <= 2e-9 * times.abs()
}

fn lists(path: &Path, items: &[Value], had: &[Value], schema: &Value, errors: &mut FieldErrors) {
    if let Some(max) = count(schema, "maxItems").filter(|max| items.len() > *max) {
        errors.too_many(path, items.len(), max);
    }
    if let Some(min) = count(schema, "minItems").filter(|min| items.len() < *min) {
        errors.invalid(path, &Value::from(items.len()), &format!("{path} in body should have at least {min} items"));
    }
    let before: HashMap<String, &Value> = had.iter().filter_map(|item| Some((key_of(item, schema)?.to_string(), item))).collect();
    let had_duplicates = !before.is_empty() && before.len() < had.len();
    let (mut seen, mut twice) = (hashbrown::HashSet::new(), FieldErrors::default());
    for (index, item) in items.iter().enumerate() {
        let (path, mut old) = (path.index(index), None);
        if let Some(key) = key_of(item, schema) {
            let text = key.to_string();
            // Upstream correlates the items of a map list only: any change to a set validates all its items.
            old = before.get(&text).copied().filter(|_| is_map_list(schema));
            if !seen.insert(text) && !had_duplicates {
                twice.duplicate(&path, &key);
            }
        }
        if let Some(inner) = schema.get("items") {
            changed(&path, item, old, inner, errors);
        }
    }
    errors.0.extend(twice.0);
}

/// What tells the items of a set apart, or those of a list that is a map. Others have nothing by which they could be found again.
fn key_of(item: &Value, schema: &Value) -> Option<Value> {
    match schema.get("x-kubernetes-list-type").and_then(Value::as_str)? {
        "set" => Some(item.clone()),
        "map" => {
            let names = schema.get("x-kubernetes-list-map-keys")?.as_array()?.iter().filter_map(Value::as_str);
            Some(names.filter_map(|name| Some((name.to_owned(), item.get(name)?.clone()))).collect())
        }
        _ => None,
    }
}

fn objects(path: &Path, value: &Value, old: Option<&Value>, schema: &Value, errors: &mut FieldErrors) {
    let Some(fields) = value.as_object() else { return };
    // The object itself has its own rules.
    if flag(schema, "x-kubernetes-embedded-resource") && !path.as_str().is_empty() {
        embedded(path, fields, errors);
    }
    for name in schema.get("required").and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str) {
        if !fields.contains_key(name) {
            errors.required(&path.child(name), "");
        }
    }
    if let Some(max) = count(schema, "maxProperties").filter(|max| fields.len() > *max) {
        errors.too_many(path, fields.len(), max);
    }
    if let Some(min) = count(schema, "minProperties").filter(|min| fields.len() < *min) {
        errors.invalid(path, &Value::from(fields.len()), &format!("{path} in body should have at least {min} properties"));
    }
    for (name, value) in fields {
        let named = schema.get("properties").and_then(|properties| properties.get(name));
        if let Some(inner) = named.or_else(|| schema.get("additionalProperties").filter(|values| values.is_object())) {
            changed(&path.child(name), value, old.and_then(|old| old.get(name)), inner, errors);
        }
    }
}

/// An object of any kind inside of another one (apiextensions-apiserver/pkg/apiserver/schema/objectmeta).
fn embedded(path: &Path, fields: &Map<String, Value>, errors: &mut FieldErrors) {
    for name in ["apiVersion", "kind"] {
        let path = path.child(name);
        match fields.get(name).map(|value| value.as_str()) {
            None => errors.required(&path, ""),
            Some(Some("")) => errors.invalid(&path, "", "must not be empty"),
            Some(Some(version)) if name == "apiVersion" && version.matches('/').count() > 1 => {
                errors.invalid(&path, version, &format!("unexpected GroupVersion string: {version}"));
            }
            Some(Some(kind)) if name == "kind" => {
                let problems = names::dns_1035_label(&kind.to_lowercase());
                if !problems.is_empty() {
                    let detail = format!("may have mixed case, but should otherwise match: {}", problems.join(","));
                    errors.invalid(&path, kind, &detail);
                }
            }
            // What is no text has its error from the schema.
            _ => {}
        }
    }
    let meta = fields.get("metadata").and_then(|meta| <ObjectMeta as codec::Codec>::decode_value(meta).ok()).unwrap_or_default();
    let path = path.child("metadata");
    if let Some(name) = meta.name.as_deref().filter(|name| !name.is_empty()) {
        each(errors, &path.child("name"), name, names::path_segment(name));
    }
    metadata::labels(meta.labels.as_ref(), &path.child("labels"), errors);
    metadata::annotations(meta.annotations.as_ref(), &path.child("annotations"), errors);
}

/// As upstream, a failed combination has no field of its own, and is followed by the errors of the closest alternative.
fn combinations(path: &Path, value: &Value, schema: &Value, errors: &mut FieldErrors) {
    let check = |schema: &Value| {
        let mut found = FieldErrors::default();
        validate(path, value, schema, &mut found);
        found.0
    };
    let refuse =
        |errors: &mut FieldErrors, what: &str| errors.invalid(&Path::new("<nil>"), "", &format!("{:?} must {what}", path.as_str()));
    for keyword in ["anyOf", "oneOf", "allOf"] {
        let Some(list) = schema[keyword].as_array().filter(|list| !list.is_empty()) else { continue };
        let results: Vec<_> = list.iter().map(check).collect();
        match (keyword, results.iter().filter(|found| found.is_empty()).count()) {
            ("anyOf", 0) => refuse(errors, "validate at least one schema (anyOf)"),
            ("oneOf", 0) => refuse(errors, "validate one and only one schema (oneOf). Found none valid"),
            ("oneOf", valid @ 2..) => {
                refuse(errors, &format!("validate one and only one schema (oneOf). Found {valid} valid alternatives"))
            }
            ("allOf", 0) => refuse(errors, "validate all the schemas (allOf). None validated"),
            ("allOf", valid) if valid < list.len() => refuse(errors, "validate all the schemas (allOf)"),
            _ => continue,
        }
        errors.0.extend(if keyword == "allOf" { results.concat() } else { results.into_iter().min_by_key(Vec::len).unwrap_or_default() });
    }
    if schema.get("not").is_some_and(|schema| check(schema).is_empty()) {
        refuse(errors, "not validate the schema (not)");
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn check(schema: Value, value: Value, expected: &[&str]) {
        let mut errors = FieldErrors::default();
        validate(&Path::new("spec.x"), &value, &schema, &mut errors);
        let seen: Vec<String> = errors.0.iter().map(ToString::to_string).collect();
        assert_eq!(seen, expected, "{schema} {value}");
    }

    #[test]
    fn rules_in_upstreams_words() {
        let integer = json!({"type": "integer", "minimum": 1, "maximum": 10});
        check(integer.clone(), json!(3), &[]);
        check(integer.clone(), json!(15), &["spec.x: Invalid value: 15: spec.x in body should be less than or equal to 10"]);
        check(integer.clone(), json!(0), &["spec.x: Invalid value: 0: spec.x in body should be greater than or equal to 1"]);
        check(integer, json!("a"), &[r#"spec.x: Invalid value: "string": spec.x in body must be of type integer: "string""#]);
        check(
            json!({"type": "string", "pattern": "^a+$"}),
            json!("b"),
            &[r#"spec.x: Invalid value: "b": spec.x in body should match '^a+$'"#],
        );
        check(
            json!({"type": "string", "enum": ["a", "b"]}),
            json!("c"),
            &[r#"spec.x: Unsupported value: "c": supported values: "a", "b""#],
        );
        check(json!({"type": "object", "required": ["y"]}), json!({}), &["spec.x.y: Required value"]);
        check(
            json!({"type": "integer", "format": "int32"}),
            json!(3_000_000_000u32),
            &[r#"<nil>: Invalid value: "": Checked value must be of type integer with format int32 in spec.x"#],
        );
        check(json!({"x-kubernetes-int-or-string": true}), json!("50%"), &[]);
        check(json!({"type": "string", "pattern": r"^[\p{L}\p{N}_.-]{0,63}$"}), json!("\u{e9}"), &[]);
        let tenths = json!({"type": "number", "multipleOf": 0.1});
        check(tenths.clone(), json!(0.3), &[]);
        check(tenths, json!(0.35), &["spec.x: Invalid value: 0.35: spec.x in body should be a multiple of 0.1"]);
        check(json!({"type": "string", "nullable": true}), Value::Null, &[]);
        check(
            json!({"type": "array", "items": {"type": "string"}, "x-kubernetes-list-type": "set"}),
            json!(["a", "a"]),
            &[r#"spec.x[1]: Duplicate value: "a""#],
        );
        check(
            json!({"type": "string", "format": "date-time"}),
            json!("now"),
            &[r#"spec.x: Invalid value: "now": spec.x in body must be of type date-time: "now""#],
        );
    }

    #[test]
    fn objects_in_objects_say_what_they_are() {
        let schema = json!({"type": "object", "x-kubernetes-embedded-resource": true, "x-kubernetes-preserve-unknown-fields": true});
        check(schema.clone(), json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "a"}}), &[]);
        check(schema.clone(), json!({"spec": {}}), &["spec.x.apiVersion: Required value", "spec.x.kind: Required value"]);
        check(schema, json!({"apiVersion": "v1", "kind": ""}), &[r#"spec.x.kind: Invalid value: "": must not be empty"#]);
    }

    #[test]
    fn schemas_combine() {
        let schema = json!({"type": "object", "oneOf": [{"required": ["a"]}, {"required": ["b"]}]});
        check(schema.clone(), json!({"a": 1}), &[]);
        check(
            schema.clone(),
            json!({}),
            &[
                r#"<nil>: Invalid value: "": "spec.x" must validate one and only one schema (oneOf). Found none valid"#,
                "spec.x.a: Required value",
            ],
        );
        check(
            schema,
            json!({"a": 1, "b": 1}),
            &[r#"<nil>: Invalid value: "": "spec.x" must validate one and only one schema (oneOf). Found 2 valid alternatives"#],
        );
        check(
            json!({"not": {"type": "string"}}),
            json!("a"),
            &[r#"<nil>: Invalid value: "": "spec.x" must not validate the schema (not)"#],
        );
    }
}

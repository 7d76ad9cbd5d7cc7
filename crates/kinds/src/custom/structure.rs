//! What a structural schema does to an object before it is checked: fields that it does not know go, defaults come
//! (apiextensions-apiserver/pkg/apiserver/schema, folders pruning and defaulting).

use serde_json::Value;

const PRESERVES: &str = "x-kubernetes-preserve-unknown-fields";
const IS_EMBEDDED: &str = "x-kubernetes-embedded-resource";

pub fn flag(schema: &Value, name: &str) -> bool {
    schema.get(name) == Some(&Value::Bool(true))
}

/// The schema of a field or of a map's value. `None`: not known, or anything may be there.
fn known<'s>(schema: &'s Value, name: &str) -> Option<&'s Value> {
    let named = schema.get("properties").and_then(|properties| properties.get(name));
    named.or_else(|| schema.get("additionalProperties").filter(|values| values.is_object()))
}

/// For `spec.preserveUnknownFields`, the default of CRDs that were created as v1beta1: their objects keep undeclared fields at every level.
pub fn disable_pruning(schema: &mut Value) {
    let Some(schema) = schema.as_object_mut() else { return };
    schema.retain(|keyword, value| keyword != "additionalProperties" || *value != true);
    for (keyword, value) in schema.iter_mut() {
        match (keyword.as_str(), value) {
            ("properties", Value::Object(properties)) => properties.values_mut().for_each(disable_pruning),
            ("items" | "additionalProperties", value) => disable_pruning(value),
            _ => {}
        }
    }
    schema.insert(PRESERVES.into(), true.into());
}

/// Drops the fields that the schema does not know.
pub fn prune(value: &mut Value, schema: &Value) {
    match value {
        Value::Object(fields) => {
            let (keeps_all, any_value) = (flag(schema, PRESERVES), flag(schema, "additionalProperties"));
            let is_embedded = flag(schema, IS_EMBEDDED);
            fields.retain(|name, value| {
                if is_embedded && matches!(name.as_str(), "apiVersion" | "kind" | "metadata") {
                    return true;
                }
                // `additionalProperties: true` allows any key; of the fields inside its values none is known, as upstream has it.
                let Some(inner) = known(schema, name).or(any_value.then_some(&Value::Null)) else { return keeps_all };
                prune(value, inner);
                true
            });
        }
        Value::Array(items) => {
            let inner = schema.get("items").unwrap_or(&Value::Null);
            let prune_item = if flag(schema, PRESERVES) { prune_within_preserved } else { prune };
            items.iter_mut().for_each(|item| prune_item(item, inner));
        }
        _ => {}
    }
}

/// As `prune`, for an item of a list that preserves unknown fields: that goes for its items too, but not for what these declare.
fn prune_within_preserved(value: &mut Value, schema: &Value) {
    match value {
        Value::Object(fields) => {
            for (name, value) in fields.iter_mut() {
                if let Some(inner) = known(schema, name) {
                    prune(value, inner);
                }
            }
        }
        Value::Array(items) => {
            let inner = schema.get("items").unwrap_or(&Value::Null);
            items.iter_mut().for_each(|item| prune_within_preserved(item, inner));
        }
        _ => {}
    }
}

/// Writes `1.0` as `1`, as upstream stores it: a client in Go cannot read the first into an integer.
pub fn make_whole(value: &mut Value) {
    match value {
        Value::Object(fields) => fields.values_mut().for_each(make_whole),
        Value::Array(items) => items.iter_mut().for_each(make_whole),
        Value::Number(number) if number.is_f64() => {
            if let Some(whole) = number.as_f64().filter(|number| number.fract() == 0.0 && number.abs() < i64::MAX as f64) {
                *number = (whole as i64).into();
            }
        }
        _ => {}
    }
}

/// Fills in what is missing and has a default. A null where none may be counts as missing: without a default it goes, but not from a list.
pub fn default(value: &mut Value, schema: &Value) {
    match value {
        Value::Object(fields) => {
            fields.retain(|name, value| {
                let Some(inner) = known(schema, name).filter(|inner| value.is_null() && !flag(inner, "nullable")) else { return true };
                *value = inner.get("default").cloned().unwrap_or_default();
                !value.is_null()
            });
            for (name, property) in schema.get("properties").and_then(Value::as_object).into_iter().flatten() {
                if let Some(default) = property.get("default")
                    && !fields.contains_key(name)
                {
                    fields.insert(name.clone(), default.clone());
                }
            }
            // Not in `prune`: a CRD's defaults may have unknown metadata fields, but an object may not.
            if let Some(Value::Object(metadata)) = fields.get_mut("metadata")
                && flag(schema, IS_EMBEDDED)
                && let Some(facts) = crate::facts::type_of(crate::omit::OBJECT_META)
            {
                metadata.retain(|name, _| facts.field(name).is_some());
            }
            for (name, value) in fields.iter_mut() {
                if let Some(inner) = known(schema, name) {
                    default(value, inner);
                }
            }
        }
        Value::Array(items) => {
            let Some(inner) = schema.get("items") else { return };
            for item in items {
                if let Some(default) = inner.get("default").filter(|_| item.is_null() && !flag(inner, "nullable")) {
                    *item = default.clone();
                }
                default(item, inner);
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn what_a_list_preserves_its_items_do() {
        let item = json!({"type": "object", "properties": {"id": {"type": "object", "properties": {"n": {"type": "integer"}}}}});
        let mut schema = json!({"type": "array", "x-kubernetes-preserve-unknown-fields": true, "items": item});
        let check = |schema: &Value, expected: Value| {
            let mut seen = json!([{"id": {"n": 1, "gone": 1}, "text": {"a": "b"}}]);
            prune(&mut seen, schema);
            assert_eq!(seen, expected);
        };
        check(&schema, json!([{"id": {"n": 1}, "text": {"a": "b"}}]));
        schema["x-kubernetes-preserve-unknown-fields"] = false.into();
        check(&schema, json!([{"id": {"n": 1}}]));
    }

    #[test]
    fn any_key_is_not_any_field() {
        let mut seen = json!({"a": 1, "b": {"c": 1}, "d": [{"e": 1}, 2]});
        prune(&mut seen, &json!({"type": "object", "additionalProperties": true}));
        assert_eq!(seen, json!({"a": 1, "b": {}, "d": [{}, 2]}));
    }

    #[test]
    fn unknown_fields_go_and_defaults_come() {
        let schema = json!({"type": "object", "properties": {
            "spec": {"type": "object", "default": {}, "properties": {
                "replicas": {"type": "integer", "default": 1},
                "free": {"type": "object", "x-kubernetes-preserve-unknown-fields": true, "properties": {"a": {"type": "object"}}},
                "map": {"type": "object", "additionalProperties": {"type": "object", "properties": {"x": {"type": "string", "default": "y"}}}},
                "list": {"type": "array", "items": {"type": "object", "properties": {"n": {"type": "integer"}}}},
                "pod": {"type": "object", "x-kubernetes-embedded-resource": true},
                "maybe": {"type": "string", "nullable": true, "default": "d"},
            }},
        }});
        let check = |object: Value, expected: Value| {
            let mut seen = object;
            prune(&mut seen, &schema);
            default(&mut seen, &schema);
            assert_eq!(seen, expected);
        };
        check(json!({"bogus": 1}), json!({"spec": {"replicas": 1, "maybe": "d"}}));
        check(json!({"spec": {"replicas": null, "maybe": null}}), json!({"spec": {"replicas": 1, "maybe": null}}));
        check(
            json!({"spec": {"maybe": "", "list": [{"n": null}], "map": {"k": null, "l": {"x": null}}, "free": {"any": null, "a": null}}}),
            json!({"spec": {"replicas": 1, "maybe": "", "list": [{}], "map": {"l": {"x": "y"}}, "free": {"any": null}}}),
        );
        check(
            json!({"spec": {"replicas": 2, "free": {"b": 1, "a": {"gone": 1}}, "map": {"k": {"z": 1}}, "list": [{"n": 1, "m": 2}], "maybe": ""}}),
            json!({"spec": {"replicas": 2, "free": {"b": 1, "a": {}}, "map": {"k": {"x": "y"}}, "list": [{"n": 1}], "maybe": ""}}),
        );
        check(
            json!({"spec": {"replicas": 2, "maybe": "", "pod": {"kind": "Pod", "metadata": {"name": "a"}, "spec": {}}}}),
            json!({"spec": {"replicas": 2, "maybe": "", "pod": {"kind": "Pod", "metadata": {"name": "a"}}}}),
        );
    }
}

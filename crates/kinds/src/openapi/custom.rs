//! The schema of a CustomResourceDefinition as clients see it (apiextensions-apiserver/pkg/controller/openapi, folders builder and v2).
//! Version 2 has no words for some of it and says less there: clients would refuse what is right.

use serde_json::{Map, Value, json};

use super::document::Dialect;

/// What every object has, as schemas: `apiVersion`, `kind`, `metadata`.
pub(super) type ObjectProperties = [(&'static str, Value); 3];

/// Makes the published schema out of the definition's own. One without any says nothing but that it is an object.
pub(super) fn publish(schema: &mut Value, common: &ObjectProperties, dialect: Dialect) {
    let is_open = dialect == Dialect::V2 && flag(schema, "x-kubernetes-preserve-unknown-fields");
    if is_open || schema.get("properties").is_none() {
        *schema = json!({"type": "object"});
        return;
    }
    if dialect == Dialect::V2 {
        simplify(schema);
    }
    // The root is no embedded resource, though it has all that one has.
    if let Some(root) = schema.as_object_mut() {
        root.remove("x-kubernetes-embedded-resource");
    }
    embed(schema, common, dialect);
    add_common(schema, common);
}

fn add_common(schema: &mut Value, common: &ObjectProperties) {
    let Value::Object(fields) = schema else { return };
    if let Value::Object(properties) = fields.entry("properties").or_insert_with(|| json!({})) {
        properties.extend(common.iter().map(|(name, property)| ((*name).to_owned(), property.clone())));
    }
}

fn flag(schema: &Value, name: &str) -> bool {
    schema.get(name) == Some(&Value::Bool(true))
}

fn below(fields: &mut Map<String, Value>, mut visit: impl FnMut(&mut Value)) {
    if let Some(Value::Object(properties)) = fields.get_mut("properties") {
        properties.values_mut().for_each(&mut visit);
    }
    for name in ["items", "additionalProperties"] {
        fields.get_mut(name).into_iter().for_each(&mut visit);
    }
}

fn simplify(schema: &mut Value) {
    let (is_nullable, preserves) = (flag(schema, "nullable"), flag(schema, "x-kubernetes-preserve-unknown-fields"));
    // Clients of v2 treat null as missing, and reject an array without items.
    let is_untyped = is_nullable || preserves && (schema["type"] == "object" || schema["type"] == "array");
    let may_be_null = |name: &str| flag(&schema["properties"][name], "nullable") || flag(&schema["additionalProperties"], "nullable");
    let required = schema["required"].as_array().into_iter().flatten().filter_map(Value::as_str);
    let required: Vec<Value> = required.filter(|name| !may_be_null(name)).map(Value::from).collect();
    let Value::Object(fields) = schema else { return };
    fields.retain(|name, _| match name.as_str() {
        "allOf" | "anyOf" | "oneOf" | "not" | "nullable" | "required" | "default" => false,
        "type" => !is_untyped,
        "items" | "properties" => !is_nullable && !preserves,
        _ => true,
    });
    if !required.is_empty() {
        fields.insert("required".into(), required.into());
    }
    below(fields, simplify);
}

/// Adds what an embedded resource has, and to a number or text that it is either.
fn embed(schema: &mut Value, common: &ObjectProperties, dialect: Dialect) {
    let (is_embedded, is_either) = (flag(schema, "x-kubernetes-embedded-resource"), flag(schema, "x-kubernetes-int-or-string"));
    let preserves = flag(schema, "x-kubernetes-preserve-unknown-fields");
    let Value::Object(fields) = schema else { return };
    below(fields, |inner| embed(inner, common, dialect));
    if is_either && dialect == Dialect::V3 && !fields.contains_key("anyOf") && !fields.contains_key("allOf") {
        fields.insert("anyOf".into(), json!([{"type": "integer"}, {"type": "string"}]));
    }
    if !is_embedded || preserves && dialect == Dialect::V2 {
        return;
    }
    if let Value::Array(required) = fields.entry("required").or_insert_with(|| json!([])) {
        for name in ["kind", "apiVersion"] {
            if !required.iter().any(|known| known == name) {
                required.push(name.into());
            }
        }
    }
    add_common(schema, common);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(schema: &Value, dialect: Dialect, expected: &Value) {
        let common = [("apiVersion", json!("a")), ("kind", json!("k")), ("metadata", json!("m"))];
        let mut seen = schema.clone();
        publish(&mut seen, &common, dialect);
        assert_eq!(seen, *expected, "{dialect:?}");
    }

    fn root(properties: Value) -> Value {
        json!({"type": "object", "x-kubernetes-embedded-resource": true, "properties": properties})
    }

    #[test]
    fn without_a_schema_or_open_it_is_any_object() {
        let bare = json!({"type": "object"});
        check(&bare, Dialect::V2, &bare);
        check(&bare, Dialect::V3, &bare);
        let mut open = root(json!({}));
        open["x-kubernetes-preserve-unknown-fields"] = true.into();
        check(&open, Dialect::V2, &bare);
        let properties = json!({"apiVersion": "a", "kind": "k", "metadata": "m"});
        let expected = json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true, "properties": properties});
        check(&open, Dialect::V3, &expected);
    }

    #[test]
    fn version_2_says_less() {
        let schema = root(json!({
            "any": {"type": "object", "x-kubernetes-preserve-unknown-fields": true, "properties": {"a": {"type": "string"}}},
            "maybe": {"type": "array", "nullable": true, "items": {"type": "string"}, "description": "d"},
            "port": {"x-kubernetes-int-or-string": true},
            "pod": {"type": "object", "x-kubernetes-embedded-resource": true},
        }));
        let pod = json!({
            "type": "object", "x-kubernetes-embedded-resource": true, "required": ["kind", "apiVersion"],
            "properties": {"apiVersion": "a", "kind": "k", "metadata": "m"},
        });
        let v2 = json!({"type": "object", "properties": {
            "apiVersion": "a", "kind": "k", "metadata": "m", "pod": pod,
            "any": {"x-kubernetes-preserve-unknown-fields": true},
            "maybe": {"description": "d"},
            "port": {"x-kubernetes-int-or-string": true},
        }});
        check(&schema, Dialect::V2, &v2);
        let mut v3 = v2;
        v3["properties"]["any"] = schema["properties"]["any"].clone();
        v3["properties"]["maybe"] = schema["properties"]["maybe"].clone();
        v3["properties"]["port"]["anyOf"] = json!([{"type": "integer"}, {"type": "string"}]);
        check(&schema, Dialect::V3, &v3);
    }
}

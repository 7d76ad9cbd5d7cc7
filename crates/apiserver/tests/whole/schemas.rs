//! Rules in CEL on what is not an object's content: its name, and the defaults of its schema.

use http::Method;
use serde_json::{Value, json};

use crate::server::{DEFINITIONS, Running, THINGS, start, things, until};

const JSON: &str = "application/json";

fn definition(properties: Value) -> Value {
    let mut definition = things(Value::Null);
    definition["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"] = properties;
    definition
}

/// Why the object is invalid; empty if it is not.
async fn refusal(server: &Running, path: &str, object: Value) -> String {
    let (code, answer, _) = server.send(Method::POST, &format!("{path}?dryRun=All"), JSON, object).await;
    assert!(matches!(code, 201 | 422), "{answer}");
    answer["message"].as_str().unwrap_or_default().to_owned()
}

#[tokio::test]
async fn rules_on_names_are_run() {
    let server = start(|_| {}).await;
    let ruled = |rule: &str| json!({"type": "string", "x-kubernetes-validations": [{"rule": rule}]});
    let whole = json!({"type": "object", "x-kubernetes-validations": [{"rule": "true"}]});
    let refused = refusal(&server, DEFINITIONS, definition(json!({"metadata": whole}))).await;
    assert!(refused.contains("properties[metadata]: Forbidden: must not specify anything other than name and generateName"), "{refused}");

    let names = json!({"name": ruled("self.startsWith('a')"), "generateName": ruled("self.endsWith('-')")});
    // An object inside, whose schema says what every object has, may have rules on more.
    let text = json!({"type": "string"});
    let metadata = json!({"type": "object", "x-kubernetes-validations": [{"rule": "has(self.labels)"}],
        "properties": {"name": text, "generateName": text, "labels": {"type": "object", "additionalProperties": text}}});
    let inner = json!({"type": "object", "x-kubernetes-embedded-resource": true,
        "properties": {"apiVersion": text, "kind": text, "metadata": metadata}});
    server.make(DEFINITIONS, definition(json!({"metadata": {"type": "object", "properties": names}, "inner": inner}))).await;
    until("things are served", async || server.page(THINGS).await.0 == 200).await;
    let inner = |metadata: Value| json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata});
    for (mut thing, expected) in [
        (json!({"metadata": {"name": "a"}, "inner": inner(json!({"labels": {"a": "b"}}))}), ""),
        (json!({"metadata": {"generateName": "a-"}}), ""),
        (json!({"metadata": {"name": "b"}}), r#"metadata.name: Invalid value: "b": failed rule: self.startsWith('a')"#),
        (json!({"metadata": {"generateName": "a"}}), r#"metadata.generateName: Invalid value: "a": failed rule: self.endsWith('-')"#),
        (json!({"metadata": {"name": "a"}, "inner": inner(json!({}))}), "inner.metadata: Invalid value: failed rule: has(self.labels)"),
    ] {
        (thing["apiVersion"], thing["kind"]) = ("example.com/v1".into(), "Thing".into());
        let refused = refusal(&server, THINGS, thing).await;
        assert_eq!(refused.split_once(" is invalid: ").unwrap_or_default().1, expected, "{refused}");
    }
    let refused =
        refusal(&server, THINGS, json!({"apiVersion": "example.com/v1", "kind": "Thing", "metadata": {"generateName": "b-"}})).await;
    assert!(refused.contains(r#"metadata.name: Invalid value: "b-"#), "{refused}");
}

#[tokio::test]
async fn defaults_must_keep_the_rules() {
    let server = start(|_| {}).await;
    let number = |default: i64, rule: Value| json!({"type": "integer", "default": default, "x-kubernetes-validations": [rule]});
    let small = json!({"rule": "self < 5", "message": "too large"});
    let first = json!({"rule": "oldSelf.hasValue() || self == 1", "optionalOldSelf": true, "message": "it begins at 1"});
    let around = json!({"type": "object", "default": {"size": 7}, "properties": {"size": number(1, small.clone())}});
    for (spec, expected) in [
        (number(1, small.clone()), ""),
        (number(7, small.clone()), ".default: Invalid value: 7: too large"),
        (around, ".default.size: Invalid value: 7: too large"),
        (json!({"type": "array", "maxItems": 3, "items": number(7, small.clone())}), ".items.default: Invalid value: 7: too large"),
        (json!({"type": "object", "maxProperties": 3, "additionalProperties": number(7, small)}), ""),
        (number(1, json!({"rule": "self == oldSelf"})), ""),
        (number(1, json!({"rule": "self > oldSelf"})), ".default: Invalid value: 1: failed rule: self > oldSelf"),
        (number(1, first.clone()), ""),
        (number(2, first), ".default: Invalid value: 2: it begins at 1"),
    ] {
        let refused = refusal(&server, DEFINITIONS, things(spec)).await;
        assert_eq!(refused.split_once("openAPIV3Schema.properties[spec]").unwrap_or_default().1, expected, "{refused}");
        assert_eq!(refused.is_empty(), expected.is_empty(), "{refused}");
    }
}

//! Rules as upstream documents them, on definitions and on objects.

use api::{FieldErrors, Path};
use serde_json::{Value, json};

use super::*;

/// A schema with these rules on `spec`.
fn schema(rules: Value) -> Value {
    json!({"type": "object", "properties": {"spec": {"type": "object", "x-kubernetes-validations": rules, "properties": {
        "minReplicas": {"type": "integer"}, "replicas": {"type": "integer"}, "mode": {"type": "string", "maxLength": 20},
        "x-prop": {"type": "integer"}, "namespace": {"type": "integer"}, "any": {"x-kubernetes-int-or-string": true},
        "names": {"type": "array", "maxItems": 10, "items": {"type": "string", "maxLength": 20}, "x-kubernetes-list-type": "set"},
        "ports": {"type": "array", "maxItems": 5, "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["name"], "items": {
            "type": "object", "required": ["name"], "properties": {"name": {"type": "string", "maxLength": 10}, "port": {
                "type": "integer", "x-kubernetes-validations": [{"rule": "self == oldSelf", "message": "ports stay"}]}}}},
    }}}})
}

fn written(schema: &Value) -> Vec<String> {
    let mut errors = FieldErrors::default();
    check(&mut errors, &Path::new("schema"), schema, &Default::default());
    errors.0.iter().map(ToString::to_string).collect()
}

fn applied(schema: &Value, spec: Value, old: Option<Value>) -> Vec<String> {
    assert_eq!(written(schema), [""; 0], "{schema}");
    let object = |spec: Value| json!({"apiVersion": "a/v1", "kind": "A", "metadata": {"name": "a"}, "spec": spec});
    let (new, old) = (object(spec), old.map(object));
    let mut errors = FieldErrors::default();
    run(&Rules::new(schema).unwrap(), &new, old.as_ref(), &mut errors);
    errors.0.iter().map(ToString::to_string).collect()
}

#[test]
fn rules_judge_objects() {
    for (rule, spec, expected) in [
        (json!({"rule": "self.minReplicas <= self.replicas"}), json!({"minReplicas": 1, "replicas": 2}), ""),
        (
            json!({"rule": "self.minReplicas <= self.replicas"}),
            json!({"minReplicas": 3, "replicas": 2}),
            "spec: Invalid value: failed rule: self.minReplicas <= self.replicas",
        ),
        (
            json!({"rule": "self.replicas < 2", "messageExpression": "'at most 1, not ' + string(self.replicas)", "fieldPath": ".replicas",
                "reason": "FieldValueForbidden"}),
            json!({"replicas": 2}),
            "spec.replicas: Forbidden: at most 1, not 2",
        ),
        (
            json!({"rule": "self.replicas < 2", "message": "few", "messageExpression": "self.mode"}),
            json!({"replicas": 2}),
            "spec: Invalid value: few",
        ),
        (
            json!({"rule": "self.replicas > 0"}),
            json!({}),
            r#"spec: Invalid value: "object": no such key: replicas evaluating rule: self.replicas > 0"#,
        ),
        (json!({"rule": "self.x__dash__prop > 0 && self.__namespace__ > 0"}), json!({"x-prop": 1, "namespace": 1}), ""),
        (json!({"rule": "type(self.any) == string ? self.any == '99%' : self.any == 42"}), json!({"any": 42}), ""),
        (json!({"rule": "self.names == ['b', 'a'] && self.names.all(n, n in self.names)"}), json!({"names": ["a", "b"]}), ""),
    ] {
        let seen = applied(&schema(json!([rule])), spec, None);
        assert_eq!(seen.join("\n"), expected, "{rule}");
    }
}

#[test]
fn transitions_need_a_value_before() {
    let schema = schema(json!([{"rule": "self.mode == oldSelf.mode", "message": "mode is immutable"}]));
    let spec = |mode: &str, port: i64| json!({"mode": mode, "ports": [{"name": "b", "port": port}]});
    assert_eq!(applied(&schema, spec("a", 1), None), [""; 0]);
    assert_eq!(applied(&schema, spec("a", 1), Some(spec("a", 1))), [""; 0]);
    let expected = ["spec: Invalid value: mode is immutable", "spec.ports[0].port: Invalid value: 2: ports stay"];
    assert_eq!(applied(&schema, spec("b", 2), Some(spec("a", 1))), expected);
    let optional = self::schema(json!([{"rule": "oldSelf.hasValue() || self.replicas == 1", "optionalOldSelf": true}]));
    assert_eq!(applied(&optional, json!({"replicas": 2}), None).len(), 1);
    assert_eq!(applied(&optional, json!({"replicas": 2}), Some(json!({}))), [""; 0]);
}

#[test]
fn what_is_not_changed_may_stay_wrong() {
    let schema = json!({"type": "object", "properties": {"spec": {"type": "object", "properties": {
        "a": {"type": "integer", "x-kubernetes-validations": [{"rule": "self < 5"}]}, "b": {"type": "integer"},
        "l": {"type": "array", "maxItems": 3, "items": {"type": "integer", "x-kubernetes-validations": [{"rule": "self < 5"}]}}}}}});
    let old = json!({"a": 7, "b": 1, "l": [7]});
    assert_eq!(applied(&schema, json!({"a": 7, "b": 2, "l": [7]}), Some(old.clone())), [""; 0]);
    assert_eq!(applied(&schema, json!({"a": 8, "b": 1, "l": [7]}), Some(old.clone())).len(), 1);
    assert_eq!(applied(&schema, json!({"a": 7, "b": 1, "l": [7, 1]}), Some(old)).len(), 1);
}

#[test]
fn definitions_are_checked() {
    for (rule, expected) in [
        (json!({"rule": "self.replicas > 0"}), ""),
        (json!({"rule": " "}), "rule: Required value: rule is not specified"),
        (json!({"rule": "true\n", "message": "a\nb"}), r#"message: Invalid value: "a\nb": must not contain line breaks"#),
        (json!({"rule": "true", "reason": "Bad"}), r#"reason: Unsupported value: "Bad": supported values: "FieldValueDuplicate""#),
        (json!({"rule": "true", "fieldPath": ".no"}), "must be a valid path: does not refer to a valid field"),
        (json!({"rule": "true", "fieldPath": "no"}), "must be a valid path: expected [ or . but got: no"),
        (
            json!({"rule": "self.replica > 0"}),
            "compilation failed: ERROR: <input>:1:5: undefined field 'replica'\n | self.replica > 0\n | ....^",
        ),
        (json!({"rule": "this does not compile"}), "ERROR: <input>:1:6: Syntax error: mismatched input 'does' expecting <EOF>"),
        (json!({"rule": "self.replicas"}), "cel expression must evaluate to a bool"),
        (json!({"rule": "true", "messageExpression": "1"}), "messageExpression must evaluate to a string"),
        (
            json!({"rule": "true", "optionalOldSelf": true}),
            "optionalOldSelf: Invalid value: true: may not be set if oldSelf is not used in rule",
        ),
    ] {
        let seen = written(&schema(json!([rule]))).join("\n");
        assert!(if expected.is_empty() { seen.is_empty() } else { seen.contains(expected) }, "{rule}: {seen}");
    }
}

#[test]
fn what_could_cost_too_much_is_refused() {
    let list = |max: Value, rule: &str| {
        let items = json!({"type": "string", "x-kubernetes-validations": [{"rule": rule}]});
        let mut list = json!({"type": "array", "items": items, "maxItems": max});
        if max.is_null() {
            list.as_object_mut().unwrap().remove("maxItems");
        }
        written(&json!({"type": "object", "properties": {"l": list}})).join("\n")
    };
    assert_eq!(list(json!(10), "self.startsWith('a')"), "");
    assert!(
        list(Value::Null, "self.matches('^[a-z]+$')")
            .contains("rule: Forbidden: estimated rule cost exceeds budget by factor of more than 100x")
    );
    assert!(
        list(json!(10), "self == oldSelf")
            .contains("oldSelf cannot be used on the uncorrelatable portion of the schema within schema.properties[l]")
    );
    let text = json!({"type": "object", "properties": {"s": {"type": "string", "x-kubernetes-validations": [{"rule": "self.matches('^[a-z]+$')"}]}}});
    assert_eq!(written(&text), [""; 0], "one text without a limit is no danger");
}

#[test]
fn keys_of_maps_are_paid_for_when_a_rule_runs() {
    let pattern = "^([a-z0-9]([-a-z0-9.]*[a-z0-9])?/)?[A-Za-z0-9]([-A-Za-z0-9_.]{0,61}[A-Za-z0-9])?$";
    let rules = json!([
        {"rule": format!(r#"self.all(key, key.matches(r"""{pattern}"""))"#), "message": "no label"},
        {"rule": "self.all(key, key.split('/')[0].size() < 100)"},
    ]);
    let schema = json!({"type": "object", "properties": {"spec": {
        "type": "object", "maxProperties": 8, "additionalProperties": {"type": "string"}, "x-kubernetes-validations": rules}}});
    assert_eq!(applied(&schema, json!({"example.com/a": ""}), None), [""; 0]);
    assert_eq!(applied(&schema, json!({"a b": ""}), None), ["spec: Invalid value: no label"]);
    let long = Value::Object([("a".repeat(1_000_000), json!(""))].into_iter().collect());
    assert!(applied(&schema, long, None).concat().contains("cost"));
}

#[test]
fn reserved_words_name_fields_unescaped_too() {
    let schema = schema(json!([{"rule": "has(self.namespace) && self.namespace == self.__namespace__ && self.namespace > 0"}]));
    assert_eq!(applied(&schema, json!({"namespace": 1}), None), [""; 0]);
    for spec in [json!({"namespace": 0}), json!({})] {
        assert!(applied(&schema, spec, None).concat().contains("failed rule"));
    }
    assert!(written(&self::schema(json!([{"rule": "self.package > 0"}]))).concat().contains("undefined field 'package'"));
}

#[test]
fn estimates_are_no_higher_than_upstreams() {
    let text = |max: u64| json!({"type": "string", "maxLength": max});
    let object = json!({"type": "object", "properties": {
        "s": text(50), "u": {"type": "string"}, "b": {"type": "boolean"}, "l": {"type": "array", "maxItems": 7, "items": text(25)},
        "any": {"x-kubernetes-int-or-string": true}, "short": {"x-kubernetes-int-or-string": true, "maxLength": 20}}});
    let list = json!({"type": "array", "maxItems": 8, "items": {"type": "string"}});
    for (schema, source, upstream) in [
        (&object, "self.s.split('/')[0].matches('^[a-z]+$')", 45),
        (&object, "self.s.split(',').all(x, x.matches('^[a-z]+$'))", 1243),
        (&object, "self.s in self.s.split(',', 3)", 47),
        (&object, "(self.l + self.l).all(x, x.matches('^[a-z]+$'))", 90),
        (&object, "(self.b ? self.l : []).all(x, x.matches('^[a-z]+$'))", 55),
        (&object, "self.s in dyn(self.l)", 12),
        (&object, "self.short.matches('^[a-z]+$')", 20),
        (&object, "self.any + 1 > 1", 4),
        (&object, "isURL(self.u)", 3),
        (&object, "self == oldSelf", 2),
        (&text(100), "isIP(self.split('/')[0])", 122),
        (&list, "self.filter(a, true).all(a, a.matches('a+'))", 157),
    ] {
        let estimate = env(&types::of(schema, false).unwrap().value, &Value::Null).compile(source).unwrap().estimate();
        assert!(estimate <= upstream, "{source}: {estimate}");
    }
    let mut items = text(1000);
    items[RULES] = json!([{"rule": "false", "messageExpression": "self + self"}]);
    assert_eq!(written(&json!({"type": "object", "properties": {"l": {"type": "array", "items": items}}})), [""; 0]);
}

#[test]
fn rules_see_values_as_upstreams_do() {
    let schema = |rule: &str| {
        json!({"type": "object", "properties": {"spec": {"type": "object", "x-kubernetes-preserve-unknown-fields": true,
            "x-kubernetes-validations": [{"rule": rule}],
            "properties": {"n": {"type": "string", "nullable": true}, "d": {"type": "string", "format": "duration"}}}}})
    };
    assert_eq!(applied(&schema("!has(self.n) && self.d == duration('48h')"), json!({"n": null, "d": "2d"}), None), [""; 0]);
    let stays = schema("self == oldSelf");
    assert_eq!(applied(&stays, json!({"free": 1, "d": "1h"}), Some(json!({"free": 1, "d": "60m"}))), [""; 0]);
    assert_eq!(applied(&stays, json!({"free": 2}), Some(json!({"free": 1}))).len(), 1);
}

//! A definition as rows: what they do to objects, and how clients see their schemas.

use api::features::Features;
use serde_json::json;

use super::*;

fn definition() -> CustomResourceDefinition {
    serde_json::from_value(json!({
        "metadata": {"name": "crontabs.stable.example.com"},
        "spec": {
            "group": "stable.example.com", "scope": "Namespaced",
            "names": {"plural": "crontabs", "singular": "crontab", "kind": "CronTab", "shortNames": ["ct"]},
            "versions": [
                {"name": "v1", "served": true, "storage": true,
                    "subresources": {"status": {}, "scale": {"specReplicasPath": ".spec.replicas", "statusReplicasPath": ".status.replicas"}},
                    "additionalPrinterColumns": [{"name": "Spec", "type": "string", "jsonPath": ".spec.cronSpec"},
                        {"name": "Replicas", "type": "integer", "jsonPath": ".spec.replicas"}],
                    "schema": {"openAPIV3Schema": {"type": "object", "required": ["spec", "metadata"], "properties": {
                        "spec": {"type": "object", "properties": {"cronSpec": {"type": "string"}, "replicas": {"type": "integer", "default": 1}}},
                        "status": {"type": "object", "properties": {"replicas": {"type": "integer"}}}}}}},
                {"name": "v1beta1", "served": false, "storage": false,
                    "schema": {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}}}
            ]
        }
    }))
    .unwrap()
}

#[test]
fn a_version_is_a_row() {
    let rows = rows_of(&definition());
    assert_eq!(rows.iter().map(|(_, is_served)| *is_served).collect::<Vec<_>>(), [true, false]);
    let row = &rows[0].0;
    let info = row.info();
    assert_eq!((info.storage_prefix, info.schema), ("stable.example.com/crontabs", "com.example.stable.v1.CronTab"));
    let mut object =
        row.from_value(&json!({"metadata": {"name": "a"}, "spec": {"cronSpec": "x", "no": 1}, "status": {"replicas": 3}})).unwrap();
    row.default_fields(object.as_mut(), &Features::default());
    row.prepare_create(object.as_mut(), &Features::default());
    let expected = json!({"apiVersion": "stable.example.com/v1", "kind": "CronTab", "metadata": {"name": "a"},
        "spec": {"cronSpec": "x", "replicas": 1}});
    assert_eq!(object.to_value(), expected);
    let mut errors = FieldErrors::default();
    row.validate(object.as_ref(), &mut errors, &Features::default());
    assert!(errors.is_empty(), "{errors:?}");
    assert_eq!(row.cells(object.as_ref(), jiff::Timestamp::UNIX_EPOCH), [json!("a"), json!("x"), json!(1)]);
}

#[test]
fn status_and_the_rest_are_written_apart() {
    let row = rows_of(&definition())[0].0.clone();
    let object = |replicas: i64, seen: i64| {
        row.from_value(&json!({"metadata": {"name": "a"}, "spec": {"replicas": replicas}, "status": {"replicas": seen}})).unwrap()
    };
    let old = object(1, 1);
    let mut main = object(2, 2);
    row.prepare_update(main.as_mut(), old.as_ref(), &Features::default());
    assert_eq!(main.to_value(), object(2, 1).to_value());
    assert!(row.spec_changed(main.as_ref(), old.as_ref()));
    let mut status = object(2, 2);
    row.prepare_status_update(status.as_mut(), old.as_ref(), &Features::default());
    assert_eq!(status.to_value(), object(1, 2).to_value());
    assert!(!row.spec_changed(status.as_ref(), old.as_ref()));
}

#[test]
fn schemas_are_in_openapi() {
    let rows = rows_of(&definition());
    let row: &dyn Row = &*rows[0].0;
    let document: Value =
        serde_json::from_slice(&crate::openapi::v3(&[row], "stable.example.com", "v1", &Features::default()).unwrap()).unwrap();
    let schema = &document["components"]["schemas"]["com.example.stable.v1.CronTab"];
    assert_eq!(schema["properties"]["spec"]["properties"]["cronSpec"]["type"], "string");
    assert!(schema["properties"]["metadata"]["description"].as_str().unwrap().starts_with("Standard object's metadata."));
    assert_eq!(schema["x-kubernetes-group-version-kind"][0]["kind"], "CronTab");
    let patch = &document["paths"]["/apis/stable.example.com/v1/namespaces/{namespace}/crontabs/{name}"]["patch"]["requestBody"]["content"];
    assert!(patch["application/merge-patch+json"].is_object() && patch["application/strategic-merge-patch+json"].is_null(), "{patch}");
    assert!(!crate::openapi::v2_protobuf(&crate::openapi::v2(&[row], &Features::default())).is_empty());
}

/// A version with status and scale, and the errors of a write of `part` to it.
fn refusals(properties: Value) -> impl Fn(&str, Option<Value>, Value) -> Vec<String> {
    let mut definition = definition();
    let schema = json!({"openAPIV3Schema": {"type": "object", "properties": properties}});
    definition.spec.versions[0].schema = serde_json::from_value(schema).unwrap();
    let row = rows_of(&definition)[0].0.clone();
    move |part, old, new| {
        let (mut errors, new) = (FieldErrors::default(), row.from_value(&new).unwrap());
        match old.map(|old| row.from_value(&old).unwrap()) {
            None => crate::validation::created(&*row, &*new, &mut errors, &Features::default()),
            Some(old) => crate::validation::changed(&*row, part, &*new, &*old, &mut errors, &Features::default()),
        }
        errors.0.iter().map(|error| error.path.to_string()).collect()
    }
}

#[test]
fn only_what_is_unchanged_may_stay_wrong() {
    let short = json!({"type": "string", "maxLength": 2});
    let item = json!({"type": "object", "required": ["name", "text"], "properties": {"name": {"type": "string"}, "text": short}});
    let keyed = json!({"type": "array", "items": item, "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["name"]});
    let spec = json!({"text": short, "other": short, "keyed": keyed, "plain": {"type": "array", "items": short}});
    let status = json!({"type": "object", "properties": {"text": short, "other": short}});
    let refused = refusals(json!({"spec": {"type": "object", "properties": spec}, "status": status}));
    let old = json!({"spec": {"text": "long", "keyed": [{"name": "a"}], "plain": ["long"]}, "status": {"text": "long"}});
    let check = |part: &str, change: Value, expected: &[&str]| {
        let mut new = old.clone();
        json_patch::merge(&mut new, &change);
        assert_eq!(refused(part, Some(old.clone()), new), expected, "{change}");
    };
    check("", json!({"spec": {"other": "ok"}}), &[]);
    check("", json!({"spec": {"text": "longer"}}), &["spec.text"]);
    check("", json!({"spec": {"keyed": [{"name": "b", "text": ""}, {"name": "a"}]}}), &[]);
    check("", json!({"spec": {"keyed": [{"name": "a"}, {"name": "b"}]}}), &["spec.keyed[1].text"]);
    check("", json!({"spec": {"keyed": [{"name": "a"}, {"name": "a"}]}}), &["spec.keyed[1]"]);
    check("", json!({"spec": {"plain": ["long", "ok"]}}), &["spec.plain[0]"]);
    check("status", json!({"status": {"other": "ok"}}), &[]);
    check("status", json!({"status": {"text": "longer"}}), &["status.text"]);
}

#[test]
fn rules_hold_for_scale_and_limits_for_names() {
    let rules = json!([{"rule": "self.replicas <= 3"}]);
    let spec = json!({"type": "object", "x-kubernetes-validations": rules, "properties": {"replicas": {"type": "integer"}}});
    let metadata = json!({"type": "object", "properties": {"name": {"type": "string", "pattern": "^a"}}});
    let refused = refusals(json!({"spec": spec, "metadata": metadata}));
    let object = |name: &str, replicas: u8| json!({"metadata": {"name": name}, "spec": {"replicas": replicas}});
    assert_eq!(refused("scale", Some(object("a", 1)), object("a", 4)), ["spec"]);
    assert_eq!(refused("", None, object("b", 1)), ["metadata.name"]);
    assert!(refused("scale", Some(object("b", 1)), object("b", 3)).is_empty() && refused("", None, object("a", 1)).is_empty());
}

#[test]
fn replicas_fit_into_a_scale() {
    let part = json!({"type": "object", "properties": {"replicas": {"type": "integer"}}});
    let refused = refusals(json!({"spec": part, "status": part}));
    let object = |spec: i64, status: i64| json!({"spec": {"replicas": spec}, "status": {"replicas": status}});
    assert_eq!(refused("", None, object(1 << 31, 0)), [".spec.replicas"]);
    assert_eq!(refused("status", Some(object(-1, 0)), object(-1, -1)), [".status.replicas"]);
}

#[test]
fn whole_numbers_lose_their_point_and_new_finalizers_should_have_a_path() {
    let row = rows_of(&definition())[1].0.clone();
    let object = row.decode(br#"{"metadata": {"finalizers": ["a.b", "a.b/c", "orphan"]}, "spec": [1.0, 1e3, 1.5]}"#).unwrap();
    assert_eq!(object.to_value()["spec"].to_string(), "[1,1000,1.5]");
    let expected = "metadata.finalizers: \"a.b\": prefer a domain-qualified finalizer name including a path (/) to avoid accidental \
                    conflicts with other finalizer writers";
    assert_eq!(row.warnings(&*object, None, &Features::default()), [expected]);
    assert!(row.warnings(&*object, Some(&*object), &Features::default()).is_empty());
}

#[test]
fn a_set_is_ratcheted_as_a_whole_and_a_map_list_in_any_order() {
    let set = json!({"type": "array", "x-kubernetes-list-type": "set", "items": {"type": "string", "maxLength": 2}});
    let item = json!({"type": "object", "properties": {"k": {"type": "integer"}}});
    let keyed =
        json!({"type": "array", "maxItems": 1, "items": item, "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["k"]});
    let refused = refusals(json!({"set": set, "keyed": keyed}));
    let old = Some(json!({"set": ["long"], "keyed": [{"k": 1}, {"k": 2}]}));
    assert!(refused("", old.clone(), json!({"set": ["long"], "keyed": [{"k": 2}, {"k": 1}]})).is_empty());
    assert_eq!(refused("", old, json!({"set": ["long", "a"], "keyed": [{"k": 1}, {"k": 3}]})), ["keyed", "set[0]"]);
}

#[test]
fn the_storage_version_prunes_and_defaults() {
    let rows = rows_of(&definition());
    let (v1, beta) = (&rows[0].0, &rows[1].0);
    let written = json!({"apiVersion": "stable.example.com/v1beta1", "spec": {"size": 3}});
    let stored = beta.to_stored(written.clone());
    assert_eq!(stored["spec"], json!({}));
    assert_eq!(beta.from_stored(stored)["spec"], json!({"replicas": 1}));
    assert_eq!(v1.from_stored(written)["spec"], json!({}), "a read does not apply the requested version's defaults");
}

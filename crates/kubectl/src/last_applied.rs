//! The annotation in which `apply` keeps what a file said the last time, so that it finds out what the file no longer says.

use anyhow::{Context, Result};
use serde_json::{Value, json};

use crate::output::json;

pub const ANNOTATION: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// The text of the annotation for an object from a file.
pub fn configuration(object: &Value) -> String {
    let mut object = object.clone();
    if let Some(meta) = object.get_mut("metadata").and_then(Value::as_object_mut) {
        let annotations = meta.entry("annotations").or_insert_with(|| json!({}));
        if annotations.is_null() {
            *annotations = json!({});
        }
        annotations.as_object_mut().map(|annotations| annotations.remove(ANNOTATION));
    }
    fill_annotations(&mut object);
    json::compact(&object) + "\n"
}

/// One without a value is empty; anywhere else null takes a field away.
fn fill_annotations(object: &mut Value) {
    let annotations = object.pointer_mut("/metadata/annotations").and_then(Value::as_object_mut);
    annotations.into_iter().flatten().filter(|(_, value)| value.is_null()).for_each(|(_, value)| *value = "".into());
}

/// Puts the object's own configuration into it.
pub fn annotate(object: &mut Value) {
    fill_annotations(object);
    let text = configuration(object);
    set(object, text);
}

/// The same where `--save-config` asks for it, or the object has one that would be wrong from now on.
pub fn annotate_if(wanted: bool, object: &mut Value) {
    if wanted || text(object).is_some() {
        annotate(object);
    }
}

pub fn set(object: &mut Value, text: String) {
    put(object, ANNOTATION, text);
}

/// Any annotation.
pub fn put(object: &mut Value, key: &str, text: String) {
    let Some(object) = object.as_object_mut() else { return };
    let meta = object.entry("metadata").or_insert_with(|| json!({}));
    if !meta["annotations"].is_object() {
        meta["annotations"] = json!({});
    }
    meta["annotations"][key] = text.into();
}

pub fn text(object: &Value) -> Option<&str> {
    object["metadata"]["annotations"][ANNOTATION].as_str().filter(|text| !text.is_empty())
}

/// What was applied the last time; null if nothing was.
pub fn original(object: &Value) -> Result<Value> {
    text(object).map_or(Ok(Value::Null), |text| serde_json::from_str(text).with_context(|| format!("reading the annotation {ANNOTATION}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_annotation_is_upstreams() {
        let mut object =
            json!({"kind": "ConfigMap", "apiVersion": "v1", "metadata": {"name": "two", "namespace": "a"}, "data": {"b": "<x> & y"}});
        let expected = r#"{"apiVersion":"v1","data":{"b":"\u003cx\u003e \u0026 y"},"kind":"ConfigMap","metadata":{"annotations":{},"name":"two","namespace":"a"}}"#;
        annotate(&mut object);
        assert_eq!(text(&object), Some(format!("{expected}\n").as_str()));
        annotate(&mut object);
        assert_eq!(text(&object), Some(format!("{expected}\n").as_str()));
        assert_eq!(original(&object).unwrap()["data"]["b"], "<x> & y");
    }

    #[test]
    fn an_annotation_without_a_value_is_empty() {
        assert_eq!(configuration(&json!({"metadata": {"annotations": {"a": null}}})), "{\"metadata\":{\"annotations\":{\"a\":\"\"}}}\n");
    }
}

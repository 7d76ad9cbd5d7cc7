//! Masks what differs between any two servers: UIDs, revisions, times and allocated addresses.

use std::sync::LazyLock;

use regex::Regex;
use serde_json::{Map, Value, json};

use crate::{items, text};

/// Only the presence of these is compared. Descriptions are prose, which we do not copy.
const MASKED: &[&str] = &["resourceVersion", "nodePort", "healthCheckNodePort", "token", "continue", "serverAddress", "description"];
/// UUIDs, timestamps, cluster IPs and ages.
const VOLATILE: &str = r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}|20[0-9-]{8}T[0-9:]{8}Z|10\.96\.[0-9]+\.[0-9]+|^[0-9]+s$";

pub fn response(mut response: Value) -> Value {
    if let Some(fields) = response.as_object_mut().filter(|fields| fields.contains_key("body")) {
        fields.remove("raw");
    }
    if let Some(Value::Array(warnings)) = response.get_mut("warnings") {
        warnings.sort_by_key(Value::to_string);
    }
    mask(&mut response);
    if response["code"] == 409
        && let Some(Value::Array(conflicts)) = response.pointer_mut("/body/details/causes")
    {
        conflicts.sort_by_key(Value::to_string);
        response["body"]["message"] = json!(text(&response["body"]["message"]).lines().next());
    }
    if response["body"]["reason"] == "Invalid" && response["body"]["details"]["causes"].is_array() {
        group_causes(&mut response["body"]);
    }
    response
}

fn mask(value: &mut Value) {
    static PATTERN: LazyLock<Regex> = LazyLock::new(|| Regex::new(VOLATILE).expect("a valid pattern"));
    match value {
        Value::String(string) if string.bytes().any(|byte| byte.is_ascii_digit()) => {
            *string = PATTERN.replace_all(string, "_").into_owned()
        }
        Value::Array(items) => items.iter_mut().for_each(mask),
        Value::Object(fields) => {
            for (name, value) in fields {
                if MASKED.contains(&name.as_str()) && !value.is_object() {
                    *value = json!("_");
                } else if name == "managedFields" {
                    // Their order depends on the second in which each was written.
                    index_by(value, |entry| ["manager", "operation", "subresource"].map(|key| text(&entry[key])).concat());
                }
                mask(value);
            }
        }
        _ => {}
    }
}

/// Upstream's order of causes often comes from a Go map. The message repeats them, so only its start is kept.
fn group_causes(status: &mut Value) {
    let mut causes = items(&status["details"]["causes"]).to_vec();
    causes.sort_by_key(Value::to_string);
    causes.dedup();
    let mut grouped = Map::new();
    for cause in &causes {
        let messages = grouped.entry(text(&cause["field"])).or_insert(Value::Null);
        *messages = json!(format!(
            "{}[{}] {}; ",
            text(messages),
            text(&cause["reason"]).trim_start_matches("FieldValue"),
            without_struct(text(&cause["message"]))
        ));
    }
    status["details"]["causes"] = grouped.into();
    status["message"] = json!(text(&status["message"]).split(" is invalid").next());
}

/// Upstream prints an invalid struct with the field names of its internal Go type, and we with those of the API.
fn without_struct(message: &str) -> String {
    let Some((start, rest)) = message.split_once(" value: ") else { return message.to_owned() };
    let mut values = serde_json::Deserializer::from_str(rest).into_iter::<Value>();
    match values.next() {
        Some(Ok(Value::Object(_) | Value::Array(_) | Value::Null)) => format!("{start} value: _{}", &rest[values.byte_offset()..]),
        _ => message.to_owned(),
    }
}

/// Turns a list into a map, so that a missing item does not shift the others.
pub fn index_by(list: &mut Value, key: impl Fn(&Value) -> String) {
    if let Value::Array(items) = list {
        *list = items.drain(..).map(|item| (key(&item), item)).collect();
    }
}

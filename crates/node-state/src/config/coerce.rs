//! Gives a value the type of its key. As with a flag, the key decides and not the quoting: `"7"` can be a number, and `007` a name.

use serde_json::Value;

use super::keys::{self, Key, Shape};
use super::{Config, Problem, Values, k3s};

/// A scalar as it was written, or a list of them joined by commas.
pub fn text(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Bool(_) | Value::Number(_) => Some(value.to_string()),
        Value::Array(items) => items.iter().map(text).collect::<Option<Vec<_>>>().map(|items| items.join(",")),
        Value::Null | Value::Object(_) => None,
    }
}

fn boolean(value: &Value) -> Option<bool> {
    match text(value)?.trim() {
        "1" => Some(true),
        "0" => Some(false),
        word => yaml::plain(word, yaml::Dialect::Object)?.as_bool(),
    }
}

pub fn is_on(value: &Value) -> bool {
    boolean(value) == Some(true)
}

pub fn is_off(value: &Value) -> bool {
    value.is_null() || value == "" || boolean(value) == Some(false)
}

pub fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice)
}

fn converted(key: &Key, value: &Value) -> Option<Value> {
    let words = || items(value).iter().filter(|item| !item.is_null()).map(text).collect::<Option<Vec<_>>>();
    match key.shape {
        Shape::Switch => boolean(value).map(Value::from),
        Shape::Number => yaml::plain(text(value)?.trim(), yaml::Dialect::Object),
        Shape::Args => words().map(Value::from),
        // A path may contain a comma.
        Shape::List if key.name == "backup-include" && value.is_array() => words().map(Value::from),
        Shape::List => {
            let is_void = |item: &str| item.is_empty() || (key.name == "disable" && k3s::ABSENT_ADDONS.contains(&item));
            Some(words()?.join(",").split(',').map(str::trim).filter(|item| !is_void(item)).collect())
        }
        _ if value.is_array() && !["-ip", "-cidr", "no-proxy"].iter().any(|end| key.name.ends_with(end)) => None,
        Shape::Text | Shape::Path | Shape::Secret => text(value).map(Value::from),
    }
}

/// Checks one value on its own, so that an error can name its key. `None`: the key has no value.
pub fn checked(name: &str, given: &Value) -> Result<Option<Value>, Problem> {
    let key = keys::key(name).ok_or_else(|| Problem::unknown_key(name))?;
    if given.is_null() {
        return Ok(None);
    }
    let value = converted(key, given).unwrap_or_else(|| given.clone());
    let hidden = |error: serde_json::Error| if key.shape == Shape::Secret { "expected a string".into() } else { error.to_string() };
    Config::from_values(&Values([(name.to_owned(), value.clone())].into()))
        .map_err(|error| Problem::Invalid { key: key.name, cause: hidden(error) })?;
    Ok(Some(value))
}

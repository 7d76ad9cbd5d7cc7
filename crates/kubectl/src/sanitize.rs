//! Makes cluster data safe to show: no control sequences for the terminal, no Secret values in diagnostics.

use std::borrow::Cow;

use serde_json::Value;

use crate::last_applied;

/// `eprintln!` for messages that quote the server or an object.
macro_rules! notice {
    ($($argument:tt)*) => {
        eprintln!("{}", $crate::sanitize::escape(&format!($($argument)*)))
    };
}

/// Removes the credentials from an HTTP URL.
pub fn redact_url(url: &str) -> String {
    let Some((scheme, rest)) = url.split_once("://").filter(|(scheme, _)| *scheme != "ssh") else { return url.to_owned() };
    let host = rest.split('/').next().and_then(|authority| authority.rfind('@')).map_or(0, |end| end + 1);
    format!("{scheme}://{}", &rest[host..])
}

/// Makes control characters visible, except newline and tab. ESC and CR are spelled as upstream spells them.
pub fn escape(text: &str) -> Cow<'_, str> {
    let is_unsafe = |character: char| character.is_control() && !matches!(character, '\n' | '\t');
    if !text.contains(is_unsafe) {
        return text.into();
    }
    let mut escaped = String::with_capacity(text.len() + 8);
    for character in text.chars() {
        match character {
            '\u{1b}' => escaped.push_str("^["),
            '\r' => escaped.push_str("\\r"),
            _ if is_unsafe(character) => escaped.push_str(&format!("\\u{:04x}", u32::from(character))),
            _ => escaped.push(character),
        }
    }
    escaped.into()
}

/// A copy of an object or list with the values of its Secrets masked. An object without a kind may be a Secret.
pub fn redact(object: &Value) -> Value {
    let mut object = object.clone();
    if object["kind"].as_str().is_none_or(|kind| matches!(kind, "" | "Secret")) {
        for field in ["data", "stringData"] {
            match object.get_mut(field) {
                Some(Value::Object(values)) => values.values_mut().for_each(mask),
                other => other.into_iter().for_each(mask),
            }
        }
        mask_last_applied(&mut object);
    }
    object.get_mut("items").and_then(Value::as_array_mut).into_iter().flatten().for_each(|item| *item = redact(item));
    object
}

/// The annotation repeats every value of a Secret that was applied client-side.
pub fn mask_last_applied(object: &mut Value) {
    object.pointer_mut("/metadata/annotations").and_then(|all| all.get_mut(last_applied::ANNOTATION)).into_iter().for_each(mask);
}

fn mask(value: &mut Value) {
    if !value.is_null() {
        *value = "***".into();
    }
}

//! The functions that templates can call.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::fmt::Write;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde_json::Value;

use super::execute::Val;
use super::printf::printf;
use super::raw;
use crate::output::go::{self, Num};

const KNOWN: &[&str] = &[
    "and",
    "or",
    "not",
    "len",
    "index",
    "slice",
    "print",
    "printf",
    "println",
    "html",
    "js",
    "urlquery",
    "eq",
    "ne",
    "lt",
    "le",
    "gt",
    "ge",
    "exists",
    "base64decode",
];

pub fn is_known(name: &str) -> bool {
    KNOWN.contains(&name)
}

/// As `{{...}}` prints a value.
pub fn shown(value: &Val<'_>) -> String {
    value.as_ref().map_or_else(|| "<no value>".into(), |value| go::value(value))
}

pub fn is_true(value: &Val<'_>) -> bool {
    match value.as_deref() {
        None | Some(Value::Null) => false,
        Some(Value::Bool(on)) => *on,
        Some(Value::Number(number)) => number.as_f64() != Some(0.0),
        Some(Value::String(text)) => !text.is_empty(),
        Some(Value::Array(items)) => !items.is_empty(),
        Some(Value::Object(fields)) => !fields.is_empty(),
    }
}

pub fn call<'a>(name: &str, mut arguments: Vec<Val<'a>>) -> Result<Val<'a>, String> {
    let least = match name {
        "print" | "println" | "html" | "js" | "urlquery" => 0,
        "ne" | "lt" | "le" | "gt" | "ge" => 2,
        _ => 1,
    };
    if arguments.len() < least {
        return Err(format!("wrong number of args for {name}: want at least {least} got {}", arguments.len()));
    }
    let most = match name {
        "not" | "len" | "base64decode" => 1,
        "ne" | "lt" | "le" | "gt" | "ge" => 2,
        "slice" => 4,
        _ => usize::MAX,
    };
    if arguments.len() > most {
        return Err(format!("wrong number of args for {name}: want at most {most} got {}", arguments.len()));
    }
    let value: Value = match name {
        "not" => (!is_true(&arguments[0])).into(),
        "len" => length(arguments[0].as_deref())?.into(),
        "index" => {
            let item = arguments.remove(0);
            return arguments.into_iter().try_fold(item, |item, key| index(item, key.as_deref()));
        }
        "exists" => exists(arguments).into(),
        "slice" => slice(&arguments)?,
        "print" => print(&arguments).into(),
        "println" => (arguments.iter().map(plain).collect::<Vec<_>>().join(" ") + "\n").into(),
        "printf" => printf(&plain(&arguments[0]), &arguments[1..]).into(),
        "html" => print(&arguments).chars().map(html).collect::<String>().into(),
        "js" => print(&arguments).chars().map(js).collect::<String>().into(),
        "urlquery" => crate::resources::encoded(&print(&arguments)).replace("%20", "+").into(),
        "base64decode" => decode(&plain(&arguments[0]))?.into(),
        "eq" => {
            if arguments.len() < 2 {
                return Err("missing argument for comparison".into());
            }
            let first = arguments.remove(0);
            let same: Result<Vec<bool>, String> = arguments.iter().map(|other| is_equal(&first, other)).collect();
            same?.contains(&true).into()
        }
        "ne" => (!is_equal(&arguments[0], &arguments[1])?).into(),
        _ => {
            let order = order(&arguments[0], &arguments[1])?;
            match name {
                "lt" => order == Ordering::Less,
                "le" => order != Ordering::Greater,
                "gt" => order == Ordering::Greater,
                _ => order != Ordering::Less,
            }
            .into()
        }
    };
    Ok(Some(Cow::Owned(value)))
}

fn plain(value: &Val<'_>) -> String {
    value.as_ref().map_or_else(|| "<nil>".into(), |value| go::value(value))
}

/// Spaces stand between two values of which none is a text.
fn print(values: &[Val<'_>]) -> String {
    let is_text = |value: &Val<'_>| value.as_ref().is_some_and(|value| value.is_string());
    let mut out = String::new();
    for (at, value) in values.iter().enumerate() {
        if at > 0 && !is_text(value) && !is_text(&values[at - 1]) {
            out.push(' ');
        }
        out += &plain(value);
    }
    out
}

fn length(value: Option<&Value>) -> Result<usize, String> {
    match value {
        Some(Value::String(text)) => Ok(raw::bytes(text).len()),
        Some(Value::Array(items)) => Ok(items.len()),
        Some(Value::Object(fields)) => Ok(fields.len()),
        Some(other) => Err(format!("len of type {}", go::type_name(other))),
        None => Err("len of nil pointer".into()),
    }
}

fn index<'a>(item: Val<'a>, key: Option<&Value>) -> Result<Val<'a>, String> {
    let Some(item) = item else { return Err("index of untyped nil".into()) };
    let Some(key) = key else { return Err("value is nil; should be of type string".into()) };
    match (&*item, key) {
        (Value::Array(_) | Value::String(_), Value::Number(at)) => {
            let found = at.as_u64().and_then(|at| usize::try_from(at).ok());
            let found = found.and_then(|at| match item {
                Cow::Borrowed(Value::String(text)) => text.as_bytes().get(at).map(|byte| Cow::Owned((*byte).into())),
                Cow::Borrowed(item) => item.get(at).map(Cow::Borrowed),
                Cow::Owned(item) => match item {
                    Value::String(text) => text.as_bytes().get(at).map(|byte| Cow::Owned((*byte).into())),
                    item => item.get(at).cloned().map(Cow::Owned),
                },
            });
            found.map(Some).ok_or_else(|| format!("index out of range: {at}"))
        }
        (Value::Object(_), Value::String(name)) => Ok(match item {
            Cow::Borrowed(item) => item.get(name).map(Cow::Borrowed),
            Cow::Owned(item) => item.get(name).cloned().map(Cow::Owned),
        }),
        (Value::Array(_) | Value::String(_), key) => Err(format!("cannot index slice/array with type {}", go::type_name(key))),
        (Value::Object(_), key) => Err(format!("value has type {}; should be string", go::type_name(key))),
        (item, _) => Err(format!("can't index item of type {}", go::type_name(item))),
    }
}

/// Whether the first argument has what the others lead to.
fn exists(mut path: Vec<Val<'_>>) -> bool {
    let mut item = path.remove(0);
    for key in path {
        item = match index(item, key.as_deref()) {
            Ok(Some(found)) => Some(found),
            _ => return false,
        };
    }
    true
}

fn slice(arguments: &[Val<'_>]) -> Result<Value, String> {
    let length = length(arguments[0].as_deref())?;
    let at = |argument: Option<&Val<'_>>, default: usize| match argument.map(|value| value.as_deref().and_then(Value::as_u64)) {
        None => Ok(default),
        Some(at) => at.and_then(|at| usize::try_from(at).ok()).filter(|at| *at <= length).ok_or_else(|| "index out of range".to_owned()),
    };
    let (start, end) = (at(arguments.get(1), 0)?, at(arguments.get(2), length)?);
    if start > end {
        return Err(format!("invalid slice index: {start} > {end}"));
    }
    match arguments[0].as_deref() {
        Some(Value::String(text)) => Ok(String::from_utf8_lossy(&text.as_bytes()[start..end]).into()),
        Some(Value::Array(items)) => Ok(items[start..end].to_vec().into()),
        _ => Err("can't slice item of type map[string]interface {}".into()),
    }
}

fn html(c: char) -> String {
    match c {
        '"' => "&#34;".into(),
        '\'' => "&#39;".into(),
        '&' => "&amp;".into(),
        '<' => "&lt;".into(),
        '>' => "&gt;".into(),
        c => c.into(),
    }
}

fn js(c: char) -> String {
    match c {
        '\\' | '\'' | '"' => format!("\\{c}"),
        '<' | '>' | '&' | '=' | '\0'..='\u{1f}' => format!("\\u{:04X}", u32::from(c)),
        c => c.into(),
    }
}

fn decode(text: &str) -> Result<String, String> {
    let text: String = text.chars().filter(|c| !matches!(c, '\r' | '\n')).collect();
    let bytes = BASE64_STANDARD.decode(&text).map_err(|error| {
        let at = if let base64::DecodeError::InvalidByte(at, _) = error { at } else { text.len() / 4 * 4 };
        format!("base64 decode failed: illegal base64 data at input byte {at}")
    })?;
    Ok(raw::text(&bytes))
}

fn is_equal(a: &Val<'_>, b: &Val<'_>) -> Result<bool, String> {
    match (a.as_deref(), b.as_deref()) {
        (None, None) => Ok(true),
        (None, _) | (_, None) => Ok(false),
        (Some(Value::Bool(a)), Some(Value::Bool(b))) => Ok(a == b),
        (Some(x @ (Value::Array(_) | Value::Object(_))), _) | (_, Some(x @ (Value::Array(_) | Value::Object(_)))) => {
            Err(format!("non-comparable type {}: {}", go::value(x), go::type_name(x)))
        }
        _ => order(a, b).map(|order| order == Ordering::Equal),
    }
}

fn order(a: &Val<'_>, b: &Val<'_>) -> Result<Ordering, String> {
    let (Some(a), Some(b)) = (a.as_deref(), b.as_deref()) else { return Err("invalid type for comparison".into()) };
    let order = match (a, b) {
        (Value::String(a), Value::String(b)) => Some(a.cmp(b)),
        (Value::Number(x), Value::Number(y)) => match (go::num(x), go::num(y)) {
            (x @ Num::Int(_), y @ Num::Int(_)) | (x @ Num::Float(_), y @ Num::Float(_)) => x.partial_cmp(&y),
            _ => None,
        },
        (Value::Array(_) | Value::Object(_) | Value::Bool(_), _) | (_, Value::Array(_) | Value::Object(_)) => {
            return Err("invalid type for comparison".into());
        }
        _ => None,
    };
    order.ok_or_else(|| {
        let mut text = String::from("incompatible types for comparison");
        _ = write!(text, ": {} and {}", go::type_name(a), go::type_name(b));
        text
    })
}

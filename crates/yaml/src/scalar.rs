//! The type of a scalar, from its spelling and its tag.

use base64::Engine;
use serde_json::{Number, Value};

use crate::Problem;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dialect {
    /// As kubectl and the API server read objects: `yes` is true, also as a key, and `1.0` is an integer.
    Object,
    /// Like `Object`, but keys keep their spelling, floats stay floats, and `<<` never overrides a key.
    Configuration,
    /// `no`, `1.10` and `007` stay strings, until the target type decides.
    Typed,
    /// As kustomize reads resources: only `true` and `false` are booleans. Records `Document::sources`.
    Kustomize,
}

pub struct Scalar {
    pub text: String,
    pub tag: Option<String>,
    pub is_plain: bool,
    pub has_escapes: bool,
}

impl Scalar {
    fn standard_tag(&self) -> Option<&str> {
        self.tag.as_ref()?.strip_prefix("tag:yaml.org,2002:")
    }

    pub fn is_merge_key(&self) -> bool {
        self.text == "<<" && (self.is_plain && self.tag.is_none() || self.standard_tag() == Some("merge"))
    }

    pub fn value(self, dialect: Dialect) -> Result<Value, Problem> {
        match self.standard_tag() {
            Some("binary") => {
                let bytes = base64::engine::general_purpose::STANDARD.decode(self.text.replace(['\r', '\n'], ""));
                Ok(String::from_utf8_lossy(&bytes.map_err(|_| Problem::WrongTag("binary".into()))?).into())
            }
            Some(tag @ ("null" | "bool" | "int" | "float")) => match (tag, plain(&self.text, Dialect::Object)) {
                ("null", Some(value @ Value::Null)) | ("bool", Some(value @ Value::Bool(_))) => Ok(value),
                ("int" | "float", Some(Value::Number(number))) if tag == "float" || !number.is_f64() => Ok(number.into()),
                _ => Err(Problem::WrongTag(tag.into())),
            },
            _ if self.tag.is_some() || !self.is_plain => Ok(self.text.into()),
            _ if is_not_finite(&self.text) => Err(Problem::NotFinite),
            _ => Ok(plain(&self.text, dialect).unwrap_or(Value::String(self.text))),
        }
    }

    pub fn key(self, dialect: Dialect) -> Result<Value, Problem> {
        if dialect == Dialect::Object && !is_not_finite(&self.text) { self.value(dialect) } else { Ok(self.text.into()) }
    }
}

fn is_not_finite(text: &str) -> bool {
    matches!(text.strip_prefix(['+', '-']).unwrap_or(text), ".inf" | ".Inf" | ".INF") || matches!(text, ".nan" | ".NaN" | ".NAN")
}

/// The value of an unquoted scalar, unless it is a string.
pub fn plain(text: &str, dialect: Dialect) -> Option<Value> {
    let is_1_1 = matches!(dialect, Dialect::Object | Dialect::Configuration);
    match text {
        "" | "~" | "null" | "Null" | "NULL" => Some(Value::Null),
        "true" | "True" | "TRUE" => Some(true.into()),
        "false" | "False" | "FALSE" => Some(false.into()),
        "y" | "Y" | "yes" | "Yes" | "YES" | "on" | "On" | "ON" if is_1_1 => Some(true.into()),
        "n" | "N" | "no" | "No" | "NO" | "off" | "Off" | "OFF" if is_1_1 => Some(false.into()),
        _ => {
            let number = number(text)?;
            match dialect {
                Dialect::Typed if number.to_string() != text && decimal(text).is_some() => None,
                Dialect::Object | Dialect::Kustomize if number.is_f64() => {
                    // A whole float has no fraction in Go's JSON, so it is a valid integer.
                    Some(number.as_f64().and_then(|float| integer(&float.to_string())).unwrap_or(number).into())
                }
                _ => Some(number.into()),
            }
        }
    }
}

/// A float that overflows, such as the commit `12e4567`, is not a number.
fn number(text: &str) -> Option<Number> {
    let is_digit = |character: char| character.is_ascii_digit();
    let separates_digits = |(at, _)| text[..at].ends_with(is_digit) && text[at + 1..].starts_with(is_digit);
    match text.bytes().next()? {
        b'0'..=b'9' | b'+' | b'-' => {}
        b'.' if text.match_indices('_').all(separates_digits) => {}
        _ => return None,
    }
    let digits = text.replace('_', "");
    integer(&digits).or_else(|| Number::from_f64(digits.parse().ok()?))
}

fn integer(text: &str) -> Option<Number> {
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
    let (radix, digits) = match unsigned.as_bytes() {
        [b'0', b'x' | b'X', ..] => (16, &unsigned[2..]),
        [b'0', b'o' | b'O', ..] => (8, &unsigned[2..]),
        [b'0', b'b' | b'B', ..] => (2, &unsigned[2..]),
        [b'0', ..] => (8, unsigned),
        _ => (10, unsigned),
    };
    let magnitude = u64::from_str_radix(digits, radix).ok().filter(|_| !digits.starts_with('+'))?;
    if text.starts_with('-') { 0_i64.checked_sub_unsigned(magnitude).map(Number::from) } else { Some(magnitude.into()) }
}

/// The number in a string, where a field's type requires one.
pub fn decimal(text: &str) -> Option<Number> {
    text.parse().ok().or_else(|| text.parse::<i64>().ok().map(Number::from)).or_else(|| Number::from_f64(text.parse().ok()?))
}

//! Conversions between types, and how values are printed.

use super::times::{parse_duration, print_duration};
use super::{Entry, entry};
use crate::cost::Price;
use crate::error::Error;
use crate::value::{Value, timestamp};

pub const ALL: &[Entry] = &[
    entry("int", &["(int) int", "(uint) int", "(double) int", "(string) int", "(timestamp) int", "(duration) int"], int, Price::One),
    entry("uint", &["(uint) uint", "(int) uint", "(double) uint", "(string) uint"], uint, Price::One),
    entry("double", &["(double) double", "(int) double", "(uint) double", "(string) double"], double, Price::One),
    entry("bool", &["(bool) bool", "(string) bool"], boolean, Price::One),
    entry("bytes", &["(bytes) bytes", "(string) bytes"], bytes, Price::Kept(1)),
    entry(
        "string",
        &[
            "(string) string",
            "(int) string",
            "(uint) string",
            "(double) string",
            "(bool) string",
            "(duration) string",
            "(timestamp) string",
            "(net.IP) string",
            "(net.CIDR) string",
        ],
        string,
        Price::Print,
    ),
    entry("string", &["(bytes) string"], string, Price::Kept(1)),
    entry("duration", &["(duration) duration", "(string) duration"], duration, Price::One),
    entry("timestamp", &["(timestamp) timestamp", "(string) timestamp", "(int) timestamp"], time, Price::One),
];

fn range<T>(_: T) -> Error {
    Error::failed("integer overflow")
}

fn int<'a>(args: &[Value<'a>]) -> Result<Value<'a>, Error> {
    Ok(Value::Int(match &args[0] {
        Value::Int(number) => *number,
        Value::Uint(number) => i64::try_from(*number).map_err(range)?,
        Value::Double(number) if number.abs() < 9.223_372_036_854_775e18 => *number as i64,
        Value::Double(_) => return Err(range(())),
        Value::String(text) => text.as_str().parse().map_err(|_| syntax("ParseInt", text.as_str()))?,
        Value::Timestamp(time) => time.as_second(),
        Value::Duration(nanos) => *nanos,
        _ => return Err(Error::no_overload()),
    }))
}

/// As Go's functions say it, whose text reaches users.
fn syntax(function: &str, text: &str) -> Error {
    Error::failed(format!("strconv.{function}: parsing {text:?}: invalid syntax"))
}

fn uint<'a>(args: &[Value<'a>]) -> Result<Value<'a>, Error> {
    Ok(Value::Uint(match &args[0] {
        Value::Uint(number) => *number,
        Value::Int(number) => u64::try_from(*number).map_err(range)?,
        Value::Double(number) if *number >= 0.0 && *number < 1.844_674_407_370_955e19 => *number as u64,
        Value::Double(_) => return Err(range(())),
        Value::String(text) => text.as_str().parse().map_err(|_| syntax("ParseUint", text.as_str()))?,
        _ => return Err(Error::no_overload()),
    }))
}

fn double<'a>(args: &[Value<'a>]) -> Result<Value<'a>, Error> {
    Ok(Value::Double(match &args[0] {
        Value::Double(number) => *number,
        Value::Int(number) => *number as f64,
        Value::Uint(number) => *number as f64,
        Value::String(text) => text.as_str().parse().map_err(|_| syntax("ParseFloat", text.as_str()))?,
        _ => return Err(Error::no_overload()),
    }))
}

fn boolean<'a>(args: &[Value<'a>]) -> Result<Value<'a>, Error> {
    Ok(Value::Bool(match &args[0] {
        Value::Bool(value) => *value,
        Value::String(text) => match text.as_str() {
            "1" | "t" | "T" | "TRUE" | "true" | "True" => true,
            "0" | "f" | "F" | "FALSE" | "false" | "False" => false,
            other => return Err(syntax("ParseBool", other)),
        },
        _ => return Err(Error::no_overload()),
    }))
}

fn bytes<'a>(args: &[Value<'a>]) -> Result<Value<'a>, Error> {
    match &args[0] {
        Value::Bytes(bytes) => Ok(Value::Bytes(bytes.clone())),
        Value::String(text) => Ok(Value::Bytes(text.as_str().as_bytes().into())),
        _ => Err(Error::no_overload()),
    }
}

fn string<'a>(args: &[Value<'a>]) -> Result<Value<'a>, Error> {
    if let Value::Bytes(bytes) = &args[0] {
        let text = std::str::from_utf8(bytes).map_err(|_| Error::failed("invalid UTF-8 in bytes, cannot convert to string"))?;
        return Ok(Value::made(text));
    }
    match &args[0] {
        text @ Value::String(_) => Ok(text.clone()),
        other => print(other).map(Value::made).ok_or_else(Error::no_overload),
    }
}

/// What `string()` gives.
pub fn print(value: &Value<'_>) -> Option<String> {
    Some(match value {
        Value::String(text) => text.as_str().to_owned(),
        Value::Bool(value) => value.to_string(),
        Value::Int(number) => number.to_string(),
        Value::Uint(number) => number.to_string(),
        Value::Double(number) => print_double(*number),
        Value::Duration(nanos) => print_duration(*nanos),
        Value::Timestamp(time) => time.to_string(),
        Value::Opaque(value) => Some(value.text()).filter(|text| !text.is_empty())?,
        _ => return None,
    })
}

/// As Go's shortest format: an exponent for very large and very small numbers.
pub fn print_double(number: f64) -> String {
    if number.is_nan() {
        return "NaN".into();
    }
    if number.is_infinite() {
        return if number > 0.0 { "+Inf".into() } else { "-Inf".into() };
    }
    let scientific = format!("{number:e}");
    let Some((digits, exponent)) = scientific.split_once('e') else { return scientific };
    let exponent: i32 = exponent.parse().unwrap_or_default();
    if (-4..6).contains(&exponent) {
        return number.to_string();
    }
    format!("{digits}e{}{:02}", if exponent < 0 { '-' } else { '+' }, exponent.abs())
}

fn duration<'a>(args: &[Value<'a>]) -> Result<Value<'a>, Error> {
    match &args[0] {
        Value::Duration(nanos) => Ok(Value::Duration(*nanos)),
        Value::String(text) => match parse_duration(text.as_str()) {
            Some(nanos) => Ok(Value::Duration(nanos)),
            None => Err(Error::failed(format!("time: invalid duration {:?}", text.as_str()))),
        },
        _ => Err(Error::no_overload()),
    }
}

fn time<'a>(args: &[Value<'a>]) -> Result<Value<'a>, Error> {
    let found = match &args[0] {
        Value::Timestamp(time) => Some(*time),
        Value::String(text) if text.as_str().len() > 10 => timestamp(text.as_str()),
        Value::String(_) => None,
        Value::Int(seconds) => jiff::Timestamp::from_second(*seconds).ok(),
        _ => return Err(Error::no_overload()),
    };
    let said = || print(&args[0]).unwrap_or_default();
    found.map(Value::Timestamp).ok_or_else(|| Error::failed(format!("cannot parse {:?} as a timestamp of RFC 3339", said())))
}

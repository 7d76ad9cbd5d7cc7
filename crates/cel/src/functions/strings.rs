//! Functions of strings: the standard's and those of the strings extension. Places are counted in characters.

use std::ops::ControlFlow;

use super::convert::print;
use super::{Entry, entry, int, place, text};
use crate::cost::Price;
use crate::error::Error;
use crate::value::Value;

pub const ALL: &[Entry] = &[
    entry("contains", &["string.(string) bool"], |args| Ok(Value::Bool(text(args, 0)?.contains(text(args, 1)?))), Price::Contains),
    entry("startsWith", &["string.(string) bool"], |args| Ok(Value::Bool(text(args, 0)?.starts_with(text(args, 1)?))), Price::Affix),
    entry("endsWith", &["string.(string) bool"], |args| Ok(Value::Bool(text(args, 0)?.ends_with(text(args, 1)?))), Price::Affix),
    entry("charAt", &["string.(int) string"], char_at, Price::One),
    entry("indexOf", &["string.(string) int", "string.(string, int) int"], index_of, Price::Text(1)),
    entry("lastIndexOf", &["string.(string) int", "string.(string, int) int"], last_index_of, Price::Text(1)),
    entry("lowerAscii", &["string.() string"], |args| Ok(Value::made(text(args, 0)?.to_ascii_lowercase())), Price::Kept(1)),
    entry("upperAscii", &["string.() string"], |args| Ok(Value::made(text(args, 0)?.to_ascii_uppercase())), Price::Kept(1)),
    entry("trim", &["string.() string"], |args| Ok(Value::made(text(args, 0)?.trim())), Price::Kept(1)),
    entry("substring", &["string.(int) string", "string.(int, int) string"], substring, Price::Kept(1)),
    entry("replace", &["string.(string, string) string", "string.(string, string, int) string"], replace, Price::Replace),
    entry("split", &["string.(string) list<string>", "string.(string, int) list<string>"], split, Price::Split),
    entry("join", &["list<string>.() string", "list<string>.(string) string"], join, Price::Join),
    entry("strings.quote", &["(string) string"], quote, Price::Kept(1)),
    entry("format", &["string.(list<dyn>) string"], format, Price::Text(1)),
    entry("jsonpatch.escapeKey", &["(string) string"], escape_key, Price::Kept(1)),
];

fn char_at<'a>(args: &[Value<'a>]) -> Result<Value<'a>, Error> {
    let (text, index) = (text(args, 0)?, int(args, 1)?);
    let place = place(index)?;
    match text.chars().nth(place) {
        Some(c) => Ok(Value::made(c.to_string())),
        None if place == text.chars().count() => Ok(Value::text("")),
        None => Err(out_of_range(index)),
    }
}

fn out_of_range(index: i64) -> Error {
    Error::failed(format!("index out of range: {index}"))
}

/// The byte at which the character starts; the end is a place too.
fn byte_of(text: &str, index: i64) -> Result<usize, Error> {
    let wanted = place(index)?;
    let mut starts = text.char_indices().map(|(at, _)| at).chain([text.len()]);
    starts.nth(wanted).ok_or_else(|| out_of_range(index))
}

fn characters(text: &str) -> Value<'static> {
    Value::Int(i64::try_from(text.chars().count()).unwrap_or(i64::MAX))
}

/// The byte at which a search starts, or what it gives without one.
fn search_from(args: &[Value<'_>], usual: usize) -> Result<ControlFlow<i64, usize>, Error> {
    if args.len() < 3 {
        return Ok(ControlFlow::Continue(usual));
    }
    let (within, index) = (text(args, 0)?, int(args, 2)?);
    if text(args, 1)?.is_empty() {
        return Ok(ControlFlow::Break(index));
    }
    Ok(within.char_indices().nth(place(index)?).map_or(ControlFlow::Break(-1), |(at, _)| ControlFlow::Continue(at)))
}

fn index_of<'a>(args: &[Value<'a>]) -> Result<Value<'a>, Error> {
    let (text, wanted) = (text(args, 0)?, text(args, 1)?);
    Ok(match search_from(args, 0)? {
        ControlFlow::Break(index) => Value::Int(index),
        ControlFlow::Continue(from) => text[from..].find(wanted).map_or(Value::Int(-1), |at| characters(&text[..from + at])),
    })
}

fn last_index_of<'a>(args: &[Value<'a>]) -> Result<Value<'a>, Error> {
    let (text, wanted) = (text(args, 0)?, text(args, 1)?);
    Ok(match search_from(args, text.len())? {
        ControlFlow::Break(index) => Value::Int(index),
        ControlFlow::Continue(last) => {
            text[..text.floor_char_boundary(last + wanted.len())].rfind(wanted).map_or(Value::Int(-1), |at| characters(&text[..at]))
        }
    })
}

fn substring<'a>(args: &[Value<'a>]) -> Result<Value<'a>, Error> {
    let text = text(args, 0)?;
    let start = byte_of(text, int(args, 1)?)?;
    let end = if args.len() > 2 { byte_of(text, int(args, 2)?)? } else { text.len() };
    if start > end {
        return Err(Error::failed(format!("invalid substring range. start: {}, end: {}", int(args, 1)?, int(args, 2)?)));
    }
    Ok(Value::made(&text[start..end]))
}

fn replace<'a>(args: &[Value<'a>]) -> Result<Value<'a>, Error> {
    let (text, old, new) = (text(args, 0)?, text(args, 1)?, text(args, 2)?);
    let limit = if args.len() > 3 { usize::try_from(int(args, 3)?).unwrap_or(usize::MAX) } else { usize::MAX };
    if new.len() > old.len() {
        let times = if old.is_empty() { text.len() + 1 } else { text.matches(old).count() };
        within(times.min(limit).saturating_mul(new.len()))?;
    }
    Ok(Value::made(text.replacen(old, new, limit)))
}

/// The longest text that a function makes: prices are those of what goes in, and small texts can make huge ones.
const LONGEST: usize = 32 << 20;

fn within(length: usize) -> Result<(), Error> {
    if length > LONGEST { Err(Error::OverBudget) } else { Ok(()) }
}

fn split<'a>(args: &[Value<'a>]) -> Result<Value<'a>, Error> {
    let (text, by) = (text(args, 0)?, text(args, 1)?);
    let limit = if args.len() > 2 { int(args, 2)? } else { -1 };
    let limit = usize::try_from(limit).unwrap_or(usize::MAX);
    if limit == 0 {
        return Ok(Value::list(Vec::new()));
    }
    let parts: Vec<Value<'a>> = if by.is_empty() {
        let mut starts: Vec<usize> = text.char_indices().map(|(at, _)| at).take(limit).collect();
        starts.push(text.len());
        starts.windows(2).map(|ends| Value::made(&text[ends[0]..ends[1]])).collect()
    } else {
        text.splitn(limit, by).map(Value::made).collect()
    };
    Ok(Value::list(parts))
}

fn join<'a>(args: &[Value<'a>]) -> Result<Value<'a>, Error> {
    let Value::List(list) = &args[0] else { return Err(Error::no_overload()) };
    let between = if args.len() > 1 { text(args, 1)? } else { "" };
    let mut joined = String::new();
    for (index, part) in list.iter().enumerate() {
        if index > 0 {
            joined.push_str(between);
        }
        joined.push_str(part.as_str().ok_or_else(Error::no_overload)?);
        within(joined.len() + between.len())?;
    }
    Ok(Value::made(joined))
}

fn quote<'a>(args: &[Value<'a>]) -> Result<Value<'a>, Error> {
    let mut quoted = String::from("\"");
    for c in text(args, 0)?.chars() {
        match c {
            '\x07' => quoted.push_str("\\a"),
            '\x08' => quoted.push_str("\\b"),
            '\x0c' => quoted.push_str("\\f"),
            '\n' => quoted.push_str("\\n"),
            '\r' => quoted.push_str("\\r"),
            '\t' => quoted.push_str("\\t"),
            '\x0b' => quoted.push_str("\\v"),
            '\\' | '"' => quoted.extend(['\\', c]),
            other => quoted.push(other),
        }
    }
    quoted.push('"');
    Ok(Value::made(quoted))
}

/// A key in the path of a JSON patch.
fn escape_key<'a>(args: &[Value<'a>]) -> Result<Value<'a>, Error> {
    Ok(Value::made(text(args, 0)?.replace('~', "~0").replace('/', "~1")))
}

fn format<'a>(args: &[Value<'a>]) -> Result<Value<'a>, Error> {
    let Value::List(values) = &args[1] else { return Err(Error::no_overload()) };
    let (mut out, mut rest, mut next) = (String::new(), text(args, 0)?, 0);
    while let Some(at) = rest.find('%') {
        out.push_str(&rest[..at]);
        rest = &rest[at + 1..];
        if let Some(behind) = rest.strip_prefix('%') {
            out.push('%');
            rest = behind;
            continue;
        }
        let mut precision = None;
        if let Some(behind) = rest.strip_prefix('.') {
            let end = behind.find(|c: char| !c.is_ascii_digit()).unwrap_or(behind.len());
            // More digits than a number has say nothing, and cost memory.
            precision = Some(behind[..end].parse::<usize>().unwrap_or(0).min(100));
            rest = &behind[end..];
        }
        let Some(clause) = rest.chars().next() else { return Err(Error::failed("unexpected end of string")) };
        rest = &rest[clause.len_utf8()..];
        let Some(value) = values.get(next) else { return Err(Error::failed(format!("index {next} out of range"))) };
        next += 1;
        out.push_str(&clause_of(clause, precision, &value)?);
        within(out.len())?;
    }
    out.push_str(rest);
    Ok(Value::made(out))
}

fn clause_of(clause: char, precision: Option<usize>, value: &Value<'_>) -> Result<String, Error> {
    let wrong = |wants: &str| {
        let given = value.type_name();
        Error::failed(format!("error during formatting: {wants}, was given {given}"))
    };
    let hex = |text: String| if clause == 'X' { text.to_uppercase() } else { text };
    let signed = |number: i64, digits: String| if number < 0 { format!("-{digits}") } else { digits };
    Ok(match (clause, value) {
        ('s', value) => shown(value, false).ok_or_else(|| {
            wrong("string clause can only be used on strings, bools, bytes, ints, doubles, maps, lists, types, durations, and timestamps")
        })?,
        ('d', Value::Int(number)) => number.to_string(),
        ('d', Value::Uint(number)) => number.to_string(),
        ('f', number) => {
            fixed(decimal(number).ok_or_else(|| wrong("fixed-point clause can only be used on doubles"))?, precision.unwrap_or(6))
        }
        ('e', number) => {
            scientific(decimal(number).ok_or_else(|| wrong("scientific clause can only be used on doubles"))?, precision.unwrap_or(6))
        }
        ('b', Value::Bool(value)) => u8::from(*value).to_string(),
        ('b', Value::Int(number)) => signed(*number, format!("{:b}", number.unsigned_abs())),
        ('b', Value::Uint(number)) => format!("{number:b}"),
        ('o', Value::Int(number)) => signed(*number, format!("{:o}", number.unsigned_abs())),
        ('o', Value::Uint(number)) => format!("{number:o}"),
        ('x' | 'X', Value::Int(number)) => hex(signed(*number, format!("{:x}", number.unsigned_abs()))),
        ('x' | 'X', Value::Uint(number)) => hex(format!("{number:x}")),
        ('x' | 'X', Value::String(text)) => hex(text.as_str().bytes().map(|byte| format!("{byte:02x}")).collect()),
        ('x' | 'X', Value::Bytes(bytes)) => hex(bytes.iter().map(|byte| format!("{byte:02x}")).collect()),
        ('d', _) => return Err(wrong("decimal clause can only be used on integers")),
        ('b', _) => return Err(wrong("only integers and bools can be formatted as binary")),
        ('o', _) => return Err(wrong("octal clause can only be used on integers")),
        ('x' | 'X', _) => return Err(wrong("only integers, byte buffers, and strings can be formatted as hex")),
        _ => return Err(Error::failed(format!("could not parse formatting clause: unrecognized formatting clause \"{clause}\""))),
    })
}

fn decimal(value: &Value<'_>) -> Option<f64> {
    match value {
        Value::Double(number) => Some(*number),
        Value::Int(number) => Some(*number as f64),
        _ => None,
    }
}

/// With commas between thousands.
fn fixed(number: f64, precision: usize) -> String {
    let mut text = format!("{number:.precision$}");
    let mut at = text.find('.').unwrap_or(text.len());
    while at > 3 + usize::from(text.starts_with('-')) {
        at -= 3;
        text.insert(at, ',');
    }
    text
}

/// `3.140000×10⁰⁰`: the version of the library that Kubernetes has prints it so.
fn scientific(number: f64, precision: usize) -> String {
    let text = format!("{number:.precision$e}");
    let Some((digits, exponent)) = text.split_once('e') else { return text };
    let exponent: i32 = exponent.parse().unwrap_or_default();
    let raised = |c: char| "⁰¹²³⁴⁵⁶⁷⁸⁹".chars().nth(c.to_digit(10).unwrap_or_default() as usize).unwrap_or(c);
    let power: String = format!("{:02}", exponent.abs()).chars().map(raised).collect();
    format!("{digits}×10{}{power}", if exponent < 0 { "⁻" } else { "" })
}

/// What `%s` gives; strings in lists and maps have quotes.
fn shown(value: &Value<'_>, nested: bool) -> Option<String> {
    Some(match value {
        Value::String(text) if nested => format!("{:?}", text.as_str()),
        Value::Duration(_) | Value::Timestamp(_) if nested => {
            let kind = if matches!(value, Value::Duration(_)) { "duration" } else { "timestamp" };
            format!("{kind}({:?})", print(value)?)
        }
        Value::Double(number) if nested => format!("{number:.6}"),
        Value::Null => "null".into(),
        Value::Type(name) => name.as_str().to_owned(),
        Value::Bytes(bytes) => String::from_utf8_lossy(bytes).into_owned(),
        Value::List(list) => {
            let items: Option<Vec<String>> = list.iter().map(|item| shown(&item, true)).collect();
            format!("[{}]", items?.join(", "))
        }
        Value::Map(map) => {
            let entry = |(key, value): (Value<'_>, Value<'_>)| Some(format!("{}:{}", shown(&key, true)?, shown(&value, true)?));
            let mut entries: Vec<String> = map.entries().into_iter().map(entry).collect::<Option<_>>()?;
            entries.sort();
            format!("{{{}}}", entries.join(", "))
        }
        other => print(other)?,
    })
}

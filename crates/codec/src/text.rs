//! Writes the parts of a value as JSON text, byte for byte as serde_json would. Optional fields that are not there are left out.

use std::fmt::{self, Write};

use k8s_openapi::jiff::Timestamp;
use k8s_openapi::jiff::tz::Offset;
use serde::Serialize;

use crate::part::{Fields, View, places};
use crate::scan::plain_until;

impl View<'_> {
    pub fn write(&self, out: &mut String) {
        match *self {
            Self::None => out.push_str("null"),
            Self::Bool(value) => out.push_str(if value { "true" } else { "false" }),
            Self::Int(value) => write_int(out, value),
            Self::Text(value) => write_text(out, value),
            Self::Time(value) if has_four_digits(value.0) => quoted(out, |out| write_time(out, value.0, false)),
            Self::MicroTime(value) if has_four_digits(value.0) => quoted(out, |out| write_time(out, value.0, true)),
            // Base64 needs no escaping, which serde_json would check byte by byte.
            Self::Bytes(value) => write!(out, "\"{}\"", fmt::from_fn(|to| value.serialize(to))).expect(crate::WRITES),
            Self::Fields(value) => fields(out, value),
            Self::List(value) => {
                out.push('[');
                for at in 0..value.len() {
                    value.item(at).write(comma(out));
                }
                out.push(']');
            }
            Self::Map(value) => {
                out.push('{');
                value.each(&mut |key, view| view.write(write_key(out, key)));
                out.push('}');
            }
            _ => out.push_str(&serde_json::to_string(self).expect(crate::WRITES)),
        }
    }
}

fn fields(out: &mut String, value: &dyn Fields) {
    let about = value.about();
    out.push('{');
    if let Some((version, kind)) = about.kind {
        write_text(write_name(out, "apiVersion"), version);
        write_text(write_name(out, "kind"), kind);
    }
    for at in places(value.given()) {
        value.field(at).write(write_name(out, about.fields[at]));
    }
    out.push('}');
}

/// Before an item or a field, unless it is the first.
#[inline]
pub fn comma(out: &mut String) -> &mut String {
    if !matches!(out.as_bytes().last(), Some(b'{' | b'[')) {
        out.push(',');
    }
    out
}

/// What comes before the value of a field, whose name has nothing to be escaped.
#[inline]
pub fn write_name<'o>(out: &'o mut String, name: &str) -> &'o mut String {
    comma(out).push('"');
    out.push_str(name);
    out.push_str("\":");
    out
}

/// The same for any name.
pub fn write_key<'o>(out: &'o mut String, key: &str) -> &'o mut String {
    write_text(comma(out), key);
    out.push(':');
    out
}

pub fn write_text(out: &mut String, text: &str) {
    quoted(out, |out| write_escaped(out, text));
}

/// A text without its quotes.
pub fn write_escaped(out: &mut String, mut text: &str) {
    loop {
        let end = plain_until(text.as_bytes(), 0);
        out.push_str(&text[..end]);
        let Some(&byte) = text.as_bytes().get(end) else { return };
        match byte {
            b'"' => out.push_str("\\\""),
            b'\\' => out.push_str("\\\\"),
            b'\n' => out.push_str("\\n"),
            b'\r' => out.push_str("\\r"),
            b'\t' => out.push_str("\\t"),
            0x08 => out.push_str("\\b"),
            0x0c => out.push_str("\\f"),
            _ => out.push_str(&format!("\\u{byte:04x}")),
        }
        text = &text[end + 1..];
    }
}

#[inline]
fn quoted(out: &mut String, write: impl FnOnce(&mut String)) {
    out.push('"');
    write(out);
    out.push('"');
}

pub fn write_int(out: &mut String, value: i64) {
    if value < 0 {
        out.push('-');
    }
    let size = value.unsigned_abs();
    digits(out, size, size.checked_ilog10().map_or(1, |log| log as usize + 1));
}

/// The last `count` digits of a number.
fn digits(out: &mut String, mut number: u64, count: usize) {
    let mut all = [0; 20];
    for digit in all[..count].iter_mut().rev() {
        (*digit, number) = ((number % 10) as u8, number / 10);
    }
    out.extend(all[..count].iter().map(|digit| char::from(b'0' + digit)));
}

/// From the year 1000 on.
pub(crate) fn has_four_digits(time: Timestamp) -> bool {
    time.as_second() >= -30_610_224_000
}

/// `2026-01-02T03:04:05Z`, or with six digits behind the seconds. Not for years before the first.
pub fn write_time(out: &mut String, time: Timestamp, has_micros: bool) {
    let time = Offset::UTC.to_datetime(time);
    let (year, mut text) = (time.year().unsigned_abs(), *b"0000-00-00T00:00:00");
    let century = [(0, (year / 100) as i8), (2, (year % 100) as i8)];
    for (at, number) in
        century.into_iter().chain([(5, time.month()), (8, time.day()), (11, time.hour()), (14, time.minute()), (17, time.second())])
    {
        text[at] += number.unsigned_abs() / 10;
        text[at + 1] += number.unsigned_abs() % 10;
    }
    out.push_str(std::str::from_utf8(&text).expect("digits are ASCII"));
    if has_micros {
        out.push('.');
        digits(out, u64::from(time.subsec_nanosecond().unsigned_abs()) / 1000, 6);
    }
    out.push('Z');
}

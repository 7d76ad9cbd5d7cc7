//! JSON as Go's encoder writes it: keys in order, `<`, `>` and `&` escaped, numbers in Go's notation.

use std::fmt::Write;

use serde_json::{Number, Value};

use super::go::{self, Num};

/// On one line, without spaces.
pub fn compact(value: &Value) -> String {
    let mut out = String::new();
    Style { indent: "", order: &[] }.write(value, None, &mut out);
    out
}

/// With four spaces for each level, and no newline at the end.
pub fn pretty(value: &Value) -> String {
    ordered(value, "    ", &[])
}

/// The same with other spaces, and the fields of objects in this order, as Go prints types that it knows.
pub fn ordered(value: &Value, indent: &str, order: &[&str]) -> String {
    let mut out = String::new();
    Style { indent, order }.write(value, Some(0), &mut out);
    out
}

/// Those that the order does not name come last, by name.
pub fn in_order<'a>(fields: &'a serde_json::Map<String, Value>, order: &[&str]) -> Vec<(&'a String, &'a Value)> {
    let mut fields: Vec<_> = fields.iter().collect();
    if !order.is_empty() {
        fields.sort_by_key(|(key, _)| order.iter().position(|known| known == key).unwrap_or(usize::MAX));
    }
    fields
}

struct Style<'a> {
    indent: &'a str,
    order: &'a [&'a str],
}

impl Style<'_> {
    fn write(&self, value: &Value, level: Option<usize>, out: &mut String) {
        let inner = level.map(|level| level + 1);
        match value {
            Value::Null => out.push_str("null"),
            Value::Bool(on) => _ = write!(out, "{on}"),
            Value::Number(value) => out.push_str(&number(value)),
            Value::String(text) => string(text, out),
            Value::Array(items) if items.is_empty() => out.push_str("[]"),
            Value::Object(fields) if fields.is_empty() => out.push_str("{}"),
            Value::Array(items) => {
                out.push('[');
                for (index, item) in items.iter().enumerate() {
                    self.next(index, inner, out);
                    self.write(item, inner, out);
                }
                self.line(level, out);
                out.push(']');
            }
            Value::Object(fields) => {
                out.push('{');
                for (index, (key, field)) in in_order(fields, self.order).into_iter().enumerate() {
                    self.next(index, inner, out);
                    string(key, out);
                    out.push_str(if level.is_some() { ": " } else { ":" });
                    self.write(field, inner, out);
                }
                self.line(level, out);
                out.push('}');
            }
        }
    }

    fn next(&self, index: usize, level: Option<usize>, out: &mut String) {
        out.push_str(if index == 0 { "" } else { "," });
        self.line(level, out);
    }

    fn line(&self, level: Option<usize>, out: &mut String) {
        if let Some(level) = level {
            out.push('\n');
            (0..level).for_each(|_| out.push_str(self.indent));
        }
    }
}

/// Floats have an exponent only where they are very small or very large.
pub fn number(number: &Number) -> String {
    match go::num(number) {
        Num::Int(int) => int.to_string(),
        Num::Float(float) if float != 0.0 && !(1e-6..1e21).contains(&float.abs()) => go::scientific(float).replace("e-0", "e-"),
        Num::Float(float) => format!("{float}"),
    }
}

fn string(text: &str, out: &mut String) {
    out.push('"');
    for c in text.chars() {
        match c {
            '"' => out.push_str("\\\""),
            '\\' => out.push_str("\\\\"),
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            '\t' => out.push_str("\\t"),
            '\u{8}' => out.push_str("\\b"),
            '\u{c}' => out.push_str("\\f"),
            '\0'..='\u{1f}' | '<' | '>' | '&' | '\u{2028}' | '\u{2029}' => _ = write!(out, "\\u{:04x}", u32::from(c)),
            c => out.push(c),
        }
    }
    out.push('"');
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn as_upstream_prints_it() {
        let object =
            json!({"p": "<a&b>\u{7}\u{2028}é", "n": [1.0, 1e21, 0.00001, 1e-7, 12_345_678_901_234_567_890_u64, 1e20], "l": [], "m": {}});
        let wanted = r#"{"l":[],"m":{},"n":[1,1e+21,0.00001,1e-7,12345678901234567000,100000000000000000000],"p":"\u003ca\u0026b\u003e\u0007\u2028é"}"#;
        assert_eq!(compact(&object), wanted);
        assert_eq!(
            pretty(&json!({"a": [{"b": 1}], "c": null})),
            "{\n    \"a\": [\n        {\n            \"b\": 1\n        }\n    ],\n    \"c\": null\n}"
        );
    }
}

//! YAML to the byte as upstream prints it: the ways of Go's yaml.v2, which follows libyaml.

mod plain;

pub use plain::means_something_else;

use std::cmp::Ordering;
use std::fmt::Write;

use serde_json::{Number, Value};

use super::go::{self, Num};
use super::{gosort, json};

/// Where long lines are broken, at the next space.
const WIDTH: usize = 80;

pub fn text(value: &Value) -> String {
    let mut writer = Writer { out: String::new(), column: 0, indent: None, after_space: true, only_indented: true };
    writer.node(value, false);
    writer.line();
    writer.out
}

struct Writer {
    out: String,
    column: usize,
    /// `None` before the first collection.
    indent: Option<usize>,
    /// The last character is a space or an indicator that needs none behind it.
    after_space: bool,
    /// Nothing but indentation and `-` stands on this line yet.
    only_indented: bool,
}

impl Writer {
    fn put(&mut self, c: char) {
        self.out.push(c);
        self.column = if c == '\n' { 0 } else { self.column + 1 };
    }

    fn put_break(&mut self, c: char) {
        self.out.push(c);
        self.column = 0;
    }

    /// Goes to a new line where this one is not empty, and indents it.
    fn line(&mut self) {
        let indent = self.indent.unwrap_or_default();
        if !self.only_indented || self.column > indent || (self.column == indent && !self.after_space) {
            self.put('\n');
        }
        while self.column < indent {
            self.put(' ');
        }
        (self.after_space, self.only_indented) = (true, true);
    }

    fn indicator(&mut self, text: &str, with_space: bool, keeps_indented: bool) {
        if with_space && !self.after_space {
            self.put(' ');
        }
        text.chars().for_each(|c| self.put(c));
        self.after_space = false;
        self.only_indented &= keeps_indented;
    }

    fn node(&mut self, value: &Value, in_mapping: bool) {
        match value {
            Value::Null => self.scalar("null", false, true),
            Value::Bool(on) => self.scalar(if *on { "true" } else { "false" }, false, true),
            Value::Number(value) => self.scalar(&number(value), false, true),
            Value::String(text) => self.scalar(text, false, false),
            Value::Array(items) if items.is_empty() => self.indicator("[]", true, false),
            Value::Object(fields) if fields.is_empty() => self.indicator("{}", true, false),
            Value::Array(items) => {
                let outer = self.indent;
                // A list in a mapping stands under its key without more indentation.
                let flat = in_mapping && !self.only_indented;
                self.indent = Some(outer.map_or(0, |indent| if flat { indent } else { indent + 2 }));
                for item in items {
                    self.line();
                    self.indicator("-", true, true);
                    self.node(item, false);
                }
                self.indent = outer;
            }
            Value::Object(fields) => {
                let outer = self.indent;
                self.indent = Some(outer.map_or(0, |indent| indent + 2));
                let mut fields: Vec<_> = fields.iter().collect();
                // Upstream's order goes in circles ("2", "10", "1a", "2"), on which Rust's own sorting panics.
                gosort::sort(&mut fields, &|a, b| by_key(a.0, b.0).is_lt());
                for (key, field) in fields {
                    self.line();
                    if key.contains(is_break) || key.len() > 128 {
                        self.indicator("?", true, true);
                        self.scalar(key, false, false);
                        self.line();
                        self.indicator(":", true, true);
                    } else {
                        self.scalar(key, true, false);
                        self.indicator(":", false, false);
                    }
                    self.node(field, true);
                }
                self.indent = outer;
            }
        }
    }

    fn scalar(&mut self, text: &str, is_key: bool, is_literal: bool) {
        let outer = self.indent;
        self.indent = Some(outer.map_or(2, |indent| indent + 2));
        let looks = Looks::of(text);
        let may_be_plain = is_literal || !plain::means_something_else(text);
        if text.contains('\n') && looks.block && !is_key {
            self.block(text);
        } else if text.contains('\n') || !may_be_plain {
            self.double_quoted(text, is_key);
        } else if looks.plain {
            self.plain(text, is_key);
        } else if looks.single_quoted {
            self.single_quoted(text, is_key);
        } else {
            self.double_quoted(text, is_key);
        }
        self.indent = outer;
    }

    fn plain(&mut self, text: &str, is_key: bool) {
        if !self.after_space {
            self.put(' ');
        }
        self.folded(text, is_key, false);
        (self.after_space, self.only_indented) = (false, false);
    }

    fn single_quoted(&mut self, text: &str, is_key: bool) {
        self.indicator("'", true, false);
        self.folded(text, is_key, true);
        self.indicator("'", false, false);
    }

    /// The words of a text, on several lines where they are long.
    fn folded(&mut self, text: &str, is_key: bool, is_quoted: bool) {
        let (mut spaces, mut breaks) = (false, false);
        let mut rest = text.chars().enumerate().peekable();
        while let Some((index, c)) = rest.next() {
            if c == ' ' {
                let next = rest.peek().map(|(_, c)| *c);
                let inside = !is_quoted || (index > 0 && next.is_some());
                if !is_key && !spaces && self.column > WIDTH && inside && next != Some(' ') {
                    self.line();
                } else {
                    self.put(c);
                }
                spaces = true;
            } else if is_break(c) {
                self.put_break(c);
                self.only_indented = true;
                breaks = true;
            } else {
                if breaks {
                    self.line();
                }
                if is_quoted && c == '\'' {
                    self.put(c);
                }
                self.put(c);
                self.only_indented = false;
                (spaces, breaks) = (false, false);
            }
        }
    }

    fn double_quoted(&mut self, text: &str, is_key: bool) {
        self.indicator("\"", true, false);
        let mut spaces = false;
        let mut rest = text.chars().enumerate().peekable();
        while let Some((index, c)) = rest.next() {
            if !is_printable(c) || is_break(c) || c == '"' || c == '\\' {
                escaped(c).chars().for_each(|c| self.put(c));
                spaces = false;
            } else if c == ' ' {
                let next = rest.peek().map(|(_, c)| *c);
                if !is_key && !spaces && self.column > WIDTH && index > 0 && next.is_some() {
                    self.line();
                    if next == Some(' ') {
                        self.put('\\');
                    }
                } else {
                    self.put(c);
                }
                spaces = true;
            } else {
                self.put(c);
                spaces = false;
            }
        }
        self.indicator("\"", false, false);
    }

    /// `|` and the lines below it.
    fn block(&mut self, text: &str) {
        let hint = if text.starts_with(|c| c == ' ' || is_break(c)) { "2" } else { "" };
        let mut from_end = text.chars().rev();
        let chomp = match (from_end.next().is_some_and(is_break), from_end.next()) {
            (false, _) => "-",
            (true, None) => "+",
            (true, Some(c)) if is_break(c) => "+",
            _ => "",
        };
        self.indicator(&format!("|{hint}{chomp}"), true, false);
        self.put('\n');
        (self.after_space, self.only_indented) = (true, true);
        let mut breaks = true;
        for c in text.chars() {
            if is_break(c) {
                self.put_break(c);
                self.only_indented = true;
                breaks = true;
            } else {
                if breaks {
                    self.line();
                }
                self.put(c);
                self.only_indented = false;
                breaks = false;
            }
        }
    }
}

/// In which styles a text can be written.
struct Looks {
    plain: bool,
    single_quoted: bool,
    block: bool,
}

impl Looks {
    fn of(text: &str) -> Self {
        let (Some(first), Some(last)) = (text.chars().next(), text.chars().next_back()) else {
            return Self { plain: true, single_quoted: true, block: false };
        };
        let mut looks = Self { plain: true, single_quoted: true, block: last != ' ' };
        looks.plain = !text.starts_with("---")
            && !text.starts_with("...")
            && !matches!(first, ' ' | '#' | ',' | '[' | ']' | '{' | '}' | '&' | '*' | '!' | '|' | '>' | '\'' | '"' | '%' | '@' | '`')
            && last != ' ';
        let mut before = None;
        let mut rest = text.chars().peekable();
        while let Some(c) = rest.next() {
            let space_follows = rest.peek().is_none_or(|c| matches!(c, ' ' | '\t'));
            let at_start = before.is_none();
            let is_indicator = match c {
                ':' => space_follows,
                '?' | '-' => at_start && space_follows,
                '#' => before.is_some_and(|c| matches!(c, ' ' | '\t') || is_break(c)),
                c => is_break(c),
            };
            looks.plain &= !is_indicator;
            if !is_printable(c) && c != '\n' || (is_break(c) && before == Some(' ')) {
                return Self { plain: false, single_quoted: false, block: false };
            }
            if c == ' ' && before.is_some_and(is_break) {
                looks.single_quoted = false;
            }
            before = Some(c);
        }
        looks
    }
}

fn is_break(c: char) -> bool {
    matches!(c, '\n' | '\r' | '\u{85}' | '\u{2028}' | '\u{2029}')
}

/// What is written as it is. Characters beyond the first 65,536 are not, though YAML would allow it.
fn is_printable(c: char) -> bool {
    matches!(c, '\n' | ' '..='~' | '\u{a0}'..='\u{fffd}') && c != '\u{feff}'
}

fn escaped(c: char) -> String {
    let letter = match c {
        '\0' => '0',
        '\u{7}' => 'a',
        '\u{8}' => 'b',
        '\t' => 't',
        '\n' => 'n',
        '\u{b}' => 'v',
        '\u{c}' => 'f',
        '\r' => 'r',
        '\u{1b}' => 'e',
        '"' | '\\' => c,
        '\u{85}' => 'N',
        '\u{a0}' => '_',
        '\u{2028}' => 'L',
        '\u{2029}' => 'P',
        _ => {
            let code = u32::from(c);
            let mut out = String::new();
            _ = match code {
                0..=0xff => write!(out, "\\x{code:02X}"),
                0x100..=0xffff => write!(out, "\\u{code:04X}"),
                _ => write!(out, "\\U{code:08X}"),
            };
            return out;
        }
    };
    format!("\\{letter}")
}

/// Upstream makes JSON first and reads that as YAML, so a float that has no point in JSON is an integer here, if it fits.
fn number(number: &Number) -> String {
    match go::num(number) {
        Num::Int(int) => int.to_string(),
        Num::Float(float) => Some(json::number(number))
            .filter(|text| text.parse::<i64>().is_ok() || text.parse::<u64>().is_ok())
            .unwrap_or_else(|| go::float(float)),
    }
}

/// The order of keys: letters behind everything else, and numbers by their value, so that `a10` follows `a9`.
fn by_key(a: &str, b: &str) -> Ordering {
    let (a, b): (Vec<char>, Vec<char>) = (a.chars().collect(), b.chars().collect());
    let Some(at) = a.iter().zip(&b).position(|(a, b)| a != b) else { return a.len().cmp(&b.len()) };
    let (x, y) = (a[at], b[at]);
    match (x.is_alphabetic(), y.is_alphabetic()) {
        (true, true) => return x.cmp(&y),
        (true, false) => return Ordering::Greater,
        (false, true) => return Ordering::Less,
        (false, false) => {}
    }
    // Behind other digits a zero is a digit like others; at the start of a number it does not count.
    let behind_digits = a[..at].iter().rev().take_while(|c| c.is_numeric()).any(|c| *c != '0');
    let start = i64::from((x == '0' || y == '0') && behind_digits);
    let read = |text: &[char]| {
        let digits = text[at..].iter().take_while(|c| c.is_ascii_digit());
        digits.fold((start, 0), |(number, count), c| (number.wrapping_mul(10).wrapping_add(i64::from(u32::from(*c) - 48)), count + 1))
    };
    read(&a).cmp(&read(&b)).then(x.cmp(&y))
}

#[cfg(test)]
mod tests;

//! Formats of texts and numbers that schemas name (kube-openapi/pkg/validation/strfmt and validate/values.go).

use std::net::{IpAddr, Ipv6Addr};

use api::names;
use cel::schema_formats::{duration, is_date, is_date_time};
use serde_json::Value;

/// Formats that are not known hold for everything.
pub fn fits(text: &str, format: &str) -> bool {
    match format {
        "date-time" | "datetime" => is_date_time(text),
        "date" => is_date(text),
        "duration" => duration(text).is_some(),
        // One that is written as an IPv6 address counts, too.
        "ipv4" => text.contains('.') && without_zeros(text).parse::<IpAddr>().is_ok(),
        "ipv6" => text.parse::<Ipv6Addr>().is_ok(),
        "cidr" => without_zeros(text).parse::<ipnet::IpNet>().is_ok(),
        "mac" => is_mac(text),
        "uri" => cel::is_url(text),
        "hostname" => is_host(text),
        "email" => is_email(text),
        "uuid" => is_uuid(text, None),
        "uuid3" => is_uuid(text, Some('3')),
        "uuid4" => is_uuid(text, Some('4')),
        "uuid5" => is_uuid(text, Some('5')),
        "byte" => is_base64(text),
        "hexcolor" => Some(text.strip_prefix('#').unwrap_or(text)).is_some_and(|hex| matches!(hex.len(), 3 | 6) && is_hex(hex)),
        "rgbcolor" => is_rgb(text),
        "bsonobjectid" => text.len() == 24 && is_hex(text),
        "isbn10" => is_isbn(text, 10),
        "isbn13" => is_isbn(text, 13),
        "isbn" => is_isbn(text, 10) || is_isbn(text, 13),
        "creditcard" => is_card(text),
        "ssn" => is_ssn(text),
        "k8s-short-name" => names::dns_label(text).is_empty(),
        "k8s-long-name" => names::dns_subdomain(text).is_empty(),
        _ => true,
    }
}

/// Whether a number can be held by its format, and what is said otherwise. Whole numbers with any but `int32` have 64 bits and a sign.
pub fn refusal(number: &Value, ty: &str, format: &str, path: &str) -> Option<String> {
    let whole =
        || number.as_i64().map(i128::from).or_else(|| number.as_u64().map(i128::from)).or_else(|| number.as_f64().map(|n| n as i128));
    let is_in = |least: i128, most: i128| whole().is_some_and(|number| (least..=most).contains(&number));
    let fits = match (ty, format) {
        ("integer", "int32") => is_in(i32::MIN.into(), i32::MAX.into()),
        ("integer", _) => is_in(i64::MIN.into(), i64::MAX.into()),
        ("number", "float") => number.as_f64().is_none_or(|number| number.abs() <= f64::from(f32::MAX)),
        _ => true,
    };
    let with = if format.is_empty() { "(default format)".to_owned() } else { format!("with format {format}") };
    (!fits).then(|| format!("Checked value must be of type {ty} {with} in {path}"))
}

fn is_hex(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// The numbers of an IPv4 address may begin with zeros.
fn without_zeros(text: &str) -> String {
    let plain =
        |part: &str| part.parse::<u8>().ok().filter(|_| part.starts_with('0')).map_or_else(|| part.to_owned(), |number| number.to_string());
    text.split('.').map(plain).collect::<Vec<_>>().join(".")
}

/// Of 6, 8 or 20 bytes, in pairs of digits or groups of four.
fn is_mac(text: &str) -> bool {
    let parts = |mark: char, digits: usize, counts: &[usize]| {
        let parts: Vec<&str> = text.split(mark).collect();
        counts.contains(&parts.len()) && parts.iter().all(|part| part.len() == digits && is_hex(part))
    };
    parts(':', 2, &[6, 8, 20]) || parts('-', 2, &[6, 8, 20]) || parts('.', 4, &[3, 4, 10])
}

fn is_host(text: &str) -> bool {
    let is_letter = |c: char| c.is_ascii_alphanumeric() || (!c.is_ascii() && !c.is_whitespace() && !c.is_control());
    let is_label = |label: &str| {
        label.len() <= 63 && label.starts_with(is_letter) && label.ends_with(is_letter) && label.chars().all(|c| is_letter(c) || c == '-')
    };
    let last = text.rsplit_once('.').map(|(_, last)| last);
    text.len() <= 255 && text.split('.').all(is_label) && last.is_none_or(|last| last.chars().count() > 1)
}

/// An address, perhaps behind a name: `Jo <jo@example.com>`.
fn is_email(text: &str) -> bool {
    let text = text.trim();
    let address = text.strip_suffix('>').and_then(|text| text.rsplit_once('<')).map_or(text, |(_, address)| address);
    let is_atom = |atom: &str| {
        !atom.is_empty() && atom.chars().all(|c| c.is_ascii_alphanumeric() || !c.is_ascii() || "!#$%&'*+-/=?^_`{|}~".contains(c))
    };
    let Some((name, domain)) = address.rsplit_once('@') else { return false };
    let is_quoted = name.len() > 2 && name.starts_with('"') && name.ends_with('"');
    let is_literal = domain.starts_with('[') && domain.ends_with(']');
    (is_quoted || name.split('.').all(is_atom)) && (is_literal || domain.split('.').all(is_atom))
}

/// With all dashes, or without some.
fn is_uuid(text: &str, version: Option<char>) -> bool {
    let mut rest = text;
    let lengths = [8, 4, 4, 4, 12];
    let groups: Option<Vec<&str>> = lengths
        .iter()
        .enumerate()
        .map(|(index, length)| {
            rest = if index > 0 { rest.strip_prefix('-').unwrap_or(rest) } else { rest };
            let group = rest.get(..*length).filter(|group| is_hex(group))?;
            rest = &rest[*length..];
            Some(group)
        })
        .collect();
    let Some(groups) = groups.filter(|_| rest.is_empty()) else { return false };
    let is_variant = matches!(version, None | Some('3')) || groups[3].starts_with(['8', '9', 'a', 'b', 'A', 'B']);
    is_variant && version.is_none_or(|version| groups[2].starts_with(version))
}

fn is_base64(text: &str) -> bool {
    let plain = text.trim_end_matches('=');
    let is_letter = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'+' | b'/');
    !plain.is_empty() && text.len().is_multiple_of(4) && text.len() - plain.len() <= 2 && plain.bytes().all(is_letter)
}

fn is_rgb(text: &str) -> bool {
    let inner = text.strip_prefix("rgb(").and_then(|text| text.strip_suffix(')'));
    inner.is_some_and(|inner| inner.split(',').count() == 3 && inner.split(',').all(|part| part.trim().parse::<u8>().is_ok()))
}

fn digits(text: &str) -> String {
    text.chars().filter(|c| !matches!(c, ' ' | '-')).collect()
}

fn is_isbn(text: &str, length: usize) -> bool {
    let text = digits(text);
    if text.len() != length || !text.is_ascii() {
        return false;
    }
    let value = |(index, c): (usize, char)| match c {
        'X' if length == 10 && index == 9 => Some(10),
        digit => digit.to_digit(10),
    };
    let Some(values) = text.chars().enumerate().map(value).collect::<Option<Vec<u32>>>() else { return false };
    let weigh = |index: usize| if length == 10 { 10 - index as u32 } else { 1 + 2 * (index as u32 % 2) };
    let sum: u32 = values.iter().enumerate().map(|(index, value)| value * weigh(index)).sum();
    sum.is_multiple_of(if length == 10 { 11 } else { 10 })
}

/// Luhn's sum.
fn is_card(text: &str) -> bool {
    let text = digits(text);
    let Some(values) = text.chars().map(|c| c.to_digit(10)).collect::<Option<Vec<u32>>>() else { return false };
    let double = |value: u32| if value > 4 { 2 * value - 9 } else { 2 * value };
    let sum: u32 = values.iter().rev().enumerate().map(|(index, value)| if index % 2 == 1 { double(*value) } else { *value }).sum();
    (13..=16).contains(&values.len()) && sum.is_multiple_of(10)
}

fn is_ssn(text: &str) -> bool {
    let digits = digits(text);
    let has_marks = text.len() == 9 || (text.len() == 11 && [3, 6].iter().all(|at| matches!(text.as_bytes()[*at], b' ' | b'-')));
    has_marks && digits.len() == 9 && digits.bytes().all(|byte| byte.is_ascii_digit())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn texts_fit_their_formats() {
        for (format, good, bad) in [
            ("date-time", "2026-01-01T00:00:00Z", "2026-01-01"),
            ("date", "2026-01-31", "2026-02-30"),
            ("duration", "1h30m", "soon"),
            ("duration", "2 weeks 3 days", "3"),
            ("ipv4", "10.0.0.1", "::1"),
            ("ipv6", "::1", "10.0.0.1"),
            ("cidr", "10.0.0.0/8", "10.0.0.0"),
            ("mac", "01:23:45:67:89:ab", "01:23:45:67:89"),
            ("mac", "0123.4567.89ab", "0123.4567.89"),
            ("uri", "https://example.com/a", "example com"),
            ("hostname", "www.example.com", "-a.example.com"),
            ("email", "jo@example.com", "jo"),
            ("email", "Jo <jo@example.com>", "jo@@example.com"),
            ("uuid", "01234567-89ab-cdef-0123-456789abcdef", "0123"),
            ("uuid4", "01234567-89ab-4def-8123-456789abcdef", "01234567-89ab-cdef-0123-456789abcdef"),
            ("byte", "YQ==", "YQ="),
            ("hexcolor", "a0f", "#a0f0"),
            ("date-time", "9999-12-31T23:59:59Z", "2020-01-02 03:04:05Z"),
            ("date-time", "2020-01-02t03:04:05.1234567891234+02:00", "2020-01-02T03:04Z"),
            ("date", "9999-12-31", "20200102"),
            ("duration", "PT5M", "1y"),
            ("ipv4", "01.2.3.4", "1.2.3.256"),
            ("uri", "urn:a:b", "http://a#b"),
            ("isbn", "0306406152", "\u{e9}\u{e9}\u{e9}\u{e9}\u{e9}"),
            ("rgbcolor", "rgb(1, 2, 255)", "rgb(1, 2, 256)"),
            ("bsonobjectid", "0123456789abcdef01234567", "0123"),
            ("isbn", "0-306-40615-2", "0-306-40615-3"),
            ("isbn13", "978-0-306-40615-7", "978-0-306-40615-8"),
            ("creditcard", "4111 1111 1111 1111", "4111 1111 1111 1112"),
            ("ssn", "123-45-6789", "123-45-678"),
            ("k8s-short-name", "a-b", "a.b"),
            ("k8s-long-name", "a.b", "A"),
        ] {
            assert!(fits(good, format) && !fits(bad, format), "{format}");
        }
        assert!(fits("anything", "of-mine") && fits("anything", "password"));
    }

    #[test]
    fn numbers_fit_their_formats() {
        let check = |number: Value, ty: &str, format: &str, expected: Option<&str>| {
            assert_eq!(refusal(&number, ty, format, "spec.x").as_deref(), expected, "{number} {format}");
        };
        check(json!(2_147_483_647), "integer", "int32", None);
        check(json!(3_000_000_000u32), "integer", "int32", Some("Checked value must be of type integer with format int32 in spec.x"));
        check(json!(u64::MAX), "integer", "", Some("Checked value must be of type integer (default format) in spec.x"));
        check(json!(-1), "integer", "uint32", None);
        check(json!(i64::MIN), "integer", "int64", None);
        check(json!(1e39), "number", "float", Some("Checked value must be of type number with format float in spec.x"));
        check(json!(1e39), "number", "double", None);
    }
}

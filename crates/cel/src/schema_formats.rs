//! Dates and durations as the formats of schemas allow them: rules read what these let in.

use crate::functions::times::parse_duration;

/// Whether the text has a digit wherever the shape has a 0, and is the same elsewhere.
fn has_shape(text: &str, shape: &str) -> bool {
    text.len() == shape.len()
        && text.bytes().zip(shape.bytes()).all(|(own, wanted)| own == wanted || wanted == b'0' && own.is_ascii_digit())
}

pub fn is_date(text: &str) -> bool {
    has_shape(text, "0000-00-00") && text.parse::<jiff::civil::Date>().is_ok()
}

/// RFC 3339 and nothing near it: a client in Go could not list the objects otherwise.
pub fn is_date_time(text: &str) -> bool {
    let Some((date, rest)) = text.split_once(['T', 't']) else { return false };
    let Some((time, mut zone)) = rest.split_at_checked(8).filter(|(time, _)| has_shape(time, "00:00:00")) else { return false };
    if let Some(fraction) = zone.strip_prefix(['.', ',']).filter(|rest| rest.starts_with(|c: char| c.is_ascii_digit())) {
        zone = fraction.trim_start_matches(|c: char| c.is_ascii_digit());
    }
    let is_zone = matches!(zone, "Z" | "z") || has_shape(zone, "+00:00") || has_shape(zone, "-00:00");
    is_date(date) && is_zone && &time[..2] < "24" && &time[3..5] < "60" && &time[6..] < "60"
}

const SECOND: i64 = 1_000_000_000;

/// Short names, how the long one begins, and nanoseconds.
const UNITS: &[(&[&str], &str, i64)] = &[
    (&["ns"], "nano", 1),
    (&["us", "\u{b5}s"], "micro", 1000),
    (&["ms"], "milli", 1_000_000),
    (&["s"], "sec", SECOND),
    (&["m"], "min", 60 * SECOND),
    (&["h", "hr"], "hour", 3600 * SECOND),
    (&["d"], "day", 86_400 * SECOND),
    (&["w", "wk"], "week", 604_800 * SECOND),
];

/// In nanoseconds. As Go writes one, or else the sum of all numbers with a unit, whatever is around them: `5 days`, `PT5M`.
pub fn duration(text: &str) -> Option<i64> {
    if let Some(nanos) = parse_duration(text) {
        return Some(nanos);
    }
    let (mut rest, mut total) = (text, None::<i64>);
    while let Some(start) = rest.find(|c: char| c.is_ascii_digit()) {
        let behind = rest[start..].trim_start_matches(|c: char| c.is_ascii_digit());
        let number = &rest[start..rest.len() - behind.len()];
        let behind = behind.trim_start();
        rest = behind.trim_start_matches(|c: char| c.is_ascii_alphabetic() || c == '\u{b5}');
        let name = behind[..behind.len() - rest.len()].to_ascii_lowercase();
        if let Some((.., unit)) = UNITS.iter().find(|(short, long, _)| short.contains(&name.as_str()) || name.starts_with(long)) {
            total = Some(total.unwrap_or(0).saturating_add(number.parse::<i64>().ok()?.saturating_mul(*unit)));
        }
    }
    total
}

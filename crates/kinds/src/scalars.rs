//! Texts that stand for something else in JSON (bytes, times, quantities): what Go's decoder takes, and its words for what it refuses.
//! People search for these words. Must not know where the text is from.

use std::borrow::Cow;

use base64::Engine as _;
use base64::alphabet;
use base64::engine::{GeneralPurpose, GeneralPurposeConfig};

const RFC_3339: &str = "2006-01-02T15:04:05Z07:00";
const RFC_3339_MICRO: &str = "2006-01-02T15:04:05.000000Z07:00";

/// Go does not mind bits that the last letter has too many.
const GO: GeneralPurpose = GeneralPurpose::new(&alphabet::STANDARD, GeneralPurposeConfig::new().with_decode_allow_trailing_bits(true));

/// `None`: Go reads the text as base64.
pub fn base64_error(text: &str) -> Option<String> {
    illegal_byte(text.as_bytes()).map(|at| format!("illegal base64 data at input byte {at}"))
}

/// Whether what Go reads as base64 must go through `canonical_base64` before others read it.
pub fn is_loose_base64(text: &str) -> bool {
    let end = text.get(text.len().saturating_sub(4)..).unwrap_or_default();
    text.contains(['\r', '\n']) || base64::engine::general_purpose::STANDARD.decode(end).is_err()
}

/// The same bytes without line breaks; the text itself where it is no base64.
pub fn canonical_base64(text: &str) -> String {
    let letters: String = text.chars().filter(|letter| !matches!(letter, '\r' | '\n')).collect();
    GO.decode(letters).map_or_else(|_| text.to_owned(), |bytes| GO.encode(bytes))
}

/// Where encoding/base64 stops: its `CorruptInputError`.
fn illegal_byte(text: &[u8]) -> Option<usize> {
    let is_break = |byte: &u8| matches!(byte, b'\r' | b'\n');
    let next = |from: usize| text[from..].iter().position(|byte| !is_break(byte)).map_or(text.len(), |skipped| from + skipped);
    let (mut at, mut letters) = (0, 0);
    loop {
        at = next(at);
        let Some(byte) = text.get(at) else { return (letters > 0).then(|| at - letters) };
        match (byte, letters) {
            (b'A'..=b'Z' | b'a'..=b'z' | b'0'..=b'9' | b'+' | b'/', _) => letters = (letters + 1) % 4,
            (b'=', 2) => {
                let second = next(at + 1);
                return match text.get(second) {
                    None => Some(text.len()),
                    Some(b'=') => Some(next(second + 1)).filter(|end| *end < text.len()),
                    Some(_) => Some(second - 1),
                };
            }
            (b'=', 3) => return Some(next(at + 1)).filter(|end| *end < text.len()),
            _ => return Some(at),
        }
        at += 1;
    }
}

/// `None`: the text is a quantity.
pub fn quantity_error(text: &str) -> Option<String> {
    api::quantity::parse(text.trim()).err().map(|error| error.to_string())
}

/// `1500m` of `1.5`; the text itself where it is no quantity.
pub fn canonical_quantity(text: &str) -> Cow<'_, str> {
    if api::quantity::is_plainly_canonical(text) {
        return text.into();
    }
    api::quantity::parse(text.trim()).map_or(text.into(), |amount| amount.to_string().into())
}

/// The same in place.
pub fn canonicalize(quantity: &mut String) {
    if let Cow::Owned(canonical) = canonical_quantity(quantity) {
        *quantity = canonical;
    }
}

/// `None`: the text is a time, or Go would not say what is wrong with it.
pub fn time_error(text: &str, is_micro: bool) -> Option<String> {
    if text.parse::<jiff::Timestamp>().is_ok() && text.as_bytes().get(10) == Some(&b'T') {
        return None;
    }
    let layout = if is_micro { RFC_3339_MICRO } else { RFC_3339 };
    let what = TimeText { rest: text }.error(is_micro)?;
    Some(match what {
        Unread::Element { rest, element } => format!("parsing time {text:?} as {layout:?}: cannot parse {rest:?} as {element:?}"),
        Unread::Range(part) => format!("parsing time {text:?}: {part} out of range"),
        Unread::Extra(rest) => format!("parsing time {text:?}: extra text: {rest:?}"),
    })
}

enum Unread<'t> {
    Element { rest: &'t str, element: &'static str },
    Range(&'static str),
    Extra(&'t str),
}

/// Follows the layout as Go's time.Parse does, to find the element that does not fit.
struct TimeText<'t> {
    rest: &'t str,
}

impl<'t> TimeText<'t> {
    fn error(mut self, is_micro: bool) -> Option<Unread<'t>> {
        self.read(is_micro).err()
    }

    fn read(&mut self, is_micro: bool) -> Result<(), Unread<'t>> {
        self.number("2006", 4, 0..=9999, "")?;
        self.separator("-")?;
        self.number("01", 2, 1..=12, "month")?;
        self.separator("-")?;
        let day = self.number("02", 2, 0..=99, "")?;
        self.separator("T")?;
        self.number("15", 2, 0..=23, "hour")?;
        self.separator(":")?;
        self.number("04", 2, 0..=59, "minute")?;
        self.separator(":")?;
        self.number("05", 2, 0..=59, "second")?;
        self.fraction(is_micro)?;
        self.zone()?;
        if !self.rest.is_empty() {
            return Err(Unread::Extra(self.rest));
        }
        // What else a timestamp may be refused for is a day that the month does not have.
        if day == 0 || day > 28 { Err(Unread::Range("day")) } else { Ok(()) }
    }

    fn number(
        &mut self,
        element: &'static str,
        digits: usize,
        range: std::ops::RangeInclusive<u32>,
        part: &'static str,
    ) -> Result<u32, Unread<'t>> {
        let unread = Unread::Element { rest: self.rest, element };
        let Some((text, rest)) = self.rest.split_at_checked(digits) else { return Err(unread) };
        let Some(value) = text.parse::<u32>().ok().filter(|_| text.bytes().all(|byte| byte.is_ascii_digit())) else { return Err(unread) };
        self.rest = rest;
        if range.contains(&value) { Ok(value) } else { Err(Unread::Range(part)) }
    }

    fn separator(&mut self, element: &'static str) -> Result<(), Unread<'t>> {
        self.rest = self.rest.strip_prefix(element).ok_or(Unread::Element { rest: self.rest, element })?;
        Ok(())
    }

    fn fraction(&mut self, is_micro: bool) -> Result<(), Unread<'t>> {
        let digits = self.rest.strip_prefix(['.', ',']).map(|rest| rest.trim_start_matches(|c: char| c.is_ascii_digit()));
        match digits {
            Some(rest) => self.rest = rest,
            None if is_micro => return Err(Unread::Element { rest: self.rest, element: ".000000" }),
            None => {}
        }
        Ok(())
    }

    fn zone(&mut self) -> Result<(), Unread<'t>> {
        if let Some(rest) = self.rest.strip_prefix('Z') {
            self.rest = rest;
            return Ok(());
        }
        let unread = Unread::Element { rest: self.rest, element: "Z07:00" };
        let is_offset = |text: &str| matches!(text.as_bytes(), [b'+' | b'-', a, b, b':', c, d] if [a, b, c, d].iter().all(|byte| byte.is_ascii_digit()));
        match self.rest.split_at_checked(6) {
            Some((offset, rest)) if is_offset(offset) => self.rest = rest,
            _ => return Err(unread),
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn base64_is_read_as_go_reads_it() {
        let check = |text: &str, expected: Option<usize>| {
            assert_eq!(base64_error(text), expected.map(|at| format!("illegal base64 data at input byte {at}")), "{text:?}");
        };
        check("plain text", Some(5));
        check("YQ==", None);
        check("YWI=", None);
        check("YWJj\nYWJj\n", None);
        check("", None);
        check("YQ", Some(0));
        check("YWJjYQ=", Some(7));
        check("YWJj=", Some(4));
        check("YQ==YQ==", Some(4));
        check("YQ=a", Some(2));
        check("é", Some(0));
        for (loose, canonical) in [("YWJj\r\nYQ==\n", "YWJjYQ=="), ("YR==", "YQ==")] {
            assert!(is_loose_base64(loose) && !is_loose_base64(canonical));
            assert_eq!(canonical_base64(loose), canonical);
        }
        assert!(!is_loose_base64(""));
    }

    #[test]
    fn times_and_quantities_are_refused_in_gos_words() {
        let check = |text: &str, expected: &str| assert_eq!(time_error(text, false).unwrap_or_default(), expected);
        check("2026-01-02T03:04:05Z", "");
        check("", r#"parsing time "" as "2006-01-02T15:04:05Z07:00": cannot parse "" as "2006""#);
        check("now", r#"parsing time "now" as "2006-01-02T15:04:05Z07:00": cannot parse "now" as "2006""#);
        check("2026-01-02", r#"parsing time "2026-01-02" as "2006-01-02T15:04:05Z07:00": cannot parse "" as "T""#);
        check(
            "2026-01-02 03:04:05",
            r#"parsing time "2026-01-02 03:04:05" as "2006-01-02T15:04:05Z07:00": cannot parse " 03:04:05" as "T""#,
        );
        check("2026-13-02T03:04:05Z", r#"parsing time "2026-13-02T03:04:05Z": month out of range"#);
        check("2026-02-30T03:04:05Z", r#"parsing time "2026-02-30T03:04:05Z": day out of range"#);
        assert_eq!(quantity_error("1Gi"), None);
        assert_eq!(
            quantity_error("lots").unwrap(),
            "quantities must match the regular expression '^([+-]?[0-9.]+)([eEinumkKMGTP]*[-+]?[0-9]*)$'"
        );
    }
}

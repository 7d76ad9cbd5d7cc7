//! The values of texts in YAML and JSON, as upstream's clients read them, and their words for what cannot be read.

use serde_json::{Number, Value};

/// What editors of Windows put before a text.
pub const BOM: &[u8] = "\u{feff}".as_bytes();

/// What plain words like `yes` and `off` mean.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Yaml {
    /// True and false.
    Old,
    /// Themselves: kustomize reads so.
    New,
}

/// What this program's parser says, what Go's says, and how many lines further down it does.
const COMPLAINTS: &[(&str, &str, i64)] = &[
    ("expected ',' or ']'", "did not find expected ',' or ']'", -1),
    ("expected ',' or '}'", "did not find expected ',' or '}'", -1),
    ("unclosed bracket '['", "did not find expected ',' or ']'", 0),
    ("unclosed bracket '{'", "did not find expected ',' or '}'", 0),
    ("mismatched bracket '['", "did not find expected ',' or ']'", -1),
    ("mismatched bracket '{'", "did not find expected ',' or '}'", -1),
    ("did not find expected key", "did not find expected key", -1),
    ("invalid trailing content", "did not find expected key", -1),
    ("simple key expected ':'", "could not find expected ':'", 1),
    ("in multiline quoted scalar", "found unexpected end of stream", 0),
    ("tabs disallowed", "found character that cannot start any token", 0),
    ("unexpected character", "found character that cannot start any token", 0),
    ("unknown escape character", "found unknown escape character", 0),
    ("misplaced bracket", "did not find expected node content", -1),
    ("only valid inside a block", "did not find expected node content", -1),
];

fn complaint(words: &str, line: u64) -> String {
    let known = COMPLAINTS.iter().find(|(own, ..)| words.contains(own));
    let (words, lines) = known.map_or((words, 0), |(_, words, lines)| (words, *lines));
    format!("line {}: {words}", line.saturating_add_signed(lines))
}

const CONVERTING: &str = "error converting YAML to JSON: ";

/// What Windows PowerShell writes to files, which begins with a mark.
fn from_utf16(text: &[u8]) -> Option<String> {
    let (unit, rest): (fn([u8; 2]) -> u16, _) = match text {
        [0xff, 0xfe, rest @ ..] => (u16::from_le_bytes, rest),
        [0xfe, 0xff, rest @ ..] => (u16::from_be_bytes, rest),
        _ => return None,
    };
    String::from_utf16(&rest.as_chunks::<2>().0.iter().map(|pair| unit(*pair)).collect::<Vec<_>>()).ok()
}

/// The documents of a text that is YAML or JSON, without the empty ones.
pub fn values(text: &[u8], yaml: Yaml) -> Vec<Result<Value, String>> {
    let wide = from_utf16(text);
    let text = wide.as_ref().map_or(text.strip_prefix(BOM).unwrap_or(text), String::as_bytes);
    if text.trim_ascii_start().starts_with(b"{") {
        // JSON is read faster as such, and as Go does it, which puts a mark where bytes are not UTF-8. What only looks like JSON is YAML.
        let values: Result<Vec<Value>, _> = serde_json::Deserializer::from_str(&String::from_utf8_lossy(text)).into_iter().collect();
        match values {
            Ok(values) => return values.into_iter().map(Ok).collect(),
            Err(error) if error.is_eof() => return vec![Err("unexpected EOF".to_owned())],
            Err(_) => {}
        }
    }
    let mut found = Vec::new();
    for document in documents(text) {
        match utf8(document).and_then(|document| read(document, yaml)) {
            Ok(values) => found.extend(values.into_iter().filter(|value| !value.is_null()).map(Ok)),
            Err(error) => found.push(Err(format!("{CONVERTING}{error}"))),
        }
    }
    found
}

/// The first value of a text, null where there is none. What is wrong with it is told without the words for documents of several.
pub fn one(text: &[u8], yaml: Yaml) -> Result<Value, String> {
    let first = values(text, yaml).into_iter().next().unwrap_or(Ok(Value::Null));
    first.map_err(|error| error.trim_start_matches(CONVERTING).to_owned())
}

/// Go's reader of YAML refuses bytes that are not UTF-8: to go on with others in their place would change what somebody wrote.
pub fn utf8(text: &[u8]) -> Result<&str, String> {
    std::str::from_utf8(text).map_err(|error| {
        let rest = &text[error.valid_up_to()..];
        // How many bytes the letter has, as the first of them says.
        let length = match rest.first() {
            Some(0xc0..=0xdf) => 2,
            Some(0xe0..=0xef) => 3,
            Some(0xf0..=0xf7) => 4,
            _ => return "yaml: invalid leading UTF-8 octet".to_owned(),
        };
        if rest.len() < length { "yaml: incomplete UTF-8 octet sequence" } else { "yaml: invalid trailing UTF-8 octet" }.to_owned()
    })
}

/// What Go calls the type of a value when another is wanted.
pub fn kind(value: &Value) -> &'static str {
    match value {
        Value::Bool(_) => "bool",
        Value::Number(_) => "number",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        _ => "object",
    }
}

/// The parts of a text between lines of three dashes, so that one which cannot be read does not spoil the others.
fn documents(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut rest = Some(text);
    std::iter::from_fn(move || {
        let text = rest?;
        let mut at = 0;
        for line in text.split_inclusive(|byte| *byte == b'\n') {
            if line.strip_prefix(b"---").is_some_and(|end| end.trim_ascii().is_empty()) {
                rest = Some(&text[at + line.len()..]);
                return Some(&text[..at]);
            }
            at += line.len();
        }
        rest = None;
        Some(text)
    })
}

/// One or more values of YAML as upstream reads it: the last of two keys counts, `010` is eight.
fn read(text: &str, yaml: Yaml) -> Result<Vec<Value>, String> {
    // People's own files: what protects a server from strangers would only get in the way of large definitions.
    let budget = serde_saphyr::budget! { max_events: 50_000_000, max_nodes: 20_000_000, max_depth: 500, enforce_alias_anchor_ratio: false };
    let options = serde_saphyr::options! {
        legacy_octal_numbers: true,
        strict_booleans: yaml == Yaml::New,
        duplicate_keys: serde_saphyr::DuplicateKeyPolicy::LastWins,
        budget: budget,
    };
    let mut values: Vec<Value> = serde_saphyr::from_multiple_with_options(text, options).map_err(|error| {
        let words = error.without_snippet().to_string();
        let line = error.location().map_or(0, |location| location.line());
        format!("yaml: {}", complaint(words.split(" at line ").next().unwrap_or_default(), line))
    })?;
    values.iter_mut().for_each(whole_numbers);
    Ok(values)
}

/// `1.0` is the integer 1 on its way through JSON.
fn whole_numbers(value: &mut Value) {
    match value {
        Value::Number(number) if number.is_f64() => {
            let float = number.as_f64().unwrap_or_default();
            if float.fract() == 0.0 && float.abs() < 9e15 {
                #[expect(clippy::cast_possible_truncation, reason = "it is whole, and small enough")]
                let whole = float as i64;
                *number = Number::from(whole);
            }
        }
        Value::Array(items) => items.iter_mut().for_each(whole_numbers),
        Value::Object(fields) => fields.values_mut().for_each(whole_numbers),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn all(text: &str) -> Vec<Value> {
        values(text.as_bytes(), Yaml::Old).into_iter().map(Result::unwrap).collect()
    }

    #[test]
    fn texts_are_read_as_upstream_reads_them() {
        assert_eq!(
            all("a: yes\nb: 1.0\nc: 010\nd: 1\nd: 2\ne: 2020-01-01\n"),
            [json!({"a": true, "b": 1, "c": 8, "d": 2, "e": "2020-01-01"})]
        );
        assert_eq!(all("# only\n---\n---\na: 1\n--- \nb: |\n  --- x\n"), [json!({"a": 1}), json!({"b": "--- x\n"})]);
        assert_eq!(all("{\"a\": 1}\n{\"b\": 2}"), [json!({"a": 1}), json!({"b": 2})]);
        assert_eq!(all("{\"a\": 1,}"), [json!({"a": 1})]);
        assert_eq!(all(""), Vec::<Value>::new());
        assert_eq!(values(b"{\"a\": 1", Yaml::Old), [Err("unexpected EOF".to_owned())]);
    }

    #[test]
    fn what_words_mean_depends_on_the_age() {
        assert_eq!(values(b"[yes, off, true]", Yaml::New), [Ok(json!(["yes", "off", true]))]);
        assert_eq!(values(b"[yes, off, true]", Yaml::Old), [Ok(json!([true, false, true]))]);
    }

    #[test]
    fn bytes_that_are_not_utf8_are_refused() {
        for (text, words) in [
            (&b"a: \xfc\n"[..], "invalid leading UTF-8 octet"),
            (b"a: \xe9t\xe9 x\n", "invalid trailing UTF-8 octet"),
            (b"a: \xe9\n", "incomplete UTF-8 octet sequence"),
        ] {
            assert_eq!(values(text, Yaml::Old), [Err(format!("error converting YAML to JSON: yaml: {words}"))]);
            assert_eq!(one(text, Yaml::Old), Err(format!("yaml: {words}")));
        }
        let found = values(b"a: 1\n---\nb: \xfc\n", Yaml::Old);
        assert_eq!((found.len(), &found[0]), (2, &Ok(json!({"a": 1}))));
        assert_eq!(values(b"{\"a\": \"\xfc\"}", Yaml::Old), [Ok(json!({"a": "\u{fffd}"}))]);
        assert_eq!(values("\u{feff}a: 1".as_bytes(), Yaml::Old), [Ok(json!({"a": 1}))]);
    }

    #[test]
    fn complaints_are_upstreams() {
        for (text, words) in [
            ("a: 1\nb: [x\n", "line 2: did not find expected ',' or ']'"),
            ("a: 1\nb: {x: y\nc: d\n", "line 2: did not find expected ',' or '}'"),
            ("a:\n  b: 1\n c: 2\n", "line 2: did not find expected key"),
            ("a:\n\tb: 1\n", "line 2: found character that cannot start any token"),
            ("a: 1\nb c\nd: 1\n", "line 3: could not find expected ':'"),
            ("a: 1\nb: 1\n  c: 1\n", "line 3: mapping values are not allowed in this context"),
        ] {
            let error = values(text.as_bytes(), Yaml::Old).remove(0).unwrap_err();
            assert_eq!(error, format!("error converting YAML to JSON: yaml: {words}"), "{text}");
        }
    }
}

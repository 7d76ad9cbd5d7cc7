//! The values of texts in YAML and JSON, as upstream's clients read them, and their words for what cannot be read.

use serde_json::Value;
use yaml::{Dialect, Document};

/// What editors of Windows put before a text.
pub const BOM: &[u8] = "\u{feff}".as_bytes();

const TRUNCATED: &str = "unexpected EOF";

/// What Windows PowerShell writes to files, which begins with a mark.
fn from_utf16(text: &[u8]) -> Option<String> {
    let (unit, rest): (fn([u8; 2]) -> u16, _) = match text {
        [0xff, 0xfe, rest @ ..] => (u16::from_le_bytes, rest),
        [0xfe, 0xff, rest @ ..] => (u16::from_be_bytes, rest),
        _ => return None,
    };
    String::from_utf16(&rest.as_chunks::<2>().0.iter().map(|pair| unit(*pair)).collect::<Vec<_>>()).ok()
}

/// The objects of a manifest. Upstream reads one line by line, so its last line always ends with a newline.
pub fn values(text: &[u8]) -> Vec<Result<Value, String>> {
    let mut text = from_utf16(text).map_or_else(|| text.to_vec(), String::into_bytes);
    if !text.ends_with(b"\n") && !text.trim_ascii_start().starts_with(b"{") {
        text.push(b'\n');
    }
    let describe = |error: String| if error == TRUNCATED { error } else { format!("error converting YAML to JSON: {error}") };
    documents(&text, Dialect::Object).into_iter().map(|document| document.map(|document| document.value).map_err(describe)).collect()
}

/// The first value, or null if there is none.
pub fn one(text: &[u8]) -> Result<Value, String> {
    Ok(documents(text, Dialect::Object).into_iter().next().transpose()?.unwrap_or_default().value)
}

/// The non-empty documents of YAML or JSON input.
pub(crate) fn documents(text: &[u8], dialect: Dialect) -> Vec<Result<Document, String>> {
    let wide = from_utf16(text);
    let text = wide.as_ref().map_or(text.strip_prefix(BOM).unwrap_or(text), String::as_bytes);
    if text.trim_ascii_start().starts_with(b"{") {
        // Go's JSON decoder replaces invalid UTF-8. Input that only looks like JSON is YAML.
        let values: Result<Vec<Value>, _> = serde_json::Deserializer::from_str(&String::from_utf8_lossy(text)).into_iter().collect();
        match values {
            Ok(values) => return values.into_iter().map(|value| Ok(Document { value, ..Document::default() })).collect(),
            Err(error) if error.is_eof() => return vec![Err(TRUNCATED.to_owned())],
            Err(_) => {}
        }
    }
    let mut found = Vec::new();
    for part in split(text) {
        match utf8(part).and_then(|part| yaml::documents(part, dialect).map_err(|error| error.to_string())) {
            Ok(documents) => found.extend(documents.into_iter().filter(|document| !document.value.is_null()).map(Ok)),
            Err(error) => found.push(Err(error)),
        }
    }
    found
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
fn split(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut rest = Some(text);
    std::iter::from_fn(move || {
        let text = rest?;
        let mut at = 0;
        for line in text.split_inclusive(|byte| *byte == b'\n') {
            if line.strip_prefix(b"---").is_some_and(|end| matches!(end.trim_ascii(), [] | [b'#', ..])) {
                rest = Some(&text[at + line.len()..]);
                return Some(&text[..at]);
            }
            at += line.len();
        }
        rest = None;
        Some(text)
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn all(text: &str) -> Vec<Value> {
        values(text.as_bytes()).into_iter().map(Result::unwrap).collect()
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
        assert_eq!(values(b"{\"a\": 1"), [Err("unexpected EOF".to_owned())]);
    }

    #[test]
    fn only_manifests_gain_a_final_newline() {
        assert_eq!(all("a: |\n  word"), [json!({"a": "word\n"})]);
        assert_eq!(one(b"a: |\n  word"), Ok(json!({"a": "word"})));
    }

    #[test]
    fn bytes_that_are_not_utf8_are_refused() {
        for (text, words) in [
            (&b"a: \xfc\n"[..], "invalid leading UTF-8 octet"),
            (b"a: \xe9t\xe9 x\n", "invalid trailing UTF-8 octet"),
            (b"a: \xe9\n", "incomplete UTF-8 octet sequence"),
        ] {
            assert_eq!(values(text), [Err(format!("error converting YAML to JSON: yaml: {words}"))]);
            assert_eq!(one(text), Err(format!("yaml: {words}")));
        }
        let found = values(b"a: 1\n---\nb: \xfc\n");
        assert_eq!((found.len(), &found[0]), (2, &Ok(json!({"a": 1}))));
        assert_eq!(values(b"{\"a\": \"\xfc\"}"), [Ok(json!({"a": "\u{fffd}"}))]);
        assert_eq!(values("\u{feff}a: 1".as_bytes()), [Ok(json!({"a": 1}))]);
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
            let error = values(text.as_bytes()).remove(0).unwrap_err();
            assert_eq!(error, format!("error converting YAML to JSON: yaml: {words}"), "{text}");
        }
    }
}

//! Inputs on which YAML parsers disagree, and hostile ones.

use serde_json::json;

use super::*;

/// The expected values are those of sigs.k8s.io/yaml.
#[test]
fn objects_are_read_as_upstream_reads_them() {
    for (text, expected) in [
        (format!("a:\n{}  b: c", "# disabled\n".repeat(500)).as_str(), json!({"a": {"b": "c"}})),
        (&format!("- &a b\n{}", "- *a\n".repeat(999)), json!(vec!["b"; 1000])),
        ("a:\n  b: \"one\n  two\"\n  c: [1,\n2]", json!({"a": {"b": "one two", "c": [1, 2]}})),
        ("a: |\n  word", json!({"a": "word"})),
        ("a: >+\n  word", json!({"a": "word"})),
        ("\u{feff}a: |\r\n  word\r\nb: 'c'#d", json!({"a": "word\n", "b": "c"})),
        ("[12e4567, 12e3, 0644, 089, -0x1F, 0b11, 1_000, 1.0, .5]", json!(["12e4567", 12000, 420, 89, -31, 3, 1000, 1, 0.5])),
        ("[1:30, 2020-01-01, +inf, nan, tRue, nULL, =, _1]", json!(["1:30", "2020-01-01", "+inf", "nan", "tRue", "nULL", "=", "_1"])),
        ("{on: Off, 0x10: ~, 'y': y}", json!({"true": false, "16": null, "y": true})),
        ("[!!str 1, !!int '2', !!binary aGk=, !vault 3]", json!(["1", 2, "hi", "3"])),
        (r#"["it\'s", "\\'", 'a\', fd00::, b:]"#, json!(["it's", "\\'", "a\\", "fd00::", "b:"])),
        ("{a: 0, <<: [{a: 1, b: 1}, {a: 2, c: 2}], b: 3}", json!({"a": 1, "b": 3, "c": 2})),
    ] {
        assert_eq!(last_wins(text), Ok((expected, Vec::new())), "{text}");
    }
}

#[test]
fn output_is_valid_for_upstreams_parser() {
    for string in ["\tmake\nall\n", "\n\ta\n", " a\nb", "a\n\n", "on", "0644", "1_0", "<<"] {
        let value = json!({"a": [string], string: 1});
        let read = compose::compose(&mut libyaml::Parser::new(&text(&value).unwrap()), Dialect::Object, 1);
        assert_eq!(read.unwrap()[0].value, value);
    }
}

#[test]
fn yaml_1_2_remains_valid() {
    assert_eq!(value("a: &x.y [::1]\nb: *x.y\nc:\non: 1.0"), Ok(json!({"a": ["::1"], "b": ["::1"], "c": null, "on": 1.0})));
}

#[test]
fn errors_have_a_line_and_no_values() {
    for (text, expected) in [
        ("a: 1\nb: *secret", "line 2: unknown or recursive anchor referenced"),
        ("a: 1\nb: !!int secret", "line 2: cannot decode the value as a !!int"),
        ("a: 1\na: secret", "line 2: key \"a\" already set in map"),
        ("a: 1\nb: {{ secret }}", "line 2: invalid map key: must be a string, number or boolean"),
        ("a: 1\nb: x\0secret", "line 2: control characters are not allowed"),
        ("a: 1\n---\nb: 2", "line 3: expected one document, found multiple"),
        (" a: 1\nb: 2", "line 1: did not find expected <document start>"),
    ] {
        assert_eq!(value(text).unwrap_err().to_string(), format!("yaml: {expected}"));
    }
    assert_eq!(last_wins("a: 1\na: 2\n---\n]"), Ok((json!({"a": 2}), vec!["line 2: key \"a\" already set in map".into()])));
}

#[test]
fn expansion_and_depth_are_bounded() {
    let problem = |text: &str| object(text).unwrap_err().problem;
    let levels: Vec<String> = (0..40).map(|level| format!("- &a{} [*a{level}, *a{level}]", level + 1)).collect();
    assert_eq!(problem(&format!("- &a0 {}\n{}", "x".repeat(1000), levels.join("\n"))), Problem::ExcessiveAliasing);
    assert_eq!(problem(&"[".repeat(100_000)), Problem::TooDeep);
    assert_eq!(problem("&a [*a]"), Problem::UnknownAnchor);
    let nested = |depth: usize, inner: &str| format!("{}{inner}{}", "{a: ".repeat(depth), "}".repeat(depth));
    assert_eq!(problem(&format!("- &a {}\n- {}", nested(300, "1"), nested(300, "*a"))), Problem::TooDeep);
    assert!(object(&format!("- &a {}\n- *a", nested(499, "1"))).is_ok());
}

#[test]
fn truncated_input_is_read_or_refused_within_its_lines() {
    let text = "%YAML 1.1\n---\n? &k é\n: [!t , !!str a, *k, {b: \"c\\\n  \\u00e9\\'\"}]\nd: |2-\n   e\n...\n";
    assert!(object(text).is_ok());
    for (end, _) in text.char_indices() {
        assert!(object(&text[..end]).err().is_none_or(|error| error.line <= text[..end].lines().count() + 1), "{end}");
    }
}

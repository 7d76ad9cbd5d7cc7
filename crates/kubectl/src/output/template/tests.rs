//! Go templates and what upstream prints for them.

use serde_json::json;

use super::*;

fn print(template: &str) -> Result<String, String> {
    let object = json!({
        "kind": "Service",
        "metadata": {"name": "s1", "gone": null},
        "spec": {"ports": [{"name": "http", "port": 80}, {"name": "tls", "port": 443}], "selector": {"app": "a"}, "pw": "aGVsbG8="},
    });
    Template::parse(template)?.print(&object).map_err(|failed| failed.error)
}

/// Templates and what upstream's kubectl prints for them.
#[test]
fn templates_print_what_upstream_prints() {
    for (template, wanted) in [
        ("{{.metadata.name}}{{\"\\n\"}}", "s1\n"),
        ("{{.metadata.nope}} {{.metadata.nope.x}} {{.metadata.gone}}", "<no value> <no value> <no value>"),
        ("{{.spec.ports}} {{.spec.selector}}", "[map[name:http port:80] map[name:tls port:443]] map[app:a]"),
        ("{{range $i, $p := .spec.ports}}{{if $i}}, {{end}}{{$p.name}}={{.port}}{{end}}", "http=80, tls=443"),
        ("{{range $k, $v := .spec.selector}}{{$k}}:{{$v}}{{end}}{{range .nope}}x{{else}}none{{end}}", "app:anone"),
        ("{{range .spec.ports}}{{if eq .port 443}}{{break}}{{end}}{{.port}}{{end}}", "80"),
        ("{{index .kind 0}} {{printf \"%x\" -255}}", "83 -ff"),
        ("{{if gt (len .spec.ports) 1}}many{{else if eq 1 2}}x{{else}}few{{end}}", "many"),
        ("{{with .spec.x}}a{{else}}b{{end}} {{- \" x\" }} {{/* c */ -}}   y", "b x y"),
        ("{{$x := 1}}{{if true}}{{$x = 2}}{{end}}{{$x}} {{1.5}} {{1e3}} {{`raw`}} {{(index .spec.ports 0).port}}", "2 1.5 1000 raw 80"),
        ("{{define \"T\"}}[{{.}}]{{end}}{{range .spec.ports}}{{template \"T\" .port}}{{end}}", "[80][443]"),
        (
            "{{print 1 2 \"a\" \"b\" 3}} {{html \"<a>\"}} {{js \"a'\"}} {{urlquery \"a b&\"}} {{slice \"abcdef\" 1 3}}",
            "1 2ab3 &lt;a&gt; a\\' a+b%26 bc",
        ),
        ("{{not true}} {{or \"\" \"z\"}} {{and 1 0}} {{index .spec.selector \"app\"}} {{.spec.ports | len}}", "false z 0 a 2"),
        ("{{.spec.pw | base64decode}} {{exists . \"spec\" \"x\"}} {{exists .spec.ports 0 \"port\"}}", "hello false true"),
        (
            "{{printf \"%d\" \"a\"}} {{printf \"%s\" 1}} {{printf \"%v\"}} {{printf \"a\" 1}}",
            "%!d(string=a) %!s(int=1) %!v(MISSING) a%!(EXTRA int=1)",
        ),
        (
            "{{printf \"%5.2f|%x|%t|%03d|%%|%z|%5d|%-5s|%q\" 3.14159 \"hi\" true 7 1 4 \"b\" \"c\"}}",
            " 3.14|6869|true|007|%|%!z(int=1)|    4|b    |\"c\"",
        ),
    ] {
        assert_eq!(print(template).unwrap(), wanted, "{template}");
    }
}

#[test]
fn mistakes_are_told_in_gos_words() {
    let at = |place: &str, text: &str, error: &str| format!("template: output:{place}: executing \"output\" at <{text}>: {error}");
    for (template, wanted) in [
        ("{{.metadata", "template: output:1: unclosed action".into()),
        ("{{foo .x}}", "template: output:1: function \"foo\" not defined".into()),
        ("{{if .x}}a", "template: output:1: unexpected EOF".into()),
        ("\n{{end}}", "template: output:2: unexpected {{end}}".into()),
        ("{{$y}}", "template: output:1: undefined variable \"$y\"".into()),
        ("{{\"a}}", "template: output:1: unterminated quoted string".into()),
        ("{{}}", "template: output:1: missing value for command".into()),
        ("{{.metadata.name.x}}", at("1:11", ".metadata.name.x", "can't evaluate field x in type interface {}")),
        ("{{range .metadata.name}}x{{end}}", at("1:17", ".metadata.name", "range can't iterate over s1")),
        ("{{index .spec.ports 9}}", at("1:2", "index .spec.ports 9", "error calling index: index out of range: 9")),
        (
            "{{.kind|base64decode}}",
            at("1:8", "base64decode", "error calling base64decode: base64 decode failed: illegal base64 data at input byte 4"),
        ),
        ("{{template \"x\"}}", at("1:11", "{{template \"x\"}}", "template \"x\" not defined")),
        ("a\n{{nil}}", at("2:2", "nil", "nil is not a command")),
        ("{{lt 1 2 3}}", at("1:2", "lt 1 2 3", "error calling lt: wrong number of args for lt: want at most 2 got 3")),
        ("{{range 5000000}}x{{end}}", at("1:8", "5000000", "range can't iterate over 5000000")),
    ] {
        assert_eq!(print(template).unwrap_err(), wanted, "{template}");
    }
}

#[test]
fn what_is_nested_too_deep_is_refused() {
    let check = || {
        let too_deep = "template: output:1: max expression depth exceeded";
        for (before, after) in [("{{if 1}}", "{{end}}"), ("{{range 1}}", "{{end}}"), ("{{with 0}}{{else with 1}}", "{{end}}")] {
            let nested = |count: usize| format!("{}x{}", before.repeat(count), after.repeat(count));
            assert_eq!(print(&nested(50_000)).unwrap_err(), too_deep, "{before}");
            assert_eq!(print(&nested(200)).unwrap(), "x", "{before}");
        }
        let brackets = |count: usize| format!("{{{{{}1{}}}}}", "(".repeat(count), ")".repeat(count));
        assert_eq!(print(&brackets(50_000)).unwrap_err(), too_deep);
        assert_eq!(print(&brackets(400)).unwrap(), "1");
        // Templates that call themselves from deep inside.
        let calls = format!(
            "{{{{define \"T\"}}}}{}{{{{template \"T\"}}}}{}{{{{end}}}}{{{{template \"T\"}}}}",
            "{{if 1}}".repeat(400),
            "{{end}}".repeat(400)
        );
        let error = print(&calls).unwrap_err();
        assert!(error.ends_with("exceeded maximum template depth"), "{error}");
    };
    // As large as the program's own stack.
    std::thread::Builder::new().stack_size(8 << 20).spawn(check).unwrap().join().unwrap();
}

#[test]
fn decoded_bytes_are_printed_as_they_are() {
    let printed = print(r#"{{"/u0Aw6mA9I+/vw==" | base64decode | printf "%s"}} {{"/u0=" | base64decode | len}}"#).unwrap();
    assert_eq!(raw::bytes(&printed), b"\xfe\xed\0\xc3\xa9\x80\xf4\x8f\xbf\xbf 2");
}

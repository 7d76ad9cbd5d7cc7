//! The language against upstream's documented examples, and its laws on random expressions.

use std::sync::Arc;

use proptest::prelude::*;
use serde_json::json;

use crate::types::{Bounded, Field, Identity, ListType};
use crate::{Authorizer, Decision, Env, Error, Question, Type, Value};

const LIMIT: u64 = 1_000_000;

fn run(source: &str, object: &serde_json::Value) -> Result<serde_json::Value, String> {
    let env = Env::default().with("self", Type::Dyn);
    let program = env.compile(source).map_err(|error| error.to_string())?;
    let outcome = program.run(&[Value::json(object)], LIMIT);
    outcome.value.map(|value| value.to_json().unwrap_or_else(|| value.type_name().into())).map_err(|error| error.to_string())
}

/// All of them are true.
fn all_true(object: serde_json::Value, sources: &[&str]) {
    let seen: Vec<_> = sources.iter().map(|source| (*source, run(source, &object))).filter(|(_, seen)| *seen != Ok(json!(true))).collect();
    assert!(seen.is_empty(), "{seen:#?}");
}

#[test]
fn documented_examples() {
    let object = json!({
        "minReplicas": 1, "replicas": 2, "maxReplicas": 3, "stateCounts": {"Available": 1}, "list1": [], "list2": [1],
        "envars": [{"name": "MY_ENV", "value": "abc"}, {"name": "X", "value": "1"}], "health": "ok, fine",
        "widgets": [{"key": "x", "foo": 5}], "metadata": {"name": "singleton"}, "set1": ["a"], "set2": ["b"],
        "names": ["k"], "details": {"k": "v"}, "percent": "99%",
    });
    all_true(
        object,
        &[
            "self.minReplicas <= self.replicas && self.replicas <= self.maxReplicas",
            "'Available' in self.stateCounts",
            "(self.list1.size() == 0) != (self.list2.size() == 0)",
            "self.envars.filter(e, e.name == 'MY_ENV').all(e, e.value.matches('^[a-zA-Z]*$'))",
            "self.health.startsWith('ok')",
            "self.widgets.exists(w, w.key == 'x' && w.foo < 10)",
            "type(self.percent) == string ? self.percent == '99%' : self.percent == 42",
            "self.metadata.name == 'singleton'",
            "self.set1.all(e, !(e in self.set2))",
            "self.names.size() == self.details.size() && self.names.all(n, n in self.details)",
            "self.details.all(key, key.matches('^[a-zA-Z]*$'))",
            "self.details.all(key, self.details[key].matches('^[a-zA-Z]*$'))",
            "!has(self.metadata.labels) && has(self.metadata.name)",
        ],
    );
}

#[test]
fn documented_libraries() {
    all_true(
        json!({}),
        &[
            "['a', 'b'].isSorted() && ![2, 1].isSorted()",
            "[0.25, 0.75].sum() == 1.0 && [1, 2].max() < [3, 4].min() && ['x', 'y'].indexOf('y') == 1",
            "'abc 123'.find('[0-9]+') == '123'",
            "'1, 2, 3, 4'.findAll('[0-9]+').map(x, int(x)).sum() < 100",
            "url('https://example.com:80/').getHost() == 'example.com:80' && url('https://example.com:80/').getPort() == '80'",
            "url('https://example.com/path with spaces/').getEscapedPath() == '/path%20with%20spaces/'",
            "url('https://[::1]:80/a?k=a&k=b').getHostname() == '::1' && url('https://x/a?k=a&k=b').getQuery() == {'k': ['a', 'b']}",
            "isURL('https://a') && isURL('/a') && !isURL('a') && !isURL('../b')",
            "quantity('500000G').isInteger() && quantity('50k').asInteger() == 50000",
            "quantity('50k').add(20).sub(quantity('100k')).sub(-50000) == quantity('20')",
            "quantity('200M').compareTo(quantity('0.2G')) == 0 && quantity('150Mi').isGreaterThan(quantity('100Mi'))",
            "!isQuantity('200Tx') && quantity('-1').sign() == -1",
            "semver('1.2.3').major() == 1 && semver('1.0.0-alpha').isLessThan(semver('1.0.0')) && !isSemver('v1.0') && isSemver('v1.0', true)",
            "ip('127.0.0.1').family() == 4 && ip('::1').isLoopback() && ip.isCanonical('::1') && !ip.isCanonical('0::1')",
            "!isIP('::ffff:1.2.3.4') && !isIP('01.2.3.4') && string(ip('::1')) == '::1'",
            "cidr('192.168.0.0/24').containsIP(ip('192.168.0.1')) && cidr('192.168.0.0/24').containsCIDR('192.168.0.0/25')",
            "cidr('192.168.0.1/24').masked() == cidr('192.168.0.0/24') && cidr('::1/128').prefixLength() == 128 && cidr('10.0.0.1/8').ip() == ip('10.0.0.1')",
            "!format.dns1123Label().validate('my-name').hasValue() && format.dns1123Label().validate('Not it').hasValue()",
            "format.named('dns1123LabelPrefix').value().validate('a-') == optional.none() && !format.named('x').hasValue()",
            "sets.contains([1, 2, 3], [2]) && sets.equivalent([1, 2], [2, 1, 1]) && sets.intersects([1], [1, 2]) && !sets.intersects([1], [2])",
            "[1, 2, 3].slice(1, 3) == [2, 3] && [[1], [2, 3]].flatten() == [1, 2, 3] && [3, 1, 2].sort() == [1, 2, 3]",
            "[1, 1, 2].distinct() == [1, 2] && lists.range(3) == [0, 1, 2] && [1, 2].reverse() == [2, 1]",
            "['a', 'bc'].sortBy(x, -size(x)) == ['bc', 'a']",
            "[1, 2].all(i, v, v == i + 1) && {'a': 1}.exists(k, v, k == 'a' && v == 1) && [5, 6].existsOne(i, v, v == 5)",
            "[10, 20].transformList(i, v, i > 0, v * 2) == [40] && {'a': 1}.transformMap(k, v, v + 10) == {'a': 11}",
            "['x', 'y'].transformMapEntry(i, v, {v: i}) == {'x': 0, 'y': 1}",
            "optional.of(1).orValue(2) == 1 && optional.none().orValue(2) == 2 && optional.ofNonZeroValue('') == optional.none()",
            "{'a': {'b': 1}}.?a.b == optional.of(1) && {'a': 1}.?c.orValue(3) == 3 && [1][?4].or(optional.of(7)).value() == 7",
            "[?optional.none(), 1] == [1] && {?'a': optional.of(1), ?'b': optional.none()} == {'a': 1}",
            "optional.of(2).optMap(x, x * 2).value() == 4 && !optional.none().optFlatMap(x, optional.of(x)).hasValue()",
            "cel.bind(a, {'b': [1, 2]}, cel.bind(b, a.b, b.all(x, x <= size(b)) && cel.bind(a, 'c', a + a) == 'cc'))",
            "jsonpatch.escapeKey('a/b~c') == 'a~1b~0c'",
        ],
    );
}

#[test]
fn strings_and_times() {
    all_true(
        json!({"word": "Rook takes 👑"}),
        &[
            "size(self.word) == 12 && self.word.charAt(3) == 'k' && self.word.indexOf('o', 2) == 2 && self.word.lastIndexOf('k') == 7",
            "self.word.replace(' ', 'x', 1) == 'Rookxtakes 👑' && self.word.split(' ', 2) == ['Rook', 'takes 👑']",
            "self.word.substring(4, 10).trim() == 'takes' && self.word.upperAscii() == 'ROOK TAKES 👑' && self.word.substring(11) == '👑'",
            "'%d %s %f %s %s'.format([1, 'abc', 1.0, duration('1m'), timestamp('2000-01-01T00:00:00.000Z')]) == '1 abc 1.000000 60s 2000-01-01T00:00:00Z'",
            "'%e'.format([3.14]) == '3.140000×10⁰⁰' && '%o %x %b'.format([8, 255, 5]) == '10 ff 101'",
            r#""%s %.2f %%".format([["a", 1.5, null], 2.345]) == '["a", 1.500000, null] 2.35 %'"#,
            r#"strings.quote('a "b"') == '"a \\"b\\""'"#,
            "duration('1h2m3s4ms').getHours() == 1 && string(duration('1h2m3s4ms')) == '3723.004s' && duration('-1.5h') < duration('0')",
            "timestamp('2011-08-18T00:00:00.000+01:00') + duration('19h3m37s10ms') == timestamp('2011-08-18T19:03:37.010+01:00')",
            "timestamp('2011-08-18T23:30:00Z').getDate('01:00') == 19 && timestamp('2011-08-18T23:30:00Z').getDayOfWeek() == 4",
            "r'\\d' == '\\\\d' && b'\\xff' != b'\\377\\000' && '''a\nb''' == 'a\\nb' && '\\u00e9' == 'é'",
            "string(1.5) == '1.5' && string(1e9) == '1e+09' && int('5') == 5 && double('1.5') == 1.5 && 7 / 2 == 3 && -7 % 3 == -1",
            "1 < 1.5 && 2u > 1 && dyn(1.0) == 1 && dyn(1u) == 1 && 9007199254740993 != dyn(9007199254740992.0)",
            "1 / 0 == 1 || true",
        ],
    );
}

#[test]
fn values_are_those_that_upstream_gave() {
    all_true(
        json!({"n": 5, "yes": true, "none": null, "l": ["b", "a"]}),
        &[
            "string(self.n) == '5' && string(self.yes) == 'true'",
            "!has(self.none.a) && !has(self.n.a)",
            "self.?n.orValue(self.missing) == 5 && self.?n.or(optional.of(self.missing)).value() == 5 && self.?n != null",
            "self.l.first().value() == 'b' && self.l.last().orValue('') == 'a' && ![].last().hasValue()",
            "[optional.of(1), optional.none()].unwrapOpt() == [1] && optional.unwrap([self.?n, self.?missing]) == [5]",
            "sign(quantity('-1')) == -1 && [1.0].filter(x, false).sum() + 1.5 == 1.5",
            "'tacocat'.indexOf('a', 30) == -1 && 'tacocat'.lastIndexOf('a', 7) == -1 && 'ta©o©αT'.lastIndexOf('©', 3) == 2",
            "isURL('mailto:a@b') && url('localhost:8080/x').getScheme() == 'localhost' && url('https://a/c#f').getEscapedPath() == '/c'",
            "!isURL('https://a#@b/') && !isURL('https://a#f') && !isURL('https://a:b:c/') && !isURL('http://[::1')",
            "timestamp('9999-12-31T23:59:59Z') > timestamp('3000-01-01T00:00:00Z')",
            r#"'%.2f %s'.format([1234567.891, {'a': 1}]) == '1,234,567.89 {"a":1}'"#,
        ],
    );
}

#[test]
fn errors_in_upstreams_words() {
    let object = json!({"a": 1, "list": [1], "text": "x"});
    for (source, expected) in [
        ("x", "ERROR: <input>:1:1: undeclared reference to 'x' (in container '')\n | x\n | ^"),
        ("1 + 'a'", "ERROR: <input>:1:3: found no matching overload for '_+_' applied to '(int, string)'\n | 1 + 'a'\n | ..^"),
        ("'a'.startsWith(1)", "found no matching overload for 'startsWith' applied to 'string.(int)'"),
        ("[2.0, double('NaN'), 1.0].sort()", "list elements must be comparable"),
        ("1 == 1.0", "found no matching overload for '_==_' applied to '(int, double)'"),
        ("true && 1", "found no matching overload for '_&&_' applied to '(bool, int)'"),
        ("true ? 1 : 'a'", "found no matching overload for '_?_:_' applied to '(bool, int, string)'"),
        ("1.all(x, true)", "expression of type 'int' cannot be range of a comprehension (must be list, map, or dynamic)"),
        ("[1, 'a']", "expected type 'int' but found 'string'"),
        ("duration('x')", "invalid duration argument"),
        ("'a'.matches('[')", "invalid matches argument"),
        ("foo(1)", "undeclared reference to 'foo'"),
        ("1 +", "Syntax error: mismatched input '<EOF>'"),
        ("'a'.x", "type 'string' does not support field selection"),
        ("self.missing", "no such key: missing"),
        ("self.list[3]", "index out of bounds: 3"),
        ("self.text + self.a", "no such overload"),
        ("size(self.a)", "no such overload"),
        ("self.text > 1.5", "no such overload"),
        ("self.a / 0", "division by zero"),
        ("9223372036854775807 + self.a", "integer overflow"),
        ("optional.none().value()", "optional.none() dereference"),
    ] {
        let seen = run(source, &object).unwrap_err();
        assert!(seen.contains(expected), "{source}: {seen}");
    }
}

fn typed() -> Type {
    let field = |name: &str, value: Bounded| (name.to_owned(), Field { json: name.to_owned(), value });
    let item = Type::object("item", [field("k", Type::String.into()), field("v", Type::String.into())]);
    let identity = Identity::Fields(vec!["k".into()]);
    let list = Type::List(Arc::new(ListType { items: item.into(), identity }));
    let set = Type::List(Arc::new(ListType { items: Type::String.into(), identity: Identity::Value }));
    Type::object(
        "self",
        [
            field("val1", Bounded { ty: Type::String, max: 20 }),
            field("number", Type::Double.into()),
            field("map", Type::map(Type::String, Type::Int).into()),
            field("listMap", list.into()),
            field("set", set.into()),
            field("time", Type::Timestamp.into()),
        ],
    )
}

/// The costs are those of upstream's own table (celcoststability_test.go).
#[test]
fn runs_cost_what_upstream_says() {
    let object = json!({
        "val1": "Rook takes 👑", "number": 1, "map": {"b": 1, "d": 2}, "set": ["a", "b", "c"], "time": "2011-08-18T19:03:37.01+01:00",
        "listMap": [{"k": "a1", "v": "b1"}, {"k": "a2", "v": "b2"}, {"k": "a3", "v": "b3"}],
    });
    let ty = typed();
    let env = Env::default().with("self", ty.clone());
    for (source, expected) in [
        ("self.val1.startsWith('Rook')", 4),
        ("!self.val1.startsWith('knight')", 5),
        ("self.val1.matches('^[^0-9]*$')", 8),
        ("type(self.val1) == string", 4),
        ("size(self.val1) == 12", 4),
        ("self.val1.charAt(3) == 'k'", 4),
        ("self.val1.replace(' ', 'x') == 'Rookxtakesx👑'", 7),
        ("self.val1.split(' ') == ['Rook', 'takes', '👑']", 6),
        ("self.val1.lowerAscii() == self.val1.lowerAscii()", 10),
        ("self.val1 in ['Pending', 'Rook takes 👑']", 2),
        ("self.number == 1.0", 3),
        ("self.time.getDate('01:00') == 18", 4),
        ("has(self.map.b)", 2),
        ("'b' in self.map", 3),
        ("!('a' in self.map)", 4),
        ("self.map.all(k, self.map[k] > 0)", 17),
        ("self.map.exists_one(k, self.map[k] == 2)", 14),
        ("!self.map.exists_one(k, self.map[k] > 0)", 17),
        ("size(self.map.filter(k, self.map[k] > 1)) == 1", 26),
        ("self.listMap.all(m, m.k.startsWith('a'))", 21),
        ("self.listMap.exists(m, m.k.endsWith('1'))", 13),
        ("self.listMap.exists_one(m, m.k == 'a3')", 15),
        ("!self.listMap.all(m, m.k.endsWith('1'))", 18),
        ("!self.listMap.exists(m, m.v == 'x')", 25),
        ("self.set == ['c', 'b', 'a']", 3),
        ("'a' in self.set", 5),
        ("self.set + ['c', 'd'] == ['a', 'b', 'c', 'd']", 4),
    ] {
        let program = env.compile(source).unwrap();
        let outcome = program.run(&[Value::of(&object, &ty)], LIMIT);
        assert!(matches!(outcome.value, Ok(Value::Bool(true))), "{source}: {:?}", outcome.value);
        assert_eq!(outcome.cost, expected, "{source}");
    }
}

#[test]
fn sizes_bound_the_estimate() {
    let estimate = |source: &str| Env::default().with("self", typed()).compile(source).unwrap().estimate();
    assert_eq!(estimate("self.val1.startsWith('a')"), 3);
    assert_eq!(estimate("matches(url(self.val1).getEscapedPath(), '^/files/')"), estimate("url(self.val1).getEscapedPath()") + 1);
    assert_eq!(estimate("'at most ' + string(self.map['a']) == 'x'"), 13);
    assert_eq!(estimate("self.val1 + 'abcde' == 'x'"), 6);
    assert_eq!(estimate("self.set.all(x, x == 'a')"), u64::MAX);
}

#[test]
fn budgets_and_depths_end_what_is_endless() {
    let digits = json!({"l": (0..100).collect::<Vec<_>>()});
    let loops = "self.l.all(a, self.l.all(b, self.l.all(c, self.l.all(d, true))))";
    assert_eq!(run(loops, &digits), Err("operation cancelled: actual cost limit exceeded".into()));
    assert!(run(&format!("1{}", " + 1".repeat(5000)), &digits).unwrap_err().contains("recursion limit"));
    assert!(run(&format!("self{}", ".a".repeat(5000)), &digits).unwrap_err().contains("recursion limit"));
    assert_eq!(run(&format!("true{}", " && true".repeat(5000)), &digits), Ok(json!(true)));
    assert_eq!(run(&format!("1{}", " + 1".repeat(240)), &digits), Ok(json!(241)));
    assert!(run(&"a".repeat(100_001), &digits).unwrap_err().contains("code point size exceeds limit"));
}

#[test]
fn nesting_has_an_end() {
    let nested = |open: &str, close: &str, times: usize| run(&format!("{}1{}", open.repeat(times), close.repeat(times)), &json!({}));
    for (open, close) in [("(", ")"), ("[", "]"), ("{1: ", "}"), ("size([", "])"), ("true ? 1 : ", ""), ("[1].map(x, ", ")")] {
        assert!(nested(open, close, 5000).unwrap_err().contains("recursion limit"), "{open}");
        assert!(nested(open, close, 45).is_ok(), "{open}");
    }
}

#[test]
fn variables_may_have_dots() {
    let env = Env::default().with("variables.a", Type::Int).with("variables.b", Type::String);
    let program = env.compile("variables.a == 1 && has(variables.b)").unwrap();
    assert!(program.reads(0) && !program.reads(1));
    assert!(matches!(program.run(&[Value::Int(1), Value::text("x")], LIMIT).value, Ok(Value::Bool(true))));
    assert!(env.compile("variables.c").err().unwrap().to_string().contains("undefined field 'c'"));
}

struct Known(Option<Decision>);

impl Authorizer for Known {
    fn decide(&self, question: &Question) -> Result<Decision, Error> {
        assert_eq!((question.resource.as_str(), question.verb.as_str(), question.namespace.as_str()), ("pods", "create", "default"));
        self.0.clone().ok_or(Error::Unanswered)
    }
}

#[test]
fn the_authorizer_is_asked() {
    let env = Env::default().with("authorizer", Type::Opaque("kubernetes.authorization.Authorizer"));
    let program = env.compile("authorizer.group('').resource('pods').namespace('default').check('create').allowed() || true").unwrap();
    let ask = |answer| program.run(&[crate::authorizer(Arc::new(Known(answer)))], LIMIT).value.map(|value| value.to_json().unwrap());
    assert_eq!(ask(Some(Decision { allowed: true, ..Decision::default() })), Ok(json!(true)));
    assert_eq!(ask(None), Err(Error::Unanswered));
}

/// Random sums and comparisons of whole numbers, with what they are.
fn number() -> impl Strategy<Value = (String, Option<i64>)> {
    let leaf = (-1000_i64..1000).prop_map(|number| (format!("({number})"), Some(number)));
    leaf.prop_recursive(6, 40, 2, |inner| {
        (inner.clone(), inner, 0..4_u8).prop_map(|((a, x), (b, y), operator)| {
            let both = x.zip(y);
            let (sign, value) = match operator {
                0 => ("+", both.and_then(|(x, y)| x.checked_add(y))),
                1 => ("-", both.and_then(|(x, y)| x.checked_sub(y))),
                2 => ("*", both.and_then(|(x, y)| x.checked_mul(y))),
                _ => ("/", both.and_then(|(x, y)| x.checked_div(y))),
            };
            (format!("({a} {sign} {b})"), value)
        })
    })
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, rng_seed: proptest::test_runner::RngSeed::Fixed(36), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn arithmetic_is_that_of_numbers((source, expected) in number()) {
        prop_assert_eq!(run(&source, &json!({})).ok(), expected.map(|number| json!(number)));
    }

    /// Whatever is written, there is an answer or an error, and none costs more than its budget.
    #[test]
    fn no_text_breaks_it(parts in proptest::collection::vec(0..30_usize, 0..25)) {
        const WORDS: [&str; 30] = [
            "self", ".a", "[0]", "(", ")", "[", "]", "{", "}", "1", "'x'", "+", "-", "==", "&&", "||", "!", "?", ":", ",", ".all(x, ", "x",
            ".map(x, ", "size(", "null", ".split(", "%", " in ", "1.5", "\"",
        ];
        let source: String = parts.iter().map(|part| WORDS[*part]).collect();
        let _ = run(&source, &json!({"a": [1, {"a": "x"}]}));
    }

    /// De Morgan, whatever fails on the way.
    #[test]
    fn logic_keeps_its_laws(parts in proptest::collection::vec(0..3_usize, 1..6)) {
        let part = |index: &usize| ["true", "false", "self.missing"][*index].to_owned();
        let parts: Vec<String> = parts.iter().map(part).collect();
        let (all, none) = (parts.join(" && "), parts.iter().map(|part| format!("!{part}")).collect::<Vec<_>>().join(" || "));
        prop_assert_eq!(run(&format!("!({all})"), &json!({})), run(&none, &json!({})));
    }

    #[test]
    fn lists_survive_their_functions(list in proptest::collection::vec(-50_i64..50, 0..20)) {
        let object = json!({"l": list});
        for law in ["self.l.reverse().reverse() == self.l", "self.l.sort().isSorted()", "size(self.l.distinct()) <= size(self.l)", "self.l.map(x, x) == self.l", "self.l.filter(x, x > 0).all(x, x > 0)"] {
            prop_assert_eq!(run(law, &object), Ok(json!(true)), "{}", law);
        }
    }
}

#[test]
fn empty_literals_take_their_type_from_the_context() {
    for (source, expected) in [
        ("true ? [] : [1]", "list(int)"),
        ("true ? {'a': [1]} : {}", "map(string, list(int))"),
        ("true ? optional.none() : optional.of(1)", "optional_type(int)"),
        ("true ? [1] : [dyn(1)]", "list(dyn)"),
        ("[[], [true]][1][0]", "bool"),
        ("[[]] + [[1]] + []", "list(list(int))"),
        ("[].map(x, x.a)", "list(dyn)"),
    ] {
        assert_eq!(Env::default().compile(source).unwrap().ty().to_string(), expected, "{source}");
    }
}

#[test]
fn includes_takes_lists_and_single_values() {
    let source = "[1, 2].includes(2) && ![1].includes(3) && 'a'.includes('a') && !'ab'.includes('a')";
    let program = Env::default().compile(source).unwrap();
    let scope: &[Value<'_>] = &[];
    assert!(matches!(program.run(&scope, 100).value, Ok(Value::Bool(true))));
    assert!(Env::default().without(&["includes"]).compile(source).is_err());
}

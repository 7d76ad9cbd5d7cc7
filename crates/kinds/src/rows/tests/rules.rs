//! Upstream's rules as data: each line of `rules/*.txt` breaks one rule on the kind's fixture and has the errors that must come of it, no others.
//!
//! - `Pod | spec.hostname: A | spec.hostname: Invalid value: …`: a create. The middle is YAML: a path, with the positions in lists as numbers, and
//!   what to put there (`null` takes it away). `ok` instead of errors: upstream takes it. ` + ` stands between errors, `…` for any text.
//! - `Pod update | BEFORE | CHANGE | ERRORS`: an update of an object that already has the changes BEFORE (`-`: none). `Pod status`: of that part.
//! - `Pod warns | CHANGE | WARNINGS` and `Pod update warns | BEFORE | CHANGE | WARNINGS`: what the writer is told.
//! - `[1.35 Gate=false] Pod | ...`: in another release, with other gates, or both.
//! - A line that starts with `!` is a rule that is known and not covered; with an example, it must really not be covered. They are reported as skipped.

use super::*;
use api::features::Features;

struct Rule<'a> {
    line: &'a str,
    features: Features,
    row: &'static dyn Row,
    /// `create`, `update`, or a subresource.
    write: &'a str,
    warns: bool,
    before: &'a str,
    change: &'a str,
    expected: &'a str,
    is_missing: bool,
}

fn parse(line: &str) -> Option<Rule<'_>> {
    let (is_missing, text) = line.strip_prefix('!').map_or((false, line), |text| (true, text.trim()));
    let (settings, text) = text.strip_prefix('[').and_then(|text| text.split_once("] ")).unwrap_or(("", text));
    let (gates, release): (Vec<_>, Vec<_>) = settings.split_terminator([' ', ',']).map(str::to_owned).partition(|word| word.contains('='));
    let features = Features::parse(release.first().map(|release| release.parse().expect(line)).unwrap_or_default(), &gates).expect(line);
    let columns: Vec<&str> = text.split(" | ").map(str::trim).collect();
    let mut words: Vec<&str> = columns[0].split(' ').collect();
    let warns = words.last() == Some(&"warns") && words.pop().is_some();
    let (kind, write) = (words[0], words.get(1).copied().unwrap_or("create"));
    let (before, change, expected) = match columns[1..] {
        [change, expected] if write == "create" => ("", change, expected),
        [before, change, expected] if write != "create" => (before, change, expected),
        [_] if is_missing => return None,
        _ => panic!("{line}: has not the columns of its kind of line"),
    };
    let (version, kind) = kind.rsplit_once('/').unwrap_or(("", kind));
    let has_name = |row: &&&dyn Row| row.info().kind == kind && (version.is_empty() || row.info().api_version() == version);
    let row = rows().iter().find(has_name).unwrap_or_else(|| panic!("{line}: there is no such kind"));
    // A kind whose gate is off is tested with all of its fields.
    let served = crate::releases::rows(&features).into_iter().find(|served| served.info().schema == row.info().schema);
    Some(Rule { line, features, row: served.unwrap_or(*row), write, warns, before, change, expected, is_missing })
}

fn changed(mut value: Value, changes: &str, line: &str) -> Value {
    let changes = if changes == "-" { "" } else { changes };
    let changes: Value = serde_saphyr::from_str(&format!("{{{changes}}}")).unwrap_or_else(|error| panic!("{line}: {error}"));
    for (path, new) in changes.as_object().expect("a mapping") {
        fixtures::put(&mut value, path, new.clone());
    }
    value
}

/// What the API server says to it, in the order in which the pipeline asks.
fn answer(rule: &Rule<'_>, fixture: &Value) -> Vec<String> {
    let (row, features) = (rule.row, &rule.features);
    let mut errors = FieldErrors::default();
    if rule.write == "create" {
        let object = created_with(row, &changed(fixture.clone(), rule.change, rule.line), features);
        if rule.warns {
            return crate::warnings::of(row, object.as_ref(), None, features);
        }
        if row.info().verbs.contains(&"get") {
            crate::validation::object_meta(row.info(), object.meta(), &mut errors);
        }
        crate::validation::created(row, object.as_ref(), &mut errors, features);
        return texts(&errors);
    }
    let stored = |value: Value| {
        let mut object = decode(row, &value);
        row.default_fields(object.as_mut(), features);
        object
    };
    let old = stored(changed(created_with(row, fixture, features).to_value(), rule.before, rule.line));
    let mut new = stored(changed(old.to_value(), rule.change, rule.line));
    let part = if rule.write == "update" { "" } else { rule.write };
    if let Some(row) = row.in_release() {
        row.drop_disabled_unless(new.as_mut(), |_| row.disabled_in(old.as_ref()));
    }
    match part {
        "" => row.prepare_update(new.as_mut(), old.as_ref(), features),
        "status" => row.prepare_status_update(new.as_mut(), old.as_ref(), features),
        part => row.prepare_part(new.as_mut(), part, old.as_ref(), features),
    }
    let (new, old) = (new.as_ref(), old.as_ref());
    if rule.warns {
        return crate::warnings::of(row, new, Some(old), features);
    }
    crate::validation::object_meta(row.info(), new.meta(), &mut errors);
    crate::validation::object_meta_update(new.meta(), old.meta(), &mut errors);
    crate::validation::changed(row, part, new, old, &mut errors, features);
    texts(&errors)
}

fn is_like(text: &str, pattern: &str) -> bool {
    let Some((start, pattern)) = pattern.split_once('…') else { return text == pattern };
    let Some(rest) = text.strip_prefix(start) else { return false };
    rest.char_indices().map(|(at, _)| at).chain([rest.len()]).any(|at| is_like(&rest[at..], pattern))
}

fn holds(answer: &[String], expected: &str) -> bool {
    let expected: Vec<&str> = if expected == "ok" { Vec::new() } else { expected.split(" + ").collect() };
    answer.len() == expected.len() && answer.iter().zip(expected).all(|(text, pattern)| is_like(text, pattern))
}

/// Each file of rules: its name and its text. Read when the test runs, so that a new line needs no build.
fn files() -> Vec<(String, String)> {
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/src/rows/tests/rules");
    let paths = std::fs::read_dir(folder).expect("the folder of rules").map(|entry| entry.expect("an entry").path());
    let mut files: Vec<_> = paths.map(|path| (path.display().to_string(), std::fs::read_to_string(&path).expect("a text"))).collect();
    files.sort();
    files
}

#[test]
fn rules_are_upstreams() {
    let (mut wrong, mut count) = (String::new(), 0);
    for (name, text) in files() {
        let lines = text.lines().filter(|line| !line.trim().is_empty() && !line.starts_with('#'));
        text.lines().filter_map(|line| line.strip_prefix('!')).for_each(|line| println!("SKIPPED: unimplemented validation:{line}"));
        for rule in lines.filter_map(parse) {
            count += 1;
            let answer = answer(&rule, &complete(rule.row));
            if holds(&answer, rule.expected) == rule.is_missing {
                let said = if answer.is_empty() { "ok".to_owned() } else { answer.join(" + ") };
                wrong += &format!("\n{name}: {}\n      answered: {said}\n", rule.line);
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong}");
    assert!(count > 100, "only {count} rules were found");
}

#[test]
fn every_stored_kind_has_rules() {
    let lines = files().into_iter().map(|(_, text)| text).collect::<String>();
    let has_lines = |kind: &str| lines.lines().any(|line| line.split([' ', '/']).any(|word| word == kind));
    let untested: Vec<_> = rows()
        .iter()
        .map(|row| row.info())
        .filter(|info| info.verbs.contains(&"update") && !has_lines(info.kind))
        .map(|info| info.kind)
        .collect();
    assert!(untested.is_empty(), "no line in rules/*.txt tests {untested:?}");
}

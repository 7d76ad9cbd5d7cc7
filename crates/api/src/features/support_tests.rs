//! Checks the claims in `gates/support`, and generates the reference page from them.

use std::fmt::Write;
use std::fs;
use std::path::{Path, PathBuf};

use super::{Gate, Support};
use crate::release::Release;

/// A row of `gates/support`: `GATE STATUS [FILE::TEST] [NOTE]`.
struct Claim {
    gate: Gate,
    test: Option<String>,
    note: String,
}

fn path(from_crates: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(from_crates)
}

fn claim(line: &str) -> Claim {
    let mut words = line.split_whitespace();
    let gate = words.next().and_then(Gate::named).unwrap_or_else(|| panic!("unknown gate: {line}"));
    let test = match words.next() {
        Some("implemented" | "always-on") => Some(words.next().unwrap_or_default().to_owned()),
        Some("not-applicable" | "unsupported") => None,
        _ => panic!("unknown status: {line}"),
    };
    Claim { gate, test, note: words.collect::<Vec<_>>().join(" ") }
}

fn claims() -> Vec<Claim> {
    let mut files: Vec<_> = fs::read_dir(path("api/gates/support")).unwrap().map(|entry| entry.unwrap().path()).collect();
    files.sort();
    let text: String = files.iter().map(|file| fs::read_to_string(file).unwrap()).collect();
    text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')).map(claim).collect()
}

/// Whether `FILE::FUNCTION` is a test that is not ignored. An end-to-end function that nothing calls fails the lint.
fn is_test(reference: &str) -> bool {
    let Some((file, function)) = reference.split_once("::") else { return false };
    let source = fs::read_to_string(path(file)).unwrap_or_default();
    source.match_indices(&format!("fn {function}(")).any(|(at, _)| {
        let attributes: String = source[..at].rsplit('\n').skip(1).take_while(|line| line.trim().starts_with("#[")).collect();
        file.contains("/bin/e2e/") || attributes.contains("test") && !attributes.contains("ignore")
    })
}

#[test]
fn every_implemented_gate_has_a_test() {
    assert!(is_test("api/src/features/support_tests.rs::every_implemented_gate_has_a_test"));
    assert!(!is_test("api/src/features/support_tests.rs::claims"));
    let missing: Vec<_> =
        claims().into_iter().filter_map(|claim| Some((claim.gate, claim.test?))).filter(|(_, test)| !is_test(test)).collect();
    assert_eq!(missing, []);
}

#[test]
fn every_other_gate_has_a_reason() {
    let claims = claims();
    let is_explained = |gate: &Gate| claims.iter().any(|claim| claim.gate == *gate && (claim.test.is_some() || !claim.note.is_empty()));
    assert_eq!(Gate::all().filter(|gate| !is_explained(gate)).collect::<Vec<_>>(), []);
}

fn table() -> String {
    let claims = claims();
    let releases: String = Release::all().map(|release| format!(" {release} |")).collect();
    let mut text = format!("| Gate |{releases} Support | Notes |\n{}|\n", "|---".repeat(Release::all().count() + 3));
    for gate in Gate::all() {
        write!(text, "| `{gate}` |").unwrap();
        for spec in Release::all().map(|release| gate.spec(release)) {
            if let Some(spec) = spec {
                let state = [if spec.is_locked { "locked " } else { "" }, if spec.default { "on" } else { "off" }].concat();
                write!(text, " {}, {state}", if spec.stage == "ga" { "GA" } else { spec.stage }).unwrap();
            }
            text += " |";
        }
        let support = match gate.support() {
            Support::Implemented => "implemented",
            Support::AlwaysOn => "always on",
            Support::NotApplicable => "not applicable",
            Support::Unsupported => "**unsupported**",
        };
        let mut notes: Vec<_> =
            claims.iter().filter(|claim| claim.gate == gate && !claim.note.is_empty()).map(|claim| &*claim.note).collect();
        notes.dedup();
        writeln!(text, " {support} | {} |", notes.join(" ")).unwrap();
    }
    text
}

#[test]
fn the_reference_page_is_current() {
    let file = path("../docs/reference/feature-gates.md");
    let page = fs::read_to_string(&file).unwrap();
    let expected = page.split("| Gate |").next().unwrap().to_owned() + &table();
    if std::env::var_os("UPDATE_DOCS").is_some() {
        return fs::write(file, expected).unwrap();
    }
    assert!(page == expected, "run `UPDATE_DOCS=1 cargo test -p api reference_page`");
}

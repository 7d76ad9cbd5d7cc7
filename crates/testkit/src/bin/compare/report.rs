//! Finds the fields in which two responses differ, and matches them with the explanations in `differences.yaml`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::{Context, Result, ensure};
use serde::Deserialize;
use serde_json::Value;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Explanation {
    reason: String,

    /// Each is searched in `CASE | FIELD | OURS | UPSTREAM`; `*` matches any text.
    patterns: Vec<String>,
    #[serde(skip)]
    matched: usize,
}

#[derive(Default)]
pub struct Report {
    explanations: Vec<Explanation>,
    verbose: bool,
    /// For each cause of unexplained differences: how many, and the first.
    causes: BTreeMap<String, (usize, String)>,
    equal: usize,
    explained: usize,
    unexplained: usize,
}

impl Report {
    pub fn new(path: &Path, verbose: bool) -> Result<Self> {
        let read = || anyhow::Ok(serde_json::from_value(yaml::value(&std::fs::read_to_string(path)?)?)?);
        let explanations: Vec<Explanation> = read().with_context(|| path.display().to_string())?;

        Ok(Self { explanations, verbose, ..Self::default() })
    }

    /// Returns whether the responses are equal or their differences explained.
    pub fn add(&mut self, case: &str, ours: &Value, upstream: &Value) -> bool {
        let mut differences = Vec::new();
        if ours["code"] == upstream["code"] {
            diff("", Some(ours), Some(upstream), &mut differences);
        } else {
            differences.push(format!(".code | {} | {}", verdict(ours), verdict(upstream)));
        }
        let unexplained = differences.iter().filter(|difference| !self.explain(&format!("{case} | {difference}"))).count();
        match (differences.len(), unexplained) {
            (0, _) => self.equal += 1,
            (_, 0) => self.explained += 1,
            _ => self.unexplained += 1,
        }
        unexplained == 0
    }

    fn explain(&mut self, line: &str) -> bool {
        let Some(found) = self.explanations.iter_mut().find(|known| known.patterns.iter().any(|pattern| matches(pattern, line))) else {
            if self.verbose {
                println!("DIFFERENT {line}");
            }
            self.causes.entry(cause(line)).or_insert_with(|| (0, line.to_owned())).0 += 1;
            return false;
        };
        found.matched += 1;
        if self.verbose {
            println!("explained {line}");
        }
        true
    }

    pub fn finish(&self) -> Result<()> {
        for (count, example) in self.causes.values().filter(|_| !self.verbose) {
            println!("DIFFERENT ({count} alike) {example}");
        }
        println!("\nFields  Explanation");
        for Explanation { reason, matched, .. } in &self.explanations {
            println!("{matched:6}  {reason}");
        }
        println!("\nResponses: {} equal, {} with explained differences, {} unexplained", self.equal, self.explained, self.unexplained);
        ensure!(self.unexplained == 0, "fix each DIFFERENT line (CASE | FIELD | OURS | UPSTREAM), or explain it in differences.yaml");
        ensure!(self.equal + self.explained > 0, "no section has that name");
        Ok(())
    }
}

/// The section, the kind and the field that differs; for a different verdict, also the first field that either server blames.
fn cause(line: &str) -> String {
    let mut columns = line.split(" | ");
    let subject = columns.next().unwrap_or_default().split(' ').take(2);
    let field = columns.next().unwrap_or_default();
    let verdicts = columns.filter(|_| field == ".code").filter_map(|verdict| verdict.split(':').next());
    subject.chain([field]).chain(verdicts).collect::<Vec<_>>().join(" ")
}

fn matches(pattern: &str, line: &str) -> bool {
    pattern.split('*').try_fold(line, |rest, part| Some(rest.split_once(part)?.1)).is_some()
}

fn verdict(response: &Value) -> String {
    let reason = response.pointer("/body/details/causes").or_else(|| response.pointer("/body/message"));
    reason.map_or_else(|| response["code"].to_string(), |reason| format!("{} {reason}", response["code"]))
}

fn diff(path: &str, ours: Option<&Value>, upstream: Option<&Value>, found: &mut Vec<String>) {
    match (ours, upstream) {
        _ if ours == upstream => {}
        (Some(Value::Object(ours)), Some(Value::Object(upstream))) => {
            for name in ours.keys().chain(upstream.keys()).collect::<BTreeSet<_>>() {
                diff(&format!("{path}.{name}"), ours.get(name), upstream.get(name), found);
            }
        }
        (Some(Value::Array(ours)), Some(Value::Array(upstream))) if ours.len() == upstream.len() => {
            for (index, (ours, upstream)) in ours.iter().zip(upstream).enumerate() {
                diff(&format!("{path}.{index}"), Some(ours), Some(upstream), found);
            }
        }
        _ => {
            let [ours, upstream] = [ours, upstream].map(|value| value.map_or_else(|| "absent".to_owned(), Value::to_string));
            found.push(format!("{path} | {ours} | {upstream}"));
        }
    }
}

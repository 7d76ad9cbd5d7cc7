//! Finds the fields in which two responses differ, and matches them with the explanations in `differences.yaml`.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use serde::Deserialize;
use serde_json::Value;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Explanation {
    reason: String,
    /// Upstream behaves as we do from this minor version on.
    since: Option<u32>,
    /// Each is searched in `CASE | FIELD | OURS | UPSTREAM`; `*` matches any text.
    patterns: Vec<String>,
    #[serde(skip)]
    matched: usize,
}

#[derive(Default)]
pub struct Report {
    explanations: Vec<Explanation>,
    verbose: bool,
    equal: usize,
    explained: usize,
    unexplained: usize,
}

impl Report {
    pub fn new(path: &Path, upstream_minor: u32, verbose: bool) -> Result<Self> {
        let read = || anyhow::Ok(serde_json::from_value(yaml::value(&std::fs::read_to_string(path)?)?)?);
        let mut explanations: Vec<Explanation> = read().with_context(|| path.display().to_string())?;
        explanations.retain(|explanation| explanation.since.is_none_or(|since| upstream_minor < since));
        Ok(Self { explanations, verbose, ..Self::default() })
    }

    pub fn add(&mut self, case: &str, ours: &Value, upstream: &Value) {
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
    }

    fn explain(&mut self, line: &str) -> bool {
        let Some(found) = self.explanations.iter_mut().find(|known| known.patterns.iter().any(|pattern| matches(pattern, line))) else {
            println!("DIFFERENT {line}");
            return false;
        };
        found.matched += 1;
        if self.verbose {
            println!("explained {line}");
        }
        true
    }

    pub fn finish(&self) -> Result<()> {
        println!("\nFields  Explanation");
        for Explanation { reason, since, matched, .. } in &self.explanations {
            println!("{matched:6}  {}{reason}", since.map(|minor| format!("Changed by v1.{minor}: ")).unwrap_or_default());
        }
        println!("\nResponses: {} equal, {} with explained differences, {} unexplained", self.equal, self.explained, self.unexplained);
        ensure!(self.unexplained == 0, "fix each DIFFERENT line (CASE | FIELD | OURS | UPSTREAM), or explain it in differences.yaml");
        ensure!(self.equal + self.explained > 0, "no section has that name");
        Ok(())
    }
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

//! Combines `config.yaml` and its drop-ins as k3s does: the last value of a key counts, and `KEY+` appends to the earlier ones. Pure.

use std::path::PathBuf;

use serde_json::Value;

use super::file::{self, Entry};
use super::k3s::{self, Translation};
use super::keys::KEYS;
use super::{Error, Located, Problem, Values, coerce};

#[derive(Default)]
pub struct Merged {
    pub values: Values,
    pub warnings: Vec<String>,
    /// In the order of the files.
    pub origins: Vec<Origin>,
}

/// An entry that bears on one of our keys, even if a later file overrides it.
pub struct Origin {
    pub key: String,
    pub file: usize,
    pub spelling: String,
}

/// Reports the problems of all files at once.
pub fn merge(files: &[(PathBuf, &str)]) -> Result<Merged, Error> {
    let (mut merged, mut problems, mut written) = (Merged::default(), Vec::new(), Vec::new());
    let mut report = |file: usize, line, problem| problems.push(Located { path: files[file].0.clone(), line, problem });
    for (file, (_, text)) in files.iter().enumerate() {
        let entries = file::parse(text).map_err(|(line, problem)| report(file, line, problem)).unwrap_or_default();
        written.extend(entries.into_iter().map(|entry| (file, entry)));
    }
    let effective: Vec<_> = written.iter().filter(|(file, entry)| !is_overridden(*file, entry, &written)).collect();
    let other = |name: &str| effective.iter().rfind(|(_, entry)| canonical(&entry.name) == name).map(|(_, entry)| &entry.value);
    let mut targets = Vec::new();
    for (file, entry) in &effective {
        let name = canonical(&entry.name);
        let mut warn = |text: String| merged.warnings.push(format!("{}:{}: {text}", files[*file].0.display(), entry.line));
        match k3s::translate(name, &entry.value, other) {
            _ if file::is_kind(name) => {
                merged.values.set(name, entry.value.clone());
                targets.push((name, name));
            }
            Translation::Set(key, value) => {
                k3s::caveat(name, &entry.value).into_iter().for_each(warn);
                add(&mut merged.values, key, value, entry.name.ends_with('+')).unwrap_or_else(|problem| report(*file, entry.line, problem));
                targets.push((name, key));
            }
            Translation::Implied => {}
            Translation::Ignored(reason) => warn(format!("k3s' {name} has no effect: {reason}")),
            Translation::Unsupported(advice) => report(*file, entry.line, Problem::Unsupported { name: name.to_owned(), advice }),
            Translation::Unknown => report(*file, entry.line, Problem::unknown_key(name)),
        }
    }
    for (file, entry) in &written {
        let target = targets.iter().find(|(name, _)| *name == canonical(&entry.name));
        merged.origins.extend(target.map(|(_, key)| Origin { key: (*key).to_owned(), file: *file, spelling: entry.name.clone() }));
    }
    if problems.is_empty() { Ok(merged) } else { Err(Error::Files(problems)) }
}

fn canonical(spelling: &str) -> &str {
    let name = spelling.trim_end_matches('+');
    KEYS.iter().find(|key| key.aliases.contains(&name)).map_or(name, |key| key.name)
}

fn is_overridden(file: usize, entry: &Entry, all: &[(usize, Entry)]) -> bool {
    all.iter().any(|(later, other)| *later > file && !other.name.ends_with('+') && canonical(&other.name) == canonical(&entry.name))
}

fn add(values: &mut Values, key: &'static str, value: Value, appends: bool) -> Result<(), Problem> {
    let Some(mut value) = coerce::checked(key, &value)? else { return Ok(()) };
    match (values.0.get_mut(key), &mut value) {
        (Some(Value::Array(_)), _) | (None, _) => {}
        (Some(earlier), later) if earlier == later => {}
        // A second IP family.
        (Some(earlier), later) if appends => {
            *later = coerce::checked(key, &vec![earlier.clone(), later.clone()].into())?.unwrap_or_default()
        }
        (Some(_), _) => return Err(Problem::Invalid { key, cause: "it is also set under another name".into() }),
    }
    values.set(key, value);
    Ok(())
}

//! Reads `config.yaml`, and edits it without disturbing the operator's comments and other keys.

use std::ops::Range;

use serde_json::Value;

use super::keys::{self, KINDS, Shape};
use super::{Config, Problem, Values};

const API_VERSION: &str = "oxikube.io/v1";
const KIND: &str = "Config";

/// A problem and its line, counted from 1.
type Located = (usize, Problem);

fn lines(text: &str) -> Vec<&str> {
    text.trim_start_matches('\u{feff}').lines().collect()
}

/// The line ranges of the YAML documents, with their contents.
fn documents(lines: &[&str]) -> Result<Vec<(Range<usize>, Value)>, Located> {
    let is_separator = |line: &str| line.split('#').next().is_some_and(|line| line.trim_end() == "---");
    let (mut documents, mut start) = (Vec::new(), 0);
    for part in lines.split(|line| is_separator(line)) {
        if !part.iter().all(|line| is_blank(line)) {
            // Padding makes the parser's line numbers those of the file.
            let value = yaml::value(&("\n".repeat(start) + &part.join("\n") + "\n"))
                .map_err(|error| (error.line.min(start + part.len()), Problem::Syntax(error.problem.to_string())))?;
            documents.push((start..start + part.len(), value));
        }
        start += part.len() + 1;
    }
    Ok(documents)
}

fn is_blank(line: &str) -> bool {
    line.trim().is_empty() || line.trim_start().starts_with('#')
}

fn kind(document: &Value) -> &str {
    document["kind"].as_str().unwrap_or(KIND)
}

/// The lines of a top-level key and its value.
fn block(lines: &[&str], document: &Range<usize>, key: &str) -> Option<Range<usize>> {
    let is_key = |line: &str| line.split_once(':').is_some_and(|(name, _)| name.trim().trim_matches(['"', '\'']) == key);
    let start = document.clone().find(|at| is_key(lines[*at]))?;
    let rest = (start + 1..document.end).take_while(|at| is_blank(lines[*at]) || lines[*at].starts_with([' ', '\t', '-', ']']));
    Some(start..rest.filter(|at| !is_blank(lines[*at])).last().unwrap_or(start) + 1)
}

pub fn parse(text: &str) -> Result<Values, Located> {
    let lines = lines(text);
    let (mut values, mut seen) = (Values::default(), Vec::new());
    for (range, document) in documents(&lines)? {
        let line = |key: &str| block(&lines, &range, key).map_or(range.start, |block| block.start) + 1;
        let fields = document.as_object().ok_or((range.start + 1, Problem::Syntax("expected lines of `key: value`".into())))?;
        let kind = kind(&document).to_owned();
        if seen.contains(&kind) {
            return Err((line("kind"), Problem::DuplicateKind(kind)));
        }
        seen.push(kind.clone());
        if KINDS.iter().any(|(known, _)| *known == kind) {
            values.set(&kind, document.clone());
            continue;
        }
        if kind != KIND {
            return Err((line("kind"), Problem::UnknownKind(kind)));
        }
        if let Some(version) = fields.get("apiVersion").filter(|version| *version != API_VERSION) {
            return Err((line("apiVersion"), Problem::Version { found: version.to_string(), supported: API_VERSION }));
        }
        for (name, value) in fields.iter().filter(|(name, _)| !matches!(name.as_str(), "apiVersion" | "kind")) {
            if let Some(value) = checked(name, value).map_err(|problem| (line(name), problem))? {
                values.set(name, value);
            }
        }
    }
    Ok(values)
}

/// Checks one value on its own, so that an error can name its key. `None`: the key has no value.
pub fn checked(name: &str, value: &Value) -> Result<Option<Value>, Problem> {
    let key = keys::key(name).ok_or_else(|| Problem::unknown_key(name))?;
    let value = match (key.shape, value) {
        (_, Value::Null) => return Ok(None),
        (Shape::List, Value::String(text)) => text.split(',').map(str::trim).collect(),
        (Shape::Args, Value::String(_)) => Value::Array(vec![value.clone()]),
        _ => value.clone(),
    };
    let hidden = |error: serde_json::Error| if key.shape == Shape::Secret { "expected a string".into() } else { error.to_string() };
    Config::from_values(&Values([(name.to_owned(), value.clone())].into()))
        .map_err(|error| Problem::Invalid { key: key.name, cause: hidden(error) })?;
    Ok(Some(value))
}

/// The text of `original`, changed to hold `wanted`.
pub fn rewrite(original: &str, wanted: &Values) -> String {
    let edited = || {
        let present = parse(original).ok()?;
        let mut changed = present.0.keys().chain(wanted.0.keys()).filter(|name| present.0.get(*name) != wanted.0.get(*name));
        // A file with only comments or other kinds first gets a document for the settings.
        let documents = documents(&lines(original)).ok()?;
        let header = match documents.iter().any(|(_, document)| kind(document) == KIND) || present == *wanted {
            true => String::new(),
            false => render(&Values::default()) + if documents.is_empty() { "" } else { "---\n" },
        };
        changed.try_fold(header + original, |text, name| edit(&text, name, wanted.0.get(name)))
    };
    // Flow style and anchors defeat a line-based edit; such a file is written anew.
    edited().filter(|text| !text.is_empty() && parse(text).is_ok_and(|values| values == *wanted)).unwrap_or_else(|| render(wanted))
}

fn edit(text: &str, name: &str, value: Option<&Value>) -> Option<String> {
    let mut lines = lines(text);
    let documents = documents(&lines).ok()?;
    let find = |wanted: &str| documents.iter().find(|(_, document)| kind(document) == wanted).map(|(range, _)| range.clone());
    let range = match keys::key(name) {
        Some(_) => find(KIND).map(|document| block(&lines, &document, name).unwrap_or(document.end..document.end))?,
        None => find(name).map(|document| document.start.saturating_sub(1)..document.end)?,
    };
    let new = value.map(|value| entry(name, value)).unwrap_or_default();
    lines.splice(range, new.lines());
    let newline = if text.contains("\r\n") { "\r\n" } else { "\n" };
    Some(lines.join(newline) + newline)
}

fn render(values: &Values) -> String {
    let names = keys::KEYS.iter().map(|key| key.name).chain(KINDS.iter().map(|(kind, _)| *kind));
    let entries: String = names.filter_map(|name| Some(entry(name, values.0.get(name)?))).collect();
    format!("# Apply changes with `oxikube up`. `oxikube config show` lists all keys.\napiVersion: {API_VERSION}\nkind: {KIND}\n{entries}")
}

/// Values are written as JSON, which is YAML without implicit typing.
fn entry(name: &str, value: &Value) -> String {
    match value {
        Value::Object(_) => format!("---\n{value:#}\n"),
        Value::Array(items) if !items.is_empty() => items.iter().fold(format!("{name}:\n"), |text, item| format!("{text}  - {item}\n")),
        _ => format!("{name}: {value}\n"),
    }
}

//! The syntax of one configuration file: reads its entries, and edits them without disturbing the operator's comments and other keys.

use std::ops::Range;

use serde_json::Value;
use yaml::Dialect;

use super::Problem;
use super::keys::KINDS;

const API_VERSION: &str = "oxikube.io/v1";
const KIND: &str = "Config";

/// A problem and its line, counted from 1.
type Located = (usize, Problem);

/// A top-level key as it is written, or a document of one of upstream's kinds.
#[derive(Clone)]
pub struct Entry {
    pub name: String,
    pub value: Value,
    pub line: usize,
}

/// YAML's line breaks are LF, CRLF and CR.
fn lines(text: &str) -> Vec<&str> {
    text.trim_start_matches('\u{feff}').lines().flat_map(|line| line.strip_suffix('\r').unwrap_or(line).split('\r')).collect()
}

/// The line ranges of the YAML documents, with their contents.
fn documents(lines: &[&str]) -> Result<Vec<(Range<usize>, Value)>, Located> {
    let is_separator = |line: &str| line.split('#').next().is_some_and(|line| line.trim_end() == "---");
    let (mut documents, mut start) = (Vec::new(), 0);
    for part in lines.split(|line| is_separator(line)) {
        // Padding makes the parser's line numbers those of the file.
        let content = part.iter().map(|line| if line.starts_with("%YAML") || line.trim().is_empty() { "" } else { line });
        let text = content.fold("\n".repeat(start), |text, line| text + line + "\n");
        let value = document(&text)
            .map_err(|error| (error.line.min(start + part.len()), Problem::Syntax(error.problem.to_string() + &syntax_hint(&text))))?;
        if !value.is_null() {
            documents.push((start..start + part.len(), value));
        }
        start += part.len() + 1;
    }
    Ok(documents)
}

/// Settings keep the spelling of their values until the key decides on a type.
fn document(text: &str) -> Result<Value, yaml::Error> {
    let value = yaml::value(text)?;
    if kind(&value) != KIND {
        return Ok(value);
    }
    Ok(yaml::documents(text, Dialect::Typed)?.into_iter().map(|document| document.value).find(|value| !value.is_null()).unwrap_or_default())
}

fn is_blank(line: &str) -> bool {
    line.trim().is_empty() || line.trim_start().starts_with('#')
}

fn kind(document: &Value) -> &str {
    document["kind"].as_str().unwrap_or(KIND)
}

pub fn is_kind(name: &str) -> bool {
    KINDS.iter().any(|(known, _)| *known == name)
}

/// The lines of a top-level key and its value.
fn block(lines: &[&str], document: &Range<usize>, key: &str) -> Option<Range<usize>> {
    let is_key = |line: &str| line.split_once(':').is_some_and(|(name, _)| name.trim().trim_matches(['"', '\'']) == key);
    let start = document.clone().find(|at| is_key(lines[*at]))?;
    let rest = (start + 1..document.end).take_while(|at| is_blank(lines[*at]) || lines[*at].starts_with([' ', '\t', '-', ']']));
    Some(start..rest.filter(|at| !is_blank(lines[*at])).last().unwrap_or(start) + 1)
}

/// In the order of the file.
pub fn parse(text: &str) -> Result<Vec<Entry>, Located> {
    let lines = lines(text);
    let (mut entries, mut seen) = (Vec::new(), Vec::new());
    for (range, document) in documents(&lines)? {
        let line = |key: &str| block(&lines, &range, key).map_or(range.start, |block| block.start) + 1;
        let fields = document.as_object().ok_or((range.start + 1, Problem::Syntax("expected lines of `key: value`".into())))?;
        let kind = kind(&document).to_owned();
        if seen.contains(&kind) {
            return Err((line("kind"), Problem::DuplicateKind(kind)));
        }
        seen.push(kind.clone());
        if is_kind(&kind) {
            entries.push(Entry { name: kind, value: document.clone(), line: line("kind") });
            continue;
        }
        if kind != KIND {
            return Err((line("kind"), Problem::UnknownKind(kind)));
        }
        if let Some(version) = fields.get("apiVersion").filter(|version| *version != API_VERSION) {
            return Err((line("apiVersion"), Problem::Version { found: version.to_string(), supported: API_VERSION }));
        }
        for (name, value) in fields.iter().filter(|(name, _)| !matches!(name.as_str(), "apiVersion" | "kind")) {
            if is_kind(name.trim_end_matches('+')) {
                return Err((line(name), Problem::Syntax(format!("a {name} is a document of its own, after `---`"))));
            }
            entries.push(Entry { name: name.clone(), value: value.clone(), line: line(name) });
        }
    }
    entries.sort_by_key(|entry| entry.line);
    Ok(entries)
}

/// A valid file, with the entry `old` removed and `new` in its place, or else at the end of the settings.
pub fn replace(text: &str, old: &str, new: Option<(&str, &Value)>) -> String {
    let contents = |entries: Vec<Entry>| entries.into_iter().map(|entry| (entry.name, entry.value)).collect::<serde_json::Map<_, _>>();
    let mut wanted = contents(parse(text).unwrap_or_default());
    wanted.remove(old);
    wanted.extend(new.map(|(name, value)| (name.to_owned(), value.clone())));
    let edited = edit(text, old, &new.map(|(name, value)| entry(name, value)).unwrap_or_default());
    // Flow style and anchors defeat a line-based edit; such a file is written anew. So is an empty one, which would count as truncated.
    edited.filter(|text| !text.trim().is_empty() && parse(text).is_ok_and(|entries| contents(entries) == wanted)).unwrap_or_else(|| {
        let (kinds, settings): (Vec<_>, Vec<_>) = wanted.iter().partition(|(name, _)| is_kind(name));
        settings.into_iter().chain(kinds).fold(header(), |text, (name, value)| text + &entry(name, value))
    })
}

fn edit(text: &str, name: &str, new: &str) -> Option<String> {
    let mut lines = lines(text);
    let documents = documents(&lines).ok()?;
    let find = |wanted: &str| documents.iter().find(|(_, document)| kind(document) == wanted).map(|(range, _)| range.clone());
    let (range, new) = match find(KIND) {
        _ if is_kind(name) => (find(name).map(|document| document.start.saturating_sub(1)..document.end)?, new.to_owned()),
        Some(document) => (block(&lines, &document, name).unwrap_or(document.end..document.end), new.to_owned()),
        None => (0..0, header() + new + if documents.is_empty() { "" } else { "---\n" }),
    };
    lines.splice(range, new.lines());
    let newline = if text.contains("\r\n") { "\r\n" } else { "\n" };
    Some(lines.join(newline) + newline)
}

pub fn header() -> String {
    format!("# Apply changes with `oxikube up`. `oxikube config show` lists all keys.\napiVersion: {API_VERSION}\nkind: {KIND}\n")
}

/// Values are written as JSON, which is YAML without implicit typing.
fn entry(name: &str, value: &Value) -> String {
    match value {
        _ if is_kind(name) => format!("---\n{value:#}\n"),
        Value::Array(items) if !items.is_empty() => items.iter().fold(format!("{name}:\n"), |text, item| format!("{text}  - {item}\n")),
        _ => format!("{name}: {value}\n"),
    }
}

/// What to add to a syntax error in `text`, whose cause may be invisible or lines away from where the parser stops.
pub fn syntax_hint(text: &str) -> String {
    let hint = |(at, line): (usize, &str)| {
        let cause = match line.split('#').next()? {
            code if code.contains('\u{a0}') => "has a no-break space",
            code if code.trim_start_matches(' ').starts_with('\t') => "is indented with a tab",
            code if code.starts_with("```") => "is a Markdown fence",
            _ => return None,
        };
        Some(format!(" (line {} {cause})", at + 1))
    };
    text.lines().enumerate().find_map(hint).unwrap_or_default()
}

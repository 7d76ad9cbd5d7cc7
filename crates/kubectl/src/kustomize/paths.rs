//! Field paths such as `spec.ports.[name=web].port`, which may continue into JSON or YAML inside a string.

use anyhow::Result;
use regex::Regex;
use serde_json::{Value, json};

use super::config::Change;
use super::resource::{is_scalar, text};
use crate::output;

/// Splits at separators that are neither escaped nor inside a bracketed step.
pub fn split(path: &str, separator: char) -> Vec<String> {
    let mut steps: Vec<String> = Vec::new();
    for piece in path.split(separator) {
        match steps.last_mut().filter(|last| last.ends_with('\\') || last.starts_with('[') && !last.ends_with(']')) {
            Some(last) => *last = format!("{}{separator}{piece}", last.strip_suffix('\\').unwrap_or(last)),
            None => steps.push(piece.to_owned()),
        }
    }
    steps.retain(|step| !step.is_empty());
    steps
}

fn bracketed(step: &str) -> Option<&str> {
    step.strip_prefix('[')?.strip_suffix(']')
}

/// The key and value of `[key=value]`. The key is empty for a list of scalars.
fn filter(step: &str) -> Option<(&str, &str)> {
    bracketed(step)?.split_once('=')
}

fn key_of(item: &Value, key: &str) -> Option<String> {
    if key.is_empty() { Some(text(item)) } else { item.get(key).map(text) }
}

fn index(step: &str, length: usize) -> Option<usize> {
    if step == "-" { length.checked_sub(1) } else { step.parse().ok() }
}

/// Reads one field. Filters match exactly.
pub fn get<'a>(object: &'a Value, path: &str) -> Option<&'a Value> {
    split(path, '.').iter().try_fold(object, |value, step| match (value, filter(step)) {
        (Value::Array(items), Some((key, wanted))) => items.iter().find(|item| key_of(item, key).as_deref() == Some(wanted)),
        (Value::Array(items), None) => items.get(index(step, items.len())?),
        _ => value.get(bracketed(step).unwrap_or(step)),
    })
}

/// Changes all matching fields. As upstream, filters are unanchored regular expressions here.
pub fn visit(value: &mut Value, path: &[String], create: bool, change: &mut Change<'_>) -> Result<()> {
    let Some((step, rest)) = path.split_first() else { return change(value) };
    if create && value.is_null() {
        *value = if filter(step).is_some() || step.parse::<usize>().is_ok() || step == "*" { json!([]) } else { json!({}) };
    }
    match value {
        Value::Array(items) => {
            select(items, step, create)?.into_iter().try_for_each(|index| visit(&mut items[index], rest, create, change))
        }
        Value::Object(fields) => {
            let name = bracketed(step).unwrap_or(step);
            let child = if create { Some(fields.entry(name).or_insert(Value::Null)) } else { fields.get_mut(name) };
            child.map_or(Ok(()), |child| visit(child, rest, create, change))
        }
        Value::String(embedded) => {
            let Some(document) = structured(embedded) else { return Ok(()) };
            let mut changed = document.value.clone();
            visit(&mut changed, path, create, change)?;
            *embedded = rewritten(embedded, &document, &changed);
            Ok(())
        }
        _ => Ok(()),
    }
}

fn select(items: &mut Vec<Value>, step: &str, create: bool) -> Result<Vec<usize>> {
    let all = 0..items.len();
    let (mut found, new): (Vec<_>, _) = if let Some((key, wanted)) = filter(step) {
        let pattern = Regex::new(wanted)?;
        let found = all.filter(|index| key_of(&items[*index], key).is_some_and(|value| pattern.is_match(&value))).collect();
        (found, Some(if key.is_empty() { unquoted(wanted) } else { json!({key: unquoted(wanted)}) }))
    } else {
        let wanted = index(step, items.len());
        (all.filter(|index| step == "*" || wanted == Some(*index)).collect(), (wanted == Some(items.len())).then_some(Value::Null))
    };
    if let Some(new) = new.filter(|_| create && found.is_empty()) {
        found.push(items.len());
        items.push(new);
    }
    Ok(found)
}

/// What the text means in YAML without quotes.
pub fn unquoted(text: &str) -> Value {
    yaml::plain(text, yaml::Dialect::Kustomize).unwrap_or_else(|| text.into())
}

fn structured(text: &str) -> Option<yaml::Document> {
    let [document] = <[_; 1]>::try_from(yaml::documents(text, yaml::Dialect::Kustomize).ok()?).ok()?;
    (!is_scalar(&document.value)).then_some(document)
}

/// Embedded YAML keeps its comments and order if only scalars have changed.
fn rewritten(original: &str, document: &yaml::Document, changed: &Value) -> String {
    if original.trim_start().starts_with(['{', '[']) {
        let is_indented = original.contains('\n') && original.contains("  ");
        return if is_indented { output::json::ordered(changed, "  ", &[]) } else { output::json::compact(changed) };
    }
    let mut edited = original.to_owned();
    for source in document.sources.iter().rev() {
        let new = changed.pointer(&source.pointer).filter(|new| Some(*new) != document.value.pointer(&source.pointer));
        let Some((new, span)) = new.zip(source.span.clone().filter(|span| edited.get(span.clone()).is_some())) else { continue };
        let spelling = match edited[span.clone()].chars().next() {
            Some('\'') => format!("'{}'", text(new).replace('\'', "''")),
            _ if source.is_plain && unquoted(&text(new)) == *new => text(new),
            _ => new.to_string(),
        };
        edited.replace_range(span, &spelling);
    }
    let is_right = structured(edited.trim()).is_some_and(|document| document.value == *changed);
    if is_right { edited.trim().to_owned() } else { output::yaml::text(changed) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn separators_can_be_escaped_or_bracketed() {
        assert_eq!(split(".spec.ports.[name=a.b].port", '.'), ["spec", "ports", "[name=a.b]", "port"]);
        assert_eq!(split(r"labels.a\.b.[c.d/e]", '.'), ["labels", "a.b", "[c.d/e]"]);
        assert_eq!(split(r"items[]/a\/b", '/'), ["items[]", "a/b"]);
    }
}

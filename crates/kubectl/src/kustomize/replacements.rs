//! `replacements`: a value of one resource, put into others.

use anyhow::{Result, anyhow};
use serde_json::{Value, json};

use super::fields::{FieldOptions, Replacement, Selector};
use super::resource::{Matcher, Resource, id};

pub fn apply(replacement: &Replacement, resources: &mut [Resource]) -> Result<()> {
    let value = source(replacement, resources)?;
    for target in &replacement.targets {
        let select = target.select.as_ref().ok_or_else(|| anyhow!("target must specify resources to select"))?;
        let matcher = Matcher::new(select)?;
        let rejects = target.reject.iter().map(Matcher::new).collect::<Result<Vec<_>>>()?;
        let default = ["metadata.name".to_owned()];
        let paths = if target.field_paths.is_empty() { &default[..] } else { &target.field_paths };
        for resource in
            resources.iter_mut().filter(|resource| matcher.selects(resource) && !rejects.iter().any(|reject| reject.selects(resource)))
        {
            for path in paths {
                let parts = parts(path);
                let mut count = 0;
                walk(&mut resource.object, &parts, &[], target.options.create, &mut |place, is_text| {
                    count += 1;
                    put(place, &value, &target.options, is_text)
                })?;
                if count == 0 {
                    return Err(anyhow!("unable to find field {path:?} in replacement target"));
                }
            }
            resource.check()?;
            resource.note();
        }
    }
    Ok(())
}

/// The value that is put elsewhere.
fn source(replacement: &Replacement, resources: &mut [Resource]) -> Result<Value> {
    let Some(source) = &replacement.source else {
        return replacement
            .source_value
            .clone()
            .map(Value::from)
            .ok_or_else(|| anyhow!("replacements must specify a source and at least one target"));
    };
    let selector = Selector {
        group: source.group.clone(),
        version: source.version.clone(),
        kind: source.kind.clone(),
        name: regex::escape(&source.name),
        namespace: regex::escape(&source.namespace),
        ..Selector::default()
    };
    let name = id(&source.group, &source.version, &source.kind, &source.name, &source.namespace);
    let matcher = Matcher::new(&selector)?;
    let mut found: Vec<&mut Resource> = resources.iter_mut().filter(|resource| matcher.selects(resource)).collect();
    let resource = match found.len() {
        0 => return Err(anyhow!("nothing selected by {name}")),
        1 => found.remove(0),
        _ => return Err(anyhow!("multiple matches for selector {name}")),
    };
    let path = if source.field_path.is_empty() { "metadata.name" } else { &source.field_path };
    let mut value = None;
    walk(&mut resource.object.clone(), &parts(path), &[], false, &mut |place, _| {
        value.get_or_insert_with(|| place.clone());
        Ok(())
    })?;
    let value = value.ok_or_else(|| anyhow!("fieldPath `{path}` is missing for replacement source {name}"))?;
    if source.options.delimiter.is_empty() {
        return Ok(value);
    }
    let text = text(&value);
    let part = usize::try_from(source.options.index).ok().and_then(|index| text.split(&source.options.delimiter).nth(index));
    part.map(Value::from).ok_or_else(|| anyhow!("options.index {} is out of bounds for value {text}", source.options.index))
}

fn text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

/// `spec.ports.[name=a].port`, `metadata.labels.a\.b` and `metadata.labels.[a.b/c]` in their parts.
fn parts(path: &str) -> Vec<String> {
    let (mut parts, mut part, mut is_in_brackets) = (Vec::new(), String::new(), false);
    let mut letters = path.chars().peekable();
    while let Some(letter) = letters.next() {
        match letter {
            '\\' if letters.peek() == Some(&'.') => part.extend(letters.next()),
            '.' if !is_in_brackets => parts.push(std::mem::take(&mut part)),
            _ => {
                is_in_brackets = is_in_brackets && letter != ']' || letter == '[';
                part.push(letter);
            }
        }
    }
    parts.push(part);
    parts.retain(|part| !part.is_empty());
    parts
}

type Change<'a> = dyn FnMut(&mut Value, bool) -> Result<()> + 'a;

/// Calls `change` with each value at a path, and whether it can only be text.
fn walk(value: &mut Value, parts: &[String], above: &[&str], create: bool, change: &mut Change<'_>) -> Result<()> {
    let Some((part, rest)) = parts.split_first() else {
        return change(value, matches!(above, [.., "labels" | "annotations", _]));
    };
    let inner = part.strip_prefix('[').and_then(|part| part.strip_suffix(']'));
    let mut path = above.to_vec();
    path.push(inner.unwrap_or(part));
    let wanted = inner.and_then(|inner| inner.split_once('='));
    if create && value.is_null() {
        *value = if wanted.is_some() || part.parse::<usize>().is_ok() { json!([]) } else { json!({}) };
    }
    match value {
        Value::Array(items) => {
            let is_wanted = |item: &Value| {
                wanted.is_some_and(|(key, wanted)| {
                    item.get(key).or(key.is_empty().then_some(item)).is_some_and(|known| text(known) == wanted)
                })
            };
            match wanted {
                Some(("", wanted)) if create && !items.iter().any(is_wanted) => items.push(wanted.into()),
                Some((key, wanted)) if create && !items.iter().any(is_wanted) => items.push(json!({key: wanted})),
                None if create && part.parse() == Ok(items.len()) => items.push(Value::Null),
                _ => {}
            }
            let count = items.len();
            for (index, item) in items.iter_mut().enumerate() {
                if is_wanted(item) || part == "*" || part.parse() == Ok(index) || (part == "-" && index + 1 == count) {
                    walk(item, rest, &path, create, change)?;
                }
            }
            Ok(())
        }
        Value::Object(fields) => {
            let name = inner.unwrap_or(part);
            if create && !fields.contains_key(name) {
                fields.insert(name.to_owned(), Value::Null);
            }
            match fields.get_mut(name) {
                Some(below) => walk(below, rest, &path, create, change),
                None => Ok(()),
            }
        }
        _ => Ok(()),
    }
}

/// Writes a value into its place, which keeps its type.
fn put(place: &mut Value, value: &Value, options: &FieldOptions, is_text: bool) -> Result<()> {
    if !options.delimiter.is_empty() {
        let known = place
            .as_str()
            .or(place.is_null().then_some(""))
            .ok_or_else(|| anyhow!("delimiter option can only be used with scalar nodes"))?;
        let mut parts: Vec<String> = known.split(&options.delimiter).map(str::to_owned).collect();
        match usize::try_from(options.index) {
            Err(_) => parts.insert(0, text(value)),
            Ok(index) if index >= parts.len() => parts.push(text(value)),
            Ok(index) => parts[index] = text(value),
        }
        *place = parts.join(&options.delimiter).into();
        return Ok(());
    }
    *place = match (&*place, value) {
        (Value::String(_), Value::Number(_) | Value::Bool(_)) => text(value).into(),
        (Value::Number(_) | Value::Bool(_), Value::String(text)) => serde_json::from_str(text).unwrap_or_else(|_| value.clone()),
        (Value::Null, Value::Number(_) | Value::Bool(_)) if is_text => text(value).into(),
        _ => value.clone(),
    };
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_have_parts() {
        assert_eq!(parts("spec.ports.[name=a.b].port"), ["spec", "ports", "[name=a.b]", "port"]);
        assert_eq!(parts(r"metadata.labels.a\.b"), ["metadata", "labels", "a.b"]);
        assert_eq!(parts("metadata.labels.[a.b/c]"), ["metadata", "labels", "[a.b/c]"]);
    }
}

//! `replacements`: copies a field of one resource into others.

use anyhow::{Context, Result, anyhow, bail, ensure};
use serde_json::Value;

use super::fields::{FieldOptions, Replacement, Source};
use super::loader::Loader;
use super::paths;
use super::resource::{Gvk, Id, Resource, is_empty, is_scalar, or, text};
use super::select::Matcher;
use crate::parse;

const DEFAULT_PATH: &str = "metadata.name";

pub fn run(replacement: &Replacement, resources: &mut [Resource], loader: &Loader<'_>) -> Result<()> {
    let path = &replacement.path;
    if path.is_empty() {
        return apply(replacement, resources);
    }
    ensure!(replacement.source.is_none() && replacement.targets.is_empty(), "cannot specify both path and inline replacement");
    for value in parse::values(&loader.read(path)?) {
        let value = value.map_err(|error| anyhow!("{path}: {error}"))?;
        for entry in value.as_array().map_or(std::slice::from_ref(&value), Vec::as_slice) {
            apply(&yaml::ignoring_unknown(entry).with_context(|| path.clone())?, resources)?;
        }
    }
    Ok(())
}

fn apply(replacement: &Replacement, resources: &mut [Resource]) -> Result<()> {
    let value = match (&replacement.source, &replacement.source_value) {
        (Some(source), None) => read(source, resources)?,
        (None, Some(value)) => value.as_str().into(),
        (None, None) => bail!("replacements must specify a source and at least one target"),
        _ => bail!("source and sourceValue are mutually exclusive"),
    };
    for target in &replacement.targets {
        let select = Matcher::new(target.select.as_ref().context("target must specify resources to select")?)?;
        let rejects = target.reject.iter().map(Matcher::new).collect::<Result<Vec<_>>>()?;
        let is_target = |one: &&mut Resource| select.is_replacement_target(one) && !rejects.iter().any(|reject| reject.rejects(one));
        for resource in resources.iter_mut().filter(is_target) {
            for path in target.field_paths.iter().map(String::as_str).chain(target.field_paths.is_empty().then_some(DEFAULT_PATH)) {
                write(resource, path, &value, &target.options)?;
            }
        }
    }
    Ok(())
}

fn read(source: &Source, resources: &[Resource]) -> Result<Value> {
    let Source { group, version, kind, name, namespace, field_path, options } = source;
    let wanted = Id { gvk: Gvk { group, version, kind }, name, namespace, is_cluster_scoped: false };
    let is_source = |id: Id<'_>| {
        wanted.gvk.selects(id.gvk) && or(name, id.name) == id.name && (namespace.is_empty() || or(id.namespace, "default") == namespace)
    };
    let resource = match resources.iter().filter(|resource| resource.ids().any(is_source)).collect::<Vec<_>>()[..] {
        [] => bail!("nothing selected by {wanted}"),
        [resource] => resource,
        _ => bail!("multiple matches for selector {wanted}"),
    };
    let path = or(field_path, DEFAULT_PATH);
    let value = paths::get(&resource.object, path).filter(|value| !is_empty(value));
    let value = value.with_context(|| format!("fieldPath `{path}` is missing for replacement source {wanted}"))?;
    if options.delimiter.is_empty() {
        return Ok(value.clone());
    }
    let parts = parts(value, options)?;
    let part = usize::try_from(options.index).ok().and_then(|index| parts.get(index));
    Ok(part.with_context(|| format!("options.index {} is out of bounds for `{path}` of {wanted}", options.index))?.as_str().into())
}

fn parts(value: &Value, options: &FieldOptions) -> Result<Vec<String>> {
    ensure!(is_scalar(value), "delimiter option can only be used with scalar nodes");
    Ok(text(value).split(&options.delimiter).map(str::to_owned).collect())
}

fn write(resource: &mut Resource, path: &str, value: &Value, options: &FieldOptions) -> Result<()> {
    let steps = paths::split(path, '.');
    let needs_string = matches!(&steps[..], [.., map, _] if map == "labels" || map == "annotations");
    let mut is_found = false;
    let result = paths::visit(&mut resource.object, &steps, options.create, &mut |field| {
        is_found = true;
        *field = replaced(field, value, options, needs_string)?;
        Ok(())
    });
    result.with_context(|| format!("replacing {path:?} in {}", resource.id()))?;
    ensure!(is_found, "unable to find field {path:?} in replacement target {}", resource.id());
    Ok(())
}

/// A string field stays a string. Other scalar fields, including new ones, get their type from the text.
fn replaced(old: &Value, value: &Value, options: &FieldOptions, needs_string: bool) -> Result<Value> {
    let new = if !options.delimiter.is_empty() {
        let (mut parts, part) = (parts(old, options)?, text(value));
        match usize::try_from(options.index) {
            Err(_) => parts.insert(0, part),
            Ok(index) if index >= parts.len() => parts.push(part),
            Ok(index) => parts[index] = part,
        }
        parts.join(&options.delimiter)
    } else if is_scalar(old) && is_scalar(value) {
        text(value)
    } else {
        return Ok(value.clone());
    };
    Ok(if needs_string || old.is_string() { new.into() } else { paths::unquoted(&new) })
}

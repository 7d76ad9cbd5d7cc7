//! `patches`, and the older `patchesStrategicMerge` and `patchesJson6902`.

use anyhow::{Result, anyhow};
use kinds::facts::{Field, ListType};
use kinds::patch::DIRECTIVE;
use kinds::patch::json_patch;
use kinds::schema::Schema;
use serde_json::{Map, Value};

use super::fields::{PatchOptions, Selector};
use super::resource::{Matcher, Resource, meant, restore};
use crate::parse::{Yaml, values};

/// Applies a text that is one or more strategic patches, or a JSON patch.
pub fn apply(text: &str, target: Option<&Selector>, options: PatchOptions, resources: &mut Vec<Resource>) -> Result<()> {
    let values = values(text.as_bytes(), Yaml::New).into_iter().collect::<Result<Vec<Value>, _>>();
    let values = values.map_err(|error| anyhow!("unable to parse SM or JSON patch from [{text}]: {error}"))?;
    for patch in &values {
        if let Some(patch) = patch.as_array() {
            let target = target.ok_or_else(|| anyhow!("must specify a target for patch {text}"))?;
            operations(patch, target, resources)?;
        } else {
            strategic(patch, target, options, resources)?;
        }
    }
    Ok(())
}

fn operations(patch: &[Value], target: &Selector, resources: &mut [Resource]) -> Result<()> {
    let matcher = Matcher::new(target)?;
    for resource in resources.iter_mut().filter(|resource| matcher.selects(resource)) {
        // Patches add to the annotations without making them first: upstream keeps notes of its own there.
        if resource.object["metadata"]["annotations"].is_null() {
            resource.object["metadata"]["annotations"] = Map::new().into();
        }
        let patched = json_patch(&resource.object, &serde_json::to_vec(patch)?);
        resource.object = patched.map_err(|error| anyhow!("patching {}: {error}", resource.id()))?;
        resource.check()?;
        resource.note();
    }
    Ok(())
}

fn strategic(patch: &Value, target: Option<&Selector>, options: PatchOptions, resources: &mut Vec<Resource>) -> Result<()> {
    if !patch.is_object() || !(patch["metadata"].is_null() || patch["metadata"].is_object()) {
        return Err(anyhow!("a strategic merge patch and its metadata must be objects: {patch}"));
    }
    let matcher = target.map(Matcher::new).transpose()?;
    let found = match &matcher {
        Some(matcher) => (0..resources.len()).filter(|at| matcher.selects(&resources[*at])).collect(),
        None => meant(resources, patch),
    };
    if matcher.is_none() {
        let count = found.len();
        let id = Resource::new(patch.clone()).id();
        if count == 0 {
            return Err(anyhow!(
                "no resource matches strategic merge patch {id:?}: no matches for Id {id}; failed to find unique target for patch {id}"
            ));
        }
        if count > 1 {
            return Err(anyhow!("multiple matches for Id {id}; failed to find unique target for patch {id}"));
        }
    }
    if patch[DIRECTIVE] == "delete" {
        found.into_iter().rev().for_each(|at| _ = resources.remove(at));
        return Ok(());
    }
    for at in found {
        let resource = &mut resources[at];
        let (old, schema) = (resource.object.clone(), resource.schema().and_then(Schema::of));
        merge(&mut resource.object, patch, schema);
        // With a target, what a patch says that it is means nothing.
        restore(&mut resource.object, "apiVersion", &old["apiVersion"]);
        restore(&mut resource.object["metadata"], "namespace", &old["metadata"]["namespace"]);
        if !options.allow_name_change {
            resource.object["metadata"]["name"] = old["metadata"]["name"].clone();
        }
        if !options.allow_kind_change {
            resource.object["kind"] = old["kind"].clone();
        }
        resource.check()?;
        resource.note();
    }
    Ok(())
}

/// Merges as kustomize does: items of a patch stand before those that it does not name.
fn merge(value: &mut Value, patch: &Value, schema: Option<Schema<'static>>) {
    let (Some(fields), Some(changes)) = (value.as_object_mut(), patch.as_object()) else {
        *value = cleaned(patch);
        return;
    };
    if changes.get(DIRECTIVE).is_some_and(|directive| directive == "replace") {
        *value = cleaned(patch);
        return;
    }
    for (key, change) in changes.iter().filter(|(key, _)| *key != DIRECTIVE) {
        let below = schema.and_then(|schema| schema.child(key)).map(|(below, _)| below);
        if change.is_null() || change[DIRECTIVE] == "delete" || is_told(change.as_array().map_or(&[], Vec::as_slice), "delete") {
            fields.remove(key);
            continue;
        }
        match (fields.get_mut(key), change) {
            (Some(Value::Array(items)), Value::Array(changes)) => merge_list(items, changes, below),
            (Some(known), Value::Object(_)) => merge(known, change, below),
            // Such a text stood in quotes, which stay.
            (Some(Value::String(known)), Value::Number(_) | Value::Bool(_)) if known.parse::<bool>().is_ok() || is_number(known) => {
                *known = change.to_string();
            }
            _ => _ = fields.insert(key.clone(), cleaned(change)),
        }
    }
}

fn is_number(text: &str) -> bool {
    text.parse::<f64>().is_ok_and(f64::is_finite)
}

/// An item that is only a directive speaks of its whole list.
fn is_bare(item: &Value) -> bool {
    item.as_object().is_some_and(|fields| fields.len() == 1 && fields.contains_key(DIRECTIVE))
}

fn is_told(items: &[Value], directive: &str) -> bool {
    items.iter().any(|item| is_bare(item) && item[DIRECTIVE] == directive)
}

fn cleaned_list(items: &[Value]) -> Vec<Value> {
    items.iter().filter(|item| !is_bare(item) && item[DIRECTIVE] != "delete").map(cleaned).collect()
}

fn merge_list(items: &mut Vec<Value>, changes: &[Value], schema: Option<Schema<'static>>) {
    let field = if let Some(Schema::Built { field, .. }) = schema { field } else { None };
    let Some(field) = field.filter(|field| field.strategy.merge && !is_told(changes, "replace")) else {
        *items = cleaned_list(changes);
        return;
    };
    let mut merged = Vec::with_capacity(items.len() + changes.len());
    for change in changes.iter().filter(|change| !is_bare(change)) {
        let at = items.iter().position(|item| is_same(item, change, field));
        if change.get(DIRECTIVE).is_some_and(|directive| directive == "delete") {
            at.map(|at| items.remove(at));
            continue;
        }
        match at.map(|at| items.remove(at)) {
            Some(mut item) => {
                merge(&mut item, change, schema.map(Schema::item));
                merged.push(item);
            }
            None => merged.push(cleaned(change)),
        }
    }
    merged.append(items);
    *items = merged;
}

/// Whether two items are the same one. What a patch does not say of an item's keys does not count.
fn is_same(item: &Value, change: &Value, field: &Field) -> bool {
    let Some(key) = field.merge_key.filter(|_| change.is_object()) else { return item == change };
    let others: &[&str] = if let ListType::Map(names) = &field.list { names } else { &[] };
    let agrees = |name: &&str| match (item.get(*name), change.get(*name)) {
        (Some(known), Some(wanted)) => known == wanted,
        // The protocol of a port is TCP where it is not said.
        (None, Some(wanted)) => wanted == "TCP",
        _ => true,
    };
    item.get(key) == change.get(key) && others.iter().all(agrees)
}

/// What is new, without directives and without fields that are to go.
fn cleaned(value: &Value) -> Value {
    match value {
        Value::Object(fields) => {
            let kept = fields.iter().filter(|(key, value)| *key != DIRECTIVE && !value.is_null());
            Value::Object(kept.map(|(key, value)| (key.clone(), cleaned(value))).collect::<Map<_, _>>())
        }
        Value::Array(items) => cleaned_list(items).into(),
        other => other.clone(),
    }
}

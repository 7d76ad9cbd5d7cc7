//! Strategic merge patches, which know the keys of lists (apimachinery/pkg/util/strategicpatch). `kinds::patch` is the other side: it applies them.

use anyhow::{Result, anyhow};
use kinds::patch::{DELETE_ITEMS, DIRECTIVE, MergePoint, RETAIN_KEYS, SET_ORDER};
use serde_json::{Value, json};

use super::Object;

/// What a comparison looks for.
#[derive(Clone, Copy)]
struct Search {
    deletions: bool,
    changes: bool,
}

/// What turns `old` into `new`.
pub fn between(old: &Value, new: &Value, schema: &str) -> Result<Value> {
    let search = Search { deletions: true, changes: true };
    Ok(Value::Object(maps(&object(old), &object(new), place(schema)?, search, false)?))
}

/// What `modified` adds to and changes in `live`, and what it no longer has of `original`.
pub fn towards(original: &Value, modified: &Value, live: &Value, schema: &str) -> Result<Value> {
    let (place, modified) = (place(schema)?, object(modified));
    let changes = maps(&object(live), &modified, place, Search { deletions: false, changes: true }, false)?;
    let deletions = maps(&object(original), &modified, place, Search { deletions: true, changes: false }, false)?;
    Ok(Value::Object(joined(deletions, changes, place)))
}

fn place(schema: &str) -> Result<MergePoint> {
    MergePoint::of(schema).ok_or_else(|| anyhow!("{schema} is not a known type"))
}

fn object(value: &Value) -> Object {
    value.as_object().cloned().unwrap_or_default()
}

fn maps(old: &Object, new: &Object, place: MergePoint, search: Search, retains: bool) -> Result<Object> {
    let mut patch = Object::new();
    for (key, value) in new {
        let below = place.child(key);
        match (old.get(key), value) {
            (Some(Value::Object(before)), Value::Object(after)) if !below.strategy.replace => {
                let inner = maps(before, after, below, search, below.strategy.retain_keys)?;
                if !inner.is_empty() {
                    patch.insert(key.clone(), Value::Object(inner));
                }
            }
            (Some(Value::Array(before)), Value::Array(after)) if below.strategy.merge => {
                lists(key, before, after, below, search, &mut patch)?
            }
            (before, value) if search.changes && before != Some(value) => _ = patch.insert(key.clone(), value.clone()),
            _ => {}
        }
    }
    let mut gone = old.iter().filter(|(key, value)| !value.is_null() && !new.contains_key(*key)).map(|(key, _)| key).peekable();
    let kept: Vec<Value> = new.iter().filter(|(_, value)| !value.is_null()).map(|(key, _)| key.as_str().into()).collect();
    if retains && !kept.is_empty() && (!patch.is_empty() || gone.peek().is_some()) {
        patch.insert(RETAIN_KEYS.into(), Value::Array(kept));
    }
    if search.deletions {
        patch.extend(gone.map(|key| (key.clone(), Value::Null)));
    }
    Ok(patch)
}

/// Adds to the patch what differs in a list that is merged: its items, those that go, and the order.
fn lists(key: &str, old: &[Value], new: &[Value], place: MergePoint, search: Search, patch: &mut Object) -> Result<()> {
    if old.is_empty() {
        if search.changes && !new.is_empty() {
            patch.insert(key.to_owned(), Value::Array(new.to_vec()));
        }
        return Ok(());
    }
    let has_maps = old.iter().chain(new).any(Value::is_object);
    let (items, removed, order) = match place.merge_key.filter(|_| has_maps) {
        Some(name) => {
            let items = keyed(old, new, name, place, search)?;
            let is_same_order = old.len() == new.len() && old.iter().zip(new).all(|(old, new)| old.get(name) == new.get(name));
            let is_told = !items.is_empty() || search.changes && !is_same_order;
            (items, Vec::new(), is_told.then(|| new.iter().map(|item| json!({name: item[name]})).collect::<Vec<_>>()))
        }
        None => {
            let (added, removed) = scalars(old, new, search);
            let is_told = !removed.is_empty() || search.changes && old != new;
            (added, removed, is_told.then(|| new.to_vec()))
        }
    };
    let parts = [("", items), (DELETE_ITEMS, removed), (SET_ORDER, order.unwrap_or_default())];
    patch.extend(
        parts.into_iter().filter(|(_, list)| !list.is_empty()).map(|(prefix, list)| (format!("{prefix}{key}"), Value::Array(list))),
    );
    Ok(())
}

/// Items that a field tells apart, in the new order; those that go come last.
fn keyed(old: &[Value], new: &[Value], name: &str, place: MergePoint, search: Search) -> Result<Vec<Value>> {
    let identity = |item: &Value| match item.get(name) {
        Some(Value::String(text)) => Ok(text.clone()),
        Some(value) => Ok(value.to_string()),
        None => Err(anyhow!("map: {item} does not contain declared merge key: {name}")),
    };
    let mut left = old.iter().map(|item| Ok((identity(item)?, item))).collect::<Result<Vec<_>>>()?;
    let mut items = Vec::new();
    for item in new {
        let key = identity(item)?;
        // Several may have the same key, as two ports of a service with one number: each meets one.
        let Some(at) = left.iter().position(|(known, _)| *known == key) else {
            if search.changes {
                items.push(item.clone());
            }
            continue;
        };
        let (_, before) = left.remove(at);
        let mut inner = maps(&object(before), &object(item), place.item(), search, place.strategy.retain_keys)?;
        if !inner.is_empty() {
            inner.insert(name.to_owned(), item[name].clone());
            items.push(Value::Object(inner));
        }
    }
    if search.deletions {
        items.extend(left.into_iter().map(|(_, item)| json!({name: item[name], DIRECTIVE: "delete"})));
    }
    Ok(items)
}

/// What came, and what went.
fn scalars(old: &[Value], new: &[Value], search: Search) -> (Vec<Value>, Vec<Value>) {
    let without = |list: &[Value], other: &[Value]| {
        let mut left = other.to_vec();
        let mut rest = list.to_vec();
        rest.retain(|item| left.iter().position(|known| known == item).map(|at| left.swap_remove(at)).is_none());
        rest
    };
    let added = if search.changes { without(new, old) } else { Vec::new() };
    let mut removed = if search.deletions { without(old, new) } else { Vec::new() };
    removed.dedup();
    (added, removed)
}

/// Two patches as one.
fn joined(mut patch: Object, more: Object, place: MergePoint) -> Object {
    for (key, value) in more {
        let below = place.child(&key);
        let value = match (patch.remove(&key), value) {
            (Some(Value::Object(known)), Value::Object(value)) if !below.strategy.replace => Value::Object(joined(known, value, below)),
            (Some(Value::Array(known)), Value::Array(value)) if below.strategy.merge => Value::Array(joined_lists(known, value, below)),
            (_, value) => value,
        };
        patch.insert(key, value);
    }
    // The server wants a patch's items in the order that it names.
    let orders: Vec<(String, Vec<Value>)> =
        patch.iter().filter_map(|(key, order)| Some((key.strip_prefix(SET_ORDER)?.to_owned(), order.as_array()?.clone()))).collect();
    for (key, order) in orders {
        let merge_key = place.child(&key).merge_key;
        let rank = |item: &Value| {
            let is_same = |known: &Value| match merge_key.filter(|_| known.is_object()) {
                Some(name) => item.get(DIRECTIVE).is_none() && known.get(name) == item.get(name),
                None => known == item,
            };
            order.iter().position(is_same).unwrap_or(usize::MAX)
        };
        patch.get_mut(&key).and_then(Value::as_array_mut).into_iter().for_each(|items| items.sort_by_key(rank));
    }
    patch
}

fn joined_lists(mut list: Vec<Value>, more: Vec<Value>, place: MergePoint) -> Vec<Value> {
    for item in more {
        let same = |known: &Value| match place.merge_key.filter(|_| item.is_object()) {
            Some(name) => known.get(DIRECTIVE).is_none() && known.get(name) == item.get(name),
            None => *known == item,
        };
        match (list.iter().position(same), item) {
            (Some(at), Value::Object(item)) => {
                let known = object(&list[at]);
                list[at] = Value::Object(joined(known, item, place.item()));
            }
            (Some(_), _) => {}
            (None, item) => list.push(item),
        }
    }
    list
}

#[cfg(test)]
mod tests;

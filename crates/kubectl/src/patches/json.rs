//! JSON merge patches (RFC 7386).

use serde_json::{Map, Value};

/// What turns `old` into `new`.
pub fn between(old: &Value, new: &Value) -> Value {
    let (Value::Object(old), Value::Object(new)) = (old, new) else { return new.clone() };
    let mut patch = Map::new();
    for (key, value) in new {
        match old.get(key) {
            Some(before) if before == value => {}
            Some(before @ Value::Object(_)) if value.is_object() => _ = patch.insert(key.clone(), between(before, value)),
            _ => _ = patch.insert(key.clone(), value.clone()),
        }
    }
    patch.extend(old.keys().filter(|key| !new.contains_key(*key)).map(|key| (key.clone(), Value::Null)));
    Value::Object(patch)
}

/// What `modified` adds to and changes in `live`, and what it no longer has of `original`.
pub fn towards(original: &Value, modified: &Value, live: &Value) -> Value {
    let mut patch = part(between(original, modified), true).unwrap_or_else(|| Value::Object(Map::new()));
    if let Some(changes) = part(between(live, modified), false) {
        join(&mut patch, changes);
    }
    patch
}

/// Of a patch, either what it takes away or all else.
fn part(patch: Value, takes_away: bool) -> Option<Value> {
    match patch {
        Value::Object(fields) if fields.is_empty() => Some(Value::Object(fields)).filter(|_| !takes_away),
        Value::Object(fields) => {
            let fields: Map<_, _> = fields.into_iter().filter_map(|(key, value)| Some((key, part(value, takes_away)?))).collect();
            Some(Value::Object(fields)).filter(|fields| fields != &Value::Object(Map::new()))
        }
        mut value => {
            // A list is stored as it is sent.
            drop_nulls(&mut value);
            Some(value).filter(|value| value.is_null() == takes_away)
        }
    }
}

/// Null says that a field is to go: what is new does not have it.
pub fn drop_nulls(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            fields.retain(|_, value| !value.is_null());
            fields.values_mut().for_each(drop_nulls);
        }
        Value::Array(items) => items.iter_mut().for_each(drop_nulls),
        _ => {}
    }
}

fn join(patch: &mut Value, more: Value) {
    match (patch, more) {
        (Value::Object(patch), Value::Object(more)) => {
            for (key, value) in more {
                join(patch.entry(key).or_insert(Value::Null), value);
            }
        }
        (patch, more) => *patch = more,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_patch_has_what_differs() {
        let old = json!({"a": 1, "b": {"c": 1, "d": [1]}, "e": 1});
        assert_eq!(between(&old, &json!({"a": 1, "b": {"c": 2, "d": [1]}, "f": {}})), json!({"b": {"c": 2}, "e": null, "f": {}}));
        assert_eq!(between(&old, &old), json!({}));
    }

    #[test]
    fn what_others_set_stays() {
        let original = json!({"spec": {"a": 1, "b": 1, "m": {"x": 1}}});
        let modified = json!({"spec": {"a": 2, "c": {}, "m": {}}});
        let live = json!({"spec": {"a": 1, "b": 1, "other": 1, "m": {"x": 1}}, "status": {"ok": true}});
        assert_eq!(towards(&original, &modified, &live), json!({"spec": {"a": 2, "b": null, "c": {}, "m": {"x": null}}}));
        assert_eq!(towards(&original, &original, &live), json!({}));
        assert_eq!(towards(&Value::Null, &original, &live), json!({}));
    }

    #[test]
    fn items_of_lists_lose_their_nulls() {
        let file = json!({"r": [null, {"s": null}]});
        assert_eq!(towards(&file, &file, &json!({"r": [null, {}]})), json!({"r": [null, {}]}));
    }
}

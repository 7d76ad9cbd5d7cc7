//! Whether two patches want the same field to be different things, for `apply --overwrite=false`.

use kinds::patch::{DIRECTIVE, MergePoint, RETAIN_KEYS, SET_ORDER};
use serde_json::Value;

pub fn has(left: &Value, right: &Value, schema: &str) -> bool {
    MergePoint::of(schema).is_some_and(|place| values(left, right, place))
}

fn values(left: &Value, right: &Value, place: MergePoint) -> bool {
    match (left, right) {
        (Value::Object(left), Value::Object(right)) => {
            if left.get(DIRECTIVE) != right.get(DIRECTIVE) {
                return true;
            }
            let is_field = |key: &&String| *key != DIRECTIVE && *key != RETAIN_KEYS && !key.starts_with(SET_ORDER);
            let mut common = left.keys().filter(is_field).filter_map(|key| Some((key, right.get(key)?)));
            common.any(|(key, value)| values(&left[key], value, place.child(key)))
        }
        (Value::Array(left), Value::Array(right)) if place.strategy.merge => {
            let Some(name) = place.merge_key else { return false };
            let meets = |item: &Value| right.iter().find(|other| other.get(name) == item.get(name));
            left.iter().any(|item| meets(item).is_some_and(|other| values(item, other, place.item())))
        }
        _ => left != right,
    }
}

//! JSON patch. Upstream departs from RFC 6902, and scripts and webhooks rely on it: a member that an object lacks counts as null, so it can be
//! replaced, tested and copied; a missing `value` is null; a negative index counts from the end of a list.

use serde_json::Value;

use super::{MAX_JSON_PATCH_OPERATIONS, PatchError, parse};

/// As deep as a JSON parser goes.
const MAX_DEPTH: usize = 128;

/// The `copy` operations of one JSON patch may add so much, ten request bodies, as upstream: each may double the object.
const MAX_COPIED_BYTES: usize = 30 * 1024 * 1024;

pub fn json_patch(current: &Value, patch: &[u8]) -> Result<Value, PatchError> {
    let malformed = |cause: &dyn std::fmt::Display| PatchError::BadRequest(format!("error decoding patch: {cause}"));
    let operations = match parse(patch).map_err(|error| malformed(&error))? {
        // What Go makes of a list to which nothing was appended.
        Value::Null => Vec::new(),
        Value::Array(list) if list.iter().all(Value::is_object) => list,
        _ => return Err(malformed(&"a JSON patch must be a list of operations")),
    };
    if operations.len() > MAX_JSON_PATCH_OPERATIONS {
        return Err(PatchError::TooLarge(operations.len()));
    }
    let mut document = current.clone();
    let mut copied = 0;
    for operation in operations {
        operate(&mut document, operation, &mut copied).map_err(PatchError::Unprocessable)?;
    }
    Ok(document)
}

fn operate(document: &mut Value, mut operation: Value, copied: &mut usize) -> Result<(), String> {
    let given = operation["value"].take();
    let op = operation["op"].as_str().unwrap_or("unknown");
    let text = |field: &str| operation[field].as_str().ok_or_else(|| format!("{op} operation failed to decode {field}: missing value"));
    let missing = |path: &str| format!("{op} operation does not apply: doc is missing path: \"{path}\": missing value");
    let path = text("path");
    let value = match op {
        "add" | "replace" => given,
        "remove" => return path.and_then(|path| take(document, path).map(drop).ok_or_else(|| missing(path))),
        "test" => {
            let path = path?;
            let holds = *read(document, path).ok_or_else(|| missing(path))? == given;
            return if holds { Ok(()) } else { Err(format!("testing value {path} failed: test failed")) };
        }
        "move" => text("from").and_then(|from| take(document, from).ok_or_else(|| missing(from)))?,
        "copy" => {
            let from = text("from")?;
            let value = read(document, from).ok_or_else(|| missing(from))?;
            *copied += value.to_string().len();
            if *copied > MAX_COPIED_BYTES {
                return Err(format!(
                    "Unable to complete the copy, the accumulated size increase of copy is {copied}, exceeding the limit {MAX_COPIED_BYTES}"
                ));
            }
            value.clone()
        }
        _ => return Err(format!("Unexpected kind: {op}")),
    };
    let path = path?;
    // A patch may put values into each other until no stack holds them.
    if !MAX_DEPTH.checked_sub(path.matches('/').count()).is_some_and(|levels| fits(&value, levels)) {
        return Err("the patched object nests too deeply".into());
    }
    put(document, path, value, op == "replace").ok_or_else(|| missing(path))
}

fn fits(value: &Value, levels: usize) -> bool {
    levels > 0
        && match value {
            Value::Array(list) => list.iter().all(|item| fits(item, levels - 1)),
            Value::Object(map) => map.values().all(|member| fits(member, levels - 1)),
            _ => true,
        }
}

/// Which of so many places `key` names.
fn index(key: &str, places: usize) -> Option<usize> {
    let number: isize = key.parse().ok()?;
    let index = if number < 0 { places.checked_add_signed(number)? } else { number.unsigned_abs() };
    (index < places).then_some(index)
}

/// The value in which the path's last key is to be looked up, and that key. What stands before the first slash does not count.
fn holder<'a>(document: &'a mut Value, path: &str) -> Option<(&'a mut Value, String)> {
    let mut keys = path.split('/').skip(1).map(|key| key.replace("~1", "/").replace("~0", "~"));
    let (mut holder, mut key) = (document, keys.next()?);
    for next in keys {
        holder = match holder {
            Value::Object(map) => map.get_mut(&key)?,
            Value::Array(list) => index(&key, list.len()).map(|index| &mut list[index])?,
            _ => return None,
        };
        key = next;
    }
    Some((holder, key))
}

fn read<'a>(document: &'a mut Value, path: &str) -> Option<&'a Value> {
    if path.is_empty() {
        return Some(document);
    }
    let (holder, key) = holder(document, path)?;
    match &*holder {
        Value::Object(map) => Some(map.get(&key).unwrap_or(&Value::Null)),
        Value::Array(list) => list.get(index(&key, list.len())?),
        _ => None,
    }
}

fn take(document: &mut Value, path: &str) -> Option<Value> {
    match holder(document, path)? {
        (Value::Object(map), key) => map.remove(&key),
        (Value::Array(list), key) => index(&key, list.len()).map(|index| list.remove(index)),
        _ => None,
    }
}

fn put(document: &mut Value, path: &str, value: Value, replaces: bool) -> Option<()> {
    if path.is_empty() {
        return (value.is_object() || value.is_array()).then(|| *document = value);
    }
    match holder(document, path)? {
        (Value::Object(map), key) => drop(map.insert(key, value)),
        (Value::Array(list), key) if replaces => index(&key, list.len()).map(|index| list[index] = value)?,
        (Value::Array(list), key) if key == "-" => list.push(value),
        (Value::Array(list), key) => list.insert(index(&key, list.len() + 1)?, value),
        _ => return None,
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn patched(current: &Value, patch: Value) -> Result<Value, PatchError> {
        json_patch(current, patch.to_string().as_bytes())
    }

    #[test]
    fn operations_do_what_upstreams_do() {
        let current = json!({"l": [1, 2], "m": {"a/~": 1}});
        for (operation, field, expected) in [
            (json!({"op": "add", "path": "/l/-", "value": 3}), "l", json!([1, 2, 3])),
            (json!({"op": "add", "path": "/l/2", "value": 3}), "l", json!([1, 2, 3])),
            (json!({"op": "add", "path": "/l/-1", "value": 3}), "l", json!([1, 2, 3])),
            (json!({"op": "add", "path": "/l/-3", "value": 3}), "l", json!([3, 1, 2])),
            (json!({"op": "replace", "path": "/l/-1", "value": 3}), "l", json!([1, 3])),
            (json!({"op": "remove", "path": "/l/-2"}), "l", json!([2])),
            (json!({"op": "move", "from": "/l/0", "path": "/l/01"}), "l", json!([2, 1])),
            (json!({"op": "replace", "path": "/m/b", "value": 2}), "m", json!({"a/~": 1, "b": 2})),
            (json!({"op": "add", "path": "/m/a~1~0"}), "m", json!({"a/~": null})),
            (json!({"op": "copy", "from": "/none", "path": "/l/0"}), "l", json!([null, 1, 2])),
            (json!({"op": "test", "path": "/m/b"}), "l", json!([1, 2])),
            (json!({"op": "test", "path": "/l/-1", "value": 2}), "l", json!([1, 2])),
            (json!({"op": "replace", "path": "", "value": {"l": 1}}), "l", json!(1)),
        ] {
            assert_eq!(patched(&current, json!([operation])).unwrap()[field], expected, "{operation}");
        }
        for operation in [
            json!({}),
            json!({"op": "odd", "path": "/l"}),
            json!({"op": "add", "path": "l", "value": 3}),
            json!({"op": "add", "path": "/l/3", "value": 3}),
            json!({"op": "add", "path": "/l/-4", "value": 3}),
            json!({"op": "replace", "path": "/l/2", "value": 3}),
            json!({"op": "replace", "path": "/l/-", "value": 3}),
            json!({"op": "replace", "path": "/none/a", "value": 3}),
            json!({"op": "remove", "path": "/none"}),
            json!({"op": "move", "from": "/none", "path": "/a"}),
            json!({"op": "move", "from": "/m", "path": "/m/a"}),
            json!({"op": "test", "path": "/m/b", "value": 1}),
            json!({"op": "test", "path": "/none/a", "value": null}),
        ] {
            assert!(matches!(patched(&current, json!([operation])), Err(PatchError::Unprocessable(_))), "{operation}");
        }
        assert!(matches!(patched(&current, json!({"op": "remove"})), Err(PatchError::BadRequest(_))));
        assert_eq!(patched(&current, Value::Null), Ok(current));
    }

    #[test]
    fn a_patch_has_limits() {
        let doubling = vec![json!({"op": "copy", "from": "/spec", "path": "/spec/containers/0/x"}); 100];
        let error = patched(&json!({"spec": {"containers": [{"x": "a".repeat(1 << 20)}]}}), Value::Array(doubling)).unwrap_err();
        assert!(error.to_string().starts_with("Unable to complete the copy"), "{error}");
        let small = json!({"spec": {}});
        let nesting = vec![json!({"op": "copy", "from": "/spec", "path": "/spec/x"}); 500];
        assert_eq!(patched(&small, Value::Array(nesting)), Err(PatchError::Unprocessable("the patched object nests too deeply".into())));
        let many = vec![json!({"op": "remove", "path": "/none"}); MAX_JSON_PATCH_OPERATIONS + 1];
        assert_eq!(patched(&small, Value::Array(many)), Err(PatchError::TooLarge(MAX_JSON_PATCH_OPERATIONS + 1)));
    }
}

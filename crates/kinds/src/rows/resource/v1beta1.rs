//! Where resource.k8s.io/v1beta1 has its fields: devices have theirs in `basic`, requests theirs beside `name` (pkg/apis/resource/v1beta1/conversion.go).

use serde_json::{Map, Value};

/// Fields of a request that are not those of an exact one.
const OF_REQUEST: [&str; 2] = ["name", "firstAvailable"];

fn items<'v>(object: &'v mut Value, pointer: &str) -> impl Iterator<Item = &'v mut Map<String, Value>> {
    object.pointer_mut(pointer).and_then(Value::as_array_mut).into_iter().flatten().filter_map(Value::as_object_mut)
}

/// Moves all but `kept` into the field `into`, if there is something.
fn fold(object: &mut Map<String, Value>, kept: &[&str], into: &str) {
    let names: Vec<String> = object.keys().filter(|name| !kept.contains(&name.as_str())).cloned().collect();
    let inner: Map<String, Value> = names.into_iter().filter_map(|name| object.remove_entry(&name)).collect();
    if !inner.is_empty() {
        object.insert(into.to_owned(), Value::Object(inner));
    }
}

fn unfold(object: &mut Map<String, Value>, from: &str) {
    if let Some(Value::Object(inner)) = object.remove(from) {
        object.extend(inner);
    }
}

pub fn slice_to_own(slice: &mut Value) {
    for device in items(slice, "/spec/devices") {
        fold(device, &["name"], "basic");
        device.entry("basic").or_insert_with(|| Value::Object(Map::new()));
    }
}

pub fn slice_to_stored(slice: &mut Value) {
    items(slice, "/spec/devices").for_each(|device| unfold(device, "basic"));
}

const REQUESTS: [&str; 2] = ["/spec/devices/requests", "/spec/spec/devices/requests"];

/// Of a claim or of a template for claims.
pub fn claim_to_own(claim: &mut Value) {
    REQUESTS.iter().for_each(|at| items(claim, at).for_each(|request| unfold(request, "exactly")));
}

pub fn claim_to_stored(claim: &mut Value) {
    for at in REQUESTS {
        for request in items(claim, at) {
            // Go clients send zero values, such as an empty deviceClassName beside firstAvailable.
            request.retain(|name, value| name == "name" || !(value.is_null() || *value == "" || *value == 0));
            fold(request, &OF_REQUEST, "exactly");
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn fields_stand_elsewhere() {
        let check = |own: fn(&mut Value), stored: fn(&mut Value), one: Value, other: Value| {
            let (mut there, mut back) = (one.clone(), other.clone());
            own(&mut there);
            stored(&mut back);
            assert_eq!((there, back), (other, one));
        };
        let slice = |device: Value| json!({"spec": {"driver": "a", "devices": [device]}});
        let (new, old) = (json!({"name": "a", "nodeName": "b"}), json!({"name": "a", "basic": {"nodeName": "b"}}));
        check(slice_to_own, slice_to_stored, slice(new), slice(old));
        check(slice_to_own, slice_to_stored, slice(json!({"name": "a"})), slice(json!({"name": "a", "basic": {}})));
        let claim = |request: Value| json!({"spec": {"devices": {"requests": [request]}}});
        let (new, old) = (json!({"name": "a", "exactly": {"deviceClassName": "c"}}), json!({"name": "a", "deviceClassName": "c"}));
        check(claim_to_own, claim_to_stored, claim(new.clone()), claim(old.clone()));
        let template = |request: Value| json!({"spec": claim(request)});
        check(claim_to_own, claim_to_stored, template(new), template(old));
        let either = json!({"name": "a", "firstAvailable": [{"name": "b"}]});
        check(claim_to_own, claim_to_stored, claim(either.clone()), claim(either.clone()));
        let mut from_go = claim(json!({"name": "a", "deviceClassName": "", "count": 0, "firstAvailable": [{"name": "b"}]}));
        claim_to_stored(&mut from_go);
        assert_eq!(from_go, claim(either));
    }
}

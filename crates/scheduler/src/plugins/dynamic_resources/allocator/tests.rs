//! Which devices claims get.

use client::Delta;
use serde_json::{Value, json};

use super::*;
use crate::state::volumes::Known;

fn claim_on(devices: &Value) -> ResourceClaim {
    serde_json::from_value(json!({"metadata": {"name": "c"}, "spec": {"devices": devices}})).unwrap()
}

fn names(result: &AllocationResult) -> String {
    let results = result.devices.iter().flat_map(|devices| devices.results.iter().flatten());
    results.map(|one| one.device.as_str()).collect::<Vec<_>>().join(" ")
}

fn check(devices: Value, wanted: Result<Option<&[&str]>, &str>) {
    let wanted = wanted.map(|names| names.map(|names| vec![names.join(" ")])).map_err(|cause| (0, cause.to_owned()));
    assert_eq!(together(std::slice::from_ref(&devices)), wanted, "{devices}");
}

/// Four GPUs of two models on two sockets, of which the last one is tainted; the answer is the names of those that each claim of a pod gets.
fn together(claims: &[Value]) -> Result<Option<Vec<String>>, Fault> {
    let gpu = |name: &str, model: &str, socket: i64, taints: Value| json!({"name": name, "attributes": {"model": {"string": model}, "d.example.com/socket": {"int": socket}}, "taints": taints});
    let tainted = json!([{"key": "hot", "effect": "NoSchedule"}]);
    let all = json!([
        gpu("a", "big", 0, json!([])),
        gpu("b", "small", 0, json!([])),
        gpu("c", "small", 1, json!([])),
        gpu("d", "small", 1, tainted)
    ]);
    let mut known = Known::default();
    for generation in [1, 2] {
        let pool = json!({"name": "p", "generation": generation, "resourceSliceCount": 1});
        let devices = if generation == 2 { all.clone() } else { json!([{"name": "old"}]) };
        let spec = json!({"driver": "d.example.com", "nodeName": "n", "pool": pool, "devices": devices});
        let slice = json!({"metadata": {"name": generation.to_string()}, "spec": spec});
        known.changed(&Delta::Added(Arc::new(serde_json::from_value(slice).unwrap())));
    }
    let class = json!({"metadata": {"name": "gpu"}, "spec": {"selectors": [{"cel": {"expression": "device.driver == 'd.example.com'"}}]}});
    let classes = [Arc::new(serde_json::from_value(class).unwrap())];
    let claims: Vec<_> = claims.iter().map(claim_on).collect();
    let (slices, selectors) = (Slices::new(&known, &Known::default()), Selectors::default());
    let search = Search { slices: &slices, classes: &classes, selectors: &selectors, taken: &Taken::default() };
    let found = search.allocate(&claims.iter().collect::<Vec<_>>(), &NodeInfo::new("n", 0))?;
    Ok(found.map(|results| results.iter().map(names).collect()))
}

fn exactly(name: &str, mode: &str, count: Option<i64>, model: &str) -> Value {
    let expression = format!("device.attributes['d.example.com'].model == '{model}'");
    let selectors = if model.is_empty() { json!([]) } else { json!([{"cel": {"expression": expression}}]) };
    json!({"name": name, "exactly": {"deviceClassName": "gpu", "allocationMode": mode, "count": count, "selectors": selectors}})
}

#[test]
fn requests() {
    let one = |count: i64, model: &str| json!({"requests": [exactly("r", "ExactCount", Some(count), model)]});
    check(one(1, ""), Ok(Some(&["a"])));
    check(one(1, "small"), Ok(Some(&["b"])));
    check(one(3, ""), Ok(Some(&["a", "b", "c"])));
    check(one(4, ""), Ok(None));
    check(json!({"requests": [exactly("r", "All", None, "big")]}), Ok(Some(&["a"])));
    // One of them may not be used.
    check(json!({"requests": [exactly("r", "All", None, "small")]}), Ok(None));
    let mut tolerant = exactly("r", "All", None, "small");
    tolerant["exactly"]["tolerations"] = json!([{"key": "hot", "operator": "Exists"}]);
    check(json!({"requests": [tolerant]}), Ok(Some(&["b", "c", "d"])));
    let alternative =
        |name: &str, count: i64| json!({"name": name, "deviceClassName": "gpu", "allocationMode": "ExactCount", "count": count});
    check(json!({"requests": [{"name": "r", "firstAvailable": [alternative("many", 9), alternative("few", 2)]}]}), Ok(Some(&["a", "b"])));
    let unknown = json!({"requests": [{"name": "r", "exactly": {"deviceClassName": "x"}}]});
    check(unknown, Err("request r: device class x does not exist"));
}

#[test]
fn constraints_lead_to_other_ways() {
    let two = |constraint: Value| json!({"requests": [exactly("r", "ExactCount", Some(2), "")], "constraints": [constraint]});
    check(two(json!({"matchAttribute": "d.example.com/model"})), Ok(Some(&["b", "c"])));
    check(two(json!({"matchAttribute": "d.example.com/socket"})), Ok(Some(&["a", "b"])));
    check(two(json!({"distinctAttribute": "d.example.com/socket"})), Ok(Some(&["a", "c"])));
    check(two(json!({"matchAttribute": "d.example.com/none"})), Ok(None));
}

/// What claims get one after the other of these devices. Each has one request, exact unless it has alternatives.
fn in_turn(devices: Value, counters: Value, asked: &[Value]) -> Vec<String> {
    let pool = json!({"name": "p", "generation": 1, "resourceSliceCount": 2});
    let mut known = Known::default();
    for (name, field, value) in [("devices", "devices", devices), ("counters", "sharedCounters", counters)] {
        let mut slice = json!({"metadata": {"name": name}, "spec": {"driver": "d.example.com", "nodeName": "n", "pool": pool}});
        slice["spec"][field] = value;
        known.changed(&Delta::Added(Arc::new(serde_json::from_value(slice).unwrap())));
    }
    let classes = [Arc::new(serde_json::from_value(json!({"metadata": {"name": "gpu"}, "spec": {}})).unwrap())];
    let (slices, selectors) = (Slices::new(&known, &Known::default()), Selectors::default());
    let mut taken = Taken::default();
    let mut give = |asked: &Value| {
        let mut request = json!({"deviceClassName": "gpu", "count": 1});
        asked.as_object().unwrap().iter().for_each(|(field, value)| request[field] = value.clone());
        let request = if asked["firstAvailable"].is_array() { asked.clone() } else { json!({"name": "r", "exactly": request}) };
        let search = Search { slices: &slices, classes: &classes, selectors: &selectors, taken: &taken };
        let found = search.allocate(&[&claim_on(&json!({"requests": [request]}))], &NodeInfo::new("n", 0)).unwrap().unwrap_or_default();
        found.iter().for_each(|result| taken.add(result));
        found.first().map(names).unwrap_or_default()
    };
    asked.iter().map(&mut give).collect()
}

/// A GPU of 40 Gi as a whole, or in parts of 10 and 20.
#[test]
fn parts_share_counters() {
    let device = |name: &str, memory: &str| json!({"name": name, "consumesCounters": [{"counterSet": "gpu", "counters": {"memory": {"value": memory}}}]});
    let devices = json!([device("whole", "40Gi"), device("half-0", "20Gi"), device("half-1", "20Gi"), device("quarter", "10Gi")]);
    let counters = json!([{"name": "gpu", "counters": {"memory": {"value": "40Gi"}}}]);
    let one = json!({});
    assert_eq!(in_turn(devices.clone(), counters.clone(), &[one.clone(), one.clone()]), ["whole", ""]);
    let named = |name: &str| json!({"selectors": [{"cel": {"expression": format!("device.attributes['d.example.com'].n == '{name}'")}}]});
    let mut marked = devices;
    for device in marked.as_array_mut().unwrap() {
        device["attributes"] = json!({"n": {"string": device["name"]}});
    }
    let asked = [named("quarter"), named("half-0"), named("whole"), one.clone()];
    assert_eq!(in_turn(marked.clone(), counters.clone(), &asked), ["quarter", "half-0", "", ""]);
    assert_eq!(in_turn(marked, counters, &[json!({"count": 2}), one]), ["half-0 half-1", ""]);
}

#[test]
fn claims_share_a_device() {
    let devices = json!([{"name": "nic", "allowMultipleAllocations": true, "capacity": {"bandwidth": {"value": "10G"}}}]);
    let asks = |amount: &str| json!({"capacity": {"requests": {"bandwidth": amount}}});
    assert_eq!(in_turn(devices, json!([]), &[asks("6G"), asks("5G"), asks("4G"), asks("1")]), ["nic", "", "nic", ""]);
    let id = share_id();
    assert_eq!((id.len(), &id[14..15], id.matches('-').count()), (36, "4", 4));
}

#[test]
fn a_claim_leaves_what_the_next_one_needs() {
    let one = |model: &str| json!({"requests": [exactly("r", "ExactCount", Some(1), model)]});
    assert_eq!(together(&[one(""), one("big")]).unwrap().unwrap(), ["b", "a"]);
    assert_eq!(together(&[one("big"), one("big")]), Ok(None));
    // A constraint says nothing on another claim, though its request has the same name.
    let alike = json!({"requests": [exactly("r", "ExactCount", Some(2), "")], "constraints": [{"matchAttribute": "d.example.com/model"}]});
    assert_eq!(together(&[one(""), alike.clone()]).unwrap().unwrap(), ["a", "b c"]);
    assert_eq!(together(&[alike, one("")]).unwrap().unwrap(), ["b c", "a"]);
    let unknown = json!({"requests": [{"name": "r", "exactly": {"deviceClassName": "x"}}]});
    assert_eq!(together(&[one(""), unknown]).unwrap_err().0, 1);
}

/// There are 3^30 ways to fill the claims before the one that cannot be filled.
#[test]
fn a_hopeless_search_ends() {
    let mut looks = exactly("r", "ExactCount", Some(1), "");
    looks["exactly"]["adminAccess"] = json!(true);
    let mut claims = vec![json!({"requests": [looks]}); 30];
    claims.push(json!({"requests": [exactly("r", "ExactCount", Some(2), "big")]}));
    assert_eq!(together(&claims), Ok(None));
}

#[test]
fn all_parts_must_fit_side_by_side() {
    let part = |name: &str| json!({"name": name, "consumesCounters": [{"counterSet": "gpu", "counters": {"memory": {"value": "20Gi"}}}]});
    let of = |memory: &str| {
        let counters = json!([{"name": "gpu", "counters": {"memory": {"value": memory}}}]);
        in_turn(json!([part("a"), part("b")]), counters, &[json!({"allocationMode": "All"})])
    };
    assert_eq!(of("40Gi"), ["a b"]);
    assert_eq!(of("30Gi"), [""]);
}

#[test]
fn a_claim_gets_32_devices_at_most() {
    let given = |there: usize, asked: Value| {
        let devices = (0..there).map(|at| json!({"name": format!("d{at}")})).collect();
        in_turn(devices, json!([]), &[asked])[0].split_whitespace().count()
    };
    let all = json!({"name": "all", "deviceClassName": "gpu", "allocationMode": "All"});
    let either = json!({"name": "r", "firstAvailable": [all, {"name": "two", "deviceClassName": "gpu", "count": 2}]});
    assert_eq!((given(32, either.clone()), given(33, either)), (32, 2));
    assert_eq!((given(40, json!({"count": 32})), given(40, json!({"count": 33}))), (32, 0));
}

#[test]
fn a_selector_fails_only_where_it_is_needed() {
    let selectors = json!([{"cel": {"expression": "device.attributes['d.example.com'].fast == true"}}]);
    let (any, fast) =
        (json!({"name": "any", "deviceClassName": "gpu"}), json!({"name": "fast", "deviceClassName": "gpu", "selectors": selectors}));
    let either = |first: &Value, second: &Value| json!({"requests": [{"name": "r", "firstAvailable": [first, second]}]});
    check(either(&any, &fast), Ok(Some(&["a"])));
    let (_, cause) = together(&[either(&fast, &any)]).unwrap_err();
    assert!(cause.starts_with("request r/fast: "), "{cause}");
    // Of those without the attribute, one is in use and the other is not reached.
    let devices = json!([{"name": "a"}, {"name": "b", "attributes": {"fast": {"bool": true}}}, {"name": "c"}]);
    assert_eq!(in_turn(devices, json!([]), &[json!({}), json!({"selectors": selectors})]), ["a", "b"]);
}

#[test]
fn counting_refuses_nothing_that_fits() {
    let one = |name: &str| json!({"requests": [exactly(name, "ExactCount", Some(1), "")]});
    assert_eq!(together(&[one("r"), one("r"), one("r")]), Ok(Some(vec!["a".into(), "b".into(), "c".into()])));
    assert_eq!(together(&[one("r"), one("r"), one("r"), one("r")]), Ok(None));
    // Who only looks at devices takes none from the count.
    let mut looks = one("r");
    looks["requests"][0]["exactly"]["adminAccess"] = json!(true);
    assert!(matches!(together(&[one("r"), one("r"), one("r"), looks]), Ok(Some(_))));
    // Of alternatives the smallest counts.
    let alternative = |name: &str, count: i64| json!({"name": name, "deviceClassName": "gpu", "count": count});
    let either = json!({"requests": [{"name": "r", "firstAvailable": [alternative("three", 3), alternative("two", 2)]}]});
    assert_eq!(together(&[either, one("r")]), Ok(Some(vec!["a b".into(), "c".into()])));
}

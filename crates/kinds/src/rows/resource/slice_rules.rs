//! A driver's devices as it publishes them.

use api::core::v1::NodeSelector;
use api::features::Features;
use api::resource::v1::{Counter, Device, ResourceSliceSpec};
use api::{FieldErrors, Path, names};

use super::{device_rules, parts};
use crate::changes;
use crate::validation::keyed;
use crate::validation::volume_sources::driver_name;
use crate::validation::{each, required_text, shown};

const MAX_DEVICES: usize = 128;
/// Where devices have taints, lists of values, or share counters.
const MAX_RICH_DEVICES: usize = 64;
const MAX_COUNTER_SETS: usize = 8;
const MAX_COUNTERS: usize = 32;

pub fn spec(errors: &mut FieldErrors, path: &Path, spec: &ResourceSliceSpec, features: &Features) {
    driver_name(errors, &path.child("driver"), &spec.driver);
    let pool = path.child("pool");
    parts::pool_name(errors, &pool.child("name"), &spec.pool.name);
    if spec.pool.resource_slice_count <= 0 {
        errors.invalid(&pool.child("resourceSliceCount"), spec.pool.resource_slice_count, "must be greater than zero");
    }
    if spec.pool.generation < 0 {
        errors.invalid(&pool.child("generation"), spec.pool.generation, "must be greater than or equal to zero");
    }
    let per_device = spec.per_device_node_selection == Some(true);
    nodes(errors, path, spec);
    if !features.includes(changes::COUNTERS_IN_OWN_SLICE) {
        counter_references(errors, path, spec);
    } else if spec.shared_counters.is_some() && spec.devices.is_some() {
        errors.invalid(path, "", "only one of `sharedCounters` or `devices` is allowed");
    }
    let devices = spec.devices.as_deref().unwrap_or_default();
    let max = if devices.iter().any(is_rich) && features.includes(changes::COUNTERS_IN_OWN_SLICE) { MAX_RICH_DEVICES } else { MAX_DEVICES };
    keyed(
        errors,
        &path.child("devices"),
        Some(devices),
        max,
        |device| &device.name,
        |errors, path, device| {
            device_rules::device(errors, path, device, per_device, features);
        },
    );
    let sets = spec.shared_counters.as_deref().unwrap_or_default();
    keyed(
        errors,
        &path.child("sharedCounters"),
        Some(sets),
        MAX_COUNTER_SETS,
        |set| &set.name,
        |errors, path, set| {
            required_text(errors, &path.child("name"), &set.name, names::dns_label);
            counters(errors, &path.child("counters"), &set.counters, features);
        },
    );
    parts::skipped_operations(errors, path, spec.skip_node_operations.as_deref());
    if let Some(name) = &spec.partition_type_attribute {
        parts::fully_qualified_name(errors, &path.child("partitionTypeAttribute"), name);
    }
}

fn is_rich(device: &Device) -> bool {
    let lists = |attribute: &api::resource::v1::DeviceAttribute| {
        attribute.bools.is_some() || attribute.ints.is_some() || attribute.strings.is_some() || attribute.versions.is_some()
    };
    device.taints.as_ref().is_some_and(|taints| !taints.is_empty())
        || device.consumes_counters.as_ref().is_some_and(|counters| !counters.is_empty())
        || device.attributes.iter().flat_map(|attributes| attributes.values()).any(lists)
}

pub fn counters(errors: &mut FieldErrors, path: &Path, counters: &std::collections::BTreeMap<String, Counter>, features: &Features) {
    match counters.len() {
        0 => errors.required(path, ""),
        count if count > MAX_COUNTERS => errors.too_many(path, count, MAX_COUNTERS),
        _ => counters.keys().for_each(|name| each(errors, &parts::key_path(path, name, features), name, names::dns_label(name))),
    }
}

/// Where the devices are: said in one way.
fn nodes(errors: &mut FieldErrors, path: &Path, spec: &ResourceSliceSpec) {
    let mut ways = Vec::new();
    if let Some(name) = &spec.node_name {
        let path = path.child("nodeName");
        if name.is_empty() {
            errors.invalid(&path, name, "must be either unset or set to a non-empty string");
        } else {
            ways.push("`nodeName`");
            each(errors, &path, name, names::dns_subdomain(name));
        }
    }
    if let Some(selector) = &spec.node_selector {
        ways.push("`nodeSelector`");
        one_term(errors, &path.child("nodeSelector"), selector);
    }
    for (field, value) in [("allNodes", spec.all_nodes), ("perDeviceNodeSelection", spec.per_device_node_selection)] {
        match value {
            Some(true) => ways.push(if field == "allNodes" { "`allNodes`" } else { "`perDeviceNodeSelection`" }),
            Some(false) => errors.invalid(&path.child(field), false, "must be either unset or set to true"),
            None => {}
        }
    }
    let rule = "exactly one of `nodeName`, `nodeSelector`, `allNodes`, `perDeviceNodeSelection` is required";
    match ways.len() {
        0 => errors.required(path, rule),
        1 => {}
        _ => errors.invalid(path, format!("{{{}}}", ways.join(", ")), &format!("{rule}, but multiple fields are set")),
    }
}

fn one_term(errors: &mut FieldErrors, path: &Path, selector: &NodeSelector) {
    parts::node_selector(errors, path, selector);
    let terms = &selector.node_selector_terms;
    if terms.len() != 1 {
        errors.invalid(&path.child("nodeSelectorTerms"), &shown(terms), "must have exactly one node selector term");
    }
}

fn counter_references(errors: &mut FieldErrors, path: &Path, spec: &ResourceSliceSpec) {
    let rule = |what: &str| format!("must reference a {what} defined in the ResourceSlice sharedCounters");
    for (position, device) in spec.devices.iter().flatten().enumerate() {
        for (index, used) in device.consumes_counters.iter().flatten().enumerate() {
            let path = path.child("devices").index(position).child("consumesCounters").index(index);
            let Some(set) = spec.shared_counters.iter().flatten().find(|set| set.name == used.counter_set) else {
                errors.invalid(&path.child("counterSet"), &used.counter_set, &rule("counterSet"));
                continue;
            };
            for name in used.counters.keys().filter(|name| !set.counters.contains_key(*name)) {
                errors.invalid(&path.child("counters"), name, &rule("counter"));
            }
        }
    }
}

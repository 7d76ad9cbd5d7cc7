//! One device of a slice: what it is, how much it has, and who may use it.

use api::features::{Features, Gate};
use api::quantity::Amount;
use api::resource::v1::{CapacityRequestPolicy, CapacityRequestPolicyRange, Device, DeviceAttribute, DeviceCapacity, DeviceTaint};
use api::{FieldErrors, Path, Quantity, names};
use serde_json::Value;

use super::{parts, slice_rules};
use crate::validation::keyed;
use crate::validation::{each, required_text, resources, shown};

const MAX_ATTRIBUTES: usize = 32;
const MAX_ATTRIBUTE_VALUE: usize = 64;
const MAX_TAINTS: usize = 16;
const MAX_CONSUMPTIONS: usize = 2;
const MAX_VALID_VALUES: usize = 10;

pub fn device(errors: &mut FieldErrors, path: &Path, device: &Device, per_device: bool, features: &Features) {
    parts::device_name(errors, &path.child("name"), &device.name);
    let count = device.attributes.as_ref().map_or(0, |all| all.len()) + device.capacity.as_ref().map_or(0, |all| all.len());
    if count > MAX_ATTRIBUTES {
        let detail = format!("the total number of attributes and capacities must not exceed {MAX_ATTRIBUTES}");
        errors.invalid(path, count as i64, &detail);
    }
    for (name, value) in device.attributes.iter().flatten() {
        parts::qualified_name(errors, &parts::key_path(&path.child("attributes"), name, features), name);
        attribute(errors, &path.child("attributes").key(name), value);
    }
    for (name, value) in device.capacity.iter().flatten() {
        parts::qualified_name(errors, &parts::key_path(&path.child("capacity"), name, features), name);
        capacity(errors, &path.child("capacity").key(name), value, device.allow_multiple_allocations == Some(true), features);
    }
    parts::list(errors, &path.child("taints"), device.taints.as_deref().unwrap_or_default(), MAX_TAINTS, |errors, path, one| {
        taint(errors, path, one, features)
    });
    let consumed = device.consumes_counters.as_deref().unwrap_or_default();
    keyed(
        errors,
        &path.child("consumesCounters"),
        Some(consumed),
        MAX_CONSUMPTIONS,
        |one| &one.counter_set,
        |errors, path, one| {
            required_text(errors, &path.child("counterSet"), &one.counter_set, names::dns_label);
            slice_rules::counters(errors, &path.child("counters"), &one.counters, features);
            let rule = |errors: &mut FieldErrors, path: &Path, name: &String| each(errors, path, name, names::dns_label(name));
            keyed(errors, &path.child("compatibilityGroups"), one.compatibility_groups.as_deref(), 2, |name| name, rule);
        },
    );
    nodes(errors, path, device, per_device);
    let (wanted, failures) = (device.binding_conditions.as_deref(), device.binding_failure_conditions.as_deref());
    parts::binding_conditions(errors, path, wanted, failures);
}

fn nodes(errors: &mut FieldErrors, path: &Path, device: &Device, per_device: bool) {
    if !per_device {
        if device.node_name.is_some() || device.node_selector.is_some() || device.all_nodes.is_some() {
            let detail = "`nodeName`, `nodeSelector` and `allNodes` can only be set if `perDeviceNodeSelection` is set to true in the \
                          ResourceSlice spec";
            errors.invalid(path, &Value::Null, detail);
        }
        return;
    }
    let mut ways = Vec::new();
    match device.node_name.as_deref() {
        Some("") => errors.invalid(&path.child("nodeName"), "", "must not be empty"),
        Some(name) => {
            ways.push("`nodeName`");
            each(errors, &path.child("nodeName"), name, names::dns_subdomain(name));
        }
        None => {}
    }
    if let Some(selector) = &device.node_selector {
        ways.push("`nodeSelector`");
        parts::node_selector(errors, &path.child("nodeSelector"), selector);
    }
    match device.all_nodes {
        Some(true) => ways.push("`allNodes`"),
        Some(false) => errors.invalid(&path.child("allNodes"), false, "must be either unset or set to true"),
        None => {}
    }
    let detail = "exactly one of `nodeName`, `nodeSelector`, or `allNodes` is required when `perDeviceNodeSelection` is set to true in the \
                  ResourceSlice spec";
    match ways.len() {
        0 => errors.required(path, detail),
        1 => {}
        _ => errors.invalid(path, format!("{{{}}}", ways.join(", ")), detail),
    }
}

fn taint(errors: &mut FieldErrors, path: &Path, taint: &DeviceTaint, features: &Features) {
    each(errors, &path.child("key"), &taint.key, names::qualified_name(&taint.key));
    let value = taint.value.as_deref().unwrap_or_default();
    each(errors, &path.child("value"), value, names::label_value(value));
    parts::taint_effect(errors, &path.child("effect"), &taint.effect, features);
}

/// An attribute has one value, or one list of them.
fn attribute(errors: &mut FieldErrors, path: &Path, attribute: &DeviceAttribute) {
    let text = |errors: &mut FieldErrors, path: &Path, value: &str| {
        if value.len() > MAX_ATTRIBUTE_VALUE {
            errors.too_long(path, MAX_ATTRIBUTE_VALUE);
        }
    };
    let version = |errors: &mut FieldErrors, path: &Path, value: &str| {
        if !is_semantic_version(value) {
            errors.invalid(path, value, "must be a string compatible with semver.org spec 2.0.0");
        }
        text(errors, path, value);
    };
    if let Some(value) = &attribute.string {
        text(errors, &path.child("string"), value);
    }
    if let Some(value) = &attribute.version {
        version(errors, &path.child("version"), value);
    }
    for (index, value) in attribute.strings.iter().flatten().enumerate() {
        text(errors, &path.child("strings").index(index), value);
    }
    for (index, value) in attribute.versions.iter().flatten().enumerate() {
        version(errors, &path.child("versions").index(index), value);
    }
    let lists = [
        ("bools", attribute.bools.as_ref().map(Vec::len)),
        ("ints", attribute.ints.as_ref().map(Vec::len)),
        ("strings", attribute.strings.as_ref().map(Vec::len)),
        ("versions", attribute.versions.as_ref().map(Vec::len)),
    ];
    for (field, _) in lists.iter().filter(|(_, count)| *count == Some(0)) {
        errors.invalid(&path.child(field), &Value::Array(Vec::new()), "must not be empty if specified");
    }
    let single = [attribute.bool.is_some(), attribute.int.is_some(), attribute.string.is_some(), attribute.version.is_some()];
    match single.iter().filter(|is_set| **is_set).count() + lists.iter().filter(|(_, count)| count.is_some()).count() {
        0 => errors.invalid(path, "", "exactly one value must be specified"),
        1 => {}
        _ => errors.invalid(path, &shown(attribute), "exactly one value must be specified"),
    }
}

/// `1.2.3`, `1.2.3-rc.1`, `1.2.3+build`: numbers without leading zeros.
fn is_semantic_version(text: &str) -> bool {
    let is_word = |word: &str| !word.is_empty() && word.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
    let is_number = |word: &str| !word.is_empty() && word.bytes().all(|byte| byte.is_ascii_digit());
    let is_plain = |word: &str| is_number(word) && (word == "0" || !word.starts_with('0'));
    let (text, build) = text.split_once('+').map_or((text, None), |(text, build)| (text, Some(build)));
    let (numbers, release) = text.split_once('-').map_or((text, None), |(numbers, release)| (numbers, Some(release)));
    numbers.split('.').count() == 3
        && numbers.split('.').all(is_plain)
        && release.is_none_or(|release| release.split('.').all(|word| is_word(word) && (!is_number(word) || is_plain(word))))
        && build.is_none_or(|build| build.split('.').all(is_word))
}

fn capacity(errors: &mut FieldErrors, path: &Path, capacity: &DeviceCapacity, is_shared: bool, features: &Features) {
    let Some(value) = resources::amount(errors, &path.child("value"), "", &capacity.value) else { return };
    let Some(policy) = &capacity.request_policy else { return };
    let path = path.child("requestPolicy");
    if !is_shared {
        return errors.forbidden(&path, "allowMultipleAllocations must be true");
    }
    let values = policy.valid_values.as_deref().unwrap_or_default();
    match (&policy.valid_range, values.is_empty()) {
        (Some(_), false) => {
            let detail = "exactly one policy can be specified, cannot specify \"validValues\" and \"validRange\" at the same time";
            errors.forbidden(&path, detail);
        }
        (Some(range), true) => {
            if let Some(default) = default_of(errors, &path, policy, "validRange") {
                valid_range(errors, &path.child("validRange"), range, &default, &value, features);
            }
        }
        (None, false) => {
            if let Some(default) = default_of(errors, &path, policy, "validValues") {
                valid_values(errors, &path.child("validValues"), values, &default, &value);
            }
        }
        (None, true) => {}
    }
}

fn default_of(errors: &mut FieldErrors, path: &Path, policy: &CapacityRequestPolicy, field: &str) -> Option<Amount> {
    let path = path.child("default");
    match &policy.default {
        Some(default) => resources::amount(errors, &path, "", default),
        None => {
            errors.required(&path, &format!("required when {field} is defined"));
            None
        }
    }
}

fn valid_values(errors: &mut FieldErrors, path: &Path, values: &[Quantity], default: &Amount, capacity: &Amount) {
    if values.len() > MAX_VALID_VALUES {
        return errors.too_many(path, values.len(), MAX_VALID_VALUES);
    }
    let amounts: Vec<Amount> =
        values.iter().enumerate().filter_map(|(index, value)| resources::amount(errors, &path.index(index), "", value)).collect();
    for (index, pair) in amounts.windows(2).enumerate() {
        let at = path.index(index + 1);
        if pair[0] > pair[1] {
            errors.invalid(&at, pair[1].to_string(), "values must be sorted in ascending order");
        } else if pair[0] == pair[1] {
            errors.duplicate(&at, pair[1].to_string());
        }
    }
    for (index, amount) in amounts.iter().enumerate().filter(|(_, amount)| *amount > capacity) {
        errors.invalid(&path.index(index), amount.to_string(), &format!("option is larger than capacity value: {capacity}"));
    }
    if !amounts.contains(default) {
        errors.invalid(path, default.to_string(), "default value is not valid according to the requestPolicy");
    }
}

fn valid_range(
    errors: &mut FieldErrors,
    path: &Path,
    range: &CapacityRequestPolicyRange,
    default: &Amount,
    capacity: &Amount,
    features: &Features,
) {
    let Some(min) = resources::amount(errors, &path.child("min"), "", &range.min) else { return };
    if min > *capacity {
        errors.invalid(&path.child("min"), min.to_string(), &format!("min is larger than capacity value: {capacity}"));
    }
    if *default < min {
        errors.invalid(&path.child("default"), default.to_string(), &format!("default is less than min: {min}"));
    }
    let max = range.max.as_ref().and_then(|max| resources::amount(errors, &path.child("max"), "", max));
    if let Some(max) = &max {
        if min > *max {
            errors.invalid(&path.child("max"), min.to_string(), &format!("min is larger than max: {max}"));
        }
        if max > capacity {
            errors.invalid(&path.child("max"), max.to_string(), &format!("max is larger than capacity value: {capacity}"));
        }
        if default > max {
            errors.invalid(&path.child("default"), default.to_string(), &format!("default is more than max: {max}"));
        }
    }
    let path = path.child("step");
    let Some(step) = range.step.as_ref().and_then(|step| resources::amount(errors, &path, "", step)) else { return };
    if step.sign() <= 0 {
        return errors.invalid(&path, step.to_string(), "must be greater than zero");
    }
    let once = min + step;
    if once > *capacity {
        errors.invalid(&path, step.to_string(), &format!("one step {once} is larger than capacity value: {capacity}"));
    }
    for value in [Some(default), max.as_ref()].into_iter().flatten() {
        // Whole numbers, as upstream counts here.
        let is_fractional = [Some(&min), Some(&step), max.as_ref()].into_iter().flatten().any(|amount| !amount.is_integer());
        let units = |amount: &Amount| {
            if is_fractional && features.has(Gate::DRAFractionalCapacityRange) { amount.milli_value() } else { amount.value() }
        };
        if units(&step) > 0 && units(value).wrapping_sub(units(&min)) % units(&step) != 0 {
            errors.invalid(&path, value.to_string(), &format!("value is not a multiple of a given step ({step}) from ({min})"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions() {
        for right in ["0.0.0", "1.20.3", "1.2.3-rc.1", "1.2.3-0a+5.b"] {
            assert!(is_semantic_version(right), "{right}");
        }
        for wrong in ["", "1.2", "01.2.3", "1.2.3-", "1.2.3-01", "1.2.3+", "v1.2.3", "1.2.3.4"] {
            assert!(!is_semantic_version(wrong), "{wrong}");
        }
    }
}

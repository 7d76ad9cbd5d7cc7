//! Rules that claims, classes and slices of devices share (pkg/apis/resource/validation).

use std::sync::LazyLock;

use api::core::v1::NodeSelector;
use api::resource::v1::{DeviceSelector, DeviceToleration, OpaqueDeviceConfiguration};
use api::{FieldErrors, Path, names};
use cel::{Env, Type};
use k8s_openapi::apimachinery::pkg::runtime::RawExtension;
use serde_json::Value;

use crate::expressions;
use crate::validation::volume_sources::driver_name;
use crate::validation::{each, one_of, required_text, scheduling};

pub const MAX_SELECTORS: usize = 32;
pub const MAX_CONFIGURATIONS: usize = 32;
const MAX_EXPRESSION: usize = 10 * 1024;
const MAX_PARAMETERS: usize = 10 * 1024;
const MAX_BINDING_CONDITIONS: usize = 4;
const MAX_POOL_NAME: usize = 253;
const MAX_ID: usize = 32;
const TAINT_EFFECTS: &[&str] = &["NoExecute", "NoSchedule", "None"];

/// A list that is not too long, each of it by a rule.
pub fn list<T>(errors: &mut FieldErrors, path: &Path, items: &[T], max: usize, rule: impl Fn(&mut FieldErrors, &Path, &T)) {
    if items.len() > max {
        return errors.too_many(path, items.len(), max);
    }
    for (index, item) in items.iter().enumerate() {
        rule(errors, &path.index(index), item);
    }
}

/// As `list`, of which none has the key of another.
pub fn set<T>(
    errors: &mut FieldErrors,
    path: &Path,
    items: &[T],
    max: usize,
    key: impl Fn(&T) -> &str,
    rule: impl Fn(&mut FieldErrors, &Path, &T),
) {
    list(errors, path, items, max, rule);
    if items.len() <= max {
        for (index, item) in items.iter().enumerate() {
            if items[..index].iter().any(|other| key(other) == key(item)) {
                errors.duplicate(&path.index(index), key(item));
            }
        }
    }
}

pub fn pool_name(errors: &mut FieldErrors, path: &Path, name: &str) {
    if name.is_empty() {
        return errors.required(path, "");
    }
    if name.len() > MAX_POOL_NAME {
        errors.too_long(path, MAX_POOL_NAME);
    }
    for part in name.split('/') {
        each(errors, path, part, names::dns_subdomain(part));
    }
}

/// `NAME` or `DOMAIN/NAME` of an attribute or a capacity.
pub fn qualified_name(errors: &mut FieldErrors, path: &Path, name: &str) {
    match name.split('/').collect::<Vec<_>>()[..] {
        [id] => identifier(errors, path, id),
        [domain, id] => {
            match domain {
                "" => errors.invalid(path, "", "the domain must not be empty"),
                domain => driver_name(errors, path, domain),
            }
            match id {
                "" => errors.invalid(path, "", "the name must not be empty"),
                id => identifier(errors, path, id),
            }
        }
        _ => {}
    }
}

pub fn fully_qualified_name(errors: &mut FieldErrors, path: &Path, name: &str) {
    qualified_name(errors, path, name);
    if !name.contains('/') {
        errors.invalid(path, name, "a fully qualified name must be a domain and a name separated by a slash");
    }
}

fn identifier(errors: &mut FieldErrors, path: &Path, id: &str) {
    if id.len() > MAX_ID {
        errors.too_long(path, MAX_ID);
    }
    let fits = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_';
    if !id.bytes().all(fits) || id.bytes().next().is_none_or(|first| first.is_ascii_digit()) {
        let rule =
            "a valid C identifier must start with alphabetic character or '_', followed by a string of alphanumeric characters or '_'";
        errors.invalid(path, id, &names::regex_error(rule, "[A-Za-z_][A-Za-z0-9_]*", &["my_name", "MY_NAME", "MyName"]));
    }
}

pub fn selectors(errors: &mut FieldErrors, path: &Path, selectors: Option<&[DeviceSelector]>) {
    list(errors, path, selectors.unwrap_or_default(), MAX_SELECTORS, |errors, path, selector| match &selector.cel {
        None => errors.required(&path.child("cel"), ""),
        Some(cel) if cel.expression.len() > MAX_EXPRESSION => {
            errors.too_long(&path.child("cel").child("expression"), MAX_EXPRESSION);
        }
        Some(cel) => {
            if let Err(detail) = selector_fault(&cel.expression) {
                errors.invalid(&path.child("cel").child("expression"), &cel.expression, &detail);
            }
        }
    });
}

/// What `device` has is for the scheduler to know: a field that it lacks shows when devices are looked at.
fn selector_fault(expression: &str) -> Result<(), String> {
    static ENV: LazyLock<Env> = LazyLock::new(|| Env::default().with("device", Type::Dyn));
    match expressions::compile(&ENV, expression, &[])?.ty() {
        Type::Bool | Type::Dyn => Ok(()),
        other => Err(format!("must evaluate to bool or the unknown type, not {other}")),
    }
}

/// The one form that configurations have: what only the driver knows.
pub fn configuration(errors: &mut FieldErrors, path: &Path, opaque: Option<&OpaqueDeviceConfiguration>) {
    let path = path.child("opaque");
    let Some(opaque) = opaque else { return errors.required(&path, "") };
    driver_name(errors, &path.child("driver"), &opaque.driver);
    raw_object(errors, &path.child("parameters"), &opaque.parameters, MAX_PARAMETERS);
}

pub fn raw_object(errors: &mut FieldErrors, path: &Path, raw: &RawExtension, max: usize) {
    match &raw.0 {
        Value::Null => errors.required(path, ""),
        Value::Object(_) if raw.0.to_string().len() > max => errors.too_long(path, max),
        Value::Object(_) => {}
        _ => errors.invalid(path, "<value omitted>", "must be a valid JSON object"),
    }
}

pub fn toleration(errors: &mut FieldErrors, path: &Path, toleration: &DeviceToleration) {
    let text = |text: &Option<String>| text.clone().unwrap_or_default();
    let (key, value, effect) = (text(&toleration.key), text(&toleration.value), text(&toleration.effect));
    if !key.is_empty() {
        each(errors, &path.child("key"), &key, names::qualified_name(&key));
    }
    match toleration.operator.as_deref() {
        Some("Exists") if !value.is_empty() => {
            errors.invalid(&path.child("value"), &value, "must be empty for operator `Exists`");
        }
        Some("Equal") => each(errors, &path.child("value"), &value, names::label_value(&value)),
        operator => one_of(errors, &path.child("operator"), operator, &["Equal", "Exists"]),
    }
    if !effect.is_empty() {
        one_of(errors, &path.child("effect"), Some(&effect), TAINT_EFFECTS);
    }
}

pub fn taint_effect(errors: &mut FieldErrors, path: &Path, effect: &str) {
    one_of(errors, path, Some(effect), TAINT_EFFECTS);
}

/// What must be true of a device before a pod is bound, and what says that it never will be.
pub fn binding_conditions(errors: &mut FieldErrors, path: &Path, wanted: Option<&[String]>, failures: Option<&[String]>) {
    let (wanted, failures) = (wanted.unwrap_or_default(), failures.unwrap_or_default());
    let (wanted_path, failures_path) = (path.child("bindingConditions"), path.child("bindingFailureConditions"));
    let name = |errors: &mut FieldErrors, path: &Path, name: &String| each(errors, path, name, names::qualified_name(name));
    set(errors, &wanted_path, wanted, MAX_BINDING_CONDITIONS, |name| name, name);
    set(errors, &failures_path, failures, MAX_BINDING_CONDITIONS, |name| name, name);
    for (index, both) in failures.iter().enumerate().filter(|(_, failure)| wanted.contains(failure)) {
        errors.invalid(&failures_path.index(index), both, "bindingFailureConditions must not overlap with bindingConditions");
    }
    match (wanted.is_empty(), failures.is_empty()) {
        (true, false) => errors.invalid(&wanted_path, &Value::Null, "bindingConditions are required to use bindingFailureConditions"),
        (false, true) => {
            errors.invalid(&failures_path, &Value::Null, "bindingFailureConditions are required to use bindingConditions");
        }
        _ => {}
    }
}

pub fn device_name(errors: &mut FieldErrors, path: &Path, name: &str) {
    each(errors, path, name, names::dns_label(name));
}

pub fn class_name(errors: &mut FieldErrors, path: &Path, name: &str) {
    required_text(errors, path, name, names::dns_subdomain);
}

pub fn node_selector(errors: &mut FieldErrors, path: &Path, selector: &NodeSelector) {
    scheduling::node_selector(errors, path, selector);
}

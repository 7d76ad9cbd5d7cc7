//! Rules that claims, classes and slices of devices share (pkg/apis/resource/validation).

use api::core::v1::NodeSelector;
use api::features::{Features, Gate};
use api::resource::v1::{DeviceDerivedAttribute, DeviceSelector, DeviceToleration, OpaqueDeviceConfiguration};
use api::{FieldErrors, Path, names};
use cel::{Env, Type};
use k8s_openapi::apimachinery::pkg::runtime::RawExtension;
use serde_json::Value;

use crate::changes;
use crate::expressions;
use crate::validation::keyed;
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

pub fn selectors(errors: &mut FieldErrors, path: &Path, selectors: Option<&[DeviceSelector]>, features: &Features) {
    list(errors, path, selectors.unwrap_or_default(), MAX_SELECTORS, |errors, path, selector| match &selector.cel {
        None => errors.required(&path.child("cel"), ""),
        Some(cel) if cel.expression.len() > MAX_EXPRESSION => {
            errors.too_long(&path.child("cel").child("expression"), MAX_EXPRESSION);
        }
        Some(cel) => {
            self::selector(errors, &path.child("cel.expression"), &cel.expression, features);
        }
    });
}

/// Cost is limited when the scheduler evaluates the expression.
fn selector(errors: &mut FieldErrors, path: &Path, expression: &str, features: &Features) {
    match expressions::compile(&device_env(features), expression, &[]) {
        Ok(program) if matches!(program.ty(), Type::Bool | Type::Dyn) => {}
        Ok(program) => errors.invalid(path, expression, &format!("must evaluate to bool or the unknown type, not {}", program.ty())),
        Err(detail) => errors.invalid(path, expression, &detail),
    }
}

fn device_env(features: &Features) -> Env {
    let by_domain = |value: Type| Type::map(Type::String, Type::map(Type::String, value));
    let fields =
        [("driver", Type::String), ("attributes", by_domain(Type::Dyn)), ("capacity", by_domain(Type::Opaque("kubernetes.Quantity")))];
    let sharing = features.has(Gate::DRAConsumableCapacity).then_some(("allowMultipleAllocations", Type::Bool));
    let device = Type::object("kubernetes.DRADevice", expressions::fields(fields.into_iter().chain(sharing)));
    expressions::for_new_selector(Env::default().with("device", device), features)
}

pub fn derived_attributes(errors: &mut FieldErrors, path: &Path, attributes: Option<&[DeviceDerivedAttribute]>, features: &Features) {
    keyed(
        errors,
        &path.child("derivedAttributes"),
        attributes,
        32,
        |attribute| &attribute.name,
        |errors, path, attribute| {
            qualified_name(errors, &path.child("name"), &attribute.name);
            let (path, source) = (path.child("expression"), attribute.expression.trim());
            match source.len() {
                0 => errors.required(&path, ""),
                1..=MAX_EXPRESSION => expressions::check(errors, &path, &device_env(features), source, &[]),
                _ => errors.too_long(&path, MAX_EXPRESSION),
            }
        },
    );
}

pub fn skipped_operations(errors: &mut FieldErrors, path: &Path, operations: Option<&[String]>) {
    let rule = |errors: &mut FieldErrors, path: &Path, name: &String| {
        one_of(errors, path, Some(name), &["*", "NodePrepareResources", "NodeUnprepareResources"])
    };
    keyed(errors, &path.child("skipNodeOperations"), operations, usize::MAX, |name| name, rule);
}

/// Where an invalid key of a map is reported.
pub fn key_path(map: &Path, key: &str, features: &Features) -> Path {
    if features.includes(changes::MESSAGES_1_36) { map.clone() } else { map.key(key) }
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

pub fn toleration(errors: &mut FieldErrors, path: &Path, toleration: &DeviceToleration, features: &Features) {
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
        taint_effect(errors, &path.child("effect"), &effect, features);
    }
}

pub fn taint_effect(errors: &mut FieldErrors, path: &Path, effect: &str, features: &Features) {
    one_of(errors, path, Some(effect), if features.includes(changes::TAINT_EFFECT_NONE) { TAINT_EFFECTS } else { &TAINT_EFFECTS[..2] });
}

/// What must be true of a device before a pod is bound, and what says that it never will be.
pub fn binding_conditions(errors: &mut FieldErrors, path: &Path, wanted: Option<&[String]>, failures: Option<&[String]>) {
    let (wanted, failures) = (wanted.unwrap_or_default(), failures.unwrap_or_default());
    let (wanted_path, failures_path) = (path.child("bindingConditions"), path.child("bindingFailureConditions"));
    let name = |errors: &mut FieldErrors, path: &Path, name: &String| each(errors, path, name, names::qualified_name(name));
    keyed(errors, &wanted_path, Some(wanted), MAX_BINDING_CONDITIONS, |name| name, name);
    keyed(errors, &failures_path, Some(failures), MAX_BINDING_CONDITIONS, |name| name, name);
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

//! Rules that several kinds share (pkg/apis/core/validation, apimachinery/pkg/api/validation). Each adds to the errors what is wrong;
//! must never change the object.

pub mod addresses;
pub mod autoscaling;
pub mod claims;
pub mod conditions;
pub mod containers;
pub mod env;
pub mod health;
pub mod job_policies;
pub mod job_status;
pub mod limit_ranges;
pub mod metadata;
mod mounts;
pub mod nodes;
pub mod persistent_volumes;
pub mod pod;
pub mod pod_meta;
pub mod pod_resources;
pub mod pod_spec;
pub mod pod_template;
pub mod probes;
pub mod projected;
pub mod quota;
pub mod resources;
mod restarts;
pub mod scheduling;
pub mod security;
pub mod selectors;
mod uncontrolled;
pub mod volume_sources;
pub mod volumes;
mod windows;
mod wording;
pub mod workloads;

use std::collections::BTreeSet;

use api::core::v1::{Container, PodSpec};
use api::features::{Features, Gate};
use api::field::FieldErrorKind;
use api::{FieldError, FieldErrors, IntOrString, Path, names};
use serde::Serialize;
use serde_json::Value;

use crate::row::{Object, Row};

pub use metadata::{is_meta_as_valid_as, object_meta, object_meta_update};

/// All rules on a new object but those on its metadata.
pub fn created(row: &dyn Row, object: &dyn Object, errors: &mut FieldErrors, features: &Features) {
    whole(row, object, errors, features);
    row.validate_create(object, errors, features);
    wording::reword(errors, row.info().kind, features);
}

/// All rules on a change but those on metadata. `part` is the subresource that is written, empty for the object itself.
pub fn changed(row: &dyn Row, part: &str, object: &dyn Object, old: &dyn Object, errors: &mut FieldErrors, features: &Features) {
    match part {
        "" => {
            row.validate_again(object, old, errors, features);
            row.validate_update(object, old, errors, features);
        }
        // A custom resource has its own ratcheting, and transition rules that may refuse an unchanged status.
        "status" if row.info().schema.starts_with("io.k8s.api.") => {
            ratcheted(errors, object, old, |object, errors| row.validate_status_update(object, old, errors, features));
        }
        "status" => row.validate_status_update(object, old, errors, features),
        // It gives the node's name and nothing else of the spec.
        "binding" => row.validate_part(object, part, old, errors, features),
        // These change what an update may not (a resize the resources): the object must be right, not the change.
        part => {
            row.validate_again(object, old, errors, features);
            row.validate_part(object, part, old, errors, features);
        }
    }
    wording::reword(errors, row.info().kind, features);
}

/// The rules on an object that takes the place of `old`. What is wrong with `old` already may stay: it was written when a rule was not there yet,
/// and must still be able to change otherwise (upstream tolerates it rule by rule).
pub(crate) fn still_valid(row: &dyn Row, object: &dyn Object, old: &dyn Object, errors: &mut FieldErrors, features: &Features) {
    ratcheted(errors, object, old, |object, errors| whole(row, object, errors, features));
}

fn whole(row: &dyn Row, object: &dyn Object, errors: &mut FieldErrors, features: &Features) {
    row.validate(object, errors, features);
    uncontrolled::check(errors, object, features);
}

/// Reports what `check` finds in `object` but not in `old`.
fn ratcheted(errors: &mut FieldErrors, object: &dyn Object, old: &dyn Object, check: impl Fn(&dyn Object, &mut FieldErrors)) {
    let mut found = FieldErrors::default();
    check(object, &mut found);
    if found.is_empty() {
        return;
    }
    let mut known = FieldErrors::default();
    check(old, &mut known);
    let is_known = |error: &FieldError| known.0.iter().any(|known| known.message == error.message && same_place(&known.path, &error.path));
    errors.0.extend(found.0.into_iter().filter(|error| !is_known(error)));
}

/// Whether two paths differ in nothing but the positions in lists, which shift.
fn same_place(a: &Path, b: &Path) -> bool {
    let plain = |path: &Path| path.as_str().split(['[', ']']).filter(|part| part.parse::<usize>().is_err()).collect::<Vec<_>>().join("[");
    plain(a) == plain(b)
}

/// Every container of a pod with its path: init containers first, ephemeral ones last.
pub fn visit(spec: &PodSpec, path: &Path, mut look: impl FnMut(&Path, &Container)) {
    for (index, container) in spec.init_containers.iter().flatten().enumerate() {
        look(&path.child("initContainers").index(index), container);
    }
    for (index, container) in spec.containers.iter().enumerate() {
        look(&path.child("containers").index(index), container);
    }
    for (index, container) in spec.ephemeral_containers.iter().flatten().enumerate() {
        look(&path.child("ephemeralContainers").index(index), &containers::as_container(container));
    }
}

/// Adds to what the last error says.
fn detail(errors: &mut FieldErrors, text: &str) {
    if let Some(error) = errors.0.last_mut() {
        error.message = format!("{}: {text}", error.message);
    }
}

/// An `invalid` that does not show the value: upstream leaves out what says nothing, or what nobody should read.
pub fn invalid_unseen(errors: &mut FieldErrors, path: &Path, detail: &str) {
    errors.0.push(FieldError { kind: FieldErrorKind::Invalid, path: path.clone(), message: format!("Invalid value: {detail}") });
}

/// What an immutable field answers.
pub const IMMUTABLE: &str = "field is immutable";
pub const NOT_NEGATIVE: &str = "must be greater than or equal to 0";
pub const POSITIVE: &str = "must be greater than 0";

/// An `invalid` per complaint.
pub fn each(errors: &mut FieldErrors, path: &Path, value: &str, problems: Vec<String>) {
    for problem in problems {
        errors.invalid(path, value, &problem);
    }
}

/// As `each`, for a number.
pub fn each_int(errors: &mut FieldErrors, path: &Path, value: i64, problems: Vec<String>) {
    for problem in problems {
        errors.invalid(path, value, &problem);
    }
}

/// A text that must be there and follow a rule.
pub fn required_text(errors: &mut FieldErrors, path: &Path, value: &str, rule: impl Fn(&str) -> Vec<String>) {
    if value.is_empty() {
        errors.required(path, "");
    } else {
        each(errors, path, value, rule(value));
    }
}

/// A text that must be there.
pub fn required(errors: &mut FieldErrors, path: &Path, value: &str, detail: &str) {
    if value.is_empty() {
        errors.required(path, detail);
    }
}

/// A text that follows a rule where it is there and not empty.
pub fn optional_text(errors: &mut FieldErrors, path: &Path, value: Option<&str>, rule: impl Fn(&str) -> Vec<String>) {
    if let Some(value) = value.filter(|value| !value.is_empty()) {
        each(errors, path, value, rule(value));
    }
}

/// One of a list; absent and empty count as missing.
pub fn one_of(errors: &mut FieldErrors, path: &Path, value: Option<&str>, supported: &[&str]) {
    match value.unwrap_or_default() {
        "" => errors.required(path, ""),
        value => one_of_present(errors, path, Some(value), supported),
    }
}

/// One of a list where it is there.
pub fn one_of_present(errors: &mut FieldErrors, path: &Path, value: Option<&str>, supported: &[&str]) {
    if let Some(value) = value.filter(|value| !supported.contains(value)) {
        errors.not_supported(path, value, supported);
    }
}

pub fn not_negative(errors: &mut FieldErrors, path: &Path, value: impl Into<i64>) {
    let value = value.into();
    if value < 0 {
        errors.invalid(path, value, NOT_NEGATIVE);
    }
}

/// As `not_negative`, for a number that may be absent.
pub fn not_negative_opt(errors: &mut FieldErrors, path: &Path, value: Option<impl Into<i64>>) {
    if let Some(value) = value {
        not_negative(errors, path, value);
    }
}

/// A value as the API shows it, for errors about whole objects.
pub fn shown(value: &impl Serialize) -> Value {
    serde_json::to_value(value).unwrap_or(Value::Null)
}

/// `field is immutable` where the two differ.
pub fn immutable<T: PartialEq + Serialize>(errors: &mut FieldErrors, path: &Path, new: &T, old: &T) {
    if new != old {
        errors.invalid(path, &shown(new), IMMUTABLE);
    }
}

/// A port by number or by name.
pub fn port(errors: &mut FieldErrors, path: &Path, port: &IntOrString) {
    match port {
        IntOrString::Int(number) => each_int(errors, path, i64::from(*number), names::port_number(*number)),
        IntOrString::String(name) => each(errors, path, name, names::port_name(name)),
    }
}

/// A count or a percentage, not negative.
pub fn int_or_percent(errors: &mut FieldErrors, path: &Path, value: &IntOrString) {
    match value {
        IntOrString::Int(number) => not_negative(errors, path, *number),
        IntOrString::String(text) => each(errors, path, text, names::percent(text)),
    }
}

/// The number before the `%`, if it is a percentage.
pub fn percent_of(value: &IntOrString) -> Option<i64> {
    match value {
        IntOrString::String(text) => text.strip_suffix('%').and_then(|digits| digits.parse().ok()),
        IntOrString::Int(_) => None,
    }
}

/// Percentages above 100 make no sense for a share of pods.
pub fn at_most_hundred_percent(errors: &mut FieldErrors, path: &Path, value: &IntOrString) {
    if percent_of(value).is_some_and(|percent| percent > 100) {
        errors.invalid(path, &shown(value), "must not be greater than 100%");
    }
}

/// Whether it is the number 0 or `0%`.
pub fn is_zero(value: &IntOrString) -> bool {
    match value {
        IntOrString::Int(number) => *number == 0,
        IntOrString::String(_) => percent_of(value) == Some(0),
    }
}

/// `not_supported` for lists that upstream prints from a set.
pub fn not_supported_sorted(errors: &mut FieldErrors, path: &Path, value: &str, supported: &[&str]) {
    let mut sorted = supported.to_vec();
    sorted.sort_unstable();
    errors.not_supported(path, value, &sorted);
}

/// The rule for a Service's name, wherever one is given.
pub fn service_name(features: &Features) -> fn(&str) -> Vec<String> {
    if features.has(Gate::RelaxedServiceNameValidation) { names::dns_label } else { names::dns_1035_label }
}

/// Checks a list of at most `max` items with distinct keys. `rule` gets each item with its path.
pub fn keyed<'a, T, K: Ord + Serialize>(
    errors: &mut FieldErrors,
    path: &Path,
    items: Option<&'a [T]>,
    max: usize,
    key: impl Fn(&'a T) -> K,
    rule: impl Fn(&mut FieldErrors, &Path, &T),
) {
    let (items, mut seen) = (items.unwrap_or_default(), BTreeSet::new());
    if items.len() > max {
        return errors.too_many(path, items.len(), max);
    }
    for (index, item) in items.iter().enumerate() {
        rule(errors, &path.index(index), item);
    }
    for (index, item) in items.iter().enumerate().filter(|(_, item)| !seen.insert(key(item))) {
        errors.duplicate(&path.index(index), &shown(&key(item)));
    }
}

/// A label key with a domain.
pub fn prefixed_key(key: &str) -> Vec<String> {
    let mut problems = names::qualified_name(key);
    if problems.is_empty() && !key.contains('/') {
        problems.push("must be a domain-prefixed key (such as \"acme.io/foo\")".to_owned());
    }
    problems
}

pub fn at_most(errors: &mut FieldErrors, path: &Path, text: &str, max_bytes: usize) {
    if text.len() > max_bytes {
        errors.too_long(path, max_bytes);
    }
}

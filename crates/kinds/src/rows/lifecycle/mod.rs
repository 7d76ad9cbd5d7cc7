//! The group lifecycle.k8s.io, and the rules that its two kinds share.

mod eviction;
mod eviction_request;

use api::meta::v1::Condition;
use api::{FieldErrors, Path, names};
use serde_json::{Value, json};

use crate::printing::UNSET;
use crate::row::{Row, TypedRow};
use crate::validation::conditions::conditions;
use crate::validation::required_text;

pub(super) static ROWS: &[&dyn Row] =
    &[&TypedRow::<api::lifecycle::v1alpha1::Eviction>::new(), &TypedRow::<api::lifecycle::v1alpha1::EvictionRequest>::new()];

const MAX_CONDITIONS: usize = 100;
const INTENTS: &[&str] = &["Eviction", "Withdrawn"];
/// The conditions that end an eviction.
const OUTCOMES: [&str; 2] = ["TargetEvicted", "Failed"];

/// `pod` is its name and UID.
fn target(errors: &mut FieldErrors, pod: Option<(&String, &String)>) {
    let path = Path::new("spec").child("target");
    let Some((name, uid)) = pod else { return errors.invalid(&path, "", "must specify one of: `pod`") };
    required_text(errors, &path.child("pod").child("name"), name, names::dns_subdomain);
    required_text(errors, &path.child("pod").child("uid"), uid, |uid| {
        let is_valid = uid.split('-').map(str::len).eq([8, 4, 4, 4, 12]) && uid.chars().all(|c| matches!(c, '-' | '0'..='9' | 'a'..='f'));
        Vec::from_iter((!is_valid).then(|| "must be a lowercase UUID in 8-4-4-4-12 format".to_owned()))
    });
}

fn participant(name: &str) -> Vec<String> {
    if name.contains('/') { names::qualified_name(name) } else { vec!["must include a prefix (e.g. 'example.com/key')".into()] }
}

fn choice(errors: &mut FieldErrors, path: &Path, value: &str, supported: &[&str]) {
    match value {
        "" => errors.required(path, ""),
        _ if supported.contains(&value) => {}
        _ => errors.not_supported(path, value, supported),
    }
}

fn progress(errors: &mut FieldErrors, all: &[Condition], observed: Option<i64>, observed_before: Option<i64>) {
    let (path, generation) = (Path::new("status").child("conditions"), Path::new("status").child("observedGeneration"));
    if all.len() > MAX_CONDITIONS {
        errors.too_many(&path, all.len(), MAX_CONDITIONS);
    } else {
        conditions(errors, &path, all);
    }
    match (observed, observed_before) {
        (Some(new @ ..1), _) => errors.invalid(&generation, new, "must be greater than or equal to 1"),
        (Some(new), Some(old)) if new < old => errors.invalid(&generation, new, &format!("may not be decreased from {old}")),
        (None, Some(_)) => errors.invalid(&generation, &Value::Null, "field cannot be cleared once set"),
        _ => {}
    }
}

fn true_condition<'c>(all: Option<&'c [Condition]>, name: &str) -> Option<&'c Condition> {
    all?.iter().find(|condition| condition.type_ == name && condition.status == "True")
}

/// The columns Target, Target Type and Status.
fn summary(pod: Option<&String>, conditions: Option<&[Condition]>, observed: Option<i64>) -> [Value; 3] {
    let status = match OUTCOMES.iter().find_map(|name| true_condition(conditions, name)) {
        Some(outcome) => json!(format!("{} ({})", outcome.type_, outcome.reason)),
        None => json!(if observed > Some(0) { "Progressing" } else { "Pending" }),
    };
    [json!(pod.map_or(UNSET, String::as_str)), json!(pod.map_or(UNSET, |_| "Pod")), status]
}

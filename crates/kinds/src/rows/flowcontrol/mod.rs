//! The group flowcontrol.apiserver.k8s.io.

pub mod defaults;
mod flow_rules;
mod flow_schema;
mod level_rules;
mod priority_level_configuration;

use std::collections::HashSet;

use api::{FieldErrors, Path};

use crate::row::{Row, TypedRow};

pub(super) static ROWS: &[&dyn Row] =
    &[&TypedRow::<api::flowcontrol::v1::FlowSchema>::new(), &TypedRow::<api::flowcontrol::v1::PriorityLevelConfiguration>::new()];

/// Conditions have a type, each its own.
fn condition_types<'a>(errors: &mut FieldErrors, types: impl Iterator<Item = &'a str>) {
    let mut seen = HashSet::new();
    for (index, type_) in types.enumerate() {
        let path = Path::new("status").child("conditions").index(index).child("type");
        if !seen.insert(type_) {
            errors.duplicate(&path, type_);
        }
        if type_.is_empty() {
            errors.required(&path, "must not be empty");
        }
    }
}

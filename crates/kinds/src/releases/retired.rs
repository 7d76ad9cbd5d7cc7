//! Alpha fields that an older release has and the compiled types do not. While an object is being written, such a field is held
//! in the field that replaced it. One without a replacement is refused.

use api::versions::{each, rename};
use serde_json::{Value, json};

use super::json::each_struct;
use crate::DecodeError;
use crate::facts::TypeFacts;
use crate::schema::Schema;

/// oxikube 0.3.0 stored this field of ResourceSlices even without its gate.
pub const DEVICE_MAPPINGS: &str = "nodeAllocatableResourceMappings";

struct Replaced {
    old: &'static str,
    new: &'static str,
    upgrade: fn(Value) -> Value,
    downgrade: fn(Value) -> Value,
}

const REPLACED: [Replaced; 2] = [
    Replaced { old: DEVICE_MAPPINGS, new: "nodeAllocatableResources", upgrade: nest_mappings, downgrade: flatten_mappings },
    Replaced { old: "resources", new: "mapping", upgrade: list_quantities, downgrade: map_quantities },
];

fn names(facts: &'static TypeFacts, schema: Schema<'_>) -> impl Iterator<Item = &'static str> {
    facts
        .fields
        .iter()
        .filter(move |field| field.availability.until.is_some() && schema.child(field.name).is_some())
        .map(|field| field.name)
}

pub fn to_typed(object: &mut Value, schema: Schema<'_>) -> Result<(), DecodeError> {
    let mut result = Ok(());
    each_struct(object, schema, &mut |facts, schema, fields, path| {
        for name in names(facts, schema) {
            let Some(value) = fields.remove(name).filter(|value| !value.is_null()) else { continue };
            match REPLACED.iter().find(|field| field.old == name) {
                Some(field) => _ = fields.insert(field.new.into(), (field.upgrade)(value)),
                None => result = Err(DecodeError(format!("oxikube does not support the alpha field {}", path().child(name).as_str()))),
            }
        }
    });
    result
}

pub fn from_typed(object: &mut Value, schema: Schema<'_>) {
    each_struct(object, schema, &mut |facts, schema, fields, _| {
        for field in names(facts, schema).filter_map(|name| REPLACED.iter().find(|field| field.old == name)) {
            if let Some(value) = fields.remove(field.new) {
                fields.insert(field.old.into(), (field.downgrade)(value));
            }
        }
    });
}

fn nest_mappings(mut mappings: Value) -> Value {
    for mapping in mappings.as_object_mut().into_iter().flat_map(|mappings| mappings.values_mut()) {
        let multiplier = if mapping["capacityKey"].is_null() { "deviceMultiplier" } else { "capacityMultiplier" };
        each(mapping, "", |fields| rename(fields, "allocationMultiplier", multiplier));
        *mapping = json!({"mapping": mapping});
    }
    mappings
}

fn flatten_mappings(mut resources: Value) -> Value {
    for resource in resources.as_object_mut().into_iter().flat_map(|resources| resources.values_mut()) {
        *resource = resource["mapping"].clone();
        for multiplier in ["deviceMultiplier", "capacityMultiplier"] {
            each(resource, "", |fields| rename(fields, multiplier, "allocationMultiplier"));
        }
    }
    resources
}

fn list_quantities(map: Value) -> Value {
    map.as_object().into_iter().flatten().map(|(name, quantity)| json!({"name": name, "quantity": quantity})).collect()
}

fn map_quantities(list: Value) -> Value {
    list.as_array().into_iter().flatten().filter_map(|item| Some((item["name"].as_str()?, item["quantity"].clone()))).collect()
}

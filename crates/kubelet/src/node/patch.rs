//! The patch of the node's status, whose resource lists the kubelet shares with other writers. Pure.

use std::collections::BTreeMap;

use api::Quantity;
use api::core::v1::NodeStatus;
use codec::Codec;
use serde_json::{Value, json};

use crate::devices::is_extended;

type Resources = BTreeMap<String, Quantity>;

/// The kubelet's allocatable resources, plus the extended resources that others have added to the node's capacity.
pub fn allocatable(own: Resources, stored: Option<&NodeStatus>) -> Resources {
    let capacity = stored.and_then(|status| status.capacity.clone()).unwrap_or_default();
    capacity.into_iter().filter(|(name, _)| is_extended(name)).chain(own).collect()
}

/// A strategic merge patch keeps whatever it omits, so everything that is gone must be set to null.
pub fn status(wanted: &NodeStatus, stored: Option<&NodeStatus>, in_cloud: bool) -> Value {
    let Value::Object(mut fields) = wanted.encode_value() else { unreachable!("a struct is encoded as an object") };
    if in_cloud {
        // After registration the cloud controller owns the addresses. Our copy may be stale and would overwrite them.
        fields.remove("addresses");
    } else if let Some(Value::Array(list)) = fields.get_mut("addresses") {
        list.insert(0, json!({"$patch": "replace"}));
    }
    for name in ["volumesInUse", "images", "runtimeHandlers", "features"] {
        fields.entry(name).or_insert(Value::Null);
    }
    // Only when it is there: an older API server warns about the unknown field.
    if stored.is_some_and(|stored| stored.declared_features.is_some()) {
        fields.entry("declaredFeatures").or_insert(Value::Null);
    }
    let mut fields = Value::Object(fields);
    for (list, name) in stored.into_iter().flat_map(|stored| obsolete(wanted, stored)) {
        fields[list][name] = Value::Null;
    }
    json!({"status": fields})
}

/// Whether the stored status has nothing that must be removed.
pub fn is_clean(wanted: &NodeStatus, stored: &NodeStatus) -> bool {
    obsolete(wanted, stored).is_empty() && (wanted.declared_features.is_some() || stored.declared_features.is_none())
}

/// The resources to remove, each with the name of its list.
pub fn obsolete<'a>(wanted: &NodeStatus, stored: &'a NodeStatus) -> Vec<(&'static str, &'a str)> {
    let has = |list: &Option<Resources>, name: &str| list.as_ref().is_some_and(|list| list.contains_key(name));
    let names = |list: &'a Option<Resources>| list.iter().flatten().map(|(name, _)| name.as_str());
    let capacity = names(&stored.capacity).filter(|name| name.starts_with("hugepages-") && !has(&wanted.capacity, name));
    let allocatable = names(&stored.allocatable).filter(|name| name.starts_with("hugepages-") || is_extended(name));
    let allocatable = allocatable.filter(|name| !has(&wanted.allocatable, name));
    capacity.map(|name| ("capacity", name)).chain(allocatable.map(|name| ("allocatable", name))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn extended_resources_follow_the_capacity_and_stale_fields_are_cleared() {
        let stored: NodeStatus = serde_json::from_value(json!({
            "capacity": {"a.io/added": "4", "a.io/plugin": "3", "hugepages-1Gi": "0"},
            "allocatable": {"a.io/removed": "1", "hugepages-1Gi": "0"},
        }))
        .unwrap();
        let own = Resources::from([("a.io/plugin".into(), Quantity("2".into()))]);
        let wanted = NodeStatus { allocatable: Some(allocatable(own, Some(&stored))), ..NodeStatus::default() };
        let patch = &status(&wanted, Some(&stored), false)["status"];
        assert_eq!(patch["allocatable"], json!({"a.io/added": "4", "a.io/plugin": "2", "a.io/removed": null, "hugepages-1Gi": null}));
        assert_eq!(patch["capacity"], json!({"hugepages-1Gi": null}));
        assert_eq!([patch.get("images"), patch.get("runtimeHandlers")], [Some(&Value::Null); 2]);
    }
}

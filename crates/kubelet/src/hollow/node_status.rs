//! What a kubelet would correct in a Node's status after a user has created or patched it. Pure.

use std::collections::BTreeMap;

use api::Quantity;
use api::core::v1::{Node, NodeStatus};
use serde_json::{Map, Value, json};

pub type Resources = BTreeMap<String, Quantity>;

/// A strategic merge patch, or `None` if the status is complete. `previous` is the capacity when it last was; `own` is the status of a generated node.
pub fn patch(node: &Node, previous: &Resources, own: &NodeStatus) -> Option<Value> {
    let (empty, mut changes) = (NodeStatus::default(), Map::new());
    let status = node.status.as_ref().unwrap_or(&empty);
    let mut set = |field: &str, value: Value| drop(changes.insert(field.into(), value));
    if !status.conditions.iter().flatten().any(|condition| condition.type_ == "Ready" && condition.status == "True") {
        set("conditions", json!(own.conditions));
    }
    let (mut capacity, allocatable) = (status.capacity.clone().unwrap_or_default(), status.allocatable.clone().unwrap_or_default());
    // No kubelet has reported for this node yet.
    if status.addresses.as_ref().is_none_or(Vec::is_empty) || capacity.is_empty() {
        capacity = own.capacity.clone().into_iter().flatten().chain(allocatable.clone()).chain(capacity).collect();
        set("capacity", json!(capacity));
        set("addresses", json!(own.addresses));
        set("declaredFeatures", json!(own.declared_features));
        if status.node_info.as_ref().is_none_or(|info| info.kubelet_version.is_empty()) {
            set("nodeInfo", json!(own.node_info));
        }
    }
    // An amount that differs from the previous capacity was chosen by the user, or has a reservation.
    let follows = |name: &&String| allocatable.get(*name).is_none_or(|amount| Some(amount) == previous.get(*name));
    let stale = capacity.keys().chain(previous.keys()).filter(follows).filter(|name| allocatable.get(*name) != capacity.get(*name));
    let amounts: Map<String, Value> = stale.map(|name| (name.clone(), json!(capacity.get(name)))).collect();
    if amounts.is_empty() {
        return (!changes.is_empty()).then(|| json!({ "status": changes }));
    }
    set("allocatable", amounts.into());
    Some(json!({ "metadata": { "resourceVersion": node.metadata.resource_version }, "status": changes }))
}

#[cfg(test)]
mod tests {
    use codec::Codec;

    use super::*;

    #[test]
    fn allocatable_follows_capacity_unless_it_was_set_apart() {
        let gpus = |amount: &str| if amount.is_empty() { json!({"cpu": "1"}) } else { json!({"cpu": "1", "a/gpu": amount}) };
        for (previous, capacity, allocatable, expected) in [
            ("", "2", "", Some(json!({"a/gpu": "2"}))),
            ("2", "4", "2", Some(json!({"a/gpu": "4"}))),
            ("2", "", "2", Some(json!({"a/gpu": null}))),
            ("2", "2", "2", None),
            ("2", "4", "1", None),
            ("", "", "1", None),
        ] {
            let status = json!({"capacity": gpus(capacity), "allocatable": gpus(allocatable),
                "addresses": [{"type": "Hostname", "address": "n"}], "conditions": [{"type": "Ready", "status": "True"}]});
            let (node, previous) =
                (Node::decode_value(&json!({"status": status})).unwrap(), serde_json::from_value(gpus(previous)).unwrap());
            let patch = patch(&node, &previous, &NodeStatus::default());
            assert_eq!(patch.map(|patch| patch["status"]["allocatable"].clone()), expected, "{previous:?} {status}");
        }
    }
}

//! What a node sees when it lists or watches a whole collection.

use api::StatusError;
use api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use codec::Codec;
use kinds::KindInfo;
use serde_json::Value;

use super::{is_policy_definition, volumes};
use crate::auth::{UserInfo, node_name};
use crate::cache::Entry;

/// Variants carry the node's name.
#[derive(Clone)]
pub enum NodeView {
    Pods(String),
    /// Not for secrecy: every node watches all Nodes, and would receive every status report.
    Nodes(String),
    Claims(String),
    Volumes(String),
    Definitions,
}

impl NodeView {
    /// `None` if the user sees the collection as it is.
    pub fn of(user: &UserInfo, info: &KindInfo) -> Option<Self> {
        let node = node_name(user)?;
        match (info.group, info.resource) {
            ("", "pods") => Some(Self::Pods(node.into())),
            ("", "nodes") => Some(Self::Nodes(node.into())),
            ("", "persistentvolumeclaims") => Some(Self::Claims(node.into())),
            ("", "persistentvolumes") => Some(Self::Volumes(node.into())),
            ("apiextensions.k8s.io", "customresourcedefinitions") => Some(Self::Definitions),
            _ => None,
        }
    }

    pub fn includes(&self, entry: &Entry) -> bool {
        match self {
            Self::Pods(_) | Self::Nodes(_) => true,
            Self::Claims(node) => PersistentVolumeClaim::decode(&entry.value()).is_ok_and(|claim| volumes::waits_for(&claim, node)),
            Self::Volumes(node) => PersistentVolume::decode(&entry.value()).is_ok_and(|volume| volumes::is_on(&volume, node)),
            Self::Definitions => is_policy_definition(entry.name()),
        }
    }

    pub fn redacts(&self, entry: &Entry) -> bool {
        match self {
            Self::Pods(node) => entry.field("spec.nodeName") != Some(node.as_str()),
            Self::Nodes(node) => entry.name() != node,
            _ => false,
        }
    }

    /// The stored JSON of a pod or Node without what only its own node needs. The result is the same for every other node.
    pub fn redact(info: &KindInfo, entry: &Entry) -> Result<Vec<u8>, StatusError> {
        let mut object: Value = serde_json::from_slice(&entry.value()).map_err(StatusError::internal)?;
        match info.resource {
            "nodes" => redact_node(&mut object),
            _ => redact_pod(&mut object),
        }
        serde_json::to_vec(&object).map_err(StatusError::internal)
    }
}

/// Leaves what network policies select by.
fn redact_pod(pod: &mut Value) {
    retain(pod.get_mut("metadata"), &["name", "namespace", "uid", "labels", "creationTimestamp", "deletionTimestamp"]);
    retain(pod.get_mut("spec"), &["nodeName", "hostNetwork", "containers", "initContainers"]);
    retain(pod.get_mut("status"), &["phase", "podIP", "podIPs"]);
    for list in ["/spec/containers", "/spec/initContainers"] {
        retain_in_items(pod.pointer_mut(list), &["name", "ports", "restartPolicy"]);
    }
}

fn redact_node(node: &mut Value) {
    node.get_mut("metadata").and_then(Value::as_object_mut).and_then(|metadata| metadata.remove("managedFields"));
    retain(node.get_mut("status"), &["addresses", "conditions", "daemonEndpoints", "nodeInfo"]);
    retain_in_items(node.pointer_mut("/status/conditions"), &["type", "status", "reason", "lastTransitionTime"]);
}

fn retain_in_items(list: Option<&mut Value>, fields: &[&str]) {
    list.and_then(Value::as_array_mut).into_iter().flatten().for_each(|item| retain(Some(item), fields));
}

fn retain(object: Option<&mut Value>, fields: &[&str]) {
    if let Some(Value::Object(object)) = object {
        object.retain(|name, _| fields.contains(&name.as_str()));
    }
}

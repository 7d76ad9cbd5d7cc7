//! Stored objects as the invariants read them: plain JSON, with none of the types or helpers of the code under test.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use serde::Deserialize;
use serde_json::Value;

use crate::world::now;

#[derive(Default, Deserialize)]
#[serde(default)]
pub struct Object {
    pub kind: String,
    #[serde(rename = "metadata")]
    pub meta: Meta,
    pub spec: Value,
    pub status: Value,
    /// Of an EndpointSlice.
    pub endpoints: Value,
    #[serde(skip)]
    pub times: Times,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Meta {
    pub name: String,
    pub namespace: String,
    pub uid: String,
    pub generation: i64,
    pub labels: Value,
    pub finalizers: Vec<String>,
    pub owner_references: Vec<Owner>,
    deletion_timestamp: Option<String>,
}

#[derive(Deserialize)]
pub struct Owner {
    pub kind: String,
    pub name: String,
    pub uid: String,
}

/// Commit times, which no clock jump affects.
#[derive(Clone, Copy, Default)]
pub struct Times {
    pub created: Duration,
    pub scheduled: Option<Duration>,
    pub deleted: Option<Duration>,
    pub deleted_in_foreground: Option<Duration>,
}

pub fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

pub fn number(value: &Value) -> i64 {
    value.as_i64().or_else(|| text(value).parse().ok()).unwrap_or(0)
}

pub fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

impl Object {
    pub fn is_terminating(&self) -> bool {
        self.times.deleted.is_some()
    }

    pub fn has_condition(&self, name: &str) -> bool {
        items(&self.status["conditions"]).iter().any(|condition| condition["type"] == name && condition["status"] == "True")
    }

    pub fn has_finalizer(&self, name: &str) -> bool {
        self.meta.finalizers.iter().any(|finalizer| finalizer == name)
    }

    pub fn phase(&self) -> &str {
        text(&self.status["phase"])
    }

    pub fn is_finished(&self) -> bool {
        matches!(self.phase(), "Succeeded" | "Failed")
    }

    pub fn is_active(&self) -> bool {
        !self.is_finished() && !self.is_terminating()
    }

    pub fn is_serving(&self) -> bool {
        self.is_active() && self.has_condition("Ready")
    }

    pub fn node(&self) -> &str {
        text(&self.spec["nodeName"])
    }

    pub fn app(&self) -> &str {
        text(&self.meta.labels["app"])
    }

    pub fn replicas(&self) -> i64 {
        number(&self.spec["replicas"])
    }

    /// The only container of a pod, or of a workload's template.
    pub fn container(&self) -> &Value {
        &self.spec.get("template").map_or(&self.spec, |template| &template["spec"])["containers"][0]
    }

    /// The workload requests whole CPUs.
    pub fn cpu(&self) -> i64 {
        number(&self.container()["resources"]["requests"]["cpu"])
    }

    pub fn host_port(&self) -> Option<i64> {
        self.container()["ports"][0]["hostPort"].as_i64()
    }

    /// Pods of the workload have at most one claim.
    pub fn claim_name(&self) -> Option<&str> {
        items(&self.spec["volumes"]).iter().find_map(|volume| volume["persistentVolumeClaim"]["claimName"].as_str())
    }

    /// The node that a DaemonSet's pod is meant for.
    pub fn required_node(&self) -> Option<&str> {
        let required = &self.spec["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"];
        required["nodeSelectorTerms"][0]["matchFields"][0]["values"][0].as_str()
    }

    /// The node of a local volume.
    pub fn volume_node(&self) -> &str {
        text(&self.spec["nodeAffinity"]["required"]["nodeSelectorTerms"][0]["matchExpressions"][0]["values"][0])
    }
}

impl fmt::Display for Object {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.kind, self.meta.name)
    }
}

/// By kind, then by storage key. The workload has one namespace, so names identify its objects.
#[derive(Clone, Default)]
pub struct Objects(BTreeMap<String, BTreeMap<String, Arc<Object>>>);

impl Objects {
    /// Returns the old and the new state.
    pub fn apply(&mut self, key: &str, json: Option<&[u8]>) -> (Option<Arc<Object>>, Option<Arc<Object>>) {
        let Some(json) = json else { return (self.0.values_mut().find_map(|objects| objects.remove(key)), None) };
        let mut new: Object = serde_json::from_slice(json).unwrap_or_else(|error| panic!("{key} is not an object: {error}"));
        let objects = self.0.entry(new.kind.clone()).or_default();
        new.times = objects.get(key).map_or(Times { created: now(), ..Times::default() }, |old| old.times);
        new.times.scheduled = new.times.scheduled.or((!new.node().is_empty()).then(now));
        new.times.deleted = new.times.deleted.or(new.meta.deletion_timestamp.is_some().then(now));
        new.times.deleted_in_foreground = new.times.deleted_in_foreground.or(new.has_finalizer("foregroundDeletion").then(now));
        let new = Arc::new(new);
        (objects.insert(key.into(), new.clone()), Some(new))
    }

    pub fn all(&self) -> impl Iterator<Item = &Arc<Object>> {
        self.0.values().flat_map(BTreeMap::values)
    }

    pub fn of<'a>(&'a self, kind: &str) -> impl Iterator<Item = &'a Arc<Object>> + use<'a> {
        self.0.get(kind).into_iter().flat_map(BTreeMap::values)
    }

    pub fn get(&self, kind: &str, name: &str) -> Option<&Arc<Object>> {
        self.of(kind).find(|object| object.meta.name == name)
    }

    pub fn by_uid(&self, kind: &str, uid: &str) -> Option<&Arc<Object>> {
        self.of(kind).find(|object| object.meta.uid == uid)
    }

    pub fn owner(&self, object: &Object) -> Option<&Arc<Object>> {
        object.meta.owner_references.iter().find_map(|owner| self.by_uid(&owner.kind, &owner.uid))
    }

    pub fn is_descendant(&self, object: &Object, ancestor: &Object) -> bool {
        self.owner(object).is_some_and(|owner| owner.meta.uid == ancestor.meta.uid || self.is_descendant(owner, ancestor))
    }

    pub fn descendants(&self, kind: &str, ancestor: &Object) -> Vec<&Arc<Object>> {
        self.of(kind).filter(|object| self.is_descendant(object, ancestor)).collect()
    }

    pub fn claim_of(&self, pod: &Object) -> Option<&Arc<Object>> {
        self.get("PersistentVolumeClaim", pod.claim_name()?)
    }

    /// Whether the pod's CPU request and host port fit beside the other unfinished pods of the node.
    pub fn fits(&self, pod: &Object, node: &Object) -> bool {
        let others =
            || self.of("Pod").filter(|other| other.node() == node.meta.name && !other.is_finished() && other.meta.uid != pod.meta.uid);
        others().map(|other| other.cpu()).sum::<i64>() + pod.cpu() <= number(&node.status["allocatable"]["cpu"])
            && pod.host_port().is_none_or(|port| others().all(|other| other.host_port() != Some(port)))
    }
}

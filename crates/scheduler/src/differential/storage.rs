//! Claims on volumes and devices in the model: a few words about each, of which the objects of the API are made.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use api::core::v1::{Node, Pod};
use client::{Delta, Object};
use rand::Rng;
use rand::rngs::StdRng;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::model::{Refused, labels_of, name, on, refused};
use crate::state::Cache;

const DRIVER: &str = "d.example.com";
const ZONE: &str = "topology.kubernetes.io/zone";

/// A claim on a volume.
struct Claim {
    namespace: &'static str,
    name: &'static str,
    /// For one pod at a time.
    is_exclusive: bool,
    /// Its volume can be used where this label has one of the values; `None`: it is made once a pod has a node, in the east or the west.
    place: Option<(&'static str, Vec<String>)>,
    /// Its volume has a label of old, which names zones.
    zones: Option<&'static str>,
}

/// Why devices that a claim has keep a pod from a node.
pub const AWAY: &str = "resourceclaim not available on the node";

/// A claim on so many devices, perhaps on those of a node already.
struct DeviceClaim {
    namespace: &'static str,
    name: &'static str,
    count: usize,
    node: Option<String>,
}

pub struct Storage {
    claims: Vec<Claim>,
    /// How many volumes a node takes, where its driver says so.
    limits: BTreeMap<String, usize>,
    devices: BTreeMap<String, usize>,
    device_claims: Vec<DeviceClaim>,
}

/// What a random pod wants of all this; `gone` does not exist.
pub fn wishes(random: &mut StdRng, spec: &mut Value) {
    if random.random_bool(0.25) {
        let claims = ["a", "b", "c", "gone"];
        let first = if random.random_bool(0.1) { 3 } else { random.random_range(0..3) };
        let volume = |at: usize| json!({ "name": claims[at], "persistentVolumeClaim": { "claimName": claims[at] } });
        spec["volumes"] = (first..(first + random.random_range(1..3)).min(3).max(first + 1)).map(volume).collect();
    }
    if random.random_bool(0.15) {
        let claims = ["x", "y"];
        let wanted = &claims[random.random_range(0..2)..];
        spec["resourceClaims"] = wanted.iter().map(|name| json!({ "name": name, "resourceClaimName": name })).collect();
    }
}

fn added<K: Object + DeserializeOwned>(object: Value) -> Delta<K> {
    Delta::Added(Arc::new(serde_json::from_value(object).unwrap()))
}

impl Storage {
    pub fn random(random: &mut StdRng, nodes: &[Node]) -> Self {
        let mut storage = Self { claims: Vec::new(), limits: BTreeMap::new(), devices: BTreeMap::new(), device_claims: Vec::new() };
        for node in nodes.iter().map(|node| name(node).to_owned()) {
            if random.random_bool(0.7) {
                storage.limits.insert(node.clone(), random.random_range(1..4));
            }
            storage.devices.insert(node, random.random_range(0..4));
        }
        for namespace in ["blue", "green"] {
            for name in ["a", "b", "c"] {
                let place = match random.random_range(0..4) {
                    0 => None,
                    1 => Some((ZONE, vec!["east".to_owned()])),
                    2 => Some(("kubernetes.io/hostname", (0..random.random_range(1..5)).map(|at| format!("node-{at}")).collect())),
                    _ => Some((ZONE, vec!["east".to_owned(), "west".to_owned(), "north".to_owned()])),
                };
                let zones = place.as_ref().filter(|_| random.random_bool(0.3)).map(|_| "west__north");
                storage.claims.push(Claim { namespace, name, is_exclusive: random.random_bool(0.3), place, zones });
            }
            for name in ["x", "y"] {
                let count = random.random_range(1..3);
                let node = storage.devices.keys().find(|node| storage.free(node) >= count).cloned();
                let node = node.filter(|_| random.random_bool(0.4));
                storage.device_claims.push(DeviceClaim { namespace, name, count, node });
            }
        }
        storage
    }

    /// Devices of a node that no claim has.
    fn free(&self, node: &str) -> usize {
        let taken = self.device_claims.iter().filter(|claim| claim.node.as_deref() == Some(node)).map(|claim| claim.count);
        self.devices[node] - taken.sum::<usize>()
    }

    pub fn load(&self, cluster: &mut Cache) {
        let class = json!({ "metadata": { "name": "late" }, "provisioner": DRIVER, "volumeBindingMode": "WaitForFirstConsumer",
            "allowedTopologies": [{ "matchLabelExpressions": [{ "key": ZONE, "values": ["east", "west"] }] }] });
        cluster.volumes.classes.changed(&added(class));
        for (node, count) in &self.limits {
            let driver = json!({ "name": DRIVER, "nodeID": node, "allocatable": { "count": count } });
            cluster.volumes.nodes.changed(&added(json!({ "metadata": { "name": node }, "spec": { "drivers": [driver] } })));
        }
        for Claim { namespace, name, is_exclusive, place, zones } in &self.claims {
            let (volume, mode) = (format!("{namespace}-{name}"), if *is_exclusive { "ReadWriteOncePod" } else { "ReadWriteMany" });
            let mut claim = json!({ "metadata": { "name": name, "namespace": namespace, "uid": volume }, "spec": { "accessModes": [mode], "storageClassName": "late" } });
            if let Some((key, values)) = place {
                claim["metadata"]["annotations"] = json!({ "pv.kubernetes.io/bind-completed": "yes" });
                claim["spec"]["volumeName"] = volume.as_str().into();
                let term = json!({ "matchExpressions": [{ "key": key, "operator": "In", "values": values }] });
                let labels: BTreeMap<&str, &str> = zones.iter().map(|zones| (ZONE, *zones)).collect();
                let volume = json!({ "metadata": { "name": volume, "labels": labels }, "spec": { "csi": { "driver": DRIVER, "volumeHandle": volume },
                    "claimRef": { "namespace": namespace, "name": name }, "nodeAffinity": { "required": { "nodeSelectorTerms": [term] } } } });
                cluster.volumes.volumes.changed(&added(volume));
            }
            cluster.volumes.claims.changed(&added(claim));
        }
        self.load_devices(cluster);
    }

    fn load_devices(&self, cluster: &mut Cache) {
        cluster.devices.classes.changed(&added(json!({ "metadata": { "name": "gpu" }, "spec": {} })));
        for (node, count) in &self.devices {
            let devices: Vec<Value> = (0..*count).map(|at| json!({ "name": format!("gpu-{at}") })).collect();
            let pool = json!({ "name": node, "generation": 1, "resourceSliceCount": 1 });
            let spec = json!({ "driver": DRIVER, "nodeName": node, "pool": pool, "devices": devices });
            cluster.devices.slices.changed(&added(json!({ "metadata": { "name": node }, "spec": spec })));
        }
        let mut next: BTreeMap<&str, usize> = BTreeMap::new();
        for DeviceClaim { namespace, name, count, node } in &self.device_claims {
            let request = json!({ "name": "r", "exactly": { "deviceClassName": "gpu", "allocationMode": "ExactCount", "count": count } });
            let mut claim = json!({ "metadata": { "name": name, "namespace": namespace, "uid": format!("{namespace}-{name}") },
                "spec": { "devices": { "requests": [request] } } });
            if let Some(node) = node {
                let first = next.entry(node).or_default();
                let result = |at: usize| json!({ "request": "r", "driver": DRIVER, "pool": node, "device": format!("gpu-{at}") });
                let results: Vec<Value> = (*first..*first + count).map(result).collect();
                *first += count;
                let field = json!({ "key": "metadata.name", "operator": "In", "values": [node] });
                claim["status"]["allocation"] =
                    json!({ "devices": { "results": results }, "nodeSelector": { "nodeSelectorTerms": [{ "matchFields": [field] }] } });
            }
            cluster.devices.claims.changed(&added(claim));
        }
    }

    fn mounted<'a>(&'a self, pod: &'a Pod) -> impl Iterator<Item = &'a Claim> {
        let is_its =
            move |claim: &&Claim| pod.metadata.namespace.as_deref() == Some(claim.namespace) && mounts(pod).any(|name| name == claim.name);
        self.claims.iter().filter(is_its)
    }

    /// Why no node can do.
    pub fn lacks(&self, pod: &Pod) -> Option<String> {
        mounts(pod).any(|name| name == "gone").then(|| "persistentvolumeclaim \"gone\" not found".to_owned())
    }

    pub fn volumes_refuse(&self, pod: &Pod, node: &Node, pods: &[Pod]) -> Option<Refused> {
        let id = |claim: &Claim| (claim.namespace, claim.name);
        let wanted: BTreeSet<_> = self.mounted(pod).map(id).collect();
        let taken = |claim: &Claim| pods.iter().any(|other| self.mounted(other).any(|other| id(other) == id(claim)));
        if self.mounted(pod).any(|claim| claim.is_exclusive && taken(claim)) {
            return refused(
                "node(s) unavailable due to PersistentVolumeClaim with ReadWriteOncePod access mode already in-use by another pod",
                true,
            );
        }
        let here: BTreeSet<_> = on(pods, name(node)).flat_map(|other| self.mounted(other).map(id).collect::<Vec<_>>()).collect();
        let all = here.union(&wanted).count();
        if all > here.len() && self.limits.get(name(node)).is_some_and(|limit| all > *limit) {
            return refused("node(s) exceed max volume count", true);
        }
        let labels = labels_of(&node.metadata.labels);
        let is_one_of = |key: &str, values: &[String]| labels.get(key).is_some_and(|value| values.contains(value));
        let mut reasons = Vec::new();
        if self.mounted(pod).any(|claim| claim.place.is_none() && !is_one_of(ZONE, &["east".into(), "west".into()])) {
            reasons.push("node(s) didn't find available persistent volumes to bind".to_owned());
        }
        if self.mounted(pod).any(|claim| claim.place.as_ref().is_some_and(|(key, values)| !is_one_of(key, values))) {
            reasons.push("node(s) didn't match PersistentVolume's node affinity".to_owned());
        }
        if !reasons.is_empty() {
            return Some((reasons, false));
        }
        let elsewhere = |zones: &str| labels.get(ZONE).is_some_and(|zone| !zones.split("__").any(|one| one == zone));
        if self.mounted(pod).any(|claim| claim.zones.is_some_and(elsewhere)) {
            return refused("node(s) had no available volume zone", false);
        }
        None
    }

    pub fn devices_refuse(&self, pod: &Pod, node: &Node) -> Option<Refused> {
        let named: Vec<&str> = pod.spec.as_ref().unwrap().resource_claims.iter().flatten().map(|claim| claim.name.as_str()).collect();
        let is_its = |claim: &&DeviceClaim| pod.metadata.namespace.as_deref() == Some(claim.namespace) && named.contains(&claim.name);
        let claims: Vec<&DeviceClaim> = self.device_claims.iter().filter(is_its).collect();
        if claims.iter().any(|claim| claim.node.as_ref().is_some_and(|place| place != name(node))) {
            return refused(AWAY, false);
        }
        let wanted: usize = claims.iter().filter(|claim| claim.node.is_none()).map(|claim| claim.count).sum();
        if wanted > self.free(name(node)) { refused("cannot allocate all claims", false) } else { None }
    }
}

fn mounts(pod: &Pod) -> impl Iterator<Item = &str> {
    pod.spec.as_ref().unwrap().volumes.iter().flatten().map(|volume| volume.name.as_str())
}

//! Rollouts keep `maxUnavailable` and `maxSurge`, and Recreate never runs two versions.
//!
//! The bounds limit only what a rollout does. They are enforced from the time a workload is fully available until it is scaled or something else
//! takes one of its pods, and again once its controller reports it complete.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::{Verdict, require};
use crate::history::Write;
use crate::object::{Object, Objects, items, number};

#[derive(Clone, Default)]
pub struct Rollouts {
    /// The UIDs of the workloads whose bounds apply.
    enforced: BTreeSet<String>,
    /// `minReadySeconds` compares the clocks of two hosts.
    pub has_clock_skew: bool,
}

fn workload_of<'a>(object: &'a Arc<Object>, objects: &'a Objects) -> Option<&'a Arc<Object>> {
    match object.kind.as_str() {
        "Deployment" | "StatefulSet" | "DaemonSet" => Some(object),
        "Pod" | "ReplicaSet" => workload_of(objects.owner(object)?, objects),
        _ => None,
    }
}

pub fn desired(workload: &Object, objects: &Objects) -> i64 {
    if workload.kind == "DaemonSet" { objects.of("Node").count() as i64 } else { workload.replicas() }
}

/// All pods are current and ready, and the status says so.
pub fn is_complete(workload: &Object, objects: &Objects) -> bool {
    let (desired, mut pods) = (desired(workload, objects), objects.descendants("Pod", workload));
    pods.retain(|pod| !pod.is_finished());
    let counters = match workload.kind.as_str() {
        "DaemonSet" => ["currentNumberScheduled", "updatedNumberScheduled", "numberAvailable"],
        _ => ["replicas", "updatedReplicas", "availableReplicas"],
    };
    pods.len() as i64 == desired
        && pods.iter().all(|pod| pod.is_serving() && pod.container()["image"] == workload.container()["image"])
        && counters.iter().all(|counter| number(&workload.status[counter]) == desired)
        && workload.status["observedGeneration"] == workload.meta.generation
        && (workload.kind != "Deployment" || requested(workload, objects) == desired)
}

fn requested(deployment: &Object, objects: &Objects) -> i64 {
    objects.descendants("ReplicaSet", deployment).iter().map(|set| set.replicas()).sum()
}

impl Rollouts {
    pub fn suspend_all(&mut self) {
        self.enforced.clear();
    }

    pub fn check(&mut self, write: &Write, objects: &Objects) -> Verdict {
        let object = &write.object;
        if object.kind == "Node" {
            self.enforced.retain(|uid| objects.by_uid("DaemonSet", uid).is_none());
        }
        let Some(workload) = workload_of(object, objects) else { return Ok(()) };
        let is_rollout = ["deployment", "replicaset", "statefulset", "daemon-set"].iter().any(|name| write.actor.name.starts_with(name));
        let is_scaled = write.old.as_ref().is_some_and(|old| old.replicas() != object.replicas());
        let is_disturbed = !is_rollout && (is_scaled || write.ends(Object::is_serving) || write.ends(Object::is_active));
        let is_adopted = write.old.is_some() && write.begins(|object| !object.meta.owner_references.is_empty());
        let is_skewed = self.has_clock_skew && number(&workload.spec["minReadySeconds"]) > 0;
        let lacks_nodes = workload.kind == "DaemonSet" && objects.of("Node").any(|node| !items(&node.spec["taints"]).is_empty());
        if is_disturbed || is_adopted || is_skewed || lacks_nodes || workload.is_terminating() {
            self.enforced.remove(&workload.meta.uid);
        } else if self.enforced.contains(&workload.meta.uid) {
            check_bounds(workload, objects)?;
        } else if is_rollout && Arc::ptr_eq(workload, object) && is_complete(workload, objects) {
            self.enforced.insert(workload.meta.uid.clone());
        }
        Ok(())
    }
}

fn check_bounds(workload: &Object, objects: &Objects) -> Verdict {
    let (desired, pods) = (desired(workload, objects), objects.descendants("Pod", workload));
    let strategy = workload.spec.get("strategy").unwrap_or(&workload.spec["updateStrategy"]);
    if strategy["type"] == "Recreate" {
        let images: BTreeSet<_> =
            pods.iter().filter(|pod| !pod.is_finished()).filter_map(|pod| pod.container()["image"].as_str()).collect();
        require!(images.len() <= 1, RolloutBounds, [workload], "{workload} uses Recreate, but has pods of {images:?}");
        return Ok(());
    }
    let minimum = desired - strategy["rollingUpdate"]["maxUnavailable"].as_i64().unwrap_or(1);
    let serving = pods.iter().filter(|pod| pod.is_serving()).count() as i64;
    require!(serving >= minimum, RolloutBounds, [workload], "{workload} has {serving} ready pods, and must keep {minimum}");
    let maximum = desired + number(&strategy["rollingUpdate"]["maxSurge"]);
    let total = match workload.kind.as_str() {
        "Deployment" => requested(workload, objects),
        // A DaemonSet replaces unavailable pods regardless of `maxSurge`.
        _ if pods.iter().any(|pod| pod.is_active() && !pod.is_serving()) => return Ok(()),
        _ => serving,
    };
    require!(total <= maximum, RolloutBounds, [workload], "{workload} has {total} replicas, and may have {maximum}");
    Ok(())
}

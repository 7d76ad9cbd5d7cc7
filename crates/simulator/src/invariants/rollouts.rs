//! Rollouts keep `maxUnavailable` and `maxSurge`, and Recreate never runs two versions.
//!
//! The bounds limit only what a rollout does. They are enforced from the time a workload is fully available until it is scaled or something else
//! takes one of its pods, and again once its controller reports it complete.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::{Verdict, require};
use crate::history::Write;
use crate::object::{Object, Objects, items, number};

#[derive(Clone, Default)]
pub struct Rollouts {
    /// The UIDs of the workloads whose bounds apply, and since when.
    enforced: BTreeMap<String, Duration>,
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
        // A scale-down that was reverted may still be deleting pods.
        && objects.descendants("ReplicaSet", workload).iter().all(|set| set.status["observedGeneration"] == set.meta.generation)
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
            self.enforced.retain(|uid, _| objects.by_uid("DaemonSet", uid).is_none());
        }
        let Some(workload) = workload_of(object, objects) else { return Ok(()) };
        let is_rollout = ["deployment", "replicaset", "statefulset", "daemon-set"].iter().any(|name| write.actor.name.starts_with(name));
        let is_scaled = write.old.as_ref().is_some_and(|old| old.replicas() != object.replicas());
        let is_disturbed = !is_rollout && (is_scaled || write.ends(Object::is_serving) || write.ends(Object::is_active));
        let is_adopted = write.old.is_some() && write.begins(|object| !object.meta.owner_references.is_empty());
        let is_skewed = self.has_clock_skew && number(&workload.spec["minReadySeconds"]) > 0;
        let lacks_nodes = workload.kind == "DaemonSet" && objects.of("Node").any(|node| !items(&node.spec["taints"]).is_empty());
        if is_disturbed || is_adopted || is_skewed || lacks_nodes || redirects_parallel_update(write, objects) || workload.is_terminating()
        {
            self.enforced.remove(&workload.meta.uid);
        } else if let Some(since) = self.enforced.get(&workload.meta.uid) {
            check_bounds(workload, *since, write, objects)?;
        } else if is_rollout && Arc::ptr_eq(workload, object) && is_complete(workload, objects) {
            self.enforced.insert(workload.meta.uid.clone(), crate::world::now());
        }
        Ok(())
    }
}

/// A Parallel StatefulSet starts again at its highest ordinal, without waiting for the pod that it was replacing. So does upstream's.
fn redirects_parallel_update(write: &Write, objects: &Objects) -> bool {
    write.is_by("admin")
        && write.old.as_ref().is_some_and(|old| old.spec["podManagementPolicy"] == "Parallel" && !is_complete(old, objects))
}

fn check_bounds(workload: &Object, since: Duration, write: &Write, objects: &Objects) -> Verdict {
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
        // Its limit is on nodes where a new pod is starting beside an available old one.
        "DaemonSet" if write.old.is_none() => {
            let starting = pods.iter().filter(|pod| pod.is_active() && !pod.is_serving() && pod.container() == write.object.container());
            desired
                + starting
                    .filter(|new| {
                        pods.iter().any(|old| old.is_serving() && old.times.created <= since && Some(old.node()) == new.required_node())
                    })
                    .count() as i64
        }
        _ => return Ok(()),
    };
    require!(total <= maximum, RolloutBounds, [workload], "{workload} has {total} replicas, and may have {maximum}");
    Ok(())
}

//! The state that a cluster must reach once faults and users have stopped.

use std::collections::BTreeSet;

use super::{Verdict, require, rollouts};
use crate::object::{Object, Objects, items, number, text};
use crate::workload::{NAMESPACE, STATIC_CLASS};

pub fn check(objects: &Objects) -> Verdict {
    // Admission reads a cache, so an object can slip into a namespace or a CRD that is being removed. Upstream leaves those behind too.
    let has_namespace = objects.get("Namespace", NAMESPACE).is_some();
    let is_served = |kind: &str| kind != "Widget" || objects.of("CustomResourceDefinition").next().is_some();
    let is_checked = |object: &Object| object.meta.namespace.is_empty() || (object.meta.namespace == NAMESPACE && has_namespace);
    for object in objects.all().filter(|object| is_checked(object) && is_served(&object.kind)) {
        if object.is_terminating() {
            require!(is_in_use(object, objects), Convergence, [object], "{object} is still terminating: {:?}", object.meta.finalizers);
            continue;
        }
        for owner in object.meta.owner_references.iter().filter(|owner| is_served(&owner.kind)) {
            require!(
                objects.by_uid(&owner.kind, &owner.uid).is_some(),
                Convergence,
                [object],
                "{object} outlives its owner {}",
                owner.name
            );
        }
        require!(has_converged(object, objects), Convergence, [object], "{object} has not reached its desired state");
    }
    Ok(())
}

fn is_in_use(object: &Object, objects: &Objects) -> bool {
    match object.kind.as_str() {
        "PersistentVolume" => objects.by_uid("PersistentVolumeClaim", text(&object.spec["claimRef"]["uid"])).is_some(),
        "PersistentVolumeClaim" => objects.of("Pod").any(|pod| pod.claim_name() == Some(&object.meta.name) && !pod.node().is_empty()),
        _ => false,
    }
}

fn has_converged(object: &Object, objects: &Objects) -> bool {
    let pods = || objects.descendants("Pod", object).into_iter();
    // Whether that pod is rightly pending is checked on the pod.
    let is_blocked = || pods().any(|pod| pod.node().is_empty());
    match object.kind.as_str() {
        "Node" => object.has_condition("Ready") && items(&object.spec["taints"]).is_empty(),
        "Pod" if object.is_finished() => object.meta.finalizers.is_empty(),
        "Pod" if object.node().is_empty() => {
            !objects.of("Node").any(|node| objects.fits(object, node) && can_run_on(object, node, objects))
        }
        "Pod" => object.phase() == "Running" && (object.is_serving() || object.container()["image"] == "v0"),
        "ReplicaSet" => pods().filter(|pod| pod.is_active()).count() as i64 == object.replicas(),
        "Deployment" | "StatefulSet" | "DaemonSet" => rollouts::is_complete(object, objects) || is_blocked(),
        "Job" => object.has_condition("Complete") || object.has_condition("Failed") || is_blocked(),
        "CronJob" => items(&object.status["active"]).is_empty() || is_blocked(),
        "PersistentVolume" => has_volume_converged(object, objects),
        "PersistentVolumeClaim" => match object.spec["volumeName"].as_str().map(|name| objects.get("PersistentVolume", name)) {
            Some(Some(volume)) if volume.spec["claimRef"]["uid"] == object.meta.uid => object.phase() == "Bound",
            Some(_) => object.phase() == "Lost",
            None => {
                object.spec["storageClassName"] != "immediate" || !objects.of("PersistentVolume").any(|volume| is_free(volume, "immediate"))
            }
        },
        "Service" => has_right_endpoints(object, objects),
        "IPAddress" => objects.of("Service").any(|service| service.spec["clusterIP"] == object.meta.name),
        "ResourceQuota" => number(&object.status["used"]["pods"]) == objects.of("Pod").filter(|pod| !pod.is_finished()).count() as i64,
        "PodDisruptionBudget" => {
            let ready = objects.of("Pod").filter(|pod| pod.app() == object.meta.name && pod.is_serving());
            number(&object.status["currentHealthy"]) == ready.count() as i64
        }
        "CustomResourceDefinition" => object.has_condition("Established"),
        "Namespace" => {
            ["ServiceAccount", "ConfigMap"].iter().all(|kind| objects.of(kind).any(|own| own.meta.namespace == object.meta.name))
        }
        _ => true,
    }
}

fn is_free(volume: &Object, class: &str) -> bool {
    volume.spec["storageClassName"] == class && volume.spec["claimRef"].is_null()
}

/// Whether the pod's node affinity and claim allow the node.
fn can_run_on(pod: &Object, node: &Object, objects: &Objects) -> bool {
    if let Some(target) = pod.required_node() {
        return target == node.meta.name;
    }
    let Some(claim) = objects.claim_of(pod).filter(|claim| !claim.is_terminating()) else { return pod.claim_name().is_none() };
    let mut local = objects.of("PersistentVolume").filter(|volume| volume.volume_node() == node.meta.name);
    match (claim.phase(), text(&claim.spec["storageClassName"])) {
        ("Bound", _) => local.any(|volume| claim.spec["volumeName"] == volume.meta.name),
        ("Pending", STATIC_CLASS) => local.any(|volume| is_free(volume, STATIC_CLASS)),
        ("Pending", "local") => true,
        _ => false,
    }
}

fn has_volume_converged(volume: &Object, objects: &Objects) -> bool {
    match volume.spec["claimRef"]["uid"].as_str().map(|uid| objects.by_uid("PersistentVolumeClaim", uid)) {
        None => volume.phase() == "Available",
        Some(Some(claim)) => volume.phase() == "Bound" && claim.spec["volumeName"] == volume.meta.name,
        Some(None) => volume.phase() == "Released" && volume.spec["persistentVolumeReclaimPolicy"] == "Retain",
    }
}

fn has_right_endpoints(service: &Object, objects: &Objects) -> bool {
    let endpoints = objects.descendants("EndpointSlice", service).into_iter().flat_map(|slice| items(&slice.endpoints));
    let ready = endpoints.filter(|endpoint| endpoint["conditions"]["ready"] == true);
    let published: BTreeSet<&str> = ready.map(|endpoint| text(&endpoint["targetRef"]["uid"])).collect();
    let selected = objects.of("Pod").filter(|pod| service.spec["selector"]["app"] == pod.app() && pod.is_serving());
    published == selected.map(|pod| pod.meta.uid.as_str()).collect::<BTreeSet<_>>()
}

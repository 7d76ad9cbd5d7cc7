//! Nothing is deleted while it is owned, bound or in use.

use super::{Verdict, require};
use crate::history::Write;
use crate::object::{Objects, text};

pub fn check(write: &Write, objects: &Objects) -> Verdict {
    let object = &write.object;
    // An IPAddress is removed in the transaction of its Service.
    if write.is_deletion() && write.is_by("generic-garbage-collector") && object.kind != "IPAddress" {
        require!(!object.meta.owner_references.is_empty(), GarbageCollection, [object], "{object} is collected, but had no owner");
        for owner in object.meta.owner_references.iter().filter_map(|owner| objects.by_uid(&owner.kind, &owner.uid)) {
            let is_live = owner.times.deleted_in_foreground.is_none();
            require!(!is_live, GarbageCollection, [object, owner], "{object} is collected, but {owner} exists");
        }
    }
    if write.is_deletion()
        && write.is_by("namespace-controller")
        && let Some(namespace) = objects.get("Namespace", &object.meta.namespace)
    {
        // A delete request cannot name the UID of the namespace, so a late one may hit its successor.
        let is_late = write.actor.sent <= namespace.times.created || write.actor.process.state.lock().deposed_at.is_some();
        require!(
            namespace.is_terminating() || is_late,
            GarbageCollection,
            [object, namespace],
            "{object} is deleted from active {namespace}"
        );
    }
    match object.kind.as_str() {
        "PersistentVolume" => check_volume(write, objects)?,
        "PersistentVolumeClaim" if write.is_removal => {
            // A pod that is scheduled after the deletion began does not protect the claim.
            for pod in objects.of("Pod").filter(|pod| pod.claim_name() == Some(&object.meta.name) && pod.phase() == "Running") {
                let is_late = object.is_terminating() && pod.times.scheduled >= object.times.deleted;
                require!(is_late, VolumeProtection, [object, pod], "{object} is removed while {pod} uses it");
            }
        }
        "Namespace" if write.is_removal => {
            for left in objects.all().filter(|left| left.meta.namespace == object.meta.name) {
                require!(
                    Some(left.times.created) >= object.times.deleted,
                    GarbageCollection,
                    [object, left],
                    "{object} is removed before {left}"
                );
            }
        }
        _ => {}
    }
    Ok(())
}

fn check_volume(write: &Write, objects: &Objects) -> Verdict {
    let Some(old) = write.old.as_ref().filter(|old| old.phase() == "Bound") else { return Ok(()) };
    let Some(claim) = objects.by_uid("PersistentVolumeClaim", text(&old.spec["claimRef"]["uid"])) else { return Ok(()) };
    let volume = &write.object;
    // If an administrator deletes a volume before it is bound, it can lose its protection first.
    let is_removed = write.is_removal && (!old.is_terminating() || old.has_finalizer("kubernetes.io/pv-protection"));
    let is_reclaimed = volume.phase() != "Bound" || (write.is_deletion() && !write.is_by("admin"));
    require!(!is_removed && !is_reclaimed, VolumeProtection, [volume, claim], "{volume} is deleted or released while bound to {claim}");
    require!(volume.spec["claimRef"]["uid"] == claim.meta.uid, SingleOwner, [volume, claim], "{volume} is taken from {claim}");
    Ok(())
}

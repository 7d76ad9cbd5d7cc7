//! The condition Unused of a PersistentVolumeClaim, which shows since when no pod has referred to it. Pure.

use std::sync::Arc;

use api::core::v1::{PersistentVolumeClaim, PersistentVolumeClaimCondition};
use api::features::{Features, Gate};
use api::meta::v1::Time;
use api::volumes::{is_owned_by, phase};
use client::known::KnownPod;
use jiff::Timestamp;

use crate::changes;
use crate::common::pods;

const UNUSED: &str = "Unused";

pub fn is_tracked(claim: &PersistentVolumeClaim, features: &Features) -> bool {
    features.has(Gate::PersistentVolumeClaimUnusedSinceTime)
        && claim.metadata.deletion_timestamp.is_none()
        && (phase(claim) == "Bound" || !features.includes(changes::UNUSED_ONLY_IF_BOUND))
}

/// The claim with a new condition, if it needs one. Unlike for its finalizer, unscheduled pods count and finished ones do not.
pub fn plan(claim: &PersistentVolumeClaim, users: &[Arc<KnownPod>], now: Timestamp) -> Option<PersistentVolumeClaim> {
    let is_used = users.iter().filter(|pod| !pods::is_finished(pod)).any(|pod| {
        pod.claims().any(|(name, is_ephemeral)| claim.metadata.name == Some(name) && (!is_ephemeral || is_owned_by(claim, &pod.metadata)))
    });
    let (status, reason, message) = match is_used {
        true => ("False", "PodUsingPVC", "A pod is currently referencing this PVC"),
        false => ("True", "NoPodsUsingPVC", "No pods are currently referencing this PVC"),
    };
    let mut claim = claim.clone();
    let conditions = claim.status.get_or_insert_default().conditions.get_or_insert_default();
    if conditions.iter().any(|known| known.type_ == UNUSED && known.status == status) {
        return None;
    }
    conditions.retain(|known| known.type_ != UNUSED);
    conditions.push(PersistentVolumeClaimCondition {
        type_: UNUSED.into(),
        status: status.into(),
        reason: Some(reason.into()),
        message: Some(message.into()),
        last_transition_time: Some(Time(now)),
        last_probe_time: None,
    });
    Some(claim)
}

//! Times that the server writes into an object where its writer gives none. Must not know a clock: the time is passed in.

use api::certificates::v1::{CertificateSigningRequest, CertificateSigningRequestCondition};
use api::core::v1::PersistentVolume;
use api::meta::v1::Time;
use api::resource::v1::ResourceSlice;
use api::resource::v1beta2::DeviceTaintRule;

use crate::row::Object;

/// After a part of an object was prepared for its update.
pub fn set(new: &mut dyn Object, old: &dyn Object, now: &Time) {
    if let (Some(new), Some(old)) = (new.get_mut::<PersistentVolume>(), old.get::<PersistentVolume>()) {
        phase(new, old, now);
    } else if let (Some(new), Some(old)) = (new.get_mut::<CertificateSigningRequest>(), old.get::<CertificateSigningRequest>()) {
        conditions(new, old, now);
    }
}

/// After a whole object was prepared for its creation or update: tolerations of devices' taints run from these times. Upstream: SetDefaults_DeviceTaint,
/// and deviceTaintRuleStrategy in pkg/registry/resource/devicetaintrule.
pub fn taints(new: &mut dyn Object, old: Option<&dyn Object>, now: &Time) {
    if let Some(slice) = new.get_mut::<ResourceSlice>() {
        for taint in slice.spec.devices.iter_mut().flatten().flat_map(|device| device.taints.iter_mut().flatten()) {
            taint.time_added.get_or_insert_with(|| now.clone());
        }
    } else if let Some(rule) = new.get_mut::<DeviceTaintRule>() {
        let (is, was) = (&mut rule.spec.taint, old.and_then(|old| old.get::<DeviceTaintRule>()).map(|old| &old.spec.taint));
        // A rule that was only tried out must not have used up the tolerations when it begins to evict.
        if is.time_added.is_none() || was.is_some_and(|was| was.effect != is.effect && was.time_added == is.time_added) {
            is.time_added = Some(now.clone());
        }
    }
}

/// Upstream: persistentvolumeStatusStrategy in pkg/registry/core/persistentvolume.
fn phase(new: &mut PersistentVolume, old: &PersistentVolume, now: &Time) {
    let (Some(new), Some(old)) = (&mut new.status, &old.status) else { return };
    let (is, was) = (&mut new.last_phase_transition_time, &old.last_phase_transition_time);
    match new.phase == old.phase {
        true if is.is_none() => is.clone_from(was),
        false if is.is_none() || is == was => *is = Some(now.clone()),
        _ => {}
    }
}

/// Upstream: populateConditionTimestamps in pkg/registry/certificates/certificates.
fn conditions(new: &mut CertificateSigningRequest, old: &CertificateSigningRequest, now: &Time) {
    let of = |csr: &CertificateSigningRequest| csr.status.as_ref().and_then(|status| status.conditions.clone()).unwrap_or_default();
    let before: Vec<CertificateSigningRequestCondition> = of(old);
    for condition in new.status.iter_mut().flat_map(|status| status.conditions.iter_mut().flatten()) {
        condition.last_update_time.get_or_insert_with(|| now.clone());
        if condition.last_transition_time.is_none() {
            let same = before.iter().filter(|known| known.type_ == condition.type_ && known.status == condition.status);
            condition.last_transition_time = same.into_iter().find_map(|known| known.last_transition_time.clone()).or(Some(now.clone()));
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn check(resource: (&str, &str), old: Value, new: Value, expected: Value) {
        let row = crate::find(resource.0, "v1", resource.1).unwrap();
        let status = |status: Value| row.from_value(&json!({ "status": status })).unwrap();
        let (mut new, old) = (status(new), status(old));
        set(new.as_mut(), old.as_ref(), &Time("2026-01-01T00:00:00Z".parse().unwrap()));
        assert_eq!(new.to_value()["status"], expected);
    }

    const NOW: &str = "2026-01-01T00:00:00Z";
    const THEN: &str = "2020-01-01T00:00:00Z";

    #[test]
    fn a_volume_changes_its_phase() {
        let volumes = ("", "persistentvolumes");
        let at = |phase: &str, time: &str| json!({"phase": phase, "lastPhaseTransitionTime": time});
        check(volumes, at("Pending", THEN), json!({"phase": "Pending"}), at("Pending", THEN));
        check(volumes, at("Pending", THEN), json!({"phase": "Bound"}), at("Bound", NOW));
        check(volumes, at("Pending", THEN), at("Bound", THEN), at("Bound", NOW));
        check(volumes, at("Pending", THEN), at("Bound", "2021-01-01T00:00:00Z"), at("Bound", "2021-01-01T00:00:00Z"));
    }

    #[test]
    fn conditions_of_a_signing_request() {
        let condition = |times: Value| {
            let mut condition = json!({"type": "Approved", "status": "True"});
            condition.as_object_mut().unwrap().extend(times.as_object().unwrap().clone());
            json!({"conditions": [condition]})
        };
        let requests = ("certificates.k8s.io", "certificatesigningrequests");
        let full = |update: &str, transition: &str| condition(json!({"lastUpdateTime": update, "lastTransitionTime": transition}));
        check(requests, json!({}), condition(json!({})), full(NOW, NOW));
        check(requests, full(THEN, THEN), condition(json!({})), full(NOW, THEN));
        check(requests, json!({}), full(THEN, THEN), full(THEN, THEN));
    }

    #[test]
    fn taints_of_devices() {
        let stamped = |(version, resource): (&str, &str), new: Value, old: Option<Value>| {
            let row = crate::find("resource.k8s.io", version, resource).unwrap();
            let object = |spec: Value| row.from_value(&json!({ "spec": spec })).unwrap();
            let (mut new, old) = (object(new), old.map(object));
            taints(new.as_mut(), old.as_deref(), &Time(NOW.parse().unwrap()));
            new.to_value()["spec"].clone()
        };
        let taint = |effect: &str, time: &str| json!({"key": "k", "effect": effect, "timeAdded": time});
        let undated = json!({"key": "k", "effect": "None"});
        let pool = json!({"name": "p", "generation": 1, "resourceSliceCount": 1});
        let slice = json!({"driver": "d", "pool": pool, "devices": [{"name": "a", "taints": [undated, taint("None", THEN)]}]});
        let slice = stamped(("v1", "resourceslices"), slice, None);
        assert_eq!(slice["devices"][0]["taints"], json!([taint("None", NOW), taint("None", THEN)]));
        let rule = |new: Value, old: Option<Value>| {
            stamped(("v1beta2", "devicetaintrules"), json!({ "taint": new }), old.map(|old| json!({ "taint": old })))["taint"].clone()
        };
        assert_eq!(rule(undated, None), taint("None", NOW));
        assert_eq!(rule(taint("None", THEN), Some(taint("None", THEN))), taint("None", THEN));
        assert_eq!(rule(taint("NoExecute", THEN), Some(taint("None", THEN))), taint("NoExecute", NOW));
    }
}

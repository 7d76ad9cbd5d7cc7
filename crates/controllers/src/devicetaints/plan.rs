//! Whom a tainted device drives away, and when. Pure.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use api::devices::{is_selected, taints, tolerates};
use api::resource::v1::{DeviceRequestAllocationResult, ResourceClaim, ResourceSlice};
use api::resource::v1beta2::DeviceTaintRule;
use client::known::KnownPod;
use jiff::Timestamp;

use crate::common::eviction_deadlines::Sight;

pub const NO_EXECUTE: &str = "NoExecute";
pub const IN_PROGRESS: &str = "EvictionInProgress";

pub fn results(claim: &ResourceClaim) -> &[DeviceRequestAllocationResult] {
    let devices = claim.status.as_ref().and_then(|status| status.allocation.as_ref()?.devices.as_ref());
    devices.and_then(|devices| devices.results.as_deref()).unwrap_or_default()
}

/// Whether the claim has a device that the rule taints.
pub fn concerns(rule: &DeviceTaintRule, claim: &ResourceClaim) -> bool {
    results(claim).iter().any(|result| is_selected(rule, (&result.driver, &result.pool, &result.device)))
}

/// Whether the claim is reserved for the pod, directly or through its PodGroup.
pub fn is_consumer(claim: &ResourceClaim, pod: &KnownPod) -> bool {
    let group = pod.spec.as_ref().and_then(|spec| spec.scheduling_group.as_ref()?.pod_group_name.as_ref());
    let uses_claim = || crate::resourceclaim::claim_names(pod).any(|name| Some(name) == claim.metadata.name.as_deref());
    claim.status.iter().flat_map(|status| status.reserved_for.iter().flatten()).any(|user| match user.resource.as_str() {
        "podgroups" => Some(&user.name) == group && pod.node_name().is_some() && uses_claim(),
        _ => Some(&user.uid) == pod.metadata.uid.as_ref(),
    })
}

/// How many devices the rule taints.
pub fn selected(rule: &DeviceTaintRule, slices: &[Arc<ResourceSlice>]) -> usize {
    let devices = slices.iter().flat_map(|slice| slice.spec.devices.iter().flatten().map(move |device| (slice, device)));
    devices.filter(|(slice, device)| is_selected(rule, (&slice.spec.driver, &slice.spec.pool.name, &device.name))).count()
}

pub struct Tainted<'a> {
    pub slices: &'a [Arc<ResourceSlice>],
    pub rules: &'a [Arc<DeviceTaintRule>],
}

impl Tainted<'_> {
    /// How long the claim's users may stay; `None` for good. The shortest toleration counts, from when its taint was added.
    pub fn left(&self, claim: &ResourceClaim, sight: &mut Sight, now: Timestamp) -> Option<Duration> {
        let ends = results(claim).iter().filter_map(|result| self.end(result, sight)).min()?;
        Some(Duration::from_secs(u64::try_from(ends.saturating_sub(now.as_second())).unwrap_or(0)))
    }

    /// In seconds since 1970.
    fn end(&self, result: &DeviceRequestAllocationResult, sight: &mut Sight) -> Option<i64> {
        let pool = self.slices.iter().filter(|slice| slice.spec.driver == result.driver && slice.spec.pool.name == result.pool);
        let devices = pool.flat_map(|slice| slice.spec.devices.iter().flatten()).filter(|device| device.name == result.device);
        let all = devices.flat_map(|device| taints(&result.driver, &result.pool, device, self.rules));
        let ends = all.filter(|taint| taint.effect == NO_EXECUTE).filter_map(|taint| {
            let matching: Vec<_> = result.tolerations.iter().flatten().filter(|toleration| tolerates(toleration, &taint)).collect();
            let seconds = match matching.as_slice() {
                [] => 0,
                some => some.iter().filter_map(|toleration| toleration.toleration_seconds).min()?,
            };
            let added = sight.since(&taint.key, &taint.value, taint.time_added.as_ref()).as_second();
            Some(added.saturating_add(seconds.max(0)))
        });
        ends.min()
    }
}

fn plural(count: usize, one: &str, many: &str) -> String {
    format!("{count} {}", if count == 1 { one } else { many })
}

/// Whether pods are still to go, a reason, and words for people; `None` where that was said already.
pub fn progress(
    rule: &DeviceTaintRule,
    devices: usize,
    claims: &[Arc<ResourceClaim>],
    pods: &[Arc<KnownPod>],
    evicted: usize,
) -> Option<(bool, &'static str, String)> {
    let conditions = rule.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let known = conditions.into_iter().find(|known| known.type_ == IN_PROGRESS && known.observed_generation == rule.metadata.generation);
    let namespaces = pods.iter().filter_map(|pod| pod.metadata.namespace.as_deref()).collect::<BTreeSet<_>>().len();
    let (pods, namespaces) = (pods.len(), plural(namespaces, "namespace", "namespaces"));
    let found = match rule.spec.taint.effect.as_str() {
        NO_EXECUTE if pods > 0 => {
            let needs = plural(pods, "pod needs", "pods need");
            (true, "PodsPendingEviction", format!("{needs} to be evicted in {namespaces}. {}.", since_start(evicted)))
        }
        NO_EXECUTE => (false, "Completed", format!("{}.", since_start(evicted))),
        "None" => {
            let allocated = claims.iter().flat_map(|claim| results(claim));
            let allocated = allocated.filter(|one| is_selected(rule, (&one.driver, &one.pool, &one.device))).count();
            let message = format!(
                "{} selected. {} selected. {} would be evicted in {namespaces} if the effect was NoExecute. This information will not be updated again. \
                 Recreate the DeviceTaintRule to trigger an update.",
                plural(devices, "published device", "published devices"),
                plural(allocated, "allocated device", "allocated devices"),
                plural(pods, "pod", "pods"),
            );
            (false, "NoEffect", message)
        }
        _ => (false, "NotStarted", "No pods are evicted by this effect.".into()),
    };
    // What would be is told once.
    let is_told = known.is_some_and(|known| rule.spec.taint.effect == "None" || (known.reason == found.1 && known.message == found.2));
    (!is_told).then_some(found)
}

fn since_start(evicted: usize) -> String {
    format!("{} evicted since starting the controller", plural(evicted, "pod", "pods"))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::common::eviction_deadlines::EvictionDeadlines;

    fn rule(effect: &str) -> DeviceTaintRule {
        serde_json::from_value(json!({"spec": {"deviceSelector": {"device": "b"}, "taint": {"key": "hot", "effect": effect}}})).unwrap()
    }

    #[test]
    fn who_must_leave() {
        let now: Timestamp = "2026-01-01T00:01:00Z".parse().unwrap();
        let check = |device: &str, effect: &str, tolerations: Value, wanted: Option<u64>| {
            let taint = json!({"key": "hot", "effect": effect, "timeAdded": "2026-01-01T00:00:00Z"});
            let pool = json!({"name": "p", "generation": 1, "resourceSliceCount": 1});
            let slice = json!({"spec": {"driver": "d", "pool": pool, "devices": [{"name": "a", "taints": [taint]}, {"name": "b"}]}});
            let result = json!({"request": "r", "driver": "d", "pool": "p", "device": device, "tolerations": tolerations});
            let claim = json!({"spec": {}, "status": {"allocation": {"devices": {"results": [result]}}}});
            let slices = [Arc::new(serde_json::from_value::<ResourceSlice>(slice).unwrap())];
            let tainted = Tainted { slices: &slices, rules: &[Arc::new(rule(NO_EXECUTE))] };
            let (claim, doomed, key) =
                (serde_json::from_value(claim).unwrap(), EvictionDeadlines::default(), client::ObjectKey::new("n", "c"));
            let mut first = doomed.look(&key, "2026-01-01T00:00:20Z".parse().unwrap());
            tainted.left(&claim, &mut first, now);
            doomed.keep(&key, first);
            let left = tainted.left(&claim, &mut doomed.look(&key, now), now);
            assert_eq!(left, wanted.map(Duration::from_secs), "{device} {effect} {tolerations}");
        };
        check("a", "NoSchedule", json!([]), None);
        check("a", "NoExecute", json!([]), Some(0));
        check("a", "NoExecute", json!([{"key": "hot", "operator": "Exists"}]), None);
        check("a", "NoExecute", json!([{"key": "hot", "operator": "Exists", "tolerationSeconds": 90}]), Some(30));
        check("a", "NoExecute", json!([{"key": "cold", "operator": "Exists"}]), Some(0));
        // Its driver says nothing of this one, but the rule does.
        check("b", "NoSchedule", json!([]), Some(0));
        // The rule does not say since when.
        check("b", "NoSchedule", json!([{"key": "hot", "operator": "Exists", "tolerationSeconds": 90}]), Some(50));
    }

    #[test]
    fn what_became_of_a_rule() {
        let pods = |count: usize| -> Vec<Arc<KnownPod>> {
            let pod = |_| Arc::new(serde_json::from_value(json!({"metadata": {"name": "p", "namespace": "n"}})).unwrap());
            (0..count).map(pod).collect()
        };
        let check = |effect: &str, left: usize, wanted: (bool, &str)| {
            let (is_going_on, _, message) = progress(&rule(effect), 2, &[], &pods(left), 3).unwrap();
            assert_eq!((is_going_on, message.as_str()), wanted);
        };
        check(NO_EXECUTE, 1, (true, "1 pod needs to be evicted in 1 namespace. 3 pods evicted since starting the controller."));
        check(NO_EXECUTE, 0, (false, "3 pods evicted since starting the controller."));
        let text = "2 published devices selected. 0 allocated devices selected. 2 pods would be evicted in 1 namespace if the effect was NoExecute. This \
                    information will not be updated again. Recreate the DeviceTaintRule to trigger an update.";
        check("None", 2, (false, text));
    }
}

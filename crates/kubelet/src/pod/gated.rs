//! What the release and the kubelet's own feature gates change about a pod. The API server drops disabled fields too, but it has its own
//! gates, and static pods never pass through it. Pure.

use std::sync::Arc;

use api::core::v1::{Pod, PodStatus};
use api::declared_features::{declared, needed_of_node};
use api::features::{Features, Gate};

use super::status::Verdict;
use super::{init_containers, is_sidecar, pod_level, spec};
use crate::changes::SANDBOX_CONDITION_HAS_A_MESSAGE;
use crate::runtime::RuntimePod;

const SANDBOX_READY: &str = "PodReadyToStartContainers";

pub fn admit(pod: &Pod, features: &Features) -> Result<(), Verdict> {
    if pod_level::is_set(pod) && !features.has(Gate::PodLevelResources) {
        return Err(Verdict::new("PodLevelResourcesNotSupported", "PodLevelResources feature gate is disabled"));
    }
    let mut missing = needed_of_node(spec(pod));
    missing.retain(|name| !declared(features).iter().flatten().any(|own| own == name));
    if missing.is_empty() || !features.has(Gate::NodeDeclaredFeatures) {
        return Ok(());
    }
    Err(Verdict::new("PodFeatureUnsupported", format!("Pod requires node features that are not available: {}", missing.join(", "))))
}

/// The gate that a resize needs and lacks.
pub fn missing_for_resize(pod: &Pod, asked: &Pod, features: &Features) -> Option<Gate> {
    let mut init = init_containers(pod).iter().zip(init_containers(asked));
    let needs = [
        (Gate::InPlacePodVerticalScaling, true),
        (Gate::InPlacePodLevelResourcesVerticalScaling, spec(pod).resources != spec(asked).resources),
        (Gate::InPlacePodVerticalScalingInitContainers, init.any(|(old, new)| !is_sidecar(old) && old.resources != new.resources)),
    ];
    needs.into_iter().find(|(gate, is_needed)| *is_needed && !features.has(*gate)).map(|(gate, _)| gate)
}

/// The pod without the fields that upstream's kubelet ignores while their gate is off.
pub fn effective(pod: &Arc<Pod>, features: &Features) -> Arc<Pod> {
    let gates = [
        Gate::ContainerRestartRules,
        Gate::RestartAllContainersOnContainerExits,
        Gate::EnvFiles,
        Gate::HostnameOverride,
        Gate::SELinuxChangePolicy,
    ];
    let off @ [no_rules, no_restart_all, no_env_files, no_hostname, no_change_policy] = gates.map(|gate| !features.has(gate));
    if !off.contains(&true) {
        return pod.clone();
    }
    let mut own = spec(pod).clone();
    own.hostname_override.take_if(|_| no_hostname);
    if let Some(security) = &mut own.security_context {
        security.se_linux_change_policy.take_if(|_| no_change_policy);
    }
    let init = own.init_containers.iter_mut().flatten().map(|container| (is_sidecar(container), container));
    for (is_sidecar, container) in init.chain(own.containers.iter_mut().map(|container| (false, container))) {
        container.restart_policy.take_if(|_| no_rules && !is_sidecar);
        if let Some(rules) = &mut container.restart_policy_rules {
            rules.retain(|rule| !(no_rules || no_restart_all && rule.action == "RestartAllContainers"));
        }
        for variable in container.env.iter_mut().flatten() {
            variable.value_from.take_if(|source| no_env_files && source.file_key_ref.is_some());
        }
    }
    if own == *spec(pod) {
        pod.clone()
    } else {
        Arc::new(Pod { metadata: pod.metadata.clone(), spec: Some(own), status: pod.status.clone() })
    }
}

/// Adapts a status that was generated with every feature.
pub fn status(status: &mut PodStatus, runtime: &RuntimePod, features: &Features) {
    let is_off = |gate| !features.has(gate);
    status.observed_generation.take_if(|_| is_off(Gate::PodObservedGenerationTracking));
    if is_off(Gate::InPlacePodLevelResourcesVerticalScaling) {
        (status.resources, status.allocated_resources) = (None, None);
    }
    let lists = [&mut status.init_container_statuses, &mut status.container_statuses, &mut status.ephemeral_container_statuses];
    for container in lists.into_iter().flatten().flatten() {
        if is_off(Gate::InPlacePodVerticalScaling) {
            (container.resources, container.allocated_resources) = (None, None);
        }
        container.user.take_if(|_| is_off(Gate::SupplementalGroupsPolicy));
        container.allocated_resources_status.take_if(|_| is_off(Gate::ResourceHealthStatus));
        for health in container.allocated_resources_status.iter_mut().flatten().flat_map(|status| &mut status.resources).flatten() {
            health.message.take_if(|_| is_off(Gate::ResourceHealthStatusMessage));
        }
    }
    let Some(conditions) = &mut status.conditions else { return };
    conditions.retain(|condition| condition.type_ != SANDBOX_READY || features.has(Gate::PodReadyToStartContainersCondition));
    for condition in conditions {
        condition.observed_generation.take_if(|_| is_off(Gate::PodObservedGenerationTracking));
        if condition.type_ == SANDBOX_READY && condition.status == "False" && features.includes(SANDBOX_CONDITION_HAS_A_MESSAGE) {
            let message = match runtime.ready_sandbox() {
                Some(_) => "pod sandbox has no IP address",
                None if runtime.sandboxes.is_empty() => "no pod sandbox exists",
                None => "pod sandbox is not ready",
            };
            (condition.reason, condition.message) = (Some("PodSandboxNotReady".into()), Some(message.into()));
        }
    }
}

#[cfg(test)]
mod tests {
    use api::release::Release;
    use serde_json::json;

    use super::*;

    fn pod() -> Arc<Pod> {
        let size = json!({"limits": {"cpu": "1"}});
        let variable = json!({"name": "A", "valueFrom": {"fileKeyRef": {"key": "A", "path": "p", "volumeName": "v"}}});
        let container =
            json!({"name": "a", "restartPolicy": "Never", "restartPolicyRules": [{"action": "RestartAllContainers"}], "env": [variable]});
        let spec = json!({"hostnameOverride": "h", "securityContext": {"seLinuxChangePolicy": "Recursive"}, "resources": size,
            "initContainers": [{"name": "s", "restartPolicy": "Always"}, {"name": "i", "resources": size}], "containers": [container]});
        let health = json!([{"name": "d", "resources": [{"resourceID": "1", "message": "hot"}]}]);
        let status = json!({"observedGeneration": 1, "resources": size, "conditions": [{"type": SANDBOX_READY, "status": "False"}],
            "containerStatuses": [{"name": "a", "resources": size, "user": {}, "allocatedResourcesStatus": health}]});
        Arc::new(serde_json::from_value(json!({"spec": spec, "status": status})).unwrap())
    }

    fn has(features: &Features, pointer: &str) -> bool {
        let mut pod = Pod::clone(&effective(&pod(), features));
        status(pod.status.as_mut().unwrap(), &RuntimePod::default(), features);
        json!(pod).pointer(pointer).is_some()
    }

    #[test]
    fn a_disabled_field_is_neither_used_nor_reported() {
        for (gate, pointer) in [
            (Gate::ContainerRestartRules, "/spec/containers/0/restartPolicy"),
            (Gate::ContainerRestartRules, "/spec/containers/0/restartPolicyRules/0"),
            (Gate::RestartAllContainersOnContainerExits, "/spec/containers/0/restartPolicyRules/0"),
            (Gate::EnvFiles, "/spec/containers/0/env/0/valueFrom"),
            (Gate::HostnameOverride, "/spec/hostnameOverride"),
            (Gate::SELinuxChangePolicy, "/spec/securityContext/seLinuxChangePolicy"),
            (Gate::PodObservedGenerationTracking, "/status/observedGeneration"),
            (Gate::InPlacePodLevelResourcesVerticalScaling, "/status/resources"),
            (Gate::InPlacePodVerticalScaling, "/status/containerStatuses/0/resources"),
            (Gate::SupplementalGroupsPolicy, "/status/containerStatuses/0/user"),
            (Gate::ResourceHealthStatus, "/status/containerStatuses/0/allocatedResourcesStatus"),
            (Gate::ResourceHealthStatusMessage, "/status/containerStatuses/0/allocatedResourcesStatus/0/resources/0/message"),
            (Gate::PodReadyToStartContainersCondition, "/status/conditions/0"),
        ] {
            assert_eq!([true, false].map(|is_on| has(&Features::default().with(gate, is_on), pointer)), [true, false], "{gate}");
        }
        assert!(has(&Features::of(Release::of(34)), "/spec/initContainers/0/restartPolicy"));
        assert_eq!([36, 37].map(|minor| has(&Features::of(Release::of(minor)), "/status/conditions/0/message")), [false, true]);
    }

    #[test]
    fn pods_and_resizes_that_need_a_disabled_feature_are_refused() {
        let without = |gate| Features::default().with(gate, false);
        let reason = |features: Features| admit(&pod(), &features).err().map(|verdict| verdict.reason).unwrap_or_default();
        assert_eq!(reason(Features::default()), "");
        assert_eq!(reason(without(Gate::PodLevelResources)), "PodLevelResourcesNotSupported");
        assert_eq!(reason(without(Gate::RestartAllContainersOnContainerExits)), "PodFeatureUnsupported");
        assert_eq!(reason(without(Gate::NodeDeclaredFeatures)), "");
        let asked = serde_json::from_str(&json!(*pod()).to_string().replace(r#""cpu":"1""#, r#""cpu":"2""#)).unwrap();
        assert_eq!(missing_for_resize(&pod(), &asked, &Features::default()), None);
        for gate in
            [Gate::InPlacePodVerticalScaling, Gate::InPlacePodLevelResourcesVerticalScaling, Gate::InPlacePodVerticalScalingInitContainers]
        {
            assert_eq!(missing_for_resize(&pod(), &asked, &without(gate)), Some(gate));
        }
    }
}

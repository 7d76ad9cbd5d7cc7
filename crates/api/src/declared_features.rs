//! The features that a node declares in its status, and those that a pod needs.

use crate::features::{Features, Gate};

/// As a node declares it in its status.
pub const RESTARTS_ALL: &str = "RestartAllContainersOnContainerExits";
pub const RESIZES_INIT_CONTAINERS: &str = "InPlacePodVerticalScalingInitContainers";
pub const RESIZES_POD: &str = "InPlacePodLevelResourcesVerticalScaling";

/// Our kubelet's `status.declaredFeatures`, sorted as validation requires.
pub fn declared(features: &Features) -> Option<Vec<String>> {
    let gates = [
        Gate::ExtendWebSocketsToKubelet,
        Gate::InPlacePodLevelResourcesVerticalScaling,
        Gate::InPlacePodVerticalScalingInitContainers,
        Gate::RestartAllContainersOnContainerExits,
    ];
    let names: Vec<String> = gates.into_iter().filter(|gate| features.has(*gate)).map(|gate| gate.name().to_owned()).collect();
    (features.has(Gate::NodeDeclaredFeatures) && !names.is_empty()).then_some(names)
}

/// What a node must have declared to be given such a pod.
pub fn needed_of_node(spec: &crate::core::v1::PodSpec) -> Vec<&'static str> {
    let containers = spec.containers.iter().chain(spec.init_containers.iter().flatten());
    let restarts_all =
        containers.flat_map(|one| one.restart_policy_rules.iter().flatten()).any(|rule| rule.action == "RestartAllContainers");
    let shares_network = spec.host_network == Some(true) && spec.host_users == Some(false);
    restarts_all.then_some(RESTARTS_ALL).into_iter().chain(shares_network.then_some("UserNamespacesHostNetworkSupport")).collect()
}

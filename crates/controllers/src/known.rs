//! What the controllers do not read is not kept in memory. A typed Pod costs about 50 KB; what is left of it here about two. Objects that controllers
//! write back as a whole (ReplicaSets, Deployments, ...) must stay whole.

use api::core::v1::{
    Container, ContainerState, ContainerStateTerminated, ContainerStatus, Node, Pod, PodSpec, PodStatus, ResourceRequirements,
};
use client::Informers;

pub fn register(informers: &Informers) {
    informers.condensed::<Pod>(|whole| Some(pod(whole)));
    informers.trimmed::<Node>(node);
}

fn pod(pod: &Pod) -> Pod {
    Pod { metadata: pod.metadata.clone(), spec: pod.spec.as_ref().map(spec), status: pod.status.as_ref().map(status) }
}

fn spec(spec: &PodSpec) -> PodSpec {
    // What is requested is what autoscalers measure the use by.
    let requests = |resources: &Option<ResourceRequirements>| {
        let requests = resources.as_ref()?.requests.clone().filter(|requests| !requests.is_empty())?;
        Some(ResourceRequirements { requests: Some(requests), ..ResourceRequirements::default() })
    };
    let labelled = has_labels(spec);
    let container = |container: &Container| Container {
        name: container.name.clone(),
        ports: container.ports.clone(),
        resources: requests(&container.resources),
        restart_policy: container.restart_policy.clone(),
        volume_mounts: container.volume_mounts.as_ref().filter(|_| labelled).cloned(),
        security_context: container.security_context.as_ref().filter(|_| labelled).cloned(),
        ..Container::default()
    };
    // Until it is bound, a daemon's node is in its affinity.
    let affinity = spec.affinity.as_ref().filter(|_| spec.node_name.as_deref().is_none_or(str::is_empty)).cloned();
    // Only claims: who uses them is asked for.
    let volumes = spec.volumes.as_ref().map(|volumes| {
        volumes.iter().filter(|volume| volume.persistent_volume_claim.is_some() || volume.ephemeral.is_some()).cloned().collect()
    });
    PodSpec {
        affinity,
        volumes,
        node_name: spec.node_name.clone(),
        hostname: spec.hostname.clone(),
        subdomain: spec.subdomain.clone(),
        resources: requests(&spec.resources),
        tolerations: spec.tolerations.clone(),
        resource_claims: spec.resource_claims.clone(),
        scheduling_group: spec.scheduling_group.clone(),
        security_context: spec.security_context.as_ref().filter(|_| labelled).cloned(),
        termination_grace_period_seconds: spec.termination_grace_period_seconds,
        containers: spec.containers.iter().map(container).collect(),
        init_containers: spec.init_containers.as_ref().map(|containers| containers.iter().map(container).collect()),
        ..PodSpec::default()
    }
}

fn status(status: &PodStatus) -> PodStatus {
    let counts = |statuses: &Vec<ContainerStatus>| {
        let count = |status: &ContainerStatus| ContainerStatus {
            name: status.name.clone(),
            restart_count: status.restart_count,
            state: status.state.as_ref().and_then(|state| state.terminated.as_ref()).map(ended),
            ..ContainerStatus::default()
        };
        statuses.iter().map(count).collect()
    };
    PodStatus {
        phase: status.phase.clone(),
        start_time: status.start_time.clone(),
        conditions: status.conditions.clone(),
        resource_claim_statuses: status.resource_claim_statuses.clone(),
        extended_resource_claim_status: status.extended_resource_claim_status.clone(),
        pod_ip: status.pod_ip.clone(),
        pod_ips: status.pod_ips.clone(),
        container_statuses: status.container_statuses.as_ref().map(counts),
        init_container_statuses: status.init_container_statuses.as_ref().map(counts),
        ..PodStatus::default()
    }
}

/// Few pods have SELinux labels of their own; what they say of these is warned about.
fn has_labels(spec: &PodSpec) -> bool {
    let of_pod = spec.security_context.as_ref().is_some_and(|context| context.se_linux_options.is_some());
    let mut containers = spec.init_containers.iter().flatten().chain(&spec.containers);
    of_pod || containers.any(|container| container.security_context.as_ref().is_some_and(|context| context.se_linux_options.is_some()))
}

/// How a container ended, for the failure policies of Jobs.
fn ended(terminated: &ContainerStateTerminated) -> ContainerState {
    let (exit_code, finished_at) = (terminated.exit_code, terminated.finished_at.clone());
    ContainerState { terminated: Some(ContainerStateTerminated { exit_code, finished_at, ..Default::default() }), ..Default::default() }
}

fn node(node: &mut Node) {
    if let Some(status) = &mut node.status {
        status.images = None;
        status.runtime_handlers = None;
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn keeps_what_plans_read() {
        let whole = json!({"metadata": {"name": "p"}, "spec": {"nodeName": "n", "serviceAccountName": "x",
            "containers": [{"name": "c", "image": "i", "ports": [{"containerPort": 80}], "env": [{"name": "A"}],
                "resources": {"requests": {"cpu": "1"}, "limits": {"cpu": "2"}}}]},
            "status": {"phase": "Running", "podIP": "10.0.0.1", "containerStatuses": [{"name": "c", "restartCount": 3, "image": "i", "imageID": "", "ready": true}]}});
        let trimmed = pod(&serde_json::from_value(whole).expect("a pod"));
        let spec = trimmed.spec.expect("a spec");
        assert_eq!((spec.node_name.as_deref(), spec.service_account_name, spec.containers[0].image.as_deref()), (Some("n"), None, None));
        assert_eq!(spec.containers[0].ports.as_ref().map(Vec::len), Some(1));
        let resources = spec.containers[0].resources.as_ref().expect("resources");
        assert_eq!((resources.requests.as_ref().map(|requests| requests.len()), resources.limits.as_ref()), (Some(1), None));
        assert_eq!(trimmed.status.and_then(|status| Some(status.container_statuses?[0].restart_count)), Some(3));
    }
}

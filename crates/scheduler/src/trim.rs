//! Of a pod that has its node only what counts for others is kept: what it takes there, and what it says about its neighbours. A whole one costs 20 KB.

use api::core::v1::{Container, Pod, PodSpec, PodStatus, Volume};
use client::Informers;

use crate::state::pod::node_name;

pub fn register(informers: &Informers) {
    informers.condensed::<Pod>(|pod| node_name(pod).map(|_| bound(pod)));
}

fn bound(pod: &Pod) -> Pod {
    let status = pod.status.as_ref().map(|status| PodStatus {
        phase: status.phase.clone(),
        start_time: status.start_time.clone(),
        conditions: status.conditions.as_ref().map(|all| all.iter().filter(|one| one.type_ == "DisruptionTarget").cloned().collect()),
        nominated_node_name: status.nominated_node_name.clone(),
        resource_claim_statuses: status.resource_claim_statuses.clone(),
        extended_resource_claim_status: status.extended_resource_claim_status.clone(),
        ..PodStatus::default()
    });
    Pod { metadata: pod.metadata.clone(), spec: pod.spec.as_ref().map(spec), status }
}

pub fn spec(spec: &PodSpec) -> PodSpec {
    let containers = |containers: &Vec<Container>| containers.iter().map(container).collect();
    PodSpec {
        containers: containers(&spec.containers),
        init_containers: spec.init_containers.as_ref().map(containers),
        volumes: spec.volumes.as_ref().map(|volumes| volumes.iter().filter(|volume| is_of_the_cluster(volume)).cloned().collect()),
        affinity: spec.affinity.clone(),
        host_network: spec.host_network,
        node_name: spec.node_name.clone(),
        node_selector: spec.node_selector.clone(),
        overhead: spec.overhead.clone(),
        preemption_policy: spec.preemption_policy.clone(),
        priority: spec.priority,
        resource_claims: spec.resource_claims.clone(),
        resources: spec.resources.clone(),
        scheduler_name: spec.scheduler_name.clone(),
        scheduling_group: spec.scheduling_group.clone(),
        termination_grace_period_seconds: spec.termination_grace_period_seconds,
        tolerations: spec.tolerations.clone(),
        topology_spread_constraints: spec.topology_spread_constraints.clone(),
        ..PodSpec::default()
    }
}

fn container(container: &Container) -> Container {
    Container {
        name: container.name.clone(),
        image: container.image.clone(),
        ports: container.ports.clone(),
        resources: container.resources.clone(),
        restart_policy: container.restart_policy.clone(),
        ..Container::default()
    }
}

/// Others can see it; the rest is made on the node for the pod alone.
fn is_of_the_cluster(volume: &Volume) -> bool {
    let own = [
        volume.config_map.is_some(),
        volume.downward_api.is_some(),
        volume.empty_dir.is_some(),
        volume.host_path.is_some(),
        volume.projected.is_some(),
        volume.secret.is_some(),
    ];
    !own.contains(&true)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::{Value, json};

    use super::*;
    use crate::state::pod::PodInfo;

    fn pod(node: Option<&str>) -> Pod {
        let container = json!({"name": "c", "image": "i", "args": ["a"], "env": [{"name": "A", "value": "b"}], "ports": [{"containerPort": 80, "hostPort": 80}],
            "resources": {"requests": {"cpu": "100m"}, "limits": {"memory": "1Gi"}}, "volumeMounts": [{"name": "t", "mountPath": "/t"}]});
        let init = json!({"name": "i", "restartPolicy": "Always", "resources": {"requests": {"cpu": "1"}}});
        let term = json!({"labelSelector": {"matchLabels": {"a": "b"}}, "topologyKey": "zone"});
        let mut pod = json!({"metadata": {"name": "p", "namespace": "n", "uid": "u", "labels": {"a": "b"}}, "spec": {
            "containers": [container], "initContainers": [init], "overhead": {"cpu": "10m"}, "priority": 5, "schedulerName": "s",
            "affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}, "tolerations": [{"operator": "Exists"}],
            "topologySpreadConstraints": [{"maxSkew": 1, "topologyKey": "zone", "whenUnsatisfiable": "DoNotSchedule", "labelSelector": {}}],
            "volumes": [{"name": "t", "projected": {"sources": []}}, {"name": "v", "persistentVolumeClaim": {"claimName": "c"}},
                {"name": "d", "gcePersistentDisk": {"pdName": "d"}}]},
            "status": {"containerStatuses": [], "conditions": [{"type": "DisruptionTarget", "status": "True"}]}});
        if let Some(node) = node {
            pod["spec"]["nodeName"] = Value::from(node);
        }
        serde_json::from_value(pod).unwrap()
    }

    #[test]
    fn what_counts_for_others_stays() {
        let (whole, kept) = (pod(Some("x")), bound(&pod(Some("x"))));
        let spec = kept.spec.as_ref().unwrap();
        assert_eq!((spec.volumes.as_ref().unwrap().len(), &spec.containers[0].env), (2, &None));
        let [whole, kept] = [whole, kept].map(|pod| PodInfo { pod: Arc::default(), ..PodInfo::new(Arc::new(pod)) });
        assert_eq!(format!("{kept:?}"), format!("{whole:?}"));
    }

    #[test]
    fn a_pod_is_known_again_when_it_gets_its_node() {
        let waiting = PodInfo::new(Arc::new(pod(None)));
        assert!(waiting.renewed(&Arc::new(bound(&pod(Some("x"))))).is_some());
        let mut other = bound(&pod(Some("x")));
        other.spec.as_mut().unwrap().priority = Some(6);
        assert!(waiting.renewed(&Arc::new(other)).is_none());
    }
}

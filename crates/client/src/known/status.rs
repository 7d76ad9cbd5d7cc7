//! What is kept of a pod's status.

use std::collections::BTreeMap;

use api::Quantity;
use api::core::v1::{ContainerStatus, PodCondition, PodExtendedResourceClaimStatus, PodIP, PodResourceClaimStatus, PodStatus};
use api::meta::v1::Time;

/// Steps on the way to Ready. Once they are made nobody asks for them.
const STEPS: &[&str] = &["PodScheduled", "PodReadyToStartContainers", "Initialized", "ContainersReady"];

#[derive(Clone, Debug, Default, PartialEq)]
pub struct KnownStatus {
    pub phase: Option<String>,
    pub start_time: Option<Time>,
    /// Of a pod that runs, not the steps that it has made to get there.
    pub conditions: Option<Vec<PodCondition>>,
    pub nominated_node_name: Option<String>,
    pub resource_claim_statuses: Option<Vec<PodResourceClaimStatus>>,
    pub extended_resource_claim_status: Option<PodExtendedResourceClaimStatus>,
    pub pod_ip: Option<String>,
    pub pod_ips: Option<Vec<PodIP>>,
    pub container_statuses: Option<Vec<KnownContainer>>,
    pub init_container_statuses: Option<Vec<KnownContainer>>,
    pub resizing: Option<Box<Resizing>>,
}

/// Of a pod whose containers have another size than its spec says.
#[derive(Clone, Debug, PartialEq)]
pub struct Resizing {
    pub is_infeasible: bool,
    /// By container what the node has granted, and what is in effect.
    pub held: Vec<(String, BTreeMap<String, Quantity>)>,
}

impl Resizing {
    fn of(status: &PodStatus) -> Option<Box<Self>> {
        let conditions = || status.conditions.iter().flatten().filter(|condition| condition.type_.starts_with("PodResize"));
        conditions().next()?;
        let mut held = Vec::new();
        for container in status.container_statuses.iter().chain(&status.init_container_statuses).flatten() {
            let in_effect = container.resources.iter().flat_map(|resources| &resources.requests);
            held.extend(container.allocated_resources.iter().chain(in_effect).map(|amounts| (container.name.clone(), amounts.clone())));
        }
        Some(Box::new(Self { is_infeasible: conditions().any(|condition| condition.reason.as_deref() == Some("Infeasible")), held }))
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct KnownContainer {
    pub name: String,
    pub restart_count: i32,
    pub ended: Option<Ended>,
}

/// For the failure policies of Jobs.
#[derive(Clone, Debug, PartialEq)]
pub struct Ended {
    pub exit_code: i32,
    pub finished_at: Option<Time>,
}

impl From<PodStatus> for KnownStatus {
    fn from(mut status: PodStatus) -> Self {
        let container = |status: ContainerStatus| {
            let ended = status.state.and_then(|state| state.terminated);
            let ended = ended.map(|ended| Ended { exit_code: ended.exit_code, finished_at: ended.finished_at });
            KnownContainer { name: status.name, restart_count: status.restart_count, ended }
        };
        let containers = |statuses: Vec<ContainerStatus>| {
            // Collected, they would stay in the room of the whole ones.
            let mut kept = Vec::with_capacity(statuses.len());
            kept.extend(statuses.into_iter().map(container));
            kept
        };
        status.pod_ips.iter_mut().for_each(Vec::shrink_to_fit);
        Self {
            resizing: Resizing::of(&status),
            phase: status.phase,
            start_time: status.start_time,
            conditions: status.conditions,
            nominated_node_name: status.nominated_node_name,
            resource_claim_statuses: status.resource_claim_statuses,
            extended_resource_claim_status: status.extended_resource_claim_status,
            pod_ip: status.pod_ip,
            pod_ips: status.pod_ips,
            container_statuses: status.container_statuses.map(containers),
            init_container_statuses: status.init_container_statuses.map(containers),
        }
    }
}

impl KnownStatus {
    /// Not for a pod that is being deleted: as of one that has failed, the failure policy of a Job may name any of its conditions.
    pub(super) fn forget_steps(&mut self) {
        if let Some(conditions) = self.conditions.as_mut().filter(|_| self.phase.as_deref() == Some("Running")) {
            conditions.retain(|condition| condition.status != "True" || !STEPS.contains(&condition.type_.as_str()));
            conditions.shrink_to_fit();
        }
    }
}

impl<'de> serde::Deserialize<'de> for KnownStatus {
    fn deserialize<D: serde::Deserializer<'de>>(given: D) -> Result<Self, D::Error> {
        PodStatus::deserialize(given).map(Self::from)
    }
}

//! LimitPodHardAntiAffinityTopology: no pod keeps others away from more than its own node (plugin/pkg/admission/antiaffinity).

use api::StatusError;
use api::core::v1::Pod;
use base::Boxed;

use super::{AdmissionRequest, Plugin, forbid};

const HOSTNAME: &str = "kubernetes.io/hostname";

pub struct LimitPodHardAntiAffinityTopology;

impl Plugin for LimitPodHardAntiAffinityTopology {
    fn name(&self) -> &'static str {
        "LimitPodHardAntiAffinityTopology"
    }

    fn validate<'a>(&'a self, request: &'a mut AdmissionRequest<'_>) -> Boxed<'a, Result<(), StatusError>> {
        Box::pin(async move {
            if !request.writes_pod() {
                return Ok(());
            }
            let affinity = request.get::<Pod>().and_then(|pod| pod.spec.as_ref()?.affinity.as_ref()?.pod_anti_affinity.as_ref());
            let mut terms = affinity.iter().flat_map(|a| a.required_during_scheduling_ignored_during_execution.iter().flatten());
            match terms.find(|term| term.topology_key != HOSTNAME) {
                Some(term) => Err(forbid(
                    request,
                    format!(
                        "affinity.PodAntiAffinity.RequiredDuringScheduling has TopologyKey {} but only key {HOSTNAME} is allowed",
                        term.topology_key
                    ),
                )),
                None => Ok(()),
            }
        })
    }
}

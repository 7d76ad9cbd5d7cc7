//! The socket `pod-resources/kubelet.sock`, where monitors of a node ask which devices each container has (pkg/kubelet/apis/podresources).

use std::collections::BTreeMap;
use std::sync::Arc;

use api::core::v1::{Container, Pod};
use api::features::Gate;
use plugins::podresources::pod_resources_lister_server::{PodResourcesLister, PodResourcesListerServer};
use plugins::podresources::{
    AllocatableResourcesRequest, AllocatableResourcesResponse, ContainerDevices, ContainerMemory, ContainerResources,
    GetPodResourcesRequest, GetPodResourcesResponse, ListPodResourcesRequest, ListPodResourcesResponse, NumaNode, PodResources,
    TopologyInfo,
};
use tonic::service::Routes;
use tonic::{Request, Response, Status};

use super::{State, serve_socket};
use crate::context::Context;
use crate::memory::Block;
use crate::pod::{name, namespace, spec, uid};
use crate::pods::Workers;
use crate::topology::hints::Mask;

/// Serves until the process stops.
pub async fn run(context: Arc<Context>, workers: Workers) {
    let lister = PodResourcesListerServer::new(Lister(context.clone(), workers));
    serve_socket(&context, "pod-resources", "kubelet.sock", Routes::new(lister)).await;
}

fn topology(mask: Mask) -> Option<TopologyInfo> {
    (!mask.is_empty()).then(|| TopologyInfo { nodes: mask.nodes().map(|id| NumaNode { id: id as i64 }).collect() })
}

fn memory(blocks: Vec<Block>) -> Vec<ContainerMemory> {
    blocks
        .into_iter()
        .map(|block| ContainerMemory { memory_type: block.resource, size: block.size, topology: topology(block.nodes) })
        .collect()
}

/// One entry for each set of NUMA nodes.
fn by_topology<'a>(state: &State, resource: &str, ids: impl Iterator<Item = &'a String>) -> Vec<ContainerDevices> {
    let mut groups = BTreeMap::<Mask, Vec<String>>::new();
    for id in ids {
        let nodes = state.resources.get(resource).and_then(|resource| resource.nodes.get(id));
        groups.entry(nodes.copied().unwrap_or_default()).or_default().push(id.clone());
    }
    let entry = |(nodes, device_ids)| ContainerDevices { resource_name: resource.to_owned(), device_ids, topology: topology(nodes) };
    groups.into_iter().map(entry).collect()
}

struct Lister(Arc<Context>, Workers);

impl Lister {
    fn of_container(&self, pod: &Pod, container: &Container) -> ContainerResources {
        let state = self.0.devices.state.lock();
        let given = state.given.get(uid(pod)).and_then(|of_pod| of_pod.get(&container.name));
        let devices = given.into_iter().flatten().flat_map(|(resource, given)| by_topology(&state, resource, given.ids.iter())).collect();
        drop(state);
        let has_claims = self.0.has(Gate::KubeletPodResourcesDynamicResources);
        ContainerResources {
            name: container.name.clone(),
            devices,
            cpu_ids: self.0.cpus.told(Some((uid(pod), &container.name))),
            memory: memory(self.0.memory.blocks(uid(pod), &container.name)),
            dynamic_resources: if has_claims { crate::claims::told(&self.0, pod, container) } else { Vec::new() },
        }
    }

    /// Not the API's pods: a static pod holds its resources under another UID than its mirror has.
    fn pods(&self) -> Vec<Arc<Pod>> {
        match self.0.has(Gate::KubeletPodResourcesListUseActivePods) {
            true => self.1.active(&self.0.statuses),
            false => self.1.all().iter().map(|shared| shared.desired()).filter(|one| !one.removed).map(|one| one.pod).collect(),
        }
    }

    fn of_pod(&self, pod: &Pod) -> PodResources {
        let sidecars = spec(pod).init_containers.iter().flatten().filter(|one| one.restart_policy.as_deref() == Some("Always"));
        let containers = sidecars.chain(&spec(pod).containers).map(|container| self.of_container(pod, container));
        PodResources { name: name(pod).to_owned(), namespace: namespace(pod).to_owned(), containers: containers.collect() }
    }
}

#[tonic::async_trait]
impl PodResourcesLister for Lister {
    async fn list(&self, _: Request<ListPodResourcesRequest>) -> Result<Response<ListPodResourcesResponse>, Status> {
        let pod_resources = self.pods().iter().map(|pod| self.of_pod(pod)).collect();
        Ok(Response::new(ListPodResourcesResponse { pod_resources }))
    }

    async fn get_allocatable_resources(
        &self,
        _: Request<AllocatableResourcesRequest>,
    ) -> Result<Response<AllocatableResourcesResponse>, Status> {
        let state = self.0.devices.state.lock();
        let here = state.resources.iter().filter(|(_, resource)| resource.lost.is_none());
        let devices = here.flat_map(|(name, resource)| {
            by_topology(&state, name, resource.devices.iter().filter(|(_, healthy)| **healthy).map(|(id, _)| id))
        });
        let (devices, cpu_ids) = (devices.collect(), self.0.cpus.told(None));
        Ok(Response::new(AllocatableResourcesResponse { devices, cpu_ids, memory: memory(self.0.memory.allocatable()) }))
    }

    async fn get(&self, request: Request<GetPodResourcesRequest>) -> Result<Response<GetPodResourcesResponse>, Status> {
        if !self.0.has(Gate::KubeletPodResourcesGet) {
            return Err(Status::unknown("PodResources API Get method disabled"));
        }
        let asked = request.into_inner();
        let pod = self.pods().into_iter().find(|pod| namespace(pod) == asked.pod_namespace && name(pod) == asked.pod_name);
        let pod = pod.ok_or_else(|| Status::unknown(format!("pod {} in namespace {} not found", asked.pod_name, asked.pod_namespace)))?;
        Ok(Response::new(GetPodResourcesResponse { pod_resources: Some(self.of_pod(&pod)) }))
    }
}

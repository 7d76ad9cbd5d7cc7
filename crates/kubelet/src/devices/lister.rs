//! The socket `pod-resources/kubelet.sock`, where monitors of a node ask which devices each container has (pkg/kubelet/apis/podresources).

use std::sync::Arc;
use std::time::Duration;

use api::core::v1::{Container, Pod};
use plugins::podresources::pod_resources_lister_server::{PodResourcesLister, PodResourcesListerServer};
use plugins::podresources::{
    AllocatableResourcesRequest, AllocatableResourcesResponse, ContainerDevices, ContainerResources, GetPodResourcesRequest,
    GetPodResourcesResponse, ListPodResourcesRequest, ListPodResourcesResponse, PodResources,
};
use tokio::net::UnixListener;
use tonic::{Request, Response, Status};

use super::server::clear;
use crate::context::Context;
use crate::pod::{name, namespace, spec, uid};
use crate::run_blocking;

/// Serves until the process stops.
pub async fn run(context: Arc<Context>) {
    let folder = context.settings.root_dir.join("pod-resources");
    let cleared = folder.clone();
    let listener = match run_blocking(move || clear(&cleared)).await.and_then(|()| UnixListener::bind(folder.join("kubelet.sock"))) {
        Ok(listener) => listener,
        Err(error) => {
            tracing::error!(folder = %folder.display(), %error, "cannot start the pod resources server");
            tokio::time::sleep(Duration::from_secs(60)).await;
            return;
        }
    };
    let lister = PodResourcesListerServer::new(Lister(context.clone()));
    let serving = tonic::transport::Server::builder()
        .add_service(lister)
        .serve_with_incoming_shutdown(super::authority::incoming(listener, context.tasks.clone()), context.tasks.stopping());
    if let Err(error) = serving.await {
        tracing::error!(%error, "the pod resources server stopped");
    }
}

struct Lister(Arc<Context>);

impl Lister {
    fn of_container(&self, pod: &Pod, container: &Container) -> ContainerResources {
        let state = self.0.devices.state.lock();
        let given = state.given.get(uid(pod)).and_then(|of_pod| of_pod.get(&container.name));
        let devices = given.into_iter().flatten().map(|(resource, given)| ContainerDevices {
            resource_name: resource.clone(),
            device_ids: given.ids.iter().cloned().collect(),
            topology: None,
        });
        let devices = devices.collect();
        drop(state);
        let dynamic_resources = crate::claims::told(&self.0, pod, container);
        let cpu_ids = self.0.cpus.told(Some((uid(pod), &container.name)));
        ContainerResources { name: container.name.clone(), devices, cpu_ids, dynamic_resources, ..ContainerResources::default() }
    }

    fn of_pod(&self, pod: &Pod) -> PodResources {
        let sidecars = spec(pod).init_containers.iter().flatten().filter(|one| one.restart_policy.as_deref() == Some("Always"));
        let containers = sidecars.chain(&spec(pod).containers).map(|container| self.of_container(pod, container));
        PodResources { name: name(pod).to_owned(), namespace: namespace(pod).to_owned(), containers: containers.collect() }
    }
}

fn is_over(pod: &Pod) -> bool {
    matches!(pod.status.as_ref().and_then(|status| status.phase.as_deref()), Some("Succeeded" | "Failed"))
}

#[tonic::async_trait]
impl PodResourcesLister for Lister {
    async fn list(&self, _: Request<ListPodResourcesRequest>) -> Result<Response<ListPodResourcesResponse>, Status> {
        let pods = self.0.pods.list();
        let pod_resources = pods.iter().filter(|pod| !is_over(pod)).map(|pod| self.of_pod(pod)).collect();
        Ok(Response::new(ListPodResourcesResponse { pod_resources }))
    }

    async fn get_allocatable_resources(
        &self,
        _: Request<AllocatableResourcesRequest>,
    ) -> Result<Response<AllocatableResourcesResponse>, Status> {
        let state = self.0.devices.state.lock();
        let healthy = |devices: &std::collections::BTreeMap<String, bool>| -> Vec<String> {
            devices.iter().filter(|(_, healthy)| **healthy).map(|(id, _)| id.clone()).collect()
        };
        let here = state.resources.iter().filter(|(_, resource)| resource.lost.is_none());
        let devices = here.map(|(name, resource)| ContainerDevices {
            resource_name: name.clone(),
            device_ids: healthy(&resource.devices),
            topology: None,
        });
        let (devices, cpu_ids) = (devices.collect(), self.0.cpus.told(None));
        Ok(Response::new(AllocatableResourcesResponse { devices, cpu_ids, ..AllocatableResourcesResponse::default() }))
    }

    async fn get(&self, request: Request<GetPodResourcesRequest>) -> Result<Response<GetPodResourcesResponse>, Status> {
        let asked = request.into_inner();
        let pod = self.0.pods.get(Some(&asked.pod_namespace), &asked.pod_name).filter(|pod| !is_over(pod));
        let pod = pod.ok_or_else(|| Status::unknown(format!("pod {} in namespace {} not found", asked.pod_name, asked.pod_namespace)))?;
        Ok(Response::new(GetPodResourcesResponse { pod_resources: Some(self.of_pod(&pod)) }))
    }
}

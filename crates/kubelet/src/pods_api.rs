//! The socket `pods-api/pods-api.sock`, where a node's agents list and watch its pods without asking the API server.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use api::core::v1::Pod;
use codec::Codec;
use futures::stream::{self, BoxStream, StreamExt};
use plugins::pods::pods_server::{Pods, PodsServer};
use plugins::pods::{EventType, GetPodRequest, GetPodResponse, ListPodsRequest, ListPodsResponse, WatchPodsEvent, WatchPodsRequest};
use tonic::service::Routes;
use tonic::{Request, Response, Status};

use crate::context::Context;
use crate::status_manager::{PodEvent, StatusManager};

pub async fn run(context: Arc<Context>) {
    let service = Service { statuses: context.statuses.clone(), is_ready: AtomicBool::new(false) };
    crate::devices::serve_socket(&context, "pods-api", "pods-api.sock", Routes::new(PodsServer::new(service))).await;
}

struct Service {
    statuses: StatusManager,
    is_ready: AtomicBool,
}

impl Service {
    /// After a restart, a client must not take the pods that are not adopted yet for deleted.
    fn statuses(&self) -> Result<&StatusManager, Status> {
        if !self.is_ready.load(Ordering::Relaxed) && self.statuses.has_stale() {
            return Err(Status::failed_precondition("the kubelet is initializing"));
        }
        self.is_ready.store(true, Ordering::Relaxed);
        Ok(&self.statuses)
    }
}

fn encode(pod: &Pod) -> Result<Vec<u8>, Status> {
    let encoded = kinds::proto::message(("v1", "Pod"), &pod.encode());
    encoded.map_err(|error| Status::internal(format!("failed to marshal pod: {error}")))
}

fn event((kind, pod): PodEvent) -> Result<WatchPodsEvent, Status> {
    Ok(WatchPodsEvent { r#type: kind.into(), pod: encode(&pod)? })
}

#[tonic::async_trait]
impl Pods for Service {
    type WatchPodsStream = BoxStream<'static, Result<WatchPodsEvent, Status>>;

    async fn list_pods(&self, _: Request<ListPodsRequest>) -> Result<Response<ListPodsResponse>, Status> {
        let (pods, _) = self.statuses()?.watch();
        Ok(Response::new(ListPodsResponse { pods: pods.iter().map(|pod| encode(pod)).collect::<Result<_, _>>()? }))
    }

    async fn get_pod(&self, request: Request<GetPodRequest>) -> Result<Response<GetPodResponse>, Status> {
        let uid = request.into_inner().pod_uid;
        let pod = self.statuses()?.pod(&uid).ok_or_else(|| Status::not_found(format!("pod with UID {uid} not found")))?;
        Ok(Response::new(GetPodResponse { pod: encode(&pod)? }))
    }

    async fn watch_pods(&self, _: Request<WatchPodsRequest>) -> Result<Response<Self::WatchPodsStream>, Status> {
        let (pods, changes) = self.statuses()?.watch();
        let synced = WatchPodsEvent { r#type: EventType::InitialSyncComplete.into(), pod: Vec::new() };
        let initial = pods.into_iter().map(|pod| event((EventType::Added, pod))).chain([Ok(synced)]);
        // An error ends the response.
        let later = stream::unfold(changes, |mut changes| async move {
            Some((changes.recv().await.map_err(|_| Status::resource_exhausted("watch client channel closed")).and_then(event), changes))
        });
        Ok(Response::new(stream::iter(initial).chain(later).boxed()))
    }
}

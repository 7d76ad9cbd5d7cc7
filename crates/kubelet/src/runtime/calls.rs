//! The methods of CRI that have one answer, known by their requests. The generated clients would repeat the code of a call for each method.

use container_api::cri as pb;
use prost::Message;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

/// Upstream's cap of a CRI message (pkg/kubelet/cri: maxMsgSize).
pub const MAX_MESSAGE_BYTES: usize = 16 << 20;

pub trait Call: Message {
    const PATH: &'static str;
    type Answer: Message + Default;
}

pub async fn ask<C: Call>(channel: &Channel, request: C) -> Result<Response<C::Answer>, Status> {
    let mut request = Request::new(request);
    let mut span = crate::traces::Active::grpc_call(C::PATH, request.metadata_mut());
    let answer = wire::unary(&mut ready(channel).await?, request, PathAndQuery::from_static(C::PATH)).await;
    span.describe(|span| span.has_failed = answer.is_err());
    answer
}

pub(crate) async fn ready(channel: &Channel) -> Result<Grpc<Channel>, Status> {
    let mut client = Grpc::new(channel.clone()).max_decoding_message_size(MAX_MESSAGE_BYTES);
    client.ready().await.map_err(|error| Status::unknown(format!("Service was not ready: {error}")))?;
    Ok(client)
}

macro_rules! calls {
    ($service:ident: $($method:ident($request:ident) -> $answer:ident,)*) => {
        $(impl Call for pb::$request {
            const PATH: &'static str = concat!("/runtime.v1.", stringify!($service), "/", stringify!($method));
            type Answer = pb::$answer;
        })*
    };
}

calls! {
    RuntimeService:
    Attach(AttachRequest) -> AttachResponse,
    CheckpointContainer(CheckpointContainerRequest) -> CheckpointContainerResponse,
    ContainerStatus(ContainerStatusRequest) -> ContainerStatusResponse,
    CreateContainer(CreateContainerRequest) -> CreateContainerResponse,
    Exec(ExecRequest) -> ExecResponse,
    ExecSync(ExecSyncRequest) -> ExecSyncResponse,
    ListContainerStats(ListContainerStatsRequest) -> ListContainerStatsResponse,
    ListContainers(ListContainersRequest) -> ListContainersResponse,
    ListPodSandbox(ListPodSandboxRequest) -> ListPodSandboxResponse,
    PodSandboxStatus(PodSandboxStatusRequest) -> PodSandboxStatusResponse,
    PortForward(PortForwardRequest) -> PortForwardResponse,
    RemoveContainer(RemoveContainerRequest) -> RemoveContainerResponse,
    RemovePodSandbox(RemovePodSandboxRequest) -> RemovePodSandboxResponse,
    ReopenContainerLog(ReopenContainerLogRequest) -> ReopenContainerLogResponse,
    RunPodSandbox(RunPodSandboxRequest) -> RunPodSandboxResponse,
    RuntimeConfig(RuntimeConfigRequest) -> RuntimeConfigResponse,
    StartContainer(StartContainerRequest) -> StartContainerResponse,
    Status(StatusRequest) -> StatusResponse,
    StopContainer(StopContainerRequest) -> StopContainerResponse,
    StopPodSandbox(StopPodSandboxRequest) -> StopPodSandboxResponse,
    UpdateContainerResources(UpdateContainerResourcesRequest) -> UpdateContainerResourcesResponse,
    UpdateRuntimeConfig(UpdateRuntimeConfigRequest) -> UpdateRuntimeConfigResponse,
    Version(VersionRequest) -> VersionResponse,
}

calls! {
    ImageService:
    ImageFsInfo(ImageFsInfoRequest) -> ImageFsInfoResponse,
    ImageStatus(ImageStatusRequest) -> ImageStatusResponse,
    ListImages(ListImagesRequest) -> ListImagesResponse,
    PullImage(PullImageRequest) -> PullImageResponse,
    RemoveImage(RemoveImageRequest) -> RemoveImageResponse,
}

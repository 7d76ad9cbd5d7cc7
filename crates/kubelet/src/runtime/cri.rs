//! The connection to the container runtime over CRI (runtime.v1). Owns timeouts and error texts; must not decide anything.

use std::fmt;
use std::os::fd::AsRawFd;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use container_api::cri as pb;
use pb::runtime_service_client::RuntimeServiceClient;
use rustix::fs::{Mode, OFlags};
use tokio::net::UnixStream;
use tonic::transport::Channel;

use crate::cgroups::Driver;
use crate::metrics::Metrics;
use crate::runtime::SandboxRecord;
use crate::runtime::calls::{MAX_MESSAGE_BYTES, ask};

/// How long the runtime may take to answer its first call.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const PING: Duration = Duration::from_secs(600);
const PING_TIMEOUT: Duration = Duration::from_secs(60);

/// A failed call, or no connection at all.
#[derive(Debug, thiserror::Error)]
pub enum CriError {
    #[error("--container-runtime-endpoint {0:?}: only unix:// sockets are supported")]
    Endpoint(String),
    #[error(
        "the container runtime's socket {socket} does not respond: {cause}; start the runtime (for example containerd) or set --container-runtime-endpoint"
    )]
    Unreachable { socket: String, cause: String },
    #[error("{0}")]
    Call(Box<RpcError>),
}

/// A gRPC failure, printed as upstream's clients print it.
#[derive(Debug)]
pub struct RpcError(pub tonic::Status);

impl fmt::Display for RpcError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "rpc error: code = {:?} desc = {}", self.0.code(), self.0.message())
    }
}

impl CriError {
    pub fn code(&self) -> Option<tonic::Code> {
        match self {
            Self::Call(error) => Some(error.0.code()),
            Self::Endpoint(_) | Self::Unreachable { .. } => None,
        }
    }

    /// The object is gone; for removals that is a success.
    pub fn is_not_found(&self) -> bool {
        self.code() == Some(tonic::Code::NotFound)
    }
}

impl From<tonic::Status> for CriError {
    fn from(status: tonic::Status) -> Self {
        Self::Call(Box::new(RpcError(status)))
    }
}

/// What `Version` told.
#[derive(Clone, Debug)]
pub struct RuntimeVersion {
    pub name: String,
    pub version: String,
}

/// Where the runtime keeps things. Runtimes with one place for all name only that of the images.
#[derive(Clone, Debug, Default)]
pub struct ImagePlaces {
    pub images: Vec<PathBuf>,
    pub containers: Vec<PathBuf>,
}

/// A cheap-to-clone client of both CRI services.
#[derive(Clone)]
pub struct Cri {
    runtime: Channel,
    images: Channel,
    timeout: Duration,
    version: RuntimeVersion,
    /// Which of a pod's addresses comes first.
    pub prefers_v6: bool,
    pub meters: Arc<Metrics>,
}

/// `unix:///run/x.sock` or a bare absolute path, as a path.
fn socket_path(endpoint: &str) -> Result<PathBuf, CriError> {
    let path = endpoint.strip_prefix("unix://").unwrap_or(endpoint);
    if path.starts_with('/') { Ok(PathBuf::from(path)) } else { Err(CriError::Endpoint(endpoint.to_owned())) }
}

/// The process that listens on the endpoint. The kernel reports 0 for one outside our PID namespace, and 1 with socket activation.
pub async fn server_pid(endpoint: &str) -> Option<i32> {
    UnixStream::connect(socket_path(endpoint).ok()?).await.ok()?.peer_cred().ok()?.pid().filter(|pid| *pid > 1)
}

/// Connects at the first call.
pub fn channel(socket: PathBuf) -> Channel {
    // Ends a pull, which has no limit, over a socket whose other end hangs. Go's gRPC servers refuse pings that come more often than every five minutes.
    let endpoint = wire::unnamed().http2_keep_alive_interval(PING).keep_alive_timeout(PING_TIMEOUT);
    wire::grpc_lazily(&endpoint, Box::new(move || Box::pin(dial(socket.clone()))))
}

/// A socket address holds 107 bytes. Plugins choose names that fit below /var/lib/kubelet, but our root directory can be longer.
async fn dial(socket: PathBuf) -> std::io::Result<wire::Stream> {
    let stream = match UnixStream::connect(&socket).await {
        Err(error) if error.kind() == std::io::ErrorKind::InvalidInput => {
            let handle = rustix::fs::open(&socket, OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?;
            let alias = format!("/proc/self/fd/{}", handle.as_raw_fd());
            UnixStream::connect(alias).await?
        }
        connected => connected?,
    };
    Ok(Box::new(stream))
}

impl Cri {
    /// Connects and checks that the runtime answers `Version`. `image_endpoint` empty means the same socket.
    pub async fn connect(endpoint: &str, image_endpoint: &str, timeout: Duration) -> Result<Self, CriError> {
        let socket = socket_path(endpoint)?;
        let image_socket = if image_endpoint.is_empty() { socket.clone() } else { socket_path(image_endpoint)? };
        let shown = socket.display().to_string();
        let unreachable = |cause: String| CriError::Unreachable { socket: shown.clone(), cause };
        if let Err(error) = UnixStream::connect(&socket).await {
            return Err(unreachable(error.to_string()));
        }
        Self::over(channel(socket), channel(image_socket), timeout).await.map_err(|error| unreachable(error.to_string()))
    }

    /// Uses connections that the caller made, once the runtime has answered `Version`.
    pub async fn over(runtime: Channel, images: Channel, timeout: Duration) -> Result<Self, CriError> {
        let answer = within(CONNECT_TIMEOUT, ask(&runtime, pb::VersionRequest { version: "v1".into() })).await?;
        let version = RuntimeVersion { name: answer.runtime_name, version: answer.runtime_version };
        Ok(Self { runtime, images, timeout, version, prefers_v6: false, meters: Arc::default() })
    }

    /// A call that a hung runtime cannot hold for ever, timed under upstream's name for it (pkg/kubelet/kuberuntime/instrumented_services.go).
    async fn call<T>(
        &self,
        operation: &str,
        limit: Duration,
        call: impl Future<Output = Result<tonic::Response<T>, tonic::Status>>,
    ) -> Result<T, CriError> {
        let start = base::clock::monotonic();
        let answer = within(limit, call).await;
        self.meters.call(operation, start.elapsed(), answer.is_err());
        answer
    }

    pub fn version(&self) -> &RuntimeVersion {
        &self.version
    }

    pub async fn status(&self) -> Result<pb::StatusResponse, CriError> {
        self.call("status", self.timeout, ask(&self.runtime, pb::StatusRequest { verbose: false })).await
    }

    /// The cgroup driver that the runtime uses, where it can tell: by RuntimeConfig (containerd 2, CRI-O 1.28), else by what containerd 1 says of its
    /// configuration.
    pub async fn cgroup_driver(&self) -> Result<Option<Driver>, CriError> {
        match self.call("runtime_config", self.timeout, ask(&self.runtime, pb::RuntimeConfigRequest {})).await {
            Ok(answer) => Ok(answer.linux.map(|linux| match linux.cgroup_driver() {
                pb::CgroupDriver::Systemd => Driver::Systemd,
                pb::CgroupDriver::Cgroupfs => Driver::Cgroupfs,
            })),
            Err(error) if error.code() == Some(tonic::Code::Unimplemented) => {
                let status = self.call("status", self.timeout, ask(&self.runtime, pb::StatusRequest { verbose: true })).await?;
                Ok(status.info.get("config").and_then(|config| driver_of(config)))
            }
            Err(error) => Err(error),
        }
    }

    pub async fn update_pod_cidr(&self, pod_cidr: &str) -> Result<(), CriError> {
        let network_config = Some(pb::NetworkConfig { pod_cidr: pod_cidr.to_owned() });
        let message = pb::UpdateRuntimeConfigRequest { runtime_config: Some(pb::RuntimeConfig { network_config }) };
        self.call("update_runtime_config", self.timeout, ask(&self.runtime, message)).await?;
        Ok(())
    }

    pub async fn run_sandbox(&self, config: pb::PodSandboxConfig, runtime_handler: String) -> Result<String, CriError> {
        // Pulling the pause image and a slow network plugin are within it: upstream doubles the timeout here.
        let message = pb::RunPodSandboxRequest { config: Some(config), runtime_handler };
        Ok(self.call("run_podsandbox", self.timeout * 2, ask(&self.runtime, message)).await?.pod_sandbox_id)
    }

    pub async fn stop_sandbox(&self, id: &str) -> Result<(), CriError> {
        let message = pb::StopPodSandboxRequest { pod_sandbox_id: id.to_owned() };
        gone_is_done(self.call("stop_podsandbox", self.timeout, ask(&self.runtime, message)).await)
    }

    pub async fn remove_sandbox(&self, id: &str) -> Result<(), CriError> {
        let message = pb::RemovePodSandboxRequest { pod_sandbox_id: id.to_owned() };
        gone_is_done(self.call("remove_podsandbox", self.timeout, ask(&self.runtime, message)).await)
    }

    /// `None` when the sandbox does not exist.
    pub async fn sandbox(&self, id: &str) -> Result<Option<SandboxRecord>, CriError> {
        let message = pb::PodSandboxStatusRequest { pod_sandbox_id: id.to_owned(), verbose: false };
        match self.call("podsandbox_status", self.timeout, ask(&self.runtime, message)).await {
            Ok(answer) => Ok(answer.status.map(|status| SandboxRecord::from_status(status, self.prefers_v6))),
            Err(error) if error.is_not_found() => Ok(None),
            Err(error) => Err(error),
        }
    }

    pub async fn list_sandboxes(&self, filter: Option<pb::PodSandboxFilter>) -> Result<Vec<pb::PodSandbox>, CriError> {
        Ok(self.call("list_podsandbox", self.timeout, ask(&self.runtime, pb::ListPodSandboxRequest { filter })).await?.items)
    }

    pub async fn list_containers(&self, filter: Option<pb::ContainerFilter>) -> Result<Vec<pb::Container>, CriError> {
        Ok(self.call("list_containers", self.timeout, ask(&self.runtime, pb::ListContainersRequest { filter })).await?.containers)
    }

    pub async fn create_container(
        &self,
        sandbox_id: &str,
        config: pb::ContainerConfig,
        sandbox_config: pb::PodSandboxConfig,
    ) -> Result<String, CriError> {
        let message = pb::CreateContainerRequest {
            pod_sandbox_id: sandbox_id.to_owned(),
            config: Some(config),
            sandbox_config: Some(sandbox_config),
        };
        Ok(self.call("create_container", self.timeout, ask(&self.runtime, message)).await?.container_id)
    }

    pub async fn start_container(&self, id: &str) -> Result<(), CriError> {
        let message = pb::StartContainerRequest { container_id: id.to_owned() };
        self.call("start_container", self.timeout, ask(&self.runtime, message)).await?;
        Ok(())
    }

    /// Sends the stop signal, waits `grace_seconds`, kills.
    pub async fn stop_container(&self, id: &str, grace_seconds: i64) -> Result<(), CriError> {
        let message = pb::StopContainerRequest { container_id: id.to_owned(), timeout: grace_seconds };
        let wait = self.timeout + Duration::from_secs(u64::try_from(grace_seconds).unwrap_or(0));
        gone_is_done(self.call("stop_container", wait, ask(&self.runtime, message)).await)
    }

    pub async fn remove_container(&self, id: &str) -> Result<(), CriError> {
        let message = pb::RemoveContainerRequest { container_id: id.to_owned() };
        gone_is_done(self.call("remove_container", self.timeout, ask(&self.runtime, message)).await)
    }

    /// `None` when the container does not exist.
    pub async fn container_status(&self, id: &str) -> Result<Option<pb::ContainerStatus>, CriError> {
        let message = pb::ContainerStatusRequest { container_id: id.to_owned(), verbose: false };
        match self.call("container_status", self.timeout, ask(&self.runtime, message)).await {
            Ok(answer) => Ok(answer.status),
            Err(error) if error.is_not_found() => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Changes what a running container may use; what is zero stays.
    pub async fn update_resources(&self, id: &str, resources: pb::LinuxContainerResources) -> Result<(), CriError> {
        let message = pb::UpdateContainerResourcesRequest { container_id: id.to_owned(), linux: Some(resources), ..Default::default() };
        self.call("update_container", self.timeout, ask(&self.runtime, message)).await?;
        Ok(())
    }

    /// Writes an archive of the running container to `location`. With 0 seconds, the usual timeout applies.
    pub async fn checkpoint_container(&self, id: &str, location: String, seconds: u32) -> Result<(), CriError> {
        let limit = if seconds == 0 { self.timeout } else { Duration::from_secs(seconds.into()) };
        let message = pb::CheckpointContainerRequest { container_id: id.to_owned(), location, timeout: limit.as_secs().cast_signed() };
        self.call("checkpoint_container", limit, ask(&self.runtime, message)).await?;
        Ok(())
    }

    pub async fn reopen_log(&self, id: &str) -> Result<(), CriError> {
        let message = pb::ReopenContainerLogRequest { container_id: id.to_owned() };
        self.call("reopen_container_log", self.timeout, ask(&self.runtime, message)).await?;
        Ok(())
    }

    /// Runs a command to its end. A runtime that hits `timeout` answers DeadlineExceeded.
    pub async fn exec_sync(&self, id: &str, cmd: Vec<String>, timeout: Duration) -> Result<pb::ExecSyncResponse, CriError> {
        let seconds = i64::try_from(timeout.as_secs()).unwrap_or(i64::MAX);
        let message = pb::ExecSyncRequest { container_id: id.to_owned(), cmd, timeout: seconds };
        if seconds == 0 {
            // No limit of its own: a hook ends with its container's grace period.
            return self.call("exec_sync", Duration::MAX, ask(&self.runtime, message)).await;
        }
        // The runtime gets time to answer with its own timeout error.
        self.call("exec_sync", timeout + Duration::from_secs(2), ask(&self.runtime, message)).await
    }

    pub async fn exec_url(&self, request: pb::ExecRequest) -> Result<String, CriError> {
        Ok(self.call("exec", self.timeout, ask(&self.runtime, request)).await?.url)
    }

    pub async fn attach_url(&self, request: pb::AttachRequest) -> Result<String, CriError> {
        Ok(self.call("attach", self.timeout, ask(&self.runtime, request)).await?.url)
    }

    pub async fn port_forward_url(&self, request: pb::PortForwardRequest) -> Result<String, CriError> {
        Ok(self.call("port_forward", self.timeout, ask(&self.runtime, request)).await?.url)
    }

    pub async fn container_stats(&self) -> Result<Vec<pb::ContainerStats>, CriError> {
        let request = pb::ListContainerStatsRequest { filter: None };
        Ok(self.call("list_container_stats", self.timeout, ask(&self.runtime, request)).await?.stats)
    }

    /// The stream of container events; fails with Unimplemented on runtimes without it (containerd 1.6).
    pub async fn events(&self) -> Result<tonic::Streaming<pb::ContainerEventResponse>, CriError> {
        let mut client = RuntimeServiceClient::new(self.runtime.clone()).max_decoding_message_size(MAX_MESSAGE_BYTES);
        Ok(client.get_container_events(pb::GetEventsRequest {}).await?.into_inner())
    }

    pub async fn list_images(&self) -> Result<Vec<pb::Image>, CriError> {
        Ok(self.call("list_images", self.timeout, ask(&self.images, pb::ListImagesRequest { filter: None })).await?.images)
    }

    /// The names of the images that carry containerd's pin label. Other runtimes report all their pins over CRI.
    pub async fn pinned_images(&self) -> Result<Vec<String>, CriError> {
        if self.version.name != "containerd" {
            return Ok(Vec::new());
        }
        let list = async {
            match super::containerd::list_images(&self.runtime).await {
                // A CRI proxy in front of containerd.
                Err(status) if status.code() == tonic::Code::Unimplemented => Ok(tonic::Response::new(Default::default())),
                other => other,
            }
        };
        let images = self.call("list_images", self.timeout, list).await?.images;
        Ok(images.into_iter().filter(super::containerd::is_pinned).map(|image| image.name).collect())
    }

    /// containerd 1.6 ignores CDI devices, and most of its releases cannot sync the layers that they unpack.
    pub fn is_containerd_1_6(&self) -> bool {
        self.version.name == "containerd" && self.version.version.trim_start_matches('v').starts_with("1.6.")
    }

    /// Docker rotates logs itself, and cri-dockerd refuses to reopen one.
    pub fn can_reopen_logs(&self) -> bool {
        self.version.name != "docker"
    }

    pub async fn image(&self, name: &str) -> Result<Option<pb::Image>, CriError> {
        let image = Some(pb::ImageSpec { image: name.to_owned(), ..Default::default() });
        Ok(self.call("image_status", self.timeout, ask(&self.images, pb::ImageStatusRequest { image, verbose: false })).await?.image)
    }

    /// Pulls without a time limit, as upstream (the runtime has its own progress timeout).
    pub async fn pull_image(
        &self,
        name: &str,
        auth: Option<pb::AuthConfig>,
        sandbox_config: Option<pb::PodSandboxConfig>,
    ) -> Result<String, CriError> {
        let image = Some(pb::ImageSpec { image: name.to_owned(), user_specified_image: name.to_owned(), ..Default::default() });
        let message = pb::PullImageRequest { image, auth, sandbox_config };
        Ok(self.call("pull_image", Duration::MAX, ask(&self.images, message)).await?.image_ref)
    }

    pub async fn remove_image(&self, id: &str) -> Result<(), CriError> {
        let image = Some(pb::ImageSpec { image: id.to_owned(), ..Default::default() });
        gone_is_done(self.call("remove_image", self.timeout, ask(&self.images, pb::RemoveImageRequest { image })).await)
    }

    /// The folders that images and containers' writable layers are in.
    pub async fn image_filesystems(&self) -> Result<ImagePlaces, CriError> {
        let answer = self.call("image_fs_info", self.timeout, ask(&self.images, pb::ImageFsInfoRequest {})).await?;
        let paths =
            |list: Vec<pb::FilesystemUsage>| list.into_iter().filter_map(|usage| usage.fs_id).map(|id| id.mountpoint.into()).collect();
        Ok(ImagePlaces { images: paths(answer.image_filesystems), containers: paths(answer.container_filesystems) })
    }
}

/// What the configuration that containerd 1 shows says of its default runtime.
fn driver_of(config: &str) -> Option<Driver> {
    let config: serde_json::Value = serde_json::from_str(config).ok()?;
    let containerd = &config["containerd"];
    let runtime = &containerd["runtimes"][containerd["defaultRuntimeName"].as_str()?];
    // Options are shown as they were written: without the line it is cgroupfs.
    let systemd = runtime.get("options")?["SystemdCgroup"].as_bool().unwrap_or(false);
    Some(if systemd { Driver::Systemd } else { Driver::Cgroupfs })
}

/// Giving a call up tells the runtime, too.
async fn within<T>(limit: Duration, call: impl Future<Output = Result<tonic::Response<T>, tonic::Status>>) -> Result<T, CriError> {
    match tokio::time::timeout(limit, call).await {
        Ok(answer) => Ok(answer?.into_inner()),
        Err(_) => Err(tonic::Status::deadline_exceeded("context deadline exceeded").into()),
    }
}

fn gone_is_done<T>(result: Result<T, CriError>) -> Result<(), CriError> {
    match result {
        Ok(_) => Ok(()),
        Err(error) if error.is_not_found() => Ok(()),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoints() {
        assert_eq!(socket_path("unix:///run/c.sock").unwrap(), PathBuf::from("/run/c.sock"));
        assert_eq!(socket_path("/run/c.sock").unwrap(), PathBuf::from("/run/c.sock"));
        assert!(socket_path("tcp://1.2.3.4:5").is_err());
    }

    #[test]
    fn drivers_in_containerds_configuration() {
        let config = |options: &str| {
            format!(r#"{{"containerd": {{"defaultRuntimeName": "runc", "runtimes": {{"runc": {{"options": {options}}}}}}}}}"#)
        };
        assert_eq!(driver_of(&config(r#"{"SystemdCgroup": true}"#)), Some(Driver::Systemd));
        assert_eq!(driver_of(&config("{}")), Some(Driver::Cgroupfs));
        assert_eq!(driver_of("{}"), None);
        assert_eq!(driver_of("no JSON"), None);
    }

    #[test]
    fn error_text_is_upstreams() {
        let error = CriError::from(tonic::Status::not_found("no such thing"));
        assert_eq!(error.to_string(), "rpc error: code = NotFound desc = no such thing");
        assert!(error.is_not_found());
    }

    #[tokio::test]
    async fn absent_socket_is_named() {
        let error = Cri::connect("unix:///nonexistent/containerd.sock", "", Duration::from_secs(1)).await.err().expect("no such socket");
        assert!(error.to_string().contains("/nonexistent/containerd.sock"), "{error}");
        assert!(error.to_string().contains("--container-runtime-endpoint"), "{error}");
    }

    #[tokio::test]
    async fn a_path_longer_than_a_socket_address_is_dialled() {
        let directory = tempfile::tempdir().unwrap();
        let (short, long) = (directory.path().join("s"), directory.path().join("s".repeat(120)));
        let _listener = std::os::unix::net::UnixListener::bind(&short).unwrap();
        std::fs::rename(short, &long).unwrap();
        assert!(dial(long).await.is_ok());
    }
}

//! Where device plugins register, and what they then tell of their devices.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use plugins::devices::device_plugin_client::DevicePluginClient;
use plugins::devices::registration_server::{Registration, RegistrationServer};
use plugins::devices::{Device, DevicePluginOptions, Empty, RegisterRequest};
use tokio::net::UnixListener;
use tonic::service::Routes;
use tonic::{Request, Response, Status};

use super::{GRACE, KNOWN, Resource, count};
use crate::context::Context;
use crate::run_blocking;
use crate::runtime::cri::channel;
use crate::topology::hints::Mask;

const VERSION: &str = "v1beta1";

/// Serves registrations until the process stops. Plugins see by the new socket that they have to register again.
pub async fn run(context: Arc<Context>) {
    count(&context);
    let folder = context.settings.root_dir.join("device-plugins");
    let registrar = RegistrationServer::new(Registrar { context: context.clone(), folder });
    serve_socket(&context, "device-plugins", "kubelet.sock", Routes::new(registrar)).await;
}

/// Serves gRPC in a directory below the root directory until the process stops.
pub async fn serve_socket(context: &Context, directory: &str, name: &str, routes: Routes) {
    let directory = context.settings.root_dir.join(directory);
    let socket = directory.join(name);
    let listener = match run_blocking(move || clear(&directory)).await.and_then(|()| UnixListener::bind(&socket)) {
        Ok(listener) => listener,
        Err(error) => {
            tracing::error!(socket = %socket.display(), %error, "cannot listen; retrying");
            return tokio::time::sleep(Duration::from_secs(60)).await;
        }
    };
    let serving = tonic::transport::Server::builder()
        .add_routes(routes)
        .serve_with_incoming_shutdown(super::authority::incoming(listener, context.tasks.clone()), context.tasks.stopping());
    if let Err(error) = serving.await {
        tracing::error!(socket = %socket.display(), %error, "the gRPC server stopped");
    }
}

/// Removes the sockets of an earlier time.
fn clear(folder: &Path) -> std::io::Result<()> {
    use std::os::unix::fs::FileTypeExt;
    crate::files::create_dir(folder)?;
    for entry in std::fs::read_dir(folder)? {
        let entry = entry?;
        if entry.file_type()?.is_socket() {
            std::fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

struct Registrar {
    context: Arc<Context>,
    folder: PathBuf,
}

#[tonic::async_trait]
impl Registration for Registrar {
    async fn register(&self, request: Request<RegisterRequest>) -> Result<Response<Empty>, Status> {
        let request = request.into_inner();
        if request.version != VERSION {
            let cause =
                format!("requested API version {:?} is not supported by kubelet. Supported version is [{VERSION:?}]", request.version);
            return Err(Status::unknown(cause));
        }
        if request.endpoint.is_empty() || request.endpoint.contains('/') {
            return Err(Status::unknown(format!(
                "the endpoint {:?} is not the name of a socket in the kubelet's directory",
                request.endpoint
            )));
        }
        let socket = self.folder.join(&request.endpoint);
        register(&self.context, &request.resource_name, socket, request.options).map_err(Status::unknown)?;
        Ok(Response::new(Empty {}))
    }
}

/// Whether a plugin may offer a resource of this name (IsExtendedResourceName).
pub fn is_extended(name: &str) -> bool {
    let domain = name.split_once('/').map(|(domain, _)| domain);
    domain.is_some_and(|domain| domain != "kubernetes.io" && !domain.ends_with(".kubernetes.io") && !domain.starts_with("requests."))
        && api::names::qualified_name(name).is_empty()
}

/// Takes a plugin in; `None` as options asks the plugin for them.
pub fn register(context: &Arc<Context>, name: &str, socket: PathBuf, options: Option<DevicePluginOptions>) -> Result<(), String> {
    if !is_extended(name) {
        return Err(format!("the ResourceName {name:?} is invalid"));
    }
    let (context, name) = (context.clone(), name.to_owned());
    let tasks = context.tasks.clone();
    tasks.spawn("device-plugin", async move { follow(&context, name, DevicePluginClient::new(channel(socket)), options).await });
    Ok(())
}

impl Resource {
    fn update(&mut self, devices: &[Device]) {
        // Plugins pass on the kernel's -1 for a device without a NUMA node.
        let nodes = |device: &Device| -> Mask {
            device.topology.iter().flat_map(|topology| &topology.nodes).filter_map(|node| usize::try_from(node.id).ok()).collect()
        };
        self.devices = devices.iter().map(|device| (device.id.clone(), device.health == "Healthy")).collect();
        self.nodes = devices.iter().map(|device| (device.id.clone(), nodes(device))).filter(|(_, nodes)| !nodes.is_empty()).collect();
    }
}

/// Keeps the devices as the plugin tells them, until it goes away.
async fn follow(
    context: &Context,
    name: String,
    mut client: DevicePluginClient<tonic::transport::Channel>,
    options: Option<DevicePluginOptions>,
) {
    let options = match options {
        Some(options) => options,
        None => client.get_device_plugin_options(Empty {}).await.map(Response::into_inner).unwrap_or_default(),
    };
    let (turn, known) = {
        let mut state = context.devices.state.lock();
        state.turns += 1;
        let turn = state.turns;
        let resource =
            Resource { devices: Default::default(), nodes: Default::default(), client: client.clone(), options, turn, lost: None };
        state.resources.insert(name.clone(), resource);
        state.known.insert(name.clone());
        (turn, state.known.clone())
    };
    let path = context.settings.root_dir.join(KNOWN);
    if let Err(error) = run_blocking(move || crate::files::checkpoint(&path, &serde_json::to_vec(&known)?)).await {
        tracing::warn!(%error, "cannot write the device manager checkpoint");
    }
    tracing::info!(resource = name, "a device plugin has registered");
    let change = |change: &dyn Fn(&mut Resource)| {
        let mut state = context.devices.state.lock();
        let current = state.resources.get_mut(&name).filter(|resource| resource.turn == turn).map(change).is_some();
        state.has_changed = true;
        drop(state);
        count(context);
        current
    };
    match client.list_and_watch(Empty {}).await {
        Ok(answers) => {
            let mut answers = answers.into_inner();
            while let Ok(Some(list)) = answers.message().await {
                if !change(&|resource| resource.update(&list.devices)) {
                    return;
                }
            }
        }
        Err(status) => tracing::warn!(resource = name, cause = status.message(), "cannot list the device plugin's devices"),
    }
    tracing::warn!(resource = name, "a device plugin has disconnected");
    if change(&|resource| resource.lost = Some(base::clock::monotonic())) {
        tokio::time::sleep(GRACE).await;
        count(context);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_resources() {
        for (name, wanted) in
            [("example.com/gpu", true), ("gpu", false), ("kubernetes.io/gpu", false), ("a.kubernetes.io/b", false), ("x/", false)]
        {
            assert_eq!(is_extended(name), wanted, "{name}");
        }
    }
}

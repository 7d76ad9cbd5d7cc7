//! A CSI driver: a volume is a folder, staged and published by bind mounts. Every call is a line in the file `calls`.

use std::collections::HashMap;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Result;
use plugins::csi::node_server::{Node, NodeServer};
use plugins::csi::node_service_capability::rpc::Type;
use plugins::csi::node_service_capability::{self as capability, Rpc};
use plugins::csi::volume_capability::AccessType;
use plugins::csi::*;
use plugins::registration::registration_server::{Registration, RegistrationServer};
use plugins::registration::{InfoRequest, PluginInfo, RegistrationStatus, RegistrationStatusResponse};
use tonic::{Request, Response, Status};

use super::{DRIVER, inject_timeout, listen, server};

pub async fn run(folder: &Path, kubelet: &Path) -> Result<()> {
    std::fs::create_dir_all(folder)?;
    let socket = kubelet.join("plugins").join(DRIVER).join("csi.sock");
    let (volumes, registrations) = (listen(&socket)?, listen(&kubelet.join("plugins_registry").join(format!("{DRIVER}-reg.sock")))?);
    let registrar =
        RegistrationServer::new(Registrar { kind: "CSIPlugin", name: DRIVER, version: "1.0.0", endpoint: socket.display().to_string() });
    let node = NodeServer::new(Driver { folder: folder.to_owned() });
    tokio::try_join!(
        server().add_service(node).serve_with_incoming(volumes),
        server().add_service(registrar).serve_with_incoming(registrations),
    )?;
    Ok(())
}

#[derive(Clone)]
pub struct Registrar {
    pub kind: &'static str,
    pub name: &'static str,
    pub version: &'static str,
    pub endpoint: String,
}

#[tonic::async_trait]
impl Registration for Registrar {
    async fn get_info(&self, _: Request<InfoRequest>) -> Result<Response<PluginInfo>, Status> {
        let (kind, endpoint) = (self.kind.to_owned(), self.endpoint.clone());
        Ok(Response::new(PluginInfo { r#type: kind, name: self.name.into(), endpoint, supported_versions: vec![self.version.into()] }))
    }

    async fn notify_registration_status(
        &self,
        status: Request<RegistrationStatus>,
    ) -> Result<Response<RegistrationStatusResponse>, Status> {
        let status = status.into_inner();
        if !status.plugin_registered {
            eprintln!("the kubelet does not take {}: {}", self.name, status.error);
        }
        Ok(Response::new(RegistrationStatusResponse {}))
    }
}

struct Driver {
    folder: PathBuf,
}

fn internal(error: std::io::Error) -> Status {
    Status::internal(error.to_string())
}

fn run_command(command: &mut Command) -> Result<(), Status> {
    let done = command.output().map_err(internal)?;
    if done.status.success() { Ok(()) } else { Err(Status::internal(String::from_utf8_lossy(&done.stderr).into_owned())) }
}

impl Driver {
    fn note(&self, call: &str, volume: &str) -> Result<(), Status> {
        let file = std::fs::OpenOptions::new().create(true).append(true).open(self.folder.join("calls"));
        // In one write: calls come side by side.
        file.map_err(internal)?.write_all(format!("{call} {volume}\n").as_bytes()).map_err(internal)
    }

    /// Once: the kubelet may ask again.
    fn bind(&self, from: &Path, to: &str, read_only: bool) -> Result<(), Status> {
        std::fs::create_dir_all(to).map_err(internal)?;
        if host::mounts::is_mount_point(Path::new(to)).map_err(internal)? {
            return Ok(());
        }
        run_command(Command::new("mount").args(["--bind", "-o", if read_only { "ro" } else { "rw" }]).arg(from).arg(to))
    }

    /// A volume's folder; what the kubelet said of the pod lies in it.
    fn data(&self, volume: &str, context: &HashMap<String, String>) -> Result<PathBuf, Status> {
        let data = self.folder.join(volume);
        std::fs::create_dir_all(&data).map_err(internal)?;
        if let Some(pod) = context.get("csi.storage.k8s.io/pod.name") {
            std::fs::write(data.join("pod"), pod).map_err(internal)?;
        }
        Ok(data)
    }
}

#[tonic::async_trait]
impl Node for Driver {
    async fn node_stage_volume(&self, request: Request<NodeStageVolumeRequest>) -> Result<Response<NodeStageVolumeResponse>, Status> {
        let request = request.into_inner();
        self.note("stage", &request.volume_id)?;
        if self.folder.join("refuse-stage").exists() {
            return Err(Status::invalid_argument("injected by the test"));
        }
        if request.publish_context.get("attached-by").is_none_or(|by| by != "e2e") {
            return Err(Status::failed_precondition("the volume is not attached"));
        }
        if !matches!(request.volume_capability.and_then(|wanted| wanted.access_type), Some(AccessType::Block(_))) {
            self.bind(&self.data(&request.volume_id, &request.volume_context)?, &request.staging_target_path, false)?;
        }
        inject_timeout(&self.folder, "stage")?;
        Ok(Response::new(NodeStageVolumeResponse {}))
    }

    async fn node_unstage_volume(&self, request: Request<NodeUnstageVolumeRequest>) -> Result<Response<NodeUnstageVolumeResponse>, Status> {
        let request = request.into_inner();
        self.note("unstage", &request.volume_id)?;
        inject_timeout(&self.folder, "unstage")?;
        if !request.volume_id.starts_with("block") {
            run_command(Command::new("umount").arg(&request.staging_target_path))?;
        }
        Ok(Response::new(NodeUnstageVolumeResponse {}))
    }

    async fn node_publish_volume(&self, request: Request<NodePublishVolumeRequest>) -> Result<Response<NodePublishVolumeResponse>, Status> {
        let request = request.into_inner();
        self.note("publish", &request.volume_id)?;
        if let Some(VolumeCapability { access_type: Some(AccessType::Mount(mount)), .. }) = &request.volume_capability {
            self.note("group", &mount.volume_mount_group)?;
        }
        let data = self.data(&request.volume_id, &request.volume_context)?;
        if matches!(request.volume_capability.and_then(|wanted| wanted.access_type), Some(AccessType::Block(_))) {
            if std::fs::File::create_new(&request.target_path).is_ok() {
                run_command(Command::new("mount").args(["--bind", "/dev/zero", &request.target_path]))?;
            }
        } else {
            let from = if request.staging_target_path.is_empty() { data } else { PathBuf::from(&request.staging_target_path) };
            self.bind(&from, &request.target_path, request.readonly)?;
        }
        inject_timeout(&self.folder, "publish")?;
        Ok(Response::new(NodePublishVolumeResponse {}))
    }

    async fn node_unpublish_volume(
        &self,
        request: Request<NodeUnpublishVolumeRequest>,
    ) -> Result<Response<NodeUnpublishVolumeResponse>, Status> {
        let request = request.into_inner();
        self.note("unpublish", &request.volume_id)?;
        run_command(Command::new("umount").arg(&request.target_path))?;
        Ok(Response::new(NodeUnpublishVolumeResponse {}))
    }

    async fn node_expand_volume(&self, request: Request<NodeExpandVolumeRequest>) -> Result<Response<NodeExpandVolumeResponse>, Status> {
        let request = request.into_inner();
        self.note("expand", &request.volume_id)?;
        let capacity_bytes = request.capacity_range.map_or(0, |range| range.required_bytes);
        Ok(Response::new(NodeExpandVolumeResponse { capacity_bytes }))
    }

    async fn node_get_capabilities(&self, _: Request<NodeGetCapabilitiesRequest>) -> Result<Response<NodeGetCapabilitiesResponse>, Status> {
        let rpc = |kind: Type| NodeServiceCapability { r#type: Some(capability::Type::Rpc(Rpc { r#type: kind.into() })) };
        let mut capabilities = vec![rpc(Type::StageUnstageVolume), rpc(Type::ExpandVolume)];
        capabilities.extend(self.folder.join("mount-group").exists().then(|| rpc(Type::VolumeMountGroup)));
        Ok(Response::new(NodeGetCapabilitiesResponse { capabilities }))
    }

    async fn node_get_info(&self, _: Request<NodeGetInfoRequest>) -> Result<Response<NodeGetInfoResponse>, Status> {
        let segments = HashMap::from([("e2e.example.com/rack".to_owned(), "r1".to_owned())]);
        let accessible_topology = Some(Topology { segments });
        Ok(Response::new(NodeGetInfoResponse { node_id: "e2e-1".into(), max_volumes_per_node: 4, accessible_topology }))
    }
}

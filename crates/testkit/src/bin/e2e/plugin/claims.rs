//! A driver of devices that claims have. It prepares nothing, and notes what it was asked.

use std::io::Write;
use std::path::{Path, PathBuf};

use anyhow::Result;
use plugins::dra::dra_plugin_server::{DraPlugin, DraPluginServer};
use plugins::dra::*;
use plugins::dra_health::dra_resource_health_server::{DraResourceHealth, DraResourceHealthServer};
use plugins::dra_health::*;
use plugins::registration::registration_server::RegistrationServer;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::IntervalStream;
use tonic::{Request, Response, Status};

use super::driver::Registrar;
use super::{DEVICES, OLD_INSTANCE, inject_timeout, listen, server};

pub async fn run(folder: &Path, kubelet: &Path) -> Result<()> {
    let socket = kubelet.join("plugins").join(DEVICES).join("dra.sock");
    let (claims, registrations) = (listen(&socket)?, listen(&kubelet.join("plugins_registry").join(format!("{DEVICES}-reg.sock")))?);
    let registrar = Registrar { kind: "DRAPlugin", name: DEVICES, version: "v1.DRAPlugin", endpoint: socket.display().to_string() };
    let old = listen(&kubelet.join("plugins_registry").join(OLD_INSTANCE))?;
    let driver = || Driver { folder: folder.to_owned() };
    tokio::try_join!(
        server()
            .add_service(DraPluginServer::new(driver()))
            .add_service(DraResourceHealthServer::new(driver()))
            .serve_with_incoming(claims),
        server().add_service(RegistrationServer::new(registrar.clone())).serve_with_incoming(old),
        server().add_service(RegistrationServer::new(registrar)).serve_with_incoming(registrations),
    )?;
    Ok(())
}

struct Driver {
    folder: PathBuf,
}

impl Driver {
    fn note(&self, call: &str, claims: &[Claim]) -> Result<(), Status> {
        let file = std::fs::OpenOptions::new().create(true).append(true).open(self.folder.join("calls"));
        let mut file = file.map_err(|error| Status::internal(error.to_string()))?;
        let lines: Vec<String> = claims.iter().map(|claim| format!("{call} {}\n", claim.name)).collect();
        file.write_all(lines.concat().as_bytes()).map_err(|error| Status::internal(error.to_string()))
    }
}

#[tonic::async_trait]
impl DraPlugin for Driver {
    async fn node_prepare_resources(
        &self,
        request: Request<NodePrepareResourcesRequest>,
    ) -> Result<Response<NodePrepareResourcesResponse>, Status> {
        let claims = request.into_inner().claims;
        self.note("prepare", &claims)?;
        inject_timeout(&self.folder, "prepare")?;
        let device = Device { pool_name: "node-1".into(), device_name: "gpu-1".into(), ..Device::default() };
        let response = NodePrepareResourceResponse { devices: vec![device], error: String::new() };
        let claims = claims.into_iter().map(|claim| (claim.uid, response.clone())).collect();
        Ok(Response::new(NodePrepareResourcesResponse { claims }))
    }

    async fn node_unprepare_resources(
        &self,
        request: Request<NodeUnprepareResourcesRequest>,
    ) -> Result<Response<NodeUnprepareResourcesResponse>, Status> {
        let claims = request.into_inner().claims;
        self.note("unprepare", &claims)?;
        let claims = claims.into_iter().map(|claim| (claim.uid, NodeUnprepareResourceResponse::default())).collect();
        Ok(Response::new(NodeUnprepareResourcesResponse { claims }))
    }
}

#[tonic::async_trait]
impl DraResourceHealth for Driver {
    type NodeWatchResourcesStream = tonic::codegen::BoxStream<NodeWatchResourcesResponse>;

    /// The device is unhealthy while the file `device-fault` holds a message.
    async fn node_watch_resources(
        &self,
        _: Request<NodeWatchResourcesRequest>,
    ) -> Result<Response<Self::NodeWatchResourcesStream>, Status> {
        let fault = self.folder.join("device-fault");
        let reports = IntervalStream::new(tokio::time::interval(std::time::Duration::from_millis(500))).map(move |_| {
            let message = std::fs::read_to_string(&fault).unwrap_or_default();
            let health = if message.is_empty() { HealthStatus::Healthy } else { HealthStatus::Unhealthy };
            let device = Some(DeviceIdentifier { pool_name: "node-1".into(), device_name: "gpu-1".into() });
            NodeWatchResourcesResponse { devices: vec![DeviceHealth { device, health: health.into(), message, ..DeviceHealth::default() }] }
        });
        Ok(Response::new(Box::pin(reports.map(Ok))))
    }
}

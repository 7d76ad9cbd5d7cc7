//! What commands ask of an existing cluster.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Result, ensure};
use namespaces::Handle;
use node_state::config::Config;
use pki::Kubeconfig;
use serde::Serialize;
use tokio::net::UnixStream;

use crate::cluster::{Cluster, Marker};
use crate::error::Error;
use crate::kubeconfig::Destination;
use crate::name::Name;
use crate::protocol::{CONTROL_SOCKET, Channel, NodeState, Request, Response, Status};
use crate::real_spec::PortMapping;
use crate::spec::Kind;
use crate::{kubeconfig, real, simulated, user};

const STATUS_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum State {
    Starting,
    Running,
    Unresponsive,
    Stopped,
    Crashed,
}

/// A row of `oxikube cluster list`.
#[derive(Serialize)]
pub struct Summary {
    pub name: Name,
    pub kind: Option<&'static str>,
    pub state: State,
    pub created: Option<jiff::Timestamp>,
    pub directory: PathBuf,
    pub kubeconfig: PathBuf,
    pub ports: Vec<PortMapping>,
    #[serde(flatten)]
    pub status: Status,
}

impl Cluster {
    /// Returns the status after the request.
    pub async fn request(&self, request: &Request) -> Result<Status> {
        let unavailable = || if self.is_alive() { Error::Starting(self.name.clone()) } else { self.not_running() };
        let (socket, _directory) = self.socket(CONTROL_SOCKET)?;
        let mut channel = Channel::new(UnixStream::connect(socket).await.map_err(|_| unavailable())?);
        channel.send(request).await?;
        channel.receive::<Response>().await.ok_or_else(unavailable)?.map_err(anyhow::Error::msg)
    }

    pub async fn summary(&self) -> Summary {
        let (state, status) = match tokio::time::timeout(STATUS_TIMEOUT, self.request(&Request::Status)).await {
            Ok(Ok(status)) => (State::Running, status),
            Ok(Err(_)) if self.is_alive() => (State::Starting, Status::default()),
            Ok(Err(_)) => (if self.has(Marker::Stopped) { State::Stopped } else { State::Crashed }, Status::default()),
            Err(_) => (State::Unresponsive, Status::default()),
        };
        let (kind, created) = self.record().ok().map(|record| (record.spec.kind, record.created)).unzip();
        Summary {
            name: self.name.clone(),
            kind: kind.as_ref().map(Kind::name),
            state,
            created,
            directory: self.directory.clone(),
            kubeconfig: self.kubeconfig(),
            ports: if let Some(Kind::Real(real)) = kind { real.ports } else { Vec::new() },
            status,
        }
    }

    /// `oxikube ARGUMENTS` on a reachable control plane.
    pub async fn command(&self, arguments: &[&str]) -> Result<std::process::Command> {
        let (index, node) = self.control_plane().await?;
        Ok(real::command(node, &real::data_directory(self.record()?.id, index), arguments))
    }

    /// `internal`: for the cluster's own nodes and pods, instead of the host.
    pub fn credentials(&self, internal: bool) -> Result<Kubeconfig> {
        let mut config = Kubeconfig::read(&self.kubeconfig())?.ok_or_else(|| Error::Starting(self.name.clone()))?;
        if internal {
            let port = Config::from_values(&real::stored_settings(self)?)?.apiserver_bind_port;
            config.clusters.iter_mut().for_each(|entry| entry.cluster.server = format!("https://{}-control-plane:{port}", self.name));
        }
        Ok(config)
    }

    pub fn export_context(&self, destination: &Destination, internal: bool) -> Result<()> {
        kubeconfig::merge(&destination.path, self.credentials(internal)?)
    }

    /// Writes a backup for `--from`.
    pub async fn save(&self, file: &Path) -> Result<()> {
        ensure!(file.symlink_metadata().is_err(), "{} already exists. Remove it, or choose another file", file.display());
        let record = self.record()?;
        if record.spec.kind.is_real() {
            let (index, node) = self.control_plane().await?;
            real::save(node, record.id, index, file).await?;
        } else {
            self.request(&Request::Status).await?;
            simulated::save(self, file).await?;
        }
        user::give_to_user(file)
    }

    async fn control_plane(&self) -> Result<(usize, Handle)> {
        let nodes = self.request(&Request::Status).await?.nodes;
        ensure!(!nodes.is_empty(), Error::NeedsRealNodes(self.name.clone()));
        let mut reachable = nodes.iter().enumerate().filter(|(_, node)| node.control_plane && node.state == NodeState::Running);
        let found = reachable.find_map(|(index, node)| Some((index, node.handle()?)));
        found.ok_or_else(|| Error::NoControlPlane(self.name.clone()).into())
    }
}

//! The supervisor's report, which `up`, `status` and the service manager read. It is served on a root-only Unix socket, so it needs no disk
//! space and cannot outlive the daemon.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};

use tokio::io::AsyncReadExt;
use tokio::net::UnixStream;

use crate::layout::Layout;

pub const TIMEOUT: Duration = Duration::from_secs(5);
/// The name of the datastore as a component, and as a publisher of checks.
pub const DATASTORE: &str = "datastore";

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    pub readiness: Readiness,
    /// In start order.
    pub components: Vec<ComponentStatus>,
    /// Empty unless this node is an etcd member.
    pub members: Vec<Member>,
    /// Lines of `oxikube status` that only the daemon can determine, by publisher.
    pub checks: BTreeMap<String, Vec<Check>>,
    /// `steps::fingerprints::inputs` at startup.
    pub inputs: BTreeMap<String, String>,
    /// Cluster-wide settings that another control plane has changed, and that the next start adopts.
    pub pending: Vec<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Member {
    pub id: String,
    pub name: String,
    pub client_urls: Vec<String>,
    pub is_leader: bool,
    pub is_learner: bool,
}

impl Member {
    /// The node's name, if this member is a witness.
    pub fn witness(&self) -> Option<&str> {
        self.name.strip_suffix(crate::identity::WITNESS_SUFFIX)
    }

    pub fn address(&self) -> Option<std::net::IpAddr> {
        Some(client::servers::authority(self.client_urls.first()?)?.parse::<std::net::SocketAddr>().ok()?.ip())
    }
}

/// The progress of startup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Readiness {
    Waiting { stage: Stage, reason: String },
    Ready,
}

impl Default for Readiness {
    fn default() -> Self {
        Self::Waiting { stage: Stage::ApiServer, reason: "starting".into() }
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ComponentStatus {
    pub name: String,
    pub state: State,
    pub restarts: u32,
    pub last_failure: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum State {
    Starting,
    Running,
    /// Another control plane is the leader.
    Standby,
    /// Waiting for its restart.
    Failed,
}

impl ComponentStatus {
    pub fn problem(&self) -> Option<String> {
        match (self.state, &self.last_failure) {
            (State::Running | State::Standby, _) => None,
            (_, Some(failure)) => Some(format!("{} is restarting: {failure}", self.name)),
            (_, None) => Some(format!("{} is starting", self.name)),
        }
    }
}

impl Report {
    pub async fn fetch(layout: &Layout) -> Result<Self> {
        let read = async {
            let mut bytes = Vec::new();
            UnixStream::connect(layout.report_socket()).await?.read_to_end(&mut bytes).await?;
            anyhow::Ok(serde_json::from_slice(&bytes)?)
        };
        let report = tokio::time::timeout(TIMEOUT, read).await.map_err(anyhow::Error::from).flatten();
        report.with_context(|| format!("the daemon does not respond on {}", layout.report_socket().display()))
    }

    /// Why the node is not healthy.
    pub fn problem(&self) -> Option<String> {
        if let Readiness::Waiting { reason, .. } = &self.readiness {
            return Some(reason.clone());
        }
        let datastore = self.checks.get(DATASTORE).into_iter().flatten().find(|check| check.status == Health::Failed);
        self.components.iter().find_map(ComponentStatus::problem).or_else(|| datastore.map(|check| check.message.clone()))
    }

    /// What a restart would apply, given the current `inputs`.
    pub fn outdated(&self, inputs: &BTreeMap<String, String>) -> Vec<String> {
        let changed = inputs.iter().filter(|(name, now)| self.inputs.get(*name).is_some_and(|then| then != *now));
        changed.map(|(name, _)| name).chain(&self.pending).cloned().collect()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize)]
pub enum Stage {
    ApiServer,
    NodeReady,
    Dns,
}

impl Stage {
    pub fn title(self) -> &'static str {
        match self {
            Self::ApiServer => "API server",
            Self::NodeReady => "node Ready",
            Self::Dns => "cluster DNS",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Health {
    Ok,
    /// Needs attention, but the node works.
    Warning,
    Failed,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Check {
    pub name: String,
    pub status: Health,
    pub message: String,
}

impl Check {
    pub fn of(name: &str, result: Result<String>) -> Self {
        let (status, message) = result.map_or_else(|error| (Health::Failed, kubeadm::words(&error)), |message| (Health::Ok, message));
        Self { name: name.into(), status, message }
    }

    pub fn warning(name: &str, message: impl Into<String>) -> Self {
        Self { name: name.into(), status: Health::Warning, message: message.into() }
    }
}

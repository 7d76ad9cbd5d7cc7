//! Finds a cluster's nodes and witnesses, and calls their daemons. Responses are not trusted.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use api::core::v1::Node;
use client::{Api, Client, ResourceExt};
use http::StatusCode;
use http_body_util::{BodyExt, Limited};
use kube::api::ListParams;
use node_state::Installation;
use node_state::report::{Member, Report};
use serde::de::DeserializeOwned;

use super::{Binary, Info, PREFIX, WITNESS_PORT};
use crate::{etcd_config, probe};

const CONTROL_PLANE_LABEL: &str = "node-role.kubernetes.io/control-plane";
const INFO_TIMEOUT: Duration = Duration::from_secs(8);
/// A slow node may have to hash its binary.
const TIMEOUT: Duration = Duration::from_secs(60);
const MAX_RESPONSE_BYTES: usize = 64 << 10;

/// In the order of an upgrade.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    ControlPlane,
    Witness,
    Worker,
}

#[derive(Debug, thiserror::Error)]
pub enum CallError {
    #[error("it runs oxikube 0.3.0 or older, or was not started by `oxikube up` or `join`")]
    Unsupported,
    #[error("it is unreachable: {0}")]
    Unreachable(String),
    #[error("{0}")]
    Refused(String),
    #[error("unexpected response: {0}")]
    Response(#[from] serde_json::Error),
}

pub struct Peer {
    pub name: String,
    pub role: Role,
    client: Client,
}

impl Peer {
    fn of(node: &Node, admin: &Client) -> Self {
        let role = if node.labels().contains_key(CONTROL_PLANE_LABEL) { Role::ControlPlane } else { Role::Worker };
        Self { name: node.name_any(), role, client: admin.clone() }
    }

    pub async fn info(&self) -> Result<Info, CallError> {
        let info: Info = self.exchange("info", Vec::new(), INFO_TIMEOUT).await?;
        Ok(Info { problem: info.problem.map(printable), kubernetes_version: printable(info.kubernetes_version), ..info })
    }

    pub async fn binary(&self) -> Result<Binary, CallError> {
        let binary: Binary = self.call("binary", Vec::new()).await?;
        let (obstacle, failure) = (binary.obstacle.map(printable), binary.failure.map(printable));
        Ok(Binary { obstacle, failure, architecture: printable(binary.architecture), ..binary })
    }

    pub async fn call<T: DeserializeOwned>(&self, path: &str, body: Vec<u8>) -> Result<T, CallError> {
        self.exchange(path, body, TIMEOUT).await
    }

    async fn exchange<T: DeserializeOwned>(&self, path: &str, body: Vec<u8>, timeout: Duration) -> Result<T, CallError> {
        let proxy = if self.role == Role::Witness { String::new() } else { format!("/api/v1/nodes/{}/proxy", self.name) };
        let exchange = async {
            let (head, body) =
                self.client.send(http::Request::post(format!("{proxy}/{PREFIX}/{path}")).body(body.into())?).await?.into_parts();
            anyhow::Ok((head.status, Limited::new(body, MAX_RESPONSE_BYTES).collect().await.map_err(anyhow::Error::from_boxed)?.to_bytes()))
        };
        let response = tokio::time::timeout(timeout, exchange).await.context("no response").flatten();
        let (status, body) = response.map_err(|error| CallError::Unreachable(probe::explain(&error)))?;
        let message = || {
            let status: serde_json::Value = serde_json::from_slice(&body).unwrap_or_default();
            printable(status["message"].as_str().map_or_else(|| String::from_utf8_lossy(&body).into_owned(), str::to_owned))
        };
        match status {
            StatusCode::OK => Ok(serde_json::from_slice(&body)?),
            StatusCode::NOT_FOUND | StatusCode::METHOD_NOT_ALLOWED => Err(CallError::Unsupported),
            _ if status.is_server_error() => Err(CallError::Unreachable(message())),
            _ => Err(CallError::Refused(message())),
        }
    }
}

/// A node's text must not control the administrator's terminal.
fn printable(text: String) -> String {
    text.trim().chars().take(2000).map(|c| if c.is_control() { ' ' } else { c }).collect()
}

/// The etcd members, from this control plane's daemon. Empty for a standalone datastore.
pub async fn members(node: &Installation) -> Result<Vec<Member>> {
    let members = if node.is_etcd_member() { Report::fetch(&node.layout).await?.members } else { Vec::new() };
    ensure!(members.is_empty() != node.is_etcd_member(), "this node's etcd member is still starting");
    Ok(members)
}

pub async fn witnesses(node: &Installation) -> Result<Vec<Peer>> {
    let mut peers = Vec::new();
    for member in members(node).await? {
        if let Some((name, address)) = member.witness().zip(member.address()) {
            let client = kubeadm::members::client(&node.layout.pki(), &etcd_config::url(address, WITNESS_PORT)).await?;
            peers.push(Peer { name: name.to_owned(), role: Role::Witness, client });
        }
    }
    Ok(peers)
}

/// All nodes and witnesses, in the order of an upgrade.
pub async fn peers(node: &Installation, admin: &Client) -> Result<Vec<Peer>> {
    let nodes = Api::<Node>::all(admin.clone()).list(&ListParams::default()).await.context("listing nodes")?;
    let mut peers = witnesses(node).await?;
    peers.extend(nodes.iter().map(|node| Peer::of(node, admin)));
    for member in members(node).await? {
        let is_known = peers.iter().any(|peer| peer.role != Role::Worker && peer.name == member.witness().unwrap_or(&member.name));
        ensure!(is_known, "etcd member {} has no control-plane Node. Finish its join, or remove it", member.id);
    }
    peers.sort_by(|a, b| (a.role, &a.name).cmp(&(b.role, &b.name)));
    Ok(peers)
}

/// An older control plane removes every etcd member that has no Node.
pub async fn check_witness_support(admin: &Client) -> Result<()> {
    for node in Api::<Node>::all(admin.clone()).list(&ListParams::default().labels(CONTROL_PLANE_LABEL)).await?.items {
        if let Err(error) = Peer::of(&node, admin).info().await {
            bail!("every control plane must support witnesses, but node {} does not confirm that: {error}", node.name_any());
        }
    }
    Ok(())
}

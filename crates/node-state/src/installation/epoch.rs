//! The cluster's epoch, and this node's record of it. Each restore or quorum recovery begins a new epoch. It has the cluster's ID and keys, so
//! only the epoch tells it from the original.

use std::net::{IpAddr, SocketAddr};

use anyhow::Result;
use host::Fingerprint;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::{Installation, layout};

/// Ordered by authority: an epoch never supersedes one in a higher state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum State {
    /// The original has been seen running, as in a restore drill.
    Copy,
    /// At a new address, while the original is unreachable.
    Pending,
    #[default]
    Active,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Epoch {
    /// 0 until the first restore.
    pub number: u64,
    pub state: State,
    /// The API servers of all members, including stopped ones and learners.
    pub control_planes: Vec<SocketAddr>,
    /// Those of earlier epochs that have not joined this one.
    pub replaces: Vec<SocketAddr>,
    /// A newer epoch that was begun without knowledge of these members, while they were serving.
    pub rejected: Option<u64>,
    /// The original's workers, once a cluster that is not active has detached itself from them.
    pub former_workers: Option<Vec<String>>,
}

pub fn includes(servers: &[SocketAddr], address: IpAddr) -> bool {
    servers.iter().any(|server| server.ip() == address)
}

pub fn list(servers: &[SocketAddr]) -> String {
    servers.iter().map(|server| server.ip().to_string()).collect::<Vec<_>>().join(", ")
}

/// Why a node must not act under its name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "lowercase")]
pub enum Fence {
    #[error(
        "this control plane is superseded: the cluster was restored or recovered without it, on {}. Its data is kept. To rejoin, run \
         `oxikube token --control-plane` there, and the printed command here",
        list(by)
    )]
    Superseded { by: Vec<SocketAddr>, member_id: Option<String> },
    #[error(
        "node {name} is running on another host ({address}), so one of the two disks is a clone. To add this host as a new node, run the \
         command from `oxikube token` here with another --node-name. To move the node here, stop it there first"
    )]
    Duplicate { name: String, address: String },
}

/// `epoch.json`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Record {
    pub cluster_id: Option<String>,
    /// The [`Fingerprint`] of the host on which the node last ran.
    pub host: Option<String>,
    /// `None` until the node has met a control plane that has epochs.
    pub epoch: Option<Epoch>,
    /// The epoch, signed by a control plane. A worker relays it to superseded members.
    pub notice: Option<String>,
    pub fence: Option<Fence>,
}

impl Record {
    pub fn new(node: &Installation, epoch: Option<Epoch>) -> Self {
        Self { cluster_id: node.identity.cluster_id.clone(), host: Some(Fingerprint::current().to_string()), epoch, ..Self::default() }
    }

    /// Ignores the record of an earlier node in the same directory, which a release without epochs leaves behind.
    pub fn read(node: &Installation) -> Result<Self> {
        let (record, identity) = (layout::read_json::<Self>(&node.layout.epoch_file())?.unwrap_or_default(), &node.identity);
        let is_other_member =
            matches!(&record.fence, Some(Fence::Superseded { member_id, .. }) if *member_id != identity.member_id || !identity.initialized);
        let is_stale = record.cluster_id != identity.cluster_id || is_other_member;
        Ok(if is_stale { Self { cluster_id: identity.cluster_id.clone(), ..Self::default() } } else { record })
    }

    pub fn write(&self, node: &Installation) -> Result<()> {
        layout::write_json(&node.layout.epoch_file(), self)
    }

    pub fn update(node: &Installation, change: impl FnOnce(&mut Self)) -> Result<()> {
        static WRITER: Mutex<()> = Mutex::new(());
        let _writer = WRITER.lock();
        let mut record = Self::read(node)?;
        change(&mut record);
        record.write(node)
    }

    /// The disk was cloned or moved since the node last ran.
    pub fn is_from_other_host(&self) -> bool {
        self.host.as_ref().is_some_and(|text| text.parse().is_ok_and(|recorded| !Fingerprint::current().is_same_host(&recorded)))
    }

    /// The recorded fingerprint for as long as it matches, so that a new interface changes nothing.
    pub fn this_host(&self) -> String {
        self.host.clone().filter(|_| !self.is_from_other_host()).unwrap_or_else(|| Fingerprint::current().to_string())
    }
}

/// Whether another host may hold this node's name, so that commands here must not change the cluster.
pub fn is_displaced(node: &Installation) -> bool {
    !Record::read(node).is_ok_and(|record| record.fence.is_none() && !record.is_from_other_host())
}

//! What this node is. Recorded in `identity.json`, and never inferred from which directories exist.

use anyhow::{Result, ensure};
use serde::{Deserialize, Serialize};

use crate::layout::{self, Layout};

/// The version of the data directory's layout. Format 1 has no `identity.json` (`installation::legacy`).
pub const FORMAT: u32 = 2;

/// Ends the name of a witness's etcd member. A witness has no Node, so the member list is the only record of it.
pub const WITNESS_SUFFIX: &str = "@witness";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Identity {
    pub format: u32,
    pub role: Role,
    /// Pinned, so that a new hostname does not orphan the node's pods and local volumes.
    pub node_name: String,
    /// The UID of the `kube-system` namespace; `None` until the node has seen it.
    pub cluster_id: Option<String>,
    pub datastore: Datastore,
    /// The datastore has been created. From then on a missing directory is an error.
    pub initialized: bool,
    /// The etcd member ID, in hexadecimal.
    pub member_id: Option<String>,
    /// `None` on the node that created the cluster.
    pub joined: Option<Joined>,
    /// A control plane that runs only its etcd member.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub witness: bool,
    /// The cluster's URL, once the member that created the cluster has left that address. Every API server's certificate has it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub endpoint: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Role {
    ControlPlane,
    Worker,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Datastore {
    None,
    /// Without Raft, in `store/`.
    Standalone,
    /// Being copied from `store/` to `etcd/`, which appears atomically.
    Converting,
    /// An etcd member, in `etcd/`.
    Member,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Joined {
    /// The URL that nodes know the cluster by: that of its first API server, even when that one is gone.
    pub endpoint: String,
    /// The URL that the join command named.
    pub server: String,
    /// `NAME=URL` of the etcd members when this control plane joined.
    pub members: Vec<String>,
}

impl Identity {
    pub fn new(role: Role, datastore: Datastore, node_name: String) -> Self {
        Self {
            format: FORMAT,
            role,
            node_name,
            cluster_id: None,
            datastore,
            initialized: false,
            member_id: None,
            joined: None,
            witness: false,
            endpoint: None,
        }
    }

    pub fn read(layout: &Layout) -> Result<Option<Self>> {
        #[derive(Deserialize)]
        struct Header {
            format: u32,
        }
        if let Some(Header { format }) = layout::read_json(&layout.identity_file())? {
            let data = layout.data.display();
            ensure!(format <= FORMAT, "{data} has format {format}, but this oxikube reads up to {FORMAT}. Install the newer version again");
        }
        layout::read_json(&layout.identity_file())
    }

    pub fn write(&self, layout: &Layout) -> Result<()> {
        layout::write_json(&layout.identity_file(), self)
    }
}

pub fn hostname() -> String {
    rustix::system::uname().nodename().to_string_lossy().to_lowercase()
}

//! The protocol between cluster-wide commands and each node's daemon. Like images, requests go through the API server's node proxy to the
//! kubelet. A witness serves them itself, to holders of an etcd client certificate.
//!
//! | `POST /lifecycle/` | Body | Response |
//! |---|---|---|
//! | `info` | | [`Info`] |
//! | `check` | a Kubernetes version | fails if the node cannot run it |
//! | `refresh` | | none; the node reads the cluster's version now |
//! | `binary` | | [`Binary`] |
//! | `uploads` | a signed [`Order`] | an upload ID |
//! | `uploads/ID` | the next part of the binary | |
//! | `uploads/ID/install` | | none; the node verifies and installs it |

mod order;
mod peer;

use serde::{Deserialize, Serialize};

pub use self::order::{Order, OrderError};
pub use self::peer::{CallError, Peer, Role, check_witness_support, members, peers, witnesses};

pub const PREFIX: &str = "lifecycle";
/// The kubelet's port, which firewalls already open to control planes.
pub const WITNESS_PORT: u16 = 10250;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Info {
    pub kubernetes_version: String,
    /// Why the node is not healthy.
    pub problem: Option<String>,
    /// A command or an upgrade is changing the node.
    pub is_busy: bool,
    /// The fingerprint of the CA bundle that the daemon runs with.
    pub ca_bundle: String,
}

impl Info {
    /// Why the node should not be restarted now, or be counted on while another one is.
    pub fn obstacle(&self) -> Option<String> {
        self.problem.clone().or_else(|| self.is_busy.then(|| "a command or an upgrade is changing it".into()))
    }
}

/// The binary that a daemon runs.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Binary {
    pub sha256: String,
    pub architecture: String,
    pub has_opted_out: bool,
    /// Why it cannot be replaced.
    pub obstacle: Option<String>,
    /// For the next [`Order`].
    pub nonce: String,
    /// Why the last order failed.
    pub failure: Option<String>,
}

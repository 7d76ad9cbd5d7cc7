//! The messages between commands and a supervisor: one line of JSON each, over Unix sockets.

use std::io;
use std::net::Ipv4Addr;
use std::time::Duration;

use namespaces::{Handle, Isolation};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::net::UnixStream;

/// In the cluster's directory, once the cluster is ready.
pub const CONTROL_SOCKET: &str = "control.sock";
/// After `accept` fails, as it does without free file descriptors.
pub const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// From a starting supervisor to the command that created it.
#[derive(Serialize, Deserialize)]
pub enum Event {
    Progress(String),
    Ready,
    Failed(String),
}

/// Lets the cluster outlive the command that created it.
#[derive(Serialize, Deserialize)]
pub struct Detach;

#[derive(Serialize, Deserialize)]
pub enum Request {
    Status,
    Stop(Vec<String>),
    Start(Vec<String>),
    Partition(Vec<String>),
    Heal,
    /// The supervisor exits instead of responding.
    Shutdown,
}

pub type Response = Result<Status, String>;

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Status {
    pub server: String,
    pub node_count: usize,
    /// Real nodes only.
    pub nodes: Vec<NodeStatus>,
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct NodeStatus {
    pub name: String,
    pub address: Ipv4Addr,
    pub control_plane: bool,
    pub state: NodeState,
    /// The node's init process, for `nsenter`.
    pub pid: Option<u32>,
}

impl NodeStatus {
    pub(crate) fn handle(&self) -> Option<Handle> {
        Some(Handle { pid: self.pid?, isolation: Isolation::Full })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NodeState {
    Running,
    Stopped,
    Partitioned,
}

pub struct Channel(Lines<BufReader<UnixStream>>);

impl Channel {
    pub fn new(stream: UnixStream) -> Self {
        Self(BufReader::new(stream).lines())
    }

    pub fn from_std(stream: std::os::unix::net::UnixStream) -> io::Result<Self> {
        stream.set_nonblocking(true)?;
        UnixStream::from_std(stream).map(Self::new)
    }

    pub async fn send(&mut self, message: &impl Serialize) -> io::Result<()> {
        let line = serde_json::to_string(message)? + "\n";
        self.0.get_mut().write_all(line.as_bytes()).await
    }

    /// `None` if the peer is gone. Safe to cancel.
    pub async fn receive<T: DeserializeOwned>(&mut self) -> Option<T> {
        serde_json::from_str(&self.0.next_line().await.ok()??).ok()
    }
}

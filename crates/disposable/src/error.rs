//! What a user can get wrong. Each message has the cause and the next step.

use std::net::SocketAddr;
use std::path::PathBuf;

use steps::hints::sudo;

use crate::name::Name;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("expected [ADDRESS:]HOST:NODE[/udp][@NODE] with ports from 1 to 65535, such as 8080:30080")]
    InvalidPort,
    #[error("expected HOST_PATH:NODE_PATH[:ro][@NODE], such as ./site:/site:ro@worker")]
    InvalidMount,
    #[error("{0}: {1}")]
    MountSource(PathBuf, std::io::Error),
    #[error("{0:?} must be an absolute path without '..'")]
    MountPath(PathBuf),
    #[error("the mount would hide the node's own {0}. Mount single files or a subdirectory")]
    ReservedMount(&'static str),
    #[error("invalid label {0:?}: {1}")]
    InvalidLabel(String, String),
    #[error("image: {image:?} not present locally ({causes})")]
    NoImage { image: String, causes: String },
    #[error("node {node} is stopped. Run: {}oxikube cluster start-node {cluster} {node}", sudo())]
    NodeStopped { cluster: Name, node: String },
    #[error("--nodes must be from {min} to {max}{}", if *min > 0 { ": it includes the control planes" } else { "" })]
    NodeCount { min: u32, max: u32 },
    #[error(
        "this user cannot run real nodes. Run this command with sudo, or add --simulated to `oxikube cluster create` for a cluster without containers.\n\
         Without root, real nodes need:\n  {}", .0.join("\n  ")
    )]
    NeedsRoot(Vec<String>),
    #[error("{program} is not on PATH. Install it (on Debian: apt-get install {package}), or use --simulated")]
    MissingProgram { program: &'static str, package: &'static str },
    #[error("cluster {name} already exists. Choose another name, or run: {}oxikube cluster delete {name}", sudo())]
    Exists { name: Name },
    #[error(
        "cluster {name} is left over from a crash or power failure (log: {}). Run `{sudo}oxikube cluster start {name}` or `{sudo}oxikube cluster delete {name}`",
        log.display(), sudo = sudo()
    )]
    Crashed { name: Name, log: PathBuf },
    #[error("cluster {name} is stopped. Run `{sudo}oxikube cluster start {name}` or `{sudo}oxikube cluster delete {name}`", sudo = sudo())]
    Stopped { name: Name },
    #[error("cluster {name} cannot be stopped and started: {reason}. To remove it: {}oxikube cluster delete {name}", sudo())]
    NotRestartable { name: Name, reason: &'static str },
    #[error("{0} belongs to a node, which would stop working with another context. Name another file with --kubeconfig")]
    NodeKubeconfig(PathBuf),
    #[error("cluster {0} is still starting, or is being deleted. Check its status: oxikube cluster list")]
    Starting(Name),
    #[error("this user has no cluster {0}. Run `oxikube cluster list`, with sudo for clusters that were created with sudo")]
    NotFound(Name),
    #[error("{0} exists and is not a cluster. Choose another name")]
    ForeignDirectory(PathBuf),
    #[error("{} already has a context {context}. Choose another name, or run: kubectl config delete-context {context}", path.display())]
    ContextExists { context: String, path: PathBuf },
    #[error("another program is editing the kubeconfig. If none is, remove {0}")]
    KubeconfigLocked(PathBuf),
    #[error("{address} is in use by {holder}. Choose another host port, or see who publishes it: oxikube cluster list")]
    PortInUse { address: SocketAddr, holder: String },
    #[error("the cluster has no node {name:?}. Its nodes are: {known}")]
    UnknownNode { name: String, known: String },
    #[error("a partition needs nodes on both sides. Name only the nodes to cut off")]
    OneSidedPartition,
    #[error("no control plane is reachable. Run `oxikube cluster start-node {0} NODE` or `oxikube cluster partition {0} --heal`")]
    NoControlPlane(Name),
    #[error("cluster {0} is simulated, and this command needs real nodes. Create a cluster without --simulated")]
    NeedsRealNodes(Name),
    #[error("--config: {key} cannot be set for a {kind} disposable cluster. Remove it from the file")]
    Setting { key: String, kind: &'static str },
    #[error(
        "the backup is encrypted through a KMS plugin, which a copy must not contact. Use `oxikube backup restore` on an isolated host"
    )]
    NeedsKms,
}

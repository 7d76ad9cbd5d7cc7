//! The reasons for which a command changes nothing, each with the way out.

use std::path::PathBuf;

use api::release::Release;

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("this host has not joined a cluster. Run `oxikube token` on a control plane, then run the join command that it prints here")]
    NoServer,
    #[error("this host has a cluster of its own in {}. Start it with `oxikube up`, or delete it with `oxikube down --delete-data`", .0.display())]
    HasOwnCluster(PathBuf),
    #[error("this node is a worker. To make it a control plane, run `oxikube leave` and join again")]
    Promotion,
    #[error("to turn a control plane into a witness, or the reverse, run `oxikube leave` and join again")]
    WitnessChange,
    #[error("this node's address has changed, but it reaches the other etcd members from {0}. Use --node-ip {0}, or change the routes")]
    OtherSource(std::net::IpAddr),
    #[error("the cluster runs Kubernetes {current}. To change that, run on a control plane: oxikube upgrade --kubernetes-version {wanted}")]
    OtherVersion { current: Release, wanted: Release },
    #[error(transparent)]
    Fenced(node_state::epoch::Fence),
    #[error("this would overwrite existing data, such as {}. To replace it: --force", .0.display())]
    WouldOverwrite(PathBuf),
    #[error("other control planes are still running ({0}), and would form a second cluster. Stop them first: oxikube down")]
    PeersRunning(String),
    #[error(
        "a restore was interrupted, so this node's data is incomplete. Repeat `oxikube backup restore --force`, `migrate --force` or `recover-quorum`"
    )]
    RestoreInterrupted,
    #[error("oxikube is already running in {} with another data directory. Check --data-dir and --run-dir", .0.display())]
    RunDirectoryInUse(PathBuf),
    #[error("oxikube is already running here with another data directory; nothing was changed. To act on that node: --data-dir {}", .0.display())]
    OtherNode(PathBuf),
    #[error("a new node would overwrite {}. Move it away, or choose a dedicated --data-dir", .0.display())]
    ForeignFile(PathBuf),
    #[error("the removal of this node was interrupted. Repeat `oxikube leave` or `oxikube down --delete-data`")]
    RemovalInterrupted,
    #[error("no cluster found in {}. Check --data-dir", .0.display())]
    NoNode(PathBuf),
    #[error("this host was set up by kubeadm, not by `oxikube up`. To remove it from its cluster: kubeadm reset")]
    Kubeadm,
    #[error("this is the cluster's only control plane. To stop the cluster: oxikube down")]
    LastControlPlane,
    #[error("the remaining control planes would have no quorum, because these do not respond: {0}. Start them, or delete their Nodes")]
    WouldLoseQuorum(String),
    #[error("cannot roll back: Secrets are encrypted, and the previous version cannot read them")]
    Encrypted,
    #[error("cannot change {key}: {reason}")]
    Immutable { key: String, reason: &'static str },
    #[error(
        "the certificates in {} belong to an existing cluster, but {} has no datastore. Check --data-dir and that its disk is mounted, or run \
         `oxikube backup restore`. To create a new cluster, move the certificates away or choose another --config-dir",
        pki.display(), data.display()
    )]
    DataMissing { data: PathBuf, pki: PathBuf },
    #[error(
        "the datastore {} is missing or empty; refusing to start an empty cluster in its place. Check that its disk is mounted, or run \
         `oxikube backup restore`. To start over: oxikube down --delete-data",
        .0.display()
    )]
    DatastoreMissing(PathBuf),
    #[error(
        "this node is an etcd member, but its datastore {} is missing or empty; refusing to start a second cluster. Check that its disk is mounted. \
         If the data is lost, run `kubectl delete node {node}` on another control plane, save this node's local volumes, run \
         `oxikube down --delete-data` here, and join again",
        directory.display()
    )]
    MemberMissing { directory: PathBuf, node: String },
    #[error(
        "{} contains {entry:?} and is not a datastore; refusing to start an empty cluster there. To restore a snapshot, use `oxikube backup restore`",
        directory.display()
    )]
    Unrecognized { directory: PathBuf, entry: String },
    #[error("{} has a datastore in both store/ and etcd/. Move away the one that is not wanted", .0.display())]
    TwoDatastores(PathBuf),
    #[error("the cluster's CA is missing from {}; a new one would lock out every node and user. Put it back, or run `oxikube backup restore`", .0.display())]
    CaMissing(PathBuf),
    #[error(
        "this node's address has changed, but the previous one is still in use, or this is another host. Select the address with --node-ip. \
         Otherwise run the command from `oxikube token --control-plane` here: on a cloned disk with another --node-name, and if the node has \
         moved, after `kubectl delete node {0}`"
    )]
    PeerAddressChanged(String),
}

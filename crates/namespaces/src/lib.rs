//! Several virtual hosts on one machine: sets of Linux namespaces, and a switch that connects them. Knows nothing of Kubernetes. Every call blocks
//! and needs root, at least of a user namespace.

#![forbid(unsafe_code)]

mod cleanup;
mod holder;
mod switch;

pub use cleanup::remove_cgroups;
pub use holder::{Handle, Isolation, Namespaces};
pub use switch::Switch;

/// The interface that connects a virtual host.
const INTERFACE: &str = "eth0";

pub type Result<T, E = Error> = std::result::Result<T, E>;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot run unshare (package util-linux): {0}")]
    Spawn(std::io::Error),
    #[error("cannot set up namespaces. That needs root, and in a container, privileged mode")]
    Setup,
    #[error("{0} process(es) did not exit after SIGKILL")]
    Survivors(usize),
    #[error("cannot remove a cgroup: {0}")]
    Cgroup(std::io::Error),
    #[error(transparent)]
    Network(#[from] host::Error),
}

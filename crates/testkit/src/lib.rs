//! Clusters for tests and benches: the real binary, containerd and kubectl in network and mount namespaces of their own, gone afterwards.

#![forbid(unsafe_code)]

pub mod answers;
pub mod cgroups;
mod clock;
pub mod cluster;
pub mod failover;
pub mod host;
pub mod lan;
pub mod machine;
pub mod wait;
pub mod workstation;

pub use cluster::Cluster;
pub use host::TestHost;

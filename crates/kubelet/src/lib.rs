//! The kubelet: runs the pods that the API binds to this node, over CRI, and reports the node and its pods.
//!
//! A worker per pod compares what is wanted with what the runtime holds and acts on the difference (`pod::plan`, `pod::status` are pure). Nothing is remembered
//! on disk but what the runtime and the volumes themselves are: after a crash containers are found by their labels and adopted. Must not talk to another
//! component but through the API.

#![forbid(unsafe_code)]

pub mod admission;
mod blocking;
pub mod bootstrap;
pub mod cgroups;
mod changes;
pub mod claims;
pub mod context;
pub mod cpus;
pub mod credentials;
pub mod csi;
pub mod devices;
pub mod disks;
pub mod eviction;
pub mod files;
pub mod gc;
pub mod hollow;
pub mod image_access;
pub mod kubelet;
mod locks;
pub mod memory;
pub mod metrics;
pub mod node;
pub mod objects;
pub mod options;
pub mod paths;
pub mod pod;
pub mod pod_logs;
pub mod pods;
mod pods_api;
pub mod preemption;
pub mod probes;
pub mod registry;
pub mod renewal;
pub mod resizes;
pub mod rotation;
pub mod runtime;
pub mod server;
pub mod serving;
pub mod shield;
pub mod shutdown;
pub mod source;
pub mod status_manager;
pub mod stop;
pub mod storage_limits;
pub mod topology;
pub mod traces;
pub mod volumes;
pub mod watchdog;

use blocking::run_blocking;
pub use kubelet::{Kubelet, KubeletError};
pub use options::{ConfigError, Given, Options, Settings};
pub use shutdown::remove_logind_override;

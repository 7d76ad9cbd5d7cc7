//! Disposable clusters: `oxikube cluster`. Each is a directory and one supervisor process, which either runs real nodes in namespaces (`real`) or is
//! itself a control plane with hollow nodes (`simulated`). Nothing of a cluster runs without its supervisor, so deleting it and cleaning up after a
//! crash are the same operation.
//!
//! Imports point one way: commands (`create`, `run`, `operations`, `teardown`) and `supervisor` use `real` and `simulated`, which use the files
//! (`cluster`, `kubeconfig`, `settings`), which use the plain data (`spec`, `protocol`, `error`, `name`).

mod cluster;
mod create;
mod defaults;
mod engine;
mod error;
pub mod kind;
mod kubeconfig;
mod name;
mod node_access;
mod node_files;
mod operations;
mod progress;
mod protocol;
mod readiness;
mod real;
mod real_spec;
mod registry;
mod rootless;
mod run;
mod settings;
mod simulated;
mod spec;
mod sudo;
mod supervisor;
mod teardown;
pub mod tools;
mod user;

pub use self::settings::resolve_config;
pub use cluster::Cluster;
pub use create::{create, start};
pub use error::Error;
pub use kubeconfig::Destination;
pub use name::Name;
pub use operations::{State, Summary};
pub use progress::report;
pub use protocol::{NodeState, NodeStatus, Request};
pub use real::init::run as node_init;
pub use real_spec::{Label, Mount, OnNodes, PortMapping, RealSpec};
pub use rootless::{enter as enter_user_namespace, purge};
pub use run::run;
pub use spec::{Backup, Kind, Spec};
pub use supervisor::supervise;

//! kube-apiserver: the one pipeline over the table of kinds, the watch cache, discovery, proxying. Must not hold rules of single kinds: these
//! are hooks of the table's rows.

#![forbid(unsafe_code)]

pub mod admission;
mod aggregation;
mod audit;
pub mod auth;
mod cache;
mod callouts;
mod changes;
mod compactor;
mod conversion;
mod definitions;
mod discovery;
mod effects;
mod egress;
mod fairness;
#[cfg(any(test, feature = "fuzz"))]
pub mod fuzz;
mod identity;
mod key_pairs;
mod metrics;
pub mod node_isolation;
mod options;
mod pipeline;
mod pod_refs;
mod policies;
mod proxying;
pub mod recent_clients;
mod record;
mod resource_metrics;
mod server;
mod storage;
mod table;
mod traces;
mod transport;
mod webhooks;

pub use cache::Objects;
pub use options::{Elsewhere, Options};
pub use pipeline::cluster_id::NodeGate;
pub use server::{ApiServer, Service, StartError};
pub use storage::inspect::{Inspector, Stored};
pub use storage::rotation as secrets_encryption;
pub use transport::body::{Body, BoxError};

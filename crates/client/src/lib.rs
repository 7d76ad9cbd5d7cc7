//! A Kubernetes client: connections over HTTPS or in process, informers, work queues, events, leader election.
//! Must not know a server's internals nor decide anything about objects.

#![forbid(unsafe_code)]

pub mod api;
pub mod connect;
mod decoded;
mod erased;
mod events;
pub mod informer;
pub mod known;
pub mod labels;
pub mod leader;
pub mod limit;
pub mod meta;
pub mod metrics;
mod node_annotation;
pub mod patience;
pub mod queue;
pub mod recorder;
pub mod script;
pub mod servers;
mod trust;
mod versions;
pub mod visits;
pub mod watch;

pub use api::Api;
pub use connect::{ConnectError, InProcessUser, config, config_of, from_config, from_kubeconfig, in_process, pinned, through};
pub use informer::{Common, Delta, Informer, Informers, Subscription};
pub use kube::{self, Client, Resource, ResourceExt};
pub use leader::{LeaderElector, LeaderOptions};
pub use meta::{Object, ObjectKey, controller_of, is_controlled_by, key_of, object_ref, owner_reference};
pub use node_annotation::annotate_node;
pub use queue::{QueueObserver, WorkQueue};
pub use recorder::{EventType, Recorder};
pub use versions::for_release;
pub use watch::Selection;

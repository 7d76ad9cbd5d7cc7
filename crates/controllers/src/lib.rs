//! kube-controller-manager: the loops that make what is there become what was asked for. Each controller is a folder with a pure plan and a thin
//! reconcile; see `frame`. Must talk to the cluster only through the API.

#![forbid(unsafe_code)]

mod attachdetach;
mod bootstrap;
mod certificates;
mod changes;
mod clusterroleaggregation;
mod common;
mod connect;
mod context;
mod cronjob;
mod daemonset;
mod deployment;
mod devicepools;
mod devicetaints;
mod disruption;
mod endpoints;
mod endpointslice;
mod endpointslicemirroring;
mod ephemeral;
mod expectations;
mod frame;
mod garbagecollector;
mod horizontalpodautoscaling;
mod job;
mod leaderelection;
mod localpath;
mod manager;
mod metrics;
mod namespace;
mod nodedns;
mod nodeipam;
mod nodelifecycle;
mod options;
mod persistentvolume;
mod podgc;
mod replicaset;
mod resourceclaim;
mod resourcequota;
mod rootca;
mod selinux;
mod serviceaccount;
mod servicecidr;
mod servicelb;
mod statefulset;
mod storageversions;
mod tainteviction;
#[cfg(test)]
mod tests;
mod ttl;
mod ttlafterfinished;

pub use certificates::SERVING_APPROVER;
pub use common::built_in;
pub use connect::connect;
pub use context::{Clients, Context};
pub use frame::{Controller, Error, Next, Result};
pub use localpath::LocalPath;
pub use manager::{ControllerManager, StartError, Stopped, launch};
pub use metrics::Metrics;
pub use nodedns::{BOOTSTRAP_SLICES as DNS_BOOTSTRAP_SLICES, LABEL as NODE_DNS_LABEL};
pub use options::{FOR_JOINING, Options};

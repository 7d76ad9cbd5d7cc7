//! Random users. They act concurrently and, like people, do not retry a request that fails.

mod actions;
mod manifests;
mod requests;

use client::Client;

use crate::network::connect;
use crate::process::Role;
use crate::scenario::Random;
use crate::world::world;

pub const NAMESPACE: &str = "team";
/// The class whose volumes an administrator creates, one per node.
pub const STATIC_CLASS: &str = "static";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Workload {
    Deployments,
    StatefulSets,
    DaemonSets,
    Jobs,
    CronJobs,
    Claims,
    Services,
    Quotas,
    CustomResources,
    Evictions,
    /// Pods that compete for CPUs and a host port.
    LargePods,
}

impl Workload {
    pub const ALL: [Self; 11] = [
        Self::Deployments,
        Self::StatefulSets,
        Self::DaemonSets,
        Self::Jobs,
        Self::CronJobs,
        Self::Claims,
        Self::Services,
        Self::Quotas,
        Self::CustomResources,
        Self::Evictions,
        Self::LargePods,
    ];

    /// The resources that watch and webhook faults aim at.
    pub fn resources(self) -> &'static [&'static str] {
        match self {
            Self::Deployments => &["pods", "replicasets", "deployments"],
            Self::StatefulSets => &["pods", "pods", "statefulsets", "controllerrevisions", "persistentvolumeclaims"],
            Self::DaemonSets => &["pods", "pods", "daemonsets", "controllerrevisions", "nodes"],
            Self::Jobs => &["pods", "pods", "jobs"],
            Self::CronJobs => &["pods", "jobs", "cronjobs"],
            Self::Claims => &["pods", "persistentvolumeclaims", "persistentvolumes"],
            Self::Services => &["pods", "services", "endpointslices"],
            Self::Quotas => &["pods", "resourcequotas", "namespaces"],
            Self::CustomResources => &["widgets", "configmaps", "customresourcedefinitions"],
            Self::Evictions => &["pods", "poddisruptionbudgets"],
            Self::LargePods => &["pods", "nodes"],
        }
    }
}

pub struct User {
    client: Client,
    random: Random,
}

impl User {
    pub fn new(random: Random) -> Self {
        let process = world().hosts(&[Role::User])[0].process().expect("the user's host never fails");
        Self { client: connect(process, "admin", "system:masters"), random }
    }

    pub fn split(&mut self) -> Self {
        Self { client: self.client.clone(), random: self.random.split() }
    }
}

//! Decides which Services to leave to another load balancer, such as MetalLB. Pure.
//!
//! The decision follows who writes a Service's status, not what is installed: the other balancer may serve only its own class.

use std::time::Duration;

use api::core::v1::Service;
use tokio::time::Instant;

use super::plan::present;

pub const FIELD_MANAGER: &str = "oxikube-servicelb";
/// Releases up to 0.3.0 named no field manager, and a migrated cluster has the addresses from k3s's equivalent of this controller.
const PREDECESSORS: [&str; 3] = ["unknown", "kube-controller-manager", "k3s"];
/// How long another balancer has to claim a new Service, which would otherwise be exposed on the nodes for a moment.
const HEAD_START: Duration = Duration::from_secs(10);
/// A balancer without a free address removes ours, which leaves no trace in `managedFields`. It may have been uninstalled since.
const RETRY: Duration = Duration::from_secs(600);

#[derive(Clone, Debug, PartialEq)]
pub enum Claim {
    Ours,
    /// With its field manager.
    Foreign(String),
    /// Another balancer may claim it within this time.
    Undecided(Duration),
    /// Our addresses were removed twice; they are assigned again after this time.
    Contested(Duration),
}

/// What is known about one Service.
#[derive(Clone)]
pub struct History {
    /// The `resourceVersion` whose writer is known.
    pub version: Option<String>,
    foreign: Option<String>,
    /// How often addresses were put in an empty status.
    assignments: u32,
    since: Instant,
}

impl History {
    pub fn new(now: Instant) -> Self {
        Self { version: None, foreign: None, assignments: 0, since: now }
    }

    /// `service` must have its `managedFields`, which informers drop.
    pub fn observe(&mut self, service: &Service, now: Instant) {
        let owners = service.metadata.managed_fields.iter().flatten().filter(|entry| {
            entry.fields_v1.as_ref().is_some_and(|fields| fields.0.pointer("/f:status/f:loadBalancer/f:ingress").is_some())
        });
        let mut managers = owners.filter_map(|entry| entry.manager.clone()).filter(|_| has_status(service));
        let foreign = managers.find(|manager| manager != FIELD_MANAGER && !PREDECESSORS.contains(&manager.as_str()));
        if foreign != self.foreign {
            *self = Self { foreign, ..Self::new(now) };
        }
        self.version.clone_from(&service.metadata.resource_version);
    }

    pub fn wrote(&mut self, old: &Service, new: &Service, now: Instant) {
        self.observe(new, now);
        if present(new).is_empty() {
            self.assignments = 0;
        } else if !has_status(old) {
            (self.assignments, self.since) = (self.assignments + 1, now);
        }
    }

    pub fn is_foreign(&self) -> bool {
        self.foreign.is_some()
    }

    /// `has_rival`: some Service is another balancer's.
    pub fn claim(&self, service: &Service, has_rival: bool, now: Instant) -> Claim {
        let elapsed = now.duration_since(self.since);
        match &self.foreign {
            Some(manager) => Claim::Foreign(manager.clone()),
            None if has_status(service) => Claim::Ours,
            None if self.assignments > 1 && elapsed < RETRY => Claim::Contested(RETRY - elapsed),
            None if has_rival && elapsed < HEAD_START => Claim::Undecided(HEAD_START - elapsed),
            None => Claim::Ours,
        }
    }
}

/// Also with only a host name.
fn has_status(service: &Service) -> bool {
    service.status.as_ref().and_then(|status| status.load_balancer.as_ref()?.ingress.as_ref()).is_some_and(|list| !list.is_empty())
}

//! The bugs that `base::simulation::injected_bug` guards in the components, and the invariant that must catch each.

use std::sync::OnceLock;

use crate::faults::Fault;
use crate::invariants::Invariant;
use crate::scenario::{Random, Scenario};
use crate::workload::Workload;

static INJECTED: OnceLock<Option<String>> = OnceLock::new();

#[derive(Clone, Copy)]
pub struct Bug {
    pub name: &'static str,
    pub violates: Invariant,
    workload: Option<Workload>,
    fault: Option<Fault>,
}

const fn bug(name: &'static str, violates: Invariant, workload: Option<Workload>, fault: Option<Fault>) -> Bug {
    Bug { name, violates, workload, fault }
}

pub const ALL: [Bug; 14] = [
    bug("rollout-counts-leaving-pods", Invariant::RolloutBounds, Some(Workload::Deployments), None),
    bug("informer-blind-after-restore", Invariant::Convergence, None, Some(Fault::Restore)),
    bug("volume-promised-twice", Invariant::SingleOwner, Some(Workload::Claims), None),
    bug("rollout-ignores-surge", Invariant::RolloutBounds, Some(Workload::Deployments), None),
    bug("statefulset-force-deletes", Invariant::StatefulSetIdentity, Some(Workload::StatefulSets), None),
    bug("eviction-not-charged", Invariant::DisruptionBudget, Some(Workload::Evictions), None),
    bug("allocation-not-compared", Invariant::SingleOwner, Some(Workload::Services), None),
    bug("collector-ignores-live-owner", Invariant::GarbageCollection, Some(Workload::CustomResources), None),
    bug("bound-volume-unprotected", Invariant::VolumeProtection, Some(Workload::Claims), None),
    bug("job-trusts-stale-cache", Invariant::JobAccounting, Some(Workload::Jobs), None),
    bug("scheduler-forgets-placement", Invariant::NodeCapacity, Some(Workload::LargePods), None),
    bug("relist-keeps-deleted", Invariant::Convergence, None, Some(Fault::ExpiredWatch)),
    bug("leader-ignores-expiry", Invariant::SingleLeader, None, Some(Fault::Pause)),
    bug("status-always-written", Invariant::Quiescence, Some(Workload::Quotas), None),
];

impl Bug {
    /// Saves running the seeds whose scenario does not reach the bug. They still count toward the limit.
    pub fn can_show_in(&self, seed: u64) -> bool {
        let scenario = Scenario::new(&mut Random::new(seed));
        self.workload.is_none_or(|workload| scenario.workloads.contains(&workload))
            && self.fault.is_none_or(|fault| scenario.faults.contains(&fault))
    }
}

pub fn inject(name: Option<&str>) {
    INJECTED.get_or_init(|| name.map(str::to_owned));
}

pub fn is_injected(name: &str) -> bool {
    INJECTED.get().is_some_and(|injected| injected.as_deref() == Some(name))
}

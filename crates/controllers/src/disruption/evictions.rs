//! Tells an evicted pod from its successor of the same name. A budget records only names and whole seconds, so this compares revisions.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use api::policy::v1::PodDisruptionBudget;
use client::meta::revision_of;
use client::{Delta, ObjectKey};
use tokio::time::Instant;

/// Longer than a budget keeps an entry.
const RETENTION: Duration = Duration::from_secs(300);

type Revisions = HashMap<ObjectKey, (u64, Instant)>;

#[derive(Default)]
pub struct Evictions {
    charged: Revisions,
    removed: Revisions,
}

fn record(revisions: &mut Revisions, pod: ObjectKey, revision: u64) {
    if revisions.len() == revisions.capacity() {
        revisions.retain(|_, (_, time)| time.elapsed() < RETENTION);
    }
    revisions.insert(pod, (revision, base::clock::monotonic()));
}

fn disrupted(budget: &PodDisruptionBudget) -> HashSet<ObjectKey> {
    let entries = budget.status.iter().flat_map(|status| status.disrupted_pods.iter().flatten());
    entries.map(|(name, _)| ObjectKey::new(budget.metadata.namespace.as_deref().unwrap_or_default(), name.as_str())).collect()
}

impl Evictions {
    pub fn budget_changed(&mut self, delta: &Delta<PodDisruptionBudget>) {
        let before = delta.old().map(|old| disrupted(old)).unwrap_or_default();
        for pod in disrupted(delta.object()).into_iter().filter(|pod| !before.contains(pod)) {
            record(&mut self.charged, pod, revision_of(&delta.object().metadata));
        }
    }

    pub fn pod_removed(&mut self, pod: ObjectKey, revision: u64) {
        record(&mut self.removed, pod, revision);
    }

    /// The budget's disrupted pods that were removed after they were charged.
    pub fn completed(&self, budget: &PodDisruptionBudget) -> HashSet<String> {
        let is_complete =
            |pod: &ObjectKey| self.removed.get(pod).zip(self.charged.get(pod)).is_some_and(|(removed, charged)| removed.0 > charged.0);
        disrupted(budget).into_iter().filter(is_complete).map(|pod| pod.name).collect()
    }
}

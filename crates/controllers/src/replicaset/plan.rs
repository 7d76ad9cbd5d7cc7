//! What a ReplicaSet needs: pods to adopt, release, create, delete, and its status (pkg/controller/replicaset/replica_set.go). Pure.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use api::apps::v1::{ReplicaSet, ReplicaSetCondition, ReplicaSetStatus};
use api::meta::v1::Time;
use client::known::KnownPod;
use jiff::Timestamp;

use super::standing::Standing;
use crate::common::owners::Claim;
use crate::common::pods;

/// Pods created or deleted in one go.
pub const BURST: usize = 500;
/// Each plan looks at all pods: a large set creates this part of its size before the next one.
const GROWTH: usize = 4;

pub struct Snapshot {
    pub set: Arc<ReplicaSet>,
    /// All pods of the namespace that the set owns or could adopt.
    pub pods: Vec<(Arc<KnownPod>, Standing)>,
    /// Active pods of all sets with the same owner, for spreading deletions over nodes.
    pub related: Vec<Arc<KnownPod>>,
    /// The gate PodDeletionCost.
    pub honors_cost: bool,
}

#[derive(Debug, Default)]
pub struct Plan {
    pub adopt: Vec<Arc<KnownPod>>,
    pub release: Vec<Arc<KnownPod>>,
    pub create: usize,
    /// How many of them at once, to begin with.
    pub first_batch: usize,
    pub delete: Vec<Arc<KnownPod>>,
    /// The pods that count for the status: claimed and active.
    pub active: Vec<Arc<KnownPod>>,
    pub terminating: usize,
    /// Of the active ones.
    pub labelled: usize,
    pub ready: usize,
    pub available: usize,
}

pub fn plan(snapshot: &Snapshot, now: Timestamp) -> Plan {
    let set = &snapshot.set;
    let mut plan = Plan::default();
    let min_ready = set.spec.min_ready_seconds.unwrap_or(0);
    for (pod, standing) in &snapshot.pods {
        match standing.claim {
            Claim::Ignore => continue,
            // Upstream leaves finished pods alone.
            _ if standing.is_finished => continue,
            Claim::Release => {
                plan.release.push(pod.clone());
                continue;
            }
            _ if standing.is_terminating => {
                plan.terminating += 1;
                continue;
            }
            Claim::Adopt => plan.adopt.push(pod.clone()),
            Claim::Keep => {}
        }
        plan.active.push(pod.clone());
        plan.labelled += usize::from(standing.is_labelled);
        plan.ready += usize::from(standing.is_ready);
        plan.available += usize::from(standing.is_ready && (min_ready == 0 || pods::is_available(pod, min_ready, now)));
    }
    if set.metadata.deletion_timestamp.is_none() {
        let wanted = usize::try_from(wanted_replicas(set)).unwrap_or(0);
        plan.create = wanted.saturating_sub(plan.active.len()).min(BURST.max(plan.active.len() / GROWTH));
        // A large set takes many bursts: each goes on where the last one ended, unless the server refused something.
        // It may be about to: pods also terminate with their namespace.
        plan.first_batch = if has_failed(set) || plan.terminating > 0 { 1 } else { plan.active.len() };
        plan.delete = surplus(&plan.active, wanted, snapshot, now);
    }
    plan
}

pub fn wanted_replicas(set: &ReplicaSet) -> i32 {
    set.spec.replicas.unwrap_or(1)
}

fn surplus(active: &[Arc<KnownPod>], wanted: usize, snapshot: &Snapshot, now: Timestamp) -> Vec<Arc<KnownPod>> {
    let count = active.len().saturating_sub(wanted).min(BURST);
    if count == 0 {
        return Vec::new();
    }
    let mut pods = active.to_vec();
    if wanted == 0 {
        pods.truncate(count);
        return pods;
    }
    let mut on_node: HashMap<&str, usize> = HashMap::new();
    snapshot.related.iter().filter_map(|pod| pod.node_name()).for_each(|node| *on_node.entry(node).or_default() += 1);
    let rank = |pod: &KnownPod| pod.node_name().and_then(|node| on_node.get(node)).copied().unwrap_or(0);
    pods::sort_for_deletion(&mut pods, if snapshot.honors_cost { pods::deletion_cost } else { |_| 0 }, rank, now);
    pods.truncate(count);
    pods
}

/// The status after the pods were managed; `failure` is what went wrong then.
pub fn status(set: &ReplicaSet, plan: &Plan, failure: Option<&str>, now: Timestamp) -> ReplicaSetStatus {
    let old = set.status.as_ref().and_then(|status| status.conditions.clone()).unwrap_or_default();
    let surplus = i64::try_from(plan.active.len()).unwrap_or(i64::MAX) - i64::from(wanted_replicas(set));
    ReplicaSetStatus {
        replicas: number(plan.active.len()),
        fully_labeled_replicas: Some(number(plan.labelled)),
        ready_replicas: Some(number(plan.ready)),
        available_replicas: Some(number(plan.available)),
        terminating_replicas: Some(number(plan.terminating)),
        observed_generation: set.metadata.generation,
        conditions: conditions(old, failure, surplus, now),
    }
}

const FAILURE: &str = "ReplicaFailure";

fn has_failed(set: &ReplicaSet) -> bool {
    let mut conditions = set.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.any(|condition| condition.type_.as_deref() == Some(FAILURE))
}

fn conditions(mut old: Vec<ReplicaSetCondition>, failure: Option<&str>, surplus: i64, now: Timestamp) -> Option<Vec<ReplicaSetCondition>> {
    match failure {
        None => old.retain(|condition| condition.type_.as_deref() != Some(FAILURE)),
        Some(_) if old.iter().any(|condition| condition.type_.as_deref() == Some(FAILURE)) => {}
        Some(message) => old.push(ReplicaSetCondition {
            type_: Some(FAILURE.into()),
            status: Some("True".into()),
            reason: Some(if surplus < 0 { "FailedCreate" } else { "FailedDelete" }.into()),
            message: Some(message.into()),
            last_transition_time: Some(Time(now)),
        }),
    }
    (!old.is_empty()).then_some(old)
}

/// When a pod that is ready now becomes available, if nothing changes.
pub fn next_availability(set: &ReplicaSet, plan: &Plan, now: Timestamp) -> Option<Duration> {
    (plan.available < plan.ready).then_some(())?;
    pods::next_available(&plan.active, set.spec.min_ready_seconds?, now)
}

/// Whether the API already has this status. Absent and zero are the same.
pub fn is_current(set: &ReplicaSet, new: &ReplicaSetStatus) -> bool {
    let zero = |count: Option<i32>| count.unwrap_or(0);
    let Some(old) = &set.status else { return false };
    old.replicas == new.replicas
        && zero(old.fully_labeled_replicas) == zero(new.fully_labeled_replicas)
        && zero(old.ready_replicas) == zero(new.ready_replicas)
        && zero(old.available_replicas) == zero(new.available_replicas)
        && zero(old.terminating_replicas) == zero(new.terminating_replicas)
        && old.observed_generation == new.observed_generation
        && old.conditions.as_deref().unwrap_or_default() == new.conditions.as_deref().unwrap_or_default()
}

fn number(count: usize) -> i32 {
    i32::try_from(count).unwrap_or(i32::MAX)
}

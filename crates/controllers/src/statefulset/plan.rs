//! Which pods of a StatefulSet are created, mended and deleted now, and the status (pkg/controller/statefulset/stateful_set_control.go). Pure.
//!
//! Three stages, and with `OrderedReady` each waits for the one before: every wanted pod is there and available, surplus pods go from the highest ordinal
//! down, pods of old revisions are deleted to come again as new ones.

use std::collections::HashMap;
use std::sync::Arc;

use api::IntOrString;
use api::apps::v1::{RollingUpdateStatefulSetStrategy, StatefulSet, StatefulSetStatus};
use api::core::v1::{PersistentVolumeClaim, Pod};
use api::features::{Features, Gate};
use client::known::KnownPod;
use jiff::Timestamp;

use super::claims;
use super::pod::{self, Revision};
use crate::changes;
use crate::common::pods;

pub struct Snapshot {
    pub features: Features,
    pub set: Arc<StatefulSet>,
    /// What pods below the partition are made from, and all others.
    pub current: Revision,
    pub update: Revision,
    /// The pods that the set owns.
    pub pods: Vec<Arc<KnownPod>>,
    /// The volume claims of the namespace that the set's pods use, by name.
    pub claims: HashMap<String, Arc<PersistentVolumeClaim>>,
}

/// A pod to create, after the claims that it misses.
#[derive(Debug)]
pub struct NewPod {
    pub pod: Pod,
    /// Or why there can be none now.
    pub claims: Result<Vec<PersistentVolumeClaim>, String>,
}

#[derive(Debug, Default)]
pub struct Plan {
    pub create: Vec<NewPod>,
    pub delete: Vec<Arc<KnownPod>>,
    /// Pods that do not say which one they are.
    pub relabel: Vec<(Arc<KnownPod>, i32)>,
    /// Claims that pending pods miss, with the pods' names.
    pub missing: Vec<(String, PersistentVolumeClaim)>,
    /// Claims that change their owners.
    pub claims: Vec<PersistentVolumeClaim>,
    /// A claim has to go first; nothing tells when it does.
    pub look_again: bool,
}

impl Plan {
    fn deletes(&self, pod: &Arc<KnownPod>) -> bool {
        self.delete.iter().any(|other| Arc::ptr_eq(other, pod))
    }
}

pub fn plan(snapshot: &Snapshot, now: Timestamp) -> Plan {
    let mut plan = Plan::default();
    if snapshot.set.metadata.deletion_timestamp.is_none() {
        let view = View::new(snapshot, now);
        if view.fill(&mut plan) && view.scale_down(&mut plan) {
            view.roll(&mut plan);
        }
    }
    plan
}

fn min_ready(set: &StatefulSet) -> i32 {
    set.spec.min_ready_seconds.unwrap_or(0)
}

fn is_rolling(set: &StatefulSet) -> bool {
    let strategy = set.spec.update_strategy.as_ref().and_then(|strategy| strategy.type_.as_deref());
    strategy != Some("OnDelete")
}

fn rolling(set: &StatefulSet) -> Option<&RollingUpdateStatefulSetStrategy> {
    set.spec.update_strategy.as_ref()?.rolling_update.as_ref().filter(|_| is_rolling(set))
}

struct View<'a> {
    snapshot: &'a Snapshot,
    now: Timestamp,
    ordered: bool,
    partition: usize,
    /// A place per wanted ordinal.
    places: Vec<(i32, Option<&'a Arc<KnownPod>>)>,
    /// Pods beyond them, the highest ordinal first.
    surplus: Vec<(i32, &'a Arc<KnownPod>)>,
}

impl<'a> View<'a> {
    fn new(snapshot: &'a Snapshot, now: Timestamp) -> Self {
        let set = &snapshot.set;
        let wanted = pod::ordinals(set);
        let mut by_ordinal: HashMap<i32, &Arc<KnownPod>> =
            snapshot.pods.iter().filter_map(|pod| Some((pod::ordinal(set, pod)?, pod))).collect();
        let places = wanted.map(|ordinal| (ordinal, by_ordinal.remove(&ordinal))).collect();
        let mut surplus: Vec<_> = by_ordinal.into_iter().collect();
        surplus.sort_by_key(|(ordinal, _)| std::cmp::Reverse(*ordinal));
        let ordered = set.spec.pod_management_policy.as_deref() != Some("Parallel");
        let partition = rolling(set).and_then(|rolling| rolling.partition).and_then(|number| usize::try_from(number).ok()).unwrap_or(0);
        Self { snapshot, now, ordered, partition, places, surplus }
    }

    fn is_available(&self, pod: &KnownPod) -> bool {
        pods::phase(pod) == "Running" && !pods::is_terminating(pod) && pods::is_available(pod, min_ready(&self.snapshot.set), self.now)
    }

    /// Every wanted pod is there and in order. Whether the next stage may begin.
    fn fill(&self, plan: &mut Plan) -> bool {
        for (index, (ordinal, place)) in self.places.iter().enumerate() {
            let settled = match place {
                None => {
                    self.create(index, *ordinal, plan);
                    false
                }
                Some(pod) => self.keep(*ordinal, pod, plan),
            };
            if self.ordered && !settled {
                return false;
            }
        }
        true
    }

    fn create(&self, index: usize, ordinal: i32, plan: &mut Plan) {
        let set = &self.snapshot.set;
        // Without parameters there is no partition: as many pods as the status has at the current revision are taken to be the first ones.
        let counted = set.status.as_ref().and_then(|status| usize::try_from(status.current_replicas?).ok());
        let kept = counted.filter(|_| is_rolling(set) && rolling(set).is_none()).unwrap_or(self.partition);
        let revision = if index < kept { &self.snapshot.current } else { &self.snapshot.update };
        let pod = pod::new_pod(set, revision, ordinal);
        let pod_name = pod.metadata.name.as_deref().unwrap_or_default();
        let known = self.claims_of(ordinal).filter_map(|(_, claim)| claim).collect::<Vec<_>>();
        if known.iter().any(|claim| claims::is_stale(set, pod_name, claim)) {
            plan.look_again = true;
            return;
        }
        let going = known.iter().find(|claim| claim.metadata.deletion_timestamp.is_some());
        let claims = match going {
            Some(claim) => Err(format!("pvc {} is being deleted", claim.metadata.name.as_deref().unwrap_or_default())),
            None => Ok(self.missing_claims(ordinal)),
        };
        plan.create.push(NewPod { pod, claims });
    }

    /// Mends what is wrong with a pod. Whether it is as it should be, so that the next one may follow.
    fn keep(&self, ordinal: i32, pod: &Arc<KnownPod>, plan: &mut Plan) -> bool {
        // Whatever the pod's exit code says: a pod of a set runs for ever.
        if pods::is_finished(pod) {
            if !pods::is_terminating(pod) {
                plan.delete.push(pod.clone());
            }
            return false;
        }
        if pods::phase(pod) == "Pending" {
            let name = pod.metadata.name.clone().unwrap_or_default();
            plan.missing.extend(self.missing_claims(ordinal).into_iter().map(|claim| (name.clone(), claim)));
        }
        if self.ordered && !self.is_available(pod) {
            return false;
        }
        if !pod::is_labelled(pod) {
            plan.relabel.push((pod.clone(), ordinal));
        }
        self.own_claims(ordinal, pod, false, plan);
        true
    }

    /// The templates of a pod's claims, and the claims that exist.
    fn claims_of(&self, ordinal: i32) -> impl Iterator<Item = (&'a PersistentVolumeClaim, Option<&'a Arc<PersistentVolumeClaim>>)> {
        let (set, known) = (&self.snapshot.set, &self.snapshot.claims);
        claims::templates(set).iter().map(move |template| (template, known.get(&claims::name(set, template, ordinal))))
    }

    fn missing_claims(&self, ordinal: i32) -> Vec<PersistentVolumeClaim> {
        let missing = self.claims_of(ordinal).filter(|(_, claim)| claim.is_none());
        missing.map(|(template, _)| claims::new_claim(&self.snapshot.set, template, ordinal)).collect()
    }

    fn own_claims(&self, ordinal: i32, pod: &KnownPod, scaled_away: bool, plan: &mut Plan) {
        for claim in self.claims_of(ordinal).filter_map(|(_, claim)| claim) {
            if let Some(owners) = claims::new_owners(&self.snapshot.set, pod, scaled_away, claim) {
                let mut claim = PersistentVolumeClaim::clone(claim);
                claim.metadata.owner_references = Some(owners);
                plan.claims.push(claim);
            }
        }
    }

    /// Deletes pods beyond the wanted ordinals, in order one by one. Whether an update may go on meanwhile.
    fn scale_down(&self, plan: &mut Plan) -> bool {
        for (ordinal, pod) in &self.surplus {
            self.own_claims(*ordinal, pod, true, plan);
        }
        if !self.ordered {
            plan.delete.extend(self.surplus.iter().filter(|(_, pod)| !pods::is_terminating(pod)).map(|(_, pod)| Arc::clone(pod)));
            return true;
        }
        let Some((highest, pod)) = self.surplus.first() else { return true };
        // Only the lowest one that does not work may go while it does not.
        let broken = self.surplus.iter().rev().find(|(_, pod)| !self.is_available(pod));
        if !pods::is_terminating(pod) && broken.is_none_or(|(ordinal, _)| ordinal == highest || self.is_available(pod)) {
            plan.delete.push(Arc::clone(pod));
        }
        false
    }

    /// Deletes pods of old revisions, the highest ordinal first, down to the partition.
    fn roll(&self, plan: &mut Plan) {
        if !is_rolling(&self.snapshot.set) {
            return;
        }
        let places = self.places.get(self.partition..).unwrap_or_default().iter().rev().map(|(_, place)| *place);
        let is_old = |pod: &KnownPod| pod::revision(pod) != Some(&self.snapshot.update.name);
        let limit = rolling(&self.snapshot.set).and_then(|rolling| rolling.max_unavailable.as_ref());
        let Some(limit) = limit.filter(|_| self.snapshot.features.has(Gate::MaxUnavailableStatefulSet)) else {
            for place in places {
                let Some(pod) = place.filter(|pod| !plan.deletes(pod)) else { return };
                if is_old(pod) && !pods::is_terminating(pod) {
                    return plan.delete.push(pod.clone());
                }
                if !self.is_available(pod) {
                    return;
                }
            }
            return;
        };
        let unavailable = self.places.iter().filter(|(_, place)| !place.is_some_and(|pod| self.is_available(pod))).count();
        let old: Vec<_> = places.flatten().filter(|pod| is_old(pod) && !pods::is_terminating(pod) && !plan.deletes(pod)).collect();
        let (working, broken): (Vec<_>, Vec<_>) = old.into_iter().partition(|pod| self.is_available(pod));
        let room = scaled(limit, self.places.len()).saturating_sub(unavailable);
        plan.delete.extend(broken.into_iter().chain(working.into_iter().take(room)).cloned());
    }
}

/// Rounded down, but at least one.
fn scaled(value: &IntOrString, total: usize) -> usize {
    let number = match value {
        IntOrString::Int(number) => usize::try_from(*number).unwrap_or(0),
        IntOrString::String(text) => text.strip_suffix('%').and_then(|digits| digits.parse::<usize>().ok()).unwrap_or(0) * total / 100,
    };
    number.max(1)
}

/// The status while the plan is carried out. Zeros are absent, as upstream writes them.
pub fn status(snapshot: &Snapshot, plan: &Plan, now: Timestamp) -> StatefulSetStatus {
    let set = &snapshot.set;
    let old = set.status.clone().unwrap_or_default();
    let count =
        |test: &dyn Fn(&Arc<KnownPod>) -> bool| i32::try_from(snapshot.pods.iter().filter(|pod| test(pod)).count()).unwrap_or(i32::MAX);
    let ready = |pod: &KnownPod| pods::phase(pod) == "Running" && pods::is_ready(pod);
    let of =
        |revision: &Revision| count(&|pod| !pods::is_terminating(pod) && !plan.deletes(pod) && pod::revision(pod) == Some(&revision.name));
    let (replicas, ready_replicas, updated) = (count(&|_| true), count(&|pod| ready(pod)), of(&snapshot.update));
    let wanted = i32::try_from(pod::ordinals(set).len()).unwrap_or(i32::MAX);
    let complete =
        (is_rolling(set) || snapshot.features.includes(changes::ON_DELETE_COMPLETES)) && [replicas, ready_replicas, updated] == [wanted; 3];
    let current = if complete { &snapshot.update } else { &snapshot.current };
    let some = |number: i32| (number != 0).then_some(number);
    StatefulSetStatus {
        replicas,
        ready_replicas: some(ready_replicas),
        available_replicas: Some(count(&|pod| ready(pod) && pods::is_available(pod, min_ready(set), now))),
        current_replicas: some(of(current)),
        updated_replicas: some(updated),
        current_revision: Some(current.name.clone()),
        update_revision: Some(snapshot.update.name.clone()),
        collision_count: old.collision_count.or(Some(0)),
        observed_generation: set.metadata.generation,
        conditions: old.conditions,
    }
}

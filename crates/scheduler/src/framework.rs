//! The extension points of the scheduling framework (KEP-624) as two traits, and what plugins answer. Plugins decide; they never do I/O in a
//! scheduling cycle and see the cluster only through what they are handed.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim, PodExtendedResourceClaimStatus};
use api::resource::v1::ResourceClaim;
use client::ObjectKey;

use crate::cycle::Attempt;
use crate::preemption::Room;
use crate::state::{Cache, NodeInfo, PodInfo};

/// The best score a plugin can give a node.
pub const MAX_NODE_SCORE: i64 = 100;

/// Why no node takes a pod. People read it in the FailedScheduling event, so it is upstream's text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rejection {
    pub reason: String,
    /// Removing pods might help (upstream's Unschedulable, as against UnschedulableAndUnresolvable).
    pub resolvable: bool,
}

impl Rejection {
    pub fn final_(reason: impl Into<String>) -> Self {
        Self { reason: reason.into(), resolvable: false }
    }
}

/// That one node does not take a pod. Thousands are made in a cycle, so the reason is a number, which the filter can put in words.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Refusal {
    pub code: u32,
    /// As in `Rejection`.
    pub resolvable: bool,
}

impl Refusal {
    pub const fn resolvable(code: u32) -> Self {
        Self { code, resolvable: true }
    }

    pub const fn last(code: u32) -> Self {
        Self { code, resolvable: false }
    }
}

/// The answer of PreFilter.
pub enum PreFilter<'a> {
    /// The plugin has nothing to say on this pod: it is not asked about nodes.
    Skip,
    Ask(Box<dyn Filter + 'a>),
    /// As `Ask`, and only these nodes can do.
    Only(Vec<String>, Box<dyn Filter + 'a>),
    /// No node can do.
    Reject(Rejection),
}

/// A plugin's knowledge about one pod, by which it judges nodes.
pub trait Filter {
    fn test(&self, node: &NodeInfo, cluster: &Cache) -> Result<(), Refusal>;

    /// The answer depends on nothing but the node and what the pod asks for: it holds for all such pods until the node changes.
    fn is_local(&self) -> bool {
        false
    }

    /// What the code of a refusal means, in upstream's words.
    fn reasons(&self, code: u32) -> Vec<Cow<'static, str>>;

    /// An error on any node tested so far. It fails the whole cycle, even if other nodes fit.
    fn error(&self) -> Option<String> {
        None
    }

    /// Takes the nodes away that do not do.
    fn narrow(&self, cluster: &Cache, nodes: &mut Vec<u32>, refused: &mut Vec<(u32, Refusal)>) {
        nodes.retain(|place| {
            let answer = self.test(cluster.at(*place), cluster);
            refused.extend(answer.err().map(|refusal| (*place, refusal)));
            answer.is_ok()
        });
    }

    /// For trying what would be: `by` is 1 when the pod is taken to be on the node, -1 when it is taken to be gone. What is done is always undone.
    fn pod_moved(&mut self, _pod: &PodInfo, _node: &NodeInfo, _cluster: &Cache, _by: i64) {}
}

/// The answer of PostFilter.
pub enum PostFilter {
    /// Room can be made, on one of these nodes.
    Rooms(Vec<Arc<Room>>),
    /// The pod keeps itself from other nodes by what it has: this gives it back.
    GiveBack { message: String, write: VolumeWrite },
    /// Nobody else is asked.
    Fail(String),
    /// It cannot. `forget`: an earlier nomination is void.
    Nothing { message: String, forget: bool },
}

/// The answer of Permit.
pub enum Permit {
    Allow,
    Reject(Rejection),
    /// Not yet. The pod keeps its node so long at the most, and the plugin is asked again when the cluster changed.
    Wait(Duration),
}

/// The answer of PreBind.
pub enum PreBind {
    /// The pod may be bound.
    Ready,
    /// This is to be written, and then the binding waits until claims or volumes changed.
    Wait(Vec<VolumeWrite>),
    /// The node does not do any more.
    Fail(String),
}

#[derive(Clone, Debug)]
pub enum VolumeWrite {
    Claim(Box<PersistentVolumeClaim>),
    Volume(Box<PersistentVolume>),
    /// A claim on devices.
    Devices(Box<ResourceClaim>),
    /// The status of one.
    Allocation(Box<ResourceClaim>),
    /// One that is not there yet.
    New(Box<ResourceClaim>),
    /// Tells the kubelet which of the pod's containers has what of a claim that the pod does not name: the pod, its UID, and that.
    Shown(ObjectKey, String, Box<PodExtendedResourceClaimStatus>),
}

/// Extension points, as a set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Points(u16);

impl Points {
    pub const PRE_ENQUEUE: Self = Self(1);
    pub const PRE_FILTER: Self = Self(2);
    pub const FILTER: Self = Self(4);
    pub const POST_FILTER: Self = Self(8);
    pub const PRE_SCORE: Self = Self(16);
    pub const SCORE: Self = Self(32);
    pub const RESERVE: Self = Self(64);
    pub const PERMIT: Self = Self(128);
    pub const PRE_BIND: Self = Self(256);
    pub const PLACEMENT_GENERATE: Self = Self(512);

    pub const fn and(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    pub const fn has(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }
}

/// Something that may make a pod schedulable that was not.
pub enum ClusterEvent<'a> {
    NodeAdded(&'a Node),
    NodeUpdated {
        old: &'a Node,
        new: &'a Node,
    },
    NodeGone(&'a Node),
    /// A pod left its node, or takes less of it.
    PodLeft(&'a PodInfo),
    /// A pod came to a node (what affinity waits for).
    PodPlaced(&'a PodInfo),
    /// A placed pod has other labels, or is being deleted.
    PodChanged(&'a PodInfo),
    ClaimChanged(&'a PersistentVolumeClaim),
    /// Something else came or changed that tells of volumes or devices.
    VolumesChanged,
}

impl ClusterEvent<'_> {
    /// The `event` label of `scheduler_queue_incoming_pods_total`.
    pub fn label(&self) -> &'static str {
        match self {
            Self::NodeAdded(_) => "NodeAdd",
            Self::NodeUpdated { .. } => "NodeUpdate",
            Self::NodeGone(_) => "NodeDelete",
            Self::PodLeft(_) => "AssignedPodDelete",
            Self::PodPlaced(_) => "AssignedPodAdd",
            Self::PodChanged(_) => "AssignedPodUpdate",
            Self::ClaimChanged(_) => "PersistentVolumeClaimUpdate",
            Self::VolumesChanged => "PersistentVolumeUpdate",
        }
    }
}

/// Kinds of events, as a set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Events(u8);

impl Events {
    pub const NONE: Self = Self(0);
    pub const NODES: Self = Self(1);
    pub const POD_LEFT: Self = Self(2);
    pub const POD_PLACED: Self = Self(4);
    pub const VOLUMES: Self = Self(8);
    pub const ALL: Self = Self(15);

    pub const fn and(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    pub fn have(self, event: &ClusterEvent<'_>) -> bool {
        let kind = match event {
            ClusterEvent::NodeAdded(_) | ClusterEvent::NodeUpdated { .. } | ClusterEvent::NodeGone(_) => Self::NODES,
            ClusterEvent::PodLeft(_) => Self::POD_LEFT,
            ClusterEvent::PodPlaced(_) | ClusterEvent::PodChanged(_) => Self::POD_PLACED,
            ClusterEvent::ClaimChanged(_) | ClusterEvent::VolumesChanged => Self::VOLUMES,
        };
        self.0 & kind.0 != 0
    }
}

/// A plugin. Only the points that `points` names are called, and those only where the profile has them on.
pub trait Plugin: Send + Sync {
    fn name(&self) -> &'static str;

    fn points(&self) -> Points;

    /// What pods that this plugin rejected wait for. `may_help` is asked about nothing else.
    fn waits_for(&self) -> Events {
        Events::NONE
    }

    /// Whether the event may help a pod that this plugin rejected (a queueing hint). When in doubt, true.
    fn may_help(&self, _event: &ClusterEvent<'_>, _pod: &PodInfo) -> bool {
        true
    }

    /// Before a pod enters the active queue; an error keeps it out until it or its group changes.
    fn pre_enqueue(&self, _pod: &PodInfo, _cluster: &Cache) -> Result<(), Rejection> {
        Ok(())
    }

    /// Sets of nodes, one of which all pods of the group have to share; the first that does is taken. `None`: the group may go anywhere.
    fn placements(&self, _group: &ObjectKey, _cluster: &Cache) -> Option<Vec<Vec<String>>> {
        None
    }

    /// PreFilter, and what Filter needs.
    fn pre_filter<'a>(&'a self, _pod: &'a PodInfo, _cluster: &mut Cache) -> PreFilter<'a> {
        PreFilter::Skip
    }

    /// No node passed.
    fn post_filter(&self, _attempt: &mut Attempt<'_>) -> PostFilter {
        PostFilter::Nothing { message: String::new(), forget: false }
    }

    /// PreScore, Score and NormalizeScore: fills in 0 to `MAX_NODE_SCORE` for each node. False: the plugin has nothing to say on this pod.
    fn score(&self, _pod: &PodInfo, _nodes: &[u32], _cluster: &mut Cache, _scores: &mut [i64]) -> bool {
        false
    }

    /// `score` looks at nothing but what the pod asks for and what the node has and gives: the answer holds for all such pods until the node changes.
    fn scores_resources(&self) -> bool {
        false
    }

    /// The pod is about to go to the node: claim what only the plugin counts. An error frees everything again.
    fn reserve(&self, _pod: &PodInfo, _node: &NodeInfo, _cluster: &Cache) -> Result<(), Rejection> {
        Ok(())
    }

    /// The claim of `reserve` is void. Called for every plugin, those included whose `reserve` was not.
    fn unreserve(&self, _pod: &PodInfo, _node: &str) {}

    /// Whether the pod may be bound now. It counts on the node already.
    fn permit(&self, _pod: &PodInfo, _node: &str, _cluster: &Cache) -> Permit {
        Permit::Allow
    }

    /// The pod counts on its node already. Asked again at each change of a claim or volume while the answer is to wait.
    fn pre_bind(&self, _pod: &PodInfo, _node: &NodeInfo, _cluster: &Cache) -> PreBind {
        PreBind::Ready
    }

    /// The pod is not bound after all: what of `pre_bind` must not stay as it is.
    fn not_bound(&self, _pod: &PodInfo, _cluster: &Cache) -> Vec<VolumeWrite> {
        Vec::new()
    }
}

/// Stretches scores so that the best is `MAX_NODE_SCORE`; `reverse`: the lowest is best (plugins/helper/normalize_score.go).
pub fn normalize(scores: &mut [i64], reverse: bool) {
    let max = scores.iter().copied().max().unwrap_or(0);
    if max == 0 {
        if reverse {
            scores.fill(MAX_NODE_SCORE);
        }
        return;
    }
    for score in scores {
        *score = MAX_NODE_SCORE * *score / max;
        if reverse {
            *score = MAX_NODE_SCORE - *score;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(scores: &[i64], reverse: bool, wanted: &[i64]) {
        let mut scores = scores.to_vec();
        normalize(&mut scores, reverse);
        assert_eq!(scores, wanted);
    }

    #[test]
    fn normalized() {
        check(&[1, 2, 4], false, &[25, 50, 100]);
        check(&[1, 2, 4], true, &[75, 50, 0]);
        check(&[0, 0], false, &[0, 0]);
        check(&[0, 0], true, &[100, 100]);
    }
}

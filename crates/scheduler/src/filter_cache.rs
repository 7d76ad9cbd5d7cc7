//! A pod that fits nowhere is seldom alone: what was found out about the nodes is kept for the next pod that asks for the same, which then looks only at those
//! that changed. Holds only what depends on nothing but the single node.

use std::sync::Arc;

use crate::framework::Refusal;
use crate::preemption::Room;
use crate::state::PodInfo;

/// Sorts of pods that are remembered.
const KEPT: usize = 8;

/// What preemption found on single nodes, by their places: the room that can be made, or why there is none.
#[derive(Default)]
pub struct Tried(Vec<Option<Result<Arc<Room>, Vec<String>>>>);

impl Tried {
    pub fn get(&self, place: u32) -> Option<&Result<Arc<Room>, Vec<String>>> {
        self.0.get(place as usize)?.as_ref()
    }

    pub fn set(&mut self, place: u32, found: Option<Result<Arc<Room>, Vec<String>>>) {
        let place = place as usize;
        if self.0.len() <= place && found.is_some() {
            self.0.resize(place + 1, None);
        }
        if let Some(entry) = self.0.get_mut(place) {
            *entry = found;
        }
    }
}

/// A look at all nodes.
pub struct FilterResults {
    /// For whom it was.
    pub pod: Arc<PodInfo>,
    /// How many changes the cluster's journal had.
    pub then: u64,
    /// By filter the nodes that it refused.
    pub refused: Vec<(&'static str, Vec<(u32, Refusal)>)>,
    /// Nodes that nobody refused, or that were not the same for that pod as for others.
    pub open: Vec<u32>,
    pub tried: Tried,
}

/// The newest last.
#[derive(Default)]
pub struct FilterCache(Vec<FilterResults>);

impl FilterCache {
    /// The look that was made for such a pod. It is the caller's then, who puts it back.
    pub fn take(&mut self, pod: &PodInfo) -> Option<FilterResults> {
        let at = self.0.iter().position(|look| asks_the_same(&look.pod, pod))?;
        Some(self.0.remove(at))
    }

    pub fn put(&mut self, look: FilterResults) {
        if self.0.len() == KEPT {
            self.0.remove(0);
        }
        self.0.push(look);
    }
}

pub fn asks_the_same(one: &PodInfo, other: &PodInfo) -> bool {
    // All that filters read which look at the single node, and whose pod it is. Whole specs differ even between twins: in the name of the token's volume.
    fn spec(pod: &PodInfo) -> impl PartialEq {
        pod.pod.spec.as_ref().map(|spec| (&spec.scheduler_name, &spec.preemption_policy))
    }
    one.requests == other.requests
        && one.priority == other.priority
        && one.ports == other.ports
        && one.affinity == other.affinity
        && one.tolerations() == other.tolerations()
        && one.node_name() == other.node_name()
        && spec(one) == spec(other)
}

//! Pods that belong together: the PodGroups, and how many pods each has, with and without a node.

use std::collections::HashMap;
use std::sync::Arc;

use api::scheduling::v1beta1::PodGroup;
use client::known::KnownPod;
use client::{Delta, ObjectKey};

#[derive(Default)]
pub struct Groups {
    known: HashMap<ObjectKey, Group>,
    /// Groups make room for themselves as a whole, their single pods do not (feature gate WorkloadAwarePreemption).
    pub make_room: bool,
}

#[derive(Default)]
pub struct Group {
    /// `None`: it does not exist yet, or not any more.
    pub object: Option<Arc<PodGroup>>,
    /// The uids of its pods; true for those that count on a node.
    pods: HashMap<String, bool>,
    placed: usize,
    /// While it is tried there: the only nodes that its pods may go to.
    within: Option<Vec<String>>,
}

/// The group that a pod says it belongs to.
pub fn of(pod: &KnownPod) -> Option<ObjectKey> {
    let name = pod.spec.as_ref()?.scheduling_group.as_ref()?.pod_group_name.as_ref()?;
    Some(ObjectKey::new(pod.metadata.namespace.clone().unwrap_or_default(), name))
}

impl Group {
    /// So many pods have to be placed at once; 0 where each goes its own way.
    pub fn at_least(&self) -> usize {
        let gang = self.object.as_ref().and_then(|object| object.spec.scheduling_policy.gang.as_ref());
        gang.map_or(0, |gang| usize::try_from(gang.min_count).unwrap_or(0))
    }

    /// There are as many pods as have to be placed at once.
    pub fn is_complete(&self) -> bool {
        self.object.is_some() && self.pods.len() >= self.at_least()
    }

    /// That many pods have a node, and `more` pods almost do.
    pub fn has_quorum(&self, more: usize) -> bool {
        self.object.is_some() && self.placed + more >= self.at_least()
    }

    pub fn with_node(&self) -> impl Iterator<Item = &String> {
        self.pods.iter().filter(|(_, is_placed)| **is_placed).map(|(uid, _)| uid)
    }

    pub fn without_node(&self) -> impl Iterator<Item = &String> {
        self.pods.iter().filter(|(_, is_placed)| !**is_placed).map(|(uid, _)| uid)
    }

    /// Its own priority, whatever its pods say; `None`: there is no such group.
    pub fn priority(&self) -> Option<i32> {
        self.object.as_ref().map(|object| object.spec.priority.unwrap_or(0))
    }

    /// Whoever drives away one of its pods drives away all.
    pub fn goes_as_a_whole(&self) -> bool {
        self.object.as_ref().is_some_and(|object| object.spec.disruption_mode.as_ref().is_some_and(|mode| mode.all.is_some()))
    }

    fn is_void(&self) -> bool {
        self.object.is_none() && self.pods.is_empty()
    }
}

impl Groups {
    pub fn get(&self, key: &ObjectKey) -> Option<&Group> {
        self.known.get(key)
    }

    pub fn keep_within(&mut self, key: &ObjectKey, nodes: Option<Vec<String>>) {
        if let Some(group) = self.known.get_mut(key) {
            group.within = nodes;
        }
    }

    /// The only nodes for the pod just now.
    pub fn nodes_for(&self, pod: &KnownPod) -> Option<&Vec<String>> {
        of(pod).and_then(|key| self.known.get(&key)?.within.as_ref())
    }

    pub fn changed(&mut self, delta: &Delta<PodGroup>) {
        let key = client::key_of(&**delta.object());
        let group = self.known.entry(key.clone()).or_default();
        group.object = delta.current().cloned();
        if group.is_void() {
            self.known.remove(&key);
        }
    }

    /// The pod exists. Where it counts on a node, that is known already.
    pub fn pod_waits(&mut self, pod: &KnownPod) {
        if let Some(key) = of(pod) {
            self.known.entry(key).or_default().pods.entry(pod.metadata.uid.clone().unwrap_or_default()).or_insert(false);
        }
    }

    /// The pod counts on a node from now on, or does not any more.
    pub fn pod_moved(&mut self, pod: &KnownPod, is_placed: bool) {
        let Some(key) = of(pod) else { return };
        let group = self.known.entry(key).or_default();
        let before = group.pods.insert(pod.metadata.uid.clone().unwrap_or_default(), is_placed);
        group.placed = group.placed + usize::from(is_placed) - usize::from(before == Some(true));
    }

    /// The pod is gone or over.
    pub fn pod_left(&mut self, pod: &KnownPod) {
        let Some(key) = of(pod) else { return };
        let Some(group) = self.known.get_mut(&key) else { return };
        let was_placed = group.pods.remove(pod.metadata.uid.as_deref().unwrap_or_default());
        group.placed -= usize::from(was_placed == Some(true));
        if group.is_void() {
            self.known.remove(&key);
        }
    }
}

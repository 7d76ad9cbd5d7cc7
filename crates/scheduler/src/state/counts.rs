//! How many pods each node has of those that terms speak of, and which terms the placed pods bring along. Both follow every pod that comes or goes,
//! so that no placement looks at all pods.

use std::sync::Arc;

use client::labels::LabelIndex;

use super::node::NodeInfo;
use super::pod::PodInfo;
use super::pod_affinity::Term;
use super::selection::{ANY_NAMESPACE, BySelection, Namespaces, Selection};

/// Selections that are counted at once; with more, all are counted anew when they are next needed.
const MAX_SELECTIONS: usize = 4096;

/// Numbers of pods by the node's place, sorted, without zeros.
#[derive(Default)]
pub struct PerNode(Vec<(u32, u32)>);

impl PerNode {
    pub fn iter(&self) -> impl Iterator<Item = (u32, i64)> {
        self.0.iter().map(|(node, count)| (*node, i64::from(*count)))
    }

    pub fn nodes(&self) -> usize {
        self.0.len()
    }

    pub fn on(&self, node: u32) -> i64 {
        self.0.binary_search_by_key(&node, |(known, _)| *known).map_or(0, |at| self.0[at].1.into())
    }

    fn add(&mut self, node: u32) {
        match self.0.binary_search_by_key(&node, |(known, _)| *known) {
            Ok(at) => self.0[at].1 += 1,
            Err(at) => self.0.insert(at, (node, 1)),
        }
    }

    fn subtract(&mut self, node: u32) {
        let Ok(at) = self.0.binary_search_by_key(&node, |(known, _)| *known) else { return };
        self.0[at].1 -= 1;
        if self.0[at].1 == 0 {
            self.0.remove(at);
        }
    }
}

/// The number of a selection, good until the next `Counts::trim`.
pub type CountId = u32;

#[derive(Default)]
pub struct Counts {
    followed: BySelection<PerNode>,
    /// The nodes of pods by namespace and label. Built for the first selection.
    namespaced: Option<LabelIndex>,
    /// The same by label alone. Built for the first selection that spans namespaces.
    cluster_wide: Option<LabelIndex>,
    /// Terms of placed pods, by what they say.
    carried: BySelection<(Arc<Term>, PerNode)>,
}

impl Counts {
    /// A new selection is counted on the nodes that have a pod with its rarest label.
    pub fn follow(&mut self, selection: &Arc<Selection>, nodes: &[NodeInfo], namespaces: &Namespaces) -> CountId {
        if let Some(id) = self.followed.id(selection.key()) {
            return id;
        }
        let (namespace, requirements) = selection.scope();
        let is_wide = namespace == ANY_NAMESPACE;
        let index = if is_wide { &mut self.cluster_wide } else { &mut self.namespaced }.get_or_insert_with(|| {
            let mut index = LabelIndex::default();
            for node in nodes {
                node.pods
                    .iter()
                    .for_each(|pod| index.insert(node.place, if is_wide { ANY_NAMESPACE } else { &pod.key.namespace }, pod.labels()));
            }
            index
        });
        let places = index.candidates(namespace, requirements).unwrap_or_else(|| (0..nodes.len() as u32).collect());
        let count = |node: &NodeInfo| {
            client::visits::add(node.pods.len());
            node.pods.iter().filter(|pod| selection.includes(pod, namespaces)).count() as u32
        };
        let all = places.into_iter().map(|place| (place, count(&nodes[place as usize]))).filter(|(_, count)| *count > 0).collect();
        self.followed.insert(selection.key(), selection, PerNode(all))
    }

    pub fn of(&self, id: CountId) -> &PerNode {
        static NONE: PerNode = PerNode(Vec::new());
        self.followed.get(id).unwrap_or(&NONE)
    }

    /// The terms of placed pods that speak of this pod, with where those pods are.
    pub fn about<'a>(&'a self, pod: &'a PodInfo, namespaces: &'a Namespaces) -> impl Iterator<Item = (&'a Term, &'a PerNode)> {
        self.carried.of_pod(pod, namespaces).map(|(term, nodes)| (&**term, nodes))
    }

    pub fn pod_came(&mut self, pod: &PodInfo, node: u32, namespaces: &Namespaces) {
        self.followed.change_of_pod(pod, namespaces, |count| count.add(node));
        self.namespaced.iter_mut().for_each(|index| index.insert(node, &pod.key.namespace, pod.labels()));
        self.cluster_wide.iter_mut().for_each(|index| index.insert(node, ANY_NAMESPACE, pod.labels()));
        for term in pod.between.iter().flat_map(|between| between.terms()) {
            let id = self
                .carried
                .id(term.key())
                .unwrap_or_else(|| self.carried.insert(term.key(), &term.selection, (term.clone(), PerNode::default())));
            if let Some((_, nodes)) = self.carried.get_mut(id) {
                nodes.add(node);
            }
        }
    }

    pub fn pod_left(&mut self, pod: &PodInfo, node: u32, namespaces: &Namespaces) {
        self.followed.change_of_pod(pod, namespaces, |count| count.subtract(node));
        self.namespaced.iter_mut().for_each(|index| index.remove(node, &pod.key.namespace, pod.labels()));
        self.cluster_wide.iter_mut().for_each(|index| index.remove(node, ANY_NAMESPACE, pod.labels()));
        for term in pod.between.iter().flat_map(|between| between.terms()) {
            let Some((_, nodes)) = self.carried.id(term.key()).and_then(|id| self.carried.get_mut(id)) else { continue };
            nodes.subtract(node);
            if nodes.0.is_empty() {
                self.carried.remove(term.key());
            }
        }
    }

    /// Labels of namespaces changed: what depends on them is counted anew.
    pub fn namespaces_changed(&mut self) {
        self.followed.retain(|selection, _| !selection.reads_namespaces());
    }

    /// Keeps memory bounded. Numbers given out before are void.
    pub fn trim(&mut self) {
        if self.followed.len() > MAX_SELECTIONS {
            self.followed = BySelection::default();
        }
    }

    /// Whether a placed pod has a term with this topology key.
    pub fn carries(&self, topology: &str) -> bool {
        self.carried.values().any(|(term, _)| term.topology == topology)
    }
}

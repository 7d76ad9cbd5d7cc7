//! Where nodes are: for each label key that terms speak of, the value of every node in a flat array.

use std::collections::HashMap;

use super::names::Names;
use super::node::NodeInfo;

const NONE: u32 = u32::MAX;

/// The values of one label key.
pub struct Topology {
    key: String,
    /// By the node's place.
    of_node: Vec<u32>,
    values: Names,
    /// How many nodes have the label.
    labelled: usize,
}

impl Topology {
    pub fn of(&self, node: u32) -> Option<usize> {
        self.of_node.get(node as usize).filter(|value| **value != NONE).map(|value| *value as usize)
    }

    /// The number of a value that some node has.
    pub fn number(&self, value: &str) -> Option<usize> {
        self.values.find(value).map(|number| number as usize)
    }

    /// Values are below this.
    pub fn limit(&self) -> usize {
        self.values.limit()
    }

    /// The number of distinct values.
    pub fn domains(&self) -> usize {
        self.values.in_use()
    }

    pub fn labelled(&self) -> usize {
        self.labelled
    }

    fn set(&mut self, node: &NodeInfo) {
        let at = node.place as usize;
        if self.of_node.len() <= at {
            self.of_node.resize(at + 1, NONE);
        }
        let value = node.node.as_ref().and_then(|_| node.labels().get(&self.key));
        // Taken before the old one is given back: a node that stays where it is keeps its number.
        let new = value.map_or(NONE, |value| self.values.take(value));
        let old = std::mem::replace(&mut self.of_node[at], new);
        self.labelled += usize::from(new != NONE);
        if old != NONE {
            self.labelled -= 1;
            self.values.give_back(old);
        }
    }
}

/// A topology's number, good until the next `Topologies::retain`.
pub type TopologyId = usize;

#[derive(Default)]
pub struct Topologies {
    list: Vec<Topology>,
    ids: HashMap<String, TopologyId>,
}

impl Topologies {
    pub fn count(&self) -> usize {
        self.list.len()
    }

    pub fn find(&self, key: &str) -> Option<TopologyId> {
        self.ids.get(key).copied()
    }

    /// Looks at all nodes when the key is new.
    pub fn follow(&mut self, key: &str, nodes: &[NodeInfo]) -> TopologyId {
        if let Some(id) = self.find(key) {
            return id;
        }
        let mut topology = Topology { key: key.to_owned(), of_node: vec![NONE; nodes.len()], values: Names::default(), labelled: 0 };
        nodes.iter().for_each(|node| topology.set(node));
        self.list.push(topology);
        self.ids.insert(key.to_owned(), self.list.len() - 1);
        self.list.len() - 1
    }

    pub fn get(&self, id: TopologyId) -> &Topology {
        &self.list[id]
    }

    /// The node came, changed or went.
    pub fn node_changed(&mut self, node: &NodeInfo) {
        self.list.iter_mut().for_each(|topology| topology.set(node));
    }

    pub fn retain(&mut self, keep: impl Fn(&str) -> bool) {
        self.list.retain(|topology| keep(&topology.key));
        self.ids = self.list.iter().enumerate().map(|(id, topology)| (topology.key.clone(), id)).collect();
    }
}

//! In which order nodes are tried: the zones take turns, so that a share of the nodes is a share of every zone (pkg/scheduler/backend/cache/node_tree.go).

use std::collections::HashMap;
use std::sync::Arc;

use super::node::NodeInfo;

/// The zones are interleaved again when one node in this many has changed. Until then, new nodes are appended.
const REBUILD_RATIO: usize = 32;

#[derive(Default)]
pub struct Order {
    places: Arc<Vec<u32>>,
    /// Where each node is in `places`.
    positions: HashMap<u32, usize>,
    changes: usize,
}

impl Order {
    pub fn places(&self) -> &Arc<Vec<u32>> {
        &self.places
    }

    /// A node came, went or moved.
    pub fn changed(&mut self, node: &NodeInfo) {
        self.changes += 1;
        let places = Arc::make_mut(&mut self.places);
        if node.node.is_some() {
            self.positions.entry(node.place).or_insert_with(|| {
                places.push(node.place);
                places.len() - 1
            });
        } else if let Some(position) = self.positions.remove(&node.place) {
            places.swap_remove(position);
            self.positions.extend(places.get(position).map(|moved| (*moved, position)));
        }
    }

    pub fn refresh(&mut self, nodes: &[NodeInfo]) {
        if self.changes * REBUILD_RATIO <= self.places.len() {
            return;
        }
        self.changes = 0;
        client::visits::add(nodes.len());
        let mut zones: Vec<Vec<u32>> = Vec::new();
        let mut known: HashMap<(&str, &str), usize> = HashMap::new();
        for node in nodes.iter().filter(|node| node.node.is_some()) {
            let at = *known.entry(zone(node)).or_insert_with(|| {
                zones.push(Vec::new());
                zones.len() - 1
            });
            zones[at].push(node.place);
        }
        let longest = zones.iter().map(Vec::len).max().unwrap_or(0);
        self.places = Arc::new((0..longest).flat_map(|turn| zones.iter().filter_map(move |zone| zone.get(turn).copied())).collect());
        self.positions = self.places.iter().copied().zip(0..).collect();
    }
}

/// Region and zone; the old labels count where the new ones are not set.
fn zone(node: &NodeInfo) -> (&str, &str) {
    let label = |new: &str, old: &str| node.labels().get(new).or_else(|| node.labels().get(old)).map_or("", String::as_str);
    (
        label("topology.kubernetes.io/region", "failure-domain.beta.kubernetes.io/region"),
        label("topology.kubernetes.io/zone", "failure-domain.beta.kubernetes.io/zone"),
    )
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::state::names::Names;

    #[test]
    fn zones_take_turns() {
        let node = |(place, zone): (usize, &str)| {
            let mut info = NodeInfo::new("n", place as u32);
            let node = json!({ "metadata": { "name": "n", "labels": { "topology.kubernetes.io/zone": zone } } });
            info.set_node(Arc::new(serde_json::from_value(node).unwrap()), &mut Names::default());
            info
        };
        let nodes: Vec<NodeInfo> = ["a", "a", "a", "b", "c", "b"].into_iter().enumerate().map(node).collect();
        let mut order = Order::default();
        nodes.iter().for_each(|node| order.changed(node));
        order.refresh(&nodes);
        assert_eq!(**order.places(), [0, 3, 4, 1, 5, 2]);
        for gone in [3, 2, 2] {
            order.changed(&NodeInfo::new("n", gone));
        }
        assert_eq!(**order.places(), [0, 5, 4, 1]);
    }
}

//! The wishes to spread: a node is the better the fewer pods of the kind its domains have (plugins/podtopologyspread/scoring.go).

use super::counts;
use crate::framework::MAX_NODE_SCORE;
use crate::state::spread::Spread;
use crate::state::{Cache, PodInfo};

const HOSTNAME: &str = "kubernetes.io/hostname";

/// What one wish says about each of the nodes: pods in the node's domain; nothing where the node has no such label.
struct Wish {
    pods: Vec<Option<i64>>,
    /// Domains with many values would otherwise count for less.
    weight: f64,
    tolerance: f64,
}

/// `all_labels`: nodes that lack one of the labels are out of it.
pub(super) fn spread(pod: &PodInfo, wishes: &[Spread], all_labels: bool, nodes: &[u32], cluster: &mut Cache, scores: &mut [i64]) {
    let topologies: Vec<usize> = wishes.iter().map(|wish| cluster.follow_topology(&wish.topology)).collect();
    let is_in = |cluster: &Cache, node: u32| !all_labels || topologies.iter().all(|id| cluster.topology(*id).of(node).is_some());
    let scored: Vec<bool> = nodes.iter().map(|node| is_in(cluster, *node)).collect();
    let mut found = Vec::with_capacity(wishes.len());
    for (wish, topology) in wishes.iter().zip(&topologies) {
        let count = cluster.follow_count(&wish.selection);
        let values = cluster.topology(*topology);
        let counted = cluster.count(count).iter();
        let (pods, size) = if wish.topology == HOSTNAME {
            let mut by_node = vec![0; cluster.limit()];
            counted.for_each(|(node, count)| by_node[node as usize] = count);
            let pods = nodes.iter().map(|node| values.of(*node).map(|_| by_node[*node as usize])).collect();
            (pods, scored.iter().filter(|is_in| **is_in).count())
        } else {
            let mut by_value = vec![0; values.limit()];
            let all_count = !(wish.honors_taints || wish.honors_affinity && pod.affinity.is_required());
            for (node, count) in counted.filter(|(node, _)| is_in(cluster, *node)) {
                if let Some(value) = values.of(node).filter(|_| all_count || counts(wish, pod, cluster.at(node))) {
                    by_value[value] += count;
                }
            }
            // Nodes without the label are one domain more.
            let mut seen = vec![false; values.limit() + 1];
            let scored = nodes.iter().zip(&scored).filter(|(_, is_in)| **is_in);
            scored.for_each(|(node, _)| seen[values.of(*node).unwrap_or(values.limit())] = true);
            let pods = nodes.iter().map(|node| values.of(*node).map(|value| by_value[value])).collect();
            (pods, seen.iter().filter(|seen| **seen).count())
        };
        found.push(Wish { pods, weight: ((size + 2) as f64).ln(), tolerance: (wish.max_skew - 1) as f64 });
    }
    for (at, score) in scores.iter_mut().enumerate() {
        let parts = found.iter().filter_map(|wish| wish.pods[at].map(|pods| pods as f64 * wish.weight + wish.tolerance));
        *score = if scored[at] { parts.fold(0.0, |sum, part| sum + part).round() as i64 } else { 0 };
    }
    turn_round(scores, &scored);
}

/// The fewest pods become the best score. Nodes that are out of it get nothing.
fn turn_round(scores: &mut [i64], scored: &[bool]) {
    let taking_part = || scores.iter().zip(scored).filter(|(_, is_in)| **is_in).map(|(score, _)| *score);
    let (least, most) = (taking_part().min().unwrap_or(0), taking_part().max().unwrap_or(0));
    for (score, is_in) in scores.iter_mut().zip(scored) {
        *score = match (is_in, most) {
            (false, _) => 0,
            (true, 0) => MAX_NODE_SCORE,
            (true, _) => MAX_NODE_SCORE * (most + least - *score) / most,
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn turned_round() {
        let check = |mut scores: [i64; 4], scored: [bool; 4], wanted: [i64; 4]| {
            turn_round(&mut scores, &scored);
            assert_eq!(scores, wanted);
        };
        check([2, 4, 0, 8], [true; 4], [75, 50, 100, 0]);
        check([2, 4, 0, 8], [true, true, false, true], [100, 75, 0, 25]);
        check([0; 4], [true; 4], [100; 4]);
    }
}

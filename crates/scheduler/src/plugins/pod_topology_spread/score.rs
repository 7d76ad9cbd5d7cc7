//! The wishes to spread: a node is the better the fewer pods of the kind its domains have (plugins/podtopologyspread/scoring.go).

use super::counts;
use crate::framework::MAX_NODE_SCORE;
use crate::state::sparse::SparseVec;
use crate::state::spread::Spread;
use crate::state::topology::Topology;
use crate::state::{Cache, PodInfo};

const HOSTNAME: &str = "kubernetes.io/hostname";

/// `all_labels`: nodes that lack one of the labels are out of it.
pub(super) fn spread(pod: &PodInfo, wishes: &[Spread], all_labels: bool, nodes: &[u32], cluster: &mut Cache, scores: &mut [i64]) {
    let topologies: Vec<usize> = wishes.iter().map(|wish| cluster.follow_topology(&wish.topology)).collect();
    let all_in = !all_labels || topologies.iter().all(|id| cluster.topology(*id).labelled() == cluster.order().len());
    let is_in = |cluster: &Cache, node: u32| all_in || topologies.iter().all(|id| cluster.topology(*id).of(node).is_some());
    let scored: Vec<bool> = nodes.iter().map(|node| is_in(cluster, *node)).collect();
    let mut sums = vec![0.0; nodes.len()];
    for (wish, topology) in wishes.iter().zip(&topologies) {
        let is_by_node = wish.topology == HOSTNAME;
        let all_count = all_in && !(wish.honors_taints || wish.honors_affinity && pod.affinity.is_required());
        let tally = (is_by_node || all_count).then(|| cluster.take_tally(&wish.selection, *topology));
        let mut by_value = SparseVec::<i64>::new(cluster.topology(*topology).limit());
        if tally.is_none() {
            let (count, values) = (cluster.follow_count(&wish.selection), cluster.topology(*topology));

            for (node, count) in cluster.count(count).iter().filter(|(node, _)| is_in(cluster, *node)) {
                if let Some(value) = values.of(node).filter(|_| counts(wish, pod, cluster.at(node))) {
                    *by_value.get_mut(value) += count;
                }
            }
        }
        let values = cluster.topology(*topology);
        let taking_part = nodes.iter().zip(&scored).filter(|(_, is_in)| **is_in).map(|(node, _)| *node);
        let size = if is_by_node { taking_part.count() } else { domains(values, taking_part) };
        // Domains with many values would otherwise count for less.
        let (weight, tolerance) = (((size + 2) as f64).ln(), (wish.max_skew - 1) as f64);
        for (sum, node) in sums.iter_mut().zip(nodes) {
            let Some(value) = values.of(*node) else { continue };
            let pods = match &tally {
                Some(tally) if is_by_node => tally.on_node(*node),
                Some(tally) => tally.in_domain(value),
                None => by_value.get(value),
            };
            *sum += pods as f64 * weight + tolerance;
        }
        tally.into_iter().for_each(|tally| cluster.tallies.put(tally));
    }
    // No sum is below zero, and `round` is a call into a library.
    scores.iter_mut().zip(sums).for_each(|(score, sum)| *score = (sum + 0.5) as i64);
    turn_round(scores, &scored);
}

/// In how many these nodes are. Those without the label are one more.
fn domains(values: &Topology, nodes: impl Iterator<Item = u32>) -> usize {
    let mut seen = vec![false; values.limit() + 1];
    nodes.for_each(|node| seen[values.of(node).unwrap_or(values.limit())] = true);
    seen.iter().filter(|seen| **seen).count()
}

/// The fewest pods become the best score. Nodes that are out of it get nothing.
fn turn_round(scores: &mut [i64], scored: &[bool]) {
    let taking_part = || scores.iter().zip(scored).filter(|(_, is_in)| **is_in).map(|(score, _)| *score);
    let (least, most) = (taking_part().min().unwrap_or(0), taking_part().max().unwrap_or(0));
    let turned = |score: i64| if most == 0 { MAX_NODE_SCORE } else { MAX_NODE_SCORE * (most + least - score) / most };
    // Hundreds of nodes have a few different scores, and dividing is slow.
    let known: Vec<i64> = (least..=most).take(scores.len() / 4).map(turned).collect();
    for (score, is_in) in scores.iter_mut().zip(scored) {
        *score = if *is_in { known.get((*score - least) as usize).copied().unwrap_or_else(|| turned(*score)) } else { 0 };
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

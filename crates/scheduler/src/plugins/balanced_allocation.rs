//! NodeResourcesBalancedAllocation: prefers nodes whose resources would be used in more alike shares with the pod than without it.

use super::shares::{Demand, Share, Weighted};
use crate::changes;
use crate::framework::{MAX_NODE_SCORE, Plugin, Points};
use crate::state::{Cache, PodInfo};

pub struct NodeResourcesBalancedAllocation {
    pub resources: Vec<Weighted>,
}

impl Default for NodeResourcesBalancedAllocation {
    fn default() -> Self {
        Self { resources: Weighted::defaults() }
    }
}

/// 100 less the standard deviation of the shares in use.
fn balance(shares: impl Iterator<Item = (i64, i64)> + Clone) -> i64 {
    let fractions = shares.map(|(used, total)| (used as f64 / total as f64).min(1.0));
    let count = fractions.clone().count();
    let deviation = match count {
        0 | 1 => 0.0,
        // As upstream has it, so that rounding is the same.
        2 => (fractions.clone().next().unwrap_or(0.0) - fractions.last().unwrap_or(0.0)).abs() / 2.0,
        _ => {
            let mean = fractions.clone().sum::<f64>() / count as f64;
            (fractions.map(|fraction| (fraction - mean) * (fraction - mean)).sum::<f64>() / count as f64).sqrt()
        }
    };
    ((1.0 - deviation) * MAX_NODE_SCORE as f64) as i64
}

/// 75 for no change, up to 100 for the better, down to 50 for the worse.
fn improvement(shares: impl Iterator<Item = Share> + Clone) -> i64 {
    let with = balance(shares.clone().map(|share| (share.used + share.wanted, share.total)));
    let without = balance(shares.map(|share| (share.used, share.total)));
    MAX_NODE_SCORE / 2 + (MAX_NODE_SCORE / 2 + with - without) / 2
}

impl Plugin for NodeResourcesBalancedAllocation {
    fn name(&self) -> &'static str {
        "NodeResourcesBalancedAllocation"
    }

    fn points(&self) -> Points {
        Points::PRE_SCORE.and(Points::SCORE)
    }

    fn scores_resources(&self) -> bool {
        true
    }

    /// A pod that asks for nothing changes no balance.
    fn score(&self, pod: &PodInfo, nodes: &[u32], cluster: &mut Cache, scores: &mut [i64]) -> bool {
        let demand = Demand::new(pod, &self.resources, false);
        if demand.is_nothing() {
            return false;
        }
        let scores_change = cluster.features.includes(changes::SCORES_BALANCE_CHANGE);
        let mut shares = Vec::with_capacity(self.resources.len());
        for (score, place) in scores.iter_mut().zip(nodes) {
            shares.clear();
            shares.extend(demand.on(cluster.at(*place)));
            *score = if scores_change {
                improvement(shares.iter().copied())
            } else {
                balance(shares.iter().map(|share| (share.used + share.wanted, share.total)))
            };
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(shares: &[(i64, i64, i64)], wanted: i64) {
        let shares = shares.iter().map(|(total, used, wanted)| Share { weight: 1, total: *total, used: *used, wanted: *wanted });
        assert_eq!(improvement(shares), wanted);
    }

    #[test]
    fn the_change_counts() {
        check(&[(10, 0, 5), (10, 0, 5)], 75);
        check(&[(10, 0, 10), (10, 0, 0)], 50);
        check(&[(10, 10, 0), (10, 0, 10)], 100);
        check(&[(10, 0, 10)], 75);
    }
}

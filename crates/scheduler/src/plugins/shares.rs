//! What a pod would take of a node, resource by resource, and the strategies that make a score of it (plugins/noderesources).

use std::sync::Arc;

use crate::framework::MAX_NODE_SCORE;
use crate::state::{NodeInfo, PodInfo, Resources};

#[derive(Clone, Debug, PartialEq, Eq)]
enum Name {
    Cpu,
    Memory,
    EphemeralStorage,
    /// An extended resource, or huge pages.
    Other(Arc<str>),
}

/// A resource that is looked at, and how much it counts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Weighted {
    name: Name,
    weight: i64,
}

impl Weighted {
    pub fn new(name: &str, weight: i64) -> Self {
        let name = match name {
            "cpu" => Name::Cpu,
            "memory" => Name::Memory,
            "ephemeral-storage" => Name::EphemeralStorage,
            other => Name::Other(other.into()),
        };
        Self { name, weight }
    }

    /// CPU and memory alike.
    pub fn defaults() -> Vec<Self> {
        vec![Self::new("cpu", 1), Self::new("memory", 1)]
    }

    fn of(&self, amounts: &Resources) -> i64 {
        match &self.name {
            Name::Cpu => amounts.milli_cpu,
            Name::Memory => amounts.memory,
            Name::EphemeralStorage => amounts.ephemeral_storage,
            Name::Other(name) => amounts.get(name),
        }
    }
}

/// One resource of a node.
#[derive(Clone, Copy, Debug)]
pub struct Share {
    pub weight: i64,
    pub total: i64,
    /// Without the pod.
    pub used: i64,
    /// What the pod asks for.
    pub wanted: i64,
}

/// What a pod asks for of the resources that are looked at.
pub struct Demand<'a> {
    wanted: Vec<(&'a Weighted, i64)>,
    /// Containers that ask for nothing count with default amounts of CPU and memory.
    with_defaults: bool,
}

impl<'a> Demand<'a> {
    pub fn new(pod: &PodInfo, resources: &'a [Weighted], with_defaults: bool) -> Self {
        let amounts = if with_defaults { &pod.scored_requests } else { &pod.requests };
        Self { wanted: resources.iter().map(|resource| (resource, resource.of(amounts))).collect(), with_defaults }
    }

    pub fn is_nothing(&self) -> bool {
        self.wanted.iter().all(|(_, wanted)| *wanted == 0)
    }

    /// Without the resources that the node has not, or that are special and not asked for.
    pub fn on<'b>(&'b self, node: &'b NodeInfo) -> impl Iterator<Item = Share> + 'b {
        self.wanted.iter().filter_map(move |(resource, wanted)| {
            let is_plain = matches!(resource.name, Name::Cpu | Name::Memory);
            if *wanted == 0 && matches!(resource.name, Name::Other(_)) {
                return None;
            }
            let used = resource.of(if self.with_defaults && is_plain { &node.scored_requested } else { &node.requested });
            let total = resource.of(&node.allocatable);
            (total != 0).then_some(Share { weight: resource.weight, total, used, wanted: *wanted })
        })
    }
}

/// `scoringStrategy.type` of NodeResourcesFitArgs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Strategy {
    /// The emptier the better.
    LeastAllocated,
    /// The fuller the better: bin packing.
    MostAllocated,
    /// A curve of its own: percentages of use with their scores, rising in use.
    RequestedToCapacityRatio(Vec<(i64, i64)>),
}

impl Strategy {
    pub fn score(&self, shares: impl Iterator<Item = Share>) -> i64 {
        let (mut sum, mut weights) = (0, 0);
        for share in shares {
            let used = share.used + share.wanted;
            let score = match self {
                Self::LeastAllocated if used > share.total => 0,
                Self::LeastAllocated => (share.total - used) * MAX_NODE_SCORE / share.total,
                Self::MostAllocated => used.min(share.total) * MAX_NODE_SCORE / share.total,
                Self::RequestedToCapacityRatio(curve) => {
                    let score = on_curve(curve, if used > share.total { 100 } else { used * 100 / share.total });
                    if score <= 0 {
                        continue;
                    }
                    score
                }
            };
            sum += score * share.weight;
            weights += share.weight;
        }
        match self {
            _ if weights == 0 => 0,
            Self::RequestedToCapacityRatio(_) => (sum as f64 / weights as f64).round() as i64,
            _ => sum / weights,
        }
    }
}

/// Straight lines between the points, and the first and the last score outside of them.
pub fn on_curve(curve: &[(i64, i64)], use_: i64) -> i64 {
    let Some(next) = curve.iter().position(|(point, _)| use_ <= *point) else {
        return curve.last().map_or(0, |(_, score)| *score);
    };
    let (x1, y1) = curve[next];
    let Some((x0, y0)) = next.checked_sub(1).map(|before| curve[before]) else { return y1 };
    y0 + (y1 - y0) * (use_ - x0) / (x1 - x0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(strategy: &Strategy, shares: &[(i64, i64, i64, i64)], wanted: i64) {
        let shares =
            shares.iter().map(|(weight, total, used, wanted)| Share { weight: *weight, total: *total, used: *used, wanted: *wanted });
        assert_eq!(strategy.score(shares), wanted, "{strategy:?}");
    }

    /// Values of upstream's documentation on bin packing, and its limits.
    #[test]
    fn strategies() {
        check(&Strategy::LeastAllocated, &[(1, 4000, 0, 3000), (1, 10_000, 0, 5000)], 37);
        check(&Strategy::LeastAllocated, &[(1, 10, 10, 1)], 0);
        check(&Strategy::MostAllocated, &[(1, 4000, 0, 3000), (1, 10_000, 0, 5000)], 62);
        check(&Strategy::MostAllocated, &[(1, 10, 10, 1)], 100);
        let curve = Strategy::RequestedToCapacityRatio(vec![(0, 0), (100, 100)]);
        check(&curve, &[(5, 4, 1, 2), (1, 1024, 256, 256), (3, 8, 1, 2)], 60);
        check(&curve, &[(5, 8, 2, 2), (1, 1024, 512, 256), (3, 8, 2, 2)], 53);
        check(&curve, &[], 0);
    }

    #[test]
    fn curves() {
        let curve = [(10, 100), (50, 0), (90, 40)];
        assert_eq!([0, 10, 30, 50, 70, 100].map(|at| on_curve(&curve, at)), [100, 100, 50, 0, 20, 40]);
    }
}

//! Sets of NUMA nodes, and the hints with which the CPU, memory and device managers say where a request fits. Pure.

use api::core::v1::{Container, Pod};

use crate::pod::resources::sum;

/// A set of NUMA nodes. IDs above 63 cannot be represented, and are left out.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize)]
#[serde(from = "Vec<usize>", into = "Vec<usize>")]
pub struct Mask(u64);

impl FromIterator<usize> for Mask {
    fn from_iter<I: IntoIterator<Item = usize>>(nodes: I) -> Self {
        Self(nodes.into_iter().filter(|node| *node < 64).fold(0, |bits, node| bits | 1 << node))
    }
}

impl From<Vec<usize>> for Mask {
    fn from(nodes: Vec<usize>) -> Self {
        nodes.into_iter().collect()
    }
}

impl From<Mask> for Vec<usize> {
    fn from(mask: Mask) -> Self {
        mask.nodes().collect()
    }
}

impl Mask {
    pub fn nodes(self) -> impl Iterator<Item = usize> {
        (0..64).filter(move |node| self.has(*node))
    }

    pub fn has(self, node: usize) -> bool {
        node < 64 && self.0 >> node & 1 == 1
    }

    pub fn len(self) -> u32 {
        self.0.count_ones()
    }

    pub fn is_empty(self) -> bool {
        self.0 == 0
    }

    #[must_use]
    pub fn intersection(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }

    pub fn overlaps(self, other: Self) -> bool {
        !self.intersection(other).is_empty()
    }

    pub fn contains(self, other: Self) -> bool {
        self.intersection(other) == other
    }

    fn subsets(self) -> impl Iterator<Item = Self> {
        std::iter::successors(Some(self.0), move |bits| Some(bits.checked_sub(1)? & self.0)).map(Self).filter(|mask| !mask.is_empty())
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Hint {
    pub nodes: Mask,
    /// Even on an idle host, the request would need this many NUMA nodes.
    pub is_preferred: bool,
}

impl Hint {
    /// The only hint for a resource that is already assigned.
    pub fn fixed(nodes: Mask) -> Option<Vec<Self>> {
        (!nodes.is_empty()).then(|| vec![Self { nodes, is_preferred: true }])
    }

    /// A hint for each subset of `nodes` where the request fits, narrowest first.
    pub fn all(nodes: Mask, fits_when_idle: impl Fn(Mask) -> bool, fits_now: impl Fn(Mask) -> bool) -> Vec<Self> {
        let mut masks: Vec<Mask> = nodes.subsets().collect();
        masks.sort_unstable_by_key(|mask| (mask.len(), *mask));
        let narrowest = masks.iter().find(|mask| fits_when_idle(**mask)).map(|mask| mask.len());
        masks.into_iter().filter(|mask| fits_now(*mask)).map(|nodes| Self { nodes, is_preferred: Some(nodes.len()) == narrowest }).collect()
    }
}

/// What is aligned as one unit: a container, or the whole pod.
#[derive(Clone, Copy)]
pub struct Subject<'a> {
    pub pod: &'a Pod,
    pub container: Option<&'a Container>,
}

impl Subject<'_> {
    /// The most that it needs at any one time.
    pub fn amount(self, of: impl Fn(&Container) -> u64) -> u64 {
        match self.container {
            Some(container) => of(container),
            None => sum(self.pod, |container| i64::try_from(of(container)).unwrap_or(0)).unsigned_abs(),
        }
    }

    pub fn includes(self, container: &str) -> bool {
        self.container.is_none_or(|own| own.name == container)
    }
}

//! How many pods of a selection each domain has, brought up to date by the nodes that have changed: the next pod of the same owner counts no others.

use super::counts::PerNode;
use super::journal::Journal;
use super::sparse::SparseVec;
use super::topology::{Topology, TopologyId};

/// Pairs of selection and topology that are remembered.
const KEPT: usize = 16;

pub struct Tally {
    selection: String,
    topology: TopologyId,
    /// How many changes the cluster's journal had.
    then: Option<u64>,
    /// By the node's place: to which domain it has added how many.
    added: SparseVec<(u32, u32)>,
    by_domain: SparseVec<i64>,
}

impl Tally {
    pub fn on_node(&self, place: u32) -> i64 {
        self.added.get(place as usize).1.into()
    }

    pub fn in_domain(&self, value: usize) -> i64 {
        self.by_domain.get(value)
    }

    /// `places`: more than any of a node.
    pub fn refresh(&mut self, counts: &PerNode, topology: &Topology, journal: &Journal, places: usize) {
        let changed = self.then.replace(journal.now()).and_then(|then| journal.entries_since(then));
        let changed = changed.filter(|changed| changed.len() <= counts.nodes());
        if changed.is_none() {
            (self.added, self.by_domain) = (SparseVec::new(places), SparseVec::new(topology.limit()));
        }
        let set = |(place, count): (u32, i64)| {
            let new = topology.of(place).filter(|_| count > 0).map_or((0, 0), |value| (value as u32, count as u32));
            if self.added.get(place as usize) == new {
                return;
            }
            let old = std::mem::replace(self.added.get_mut(place as usize), new);
            *self.by_domain.get_mut(old.0 as usize) -= i64::from(old.1);
            *self.by_domain.get_mut(new.0 as usize) += i64::from(new.1);
        };
        match changed {
            Some(changed) => changed.iter().copied().map(|place| (place, counts.on(place))).for_each(set),
            None => counts.iter().for_each(set),
        }
    }
}

/// The one that was used last is last.
#[derive(Default)]
pub struct Tallies(Vec<Tally>);

impl Tallies {
    /// It is the caller's then, who refreshes it and puts it back.
    pub fn take(&mut self, selection: &str, topology: TopologyId) -> Tally {
        match self.0.iter().rposition(|tally| tally.topology == topology && tally.selection == selection) {
            Some(at) => self.0.remove(at),
            None => Tally {
                selection: selection.to_owned(),
                topology,
                then: None,
                added: SparseVec::default(),
                by_domain: SparseVec::default(),
            },
        }
    }

    pub fn put(&mut self, tally: Tally) {
        if self.0.len() == KEPT {
            self.0.remove(0);
        }
        self.0.push(tally);
    }
}

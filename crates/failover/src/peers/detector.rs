//! Decides which peers to probe and which are unreachable. Pure.
//!
//! It counts unanswered probes instead of time, so a node that was starved of CPU does not blame its peers.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::time::Duration;

pub const TICK: Duration = Duration::from_millis(250);
/// Routine probes per tick. Suspects have a second budget of the same size.
const BUDGET: usize = 16;
/// Up to this many peers, each is probed at every second tick.
pub const SMALL_CLUSTER: usize = 2 * BUDGET;
const MAX_MISSED: u32 = 6;
/// A peer that has never answered is probed at every nth turn.
const UNKNOWN_BACKOFF: u32 = 16;

/// A hash of the node's name.
pub type Id = u64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Answer {
    Daemon,
    /// The host is up without oxikube, as during a restart. Its pods keep running.
    Refused,
    /// The probe port was silent, but the host answered on another one.
    OtherPort,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum State {
    /// It has never answered, so its silence may be due to a firewall or NAT.
    #[default]
    Unknown,
    Responding,
    HostOnly,
    Unreachable,
}

#[derive(Default)]
struct Peer {
    state: State,
    /// Turns since the last answer.
    missed: u32,
    /// Consecutive answers from other ports.
    indirect: u32,
}

#[derive(Default)]
pub struct Detector {
    peers: BTreeMap<Id, Peer>,
    /// Peers that owe an answer, or that another node suspects.
    suspects: BTreeSet<Id>,
    unreachable: BTreeSet<Id>,
    /// The routine order, by [`Self::rank`].
    order: BTreeMap<u64, Id>,
    own: Id,
    cursor: u64,
    recovery_cursor: Id,
    ticks: usize,
}

/// The two ranges that make up a ring starting after `id`.
pub fn after(id: Id) -> [(Bound<Id>, Bound<Id>); 2] {
    [(Bound::Excluded(id), Bound::Unbounded), (Bound::Unbounded, Bound::Included(id))]
}

impl Detector {
    pub fn new(own: Id) -> Self {
        Self { own, ..Self::default() }
    }

    /// Each node has a different order, so that hints spread exponentially. Every step is a bijection.
    fn rank(&self, id: Id) -> u64 {
        let mix = |value: u64| (value ^ (value >> 32)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        mix(mix(id ^ mix(self.own)))
    }

    pub fn add(&mut self, id: Id) {
        self.peers.entry(id).or_default();
        self.order.insert(self.rank(id), id);
    }

    pub fn remove(&mut self, id: Id) {
        self.peers.remove(&id);
        self.order.remove(&self.rank(id));
        self.suspects.remove(&id);
        self.unreachable.remove(&id);
    }

    pub fn state(&self, id: Id) -> State {
        self.peers.get(&id).map_or(State::Unknown, |peer| peer.state)
    }

    pub fn unreachable(&self) -> &BTreeSet<Id> {
        &self.unreachable
    }

    /// Returns the peers to probe now.
    pub fn tick(&mut self) -> BTreeSet<Id> {
        self.ticks = self.ticks.wrapping_add(1);
        let mut due: BTreeSet<Id> = self.suspects.iter().copied().take(BUDGET).collect();
        let routine = self.peers.len().div_ceil(2).min(BUDGET);
        for (&rank, &id) in after(self.cursor).into_iter().flat_map(|range| self.order.range(range)).take(routine) {
            self.cursor = rank;
            due.insert(id);
        }
        if let Some(&id) = after(self.recovery_cursor).into_iter().flat_map(|range| self.unreachable.range(range)).next() {
            self.recovery_cursor = id;
            due.insert(id);
        }
        due.retain(|&id| self.take_turn(id));
        due
    }

    fn take_turn(&mut self, id: Id) -> bool {
        let Some(peer) = self.peers.get_mut(&id) else { return false };
        peer.missed = peer.missed.wrapping_add(1);
        match peer.state {
            State::Unknown => return peer.missed < UNKNOWN_BACKOFF || peer.missed.is_multiple_of(UNKNOWN_BACKOFF),
            State::Unreachable => {}
            _ if peer.missed <= MAX_MISSED => _ = self.suspects.insert(id),
            _ => {
                peer.state = State::Unreachable;
                self.suspects.remove(&id);
                self.unreachable.insert(id);
            }
        }
        true
    }

    pub fn answered(&mut self, id: Id, answer: Answer) {
        let Some(peer) = self.peers.get_mut(&id) else { return };
        peer.missed = 0;
        peer.indirect = if answer == Answer::OtherPort { peer.indirect.saturating_add(1) } else { 0 };
        peer.state = match answer {
            Answer::Daemon => State::Responding,
            // A lost SYN is not a firewall.
            Answer::OtherPort if peer.state == State::Responding && peer.indirect < MAX_MISSED => State::Responding,
            Answer::OtherPort | Answer::Refused => State::HostOnly,
        };
        self.suspects.remove(&id);
        self.unreachable.remove(&id);
    }

    /// A suspect to mention to other nodes, which in a large cluster would not reach it for a long time.
    pub fn hint(&self) -> Option<Id> {
        let is_late = |id: &Id| self.peers.get(id).is_some_and(|peer| peer.missed > 1);
        let late: Vec<Id> = self.suspects.iter().copied().take(2 * BUDGET).filter(is_late).collect();
        late.get(self.ticks.checked_rem(late.len())?).copied()
    }

    /// A hint is untrusted: it only brings a probe forward.
    pub fn hinted(&mut self, id: Id) {
        if matches!(self.state(id), State::Responding | State::HostOnly) && self.suspects.len() < 2 * BUDGET {
            self.suspects.insert(id);
        }
    }
}

#[cfg(test)]
mod tests {
    use rand::{Rng, SeedableRng};

    use super::*;

    fn detector(own: Id, nodes: Id) -> Detector {
        let mut detector = Detector::new(own);
        for id in (0..nodes).filter(|id| *id != own) {
            detector.add(id);
            detector.answered(id, Answer::Daemon);
        }
        detector
    }

    fn run(detector: &mut Detector, ticks: u32, mut answer: impl FnMut(Id) -> Option<Answer>) -> Vec<Id> {
        for _ in 0..ticks {
            for id in detector.tick() {
                answer(id).into_iter().for_each(|answer| detector.answered(id, answer));
            }
        }
        detector.unreachable().iter().copied().collect()
    }

    #[test]
    fn a_silent_peer_is_unreachable_after_two_seconds_and_returns_at_once() {
        for dead in 1..=32 {
            let mut detector = detector(0, 33);
            assert!(run(&mut detector, 6, |id| (id != dead).then_some(Answer::Daemon)).is_empty());
            assert_eq!(run(&mut detector, 2, |id| (id != dead).then_some(Answer::Daemon)), [dead]);
            assert!(run(&mut detector, 1, |_| Some(Answer::Daemon)).is_empty());
        }
    }

    #[test]
    fn restarts_firewalls_and_forged_hints_cause_no_verdict() {
        let mut detector = detector(0, 4);
        detector.add(4);
        let answers = [None, Some(Answer::Daemon), Some(Answer::Refused), Some(Answer::OtherPort), None];
        for _ in 0..100 {
            (0..9).for_each(|id| detector.hinted(id));
            assert!(run(&mut detector, 1, |id| answers[id as usize]).is_empty());
        }
        assert_eq!([1, 2, 3, 4].map(|id| detector.state(id)), [State::Responding, State::HostOnly, State::HostOnly, State::Unknown]);
    }

    #[test]
    fn an_hour_of_packet_loss_causes_no_verdict() {
        let (mut detector, mut rng) = (detector(0, 3), rand::rngs::StdRng::seed_from_u64(1));
        for _ in 0..4 * 3600 {
            assert!(run(&mut detector, 1, |_| rng.random_bool(0.9).then_some(Answer::Daemon)).is_empty());
        }
    }

    #[test]
    fn probes_are_bounded_even_if_all_peers_fail() {
        let mut detector = detector(0, 5000);
        assert_eq!((0..100).map(|_| detector.tick().len()).max(), Some(2 * BUDGET + 1));
    }

    #[test]
    fn hints_spread_through_a_large_cluster() {
        const DEAD: Id = 400;
        let mut nodes: Vec<Detector> = (0..DEAD).map(|id| detector(id, DEAD + 1)).collect();
        // One routine round alone takes 25 ticks.
        for _ in 0..12 {
            let probes: Vec<_> = nodes.iter_mut().map(Detector::tick).collect();
            let hints: Vec<_> = nodes.iter().map(Detector::hint).collect();
            for (node, probes) in nodes.iter_mut().zip(probes) {
                for id in probes.into_iter().filter(|id| *id != DEAD) {
                    node.answered(id, Answer::Daemon);
                    hints[id as usize].into_iter().for_each(|hint| node.hinted(hint));
                }
            }
        }
        assert_eq!(nodes.iter().filter(|node| node.unreachable().iter().eq(&[DEAD])).count(), nodes.len());
    }
}

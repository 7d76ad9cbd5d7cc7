//! What a node is worth by its resources alone is the same for all pods that ask for as much, until something changes there: it is worked out once for all
//! of them. So is whether it passes the filters that look at nothing but the node.

use std::sync::Arc;

use crate::state::PodInfo;
use crate::state::journal::Journal;

/// Sorts of pods that are remembered.
const KEPT: usize = 8;
/// No plugin gives such a score.
const UNKNOWN: i64 = i64::MIN;

/// For one sort of pods a number for each node, such as the sum of the scores that `Plugin::scores_resources` speaks of.
pub struct NodeScores {
    /// The first of them.
    pod: Arc<PodInfo>,
    /// How many changes the cluster's journal had.
    then: u64,
    /// By the node's place.
    scores: Vec<i64>,
    /// The places that were set, until there are as many as nodes. With them another kind of pod can reuse `scores` without clearing it all.
    written: Vec<u32>,
    has_overflowed: bool,
}

impl NodeScores {
    pub fn of(&self, place: u32) -> Option<i64> {
        self.scores.get(place as usize).copied().filter(|score| *score != UNKNOWN)
    }

    pub fn set(&mut self, place: u32, score: i64) {
        self.scores[place as usize] = score;
        if self.written.len() < self.scores.len() {
            self.written.push(place);
        } else {
            self.has_overflowed = true;
        }
    }

    pub fn forget(&mut self, place: u32) {
        self.scores[place as usize] = UNKNOWN;
    }

    fn clear(&mut self) {
        if std::mem::take(&mut self.has_overflowed) {
            self.scores.fill(UNKNOWN);
        }
        self.written.drain(..).for_each(|place| self.scores[place as usize] = UNKNOWN);
    }
}

pub fn requests_the_same(one: &PodInfo, other: &PodInfo) -> bool {
    one.requests == other.requests && one.scored_requests == other.scored_requests && one.scheduler() == other.scheduler()
}

/// The one that was used last is last.
#[derive(Default)]
pub struct ScoreCache(Vec<NodeScores>);

impl ScoreCache {
    /// Without what is out of date. It is the caller's then, who puts it back.
    pub fn take(&mut self, pod: &Arc<PodInfo>, are_alike: fn(&PodInfo, &PodInfo) -> bool, journal: &Journal, places: usize) -> NodeScores {
        let mut worth = match self.0.iter().rposition(|worth| are_alike(&worth.pod, pod)) {
            Some(at) => self.0.remove(at),
            None if self.0.len() == KEPT => {
                let mut oldest = self.0.remove(0);
                oldest.clear();
                NodeScores { pod: pod.clone(), then: journal.now(), ..oldest }
            }
            None => NodeScores { pod: pod.clone(), then: journal.now(), scores: Vec::new(), written: Vec::new(), has_overflowed: false },
        };
        client::visits::add(places.saturating_sub(worth.scores.len()));
        worth.scores.resize(places, UNKNOWN);
        match journal.entries_since(worth.then) {
            Some(changed) => changed.iter().for_each(|place| worth.forget(*place)),
            None => worth.clear(),
        }
        worth.then = journal.now();
        worth
    }

    pub fn put(&mut self, worth: NodeScores) {
        self.0.push(worth);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_holds_for_equal_pods_until_the_node_changes() {
        let pod = |name: &str, cpu: &str| {
            let text = format!(
                r#"{{"metadata": {{"name": "{name}"}}, "spec": {{"containers": [{{"resources": {{"requests": {{"cpu": "{cpu}"}}}}}}]}}}}"#
            );
            Arc::new(PodInfo::new(Arc::new(codec::Codec::decode(text.as_bytes()).unwrap())))
        };
        let (mut score_cache, mut journal) = (ScoreCache::default(), Journal::default());
        let mut worth = score_cache.take(&pod("a", "1"), requests_the_same, &journal, 2);
        assert_eq!((worth.of(0), worth.of(1)), (None, None));
        (0..2).for_each(|place| worth.set(place, 7));
        score_cache.put(worth);
        journal.note(1);
        let other = score_cache.take(&pod("b", "2"), requests_the_same, &journal, 3);
        assert_eq!(other.of(0), None);
        score_cache.put(other);
        let again = score_cache.take(&pod("c", "1"), requests_the_same, &journal, 3);
        assert_eq!((again.of(0), again.of(1), again.of(2)), (Some(7), None, None));

        for cpu in 3..3 * KEPT {
            let mut reused = score_cache.take(&pod("d", &cpu.to_string()), requests_the_same, &journal, 3);
            assert_eq!((reused.of(0), reused.of(1)), (None, None));
            (0..cpu % 5).for_each(|_| reused.set(0, 7));
            reused.set(1, 7);
            score_cache.put(reused);
        }
    }
}

//! Which nodes changed, in order: who has looked at all of them needs to look at these only.

/// Changes that are remembered at least.
const KEPT: usize = 4096;

#[derive(Default)]
pub struct Journal {
    /// How many changes were forgotten.
    forgotten: u64,
    places: Vec<u32>,
}

impl Journal {
    pub fn note(&mut self, place: u32) {
        if self.places.len() == 2 * KEPT {
            self.places.drain(..KEPT);
            self.forgotten += KEPT as u64;
        }
        self.places.push(place);
    }

    /// How many changes there were.
    pub fn now(&self) -> u64 {
        self.forgotten + self.places.len() as u64
    }

    /// As [`Self::since`], but in the order of the changes and with duplicates.
    pub fn entries_since(&self, then: u64) -> Option<&[u32]> {
        self.places.get(usize::try_from(then.checked_sub(self.forgotten)?).ok()?..)
    }

    /// The places of the nodes that changed since `then`, each once, sorted; `None`: too many to know.
    pub fn since(&self, then: u64) -> Option<Vec<u32>> {
        let mut changed = self.entries_since(then)?.to_vec();
        changed.sort_unstable();
        changed.dedup();
        Some(changed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_changed_since() {
        let mut journal = Journal::default();
        [5, 3, 5].into_iter().for_each(|place| journal.note(place));
        assert_eq!((journal.since(0), journal.since(2), journal.since(3)), (Some(vec![3, 5]), Some(vec![5]), Some(vec![])));
        let then = journal.now();
        (0..KEPT as u32).for_each(|place| journal.note(place));
        assert_eq!(journal.since(then).map(|changed| changed.len()), Some(KEPT));
        (0..KEPT as u32).for_each(|place| journal.note(place));
        assert_eq!(journal.since(0), None);
        assert_eq!(journal.now(), 3 + 2 * KEPT as u64);
    }
}

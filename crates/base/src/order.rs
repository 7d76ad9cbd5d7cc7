//! Stable sorting with one piece of code for all lists. `sort_by` and its kin make some kilobytes for each place that calls them; they are for where sorting
//! is the work.

use std::cmp::Ordering;

/// As the methods of slices that have `sort` in their names.
pub trait Order<T> {
    fn order_by(&mut self, compare: impl FnMut(&T, &T) -> Ordering);

    fn order_by_key<K: Ord>(&mut self, mut key: impl FnMut(&T) -> K) {
        self.order_by(|one, other| key(one).cmp(&key(other)));
    }

    fn order_by_cached_key<K: Ord>(&mut self, key: impl FnMut(&T) -> K);

    fn order(&mut self)
    where
        T: Ord,
    {
        self.order_by(T::cmp);
    }
}

impl<T> Order<T> for [T] {
    fn order_by(&mut self, mut compare: impl FnMut(&T, &T) -> Ordering) {
        let sources = sources(self.len(), &mut |one, other| compare(&self[one], &self[other]));
        arrange(sources, &mut |one, other| self.swap(one, other));
    }

    fn order_by_cached_key<K: Ord>(&mut self, key: impl FnMut(&T) -> K) {
        let keys: Vec<K> = self.iter().map(key).collect();
        let sources = sources(keys.len(), &mut |one, other| keys[one].cmp(&keys[other]));
        arrange(sources, &mut |one, other| self.swap(one, other));
    }
}

/// For each place, where the item is that belongs there. Empty where all is in order.
fn sources(count: usize, compare: &mut dyn FnMut(usize, usize) -> Ordering) -> Vec<usize> {
    if (1..count).all(|at| compare(at - 1, at).is_le()) {
        return Vec::new();
    }
    let mut sources: Vec<usize> = (0..count).collect();
    sources.sort_by(|&one, &other| compare(one, other));
    sources
}

/// Goes once round each circle of places that give their items to each other.
fn arrange(mut sources: Vec<usize>, swap: &mut dyn FnMut(usize, usize)) {
    for first in 0..sources.len() {
        let mut at = first;
        loop {
            let source = std::mem::replace(&mut sources[at], at);
            if source == first {
                break;
            }
            swap(at, source);
            at = source;
        }
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{Rng, SeedableRng};

    use super::*;

    #[test]
    fn lists_end_as_a_stable_sort_leaves_them() {
        let mut random = StdRng::seed_from_u64(1);
        for count in (0..40).chain([1000]) {
            for _ in 0..20 {
                let given: Vec<(u8, usize)> = (0..count).map(|at| (random.random_range(0..6), at)).collect();
                let (mut wanted, mut by_key, mut cached, mut whole) = (given.clone(), given.clone(), given.clone(), given);
                wanted.sort_by_key(|item| item.0);
                by_key.order_by_key(|item| item.0);
                cached.order_by_cached_key(|item| item.0);
                whole.order();
                assert_eq!([&by_key, &cached, &whole], [&wanted; 3]);
            }
        }
    }
}

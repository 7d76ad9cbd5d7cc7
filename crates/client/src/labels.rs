//! Indexes from selectors to objects, and from objects to selectors. They store only hashes of labels, so they return candidates that the
//! caller must still match.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, Hash};

use api::selector::{Operator, Requirement};
use base::hash::{HashMap, RandomState};

pub type Labels = BTreeMap<String, String>;

/// A multiset of IDs for each combination of namespace, label key and value.
struct Buckets<T> {
    hasher: RandomState,
    buckets: HashMap<u64, HashMap<T, u32>>,
}

impl<T> Default for Buckets<T> {
    fn default() -> Self {
        Self { hasher: RandomState::default(), buckets: HashMap::default() }
    }
}

impl<T: Hash + Ord + Clone> Buckets<T> {
    fn hash(&self, namespace: &str, key: &str, value: &str) -> u64 {
        self.hasher.hash_one((namespace, key, value))
    }

    fn insert(&mut self, hash: u64, id: T) {
        *self.buckets.entry(hash).or_default().entry(id).or_default() += 1;
    }

    fn remove(&mut self, hash: u64, id: &T) {
        let Some(bucket) = self.buckets.get_mut(&hash) else { return };
        match bucket.get_mut(id) {
            Some(count @ 2..) => *count -= 1,
            _ => _ = bucket.remove(id),
        }
        if bucket.is_empty() {
            self.buckets.remove(&hash);
        }
    }

    /// The buckets of the equality requirement with the fewest entries. This avoids labels that every application has.
    fn narrowest(&self, namespace: &str, requirements: &[Requirement]) -> Option<Vec<u64>> {
        let equalities = requirements.iter().filter(|requirement| requirement.operator == Operator::In);
        let hashes = equalities.map(|one| one.values.iter().map(|value| self.hash(namespace, &one.key, value)).collect::<Vec<_>>());
        hashes.min_by_key(|hashes| hashes.iter().filter_map(|hash| self.buckets.get(hash)).map(HashMap::len).sum::<usize>())
    }

    fn union(&self, hashes: impl IntoIterator<Item = u64>) -> Vec<T> {
        let mut ids: Vec<T> = hashes.into_iter().filter_map(|hash| self.buckets.get(&hash)).flat_map(HashMap::keys).cloned().collect();
        crate::visits::add(ids.len());
        ids.sort_unstable();
        ids.dedup();
        ids
    }
}

/// Finds the objects that a selector may match. Several objects can share an ID, such as that of their node.
#[derive(Default)]
pub struct LabelIndex(Buckets<u32>);

impl LabelIndex {
    pub fn insert(&mut self, id: u32, namespace: &str, labels: Option<&Labels>) {
        labels.into_iter().flatten().for_each(|(key, value)| self.0.insert(self.0.hash(namespace, key, value), id));
    }

    pub fn remove(&mut self, id: u32, namespace: &str, labels: Option<&Labels>) {
        labels.into_iter().flatten().for_each(|(key, value)| self.0.remove(self.0.hash(namespace, key, value), &id));
    }

    /// Sorted. `None`: no requirement names a label's value, so any object may match.
    pub fn candidates(&self, namespace: &str, requirements: &[Requirement]) -> Option<Vec<u32>> {
        self.0.narrowest(namespace, requirements).map(|hashes| self.0.union(hashes))
    }
}

/// Finds the selectors that may match an object. Each is stored under one of its requirements, or else under the empty label.
pub struct SelectorIndex<T> {
    buckets: Buckets<T>,
    anchors: HashMap<T, Vec<u64>>,
}

impl<T> Default for SelectorIndex<T> {
    fn default() -> Self {
        Self { buckets: Buckets::default(), anchors: HashMap::default() }
    }
}

impl<T: Hash + Ord + Clone> SelectorIndex<T> {
    /// Replaces an earlier selector with this ID.
    pub fn insert(&mut self, id: T, namespace: &str, requirements: &[Requirement]) {
        self.remove(&id);
        let hashes = self.buckets.narrowest(namespace, requirements).unwrap_or_else(|| vec![self.buckets.hash(namespace, "", "")]);
        hashes.iter().for_each(|hash| self.buckets.insert(*hash, id.clone()));
        self.anchors.insert(id, hashes);
    }

    pub fn remove(&mut self, id: &T) {
        self.anchors.remove(id).into_iter().flatten().for_each(|hash| self.buckets.remove(hash, id));
    }

    /// Sorted.
    pub fn candidates(&self, namespace: &str, labels: Option<&Labels>) -> Vec<T> {
        if self.anchors.is_empty() {
            return Vec::new();
        }
        let hashes = labels.into_iter().flatten().map(|(key, value)| self.buckets.hash(namespace, key, value));
        self.buckets.union(hashes.chain([self.buckets.hash(namespace, "", "")]))
    }
}

#[cfg(test)]
mod tests {
    use api::selector::Selector;

    use super::*;

    fn labels(name: u32) -> Labels {
        [("group".into(), "load".into()), ("name".into(), name.to_string())].into()
    }

    #[test]
    fn objects_are_found_by_their_rarest_label() {
        let mut index = LabelIndex::default();
        (0..100).chain([7]).for_each(|id| index.insert(id, "n", Some(&labels(id))));
        let find = |index: &LabelIndex, namespace, text| index.candidates(namespace, Selector::parse(text).unwrap().requirements());
        assert_eq!(find(&index, "n", "group=load,name in (7,9)"), Some(vec![7, 9]));
        assert_eq!(find(&index, "other", "name=7"), Some(vec![]));
        assert_eq!(find(&index, "n", "name!=7"), None);
        for left in [vec![7], vec![]] {
            index.remove(7, "n", Some(&labels(7)));
            assert_eq!(find(&index, "n", "name=7"), Some(left));
        }
    }

    #[test]
    fn selectors_do_not_pile_up_under_a_common_label() {
        let mut index = SelectorIndex::default();
        (0..100).for_each(|id| index.insert(id, "n", Selector::from_map(&labels(id)).requirements()));
        assert_eq!(index.candidates("n", Some(&labels(7))), [0, 7]);
        index.insert(7, "n", Selector::parse("!name").unwrap().requirements());
        assert_eq!(index.candidates("n", None), [7]);
        (0..100).for_each(|id| index.remove(&id));
        assert!(index.buckets.buckets.is_empty());
    }
}

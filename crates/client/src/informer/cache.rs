//! The objects of one collection by namespace and name, with indexes. A change goes in, what it means for readers comes out. No I/O.

use std::hash::BuildHasher;

use api::meta::v1::ObjectMeta;
use api::selector::Selector;
use base::hash::{HashMap, HashSet, RandomState};
use hashbrown::HashTable;
use slab::Slab;

use super::{AnyDelta, Delta};
use crate::erased::{AnyArc, AnyObject};
use crate::labels::{LabelIndex, SelectorIndex};
use crate::visits;

/// An object keeps its place while it exists: most changes touch no table of names and no index.
type SlotIndex = usize;

#[derive(Default)]
pub(super) struct Cache {
    objects: Slab<AnyArc>,
    /// By namespace, then by the name that the object itself has.
    names: HashMap<String, HashTable<SlotIndex>>,
    hasher: RandomState,
    indexes: Vec<Index>,
    labels: Option<LabelIndex>,
    selectors: Option<(SelectorOf, SelectorIndex<SlotIndex>)>,
    /// While a list runs over a filled cache: what it has named so far.
    listed: Option<HashSet<SlotIndex>>,
}

/// Names the entries under which an index has an object.
pub(super) type Values = Box<dyn Fn(&dyn AnyObject) -> Vec<String> + Send + Sync>;

pub(super) type SelectorOf = Box<dyn Fn(&dyn AnyObject) -> Option<Selector> + Send + Sync>;

struct Index {
    name: &'static str,
    values: Values,
    entries: HashMap<String, HashSet<SlotIndex>>,
}

impl Cache {
    fn find(&self, namespace: &str, name: &str) -> Option<SlotIndex> {
        self.names.get(namespace)?.find(self.hasher.hash_one(name), |place| name_of(&self.objects[*place]) == name).copied()
    }

    pub fn get(&self, namespace: &str, name: &str) -> Option<&AnyArc> {
        self.find(namespace, name).map(|place| &self.objects[place])
    }

    pub fn iter(&self) -> impl Iterator<Item = &AnyArc> {
        visits::add(self.len());
        self.objects.iter().map(|(_, object)| object)
    }

    pub fn iter_in(&self, namespace: &str) -> impl Iterator<Item = &AnyArc> {
        visits::add(self.len_in(namespace));
        self.names.get(namespace).into_iter().flatten().map(|place| &self.objects[*place])
    }

    pub fn len(&self) -> usize {
        self.objects.len()
    }

    pub fn add_index(&mut self, name: &'static str, values: Values) {
        if self.indexes.iter().any(|index| index.name == name) {
            return;
        }
        let mut index = Index { name, values, entries: HashMap::default() };
        self.objects.iter().for_each(|(place, object)| index.change(place, None, Some(object)));
        self.indexes.push(index);
    }

    pub fn len_in(&self, namespace: &str) -> usize {
        self.names.get(namespace).map_or(0, HashTable::len)
    }

    pub fn slots(&self, name: &str, value: &str) -> Option<&HashSet<SlotIndex>> {
        self.indexes.iter().find(|index| index.name == name)?.entries.get(value)
    }

    pub fn by_index(&self, name: &str, value: &str) -> Vec<AnyArc> {
        let Some(places) = self.slots(name, value) else { return Vec::new() };
        visits::add(places.len());
        places.iter().map(|place| self.objects[*place].clone()).collect()
    }

    pub fn has_label_index(&self) -> bool {
        self.labels.is_some()
    }

    pub fn index_labels(&mut self) {
        self.labels.get_or_insert_with(|| {
            let mut index = LabelIndex::default();
            self.objects.iter().for_each(|(place, object)| index.insert(place as u32, namespace_of(object), object.meta().labels.as_ref()));
            index
        });
    }

    pub fn select(&self, namespace: &str, selector: &Selector) -> Vec<AnyArc> {
        let matches = |object: &&AnyArc| namespace_of(object) == namespace && selector.matches_opt(object.meta().labels.as_ref());
        match self.labels.as_ref().and_then(|index| index.candidates(namespace, selector.requirements())) {
            Some(places) => places.into_iter().map(|place| &self.objects[place as usize]).filter(matches).cloned().collect(),
            None => self.iter_in(namespace).filter(matches).cloned().collect(),
        }
    }

    pub fn index_selectors(&mut self, selector_of: SelectorOf) {
        self.selectors.get_or_insert_with(|| {
            let mut index = SelectorIndex::default();
            for (place, object) in &self.objects {
                if let Some(selector) = selector_of(&**object) {
                    index.insert(place, namespace_of(object), selector.requirements());
                }
            }
            (selector_of, index)
        });
    }

    pub fn selecting(&self, target: &ObjectMeta) -> Vec<AnyArc> {
        let Some((selector_of, index)) = &self.selectors else { return Vec::new() };
        let (namespace, labels) = (target.namespace.as_deref().unwrap_or_default(), target.labels.as_ref());
        let matches = |object: &AnyArc| {
            namespace_of(object) == namespace && selector_of(&**object).is_some_and(|selector| selector.matches_opt(labels))
        };
        index.candidates(namespace, labels).into_iter().map(|place| self.objects[place].clone()).filter(matches).collect()
    }

    fn reindex(&mut self, place: SlotIndex, old: Option<&AnyArc>, new: Option<&AnyArc>) {
        self.indexes.iter_mut().for_each(|index| index.change(place, old, new));
        let [before, after] = [old, new].map(|object| object.and_then(|object| object.meta().labels.as_ref()));
        let namespace = old.or(new).map_or("", namespace_of);
        if let Some(index) = self.labels.as_mut().filter(|_| before != after) {
            index.remove(place as u32, namespace, before);
            index.insert(place as u32, namespace, after);
        }
        if let Some((selector_of, index)) = &mut self.selectors {
            match new.and_then(|object| selector_of(&**object)) {
                Some(selector) => index.insert(place, namespace, selector.requirements()),
                None => index.remove(&place),
            }
        }
    }

    pub fn begin_list(&mut self) {
        self.listed = (!self.objects.is_empty()).then(HashSet::default);
    }

    /// Removes what the list has not named.
    pub fn end_list(&mut self) -> Vec<AnyDelta> {
        let Some(listed) = self.listed.take().filter(|_| !base::simulation::injected_bug("relist-keeps-deleted")) else {
            return Vec::new();
        };
        let gone: Vec<SlotIndex> = self.objects.iter().map(|(place, _)| place).filter(|place| !listed.contains(place)).collect();
        gone.into_iter().map(|place| Delta::Deleted(self.remove(place))).collect()
    }

    pub fn apply(&mut self, object: AnyArc) -> Vec<AnyDelta> {
        let known = self.find(namespace_of(&object), name_of(&object));
        let place = known.unwrap_or_else(|| self.insert(&object));
        if let Some(listed) = &mut self.listed {
            listed.insert(place);
        }
        if known.is_none() {
            return vec![Delta::Added(object)];
        }
        if same_version(&self.objects[place], &object) {
            return Vec::new();
        }
        let old = std::mem::replace(&mut self.objects[place], object.clone());
        self.reindex(place, Some(&old), Some(&object));
        if old.meta().uid == object.meta().uid {
            vec![Delta::Updated { old, new: object }]
        } else {
            vec![Delta::Deleted(old), Delta::Added(object)]
        }
    }

    /// Removes the object; `object` is its last state.
    pub fn delete(&mut self, object: AnyArc) -> Vec<AnyDelta> {
        let Some(place) = self.find(namespace_of(&object), name_of(&object)) else { return Vec::new() };
        self.remove(place);
        vec![Delta::Deleted(object)]
    }

    fn insert(&mut self, object: &AnyArc) -> SlotIndex {
        let place = self.objects.insert(object.clone());
        let hash = |place: &SlotIndex| self.hasher.hash_one(name_of(&self.objects[*place]));
        self.names.entry_ref(namespace_of(object)).or_default().insert_unique(hash(&place), place, hash);
        self.reindex(place, None, Some(object));
        place
    }

    fn remove(&mut self, place: SlotIndex) -> AnyArc {
        let old = self.objects.remove(place);
        if let Some(names) = self.names.get_mut(namespace_of(&old)) {
            if let Ok(entry) = names.find_entry(self.hasher.hash_one(name_of(&old)), |own| *own == place) {
                entry.remove();
            }
            if names.is_empty() {
                self.names.remove(namespace_of(&old));
            }
        }
        self.reindex(place, Some(&old), None);
        old
    }
}

impl Index {
    fn change(&mut self, place: SlotIndex, old: Option<&AnyArc>, new: Option<&AnyArc>) {
        let [old, new] = [old, new].map(|object| object.map(|object| (self.values)(&**object)).unwrap_or_default());
        if old == new {
            return;
        }
        for value in old {
            if let Some(places) = self.entries.get_mut(&value) {
                places.remove(&place);
                if places.is_empty() {
                    self.entries.remove(&value);
                }
            }
        }
        for value in new {
            self.entries.entry(value).or_default().insert(place);
        }
    }
}

fn namespace_of(object: &AnyArc) -> &str {
    object.meta().namespace.as_deref().unwrap_or_default()
}

fn name_of(object: &AnyArc) -> &str {
    object.meta().name.as_deref().unwrap_or_default()
}

fn same_version(old: &AnyArc, new: &AnyArc) -> bool {
    let (old, new) = (old.meta(), new.meta());
    old.resource_version.is_some() && old.resource_version == new.resource_version && old.uid == new.uid
}

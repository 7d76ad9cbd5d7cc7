//! The objects of one collection by namespace and name, with indexes. A change goes in, what it means for readers comes out. No I/O.

use std::hash::BuildHasher;

use base::hash::{HashMap, HashSet, RandomState};
use hashbrown::HashTable;
use slab::Slab;

use super::{AnyDelta, Delta};
use crate::erased::{AnyArc, AnyObject};

/// An object keeps its place while it exists: most changes touch no table of names and no index.
type SlotIndex = usize;

#[derive(Default)]
pub(super) struct Cache {
    objects: Slab<AnyArc>,
    /// By namespace, then by the name that the object itself has.
    names: HashMap<String, HashTable<SlotIndex>>,
    hasher: RandomState,
    indexes: Vec<Index>,
    /// While a list runs over a filled cache: what it has named so far.
    listed: Option<HashSet<SlotIndex>>,
}

/// Names the entries under which an index has an object.
pub(super) type Values = Box<dyn Fn(&dyn AnyObject) -> Vec<String> + Send + Sync>;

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
        self.objects.iter().map(|(_, object)| object)
    }

    pub fn iter_in(&self, namespace: &str) -> impl Iterator<Item = &AnyArc> {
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

    pub fn by_index(&self, name: &str, value: &str) -> Vec<AnyArc> {
        let places = self.indexes.iter().find(|index| index.name == name).and_then(|index| index.entries.get(value));
        places.map(|places| places.iter().map(|place| self.objects[*place].clone()).collect()).unwrap_or_default()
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
        self.indexes.iter_mut().for_each(|index| index.change(place, Some(&old), Some(&object)));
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
        self.indexes.iter_mut().for_each(|index| index.change(place, None, Some(object)));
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
        self.indexes.iter_mut().for_each(|index| index.change(place, Some(&old), None));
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

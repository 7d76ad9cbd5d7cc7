//! The objects of one collection by namespace and name, with indexes. A change goes in, what it means for readers comes out. No I/O.

use hashbrown::{HashMap, HashSet};

use super::{AnyDelta, Delta};
use crate::erased::{AnyArc, AnyObject};
use crate::meta::ObjectKey;

#[derive(Default)]
pub(super) struct Cache {
    objects: HashMap<String, HashMap<String, AnyArc>>,
    len: usize,
    indexes: Vec<Index>,
    /// While a list runs over a filled cache: what it has named so far.
    listed: Option<HashSet<ObjectKey>>,
}

/// Names the entries under which an index has an object.
pub(super) type Values = Box<dyn Fn(&dyn AnyObject) -> Vec<String> + Send + Sync>;

struct Index {
    name: &'static str,
    values: Values,
    entries: HashMap<String, HashMap<ObjectKey, AnyArc>>,
}

impl Cache {
    pub fn get(&self, namespace: &str, name: &str) -> Option<&AnyArc> {
        self.objects.get(namespace)?.get(name)
    }

    pub fn iter(&self) -> impl Iterator<Item = &AnyArc> {
        self.objects.values().flat_map(|names| names.values())
    }

    pub fn iter_in(&self, namespace: &str) -> impl Iterator<Item = &AnyArc> {
        self.objects.get(namespace).into_iter().flat_map(|names| names.values())
    }

    pub fn len(&self) -> usize {
        self.len
    }

    pub fn add_index(&mut self, name: &'static str, values: Values) {
        if self.indexes.iter().any(|index| index.name == name) {
            return;
        }
        let mut index = Index { name, values, entries: HashMap::new() };
        for object in self.objects.values().flat_map(|names| names.values()) {
            index.insert(object);
        }
        self.indexes.push(index);
    }

    pub fn by_index(&self, name: &str, value: &str) -> Vec<AnyArc> {
        let entries = self.indexes.iter().find(|index| index.name == name).and_then(|index| index.entries.get(value));
        entries.map(|objects| objects.values().cloned().collect()).unwrap_or_default()
    }

    pub fn begin_list(&mut self) {
        self.listed = (self.len > 0).then(HashSet::new);
    }

    /// Removes what the list has not named.
    pub fn end_list(&mut self) -> Vec<AnyDelta> {
        let Some(listed) = self.listed.take() else { return Vec::new() };
        let gone: Vec<ObjectKey> = self.iter().map(key_of).filter(|key| !listed.contains(key)).collect();
        gone.iter().filter_map(|key| self.remove(key)).map(Delta::Deleted).collect()
    }

    pub fn apply(&mut self, object: AnyArc) -> Vec<AnyDelta> {
        let key = key_of(&object);
        let old = self.get(&key.namespace, &key.name).cloned();
        if let Some(listed) = &mut self.listed {
            listed.insert(key.clone());
        }
        let delta = match old {
            None => vec![Delta::Added(object.clone())],
            Some(old) if same_version(&old, &object) => return Vec::new(),
            Some(old) if old.meta().uid != object.meta().uid => vec![Delta::Deleted(old), Delta::Added(object.clone())],
            Some(old) => vec![Delta::Updated { old, new: object.clone() }],
        };
        self.insert(key, object);
        delta
    }

    /// Removes the object; `object` is its last state.
    pub fn delete(&mut self, object: AnyArc) -> Vec<AnyDelta> {
        match self.remove(&key_of(&object)) {
            Some(_) => vec![Delta::Deleted(object)],
            None => Vec::new(),
        }
    }

    fn insert(&mut self, key: ObjectKey, object: AnyArc) {
        let old = self.objects.entry_ref(&key.namespace).or_default().insert(key.name, object.clone());
        self.len += usize::from(old.is_none());
        for index in &mut self.indexes {
            if let Some(old) = &old {
                index.remove(old);
            }
            index.insert(&object);
        }
    }

    fn remove(&mut self, key: &ObjectKey) -> Option<AnyArc> {
        let names = self.objects.get_mut(&key.namespace)?;
        let old = names.remove(&key.name)?;
        if names.is_empty() {
            self.objects.remove(&key.namespace);
        }
        self.len -= 1;
        for index in &mut self.indexes {
            index.remove(&old);
        }
        Some(old)
    }
}

impl Index {
    fn insert(&mut self, object: &AnyArc) {
        for value in (self.values)(&**object) {
            self.entries.entry(value).or_default().insert(key_of(object), object.clone());
        }
    }

    fn remove(&mut self, object: &AnyArc) {
        let key = key_of(object);
        for value in (self.values)(&**object) {
            if let Some(objects) = self.entries.get_mut(&value) {
                objects.remove(&key);
                if objects.is_empty() {
                    self.entries.remove(&value);
                }
            }
        }
    }
}

fn key_of(object: &AnyArc) -> ObjectKey {
    ObjectKey::of_meta(object.meta())
}

fn same_version(old: &AnyArc, new: &AnyArc) -> bool {
    let (old, new) = (old.meta(), new.meta());
    old.resource_version.is_some() && old.resource_version == new.resource_version && old.uid == new.uid
}

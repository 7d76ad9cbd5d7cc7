//! A read handle on the cache for authentication, authorization, admission and effects: typed, decoded on demand.

use std::any::{Any, TypeId};
use std::collections::BTreeMap;
use std::sync::Arc;

use api::StatusError;
use hashbrown::HashMap;
use kinds::Kind;
use parking_lot::Mutex;
use store::{KeyRange, Kv, RangeRequest};

use super::{Cache, Collection, Entry, store_error};
use crate::table::Table;

/// Objects that are asked for by each write, such as its namespace, are decoded once. Of one kind no more are remembered than so many bytes of JSON
/// make: they stay when they are deleted, and a definition decoded is twenty times as large.
const REMEMBERED: usize = 1 << 20;
/// Nor those of longer lists.
const SHORT: usize = 32;

/// By key, at their revision.
#[derive(Default)]
struct Remembered {
    objects: HashMap<Box<str>, (i64, Arc<dyn Any + Send + Sync>)>,
    bytes: usize,
}

impl Remembered {
    fn keep(&mut self, entry: &Entry, object: Arc<dyn Any + Send + Sync>) {
        if self.bytes > REMEMBERED {
            *self = Self::default();
        }
        self.bytes += entry.size();
        self.objects.insert(entry.key.clone(), (entry.revision, object));
    }
}

/// By type.
#[derive(Default)]
pub(super) struct Decoded(Mutex<HashMap<TypeId, Remembered>>);

/// Cheap to clone. Kinds are found by their `INFO`; a kind without a row in the table holds nothing.
#[derive(Clone)]
pub struct Objects {
    pub(crate) cache: Arc<Cache>,
    pub(crate) table: Arc<Table>,
}

impl Objects {
    pub(crate) fn collection<K: Kind>(&self) -> Option<&Arc<Collection>> {
        let info = K::INFO;
        self.table
            .find(info.group, info.version, info.resource)
            .or_else(|| self.table.find_stored(info.group, info.resource))?
            .collection
            .as_ref()
    }

    fn decode<K: Kind>(json: &[u8]) -> Option<K> {
        K::decode(json).inspect_err(|error| tracing::error!(kind = K::INFO.kind, %error, "a stored object cannot be decoded")).ok()
    }

    fn remembered<K: Kind>(&self, entry: &Entry) -> Option<Arc<K>> {
        let known = self.cache.decoded.0.lock().get(&TypeId::of::<K>()).and_then(|known| known.objects.get(&entry.key).cloned());
        if let Some((_, object)) = known.filter(|(revision, _)| *revision == entry.revision) {
            return object.downcast().ok();
        }
        let object = Arc::new(Self::decode::<K>(&entry.json())?);
        self.cache.decoded.0.lock().entry(TypeId::of::<K>()).or_default().keep(entry, object.clone());
        Some(object)
    }

    /// All rows as they are now, custom ones included.
    pub(crate) fn rows(&self) -> Arc<Table> {
        self.cache.tables.now()
    }

    /// What a kind is, custom ones included.
    pub fn info_of(&self, group: &str, version: &str, kind: &str) -> Option<&'static kinds::KindInfo> {
        let table = self.rows();
        table.all().iter().map(|resource| resource.info()).find(|info| (info.group, info.version, info.kind) == (group, version, kind))
    }

    /// From the cache, which may be some milliseconds behind.
    pub fn get<K: Kind>(&self, namespace: Option<&str>, name: &str) -> Option<Arc<K>> {
        self.remembered(&*self.collection::<K>()?.get(&key(namespace, name))?)
    }

    /// As `get`, but only its labels whose keys begin so: nothing is decoded for them.
    pub fn labels<K: Kind>(&self, namespace: Option<&str>, name: &str, prefix: &str) -> Option<BTreeMap<String, String>> {
        let entry = self.collection::<K>()?.get(&key(namespace, name))?;
        Some(entry.labels().filter(|(key, _)| key.starts_with(prefix)).map(|(key, value)| (key.to_owned(), value.to_owned())).collect())
    }

    /// All objects of a namespace, or of all; from the cache.
    pub fn list<K: Kind>(&self, namespace: Option<&str>) -> Vec<Arc<K>> {
        let Some(collection) = self.collection::<K>() else { return Vec::new() };
        let prefix = namespace.map(|n| format!("{n}/")).unwrap_or_default();
        let (entries, _) = collection.list(&prefix, &prefix, |_| true, usize::MAX);
        let decode = |entry: &Arc<Entry>| match entries.len() {
            0..=SHORT => self.remembered(entry),
            _ => Self::decode(&entry.json()).map(Arc::new),
        };
        entries.iter().filter_map(decode).collect()
    }

    /// Entries of a namespace, or of all, that `keep` chooses by key, labels and selectable fields, not decoded.
    pub(crate) fn entries<K: Kind>(&self, namespace: Option<&str>, keep: impl FnMut(&Entry) -> bool) -> Vec<Arc<Entry>> {
        let Some(collection) = self.collection::<K>() else { return Vec::new() };
        let prefix = namespace.map(|n| format!("{n}/")).unwrap_or_default();
        collection.list(&prefix, &prefix, keep, usize::MAX).0
    }

    /// Pods by their node, Nodes by a canonical InternalIP, or PersistentVolumes by the `namespace/name` of their claim.
    pub(crate) fn indexed<K: Kind>(&self, value: &str) -> Vec<Arc<Entry>> {
        self.collection::<K>().map_or_else(Vec::new, |collection| collection.indexed(value))
    }

    /// The object of an entry that `entries` gave.
    pub(crate) fn decode_entry<K: Kind>(&self, entry: &Entry) -> Option<K> {
        Self::decode(&entry.json())
    }

    /// The revision of the newest change among the objects of the kind: indexes built on `list` are good while it stays the same.
    pub fn changed<K: Kind>(&self) -> i64 {
        self.collection::<K>().map_or(0, |collection| collection.changed())
    }

    /// Resolves after each change among the objects of the kind. `None` for a kind without a row.
    pub fn subscribe<K: Kind>(&self) -> Option<tokio::sync::watch::Receiver<()>> {
        self.collection::<K>().map(|collection| collection.subscribe())
    }

    /// The newest state, from the store itself.
    pub async fn read<K: Kind>(&self, namespace: Option<&str>, name: &str) -> Result<Option<K>, StatusError> {
        let Some(collection) = self.collection::<K>() else { return Ok(None) };
        let key = key(namespace, name);
        let request = RangeRequest::new(KeyRange::one(format!("{}{key}", collection.prefix)));
        let found = self.cache.source(collection).storage.range(request).await.map_err(|error| store_error(&error))?;
        let Some(kv) = found.kvs.into_iter().next() else { return Ok(None) };
        let entry = collection.entry(&key, kv.mod_revision, kv.value).map_err(StatusError::internal)?;
        K::decode(&entry.json()).map(Some).map_err(StatusError::internal)
    }
}

fn key(namespace: Option<&str>, name: &str) -> String {
    namespace.map_or_else(|| name.to_owned(), |namespace| [namespace, "/", name].concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_objects_that_come_and_go_are_not_kept() {
        let json = bytes::Bytes::from(format!(r#"{{"metadata":{{}},"spec":"{}"}}"#, "x".repeat(133 << 10)));
        let (mut remembered, object) = (Remembered::default(), Arc::new(()));
        for index in 0..450 {
            remembered.keep(&Entry::bare(&index.to_string(), index, json.clone()).unwrap(), object.clone());
            assert!((2..=9).contains(&Arc::strong_count(&object)));
        }
    }
}

//! The rows of the table of kinds as the server runs them: each with the cache that holds its objects. What CustomResourceDefinitions add comes
//! by `crate::definitions`.

use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use api::features::Features;
use hashbrown::HashMap;
use kinds::selecting::SelectableFields;
use kinds::{KindInfo, Row, RowRef};

use crate::cache::Collection;
use crate::conversion::Converter;

/// A row at run time.
pub struct Resource {
    /// Never reused, so a changed CRD does not find the encodings of its old schema.
    pub id: u64,
    pub row: RowRef,
    /// `None` for kinds that are never stored (reviews).
    pub collection: Option<Arc<Collection>>,
    /// `apps/v1`.
    pub api_version: String,
    pub list_kind: String,
    /// What field selectors may name.
    pub fields: SelectableFields,
    /// Where only a webhook can turn its versions into each other.
    pub converter: Option<Arc<Converter>>,
    /// The revision at which its definition changed or went; one for all rows that are made of the same spec.
    pub end: Arc<AtomicI64>,
    /// Of its OpenAPI description; computed on first use.
    pub digest: OnceLock<[u8; 32]>,
}

impl Resource {
    pub fn new(row: RowRef, collection: Option<Arc<Collection>>) -> Self {
        static NEXT_ID: AtomicU64 = AtomicU64::new(0);
        Self {
            id: NEXT_ID.fetch_add(1, Ordering::Relaxed),
            collection,
            api_version: row.info().api_version(),
            list_kind: format!("{}List", row.info().kind),
            fields: SelectableFields::of(&*row),
            converter: None,
            digest: OnceLock::new(),
            end: Arc::new(AtomicI64::new(i64::MAX)),
            row,
        }
    }

    /// From when on it is served no more, or with another schema.
    pub fn ended(&self) -> Option<i64> {
        Some(self.end.load(Ordering::Acquire)).filter(|revision| *revision < i64::MAX)
    }

    pub fn info(&self) -> &'static KindInfo {
        self.row.info()
    }

    /// The row whose version the datastore gets, if that is not the version of the collection.
    pub fn storage_row(&self) -> Option<&'static dyn Row> {
        self.row.in_release()?.storage()
    }

    /// Whether stored bytes are in another version or group than this row's.
    pub fn is_converted(&self) -> bool {
        self.info().stored_as.is_some()
    }
}

/// Never changes: one that knows more rows is a new one, with the same collections.
#[derive(Clone, Default)]
pub struct Table {
    groups: HashMap<&'static str, HashMap<&'static str, HashMap<&'static str, Arc<Resource>>>>,
    all: Vec<Arc<Resource>>,
    /// Those that the built-in rows were made for.
    pub features: Features,
    /// By storage prefix, without `/registry/`.
    collections: base::hash::HashMap<&'static str, Arc<Collection>>,
}

impl Table {
    pub fn new(rows: &[&'static dyn Row]) -> Self {
        let features = rows.first().and_then(|row| row.in_release()).map(|row| row.features().clone());
        let mut table = Self { features: features.unwrap_or_default(), ..Self::default() };
        for row in rows {
            let info = row.info();
            let stored = info.stored_as.map_or(*row, |(group, version, resource)| {
                kinds::find(group, version, resource).expect("stored_as names a row of the table")
            });
            let prefix = stored.info().storage_prefix;
            let collection = (!prefix.is_empty())
                .then(|| table.collections.entry(prefix).or_insert_with(|| Arc::new(Collection::new(stored.into()))).clone());
            table.add(Arc::new(Resource::new((*row).into(), collection)));
        }
        table
    }

    /// One more row, with its collection.
    pub fn add(&mut self, resource: Arc<Resource>) {
        let info = resource.info();
        self.hold(&resource);
        self.all.push(resource.clone());
        self.groups.entry(info.group).or_default().entry(info.version).or_default().insert(info.resource, resource);
    }

    /// Its collection alone.
    pub fn hold(&mut self, resource: &Resource) {
        if let Some(collection) = resource.collection.clone() {
            self.collections.entry(collection.row.info().storage_prefix).or_insert(collection);
        }
    }

    pub fn all(&self) -> &[Arc<Resource>] {
        &self.all
    }

    pub fn find(&self, group: &str, version: &str, resource: &str) -> Option<&Arc<Resource>> {
        self.groups.get(group)?.get(version)?.get(resource)
    }

    /// Any served version of a resource. They share one collection, whose bytes are in the version of the kind's Rust type.
    pub fn find_stored(&self, group: &str, resource: &str) -> Option<&Arc<Resource>> {
        self.groups.get(group)?.values().filter_map(|resources| resources.get(resource)).min_by_key(|resource| resource.id)
    }

    pub fn has_version(&self, group: &str, version: &str) -> bool {
        self.groups.get(group).is_some_and(|versions| versions.contains_key(version))
    }

    pub fn collections(&self) -> impl Iterator<Item = &Arc<Collection>> {
        self.collections.values()
    }

    /// The collection of a key below `/registry/`, with the key's rest: `pods/ns/name` gives (pods, `ns/name`).
    pub fn collection_of<'t, 'k>(&'t self, key: &'k str) -> Option<(&'t Arc<Collection>, &'k str)> {
        let first = key.find('/')?;
        if let Some(found) = self.collections.get(&key[..first]) {
            return Some((found, &key[first + 1..]));
        }
        let second = first + 1 + key[first + 1..].find('/')?;
        self.collections.get(&key[..second]).map(|found| (found, &key[second + 1..]))
    }
}

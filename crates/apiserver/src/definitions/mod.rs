//! CustomResourceDefinitions: each established one adds rows to the table while the server runs, and `keep` establishes them and empties those that
//! are deleted. What is served is still the one pipeline's.

mod finalize;
mod naming;
mod reconciler;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use codec::Codec;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kinds::custom::{CustomRow, rows_of};
use kinds::{Row, RowRef};
use parking_lot::{Mutex, RwLock};
use sha2::{Digest, Sha256};
use store::{Event, EventKind, KeyValue};

pub use reconciler::keep;

use crate::cache::Collection;
use crate::conversion::Converter;
use crate::table::{Resource, Table};

/// Where definitions are in the store.
pub const PREFIX: &str = "/registry/apiextensions.k8s.io/customresourcedefinitions/";

/// The table as it is now: the built-in rows and those of definitions.
pub struct Tables {
    built_in: Arc<Table>,
    now: RwLock<Arc<Table>>,
    defined: Mutex<Defined>,
}

#[derive(Default)]
struct Defined {
    /// By the definition's name.
    served: BTreeMap<String, Served>,
    /// Since the last table was made.
    has_changed: bool,
    /// Rows whose watches are to end when the next table holds, each with its last revision.
    ended: Vec<(Arc<Resource>, i64)>,
}

/// An established definition.
struct Served {
    /// Rows are made again when this changes. It has a digest of the spec, which decoded is twenty times the size of its JSON.
    made_of: ([u8; 32], Option<serde_json::Value>, bool),
    /// The version that is stored, which need not be served.
    stored: Arc<Resource>,
    resources: Vec<Arc<Resource>>,
}

impl Tables {
    pub fn new(built_in: Arc<Table>) -> Self {
        Self { now: RwLock::new(built_in.clone()), built_in, defined: Mutex::default() }
    }

    pub fn now(&self) -> Arc<Table> {
        self.now.read().clone()
    }

    /// Takes over all definitions that the store holds.
    pub fn reset(&self, stored: &[KeyValue]) {
        let mut defined = self.defined.lock();
        let mut gone: BTreeSet<String> = defined.served.keys().cloned().collect();
        for definition in stored.iter().filter_map(decode) {
            gone.remove(name_of(&definition));
            defined.take(&definition, 0, &self.built_in);
        }
        gone.iter().for_each(|name| defined.forget(name, 0));
        drop(defined);
        self.publish();
    }

    /// Takes over one change, which holds after `publish`. Gives the collection if it is new, still empty.
    pub fn learn(&self, event: &Event) -> Option<Arc<Collection>> {
        let mut defined = self.defined.lock();
        let revision = event.kv.mod_revision;
        if event.kind == EventKind::Delete {
            let key = String::from_utf8_lossy(&event.kv.key);
            defined.forget(key.strip_prefix(PREFIX).unwrap_or_default(), revision);
            None
        } else {
            decode(&event.kv).and_then(|definition| defined.take(&definition, revision, &self.built_in))
        }
    }

    pub fn publish(&self) {
        let mut defined = self.defined.lock();
        if !std::mem::take(&mut defined.has_changed) {
            return;
        }
        let mut table = Table::clone(&self.built_in);
        for served in defined.served.values() {
            // The cache follows it while no version is served, too.
            table.hold(&served.stored);
            served.resources.iter().for_each(|resource| table.add(resource.clone()));
        }
        *self.now.write() = Arc::new(table);
        // Afterwards: who comes again must find the new rows.
        for (resource, revision) in defined.ended.drain(..) {
            resource.end.store(revision, Ordering::Release);
            resource.collection.as_ref().inspect(|collection| collection.wake());
        }
    }

    /// The row that reaches the objects of an established definition, whatever is served.
    fn stored(&self, name: &str) -> Option<Arc<Resource>> {
        self.defined.lock().served.get(name).map(|served| served.stored.clone())
    }
}

impl Defined {
    fn forget(&mut self, name: &str, revision: i64) {
        if let Some(served) = self.served.remove(name) {
            self.ended.push((served.stored, revision));
            self.has_changed = true;
        }
    }

    fn take(&mut self, definition: &CustomResourceDefinition, revision: i64, built_in: &Table) -> Option<Arc<Collection>> {
        let name = name_of(definition);
        // Its objects would be those of a built-in resource.
        let overlaps = built_in.collection_of(&format!("{}/{}/", definition.spec.group, definition.spec.names.plural)).is_some();
        if overlaps || !naming::is_true(definition, "Established") {
            self.forget(name, revision);
            return None;
        }
        let accepted = definition.status.as_ref().and_then(|status| serde_json::to_value(&status.accepted_names).ok());
        let made_of = (Sha256::digest(definition.spec.encode()).into(), accepted, definition.metadata.deletion_timestamp.is_some());
        if self.served.get(name).is_some_and(|old| old.made_of == made_of) {
            return None;
        }
        let rows = rows_of(definition);
        let is_owner = |row: &CustomRow| row.info().stored_as.is_some_and(|(_, version, _)| version == row.info().version);
        let owner = RowRef::Defined(rows.iter().find(|(row, _)| is_owner(row))?.0.clone());
        let old = self.served.remove(name);
        let fresh = Arc::new(Collection::new(owner.clone()));
        let kept = old.as_ref().and_then(|old| old.stored.collection.clone()).filter(|kept| kept.field_names == fresh.field_names);
        let is_new = kept.is_none();
        let collection = kept.unwrap_or(fresh);
        let mut stored = Resource { converter: Converter::of(definition), ..Resource::new(owner, Some(collection.clone())) };
        let names = definition.status.as_ref().and_then(|status| status.accepted_names.as_ref());
        if let Some(kind) = names.and_then(|names| names.list_kind.clone()).filter(|kind| !kind.is_empty()) {
            stored.list_kind = kind;
        }
        match old {
            // It is being deleted: watches stay, to see the objects go.
            Some(old) if (&old.made_of.0, &old.made_of.1) == (&made_of.0, &made_of.1) => stored.end = old.stored.end.clone(),
            Some(old) => self.ended.push((old.stored, revision)),
            None => {}
        }
        let served = rows.into_iter().filter(|(row, is_served)| *is_served && !is_taken(built_in, row));
        let resources = served.map(|(row, _)| {
            let resource = Resource::new(RowRef::Defined(row), Some(collection.clone()));
            Arc::new(Resource {
                converter: stored.converter.clone(),
                list_kind: stored.list_kind.clone(),
                end: stored.end.clone(),
                ..resource
            })
        });
        let resources = resources.collect();
        self.served.insert(name.to_owned(), Served { made_of, resources, stored: Arc::new(stored) });
        self.has_changed = true;
        is_new.then_some(collection)
    }
}

/// A built-in resource keeps its path. Metrics do not: upstream has none there.
fn is_taken(built_in: &Table, row: &CustomRow) -> bool {
    let info = row.info();
    info.group != crate::resource_metrics::GROUP && built_in.find(info.group, info.version, info.resource).is_some()
}

fn name_of(definition: &CustomResourceDefinition) -> &str {
    definition.metadata.name.as_deref().unwrap_or_default()
}

fn decode(kv: &KeyValue) -> Option<CustomResourceDefinition> {
    match CustomResourceDefinition::decode(&kv.value) {
        Ok(definition) => Some(definition),
        Err(error) => {
            tracing::error!(key = %String::from_utf8_lossy(&kv.key), %error, "cannot read a stored CRD; it is not served");
            None
        }
    }
}

/// Now, in whole seconds as the API has them.
pub fn now() -> api::meta::v1::Time {
    let now = base::clock::now();
    api::meta::v1::Time(jiff::Timestamp::from_second(now.as_second()).unwrap_or(now))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn changed(revision: i64) -> Event {
        let schema = json!({"type": "object", "description": format!("the {revision}th"), "properties": {"spec": {"type": "object"}}});
        let (names, key) = (json!({"plural": "boats", "kind": "Boat"}), format!("{PREFIX}boats.sea.example.com"));
        let definition = json!({
            "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition", "metadata": {"name": "boats.sea.example.com"},
            "spec": {"group": "sea.example.com", "scope": "Namespaced", "names": names,
                "versions": [{"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": schema}}]},
            "status": {"acceptedNames": names, "storedVersions": ["v1"], "conditions": [{"type": "Established", "status": "True"}]}
        });
        let kv = KeyValue { key: key.into(), value: definition.to_string().into(), mod_revision: revision, ..KeyValue::default() };
        Event { kind: EventKind::Put, kv, prev_kv: None }
    }

    #[test]
    fn what_a_definition_was_before_is_freed() {
        let tables = Tables::new(Arc::new(Table::new(&[])));
        let rows = (1..=1000).map(|revision| {
            tables.learn(&changed(revision));
            tables.publish();
            match &tables.now().find("sea.example.com", "v1", "boats").unwrap().row {
                RowRef::Defined(row) => Arc::downgrade(row),
                RowRef::BuiltIn(_) => panic!("it is a definition's"),
            }
        });
        let rows: Vec<_> = rows.collect();
        // The collection still has the row that it was made for.
        assert_eq!(rows.iter().filter(|row| row.strong_count() > 0).count(), 2);
    }
}

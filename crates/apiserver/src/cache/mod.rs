//! The watch cache: every stored object, fed by one watch of each store. Reads ask it whether it has reached a revision. Must not write.

mod collection;
mod consistency;
mod difference;
mod encodings;
mod entry;
mod history;
mod index;
mod metrics;
mod objects;
mod packed;
mod segments;
mod source;
mod texts;
mod wakes;

use std::sync::Arc;
use std::time::Duration;

use api::{Reason, StatusError};
use bytes::Bytes;
use futures::{FutureExt, StreamExt, TryStreamExt};
use hashbrown::HashMap;
use store::{Event as StoreEvent, EventKind as StoreEventKind, KeyRange, KeyValue, Kv, KvError, RangeRequest, Watch, WatchRequest};

pub use collection::{Broken, Change, Collection, Page, Search};
pub use encodings::Encoding;
pub use entry::{Entry, is_unreadable, unreadable};
pub use history::{Event, EventKind, TooOld};
pub use index::NODE_NAME;
pub use objects::Objects;
pub use packed::Packed;
pub use segments::Segments;
pub use source::{Source, too_large};
pub use wakes::{Subscription, Topic};

use crate::definitions::{self, Tables};
use crate::storage::Storage;
use crate::table::Table;

pub const ROOT: &str = "/registry/";
const PAGE: usize = 1000;
const PAGES_AT_ONCE: usize = 4;
const KEYS_AT_ONCE: usize = 20 * PAGE;
const TRIM_EVERY: Duration = Duration::from_secs(30);

type Indexed = (Arc<Collection>, Result<Entry, Broken>);

pub struct Cache {
    tables: Arc<Tables>,
    main: Arc<Source>,
    /// Stores of single resources, each with the prefixes of their collections.
    others: Vec<(Vec<String>, Arc<Source>)>,
    decoded: objects::Decoded,
    checks: consistency::Checks,
}

impl Cache {
    /// `others` hold the collections with these prefixes, `main` all else.
    pub fn new(main: Arc<Storage>, others: Vec<(Vec<String>, Arc<Storage>)>, tables: Arc<Tables>) -> Self {
        let others = others.into_iter().map(|(prefixes, storage)| (prefixes, Arc::new(Source::new(storage))));
        Self {
            tables,
            main: Arc::new(Source::new(main)),
            others: others.collect(),
            decoded: objects::Decoded::default(),
            checks: Default::default(),
        }
    }

    /// The store that holds the objects of a collection.
    pub fn source(&self, collection: &Collection) -> &Source {
        self.others.iter().find(|(prefixes, _)| prefixes.contains(&collection.prefix)).map_or(&self.main, |(_, source)| source)
    }

    /// The store of definitions and their objects, and of all else that has none of its own.
    pub fn main(&self) -> &Source {
        &self.main
    }

    /// All stores, that of most resources first.
    pub fn sources(&self) -> impl Iterator<Item = &Arc<Source>> {
        std::iter::once(&self.main).chain(self.others.iter().map(|(_, source)| source))
    }

    /// Loads everything.
    pub async fn load(&self) -> Result<(), KvError> {
        for source in self.sources() {
            self.load_from(source).await?;
        }
        Ok(())
    }

    async fn load_from(&self, source: &Source) -> Result<(), KvError> {
        // First the definitions: they say what else is an object.
        let defined = source.storage.range(RangeRequest::new(KeyRange::prefix(definitions::PREFIX))).await?;
        let revision = defined.revision;
        if self.defines(source) {
            self.tables.reset(&defined.kvs);
        }
        let table = self.tables.now();
        let table = &table;
        let read = |page| async move {
            let found = source.storage.range(RangeRequest::new(page).at(revision)).await?;
            Ok::<_, KvError>(self.index(source, table, found.kvs).await)
        };
        let mut indexed = futures::stream::iter(pages(&source.storage, revision).await?).map(read).buffered(PAGES_AT_ONCE).boxed();
        let mut found = HashMap::<String, Vec<_>>::new();
        while let Some(page) = indexed.try_next().await? {
            page.into_iter().for_each(|(collection, one)| found.entry_ref(&collection.prefix).or_default().push(one));
        }
        for collection in table.collections().filter(|collection| self.holds(source, collection)) {
            collection.reset(found.remove(&collection.prefix).unwrap_or_default(), revision);
        }
        source.revision.send_replace(revision);
        Ok(())
    }

    /// The objects among the keys of a page, made by another thread.
    fn index(&self, source: &Source, table: &Table, page: Vec<KeyValue>) -> impl Future<Output = Vec<Indexed>> + use<> {
        let locate = |kv: KeyValue| self.locate(source, table, &kv.key).map(|(of, key)| (of.clone(), key.to_owned())).map(|at| (at, kv));
        let objects: Vec<_> = page.into_iter().filter_map(locate).collect();
        let index = |((collection, key), kv): ((Arc<Collection>, String), KeyValue)| (collection.clone(), read(&collection, &kv, &key));
        base::simulation::spawn_blocking(move || objects.into_iter().map(index).collect())
            .map(|page| page.expect("indexing does not panic"))
    }

    /// Whether a collection's objects are in this store. Others of its resource may have been left there: they are none.
    fn holds(&self, source: &Source, collection: &Collection) -> bool {
        std::ptr::eq(self.source(collection), source)
    }

    /// Whether CustomResourceDefinitions are in this store.
    fn defines(&self, source: &Source) -> bool {
        std::ptr::eq(&*self.main, source)
    }

    /// Follows a store for ever. Ends only by a failure; what is cached stays readable.
    pub async fn follow(&self, source: &Source) -> KvError {
        loop {
            let mut request = WatchRequest::new(KeyRange::prefix(ROOT), source.revision() + 1);
            request.progress_notify = true;
            let ended = match source.storage.watch(request).await {
                Ok(watch) => self.pump(source, watch).await,
                Err(error) => error,
            };
            match ended {
                KvError::Compacted { .. } => {
                    tracing::warn!("the watch cache fell behind a compaction; relisting");
                    if let Err(error) = self.load_from(source).await {
                        return error;
                    }
                }
                error => return error,
            }
        }
    }

    async fn pump(&self, source: &Source, mut watch: Box<dyn Watch>) -> KvError {
        let (mut trim, mut keys) = (tokio::time::interval(TRIM_EVERY), source.storage.key_changes());
        loop {
            tokio::select! {
                next = watch.next() => match next {
                    Ok(response) => {
                        if let Err(error) = self.apply(source, &response.events).await {
                            return error;
                        }
                        source.revision.send_if_modified(|now| {
                            let newer = response.revision > *now;
                            *now = (*now).max(response.revision);
                            newer
                        });
                    }
                    Err(error) => return error,
                },
                () = source.want_progress.notified() => {
                    if let Err(error) = watch.request_progress().await {
                        return error;
                    }
                }
                Ok(()) = keys.changed() => match self.read_again(source).await {
                    Ok(()) => {}
                    Err(error @ KvError::Compacted { .. }) => return error,
                    Err(error) => tracing::error!(%error, "cannot reload undecryptable objects with the new keys"),
                },
                () = source.want_reload.notified() => {
                    let inconsistent = std::mem::take(&mut *source.inconsistent.lock());
                    for collection in inconsistent {
                        // The next check tries again.
                        if let Err(error) = fill(source, &collection, source.revision()).await {
                            tracing::error!(%error, prefix = collection.prefix, "cannot reload the watch cache");
                        }
                    }
                }
                _ = trim.tick() => {
                    self.tables.now().collections().filter(|collection| self.holds(source, collection)).for_each(|collection| collection.trim());
                }
            }
        }
    }

    /// Loads the collections anew that have objects which could not be read.
    async fn read_again(&self, source: &Source) -> Result<(), KvError> {
        let table = self.tables.now();
        for collection in table.collections() {
            if self.holds(source, collection) && collection.unreadable(|_| true).is_some() {
                fill(source, collection, source.revision()).await?;
            }
        }
        Ok(())
    }

    /// A definition changes the table for what comes after it.
    async fn apply(&self, source: &Source, events: &[StoreEvent]) -> Result<(), KvError> {
        let mut rest = events;
        let is_definition = |event: &StoreEvent| self.defines(source) && event.kv.key.starts_with(definitions::PREFIX.as_bytes());
        while let Some(at) = rest.iter().position(is_definition) {
            self.apply_to(&self.tables.now(), source, &rest[..at]);
            // Another server may have written there, or a former definition left something. Nobody may see it empty meanwhile.
            if let Some(collection) = self.tables.learn(&rest[at]) {
                fill(source, &collection, rest[at].kv.mod_revision).await?;
            }
            self.tables.publish();
            self.apply_to(&self.tables.now(), source, &rest[at..=at]);
            rest = &rest[at + 1..];
        }
        self.apply_to(&self.tables.now(), source, rest);
        Ok(())
    }

    fn apply_to(&self, table: &Table, source: &Source, events: &[StoreEvent]) {
        let mut changes: Vec<(&Arc<Collection>, Vec<Change>)> = Vec::new();
        for event in events {
            let Some((collection, key)) = self.locate(source, table, &event.kv.key) else { continue };
            let change = change(collection, key, event);
            match changes.iter_mut().find(|(c, _)| Arc::ptr_eq(c, collection)) {
                Some((_, list)) => list.push(change),
                None => changes.push((collection, vec![change])),
            }
        }
        for (collection, list) in changes {
            collection.apply(list);
        }
    }

    /// The collection of a key of a store; `None` for keys that are no objects.
    fn locate<'t, 'k>(&self, source: &Source, table: &'t Table, key: &'k Bytes) -> Option<(&'t Arc<Collection>, &'k str)> {
        let key = std::str::from_utf8(key).ok()?.strip_prefix(ROOT)?;
        table.collection_of(key).filter(|(collection, _)| self.holds(source, collection))
    }
}

/// Gives a collection what the store held for it at `revision`.
async fn fill(source: &Source, collection: &Collection, revision: i64) -> Result<(), KvError> {
    let request = RangeRequest::new(KeyRange::prefix(collection.prefix.clone())).at(revision);
    let found = source.storage.range(request).await?;
    let entries =
        found.kvs.iter().filter_map(|kv| Some(read(collection, kv, std::str::from_utf8(&kv.key).ok()?.get(collection.prefix.len()..)?)));
    collection.reset(entries.collect(), revision);
    Ok(())
}

/// Ranges of about `PAGE` keys that make up all. They can be read beside each other; and for a page that is asked for by a limit, a store counts all that follows.
async fn pages(storage: &Storage, revision: i64) -> Result<Vec<KeyRange>, KvError> {
    let (mut pages, mut rest) = (Vec::new(), KeyRange::prefix(ROOT));
    loop {
        // Each request counts all remaining keys, so a large datastore is read in larger steps.
        let limit = (pages.len() * PAGE).clamp(KEYS_AT_ONCE, 10 * KEYS_AT_ONCE);
        let request = RangeRequest { keys_only: true, ..RangeRequest::new(rest.clone()).limit(limit).at(revision) };
        let found = storage.range(request).await?;
        let before = pages.len();
        for last in found.kvs.chunks(PAGE).filter_map(<[_]>::last) {
            let end = Bytes::from([last.key.as_ref(), b"\0"].concat());
            pages.push(KeyRange::between(std::mem::replace(&mut rest.key, end.clone()), end));
        }
        if !found.more || pages.len() == before {
            return Ok(pages);
        }
    }
}

fn change(collection: &Collection, key: &str, event: &StoreEvent) -> Change {
    match event.kind {
        StoreEventKind::Put => read(collection, &event.kv, key).map_or_else(Change::Broken, Change::Put),
        StoreEventKind::Delete => Change::Delete { key: key.into(), revision: event.kv.mod_revision },
    }
}

fn read(collection: &Collection, kv: &KeyValue, key: &str) -> Result<Entry, Broken> {
    collection.kept_entry(key, kv.mod_revision, kv.value.clone()).map_err(|error| {
        let cause = format!("the object {}: {error}", String::from_utf8_lossy(&kv.key));
        tracing::error!(cause, "an object in the datastore cannot be read: lists of its resource fail");
        Broken { key: key.into(), cause }
    })
}

/// A failure of the store as the caller of the API sees it.
pub fn store_error(error: &KvError) -> StatusError {
    match error {
        KvError::Compacted { .. } => StatusError::new(Reason::Expired, "The provided continue parameter is too old"),
        KvError::Timeout | KvError::NoLeader => StatusError::new(Reason::Timeout, error.to_string()).with_retry_after(1),
        KvError::RequestTooLarge => StatusError::new(Reason::RequestEntityTooLarge, error.to_string()),
        KvError::Unavailable(_) => StatusError::new(Reason::ServiceUnavailable, error.to_string()).with_retry_after(1),
        _ => StatusError::internal(error),
    }
}

//! The objects of one storage prefix with the recent history of their changes, which watches read by position. Must not know encodings of requests.

mod search;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

use bytes::Bytes;
use kinds::RowRef;
use parking_lot::RwLock;
use tokio::sync::watch;
use tokio::time::Instant;

use super::encodings::{Encoding, EncodingKey};
use super::entry::{Entry, FieldNames};
use super::history::{Event, EventKind, Form, Framed, History, TooOld};
use super::index::Entries;
use super::packed::{Models, Packed};
use super::segments::Segments;
use super::wakes::{Subscription, Topic, Wakes};
pub use search::{Page, Search};

/// Frames that are kept for other watchers. The more watchers there are, the further apart they get.
const FRAMES: usize = 512;
const FRAMES_PER_WATCHER: usize = 8;

struct State {
    entries: Entries,
    history: History,
    broken: Vec<Broken>,
}

/// An object in the store that cannot be read, and why.
#[derive(Clone, Debug)]
pub struct Broken {
    pub key: Box<str>,
    pub cause: String,
}

/// What the store said about one key.
pub enum Change {
    Put(Entry),
    Delete {
        key: Box<str>,
        revision: i64,
    },
    /// Watches do not hear of it, and keep what they have.
    Broken(Broken),
}

pub struct Collection {
    /// Of the row whose encoding the bytes have.
    pub row: RowRef,
    /// `/registry/pods/`.
    pub prefix: String,
    pub field_names: FieldNames,
    state: RwLock<State>,
    /// Revision of the last change. Beside the state, and written under its lock: every request asks for some.
    changed: AtomicI64,
    /// Entries that lists and lookups have examined.
    visited: AtomicU64,
    wakes: Wakes,
    framed: Framed,
    pub segments: Segments,
    models: Models,
    /// By `Encoding`.
    encoding_models: [Models; Encoding::Cells as usize + 1],
}

impl Collection {
    pub fn new(row: RowRef) -> Self {
        Self {
            prefix: format!("/registry/{}/", row.info().storage_prefix),
            field_names: row.selectable_names().into(),
            state: RwLock::new(State { entries: Entries::new(&*row), history: History::default(), broken: Vec::new() }),
            row,
            visited: AtomicU64::new(0),
            framed: Framed::default(),
            segments: Segments::default(),
            changed: AtomicI64::new(0),
            wakes: Wakes::default(),
            models: Models::default(),
            encoding_models: Default::default(),
        }
    }

    /// Indexes what the store holds under `key` (below the prefix).
    pub fn entry(&self, key: &str, revision: i64, value: Bytes) -> Result<Entry, kinds::DecodeError> {
        Entry::parse(key, revision, value, &*self.row, &self.field_names)
    }

    /// The same, of what it is going to keep.
    pub fn kept_entry(&self, key: &str, revision: i64, value: Bytes) -> Result<Entry, kinds::DecodeError> {
        Ok(self.entry(key, revision, value)?.packed(&self.models))
    }

    /// Keeps an encoding with its entry, if that is cached.
    pub fn keep(&self, entry: &Entry, key: EncodingKey, bytes: Vec<u8>) -> Arc<Packed> {
        entry.encodings.keep(key, bytes, |packed| self.encoding_models[key.0 as usize].pack(entry.name(), packed))
    }

    /// Replaces everything by what the store held at `revision`; running watches find their position gone.
    pub fn reset(&self, found: Vec<Result<Entry, Broken>>, revision: i64) {
        let (mut entries, mut broken) = (Vec::with_capacity(found.len()), Vec::new());
        for one in found {
            match one {
                Ok(entry) => entries.push(Arc::new(entry)),
                Err(one) => broken.push(one),
            }
        }
        let entries = Entries::of(&*self.row, entries);
        let mut state = self.state.write();
        state.history.reset(revision);
        // Not the newest entry's: derived caches must also notice a reload that only removes objects.
        self.changed.fetch_max(revision, Ordering::Release);
        (state.entries, state.broken) = (entries, broken);
        self.wakes.reset(&state.history);
        drop(state);
        self.wakes.notify_all();
    }

    pub fn apply(&self, changes: Vec<Change>) {
        let now = base::clock::monotonic();
        let mut state = self.state.write();
        let from = state.history.end();
        for change in changes {
            state.apply(change, now);
        }
        state.history.events.back().inspect(|last| self.changed.store(last.revision(), Ordering::Release));
        let feeds = self.wakes.record(&state.history, from);
        state.trim(now);
        drop(state);
        self.wakes.notify(&feeds);
    }

    pub fn get(&self, key: &str) -> Option<Arc<Entry>> {
        self.state.read().entries.get(key).cloned()
    }

    /// The same, but not what was there before the store got something that cannot be read.
    pub fn get_sound(&self, key: &str) -> Option<Arc<Entry>> {
        let state = self.state.read();
        state.entries.get(key).filter(|_| state.broken.is_empty()).cloned()
    }

    /// Why the first object cannot be read of those whose keys are asked for.
    pub fn unreadable(&self, is_asked: impl Fn(&str) -> bool) -> Option<String> {
        self.state.read().broken.iter().find(|one| is_asked(&one.key)).map(|one| one.cause.clone())
    }

    /// How many objects there are, and their bytes at rest.
    pub fn size(&self) -> (usize, usize) {
        self.state.read().entries.size()
    }

    pub fn visited(&self) -> u64 {
        self.visited.load(Ordering::Relaxed)
    }

    /// How many watchers every change in this namespace wakes.
    pub fn watches(&self, namespace: &str) -> usize {
        self.wakes.count(Topic::Namespace(namespace))
    }

    /// How many watchers are woken together with this one.
    pub fn peers(&self, subscription: &Subscription) -> usize {
        self.wakes.peers(subscription)
    }

    /// Revision of the last change, for caches built on this one.
    pub fn changed(&self) -> i64 {
        self.changed.load(Ordering::Acquire)
    }

    /// The namespaces with a change after `revision`. `None`: the history is too short to tell.
    pub fn changed_namespaces(&self, revision: i64) -> Option<BTreeSet<String>> {
        let state = self.state.read();
        Some(state.history.after(revision)?.filter_map(|event| event.entry.namespace()).map(str::to_owned).collect())
    }

    /// A cursor at the first change after `revision`.
    pub fn watch(&self, topic: Topic<'_>, revision: i64) -> Result<Subscription, TooOld> {
        let history = &self.state.read().history;
        if revision < history.floor {
            return Err(TooOld { oldest: history.floor });
        }
        let skipped = history.events.partition_point(|event| event.revision() <= revision);
        Ok(self.wakes.subscribe(topic, history, history.first + skipped as u64))
    }

    /// Appends a batch that has the next changes of the subscription's topic, and returns whether none are left.
    pub fn read(&self, subscription: &mut Subscription, out: &mut Vec<Arc<Event>>) -> Result<bool, TooOld> {
        subscription.read(&self.state.read().history, out)
    }

    /// An encoding of an event, by resource ID and form. It is shared with the other `peers`.
    pub fn frame<E>(
        &self,
        event: &Arc<Event>,
        form: (u64, Form),
        peers: usize,
        make: impl FnOnce() -> Result<Bytes, E>,
    ) -> Result<Bytes, E> {
        self.framed.frame(event, form, FRAMES + FRAMES_PER_WATCHER * peers, make)
    }

    /// Resolves whenever something changed.
    pub fn subscribe(&self) -> watch::Receiver<()> {
        self.wakes.any()
    }

    /// Wakes all watches, though no object has changed.
    pub fn wake(&self) {
        self.wakes.notify_all();
    }

    /// Frees what has become too old. To be called periodically.
    pub fn trim(&self) {
        self.state.write().trim(base::clock::monotonic());
        self.framed.clear();
        self.models.trim();
        self.encoding_models.iter().for_each(Models::trim);
        self.segments.trim();
        self.wakes.trim();
    }
}

impl State {
    fn apply(&mut self, change: Change, at: Instant) {
        if !self.broken.is_empty() {
            let (Change::Put(Entry { key, .. }) | Change::Delete { key, .. } | Change::Broken(Broken { key, .. })) = &change;
            self.broken.retain(|one| one.key != *key);
        }
        let (kind, entry, before) = match change {
            Change::Put(entry) => {
                let entry = Arc::new(entry);
                let before = self.entries.insert(&entry);
                (if before.is_some() { EventKind::Modified } else { EventKind::Added }, entry, before)
            }
            Change::Delete { key, revision } => {
                let Some(before) = self.entries.remove(&key) else { return };
                (EventKind::Deleted, Arc::new(before.at(revision)), Some(before))
            }
            Change::Broken(one) => return self.broken.push(one),
        };
        if let Some(before) = &before {
            before.encodings.disable();
        }
        self.history.push(kind, entry, before, at);
    }

    fn trim(&mut self, now: Instant) {
        self.history.trim(self.entries.size(), now);
    }
}

//! The objects of one storage prefix with the recent history of their changes, which watches read by position. Must not know encodings of requests.

use std::borrow::Borrow;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use kinds::RowRef;
use parking_lot::{Mutex, RwLock};
use tokio::sync::watch;
use tokio::time::Instant;

use super::encodings::{Encoding, EncodingKey};
use super::entry::{Entry, FieldNames};
use super::packed::{Models, Packed};
use super::wakes::Wakes;
use crate::table::Resource;
use crate::transport::negotiate::{Media, Shape};

/// So many changes are kept until they are so old: of a burst all that a slow watch may still ask for, else enough to go on from the last bookmark.
const HISTORY: [(usize, Duration); 3] = [(MIN_EVENTS, Duration::MAX), (8 * 1024, MAX_AGE), (32 * 1024, Duration::from_secs(10))];
const MIN_EVENTS: usize = 256;
const MAX_AGE: Duration = Duration::from_secs(75);
/// Only so many of the last changes keep their encoded frames: watches take them within moments, and a late one makes them again.
const FRAMED: u64 = 512;
/// After so many changes even those watches read on that none of them was for.
const CATCH_UP_EVERY: u64 = 4096;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum EventKind {
    Added,
    Modified,
    Deleted,
}

impl EventKind {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Added => "ADDED",
            Self::Modified => "MODIFIED",
            Self::Deleted => "DELETED",
        }
    }
}

/// One change. Its encoded frames are made once and shared by all watches.
pub struct Event {
    pub kind: EventKind,
    /// The object after the change; for a delete its last state, at the delete's revision.
    pub entry: Arc<Entry>,
    pub before: Option<Arc<Entry>>,
    frames: Mutex<Vec<Frame>>,
    at: Instant,
}

/// What tells the encodings of one event in one resource apart. The flag marks a redacted object.
pub type Form = (EventKind, Shape, Media, bool);

/// One encoding. It holds its resource, so that no other can come to have the same address.
struct Frame {
    resource: Arc<Resource>,
    form: Form,
    bytes: Bytes,
}

impl Event {
    pub fn revision(&self) -> i64 {
        self.entry.revision
    }

    /// The same change with its objects in other words.
    pub fn with_entries(&self, entry: Arc<Entry>, before: Option<Arc<Entry>>) -> Self {
        Self { kind: self.kind, entry, before, frames: Mutex::default(), at: self.at }
    }

    /// The frame of this form in this resource, made by the first who needs it.
    pub fn frame<E>(&self, resource: &Arc<Resource>, form: Form, make: impl FnOnce() -> Result<Bytes, E>) -> Result<Bytes, E> {
        let mut frames = self.frames.lock();
        if let Some(frame) = frames.iter().find(|frame| frame.form == form && Arc::ptr_eq(&frame.resource, resource)) {
            return Ok(frame.bytes.clone());
        }
        let bytes = make()?;
        frames.push(Frame { resource: resource.clone(), form, bytes: bytes.clone() });
        Ok(bytes)
    }
}

/// Orders entries by key.
struct ByKey(Arc<Entry>);

impl Borrow<str> for ByKey {
    fn borrow(&self) -> &str {
        &self.0.key
    }
}

impl PartialEq for ByKey {
    fn eq(&self, other: &Self) -> bool {
        self.0.key == other.0.key
    }
}

impl Eq for ByKey {}

impl PartialOrd for ByKey {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for ByKey {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        self.0.key.cmp(&other.0.key)
    }
}

#[derive(Default)]
struct State {
    entries: BTreeSet<ByKey>,
    log: VecDeque<Arc<Event>>,
    /// Position of `log[0]`; grows for ever.
    first: u64,
    /// Changes before this position have no frames any more.
    framed: u64,
    /// All changes after this revision are in the log.
    floor: i64,
    /// Of all entries together.
    bytes: usize,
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

/// A position was asked for that the log no longer has.
#[derive(Debug, PartialEq, Eq)]
pub struct TooOld {
    pub oldest: i64,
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
    wakes: Wakes,
    models: Models,
    /// By `Encoding`.
    encoding_models: [Models; Encoding::Cells as usize + 1],
}

impl Collection {
    pub fn new(row: RowRef) -> Self {
        Self {
            prefix: format!("/registry/{}/", row.info().storage_prefix),
            field_names: row.selectable_names().into(),
            row,
            state: RwLock::default(),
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
                Ok(entry) => entries.push(entry),
                Err(one) => broken.push(one),
            }
        }
        let mut state = self.state.write();
        state.first += state.log.len() as u64 + 1;
        state.log.clear();
        state.floor = revision;
        self.changed.fetch_max(entries.iter().map(|e| e.revision).max().unwrap_or(0), Ordering::Release);
        state.broken = broken;
        state.bytes = entries.iter().map(|entry| entry.size()).sum();
        state.entries = entries.into_iter().map(|entry| ByKey(Arc::new(entry))).collect();
        drop(state);
        self.wakes.reset();
    }

    pub fn apply(&self, changes: Vec<Change>) {
        let now = base::clock::monotonic();
        let mut state = self.state.write();
        let (held, before) = (state.log.len(), state.end());
        for change in changes {
            state.apply(change, now);
        }
        let events: Vec<Arc<Event>> = state.log.range(held..).cloned().collect();
        events.last().inspect(|last| self.changed.store(last.revision(), Ordering::Release));
        state.drop_frames(FRAMED);
        let is_due = before / CATCH_UP_EVERY != state.end() / CATCH_UP_EVERY;
        state.trim(now);
        drop(state);
        self.wakes.changed(&events);
        if is_due {
            self.wakes.catch_up();
        }
    }

    pub fn get(&self, key: &str) -> Option<Arc<Entry>> {
        self.state.read().entries.get(key).map(|e| e.0.clone())
    }

    /// The same, but not what was there before the store got something that cannot be read.
    pub fn get_sound(&self, key: &str) -> Option<Arc<Entry>> {
        let state = self.state.read();
        state.entries.get(key).filter(|_| state.broken.is_empty()).map(|e| e.0.clone())
    }

    /// Entries whose key begins with `prefix`, in order, from `start` on.
    pub fn list(&self, prefix: &str, start: &str, keep: impl FnMut(&Entry) -> bool, limit: usize) -> (Vec<Arc<Entry>>, bool) {
        self.state.read().list(prefix, start, keep, limit)
    }

    /// As `list`, at a revision that the cache has reached: later changes are undone from the history. If more entries match, the number is that of
    /// all entries from the next match on, else 0. `None`: the history is too short, or lacks an unreadable object.
    pub fn list_at(
        &self,
        revision: i64,
        prefix: &str,
        start: &str,
        keep: impl Fn(&Entry) -> bool,
        limit: usize,
    ) -> Option<(Vec<Arc<Entry>>, usize)> {
        let state = self.state.read();
        (revision >= state.floor && state.broken.is_empty()).then_some(())?;
        let (start, mut undone) = (start.max(prefix), BTreeMap::new());
        let later = state.log.iter().rev().take_while(|event| event.revision() > revision);
        for before in later.clone().filter_map(|event| event.before.as_ref()) {
            if before.revision <= revision && *before.key >= *start && before.key.starts_with(prefix) {
                undone.insert(&before.key, before);
            }
        }
        let mut current = state.range(prefix, start).filter(|entry| entry.revision <= revision).peekable();
        let mut undone = undone.into_values().peekable();
        let mut all =
            std::iter::from_fn(|| undone.next_if(|old| current.peek().is_none_or(|next| old.key < next.key)).or_else(|| current.next()));
        let page = all.by_ref().filter(|entry| keep(entry)).take(limit).cloned().collect();
        let Some(next) = all.find(|entry| keep(entry)) else { return Some((page, 0)) };
        // Counted without reading the remaining entries, which every page of a long list would do again.
        let later = later.filter(|event| event.entry.key >= next.key && event.entry.key.starts_with(prefix));
        let [added, deleted] = [EventKind::Added, EventKind::Deleted].map(|kind| later.clone().filter(|event| event.kind == kind).count());
        Some((page, state.range(prefix, &next.key).count() + deleted - added))
    }

    /// How many entries `list` would find without a filter.
    pub fn count(&self, prefix: &str, start: &str) -> usize {
        self.state.read().range(prefix, start).count()
    }

    /// Why the first object cannot be read of those whose keys are asked for.
    pub fn unreadable(&self, is_asked: impl Fn(&str) -> bool) -> Option<String> {
        self.state.read().broken.iter().find(|one| is_asked(&one.key)).map(|one| one.cause.clone())
    }

    /// How many objects there are, and their bytes at rest.
    pub fn size(&self) -> (usize, usize) {
        let state = self.state.read();
        (state.entries.len(), state.bytes)
    }

    /// How many wait for every change.
    pub fn watches(&self) -> usize {
        self.wakes.count()
    }

    /// Revision of the last change, for caches built on this one.
    pub fn changed(&self) -> i64 {
        self.changed.load(Ordering::Acquire)
    }

    /// A snapshot and the position in the log that follows it, taken together.
    pub fn snapshot(&self, prefix: &str, keep: impl FnMut(&Entry) -> bool) -> (Vec<Arc<Entry>>, u64) {
        let state = self.state.read();
        let (entries, _) = state.list(prefix, prefix, keep, usize::MAX);
        (entries, state.end())
    }

    /// The position of the first change after `revision`.
    pub fn position_after(&self, revision: i64) -> Result<u64, TooOld> {
        let state = self.state.read();
        if revision < state.floor {
            return Err(TooOld { oldest: state.floor });
        }
        let skip = state.log.partition_point(|event| event.revision() <= revision);
        Ok(state.first + skip as u64)
    }

    /// Up to `limit` changes from `position` on.
    pub fn read(&self, position: u64, limit: usize, out: &mut Vec<Arc<Event>>) -> Result<(), TooOld> {
        let state = self.state.read();
        let Some(skip) = position.checked_sub(state.first) else { return Err(TooOld { oldest: state.floor }) };
        let skip = usize::try_from(skip).unwrap_or(usize::MAX).min(state.log.len());
        out.extend(state.log.range(skip..).take(limit).cloned());
        Ok(())
    }

    /// Resolves whenever something changed.
    pub fn subscribe(&self) -> watch::Receiver<()> {
        self.wakes.subscribe()
    }

    /// Resolves when something changed that has this value in this field, or had it, and perhaps more often.
    pub fn subscribe_to(&self, field: &str, value: &str) -> watch::Receiver<()> {
        self.wakes.subscribe_to(field, value)
    }

    /// Wakes all watches, though no object has changed.
    pub fn wake(&self) {
        self.wakes.reset();
    }

    /// Forgets history that has become too old. To be called more often than `MAX_AGE`, so that no watch is left behind.
    pub fn trim(&self) {
        let mut state = self.state.write();
        state.trim(base::clock::monotonic());
        state.drop_frames(0);
        drop(state);
        self.models.trim();
        self.encoding_models.iter().for_each(Models::trim);
        self.wakes.catch_up();
    }
}

impl State {
    fn end(&self) -> u64 {
        self.first + self.log.len() as u64
    }

    fn apply(&mut self, change: Change, at: Instant) {
        if !self.broken.is_empty() {
            let (Change::Put(Entry { key, .. }) | Change::Delete { key, .. } | Change::Broken(Broken { key, .. })) = &change;
            self.broken.retain(|one| one.key != *key);
        }
        let (kind, entry, before) = match change {
            Change::Put(entry) => {
                let entry = Arc::new(entry);
                let before = self.entries.replace(ByKey(entry.clone())).map(|e| e.0);
                self.bytes += entry.size();
                let kind = if before.is_some() { EventKind::Modified } else { EventKind::Added };
                (kind, entry, before)
            }
            Change::Delete { key, revision } => {
                let Some(before) = self.entries.take(key.as_ref()).map(|e| e.0) else { return };
                (EventKind::Deleted, Arc::new(before.at(revision)), Some(before))
            }
            Change::Broken(one) => return self.broken.push(one),
        };
        if let Some(before) = &before {
            self.bytes -= before.size();
            before.encodings.disable();
        }
        self.log.push_back(Arc::new(Event { kind, entry, before, frames: Mutex::default(), at }));
    }

    /// Frees the encodings of all changes but the last `kept`.
    fn drop_frames(&mut self, kept: u64) {
        let (from, to) = (self.framed.max(self.first), self.end().saturating_sub(kept));
        if from < to {
            self.framed = to;
            let range = (from - self.first) as usize..(to - self.first) as usize;
            self.log.range(range).for_each(|event| *event.frames.lock() = Vec::new());
        }
    }

    fn trim(&mut self, now: Instant) {
        while let Some(oldest) = self.log.front() {
            if HISTORY.iter().any(|(count, age)| self.log.len() <= *count && now.duration_since(oldest.at) < *age) {
                return;
            }
            self.floor = oldest.revision();
            self.first += 1;
            self.log.pop_front();
        }
    }

    fn range(&self, prefix: &str, start: &str) -> impl Iterator<Item = &Arc<Entry>> + use<'_> {
        // An upper bound spares reading each key. '0' follows '/'.
        debug_assert!(prefix.is_empty() || prefix.ends_with('/'));
        let (start, end) = (start.max(prefix), prefix.strip_suffix('/').map(|namespace| format!("{namespace}0")));
        let end = end.as_deref().map_or(Bound::Unbounded, |end| Bound::Excluded(end.max(start)));
        self.entries.range::<str, _>((Bound::Included(start), end)).map(|entry| &entry.0)
    }

    fn list(&self, prefix: &str, start: &str, mut keep: impl FnMut(&Entry) -> bool, limit: usize) -> (Vec<Arc<Entry>>, bool) {
        let mut found = Vec::new();
        for entry in self.range(prefix, start) {
            if keep(entry) {
                if found.len() == limit {
                    return (found, true);
                }
                found.push(entry.clone());
            }
        }
        (found, false)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transport::negotiate::Include;

    fn collection() -> Collection {
        Collection::new(kinds::find("", "v1", "configmaps").unwrap().into())
    }

    fn put(collection: &Collection, key: &str, revision: i64) {
        let value = Bytes::from(format!(r#"{{"metadata":{{"name":"{revision}"}}}}"#));
        collection.apply(vec![Change::Put(collection.entry(key, revision, value).unwrap())]);
    }

    #[tokio::test]
    async fn log_gives_changes_in_order() {
        let collection = collection();
        collection.reset(vec![], 5);
        put(&collection, "a/x", 6);
        put(&collection, "a/x", 8);
        collection.apply(vec![Change::Delete { key: "a/x".into(), revision: 9 }]);
        let check = |after: i64, expected: &[(EventKind, i64)]| {
            let mut events = Vec::new();
            collection.read(collection.position_after(after).unwrap(), 100, &mut events).unwrap();
            let seen: Vec<_> = events.iter().map(|e| (e.kind, e.revision())).collect();
            assert_eq!(seen, expected);
        };
        check(5, &[(EventKind::Added, 6), (EventKind::Modified, 8), (EventKind::Deleted, 9)]);
        check(6, &[(EventKind::Modified, 8), (EventKind::Deleted, 9)]);
        check(9, &[]);
        assert_eq!(collection.position_after(4), Err(TooOld { oldest: 5 }));
    }

    #[tokio::test]
    async fn each_resource_and_form_has_its_own_frames() {
        let table = crate::table::Table::new(kinds::rows());
        let resources = ["v1", "v2"].map(|version| table.find("autoscaling", version, "horizontalpodautoscalers").unwrap());
        let collection = resources[0].collection.as_ref().unwrap();
        put(collection, "a/x", 1);
        let mut events = Vec::new();
        collection.read(0, 1, &mut events).unwrap();
        let kinds = [EventKind::Added, EventKind::Modified, EventKind::Deleted];
        let shapes =
            [Shape::Object, Shape::Metadata, Shape::Table(Include::None), Shape::Table(Include::Metadata), Shape::Table(Include::Object)];
        let medias = [Media::Json, Media::Yaml, Media::Protobuf];
        let frames = |make: &dyn Fn(usize) -> Bytes| {
            let forms =
                kinds.iter().flat_map(|kind| shapes.iter().flat_map(move |shape| medias.map(|media| (*kind, *shape, media, false))));
            let all = resources.iter().flat_map(|resource| forms.clone().map(move |form| (*resource, form)));
            all.enumerate()
                .map(|(at, (resource, form))| events[0].frame::<()>(resource, form, || Ok(make(at))).unwrap())
                .collect::<Vec<_>>()
        };
        let made = frames(&|at| Bytes::from(at.to_string()));
        assert_eq!(made.iter().collect::<std::collections::HashSet<_>>().len(), 2 * 3 * 5 * 3);
        assert_eq!(frames(&|_| panic!("it is there")), made);
    }

    #[tokio::test(start_paused = true)]
    async fn old_history_is_forgotten() {
        let collection = collection();
        for revision in 1..=MIN_EVENTS as i64 + 10 {
            put(&collection, "a/x", revision);
        }
        tokio::time::advance(MAX_AGE * 2).await;
        collection.trim();
        assert!(collection.position_after(9).is_err());
        assert!(collection.position_after(10).is_ok());
        assert_eq!(collection.read(0, 1, &mut Vec::new()), Err(TooOld { oldest: 10 }));
    }

    #[tokio::test]
    async fn only_the_last_changes_keep_their_frames() {
        let collection = collection();
        let resource = crate::table::Table::new(kinds::rows()).find("", "v1", "configmaps").unwrap().clone();
        let made = || {
            let mut events = Vec::new();
            collection.read(0, usize::MAX, &mut events).unwrap();
            let form = (EventKind::Modified, Shape::Object, Media::Json, false);
            let mut made = 0_u64;
            for event in events {
                let make = || {
                    made += 1;
                    Ok::<_, ()>(Bytes::new())
                };
                event.frame(&resource, form, make).unwrap();
            }
            made
        };
        (0..FRAMED as i64).for_each(|revision| put(&collection, "a/x", revision + 1));
        assert_eq!((made(), made()), (FRAMED, 0));
        (0..10).for_each(|revision| put(&collection, "a/x", FRAMED as i64 + revision + 1));
        assert_eq!(made(), 20, "ten new ones, and ten whose frames are gone");
        collection.trim();
        assert_eq!(made(), FRAMED);
    }

    #[tokio::test]
    async fn only_those_are_woken_whom_a_change_concerns() {
        let pods = Collection::new(kinds::find("", "v1", "pods").unwrap().into());
        let put = |name: &str, node: &str, revision: i64| {
            let value = Bytes::from(format!(r#"{{"metadata":{{"name":{name:?}}},"spec":{{"nodeName":{node:?}}}}}"#));
            pods.apply(vec![Change::Put(pods.entry(&format!("a/{name}"), revision, value).unwrap())]);
        };
        let watches =
            [("spec.nodeName", "x"), ("spec.nodeName", "y"), ("spec.nodeName", ""), ("metadata.name", "p"), ("status.phase", "z")];
        let mut watches = watches.map(|(field, value)| pods.subscribe_to(field, value));
        let mut check = |expected: [bool; 5]| {
            let seen = watches.each_mut().map(|watch| {
                let changed = watch.has_changed().unwrap();
                watch.mark_unchanged();
                changed
            });
            assert_eq!(seen, expected);
        };
        put("p", "", 1);
        check([false, false, true, true, true]);
        put("p", "x", 2);
        check([true, false, true, true, true]);
        put("q", "y", 3);
        check([false, true, false, false, true]);
        pods.apply(vec![Change::Delete { key: "a/q".into(), revision: 4 }]);
        check([false, true, false, false, true]);
        pods.trim();
        check([true, true, true, true, false]);
        (5..5 + CATCH_UP_EVERY as i64).for_each(|revision| put("q", "y", revision));
        check([true, true, true, true, true]);
    }

    #[tokio::test]
    async fn past_revisions_are_listed_as_they_were() {
        use rand::{Rng, SeedableRng};
        let (collection, mut random, mut past) = (collection(), rand::rngs::StdRng::seed_from_u64(1), Vec::new());
        let revisions = |entries: Vec<Arc<Entry>>| entries.iter().map(|entry| entry.revision).collect::<Vec<_>>();
        let keep = |entry: &Entry| entry.revision % 3 != 0;
        for revision in 1..400 {
            let key = format!("{}/{}", ["a", "a-b", "a0"][random.random_range(0..3)], random.random_range(0..9));
            match random.random_range(0..3) {
                0 => collection.apply(vec![Change::Delete { key: key.as_str().into(), revision }]),
                _ => put(&collection, &key, revision),
            }
            let (prefix, limit) = (["", "a/"][random.random_range(0..2)], random.random_range(1..9));
            let page = collection.list("", &key, |entry| entry.key.starts_with(prefix) && keep(entry), limit);
            past.push((revision, prefix, limit, page, collection.count(prefix, &key), key));
        }
        for (revision, prefix, limit, (page, more), count, start) in past {
            let (found, rest) = collection.list_at(revision, prefix, &start, keep, limit).unwrap();
            assert_eq!((revisions(found), rest > 0), (revisions(page), more));
            assert_eq!(collection.list_at(revision, prefix, &start, |_| true, limit).unwrap().1, count.saturating_sub(limit));
        }
        collection.reset(Vec::new(), 500);
        assert!(collection.list_at(499, "", "", keep, 1).is_none());
    }

    #[tokio::test]
    async fn lists_by_prefix_in_pages() {
        let collection = collection();
        for (i, key) in ["a/x", "a/y", "a/z", "b/x"].iter().enumerate() {
            put(&collection, key, i as i64 + 1);
        }
        let (page, more) = collection.list("a/", "", |_| true, 2);
        assert_eq!((page.iter().map(|e| e.key.as_ref()).collect::<Vec<_>>(), more), (vec!["a/x", "a/y"], true));
        let (page, more) = collection.list("a/", "a/y\0", |_| true, 2);
        assert_eq!((page.len(), more), (1, false));
    }

    #[tokio::test(start_paused = true)]
    async fn a_burst_is_kept_whole_for_a_moment_and_its_end_for_longer() {
        let (collection, burst) = (collection(), 10_000);
        (1..=burst).for_each(|revision| put(&collection, "a/x", revision));
        tokio::time::advance(Duration::from_secs(9)).await;
        collection.trim();
        assert!(collection.position_after(0).is_ok());
        tokio::time::advance(Duration::from_secs(60)).await;
        collection.trim();
        assert_eq!(collection.position_after(0), Err(TooOld { oldest: burst - 8192 }));
    }
}

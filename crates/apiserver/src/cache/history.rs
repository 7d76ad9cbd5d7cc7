//! The recent changes of a collection, bounded by age, count and memory. The bounds grow with the collection, because so does the cost of a relist.

use std::collections::VecDeque;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::entry::Entry;
use crate::transport::negotiate::{Media, Shape};

/// Kept whatever their age.
pub(super) const MIN_EVENTS: usize = 256;
/// Long enough to resume from the last bookmark.
pub(super) const MAX_AGE: Duration = Duration::from_secs(75);
/// How long a slow watcher has for a burst.
const BURST_AGE: Duration = Duration::from_secs(10);
/// Replaced objects may take this much memory, plus a quarter of the collection's stored size.
const MIN_BYTES: usize = 64 << 20;
const MAX_FRAME_BYTES: usize = 32 << 20;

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
    /// Whether the object is unchanged once it is redacted. Set by the first watcher that asks.
    pub is_same_redacted: OnceLock<bool>,
    frames: Mutex<Vec<Frame>>,
    at: Instant,
}

/// What tells the encodings of one event in one resource apart. The flag marks a redacted object.
pub type Form = (EventKind, Shape, Media, bool);

struct Frame {
    /// Only the ID: the resource holds the collection, and a cycle would outlive a deleted CRD.
    resource: u64,
    form: Form,
    bytes: Bytes,
}

impl Event {
    pub fn revision(&self) -> i64 {
        self.entry.revision
    }

    /// The same change with its objects in other words.
    pub fn with_entries(&self, entry: Arc<Entry>, before: Option<Arc<Entry>>) -> Self {
        Self { kind: self.kind, entry, before, is_same_redacted: OnceLock::new(), frames: Mutex::default(), at: self.at }
    }

    /// The memory that only the history keeps alive.
    fn retained_bytes(&self) -> usize {
        self.before.as_ref().map_or(0, |before| before.footprint())
    }
}

/// A position was asked for that the history no longer has.
#[derive(Debug, PartialEq, Eq)]
pub struct TooOld {
    pub oldest: i64,
}

#[derive(Default)]
pub(super) struct History {
    pub events: VecDeque<Arc<Event>>,
    /// The position of `events[0]`. Positions are never reused.
    pub first: u64,
    /// All changes after this revision are present.
    pub floor: i64,
    bytes: usize,
}

impl History {
    pub fn end(&self) -> u64 {
        self.first + self.events.len() as u64
    }

    pub fn get(&self, position: u64) -> Result<&Arc<Event>, TooOld> {
        position.checked_sub(self.first).and_then(|at| self.events.get(at as usize)).ok_or(TooOld { oldest: self.floor })
    }

    /// The changes after a revision, newest first. `None`: some are gone.
    pub fn after(&self, revision: i64) -> Option<impl Iterator<Item = &Arc<Event>>> {
        (revision >= self.floor).then(|| self.events.iter().rev().take_while(move |event| event.revision() > revision))
    }

    pub fn push(&mut self, kind: EventKind, entry: Arc<Entry>, before: Option<Arc<Entry>>, at: Instant) {
        let event = Event { kind, entry, before, is_same_redacted: OnceLock::new(), frames: Mutex::default(), at };
        self.bytes += event.retained_bytes();
        self.events.push_back(Arc::new(event));
    }

    /// Skips a position, so that even a watcher that was up to date expires.
    pub fn reset(&mut self, floor: i64) {
        *self = Self { first: self.end() + 1, floor, ..Self::default() };
    }

    /// `objects` and `bytes` are the size of the collection.
    pub fn trim(&mut self, (objects, bytes): (usize, usize), now: Instant) {
        let tiers = [(MIN_EVENTS, Duration::MAX), ((objects / 2).max(8 << 10), MAX_AGE), ((objects * 2).max(32 << 10), BURST_AGE)];
        while let Some(oldest) = self.events.front() {
            let is_recent = tiers.iter().any(|(count, age)| self.events.len() <= *count && now.duration_since(oldest.at) < *age);
            if is_recent && self.bytes <= MIN_BYTES + bytes / 4 {
                return;
            }
            self.floor = oldest.revision();
            self.bytes -= oldest.retained_bytes();
            self.first += 1;
            self.events.pop_front();
        }
    }
}

/// The events that were encoded last. Only they keep their frames; a late watcher encodes again.
#[derive(Default)]
pub(super) struct Framed(Mutex<FrameQueue>);

#[derive(Default)]
struct FrameQueue {
    events: VecDeque<(Arc<Event>, usize)>,
    bytes: usize,
}

impl Framed {
    /// The frame of an event, made by the first watcher that needs it. At most `kept` frames stay.
    pub fn frame<E>(
        &self,
        event: &Arc<Event>,
        (resource, form): (u64, Form),
        kept: usize,
        make: impl FnOnce() -> Result<Bytes, E>,
    ) -> Result<Bytes, E> {
        let mut frames = event.frames.lock();
        if let Some(frame) = frames.iter().find(|frame| frame.form == form && frame.resource == resource) {
            return Ok(frame.bytes.clone());
        }
        let bytes = make()?;
        frames.push(Frame { resource, form, bytes: bytes.clone() });
        drop(frames);
        let mut queue = self.0.lock();
        queue.bytes += bytes.len();
        queue.events.push_back((event.clone(), bytes.len()));
        queue.shorten(kept);
        Ok(bytes)
    }

    pub fn clear(&self) {
        self.0.lock().shorten(0);
    }
}

impl FrameQueue {
    fn shorten(&mut self, kept: usize) {
        while (self.events.len() > kept || self.bytes > MAX_FRAME_BYTES)
            && let Some((event, bytes)) = self.events.pop_front()
        {
            self.bytes -= bytes;
            *event.frames.lock() = Vec::new();
        }
    }
}

//! Compressed runs of list items. The next list reuses each run whose objects are unchanged, so its cost follows the changes, not the size.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::{Arc, Weak};

use hashbrown::HashMap;
use parking_lot::Mutex;

use super::entry::Entry;
use crate::transport::gzip::Deflated;
use crate::transport::negotiate::{Media, Shape};

/// The mean size of a run's stored JSON. Shorter runs are reused more often, and compress worse.
const MEAN_BYTES: usize = 96 << 10;
/// Per collection.
const MAX_BYTES: usize = 256 << 20;
/// A run is dropped after so many calls of `trim` without a use.
const MAX_IDLE: u8 = 3;

/// The ID of the resource, and the encoding of its items.
pub type ItemForm = (u64, Shape, Media);

struct Segment {
    /// Compared by address, which a weak reference keeps unique. A redacted copy has the same key and revision as its original.
    members: Box<[Weak<Entry>]>,
    deflated: Arc<Deflated>,
    idle: u8,
}

impl Segment {
    fn bytes(&self) -> usize {
        self.deflated.bytes.len() + self.members.len() * size_of::<Entry>()
    }
}

#[derive(Default)]
pub struct Segments(Mutex<Kept>);

#[derive(Default)]
struct Kept {
    /// By the hash of the first member's key.
    segments: HashMap<(ItemForm, u64), Segment>,
    bytes: usize,
}

fn hash(entry: &Entry) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one(&entry.key)
}

impl Segments {
    /// The length of the first run. Keys decide where runs end, so that a new or deleted object does not shift the later ones.
    pub fn run_length(entries: &[Arc<Entry>]) -> usize {
        let mut bytes = 0;
        let is_last = |entry: &Arc<Entry>| {
            bytes += entry.size();
            hash(entry) as usize % (MEAN_BYTES / 2) < entry.size() && bytes >= MEAN_BYTES / 2 || bytes >= 4 * MEAN_BYTES
        };
        entries.iter().position(is_last).map_or(entries.len(), |last| last + 1)
    }

    /// A run with which `entries` begin, and its length.
    pub fn get(&self, form: ItemForm, entries: &[Arc<Entry>]) -> Option<(Arc<Deflated>, usize)> {
        let (key, mut kept) = ((form, hash(entries.first()?)), self.0.lock());
        let segment = kept.segments.get_mut(&key)?;
        let run = entries.get(..segment.members.len())?;
        segment.members.iter().map(Weak::as_ptr).eq(run.iter().map(Arc::as_ptr)).then(|| {
            segment.idle = 0;
            (segment.deflated.clone(), run.len())
        })
    }

    /// `stored_bytes` is the size of the collection, half of which all runs together may take.
    pub fn insert(&self, form: ItemForm, run: &[Arc<Entry>], deflated: Arc<Deflated>, stored_bytes: usize) {
        let Some(first) = run.first().filter(|_| run.iter().all(|entry| entry.encodings.is_enabled())) else { return };
        let (key, segment) = ((form, hash(first)), Segment { members: run.iter().map(Arc::downgrade).collect(), deflated, idle: 0 });
        let mut kept = self.0.lock();
        kept.bytes -= kept.segments.remove(&key).map_or(0, |replaced| replaced.bytes());
        if kept.bytes + segment.bytes() <= MAX_BYTES.min(stored_bytes / 2) {
            kept.bytes += segment.bytes();
            kept.segments.insert(key, segment);
        }
    }

    pub(super) fn trim(&self) {
        let mut kept = self.0.lock();
        kept.segments.retain(|_, segment| {
            segment.idle += 1;
            segment.idle <= MAX_IDLE
        });
        kept.bytes = kept.segments.values().map(Segment::bytes).sum();
    }
}

#[cfg(test)]
mod tests {
    use super::super::packed::Models;
    use super::*;

    const FORM: ItemForm = (0, Shape::Object, Media::Json);

    /// Returns how many entries had to be compressed.
    fn list(segments: &Segments, mut entries: &[Arc<Entry>], stored_bytes: usize) -> usize {
        let mut compressed = 0;
        while !entries.is_empty() {
            let length = segments.get(FORM, entries).map(|(_, length)| length).unwrap_or_else(|| {
                let run = &entries[..Segments::run_length(entries)];
                segments.insert(FORM, run, Arc::new(Deflated::stored(b"")), stored_bytes);
                compressed += run.len();
                run.len()
            });
            entries = &entries[length..];
        }
        compressed
    }

    #[test]
    fn only_runs_with_a_change_are_compressed_again() {
        let (segments, json) = (Segments::default(), bytes::Bytes::from(format!(r#"{{"metadata":{{}},"x":"{}"}}"#, "x".repeat(5000))));
        let entry = |number: usize| Arc::new(Entry::written(&number.to_string(), 1, json.clone()).unwrap().packed(&Models::default()));
        let mut entries: Vec<_> = (0..2000).map(entry).collect();
        assert_eq!([0, usize::MAX, usize::MAX].map(|room| list(&segments, &entries, room)), [2000, 2000, 0]);
        entries[1500] = entry(1500);
        assert!((1..80).contains(&list(&segments, &entries, usize::MAX)));
        entries.remove(100);
        entries.insert(700, entry(5000));
        assert!((2..200).contains(&list(&segments, &entries, usize::MAX)));
        (0..=MAX_IDLE).for_each(|_| segments.trim());
        assert_eq!(list(&segments, &entries, usize::MAX), 2000);
    }
}

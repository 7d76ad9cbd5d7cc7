//! The bytes of an object as their difference from those of a like one. Pods of one owner, nodes, leases and the versions of one object differ in a
//! tenth of their text or less. Must not know what the bytes mean.

use std::hash::{DefaultHasher, Hasher};
use std::ops::{Range, RangeInclusive};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use hashbrown::HashMap;
use parking_lot::Mutex;

use super::difference::{self, Index};

/// Little is gained on smaller ones, and larger ones are rare.
const SIZES: RangeInclusive<usize> = 256..=MAX_SIZE;
pub(super) const MAX_SIZE: usize = 32 << 10;
/// A difference is kept if it is so many times smaller than the object.
const GAIN: usize = 3;
/// Objects whose lengths differ by more than this are hardly in the same state.
const LENGTH_STEP: usize = 256;

#[derive(Clone, Debug)]
pub struct Packed {
    model: Arc<Bytes>,
    /// Empty: the bytes are the model's.
    difference: Box<[u8]>,
    length: usize,
}

impl From<Bytes> for Packed {
    fn from(whole: Bytes) -> Self {
        Self { length: whole.len(), model: Arc::new(whole), difference: Box::default() }
    }
}

impl Packed {
    pub fn len(&self) -> usize {
        self.length
    }

    pub(super) fn own_bytes(&self) -> usize {
        if self.difference.is_empty() { self.length } else { self.difference.len() }
    }

    /// The bytes may be a slice of a much larger buffer, such as a response from etcd, which they would keep alive.
    fn detach(&mut self) {
        self.model = Arc::new(Bytes::copy_from_slice(&self.model));
    }

    pub fn is_empty(&self) -> bool {
        self.length == 0
    }

    pub fn write(&self, out: &mut Vec<u8>) {
        self.write_range(0..self.length, out);
    }

    pub fn write_range(&self, range: Range<usize>, out: &mut Vec<u8>) {
        if self.difference.is_empty() {
            return out.extend_from_slice(&self.model[range]);
        }
        out.reserve(range.len());
        difference::restore(&self.model, &self.difference, range, out);
    }

    pub fn bytes(&self) -> Bytes {
        if self.difference.is_empty() {
            return Bytes::clone(&self.model);
        }
        let mut whole = Vec::with_capacity(self.length);
        self.write(&mut whole);
        whole.into()
    }
}

/// The models of one collection, by family and length. One lives as long as an object that is told by it.
#[derive(Default)]
pub struct Models(Mutex<HashMap<u64, Model>>);

struct Model {
    bytes: Weak<Bytes>,
    /// Only while others of its family come.
    index: Option<Arc<Index>>,
}

impl Model {
    fn indexed(&mut self) -> Option<(Arc<Bytes>, Arc<Index>)> {
        let bytes = self.bytes.upgrade()?;
        let index = self.index.get_or_insert_with(|| Arc::new(Index::of(&bytes))).clone();
        Some((bytes, index))
    }
}

impl Models {
    /// An object that is like no other stays whole, and is the model for the next ones of its family.
    pub fn pack(&self, name: &str, whole: &mut Packed) {
        if !SIZES.contains(&whole.length) || !whole.difference.is_empty() {
            return whole.detach();
        }
        let mut family = DefaultHasher::new();
        // Names are made by numbering, or by a random end behind a dash.
        let stem = name.rsplit_once('-').map_or(name, |(stem, _)| stem);
        stem.bytes().filter(|letter| !letter.is_ascii_digit()).for_each(|letter| family.write_u8(letter));
        family.write_usize(whole.length / LENGTH_STEP);
        let model = self.0.lock().get_mut(&family.finish()).and_then(Model::indexed);
        if let Some((model, index)) = model
            && let Some(difference) = difference::between(&model, &index, &whole.model, whole.length / GAIN)
        {
            (whole.model, whole.difference) = (model, difference);
            return;
        }
        whole.detach();
        self.0.lock().insert(family.finish(), Model { bytes: Arc::downgrade(&whole.model), index: None });
    }

    /// Forgets the families that have died out, and all indexes.
    pub fn trim(&self) {
        let mut models = self.0.lock();
        models.retain(|_, model| model.bytes.strong_count() > 0);
        models.values_mut().for_each(|model| model.index = None);
        models.shrink_to(16);
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{Rng, SeedableRng};

    use super::*;

    fn packed(models: &Models, name: &str, bytes: &[u8]) -> Packed {
        let mut packed = Packed::from(Bytes::copy_from_slice(bytes));
        models.pack(name, &mut packed);
        assert_eq!((packed.len(), &packed.bytes()[..]), (bytes.len(), bytes));
        packed
    }

    fn noise(random: &mut StdRng, length: usize) -> Vec<u8> {
        (0..length).map(|_| random.random()).collect()
    }

    #[test]
    fn like_objects_take_the_room_of_their_difference() {
        let (models, mut text) = (Models::default(), noise(&mut StdRng::seed_from_u64(1), 4000));
        let first = packed(&models, "web-5d8f7-abcde", &text);
        text[2000..2010].fill(b'x');
        let second = packed(&models, "web-5d8f7-vwxyz", &text);
        assert!(Arc::ptr_eq(&first.model, &second.model) && second.difference.len() < 100, "{}", second.difference.len());
        assert!(packed(&models, "db-0", &text).difference.is_empty());
    }

    #[test]
    fn an_object_does_not_keep_its_receive_buffer_alive() {
        let buffer = Bytes::from(vec![0; 1 << 20]);
        for length in [0, 100, 1000, 100_000] {
            let mut packed = Packed::from(buffer.slice(..length));
            Models::default().pack("a", &mut packed);
            assert!(buffer.is_unique(), "{length}");
        }
    }

    #[test]
    fn a_model_goes_with_the_last_one_that_needs_it() {
        let (models, text) = (Models::default(), noise(&mut StdRng::seed_from_u64(2), 1000));
        let (first, second) = (packed(&models, "node1", &text), packed(&models, "node2", &text));
        drop(first);
        models.trim();
        assert_eq!((models.0.lock().len(), &second.bytes()[..]), (1, &text[..]));
        drop(second);
        models.trim();
        assert!(models.0.lock().is_empty());
    }

    #[test]
    fn whatever_is_packed_comes_back() {
        let (models, mut random, mut kept) = (Models::default(), StdRng::seed_from_u64(3), Vec::new());
        for length in [0, 1, 255, 256, 700, 5000, 32 << 10, (32 << 10) + 1] {
            let mut text = noise(&mut random, length);
            for _ in 0..50 {
                let start = random.random_range(0..=text.len());
                let end = text.len().min(start + random.random_range(0..40));
                let more = random.random_range(0..40);
                kept.push((packed(&models, "a-b", &text), text.clone()));
                text.splice(start..end, noise(&mut random, more));
            }
        }
        assert!(kept.iter().filter(|(packed, _)| !packed.difference.is_empty()).count() > 100);
        for (packed, text) in &kept {
            let (end, mut part) = (random.random_range(0..=text.len()), Vec::new());
            let start = random.random_range(0..=end);
            packed.write_range(start..end, &mut part);
            assert_eq!(part, text[start..end]);
        }
        assert!(kept.iter().all(|(packed, text)| packed.bytes() == *text));
    }
}

//! What reads have derived from a cached object, kept until the object changes. Encodings are delta-encoded like the object itself.

use std::sync::Arc;

use parking_lot::Mutex;

use super::packed::{MAX_SIZE, Packed};

/// Bounds what is left over from earlier schemas of a CRD.
const MAX_KEPT: usize = 6;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encoding {
    /// The JSON in the version of a resource; empty if that is the stored JSON.
    Converted,
    Protobuf,
    MetadataProtobuf,
    /// The stored JSON as other nodes see it.
    Redacted,
    /// A template of the table cells; empty if there is none.
    Cells,
}

/// With the ID of the resource that it was made for.
pub type EncodingKey = (Encoding, u64);

/// `None` inside: nothing is kept, because the entry is not the current one of a collection.
#[derive(Debug, Default)]
pub struct Encodings(Mutex<Option<Vec<Kept>>>);

type Kept = (EncodingKey, Arc<Packed>);

impl Encodings {
    pub fn enabled() -> Self {
        Self(Mutex::new(Some(Vec::new())))
    }

    pub fn disable(&self) {
        *self.0.lock() = None;
    }

    pub fn is_enabled(&self) -> bool {
        self.0.lock().is_some()
    }

    pub fn get(&self, key: EncodingKey) -> Option<Arc<Packed>> {
        self.0.lock().iter().flatten().find(|kept| kept.0 == key).map(|kept| kept.1.clone())
    }

    /// Large encodings are not kept: they are not delta-encoded, and would double the memory of their objects.
    pub(super) fn keep(&self, key: EncodingKey, bytes: Vec<u8>, pack: impl FnOnce(&mut Packed)) -> Arc<Packed> {
        if bytes.len() > MAX_SIZE || !self.is_enabled() {
            return Arc::new(bytes::Bytes::from(bytes).into());
        }
        let mut packed = bytes::Bytes::from(bytes).into();
        pack(&mut packed);
        let packed = Arc::new(packed);
        if let Some(all) = &mut *self.0.lock() {
            all.retain(|kept| kept.0 != key);
            all.truncate(MAX_KEPT - 1);
            all.reserve_exact(1);
            all.insert(0, (key, packed.clone()));
        }
        packed
    }
}

/// A copy of an entry may get another revision, which its encodings contain.
impl Clone for Encodings {
    fn clone(&self) -> Self {
        Self::default()
    }
}

//! Objects that several informers of one process receive at the same moment are decoded once: the same text is the same object. Must not keep more
//! than the last few.

use std::any::TypeId;
use std::collections::VecDeque;
use std::hash::BuildHasher;
use std::sync::{Arc, Weak};

use codec::Error;
use hashbrown::{DefaultHashBuilder, HashMap};
use parking_lot::Mutex;

use crate::erased::{AnyArc, Decoder};

/// How many of the last objects of a collection are known. In one process all watchers of an event read it within moments, but in a burst some are hundreds behind.
const KEPT: usize = 512;
/// Larger objects are rare, and few informers read them.
const MAX_BYTES: usize = 64 * 1024;

/// By type and by what is watched.
static WATCHED: Mutex<Vec<(TypeId, String, Weak<Recent>)>> = Mutex::new(Vec::new());

/// Each watch of a collection holds this once.
pub struct Shared(Arc<Recent>);

struct Recent {
    decoder: Decoder,
    hasher: DefaultHashBuilder,
    objects: Mutex<Objects>,
}

#[derive(Default)]
struct Objects {
    /// By the hash of their text.
    known: HashMap<u64, Known>,
    /// The oldest first.
    order: VecDeque<u64>,
}

struct Known {
    json: Box<[u8]>,
    object: AnyArc,
    /// So many watches have yet to come for it.
    awaited: usize,
}

impl Shared {
    /// `watched` is the same for those who get the same events.
    pub fn of(decoder: Decoder, watched: &str) -> Self {
        let mut all = WATCHED.lock();
        let known = all.iter().filter(|(id, own, _)| *id == decoder.id && own == watched).find_map(|(.., recent)| recent.upgrade());
        Self(known.unwrap_or_else(|| {
            let recent = Arc::new(Recent { decoder, hasher: DefaultHashBuilder::default(), objects: Mutex::default() });
            all.retain(|(.., recent)| recent.strong_count() > 0);
            all.push((decoder.id, watched.to_owned(), Arc::downgrade(&recent)));
            recent
        }))
    }

    /// The object of a text, made by the first who asks.
    pub fn decode(&self, json: &[u8]) -> Result<AnyArc, Error> {
        let (recent, others) = (&*self.0, Arc::strong_count(&self.0) - 1);
        if others == 0 || json.len() > MAX_BYTES {
            return (recent.decoder.decode)(json);
        }
        let hash = recent.hasher.hash_one(json);
        let known = recent.objects.lock().take(hash, json);
        if let Some(object) = known {
            return Ok(object);
        }
        let object = (recent.decoder.decode)(json)?;
        let known = Known { json: json.into(), object: object.clone(), awaited: others };
        let forgotten = recent.objects.lock().add(hash, known);
        // Perhaps the last one who has it: taking it apart needs no lock.
        drop(forgotten);
        Ok(object)
    }
}

impl Objects {
    fn take(&mut self, hash: u64, json: &[u8]) -> Option<AnyArc> {
        let known = self.known.get_mut(&hash).filter(|known| *known.json == *json)?;
        known.awaited -= 1;
        if known.awaited == 0 { self.known.remove(&hash).map(|known| known.object) } else { Some(known.object.clone()) }
    }

    /// Gives what it has forgotten for it.
    fn add(&mut self, hash: u64, known: Known) -> Option<Known> {
        // Another one has decoded it at the same time.
        if self.take(hash, &known.json).is_some() {
            return Some(known);
        }
        self.known.insert(hash, known);
        self.order.push_back(hash);
        let oldest = if self.order.len() > KEPT { self.order.pop_front() } else { None };
        self.known.remove(&oldest?)
    }
}

#[cfg(test)]
mod tests {
    use api::core::v1::{ConfigMap, Secret};

    use super::*;
    use crate::erased::typed;
    use crate::meta::Object;

    fn read<K: Object>(shared: &Shared, name: &str) -> Arc<K> {
        typed(shared.decode(format!(r#"{{"metadata":{{"name":"{name}"}}}}"#).as_bytes()).expect("an object"))
    }

    #[test]
    fn the_same_text_is_the_same_object_until_all_have_it() {
        let [one, two, three] = [(); 3].map(|()| Shared::of(Decoder::of::<ConfigMap>(), "three"));
        let secrets = Shared::of(Decoder::of::<Secret>(), "three");
        let first = read::<ConfigMap>(&one, "a");
        assert_eq!(read::<Secret>(&secrets, "a").metadata.name.as_deref(), Some("a"));
        assert!(!Arc::ptr_eq(&first, &read(&two, "b")));
        assert!(Arc::ptr_eq(&first, &read(&two, "a")) && Arc::ptr_eq(&first, &read(&three, "a")));
        assert_eq!(Arc::strong_count(&first), 1);
    }

    #[test]
    fn nothing_waits_for_ever_for_one_who_does_not_come() {
        let [one, _late] = [(); 2].map(|()| Shared::of(Decoder::of::<ConfigMap>(), "late"));
        let first = read::<ConfigMap>(&one, "first");
        (0..KEPT).for_each(|number| drop(read::<ConfigMap>(&one, &number.to_string())));
        assert_eq!(Arc::strong_count(&first), 1);
    }
}

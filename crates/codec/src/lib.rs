//! The JSON of every Kubernetes type. One piece of code reads and writes them all, over their parts: what serde makes is made for each type again, and in
//! every crate that names a format. Must not know what the types mean.

mod brackets;
mod part;
mod quick;
mod read;
mod scan;
pub mod text;
mod types;
mod unicode;
mod write;

use std::marker::PhantomData;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube_core::{DynamicObject, PartialObjectMeta, Resource, TypeMeta};
pub use serde_json::Error;
use serde_json::Value;

pub use self::part::{About, AnyPart, Fields, List, Map, Part, Slot, View, go_zero, places};
pub use self::quick::Manner;
pub use self::scan::Cursor;
pub use self::unicode::mended;

/// A type that has JSON code of its own. Generic code asks for this, not for serde's traits.
pub trait Codec: Sized {
    fn decode(json: &[u8]) -> Result<Self, Error>;

    /// Perhaps without `metadata.managedFields`: often the larger half, and few read it.
    fn decode_unowned(json: &[u8]) -> Result<Self, Error> {
        Self::decode(json)
    }

    fn decode_value(value: &Value) -> Result<Self, Error>;

    fn encode(&self) -> Vec<u8>;

    fn encode_value(&self) -> Value;

    /// For what works on all types alike. `None`: the type is read and written by code of its own.
    fn parts(&self) -> Option<&dyn Fields> {
        None
    }

    fn parts_mut(&mut self) -> Option<&mut dyn Fields> {
        None
    }
}

/// Reads a text into a zero, but for one field. Not generic: there is one such piece of code.
fn fill(own: &mut dyn AnyPart, skipped: read::Skipped, json: &[u8]) -> Result<(), Error> {
    let quickly = |mut from: Cursor<'_>| Manner::Lenient.fill_without(own.slot(), skipped, &mut from).and_then(|()| from.end());
    if Cursor::of(json).and_then(quickly).is_some() {
        return Ok(());
    }
    own.clear();
    let mut given = serde_json::Deserializer::from_slice(json);
    let Err(error) = read::root(own.slot(), skipped, &mut given).and_then(|()| given.end()) else { return Ok(()) };
    own.clear();
    fill(own, skipped, &mended(json).ok_or(error)?)
}

fn fill_from_value(own: Slot<'_>, value: &Value) -> Result<(), Error> {
    read::root(own, &[], value)
}

impl View<'_> {
    pub fn to_json(self) -> String {
        let mut json = String::with_capacity(if matches!(self, Self::Fields(_)) { 1024 } else { 0 });
        self.write(&mut json);
        json
    }

    pub fn to_value(self) -> Value {
        serde_json::to_value(self).expect(WRITES)
    }
}

impl<T: Part> Codec for T {
    fn decode(json: &[u8]) -> Result<Self, Error> {
        let mut own = T::zero();
        fill(&mut own, &[], json)?;
        Ok(own)
    }

    fn decode_unowned(json: &[u8]) -> Result<Self, Error> {
        let mut own = T::zero();
        fill(&mut own, OWNERS, json)?;
        Ok(own)
    }

    fn decode_value(value: &Value) -> Result<Self, Error> {
        let mut own = T::zero();
        fill_from_value(own.slot(), value)?;
        Ok(own)
    }

    fn encode(&self) -> Vec<u8> {
        self.view().to_json().into_bytes()
    }

    fn encode_value(&self) -> Value {
        self.view().to_value()
    }

    fn parts(&self) -> Option<&dyn Fields> {
        if let View::Fields(fields) = self.view() { Some(fields) } else { None }
    }

    fn parts_mut(&mut self) -> Option<&mut dyn Fields> {
        if let Slot::Fields(fields) = self.slot() { Some(fields) } else { None }
    }
}

const OWNERS: &[&str] = &["metadata", "managedFields"];
const WRITES: &str = "API types serialize: their maps have string keys";

/// For a type that serde reads and writes.
#[macro_export]
macro_rules! codec_by_serde {
    ($([$($generics:tt)*])? $type:path) => {
        impl $(<$($generics)*>)? $crate::Codec for $type {
            fn decode(json: &[u8]) -> Result<Self, $crate::Error> {
                serde_json::from_slice(json)
            }

            fn decode_value(value: &serde_json::Value) -> Result<Self, $crate::Error> {
                serde::Deserialize::deserialize(value)
            }

            fn encode(&self) -> Vec<u8> {
                serde_json::to_vec(self).expect("its maps have string keys")
            }

            fn encode_value(&self) -> serde_json::Value {
                serde_json::to_value(self).expect("its maps have string keys")
            }
        }
    };
}

codec_by_serde!(DynamicObject);

impl<K: Resource> Codec for PartialObjectMeta<K> {
    fn decode(json: &[u8]) -> Result<Self, Error> {
        serde_json::from_slice(json)
    }

    fn decode_unowned(json: &[u8]) -> Result<Self, Error> {
        let mut head = Head::default();
        fill(&mut head, OWNERS, json)?;
        Ok(Self { types: Some(head.types), metadata: head.metadata, _phantom: PhantomData })
    }

    fn decode_value(value: &Value) -> Result<Self, Error> {
        serde::Deserialize::deserialize(value)
    }

    fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect(WRITES)
    }

    fn encode_value(&self) -> Value {
        serde_json::to_value(self).expect(WRITES)
    }
}

/// What every object has.
#[derive(Default)]
struct Head {
    types: TypeMeta,
    metadata: ObjectMeta,
}

impl Fields for Head {
    fn about(&self) -> &'static About {
        &About { name: "PartialObjectMetadata", kind: None, fields: &["apiVersion", "kind", "metadata"], required: &[] }
    }

    fn field(&self, at: usize) -> View<'_> {
        match at {
            0 => self.types.api_version.view(),
            1 => self.types.kind.view(),
            _ => self.metadata.view(),
        }
    }

    fn field_mut(&mut self, at: usize) -> Option<&mut dyn AnyPart> {
        Some(match at {
            0 => &mut self.types.api_version,
            1 => &mut self.types.kind,
            _ => &mut self.metadata,
        })
    }

    fn given(&self) -> u64 {
        0b111
    }
}

impl Part for Head {
    fn zero() -> Self {
        Self::default()
    }

    fn view(&self) -> View<'_> {
        View::Fields(self)
    }

    fn slot(&mut self) -> Slot<'_> {
        Slot::Fields(self)
    }
}

/// Errors of values have no place in a text that nobody wrote: "at line 1 column 300" is taken off.
pub fn without_place(error: &Error) -> String {
    let text = error.to_string();
    match text.rfind(" at line ") {
        Some(end) if error.line() > 0 => text[..end].to_owned(),
        _ => text,
    }
}

#[cfg(test)]
mod tests;

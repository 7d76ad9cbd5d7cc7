//! What the scheduler and controllers know of a pod. What they do not read is not kept, and most of it not even decoded: a whole one takes about 20 KB,
//! this about 2.

mod spec;
mod status;
#[cfg(test)]
mod tests;

use api::core::v1::{Pod, PodStatus};
use api::meta::v1::ObjectMeta;
use codec::{Codec, Cursor, Manner, Part};
use serde_json::Value;

pub use self::spec::KnownSpec;
pub use self::status::{Ended, KnownContainer, KnownStatus, Resizing};

/// Its fields have the names of a Pod's. Written it is its metadata alone, which no server takes for the object: it can only be patched.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct KnownPod {
    pub metadata: ObjectMeta,
    pub spec: Option<KnownSpec>,
    pub status: Option<KnownStatus>,
    /// For those who hand it on, as the scheduler does to extenders.
    pub whole: Option<Box<Pod>>,
}

impl KnownPod {
    pub fn with_whole(pod: &Pod) -> Self {
        Self { whole: Some(Box::new(pod.clone())), ..pod.into() }
    }

    /// The node that it is bound to.
    pub fn node_name(&self) -> Option<&str> {
        self.spec.as_ref()?.node_name.as_deref().filter(|name| !name.is_empty())
    }

    /// Whether both ask for the same, wherever they are.
    pub fn has_spec_of(&self, other: &Self) -> bool {
        match (self.spec.as_deref(), other.spec.as_deref()) {
            (Some(own), Some(other)) => std::ptr::eq(own, other) || own == other,
            (own, other) => own.is_none() && other.is_none(),
        }
    }

    pub fn resizing(&self) -> Option<&Resizing> {
        self.status.as_ref()?.resizing.as_deref()
    }

    /// Whether both ask for the same and hold the same.
    pub fn has_size_of(&self, other: &Self) -> bool {
        self.has_spec_of(other) && self.resizing() == other.resizing()
    }

    /// As `api::volumes::claims_among`.
    pub fn claims(&self) -> impl Iterator<Item = (String, bool)> + '_ {
        api::volumes::claims_among(&self.metadata, self.spec.as_ref().and_then(|spec| spec.volumes.as_deref()).unwrap_or_default())
    }

    /// In one pass over a text in which nothing is wrong or odd.
    fn quickly(json: &[u8]) -> Option<Self> {
        let (mut pod, mut from) = (Self::default(), Cursor::of(json)?);
        from.fields(|from, name| match &*name {
            "metadata" => Manner::Lenient.fill_without(pod.metadata.slot(), &["managedFields"], from),
            "spec" => KnownSpec::read(from, json).map(|spec| pod.spec = Some(spec)),
            "status" => {
                let mut status = PodStatus::zero();
                Manner::Lenient.fill(status.slot(), from).map(|()| pod.status = Some(status.into()))
            }
            "kind" => from.text().filter(|kind| kind == "Pod").map(drop),
            _ => from.skip(),
        })?;
        from.end().map(|()| pod.small())
    }

    fn small(mut self) -> Self {
        // Lists grow by several places at a time.
        self.metadata.owner_references.iter_mut().for_each(Vec::shrink_to_fit);
        self.status.iter_mut().filter(|_| self.metadata.deletion_timestamp.is_none()).for_each(KnownStatus::forget_steps);
        self
    }

    fn head(&self) -> Pod {
        Pod { metadata: self.metadata.clone(), ..Pod::default() }
    }
}

impl From<&Pod> for KnownPod {
    fn from(pod: &Pod) -> Self {
        let (spec, status) = (pod.spec.as_ref().map(KnownSpec::from), pod.status.clone().map(KnownStatus::from));
        Self { metadata: pod.metadata.clone(), spec, status, whole: None }.small()
    }
}

crate::stands_for_pod!(KnownPod);

impl Codec for KnownPod {
    fn decode(json: &[u8]) -> Result<Self, codec::Error> {
        Self::quickly(json).map_or_else(|| Pod::decode_unowned(json).map(|whole| Self::from(&whole)), Ok)
    }

    fn decode_value(value: &Value) -> Result<Self, codec::Error> {
        Pod::decode_value(value).map(|whole| Self::from(&whole))
    }

    fn encode(&self) -> Vec<u8> {
        self.head().encode()
    }

    fn encode_value(&self) -> Value {
        self.head().encode_value()
    }
}

impl<'de> serde::Deserialize<'de> for KnownPod {
    fn deserialize<D: serde::Deserializer<'de>>(given: D) -> Result<Self, D::Error> {
        Pod::deserialize(given).map(|whole| Self::from(&whole))
    }
}

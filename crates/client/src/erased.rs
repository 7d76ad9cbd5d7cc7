//! Objects whose type only their readers know: what follows and keeps them is one piece of code for all types.

use std::any::{Any, TypeId};
use std::sync::Arc;

use codec::Error;
use kube::Resource;

use crate::meta::Object;

pub trait AnyObject: Any + Send + Sync {
    fn meta(&self) -> &api::meta::v1::ObjectMeta;

    fn into_any(self: Arc<Self>) -> Arc<dyn Any + Send + Sync>;
}

impl<K: Object> AnyObject for K {
    fn meta(&self) -> &api::meta::v1::ObjectMeta {
        Resource::meta(self)
    }

    fn into_any(self: Arc<Self>) -> Arc<dyn Any + Send + Sync> {
        self
    }
}

pub type AnyArc = Arc<dyn AnyObject>;

/// The object as its type, which the caller knows.
pub fn typed<K: Object>(object: AnyArc) -> Arc<K> {
    object.into_any().downcast().expect("objects are read by those who asked for their type")
}

/// How objects of a type are made of their JSON.
#[derive(Clone, Copy)]
pub struct Decoder {
    pub id: TypeId,
    pub decode: fn(&[u8]) -> Result<AnyArc, Error>,
}

impl Decoder {
    /// Without managed fields: they are often the larger half, and no component reads them.
    pub fn of<K: Object>() -> Self {
        let decode = |json: &[u8]| {
            let mut object = K::decode_unowned(json)?;
            object.meta_mut().managed_fields = None;
            Ok(Arc::new(object) as AnyArc)
        };
        Self { id: TypeId::of::<K>(), decode }
    }
}

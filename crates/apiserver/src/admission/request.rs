//! What admission is asked about: one write.

use std::any::Any;
use std::sync::Arc;

use api::meta::v1::DeleteOptions;
use codec::Codec;
use kinds::{KindInfo, Object};
use serde_json::{Map, Value, json};

use super::{Charge, Draft, Rounds};
use crate::auth::UserInfo;
use crate::record::Record;
use crate::table::Resource;
use crate::transport::query::Query;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    Create,
    Update,
    Delete,
    /// exec, attach, port-forward, proxy.
    Connect,
}

impl Operation {
    /// As rules and reviews have it.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Create => "CREATE",
            Self::Update => "UPDATE",
            Self::Delete => "DELETE",
            Self::Connect => "CONNECT",
        }
    }
}

/// What the caller asked for beside the object: CreateOptions and its like. A patch is shown as the create or update that it comes to.
#[derive(Clone, Copy)]
pub struct WriteOptions<'a> {
    pub query: &'a Query,
    pub delete: Option<&'a DeleteOptions>,
}

impl WriteOptions<'_> {
    /// As the API has it; null for streams.
    pub fn to_value(self, operation: Operation) -> Value {
        let kind = match operation {
            Operation::Connect => return Value::Null,
            Operation::Delete => "DeleteOptions",
            Operation::Create => "CreateOptions",
            Operation::Update => "UpdateOptions",
        };
        let mut value = Map::new();
        if let Some(Value::Object(given)) = self.delete.map(Codec::encode_value) {
            value = given;
        }
        value.insert("kind".into(), kind.into());
        value.insert("apiVersion".into(), "meta.k8s.io/v1".into());
        for name in ["fieldManager", "fieldValidation"] {
            if let Some(text) = self.query.text(name).filter(|_| self.delete.is_none()) {
                value.insert(name.into(), text.into());
            }
        }
        let dry_run: Vec<&str> = self.query.all("dryRun").filter(|value| !value.is_empty()).collect();
        if !dry_run.is_empty() {
            value.insert("dryRun".into(), json!(dry_run));
        }
        Value::Object(value)
    }
}

/// A write as plugins see it.
pub struct AdmissionRequest<'a> {
    pub operation: Operation,
    /// As authorized. Unlike the operation, it tells `patch` from `update`.
    pub verb: &'a str,
    pub(crate) resource: &'a Arc<Resource>,
    pub info: &'a KindInfo,
    pub features: &'a api::features::Features,
    /// Empty for cluster scope.
    pub namespace: &'a str,
    /// Empty while generateName has not been resolved.
    pub name: &'a str,
    /// Empty: the resource itself.
    pub subresource: &'a str,
    pub user: &'a UserInfo,
    pub dry_run: bool,
    pub options: WriteOptions<'a>,
    /// The new object, typed as the row: `request.get_mut::<Pod>()`; or the body of a subresource that has a type of its own (`Binding`, `Eviction`,
    /// `TokenRequest`), or the options of a stream. `None` for deletes.
    pub object: Option<&'a mut Draft>,
    /// The stored object, for updates and deletes.
    pub old: Option<&'a Draft>,
    pub record: &'a Record,
    /// Who is asked again when the object changes.
    pub rounds: Rounds,
    /// What quotas were charged. Kept with the write, or given back without it.
    pub charges: Vec<Charge>,
    /// The plugin that was just asked has no such step.
    pub(crate) was_in_vain: bool,
}

impl AdmissionRequest<'_> {
    /// The new object, whatever its type.
    pub fn new_object(&self) -> Option<&dyn Object> {
        self.object.as_ref().map(|draft| draft.object())
    }

    pub fn old_object(&self) -> Option<&dyn Object> {
        self.old.map(Draft::object)
    }

    pub fn get<T: Any>(&self) -> Option<&T> {
        self.new_object().and_then(|object| object.get())
    }

    pub fn get_mut<T: Any>(&mut self) -> Option<&mut T> {
        self.object.as_mut().filter(|draft| draft.object().get::<T>().is_some()).and_then(|draft| draft.object_mut().get_mut())
    }

    pub fn old<T: Any>(&self) -> Option<&T> {
        self.old_object().and_then(|object| object.get())
    }

    /// Before others see the new object: by its resourceVersion they tell an update from a create, and a patch brings none.
    pub fn show_version(&mut self) {
        if let Some((new, old)) = self.object.as_mut().zip(self.old).filter(|(new, _)| new.meta().resource_version.is_none()) {
            new.meta_mut().resource_version.clone_from(&old.meta().resource_version);
        }
    }

    /// Whether a pod itself is made or changed, not one of its subresources.
    pub fn writes_pod(&self) -> bool {
        matches!(self.operation, Operation::Create | Operation::Update) && self.is("", "pods")
    }

    /// Whether this is about that resource itself: `request.is("", "pods")`.
    pub fn is(&self, group: &str, resource: &str) -> bool {
        self.info.group == group && self.info.resource == resource && self.subresource.is_empty()
    }
}

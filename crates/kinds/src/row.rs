//! `Row`: a `Kind` with its type erased, so that one pipeline serves all rows, those of CustomResourceDefinitions included.

use std::any::Any;
use std::marker::PhantomData;
use std::ops::Deref;
use std::sync::Arc;

use api::FieldErrors;
use api::features::Features;
use api::meta::v1::{ObjectMeta, Time};
use codec::{Codec, Fields};
use serde_json::Value;

use crate::kind::{Column, Kind, KindInfo};
use crate::releases::ReleaseRow;
use crate::schema::Schema;
use crate::selecting;

/// An object of some row while it is being written. Reads never make one: they send the stored bytes.
pub trait Object: Any + Send + Sync {
    fn meta(&self) -> &ObjectMeta;
    fn meta_mut(&mut self) -> &mut ObjectMeta;
    /// JSON with apiVersion and kind.
    fn to_json(&self) -> Vec<u8>;
    fn to_value(&self) -> Value;
    fn clone_object(&self) -> Box<dyn Object>;
    fn as_any(&self) -> &dyn Any;
    fn as_any_mut(&mut self) -> &mut dyn Any;
    /// What its type consists of, where that is built in and objects have the type's own form.
    fn parts(&self) -> Option<&dyn Fields> {
        None
    }
    fn parts_mut(&mut self) -> Option<&mut dyn Fields> {
        None
    }
    /// The parts of the Rust value, even if the object's JSON has another form.
    fn typed_parts(&self) -> Option<&dyn Fields> {
        self.parts()
    }
    fn typed_parts_mut(&mut self) -> Option<&mut dyn Fields> {
        self.parts_mut()
    }
}

impl dyn Object {
    /// The typed value, for admission and effects: `object.get::<Pod>()`.
    pub fn get<T: Any>(&self) -> Option<&T> {
        self.as_any().downcast_ref()
    }

    pub fn get_mut<T: Any>(&mut self) -> Option<&mut T> {
        self.as_any_mut().downcast_mut()
    }
}

impl<K: Kind> Object for K {
    fn meta(&self) -> &ObjectMeta {
        self.metadata()
    }

    fn meta_mut(&mut self) -> &mut ObjectMeta {
        self.metadata_mut()
    }

    fn to_json(&self) -> Vec<u8> {
        self.encode()
    }

    fn to_value(&self) -> Value {
        self.encode_value()
    }

    fn clone_object(&self) -> Box<dyn Object> {
        Box::new(self.clone())
    }

    fn as_any(&self) -> &dyn Any {
        self
    }

    fn as_any_mut(&mut self) -> &mut dyn Any {
        self
    }

    fn parts(&self) -> Option<&dyn Fields> {
        Codec::parts(self)
    }

    fn parts_mut(&mut self) -> Option<&mut dyn Fields> {
        Codec::parts_mut(self)
    }
}

/// The bytes are not an object of the row.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct DecodeError(pub String);

impl DecodeError {
    /// For a text in which a cursor has lost its way.
    pub fn of_text(json: &[u8]) -> Self {
        Self(serde_json::from_slice::<Value>(json).map_or_else(|error| error.to_string(), |_| "it has not the shape of an object".into()))
    }
}

/// Where an object has what its Scale shows, as JSON pointers.
#[derive(Clone, Copy, Debug)]
pub struct ScalePaths<'r> {
    pub spec_replicas: &'r str,
    pub status_replicas: &'r str,
    /// A label selector, a plain map, or a selector as text.
    pub selector: &'r str,
}

impl ScalePaths<'static> {
    pub const DEFAULT: Self = Self { spec_replicas: "/spec/replicas", status_replicas: "/status/replicas", selector: "/spec/selector" };
}

/// The erased `Kind`. Methods that take objects expect objects of this very row, as its `decode` makes them.
#[allow(clippy::wrong_self_convention)] // `from_*` build the row's objects, not rows.
pub trait Row: Send + Sync {
    fn info(&self) -> &'static KindInfo;
    /// By which objects are checked, patched and applied.
    fn schema(&self) -> Option<Schema<'_>> {
        Schema::of(self.info().schema)
    }
    /// The OpenAPI name of the objects' Rust type, which may be another version's.
    fn type_name(&self) -> &'static str {
        self.info().schema
    }
    /// `Some` for a built-in row as one release serves it.
    fn in_release(&self) -> Option<&ReleaseRow> {
        None
    }
    fn scale(&self) -> ScalePaths<'_> {
        ScalePaths::DEFAULT
    }
    /// The kind's own OpenAPI schema but for its metadata, where it is no built-in one.
    fn openapi(&self) -> Option<Value> {
        None
    }
    fn decode(&self, json: &[u8]) -> Result<Box<dyn Object>, DecodeError>;
    /// Perhaps without the list of who owns which fields.
    fn decode_unowned(&self, json: &[u8]) -> Result<Box<dyn Object>, DecodeError> {
        self.decode(json)
    }
    /// As `check::flawless`.
    fn decode_flawless(&self, _json: &[u8]) -> Option<Box<dyn Object>> {
        None
    }
    fn from_value(&self, value: &Value) -> Result<Box<dyn Object>, DecodeError>;
    fn default_fields(&self, object: &mut dyn Object, features: &Features);
    fn prepare_create(&self, object: &mut dyn Object, features: &Features);
    fn prepare_update(&self, object: &mut dyn Object, old: &dyn Object, features: &Features);
    fn prepare_status_update(&self, object: &mut dyn Object, old: &dyn Object, features: &Features);
    fn prepare_part(&self, object: &mut dyn Object, part: &str, old: &dyn Object, features: &Features);
    fn prepare_delete(&self, object: &mut dyn Object, now: &Time);
    fn validate(&self, object: &dyn Object, errors: &mut FieldErrors, features: &Features);
    /// The rules of `validate` on an object that takes the place of `old`, whose faults may stay.
    fn validate_again(&self, object: &dyn Object, old: &dyn Object, errors: &mut FieldErrors, features: &Features);
    fn validate_create(&self, object: &dyn Object, errors: &mut FieldErrors, features: &Features);
    fn validate_update(&self, object: &dyn Object, old: &dyn Object, errors: &mut FieldErrors, features: &Features);
    fn validate_status_update(&self, object: &dyn Object, old: &dyn Object, errors: &mut FieldErrors, features: &Features);
    fn validate_part(&self, object: &dyn Object, part: &str, old: &dyn Object, errors: &mut FieldErrors, features: &Features);
    fn spec_changed(&self, object: &dyn Object, old: &dyn Object) -> bool;
    /// What field selectors may name beside metadata.name and metadata.namespace.
    fn selectable_names(&self) -> Vec<&'static str>;
    /// The values of these fields in an object's stored JSON, in the same order.
    fn selectable_fields(&self, json: &[u8]) -> Result<Vec<String>, DecodeError>;
    fn warnings(&self, object: &dyn Object, old: Option<&dyn Object>, features: &Features) -> Vec<String>;
    /// From the JSON of the row that `info().stored_as` names; the identity where there is none.
    fn from_stored(&self, stored: Value) -> Value;
    /// Prunes and defaults a custom object by the schema of the version that it is stored in, which precedes any conversion.
    fn default_stored(&self, _stored: &mut Value) {}
    /// To the JSON of the row that `info().stored_as` names.
    fn to_stored(&self, own: Value) -> Value;
    fn columns(&self) -> &'static [Column];
    fn cells(&self, object: &dyn Object, now: jiff::Timestamp) -> Vec<Value>;
}

/// A built-in row, which lives for ever, or one of a definition, which goes with the last who holds it.
#[derive(Clone)]
pub enum RowRef {
    BuiltIn(&'static dyn Row),
    Defined(Arc<dyn Row>),
}

impl Deref for RowRef {
    type Target = dyn Row;

    fn deref(&self) -> &Self::Target {
        match self {
            Self::BuiltIn(row) => *row,
            Self::Defined(row) => row.as_ref(),
        }
    }
}

impl From<&'static dyn Row> for RowRef {
    fn from(row: &'static dyn Row) -> Self {
        Self::BuiltIn(row)
    }
}

/// The row of a `Kind`.
pub struct TypedRow<K>(PhantomData<fn() -> K>);

impl<K> TypedRow<K> {
    pub const fn new() -> Self {
        Self(PhantomData)
    }
}

impl<K> Default for TypedRow<K> {
    fn default() -> Self {
        Self::new()
    }
}

fn typed<K: Kind>(object: &dyn Object) -> &K {
    object.get().expect("an object is only passed to the row that decoded it")
}

fn typed_mut<K: Kind>(object: &mut dyn Object) -> &mut K {
    object.get_mut().expect("an object is only passed to the row that decoded it")
}

impl<K: Kind> Row for TypedRow<K> {
    fn info(&self) -> &'static KindInfo {
        &K::INFO
    }

    fn openapi(&self) -> Option<Value> {
        K::openapi()
    }

    fn decode(&self, json: &[u8]) -> Result<Box<dyn Object>, DecodeError> {
        let value = K::decode(json).map_err(|error| DecodeError(error.to_string()))?;
        Ok(Box::new(value))
    }

    fn decode_unowned(&self, json: &[u8]) -> Result<Box<dyn Object>, DecodeError> {
        let value = K::decode_unowned(json).map_err(|error| DecodeError(error.to_string()))?;
        Ok(Box::new(value))
    }

    fn decode_flawless(&self, json: &[u8]) -> Option<Box<dyn Object>> {
        Some(Box::new(crate::check::flawless::<K>(json)?))
    }

    fn from_value(&self, value: &Value) -> Result<Box<dyn Object>, DecodeError> {
        let value = K::decode_value(value).map_err(|error| DecodeError(codec::without_place(&error)))?;
        Ok(Box::new(value))
    }

    fn default_fields(&self, object: &mut dyn Object, features: &Features) {
        typed_mut::<K>(object).default_fields(features);
    }

    fn prepare_create(&self, object: &mut dyn Object, features: &Features) {
        typed_mut::<K>(object).prepare_create(features);
    }

    fn prepare_update(&self, object: &mut dyn Object, old: &dyn Object, features: &Features) {
        typed_mut::<K>(object).prepare_update(typed(old), features);
    }

    fn prepare_status_update(&self, object: &mut dyn Object, old: &dyn Object, features: &Features) {
        typed_mut::<K>(object).prepare_status_update(typed(old), features);
    }

    fn prepare_part(&self, object: &mut dyn Object, part: &str, old: &dyn Object, features: &Features) {
        typed_mut::<K>(object).prepare_part(part, typed(old), features);
    }

    fn prepare_delete(&self, object: &mut dyn Object, now: &Time) {
        typed_mut::<K>(object).prepare_delete(now);
    }

    fn validate(&self, object: &dyn Object, errors: &mut FieldErrors, features: &Features) {
        typed::<K>(object).validate(errors, features);
    }

    fn validate_again(&self, object: &dyn Object, old: &dyn Object, errors: &mut FieldErrors, features: &Features) {
        if !typed::<K>(object).is_as_valid_as(typed(old)) {
            crate::validation::still_valid(self, object, old, errors, features);
        }
    }

    fn validate_create(&self, object: &dyn Object, errors: &mut FieldErrors, features: &Features) {
        typed::<K>(object).validate_create(errors, features);
    }

    fn validate_update(&self, object: &dyn Object, old: &dyn Object, errors: &mut FieldErrors, features: &Features) {
        typed::<K>(object).validate_update(typed(old), errors, features);
    }

    fn validate_status_update(&self, object: &dyn Object, old: &dyn Object, errors: &mut FieldErrors, features: &Features) {
        typed::<K>(object).validate_status_update(typed(old), errors, features);
    }

    fn validate_part(&self, object: &dyn Object, part: &str, old: &dyn Object, errors: &mut FieldErrors, features: &Features) {
        typed::<K>(object).validate_part(part, typed(old), errors, features);
    }

    fn spec_changed(&self, object: &dyn Object, old: &dyn Object) -> bool {
        typed::<K>(object).spec_changed(typed(old))
    }

    fn selectable_names(&self) -> Vec<&'static str> {
        K::SELECTABLE.iter().map(|field| field.name).collect()
    }

    fn selectable_fields(&self, json: &[u8]) -> Result<Vec<String>, DecodeError> {
        selecting::read(json, K::SELECTABLE).ok_or_else(|| DecodeError::of_text(json))
    }

    fn warnings(&self, object: &dyn Object, old: Option<&dyn Object>, features: &Features) -> Vec<String> {
        typed::<K>(object).warnings(old.map(typed), features)
    }

    fn from_stored(&self, stored: Value) -> Value {
        K::from_stored(stored)
    }

    fn to_stored(&self, own: Value) -> Value {
        K::to_stored(own)
    }

    fn columns(&self) -> &'static [Column] {
        K::columns()
    }

    fn cells(&self, object: &dyn Object, now: jiff::Timestamp) -> Vec<Value> {
        typed::<K>(object).cells(now)
    }
}

pub fn name_cell(meta: &ObjectMeta) -> Value {
    Value::String(meta.name.clone().unwrap_or_default())
}

/// The creation time as kubectl's "Created At" column has it.
pub fn age_cell(meta: &ObjectMeta, _now: jiff::Timestamp) -> Value {
    meta.creation_timestamp.as_ref().map_or(Value::Null, |time| serde_json::to_value(time).unwrap_or(Value::Null))
}

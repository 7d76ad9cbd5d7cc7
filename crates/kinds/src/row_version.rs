//! A kind in another version of its group, where one row already has its type and rules: what differs is the version's name, and sometimes where
//! fields stand. Objects are of the other row's type, so that hooks and admission know them.

use std::any::Any;

use api::FieldErrors;
use api::meta::v1::{ObjectMeta, Time};
use serde_json::Value;

use crate::kind::{Column, KindInfo};
use crate::row::{DecodeError, Object, Row};

/// Changes an object's JSON in place.
type Reshape = fn(&mut Value);

pub struct VersionRow {
    info: &'static KindInfo,
    of: &'static dyn Row,
    words: Words,
}

/// How objects are written in the version.
#[derive(Clone, Copy)]
struct Words {
    group: &'static str,
    version: &'static str,
    /// To this version's shape, and back.
    shapes: Option<(Reshape, Reshape)>,
}

impl Words {
    fn own(self, mut value: Value) -> Value {
        value["apiVersion"] = format!("{}/{}", self.group, self.version).into();
        if let Some((own, _)) = self.shapes {
            own(&mut value);
        }
        value
    }
}

impl VersionRow {
    /// What the kind is in this version; `owner` has its type.
    pub const fn info_of(owner: KindInfo, version: &'static str, schema: &'static str) -> KindInfo {
        KindInfo { version, schema, stored_as: Some((owner.group, owner.version, owner.resource)), ..owner }
    }

    pub const fn new(of: &'static dyn Row, info: &'static KindInfo) -> Self {
        Self { info, of, words: Words { group: info.group, version: info.version, shapes: None } }
    }

    pub const fn shaped(mut self, own: Reshape, stored: Reshape) -> Self {
        self.words.shapes = Some((own, stored));
        self
    }

    fn stored(&self, mut value: Value) -> Value {
        value["apiVersion"] = self.of.info().api_version().into();
        if let Some((_, stored)) = self.words.shapes {
            stored(&mut value);
        }
        value
    }
}

/// An object of the other row that speaks of itself in this version.
struct Reworded {
    inner: Box<dyn Object>,
    words: Words,
}

impl Object for Reworded {
    fn meta(&self) -> &ObjectMeta {
        self.inner.meta()
    }

    fn meta_mut(&mut self) -> &mut ObjectMeta {
        self.inner.meta_mut()
    }

    fn to_json(&self) -> Vec<u8> {
        self.to_value().to_string().into_bytes()
    }

    fn to_value(&self) -> Value {
        self.words.own(self.inner.to_value())
    }

    fn clone_object(&self) -> Box<dyn Object> {
        Box::new(Self { inner: self.inner.clone_object(), words: self.words })
    }

    fn as_any(&self) -> &dyn Any {
        self.inner.as_any()
    }

    fn as_any_mut(&mut self) -> &mut dyn Any {
        self.inner.as_any_mut()
    }
}

impl Row for VersionRow {
    fn info(&self) -> &'static KindInfo {
        self.info
    }

    fn decode(&self, json: &[u8]) -> Result<Box<dyn Object>, DecodeError> {
        self.from_value(&serde_json::from_slice(json).map_err(|error| DecodeError(error.to_string()))?)
    }

    fn from_value(&self, value: &Value) -> Result<Box<dyn Object>, DecodeError> {
        if !value.is_object() {
            return Err(DecodeError("it is no object".into()));
        }
        Ok(Box::new(Reworded { inner: self.of.from_value(&self.stored(value.clone()))?, words: self.words }))
    }

    fn default_fields(&self, object: &mut dyn Object) {
        self.of.default_fields(object);
    }

    fn prepare_create(&self, object: &mut dyn Object) {
        self.of.prepare_create(object);
    }

    fn prepare_update(&self, object: &mut dyn Object, old: &dyn Object) {
        self.of.prepare_update(object, old);
    }

    fn prepare_status_update(&self, object: &mut dyn Object, old: &dyn Object) {
        self.of.prepare_status_update(object, old);
    }

    fn prepare_part(&self, object: &mut dyn Object, part: &str, old: &dyn Object) {
        self.of.prepare_part(object, part, old);
    }

    fn prepare_delete(&self, object: &mut dyn Object, now: &Time) {
        self.of.prepare_delete(object, now);
    }

    fn validate(&self, object: &dyn Object, errors: &mut FieldErrors) {
        self.of.validate(object, errors);
    }

    fn validate_again(&self, object: &dyn Object, old: &dyn Object, errors: &mut FieldErrors) {
        self.of.validate_again(object, old, errors);
    }

    fn validate_create(&self, object: &dyn Object, errors: &mut FieldErrors) {
        self.of.validate_create(object, errors);
    }

    fn validate_update(&self, object: &dyn Object, old: &dyn Object, errors: &mut FieldErrors) {
        self.of.validate_update(object, old, errors);
    }

    fn validate_status_update(&self, object: &dyn Object, old: &dyn Object, errors: &mut FieldErrors) {
        self.of.validate_status_update(object, old, errors);
    }

    fn validate_part(&self, object: &dyn Object, part: &str, old: &dyn Object, errors: &mut FieldErrors) {
        self.of.validate_part(object, part, old, errors);
    }

    fn spec_changed(&self, object: &dyn Object, old: &dyn Object) -> bool {
        self.of.spec_changed(object, old)
    }

    fn selectable_names(&self) -> Vec<&'static str> {
        self.of.selectable_names()
    }

    fn selectable_fields(&self, json: &[u8]) -> Result<Vec<String>, DecodeError> {
        self.of.selectable_fields(json)
    }

    fn warnings(&self, object: &dyn Object, old: Option<&dyn Object>) -> Vec<String> {
        self.of.warnings(object, old)
    }

    fn from_stored(&self, stored: Value) -> Value {
        self.words.own(stored)
    }

    fn to_stored(&self, own: Value) -> Value {
        self.stored(own)
    }

    fn columns(&self) -> &'static [Column] {
        self.of.columns()
    }

    fn cells(&self, object: &dyn Object, now: jiff::Timestamp) -> Vec<Value> {
        self.of.cells(object, now)
    }
}

/// The row of the kind `$kind` in another version: its type is `$kind`'s, its schema its own.
macro_rules! version_row {
    ($kind:ty, $version:literal, $schema:literal $(, $own:path, $stored:path)?) => {{
        static OWNER: $crate::row::TypedRow<$kind> = $crate::row::TypedRow::new();
        static INFO: $crate::KindInfo =
            $crate::row_version::VersionRow::info_of(<$kind as $crate::Kind>::INFO, $version, $schema);
        static ROW: $crate::row_version::VersionRow = $crate::row_version::VersionRow::new(&OWNER, &INFO)$(.shaped($own, $stored))?;
        &ROW as &dyn $crate::Row
    }};
}

pub(crate) use version_row;

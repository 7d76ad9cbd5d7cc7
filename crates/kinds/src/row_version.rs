//! A kind in another version of its group, where one row already has its type and rules: what differs is the version's name, and sometimes where
//! fields stand. Objects are of the other row's type, so that hooks and admission know them.

use std::any::Any;

use api::FieldErrors;
use api::features::Features;
use api::meta::v1::{ObjectMeta, Time};
use codec::Fields;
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
    fn own(self, value: &mut Value) {
        let api_version = format!("{}/{}", self.group, self.version);
        api::versions::from_typed(&api_version, value);
        value["apiVersion"] = api_version.into();
        if let Some((own, _)) = self.shapes {
            own(value);
        }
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
        api::versions::to_typed(&self.info.api_version(), &mut value);
        if let Some((_, stored)) = self.words.shapes {
            stored(&mut value);
        }
        value
    }
}

/// An object whose JSON is not that of its Rust type.
pub struct Reworded<F> {
    pub inner: Box<dyn Object>,
    pub rewrite: F,
}

impl<F: Fn(&mut Value) + Copy + Send + Sync + 'static> Object for Reworded<F> {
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
        let mut value = self.inner.to_value();
        (self.rewrite)(&mut value);
        value
    }

    fn clone_object(&self) -> Box<dyn Object> {
        Box::new(Self { inner: self.inner.clone_object(), rewrite: self.rewrite })
    }

    fn as_any(&self) -> &dyn Any {
        self.inner.as_any()
    }

    fn as_any_mut(&mut self) -> &mut dyn Any {
        self.inner.as_any_mut()
    }

    fn typed_parts(&self) -> Option<&dyn Fields> {
        self.inner.typed_parts()
    }

    fn typed_parts_mut(&mut self) -> Option<&mut dyn Fields> {
        self.inner.typed_parts_mut()
    }
}

/// The hooks of a `Row` that wraps the row `self.of`.
macro_rules! forward_hooks {
    () => {
        fn type_name(&self) -> &'static str {
            self.of.type_name()
        }

        fn default_fields(&self, object: &mut dyn Object, features: &Features) {
            self.of.default_fields(object, features);
        }

        fn prepare_create(&self, object: &mut dyn Object, features: &Features) {
            self.of.prepare_create(object, features);
        }

        fn prepare_update(&self, object: &mut dyn Object, old: &dyn Object, features: &Features) {
            self.of.prepare_update(object, old, features);
        }

        fn prepare_status_update(&self, object: &mut dyn Object, old: &dyn Object, features: &Features) {
            self.of.prepare_status_update(object, old, features);
        }

        fn prepare_part(&self, object: &mut dyn Object, part: &str, old: &dyn Object, features: &Features) {
            self.of.prepare_part(object, part, old, features);
        }

        fn prepare_delete(&self, object: &mut dyn Object, now: &Time) {
            self.of.prepare_delete(object, now);
        }

        fn validate(&self, object: &dyn Object, errors: &mut FieldErrors, features: &Features) {
            self.of.validate(object, errors, features);
        }

        fn validate_again(&self, object: &dyn Object, old: &dyn Object, errors: &mut FieldErrors, features: &Features) {
            self.of.validate_again(object, old, errors, features);
        }

        fn validate_create(&self, object: &dyn Object, errors: &mut FieldErrors, features: &Features) {
            self.of.validate_create(object, errors, features);
        }

        fn validate_update(&self, object: &dyn Object, old: &dyn Object, errors: &mut FieldErrors, features: &Features) {
            self.of.validate_update(object, old, errors, features);
        }

        fn validate_status_update(&self, object: &dyn Object, old: &dyn Object, errors: &mut FieldErrors, features: &Features) {
            self.of.validate_status_update(object, old, errors, features);
        }

        fn validate_part(&self, object: &dyn Object, part: &str, old: &dyn Object, errors: &mut FieldErrors, features: &Features) {
            self.of.validate_part(object, part, old, errors, features);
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

        fn warnings(&self, object: &dyn Object, old: Option<&dyn Object>, features: &Features) -> Vec<String> {
            self.of.warnings(object, old, features)
        }
    };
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
        let words = self.words;
        Ok(Box::new(Reworded {
            inner: self.of.from_value(&self.stored(value.clone()))?,
            rewrite: move |value: &mut Value| words.own(value),
        }))
    }

    fn from_stored(&self, mut stored: Value) -> Value {
        self.words.own(&mut stored);
        stored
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

    forward_hooks!();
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

pub(crate) use {forward_hooks, version_row};

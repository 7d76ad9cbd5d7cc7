//! A built-in row as one release serves it: with that release's subresources, fields and storage version.

use std::sync::Arc;

use api::FieldErrors;
use api::features::{Features, Gate};
use api::meta::v1::Time;
use codec::{Slot, View};
use serde_json::Value;

use super::columns::Columns;
use super::field_set::FieldSet;
use super::{json, retired, special};
use crate::facts::{self, Field, Shape};
use crate::row_version::{Reworded, forward_hooks};
use crate::schema::Schema;
use crate::{Column, DecodeError, KindInfo, Object, Row, Subresource};

/// What the rows of one configuration share.
struct Shared {
    features: Features,
    /// The fields that the release does not have.
    unknown: FieldSet,
    disabled: FieldSet,
}

pub struct ReleaseRow {
    of: &'static dyn Row,
    info: &'static KindInfo,
    schema: Schema<'static>,
    /// Of the objects' Rust type.
    shape: Shape,
    /// The JSON is not that of the Rust type: it is another version's, or a retired field is enabled.
    is_rewritten: bool,
    storage: Option<&'static dyn Row>,
    columns: Option<Columns>,
    shared: Arc<Shared>,
}

impl ReleaseRow {
    pub(super) fn all(rows: impl Iterator<Item = &'static dyn Row>, features: &Features) -> Vec<Self> {
        let release = features.release();
        let set = |contains: fn(&facts::Availability, &Features) -> bool| {
            let features = features.clone();
            FieldSet::new(move |field| contains(&field.availability, &features))
        };
        let retired = set(|field, features| field.until.is_some() && field.is_in(features.release()) && field.is_enabled(features));
        let unknown = set(|field, features| !field.is_in(features.release()));
        let shared = Arc::new(Shared { features: features.clone(), unknown, disabled: set(|field, features| !field.is_enabled(features)) });
        let is_storage = |row: &&dyn Row| facts::type_of(row.info().schema).is_some_and(|facts| facts.stored_in.contains(&release));
        let row = |of: &'static dyn Row| {
            let (schema, shape) = (Schema::in_release(of.info().schema, release)?, Shape::Type(facts::id_of(of.type_name())?));
            let is_rewritten = of.type_name() != of.info().schema || retired.occurs_in(shape);
            let (info, storage) = (info_in(of.info(), schema, features), super::versions_of(of).find(is_storage));
            Some(Self { of, info, schema, shape, is_rewritten, storage, columns: Columns::of(info.kind, features), shared: shared.clone() })
        };
        rows.filter_map(row).collect()
    }

    pub fn features(&self) -> &Features {
        &self.shared.features
    }

    /// The row whose version is written to the datastore, if that is not the version of the Rust type.
    pub fn storage(&self) -> Option<&'static dyn Row> {
        self.storage
    }

    /// The disabled features that the object uses.
    pub fn disabled_in(&self, object: &dyn Object) -> Vec<Gate> {
        let mut gates: Vec<Gate> =
            special::GATES.into_iter().filter(|gate| !self.features().has(*gate) && special::uses(object, *gate)).collect();
        self.shared.disabled.find(object.typed_parts().map_or(View::None, View::Fields), self.shape, &mut |field, is_stored| {
            gates.extend(feature_of(field).filter(|gate| is_stored && !gates.contains(gate)));
        });
        gates
    }

    /// Removes what belongs to disabled features, except to those that `in_use` returns. It is called only if there is something to remove.
    pub fn drop_disabled_unless(&self, object: &mut dyn Object, in_use: impl FnOnce(&dyn Object) -> Vec<Gate>) {
        let mut gates = self.disabled_in(object);
        if !gates.is_empty() {
            let kept = in_use(object);
            gates.retain(|gate| !kept.contains(gate));
            self.drop_features(object, &gates);
        }
    }

    fn drop_features(&self, object: &mut dyn Object, gates: &[Gate]) {
        gates.iter().for_each(|gate| special::disable(object, *gate));
        let is_chosen = |field: &Field| feature_of(field).is_some_and(|gate| gates.contains(&gate));
        self.shared.disabled.remove(object.typed_parts_mut().map_or(Slot::None, Slot::Fields), self.shape, &is_chosen);
    }

    /// Whether the object has a field that the release does not.
    pub fn has_unknown(&self, object: &dyn Object) -> bool {
        let mut has = false;
        self.shared.unknown.find(object.parts().map_or(View::None, View::Fields), self.shape, &mut |_, _| has = true);
        has
    }

    pub fn drop_unknown(&self, object: &mut dyn Object) {
        self.shared.unknown.remove(object.parts_mut().map_or(Slot::None, Slot::Fields), self.shape, &|_| true);
    }

    fn known(&self, mut object: Box<dyn Object>) -> Box<dyn Object> {
        self.drop_unknown(object.as_mut());
        object
    }

    fn needs_rewriting<T: AsRef<str>>(&self, text: impl FnOnce() -> T) -> bool {
        self.is_rewritten || self.info.kind == "ResourceSlice" && text().as_ref().contains(retired::DEVICE_MAPPINGS)
    }

    fn rewritten(&self, mut value: Value) -> Result<Box<dyn Object>, DecodeError> {
        json::prune(&mut value, self.schema);
        retired::to_typed(&mut value, self.schema)?;
        Ok(self.wrap(self.of.from_value(&value)?))
    }

    fn wrap(&self, inner: Box<dyn Object>) -> Box<dyn Object> {
        let schema = self.schema;
        let rewrite = move |value: &mut Value| {
            retired::from_typed(value, schema);
            json::prune(value, schema);
        };
        Box::new(Reworded { inner, rewrite })
    }

    /// Gives a bare Rust value, such as the pod that a binding makes, the JSON of the release.
    pub fn adopt(&self, object: Box<dyn Object>) -> Box<dyn Object> {
        if self.is_rewritten && object.parts().is_some() { self.wrap(object) } else { object }
    }

    fn decode_with(&self, json: &[u8], decode: impl Fn() -> Result<Box<dyn Object>, DecodeError>) -> Result<Box<dyn Object>, DecodeError> {
        if self.needs_rewriting(|| String::from_utf8_lossy(json)) {
            return self.rewritten(serde_json::from_slice(json).map_err(|error| DecodeError(error.to_string()))?);
        }
        Ok(self.known(decode()?))
    }
}

fn feature_of(field: &Field) -> Option<Gate> {
    field.availability.gates.first().copied()
}

fn info_in(info: &KindInfo, schema: Schema<'_>, features: &Features) -> &'static KindInfo {
    let is_served = |subresource: &Subresource| match subresource.name {
        "status" => schema.child("status").is_some(),
        "resize" => features.has(Gate::InPlacePodVerticalScaling),
        _ => true,
    };
    let subresources = info.subresources.iter().copied().filter(is_served).collect::<Vec<_>>().leak();
    crate::interned::info(KindInfo { subresources, ..*info })
}

impl Row for ReleaseRow {
    fn info(&self) -> &'static KindInfo {
        self.info
    }

    fn schema(&self) -> Option<Schema<'_>> {
        Some(self.schema)
    }

    fn in_release(&self) -> Option<&ReleaseRow> {
        Some(self)
    }

    fn decode(&self, json: &[u8]) -> Result<Box<dyn Object>, DecodeError> {
        self.decode_with(json, || self.of.decode(json))
    }

    fn decode_unowned(&self, json: &[u8]) -> Result<Box<dyn Object>, DecodeError> {
        let mut object = self.decode_with(json, || self.of.decode_unowned(json))?;
        object.meta_mut().managed_fields = None;
        Ok(object)
    }

    fn decode_flawless(&self, json: &[u8]) -> Option<Box<dyn Object>> {
        if self.is_rewritten { None } else { self.of.decode_flawless(json).filter(|object| !self.has_unknown(object.as_ref())) }
    }

    fn from_value(&self, value: &Value) -> Result<Box<dyn Object>, DecodeError> {
        if self.needs_rewriting(|| value.to_string()) { self.rewritten(value.clone()) } else { Ok(self.known(self.of.from_value(value)?)) }
    }

    fn from_stored(&self, stored: Value) -> Value {
        let mut own = self.of.from_stored(stored);
        if self.is_rewritten {
            json::prune(&mut own, self.schema);
        }
        own
    }

    fn to_stored(&self, own: Value) -> Value {
        self.of.to_stored(own)
    }

    fn columns(&self) -> &'static [Column] {
        self.columns.and_then(|own| own.columns).unwrap_or_else(|| self.of.columns())
    }

    fn cells(&self, object: &dyn Object, now: jiff::Timestamp) -> Vec<Value> {
        let mut cells = self.of.cells(object, now);
        if let Some(own) = self.columns {
            (own.adjust)(object, &mut cells);
        }
        cells
    }

    forward_hooks!();
}

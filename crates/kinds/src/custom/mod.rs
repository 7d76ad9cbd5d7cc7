//! The rows of custom resources: each is a version of a CustomResourceDefinition, made at run time. Must not hold rules of single kinds:
//! they are in the definition's schema.

mod formats;
#[cfg(any(test, feature = "fuzz"))]
pub mod fuzz;
mod path;
pub mod rules;
mod schemas;
pub mod structure;
pub mod validate;
pub mod versions;

use std::any::Any;
use std::collections::BTreeSet;
use std::sync::Arc;

use api::FieldErrors;
use api::features::Features;
use api::meta::v1::{ObjectMeta, Time};
use codec::Codec;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::{
    CustomResourceDefinition, CustomResourceDefinitionNames, CustomResourceDefinitionVersion,
};
use serde_json::{Map, Value, json};

use self::path::JsonPath;
use self::schemas::{Compiled, VersionSchema};
use crate::interned;
use crate::kind::{ALL_VERBS, Column, KindInfo, NAME_COLUMN, Scope, Subresource};
use crate::printing::{ago, column};
use crate::row::{DecodeError, Object, Row, ScalePaths, name_cell};
use crate::schema::Schema;

/// What still works while the definition is being deleted: all but creates, for finalizers must go (apiextensions-apiserver/pkg/apiserver/
/// customresource_handler.go).
const VERBS_AT_THE_END: &[&str] = &["delete", "deletecollection", "get", "list", "patch", "update", "watch"];

/// An object of a custom resource: typed metadata, the rest as it came.
#[derive(Clone, Debug, PartialEq)]
pub struct CustomObject {
    api_version: &'static str,
    kind: &'static str,
    meta: ObjectMeta,
    fields: Map<String, Value>,
}

impl Object for CustomObject {
    fn meta(&self) -> &ObjectMeta {
        &self.meta
    }

    fn meta_mut(&mut self) -> &mut ObjectMeta {
        &mut self.meta
    }

    fn to_json(&self) -> Vec<u8> {
        self.to_value().to_string().into_bytes()
    }

    fn to_value(&self) -> Value {
        let mut fields = self.fields.clone();
        fields.insert("apiVersion".into(), self.api_version.into());
        fields.insert("kind".into(), self.kind.into());
        fields.insert("metadata".into(), self.meta.encode_value());
        Value::Object(fields)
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
}

/// One version of a definition.
pub struct CustomRow {
    info: &'static KindInfo,
    api_version: &'static str,
    schemas: Arc<[VersionSchema]>,
    /// This version's index in `schemas`.
    index: usize,
    columns: &'static [Column],
    /// Of each column but the name's.
    cells: Vec<Option<JsonPath>>,
    selectable: Vec<(&'static str, JsonPath)>,
    scale: ScalePaths<'static>,
    has_scale: bool,
    has_status: bool,
}

/// The rows of a definition under its accepted names, each with whether it is served.
pub fn rows_of(definition: &CustomResourceDefinition) -> Vec<(Arc<CustomRow>, bool)> {
    let accepted = definition.status.as_ref().and_then(|status| status.accepted_names.as_ref());
    let names = accepted.filter(|names| !names.plural.is_empty()).unwrap_or(&definition.spec.names);
    let versions = definition.spec.versions.iter();
    let schemas: Arc<[VersionSchema]> = versions.clone().map(|version| VersionSchema::new(&definition.spec, version)).collect();
    versions
        .enumerate()
        .map(|(index, version)| (Arc::new(CustomRow::new(definition, names, schemas.clone(), index)), version.served))
        .collect()
}

impl CustomRow {
    fn new(
        definition: &CustomResourceDefinition,
        names: &CustomResourceDefinitionNames,
        schemas: Arc<[VersionSchema]>,
        index: usize,
    ) -> Self {
        let (spec, version) = (&definition.spec, &definition.spec.versions[index]);
        let (group, plural) = (interned::text(&spec.group), interned::text(&names.plural));
        let stored = spec.versions.iter().find(|version| version.storage).map_or("", |version| &version.name);
        let subresources = version.subresources.as_ref();
        let (has_status, scale) = (subresources.is_some_and(|s| s.status.is_some()), subresources.and_then(|s| s.scale.as_ref()));
        let parts: &'static [Subresource] = match (has_status, scale.is_some()) {
            (false, false) => &[],
            (true, false) => &[Subresource::STATUS],
            (false, true) => &[Subresource::SCALE],
            (true, true) => &[Subresource::STATUS, Subresource::SCALE],
        };
        let reversed: Vec<&str> = spec.group.rsplit('.').collect();
        let info = KindInfo {
            group,
            version: interned::text(&version.name),
            kind: interned::text(&names.kind),
            resource: plural,
            singular: interned::text(names.singular.as_deref().unwrap_or_default()),
            short_names: interned::texts(names.short_names.as_ref()),
            categories: interned::texts(names.categories.as_ref()),
            scope: if spec.scope == "Cluster" { Scope::Cluster } else { Scope::Namespaced },
            verbs: if definition.metadata.deletion_timestamp.is_some() { VERBS_AT_THE_END } else { ALL_VERBS },
            subresources: parts,
            storage_prefix: interned::text(&format!("{group}/{plural}")),
            schema: interned::text(&format!("{}.{}.{}", reversed.join("."), version.name, names.kind)),
            has_generation: true,
            unconditional_update: false,
            stored_as: Some((group, interned::text(stored), plural)),
            deprecated: versions::deprecation(definition, version).map(|text| interned::text(&text)),
            ..KindInfo::DEFAULT
        };
        let (columns, cells) = columns(version);
        // The owner of the bytes knows the fields of all versions: by what it says they are selected.
        let selects = spec.versions.iter().filter(|other| version.storage || other.name == version.name);
        let selectable: BTreeSet<&str> = selects.flat_map(|v| v.selectable_fields.iter().flatten()).map(|f| f.json_path.as_str()).collect();
        Self {
            api_version: interned::text(&info.api_version()),
            schemas,
            index,
            columns,
            cells,
            selectable: selectable
                .into_iter()
                .filter_map(|path| Some((interned::text(path.trim_start_matches('.')), JsonPath::parse(path)?)))
                .collect(),
            scale: scale.map_or(ScalePaths::DEFAULT, |scale| ScalePaths {
                spec_replicas: pointer(&scale.spec_replicas_path),
                status_replicas: pointer(&scale.status_replicas_path),
                selector: scale.label_selector_path.as_deref().map_or("/", pointer),
            }),
            has_scale: scale.is_some(),
            has_status,
            info: interned::info(info),
        }
    }

    fn own(&self) -> &Compiled {
        self.schemas[self.index].compiled()
    }

    /// The schema of the version that `object` is in.
    fn schema_of(&self, object: &Value) -> Option<&Value> {
        self.schemas.iter().find(|schema| object["apiVersion"] == schema.api_version).map(|schema| &schema.compiled().structural)
    }

    /// What the scale and the schema's own rules say. These need an object that has the shape they were written for.
    fn judge(&self, object: &dyn Object, old: Option<&dyn Object>, errors: &mut FieldErrors) {
        use api::field::FieldErrorKind::{NotSupported, Required, TooLong, TooMany, TypeInvalid};
        self.replicas(object, old, errors);
        let Some(rules) = &self.own().rules else { return };
        if errors.0.iter().any(|error| matches!(error.kind, NotSupported | Required | TooLong | TooMany | TypeInvalid)) {
            let detail =
                "some validation rules were not checked because the object was invalid; correct the existing errors to complete validation";
            return errors.invalid(&api::Path::default(), &Value::Null, detail);
        }
        let seen = |object: &dyn Object| {
            let mut value = custom(object).to_value();
            // These are the server's, and may be set on one side only: `self == oldSelf` at the root must not notice.
            if let Some(meta) = value["metadata"].as_object_mut() {
                meta.remove("managedFields");
                meta.remove("resourceVersion");
            }
            value
        };
        rules::run(rules, &seen(object), old.map(seen).as_ref(), errors);
    }

    /// Counts of replicas must fit into a `Scale`.
    fn replicas(&self, object: &dyn Object, old: Option<&dyn Object>, errors: &mut FieldErrors) {
        if !self.has_scale {
            return;
        }
        for pointer in [self.scale.spec_replicas, self.scale.status_replicas] {
            let count = |object: &dyn Object| {
                let (part, rest) = pointer.split_at(pointer.get(1..)?.find('/')? + 1);
                custom(object).fields.get(&part[1..])?.pointer(rest)?.as_i64()
            };
            let Some(count) = count(object).filter(|new| old.and_then(count) != Some(*new)) else { continue };
            if !(0..=i32::MAX.into()).contains(&count) {
                let detail = if count < 0 { "should be a non-negative integer" } else { "should be less than or equal to 2147483647" };
                errors.invalid(&api::Path::new(&pointer.replace('/', ".")), count, detail);
            }
        }
    }

    /// What the schema is about. Metadata has rules of its own, but is there for whoever demands it.
    fn content(&self, object: &dyn Object) -> Value {
        let mut content = Value::Object(custom(object).fields.clone());
        for name in self.own().structural["required"].as_array().into_iter().flatten().filter_map(Value::as_str) {
            if matches!(name, "apiVersion" | "kind" | "metadata") {
                content[name] = "".into();
            }
        }
        content
    }

    fn object(&self, mut value: Value) -> Result<CustomObject, DecodeError> {
        structure::prune(&mut value, &self.own().structural);
        structure::make_whole(&mut value);
        let Value::Object(mut fields) = value else { return Err(DecodeError("the object is not a JSON object".into())) };
        fields.remove("apiVersion");
        fields.remove("kind");
        let meta = match fields.remove("metadata") {
            None | Some(Value::Null) => ObjectMeta::default(),
            Some(meta) => ObjectMeta::decode_value(&meta).map_err(|error| DecodeError(codec::without_place(&error)))?,
        };
        Ok(CustomObject { api_version: self.api_version, kind: self.info.kind, meta, fields })
    }
}

fn pointer(path: &str) -> &'static str {
    interned::text(&JsonPath::parse(path).and_then(|path| path.pointer()).unwrap_or_default())
}

/// Name, then the definition's own or the age (apiextensions-apiserver/pkg/registry/customresource/tableconvertor).
fn columns(version: &CustomResourceDefinitionVersion) -> (&'static [Column], Vec<Option<JsonPath>>) {
    let (mut columns, mut cells) = (vec![NAME_COLUMN], Vec::new());
    for own in version.additional_printer_columns.iter().flatten() {
        columns.push(Column {
            name: interned::text(&own.name),
            kind: interned::text(&own.type_),
            format: interned::text(own.format.as_deref().unwrap_or_default()),
            priority: own.priority.unwrap_or(0),
            description: match own.description.as_deref().unwrap_or_default() {
                "" => interned::text(&format!("Custom resource definition column (in JSONPath format): {}", own.json_path)),
                text => interned::text(text),
            },
        });
        cells.push(JsonPath::parse(&own.json_path));
    }
    if cells.is_empty() {
        columns.push(column("Age", "date"));
        cells.push(JsonPath::parse(".metadata.creationTimestamp"));
    }
    (interned::columns(&columns), cells)
}

fn cell(kind: &str, value: Option<&Value>, now: jiff::Timestamp) -> Value {
    let Some(value) = value.filter(|value| !value.is_null()) else { return Value::Null };
    match (kind, value) {
        ("string", Value::String(_)) => value.clone(),
        ("string", other) => other.to_string().into(),
        ("integer", Value::Number(number)) => number.as_i64().or_else(|| number.as_f64().map(|n| n as i64)).into(),
        ("number", Value::Number(_)) | ("boolean", Value::Bool(_)) => value.clone(),
        ("date", Value::String(text)) if matches!(text.as_str(), "" | "0001-01-01T00:00:00Z") => "<unknown>".into(),
        ("date", Value::String(text)) => match text.parse() {
            Ok(time) => ago(time, now).into(),
            Err(_) => "<invalid>".into(),
        },
        _ => Value::Null,
    }
}

fn custom(object: &dyn Object) -> &CustomObject {
    object.get().expect("an object is only passed to the row that decoded it")
}

fn custom_mut(object: &mut dyn Object) -> &mut CustomObject {
    object.get_mut().expect("an object is only passed to the row that decoded it")
}

fn keep(new: &mut CustomObject, old: &CustomObject, field: &str) {
    match old.fields.get(field) {
        Some(value) => _ = new.fields.insert(field.to_owned(), value.clone()),
        None => _ = new.fields.remove(field),
    }
}

impl Row for CustomRow {
    fn info(&self) -> &'static KindInfo {
        self.info
    }

    fn schema(&self) -> Option<Schema<'_>> {
        Some(Schema::Structural(&self.own().structural))
    }

    fn scale(&self) -> ScalePaths<'_> {
        self.scale
    }

    /// The definition's own words: `openapi` adds what all objects have.
    fn openapi(&self) -> Option<Value> {
        Some(self.schemas[self.index].published())
    }

    fn decode(&self, json: &[u8]) -> Result<Box<dyn Object>, DecodeError> {
        Ok(Box::new(self.object(crate::patch::parse(json).map_err(|error| DecodeError(error.to_string()))?)?))
    }

    fn from_value(&self, value: &Value) -> Result<Box<dyn Object>, DecodeError> {
        Ok(Box::new(self.object(value.clone())?))
    }

    fn default_fields(&self, object: &mut dyn Object, _: &Features) {
        let object = custom_mut(object);
        let mut fields = Value::Object(std::mem::take(&mut object.fields));
        structure::default(&mut fields, &self.own().structural);
        if let Value::Object(fields) = fields {
            object.fields = fields;
        }
    }

    fn prepare_create(&self, object: &mut dyn Object, _: &Features) {
        if self.has_status {
            custom_mut(object).fields.remove("status");
        }
    }

    fn prepare_update(&self, object: &mut dyn Object, old: &dyn Object, _: &Features) {
        if self.has_status {
            keep(custom_mut(object), custom(old), "status");
        }
    }

    fn prepare_status_update(&self, object: &mut dyn Object, old: &dyn Object, _: &Features) {
        let object = custom_mut(object);
        let mut wanted = custom(old).clone();
        keep(&mut wanted, object, "status");
        *object = wanted;
    }

    fn prepare_part(&self, _object: &mut dyn Object, _part: &str, _old: &dyn Object, _: &Features) {}

    fn prepare_delete(&self, _object: &mut dyn Object, _now: &Time) {}

    fn validate(&self, object: &dyn Object, errors: &mut FieldErrors, _: &Features) {
        let names = json!({"name": object.meta().name, "generateName": object.meta().generate_name});
        for (field, schema) in
            self.own().metadata["properties"].as_object().into_iter().flatten().filter(|(field, _)| !names[field].is_null())
        {
            validate::validate(&api::Path::new("metadata").child(field), &names[field], schema, errors);
        }
        validate::validate(&api::Path::default(), &self.content(object), &self.own().structural, errors);
    }

    fn validate_again(&self, object: &dyn Object, old: &dyn Object, errors: &mut FieldErrors, _: &Features) {
        validate::changed(&api::Path::default(), &self.content(object), Some(&self.content(old)), &self.own().structural, errors);
    }

    fn validate_create(&self, object: &dyn Object, errors: &mut FieldErrors, _: &Features) {
        self.judge(object, None, errors);
    }

    fn validate_update(&self, object: &dyn Object, old: &dyn Object, errors: &mut FieldErrors, _: &Features) {
        self.judge(object, Some(old), errors);
    }

    fn validate_status_update(&self, object: &dyn Object, old: &dyn Object, errors: &mut FieldErrors, _: &Features) {
        if let (Some(status), Some(schema)) = (custom(object).fields.get("status"), self.own().structural["properties"].get("status")) {
            validate::changed(&api::Path::new("status"), status, custom(old).fields.get("status"), schema, errors);
        }
        self.judge(object, Some(old), errors);
    }

    fn validate_part(&self, object: &dyn Object, _part: &str, old: &dyn Object, errors: &mut FieldErrors, _: &Features) {
        self.judge(object, Some(old), errors);
    }

    fn spec_changed(&self, object: &dyn Object, old: &dyn Object) -> bool {
        let spec = |object: &dyn Object| {
            let mut fields = custom(object).fields.clone();
            if self.has_status {
                fields.remove("status");
            }
            fields
        };
        spec(object) != spec(old)
    }

    fn selectable_names(&self) -> Vec<&'static str> {
        self.selectable.iter().map(|(name, _)| *name).collect()
    }

    fn selectable_fields(&self, json: &[u8]) -> Result<Vec<String>, DecodeError> {
        let value: Value = serde_json::from_slice(json).map_err(|error| DecodeError(error.to_string()))?;
        let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        Ok(self
            .selectable
            .iter()
            .map(|(_, path)| path.find(&value).filter(|value| !value.is_null()).map(text).unwrap_or_default())
            .collect())
    }

    fn warnings(&self, object: &dyn Object, old: Option<&dyn Object>, _: &Features) -> Vec<String> {
        let had: std::collections::HashSet<&String> = old.iter().flat_map(|old| old.meta().finalizers.iter().flatten()).collect();
        let is_plain = |name: &&String| !name.contains('/') && !matches!(name.as_str(), "orphan" | "foregroundDeletion" | "kubernetes");
        let warning = |name: &String| {
            let with = if name.contains('.') { " including a path (/)" } else { "" };
            format!(
                "metadata.finalizers: {name:?}: prefer a domain-qualified finalizer name{with} to avoid accidental conflicts with other \
                 finalizer writers"
            )
        };
        object.meta().finalizers.iter().flatten().filter(is_plain).filter(|name| !had.contains(name)).map(warning).collect()
    }

    /// All stored versions have the same fields, or a webhook has made those of this one already.
    fn from_stored(&self, mut stored: Value) -> Value {
        self.default_stored(&mut stored);
        if stored["apiVersion"] != self.api_version {
            stored["apiVersion"] = self.api_version.into();
            structure::prune(&mut stored, &self.own().structural);
        }
        stored
    }

    fn default_stored(&self, stored: &mut Value) {
        if let Some(schema) = self.schema_of(stored) {
            structure::prune(stored, schema);
            structure::default(stored, schema);
        }
    }

    fn to_stored(&self, mut own: Value) -> Value {
        if let Some((group, version, _)) = self.info.stored_as {
            own["apiVersion"] = format!("{group}/{version}").into();
        }
        if let Some(schema) = self.schema_of(&own).filter(|_| own["apiVersion"] != self.api_version) {
            structure::prune(&mut own, schema);
        }
        own
    }

    fn columns(&self) -> &'static [Column] {
        self.columns
    }

    fn cells(&self, object: &dyn Object, now: jiff::Timestamp) -> Vec<Value> {
        let value = object.to_value();
        let own = self.cells.iter().zip(&self.columns[1..]);
        let own = own.map(|(path, column)| cell(column.kind, path.as_ref().and_then(|path| path.find(&value)), now));
        std::iter::once(name_cell(object.meta())).chain(own).collect()
    }
}

#[cfg(test)]
mod tests;

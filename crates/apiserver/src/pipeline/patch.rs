//! PATCH: makes an object out of the stored one, then it is an update.

use std::borrow::Cow;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use api::{Reason, StatusError};
use bytes::Bytes;
use codec::Cursor;
use http::Response;
use kinds::Object;
use kinds::schema::Schema;
use parking_lot::Mutex;
use serde_json::Value;

use super::body::Validation;
use super::call::Call;
use super::update::{Current, update_with};
use super::write::Ownership;
use super::{body, convert, create, get, ownership};
use crate::cache::Entry;
use crate::transport::body::Body;
use crate::transport::negotiate::content_type;

pub const APPLY: &str = "application/apply-patch+yaml";
/// A patch without this word leaves the list of owners alone.
const MANAGED: &[u8] = b"managedFields";

#[derive(Debug)]
pub enum Patch {
    Json(Bytes),
    Merge(Bytes),
    Strategic(Bytes),
    /// `repeated` describes the keys that the body had twice.
    Apply {
        config: Value,
        repeated: Vec<String>,
    },
}

fn parse(bytes: &[u8]) -> Result<Value, StatusError> {
    let value = kinds::patch::parse(bytes).map_err(|e| StatusError::bad_request(format!("error decoding patch: {e}")))?;
    if value.is_object() { Ok(value) } else { Err(StatusError::bad_request("error decoding patch: it must be an object")) }
}

/// What `parse` would refuse is refused, without a value being made of the rest.
fn check_object(bytes: &[u8]) -> Result<(), StatusError> {
    let is_object =
        Cursor::of(bytes).is_some_and(|mut from| from.peek() == Some(b'{') && from.literal().and_then(|_| from.end()).is_some());
    if is_object { Ok(()) } else { parse(bytes).map(drop) }
}

/// Nearly all clients send JSON. Only the YAML parser reports repeated keys, and it has its own rules for floats.
fn read_config(bytes: &[u8]) -> Result<Patch, StatusError> {
    let json = Cursor::of(bytes).and_then(|mut from| from.value().filter(|_| from.end().is_some()));
    if let Some(config) = json.filter(|config| config.is_object() && !has_float(config)) {
        return Ok(Patch::Apply { config, repeated: Vec::new() });
    }
    let (json, repeated) = convert::from_yaml(bytes)?;
    Ok(Patch::Apply { config: parse(&json)?, repeated })
}

fn has_float(value: &Value) -> bool {
    match value {
        Value::Object(fields) => fields.values().any(has_float),
        Value::Array(items) => items.iter().any(has_float),
        scalar => scalar.is_f64(),
    }
}

impl Patch {
    pub fn read(call: &Call, bytes: &Bytes) -> Result<Self, StatusError> {
        let patch = match content_type(&call.headers).as_str() {
            "application/json-patch+json" => Ok(Self::Json(bytes.clone())),
            "application/merge-patch+json" => Ok(Self::Merge(bytes.clone())),
            "application/strategic-merge-patch+json" => check_object(bytes).map(|()| Self::Strategic(bytes.clone())),
            APPLY => read_config(bytes),
            _ => {
                let message = "the body of the request was in an unknown format - accepted media types include: application/json-patch+json, application/merge-patch+json, application/strategic-merge-patch+json, application/apply-patch+yaml";
                Err(StatusError::new(Reason::UnsupportedMediaType, message))
            }
        }?;
        call.record.sent(None, || match &patch {
            Self::Json(bytes) | Self::Merge(bytes) | Self::Strategic(bytes) => kinds::patch::parse(bytes).unwrap_or_default(),
            Self::Apply { config, .. } => config.clone(),
        });
        Ok(patch)
    }

    /// The patched object, where the patch is as nearly all are.
    fn directly(&self, call: &Call, current: &Current) -> Option<Box<dyn Object>> {
        let (Self::Merge(patch) | Self::Strategic(patch)) = self else { return None };
        let patched =
            kinds::patch::directly(current.object.object(), call.resource.row.schema(), patch, matches!(self, Self::Strategic(_)))?;
        if call.resource.row.in_release().is_some_and(|row| row.has_unknown(patched.object.as_ref())) {
            return None;
        }
        current.is_only_metadata.store(patched.is_only_metadata, Ordering::Relaxed);
        Some(patched.object)
    }

    /// The fields that it has twice.
    fn repeated(&self) -> Vec<String> {
        match self {
            Self::Merge(patch) | Self::Strategic(patch) => kinds::check::check(patch, Schema::Untyped).warnings().collect(),
            Self::Json(_) | Self::Apply { .. } => Vec::new(),
        }
    }

    /// The patched value; apply is not done here.
    pub fn to(&self, current: &Value, schema: &str) -> Result<Value, StatusError> {
        Ok(match self {
            Self::Json(patch) => kinds::patch::json_patch(current, patch)?,
            Self::Merge(patch) => kinds::patch::json_merge(current, patch)?,
            Self::Strategic(patch) => {
                let mut patched = kinds::patch::strategic_merge(current, &parse(patch)?, schema)?;
                // Upstream reads no kind here (applyPatchToObject): Ansible patches the Scale of a Deployment with one that calls itself a Deployment.
                for field in ["apiVersion", "kind"] {
                    patched[field] = current[field].clone();
                }
                patched
            }
            Self::Apply { .. } => return Err(StatusError::internal("apply is no plain patch")),
        })
    }
}

pub async fn patch(call: &mut Call, bytes: &Bytes) -> Result<Response<Body>, StatusError> {
    let validation = Validation::of(call)?;
    let patch = Patch::read(call, bytes)?;
    if let Patch::Apply { config, repeated } = patch {
        check_repeated(call, validation, repeated)?;
        return apply(call, bytes, config, validation).await;
    }
    let schema = call.info().schema;
    if matches!(patch, Patch::Strategic(_)) && Schema::of(schema).is_none() {
        let message = "the body of the request was in an unknown format - accepted media types include: application/json-patch+json, application/merge-patch+json, application/apply-patch+yaml";
        return Err(StatusError::new(Reason::UnsupportedMediaType, message));
    }
    let make = &mut move |call: &mut Call, current: &Current| {
        if let Some(object) = patch.directly(call, current) {
            return named(call, object);
        }
        let mut now = Cow::Borrowed(current.json(call));
        if bytes.windows(MANAGED.len()).any(|word| word == MANAGED) {
            kinds::apply::put_owners(now.to_mut(), current.object.owners());
        }
        if matches!(patch, Patch::Json(_)) {
            // It may ask for the version that it was made for; others bring theirs.
            now.to_mut()["metadata"]["resourceVersion"] = current.entry.revision.to_string().into();
        }
        let mut patched = patch.to(&now, schema)?;
        // An empty list asks for none, as one with an empty entry does, which is not lost on the way.
        if let Some(owners) = patched.pointer_mut("/metadata/managedFields").and_then(Value::as_array_mut).filter(|list| list.is_empty()) {
            owners.push(serde_json::json!({}));
        }
        decode(call, patched, validation, patch.repeated())
    };
    let ownership = Ownership::Update(call.field_manager());
    let updated = update_with(call, make, ownership).await?;
    get::reply(call, 200, updated.entry()).await
}

/// Keys that an applied configuration has twice are told apart from what is wrong with its fields.
fn check_repeated(call: &mut Call, validation: Validation, repeated: Vec<String>) -> Result<(), StatusError> {
    match validation {
        Validation::Strict if !repeated.is_empty() => {
            return Err(StatusError::bad_request(format!("error strict decoding YAML: {}", body::yaml_error(&repeated))));
        }
        Validation::Warn => call.record.warn(repeated),
        _ => {}
    }
    Ok(())
}

/// The patched value as an object of the row. `repeated` are the fields that the patch had twice.
pub fn decode(call: &mut Call, mut value: Value, validation: Validation, repeated: Vec<String>) -> Result<Box<dyn Object>, StatusError> {
    // Before it is compared with what is stored: what is not written is no change.
    kinds::omit::empties(&mut value, call.resource.row.schema());
    body::check_patched(call, &mut value, &repeated, validation).map_err(|why| does_not_fit(&why))?;
    let object = call.resource.row.from_value(&value).map_err(|error| does_not_fit(&error.to_string()))?;
    named(call, object)
}

/// What a patch made is still the object of the URL.
fn named(call: &Call, mut object: Box<dyn Object>) -> Result<Box<dyn Object>, StatusError> {
    let given = object.meta().name.clone().unwrap_or_default();
    if given != call.name() {
        return Err(StatusError::bad_request(format!(
            "the name of the object ({given}) does not match the name on the URL ({})",
            call.name()
        )));
    }
    create::check_namespace(call, &mut object.meta_mut().namespace)?;
    Ok(object)
}

/// The patched object is none of the kind. Upstream: jsonPatcher.applyPatchToCurrentObject in endpoints/handlers/patch.go.
/// The object is not quoted: it includes stored values, and errors end up in CI logs, events and the audit log.
pub fn does_not_fit(why: &str) -> StatusError {
    let mut errors = api::FieldErrors::default();
    errors.invalid(&api::Path::new("patch"), "", why);
    StatusError::invalid("", "", "", &errors)
}

/// Server-side apply (KEP-555): creates what is not there.
async fn apply(call: &mut Call, bytes: &[u8], mut config: Value, validation: Validation) -> Result<Response<Body>, StatusError> {
    check_config(call, &mut config)?;
    let (name, manager, force) = (call.name().to_owned(), call.field_manager(), call.query.flag("force"));
    let (owners, said) = (Arc::new(Mutex::new(None)), call.record.mark());
    let make = &mut |call: &mut Call, current: &Current| {
        let live = current.object.to_value();
        let (value, after) = ownership::applier(call, &manager)?.apply_to(Some(&live), current.object.owners(), &config, force)?;
        *owners.lock() = after;
        match value {
            Cow::Borrowed(_) => Ok(current.object.object().clone_object()),
            Cow::Owned(value) => decode(call, value, validation, Vec::new()),
        }
    };
    let may_create = call.subresource().is_empty();
    // The datastore is asked whether the object exists only if the cache does not have it, or was wrong.
    if !may_create || get::guessed(call, &name)?.is_some() || get::stored(call, &name).await?.is_some() {
        match update_with(call, make, Ownership::Applied(owners.clone())).await {
            Err(error) if may_create && error.is(Reason::NotFound) && get::stored(call, &name).await?.is_none() => call.record.rewind(said),
            updated => return get::reply(call, 200, updated?.entry()).await,
        }
    }
    match create_applied(call, bytes, &config, validation).await {
        // Somebody else created it meanwhile: then it is an update.
        Err(error) if error.is(Reason::AlreadyExists) => {}
        created => return get::reply(call, 201, &created?).await,
    }
    let updated = update_with(call, make, Ownership::Applied(owners.clone())).await?;
    get::reply(call, 200, updated.entry()).await
}

/// `config` is what `bytes` say, with the name of the URL if they have none.
async fn create_applied(call: &mut Call, bytes: &[u8], config: &Value, validation: Validation) -> Result<Entry, StatusError> {
    let uid = super::text(config, "/metadata/uid");
    if !uid.is_empty() {
        let cause = format!("uid mismatch: the provided object specified uid {uid}, and no existing object was found");
        return Err(super::update::conflict(call, call.name(), &cause));
    }
    call.authorize_also("create").await?;
    let (value, owners) = ownership::applier(call, &call.field_manager())?.apply_to(None, None, config, false)?;
    let typed = matches!(value, Cow::Borrowed(_)).then(|| call.resource.row.decode_flawless(bytes)).flatten();
    let object = match typed.filter(|object| object.meta().name.is_some()) {
        Some(object) => named(call, body::normal(call, object)?)?,
        None => decode(call, value.into_owned(), validation, Vec::new())?,
    };
    create::create_object(call, object, Ownership::Applied(Arc::new(Mutex::new(owners)))).await
}

/// The applied configuration must name the object of the URL and may not bring managedFields.
pub fn check_config(call: &Call, config: &mut Value) -> Result<(), StatusError> {
    let (api_version, kind) = (super::text(config, "/apiVersion"), super::text(config, "/kind"));
    if api_version != call.resource.api_version || kind != call.info().kind {
        let core = if api_version.contains('/') { "" } else { "/" };
        return Err(StatusError::bad_request(format!("invalid object type: {core}{api_version}, Kind={kind}")));
    }
    if config.pointer("/metadata/managedFields").is_some_and(|m| m.as_array().is_none_or(|list| !list.is_empty())) {
        return Err(StatusError::bad_request("metadata.managedFields must be nil"));
    }
    let name = call.name().to_owned();
    let meta = config.as_object_mut().map(|o| o.entry("metadata").or_insert_with(|| serde_json::json!({})));
    if let Some(meta) = meta.and_then(Value::as_object_mut) {
        meta.entry("name").or_insert_with(|| Value::from(name));
    }
    Ok(())
}

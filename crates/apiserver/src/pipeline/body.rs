//! Bodies of writes: size, media type, field validation, decoding into the row's type.

use api::{FieldErrors, Path, Reason, StatusError};
use bytes::Bytes;
use codec::Codec;
use http_body_util::BodyExt;
use kinds::Object;
use kinds::check::{FieldCheck, refusal};
use kinds::schema::Schema;
use serde::Deserialize;
use serde_json::Value;

use super::call::Call;
use crate::transport::body::RequestBody;
use crate::transport::negotiate::content_type;

/// Upstream: MaxRequestBodyBytes in apiserver/pkg/server/config.go.
const MAX_BODY: usize = 3 * 1024 * 1024;
const MAX_DISCARDED: usize = 256 << 20;
const DISCARD_IDLE: std::time::Duration = std::time::Duration::from_secs(2);

/// The whole body, if it is not too large.
pub async fn read(mut body: RequestBody) -> Result<Bytes, StatusError> {
    let mut whole: Vec<u8> = Vec::new();
    let mut first = Bytes::new();
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|error| StatusError::bad_request(format!("the request's body cannot be read: {error}")))?;
        let Ok(data) = frame.into_data() else { continue };
        if whole.len() + first.len() + data.len() > MAX_BODY {
            drop(whole);
            discard(body).await;
            let message = format!("Request entity too large: limit is {MAX_BODY}");
            return Err(StatusError::new(Reason::RequestEntityTooLarge, message));
        }
        // Nearly all bodies are one frame: that one is not copied.
        if whole.is_empty() && first.is_empty() {
            first = data;
        } else {
            whole.extend_from_slice(&std::mem::take(&mut first));
            whole.extend_from_slice(&data);
        }
    }
    Ok(if whole.is_empty() { first } else { whole.into() })
}

/// Closing the connection while the client still writes would hide the response from it.
async fn discard(mut body: RequestBody) {
    let mut size = 0;
    while size < MAX_DISCARDED
        && let Ok(Some(Ok(frame))) = tokio::time::timeout(DISCARD_IDLE, body.frame()).await
    {
        size += frame.data_ref().map_or(0, Bytes::len);
    }
}

/// The body as JSON, whatever it came as.
pub fn json(call: &Call, bytes: &Bytes) -> Result<Bytes, StatusError> {
    sent(call, bytes).map(|sent| sent.json)
}

/// A body before its fields are checked, with what its text had to complain about already.
pub struct Sent {
    pub json: Bytes,
    warnings: Vec<String>,
    /// The same as strict writes are refused with it.
    errors: Vec<String>,
}

impl Sent {
    /// `repeated` are the keys that are there twice: `line 3: key "a" already set in map`.
    fn yaml(json: Bytes, repeated: Vec<String>) -> Self {
        let errors = (!repeated.is_empty()).then(|| yaml_error(&repeated)).into_iter().collect();
        Self { json, errors, warnings: repeated }
    }
}

pub fn yaml_error(repeated: &[String]) -> String {
    format!("yaml: unmarshal errors:\n  {}", repeated.join("\n  "))
}

fn sent(call: &Call, bytes: &Bytes) -> Result<Sent, StatusError> {
    let plain = |json| Sent { json, warnings: Vec::new(), errors: Vec::new() };
    match content_type(&call.headers).as_str() {
        "application/json" | "text/json" | "*/*" | "" => Ok(plain(bytes.clone())),
        "application/yaml" => super::convert::from_yaml(bytes).map(|(json, repeated)| Sent::yaml(json, repeated)),
        "application/vnd.kubernetes.protobuf" => super::convert::from_protobuf(bytes).map(plain),
        other => {
            let message = format!(
                "the body of the request was in an unknown format - accepted media types include: application/json, application/yaml, application/vnd.kubernetes.protobuf (got {other:?})"
            );
            Err(StatusError::new(Reason::UnsupportedMediaType, message))
        }
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct TypeMeta {
    #[serde(default)]
    api_version: Option<String>,
    #[serde(default)]
    kind: Option<String>,
}

/// The body of a create or update as an object of the call's row.
pub fn object(call: &mut Call, bytes: &Bytes) -> Result<Box<dyn Object>, StatusError> {
    let validation = Validation::of(call)?;
    let sent = sent(call, bytes)?;
    let object = match sent.warnings.is_empty().then(|| call.resource.row.decode_flawless(&sent.json)).flatten() {
        Some(object) => object,
        None => {
            check_type(&sent.json, &call.resource.api_version, call.info().kind)?;
            // Protobuf has no unknown fields to report: a release skips the numbers that it does not know.
            let validation = if bytes.starts_with(kinds::proto::PREFIX) { Validation::Ignore } else { validation };
            let json = checked(call, sent, validation)?;
            call.resource.row.decode(&json).map_err(|error| unfit(call, &error.to_string()))?
        }
    };
    call.record.sent(Some(object.meta()), || {
        // With defaults, as upstream decodes it.
        let (row, mut object) = (&call.resource.row, object.clone_object());
        row.default_fields(object.as_mut(), &call.core.features);
        let mut value = object.to_value();
        kinds::omit::empties(&mut value, row.schema());
        value
    });
    Ok(object)
}

/// The object without what upstream would not write, as stored ones are: to be compared with them.
pub fn normal(call: &Call, mut object: Box<dyn Object>) -> Result<Box<dyn Object>, StatusError> {
    if kinds::written::settle(object.as_mut(), call.resource.row.schema()) {
        return Ok(object);
    }
    let mut value = object.to_value();
    kinds::omit::empties(&mut value, call.resource.row.schema());
    call.resource.row.from_value(&value).map_err(StatusError::internal)
}

/// The body of a subresource with a kind of its own.
pub fn typed<T: Codec + Default>(call: &Call, bytes: &Bytes, api_version: &str, kind: &str) -> Result<T, StatusError> {
    typed_json(call, json(call, bytes)?, api_version, kind)
}

/// The same for a body that is JSON already.
pub fn typed_json<T: Codec + Default>(call: &Call, mut json: Bytes, api_version: &str, kind: &str) -> Result<T, StatusError> {
    let flawless = kinds::check::flawless(&json);
    if flawless.is_none() {
        check_type(&json, api_version, kind)?;
    }
    call.record.sent(None, || serde_json::from_slice(&json).unwrap_or_default());
    if let Some(body) = flawless {
        return Ok(body);
    }
    let unfit = |why: &str| StatusError::bad_request(refusal(version_of(api_version), kind, why));
    if let Some(schema) = Schema::of_kind(api_version, kind) {
        let found = kinds::check::check(&json, schema);
        if let Some(error) = &found.type_error {
            return Err(unfit(error));
        }
        json = loosened(json, found.is_loose, schema)?;
    }
    T::decode(&json).map_err(|error| unfit(&error.to_string()))
}

/// `v1` of `apps/v1`: messages name the version alone.
fn version_of(api_version: &str) -> &str {
    api_version.rsplit('/').next().unwrap_or(api_version)
}

fn check_type(json: &[u8], api_version: &str, kind: &str) -> Result<(), StatusError> {
    let seen: TypeMeta = serde_json::from_slice(json).map_err(|error| {
        StatusError::bad_request(format!(
            "the object provided is unrecognized (must be of type {kind}): couldn't get version/kind; json parse error: {error}"
        ))
    })?;
    if let Some(version) = seen.api_version.filter(|v| !v.is_empty() && v != api_version) {
        let message = format!("the API version in the data ({version}) does not match the expected API version ({api_version})");
        return Err(StatusError::bad_request(message));
    }
    if let Some(other) = seen.kind.filter(|k| !k.is_empty() && k != kind) {
        return Err(StatusError::bad_request(format!(
            "{other} in version {:?} cannot be handled as a {kind}: the kind of the body does not match the resource",
            version_of(api_version)
        )));
    }
    Ok(())
}

/// Upstream: transformDecodeError in endpoints/handlers/rest.go.
pub fn unfit(call: &Call, why: &str) -> StatusError {
    StatusError::bad_request(refusal(call.info().version, call.info().kind, why))
}

/// What becomes of unknown and repeated fields: `?fieldValidation=`. Wrong types are refused always.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Validation {
    Ignore,
    /// The default.
    Warn,
    Strict,
}

impl Validation {
    pub fn of(call: &Call) -> Result<Self, StatusError> {
        match call.query.text("fieldValidation") {
            Some("Ignore") => Ok(Self::Ignore),
            None | Some("Warn") => Ok(Self::Warn),
            Some("Strict") => Ok(Self::Strict),
            Some(other) => {
                let mut errors = FieldErrors::default();
                errors.not_supported(&Path::new("fieldValidation"), other, &["", "Ignore", "Strict", "Warn"]);
                Err(super::options::invalid(call, &errors))
            }
        }
    }
}

/// The body as our types decode it, once its fields are checked.
fn checked(call: &mut Call, sent: Sent, validation: Validation) -> Result<Bytes, StatusError> {
    let Some(schema) = call.resource.row.schema() else { return Ok(sent.json) };
    let found = kinds::check::check(&sent.json, schema);
    judge(call, &found, &sent.warnings, &sent.errors, validation).map_err(|why| unfit(call, &why))?;
    loosened(sent.json, found.is_loose, schema)
}

/// The same for what a patch made, in place; `repeated` are the fields that the patch had twice. The error is the cause alone.
pub fn check_patched(call: &mut Call, value: &mut Value, repeated: &[String], validation: Validation) -> Result<(), String> {
    let Some(schema) = call.resource.row.schema() else { return Ok(()) };
    let found = kinds::check::check_value(value, schema);
    judge(call, &found, repeated, repeated, validation)?;
    if found.is_loose {
        kinds::read::as_go(value, schema);
    }
    Ok(())
}

/// `warnings` and `errors` are what there was to complain about before.
fn judge(call: &Call, found: &FieldCheck, warnings: &[String], errors: &[String], validation: Validation) -> Result<(), String> {
    if let Some(error) = &found.type_error {
        return Err(error.clone());
    }
    match validation {
        Validation::Ignore => {}
        Validation::Warn => call.record.warn(warnings.iter().cloned().chain(found.warnings())),
        Validation::Strict => found.strict_error(errors).map_or(Ok(()), Err)?,
    }
    Ok(())
}

/// What Go reads and our types do not, made so that they do.
fn loosened(json: Bytes, is_loose: bool, schema: Schema<'_>) -> Result<Bytes, StatusError> {
    if !is_loose {
        return Ok(json);
    }
    let mut value = serde_json::from_slice(&json).map_err(StatusError::internal)?;
    kinds::read::as_go(&mut value, schema);
    serde_json::to_vec(&value).map(Bytes::from).map_err(StatusError::internal)
}

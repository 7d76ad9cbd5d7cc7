//! Kubernetes' protobuf form of objects: JSON in, `k8s\0` bytes out, and back, driven by the facts
//! (apimachinery/pkg/runtime/serializer/protobuf). Untrusted bytes give errors, never panics.

mod decode;
mod encode;
pub mod framing;
mod from_text;
mod to_text;
pub mod wire;

use std::borrow::Cow;

use codec::Cursor;
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Map, Value};

use crate::facts::{self, TypeFacts};
use wire::{Fields, Malformed, Wire, Writer};

/// What a body starts with, before a `runtime.Unknown`.
pub const PREFIX: &[u8; 4] = b"k8s\0";

/// Deeper messages are refused; no type but a CustomResourceDefinition's schema nests without end.
const MAX_DEPTH: usize = 128;

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProtoError {
    #[error("provided data does not appear to be a protobuf message, expected prefix [107 56 115 0]")]
    NoPrefix,
    #[error(transparent)]
    Malformed(#[from] Malformed),
    /// The kind is none of the built-in ones: it has no protobuf form.
    #[error("no kind {kind:?} is registered for version {api_version:?}")]
    UnknownKind { api_version: String, kind: String },
    #[error("{0}")]
    Json(String),
    #[error("{field}: {expected} expected")]
    Mismatch { field: &'static str, expected: &'static str },
    #[error("the object nests too deeply")]
    TooDeep,
}

/// The message of an object.
#[derive(Clone, Copy)]
enum Message {
    Object(&'static TypeFacts),
    /// Of these items.
    List(&'static TypeFacts),
    /// PartialObjectMetadata: nothing but metadata, of any kind.
    Metadata,
    MetadataList,
}

/// Whether objects of a kind have a protobuf form (those of CustomResourceDefinitions do not).
pub fn is_known(api_version: &str, kind: &str) -> bool {
    message_of(api_version, kind).is_some()
}

/// The JSON of a body in protobuf, with apiVersion and kind.
pub fn to_json(bytes: &[u8]) -> Result<Vec<u8>, ProtoError> {
    if let Some(text) = to_text::body(bytes) {
        return Ok(text.into_bytes());
    }
    let value = to_value(bytes)?;
    serde_json::to_vec(&value).map_err(|e| ProtoError::Json(e.to_string()))
}

/// As `to_json`, as a tree.
pub fn to_value(bytes: &[u8]) -> Result<Value, ProtoError> {
    to_value_at(bytes, 0)
}

fn to_value_at(bytes: &[u8], depth: usize) -> Result<Value, ProtoError> {
    if depth > MAX_DEPTH {
        return Err(ProtoError::TooDeep);
    }
    let envelope = Envelope::open(bytes)?;
    envelope.value_at(envelope.api_version, depth)
}

/// A body in protobuf as far as it can be known before its message is.
#[derive(Clone, Copy, Debug)]
pub struct Envelope<'a> {
    pub api_version: &'a str,
    pub kind: &'a str,
    /// The object's own message.
    pub raw: &'a [u8],
    content_type: &'a str,
}

impl<'a> Envelope<'a> {
    pub fn open(bytes: &'a [u8]) -> Result<Self, ProtoError> {
        let unknown = bytes.strip_prefix(PREFIX).ok_or(ProtoError::NoPrefix)?;
        let mut envelope = Self { api_version: "", kind: "", raw: &[], content_type: "" };
        for field in Fields(unknown) {
            match field? {
                (1, type_meta) => {
                    for field in Fields(type_meta.bytes()?) {
                        match field? {
                            (1, text) => envelope.api_version = text.text()?,
                            (2, text) => envelope.kind = text.text()?,
                            _ => {}
                        }
                    }
                }
                (2, Wire::Bytes(bytes)) => envelope.raw = bytes,
                (4, text) => envelope.content_type = text.text()?,
                _ => {}
            }
        }
        Ok(envelope)
    }

    /// The object as one of this version, which must have the same fields.
    pub fn value(&self, api_version: &str) -> Result<Value, ProtoError> {
        self.value_at(api_version, 0)
    }

    fn value_at(&self, api_version: &str, depth: usize) -> Result<Value, ProtoError> {
        if self.content_type == "application/json" {
            return serde_json::from_slice(self.raw).map_err(|e| ProtoError::Json(e.to_string()));
        }
        let message = message_of(api_version, self.kind)
            .ok_or_else(|| ProtoError::UnknownKind { api_version: api_version.to_owned(), kind: self.kind.to_owned() })?;
        let mut object = match message {
            Message::Object(facts) => decode::object(facts, self.raw, depth)?,
            Message::List(item) => decode::list(self.raw, depth, |bytes| decode::object(item, bytes, depth))?,
            Message::Metadata => decode::metadata(self.raw, depth)?,
            Message::MetadataList => decode::list(self.raw, depth, |bytes| decode::metadata(bytes, depth))?,
        };
        object.insert("apiVersion".into(), api_version.into());
        object.insert("kind".into(), self.kind.into());
        Ok(Value::Object(object))
    }
}

/// A body in JSON as far as it must be known before its message is.
#[derive(Deserialize)]
struct Body<'a> {
    #[serde(rename = "apiVersion", default, borrow)]
    api_version: Cow<'a, str>,
    #[serde(default, borrow)]
    kind: Cow<'a, str>,
    #[serde(default)]
    metadata: Value,
    /// One after the other: a list of all pods as one tree would take six times its bytes.
    #[serde(default, borrow)]
    items: Option<Vec<&'a RawValue>>,
}

/// The protobuf form of an object or list in JSON.
pub fn from_json(json: &[u8]) -> Result<Vec<u8>, ProtoError> {
    let body: Body<'_> = parse(json)?;
    let kind = (&*body.api_version, &*body.kind);
    let message = message(kind, json)?;
    let mut out = Vec::with_capacity(message.len() + 128);
    framing::head(kind, message.len(), &mut out);
    out.extend(message);
    out.extend_from_slice(framing::TAIL);
    Ok(out)
}

/// The same without the envelope, for well-formed JSON of a known kind.
pub fn message((api_version, kind): (&str, &str), json: &[u8]) -> Result<Vec<u8>, ProtoError> {
    let unknown = || ProtoError::UnknownKind { api_version: api_version.to_owned(), kind: kind.to_owned() };
    let mut writer = Writer(Vec::with_capacity(json.len()));
    write_message(message_of(api_version, kind).ok_or_else(unknown)?, json, &mut writer)?;
    Ok(writer.0)
}

/// The message of a PartialObjectMetadata, from the JSON of its metadata.
pub fn metadata_message(metadata: &[u8]) -> Result<Vec<u8>, ProtoError> {
    let mut writer = Writer(Vec::with_capacity(metadata.len()));
    writer.message(1, |writer| write_message(Message::Object(object_meta()), metadata, writer))?;
    Ok(writer.0)
}

fn write_message(message: Message, json: &[u8], writer: &mut Writer) -> Result<(), ProtoError> {
    let item = match message {
        Message::Object(facts) => {
            let start = writer.0.len();
            if Cursor::of(json).and_then(|mut from| from_text::object(facts, &mut from, writer)).is_some() {
                return Ok(());
            }
            writer.0.truncate(start);
            return encode::object(facts, &parse(json)?, writer, 0);
        }
        Message::Metadata => return encode::metadata(&parse::<Body<'_>>(json)?.metadata, writer),
        Message::List(facts) => Message::Object(facts),
        Message::MetadataList => Message::Metadata,
    };
    encode::list(&parse(json)?, writer, |json, writer| write_message(item, json, writer))
}

/// As `from_json`, from a tree.
pub fn from_value(value: &Value) -> Result<Vec<u8>, ProtoError> {
    from_json(&serde_json::to_vec(value).map_err(|e| ProtoError::Json(e.to_string()))?)
}

fn parse<'a, T: Deserialize<'a>>(json: &'a [u8]) -> Result<T, ProtoError> {
    serde_json::from_slice(json).map_err(|e| ProtoError::Json(e.to_string()))
}

fn message_of(api_version: &str, kind: &str) -> Option<Message> {
    let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
    match (api_version, kind) {
        ("meta.k8s.io/v1", "PartialObjectMetadata") => return Some(Message::Metadata),
        ("meta.k8s.io/v1", "PartialObjectMetadataList") => return Some(Message::MetadataList),
        _ if version.is_empty() || kind.is_empty() => return None,
        _ => {}
    }
    let package = match group {
        "" => "api.core",
        "apiextensions.k8s.io" => "apiextensions-apiserver.pkg.apis.apiextensions",
        "apiregistration.k8s.io" => "kube-aggregator.pkg.apis.apiregistration",
        "internal.apiserver.k8s.io" => "api.apiserverinternal",
        _ => return message_in(&format!("api.{}", group.split('.').next()?), version, kind),
    };
    message_in(package, version, kind)
}

fn message_in(package: &str, version: &str, kind: &str) -> Option<Message> {
    let find = |name: String| facts::type_of(&name).filter(|facts| facts.field("kind").is_some() && facts.field("apiVersion").is_some());
    if let Some(facts) = find(format!("io.k8s.{package}.{version}.{kind}")) {
        return Some(Message::Object(facts));
    }
    // Status, DeleteOptions... are of every group.
    if let Some(facts) = find(format!("io.k8s.apimachinery.pkg.apis.meta.v1.{kind}")) {
        return Some(Message::Object(facts));
    }
    find(format!("io.k8s.{package}.{version}.{}", kind.strip_suffix("List")?)).map(Message::List)
}

/// What every list has beside its items.
fn list_meta() -> &'static TypeFacts {
    facts::type_of("io.k8s.apimachinery.pkg.apis.meta.v1.ListMeta").expect("the table has ListMeta: round trips of lists are tested")
}

fn object_meta() -> &'static TypeFacts {
    facts::type_of("io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta").expect("the table has ObjectMeta: round trips are tested")
}

type Object = Map<String, Value>;

#[cfg(test)]
mod tests;

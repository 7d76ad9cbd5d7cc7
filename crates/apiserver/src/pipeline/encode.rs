//! From cached bytes to what the client asked for: JSON as it lies, other media types, tables, metadata only.

use std::sync::Arc;

use api::StatusError;
use bytes::Bytes;
use codec::Cursor;
use codec::text::{write_int, write_key, write_text};
use kinds::printing::template;
use kinds::proto::framing;
use kinds::{Column, RowRef};
use serde_json::{Value, json};

use super::undecodable;
use crate::cache::{Encoding, Entry, Packed};
use crate::node_isolation::NodeView;
use crate::table::Resource;
use crate::transport::negotiate::{Include, Media, Shape, View};

/// An encoding that the entry has kept, or else the result of `make`.
fn cached(
    resource: &Resource,
    entry: &Entry,
    encoding: Encoding,
    make: impl FnOnce() -> Result<Vec<u8>, StatusError>,
) -> Result<Arc<Packed>, StatusError> {
    let key = (encoding, resource.id);
    Ok(match (entry.encodings.get(key), &resource.collection) {
        (Some(kept), _) => kept,
        (None, Some(collection)) => collection.keep(entry, key, make()?),
        (None, None) => Arc::new(Bytes::from(make()?).into()),
    })
}

/// The entry as nodes other than its own see it.
pub fn redacted(resource: &Resource, entry: &Entry) -> Result<Entry, StatusError> {
    let json = cached(resource, entry, Encoding::Redacted, || NodeView::redact(resource.info(), entry))?;
    Entry::written(&entry.key, entry.revision, json.bytes()).map_err(StatusError::internal)
}

/// The whole object as JSON in the row's own version.
pub fn full(resource: &Resource, entry: &Entry) -> Result<Vec<u8>, StatusError> {
    let mut out = Vec::with_capacity(entry.json_len());
    write_full(resource, entry, &mut out).map(|()| out)
}

fn write_full(resource: &Resource, entry: &Entry, out: &mut Vec<u8>) -> Result<(), StatusError> {
    let converted =
        resource.is_converted().then(|| cached(resource, entry, Encoding::Converted, || converted(resource, entry))).transpose()?;
    match converted.filter(|json| !json.is_empty()) {
        Some(json) => json.write(out),
        None => entry.write_json(out),
    }
    Ok(())
}

/// Empty if conversion, pruning and defaulting change nothing, as for most custom resources.
fn converted(resource: &Resource, entry: &Entry) -> Result<Vec<u8>, StatusError> {
    let stored = entry.value();
    let value = serde_json::from_slice(&stored).map_err(|cause| undecodable::error(resource, entry, cause))?;
    let (mut value, mut json) = (super::convert::from_stored(resource, value), Vec::with_capacity(stored.len()));
    // Other writers of the datastore may have left one.
    value.get_mut("metadata").and_then(Value::as_object_mut).and_then(|metadata| metadata.remove("resourceVersion"));
    serde_json::to_writer(&mut json, &value).map_err(StatusError::internal)?;
    if json == stored {
        return Ok(Vec::new());
    }
    Ok(Entry::written(&entry.key, entry.revision, json.into()).map_err(StatusError::internal)?.json().into())
}

fn protobuf_encoding(view: View) -> Encoding {
    if view.shape == Shape::Metadata { Encoding::MetadataProtobuf } else { Encoding::Protobuf }
}

/// The result of `message`, if it needs no work.
pub fn kept_message(resource: &Resource, entry: &Entry, view: View) -> Option<Arc<Packed>> {
    entry.encodings.get((protobuf_encoding(view), resource.id))
}

/// The protobuf message, without an envelope.
pub fn message(resource: &Resource, entry: &Entry, view: View) -> Result<Arc<Packed>, StatusError> {
    cached(resource, entry, protobuf_encoding(view), || {
        let message = if view.shape == Shape::Metadata {
            let mut json = Vec::with_capacity(entry.json_len());
            entry.write_metadata(&mut json);
            kinds::proto::metadata_message(&json)
        } else {
            kinds::proto::message(object_kind(resource, view), &full(resource, entry)?)
        };
        message.map_err(|cause| undecodable::error(resource, entry, cause))
    })
}

/// The version and kind of one object; for a Table, of the object in its row.
pub fn object_kind(resource: &Resource, view: View) -> (&str, &str) {
    if view.shape == Shape::Metadata { (view.meta, "PartialObjectMetadata") } else { (&resource.api_version, resource.info().kind) }
}

/// One object in the asked shape and media type.
pub fn object(resource: &Resource, entry: &Entry, view: View) -> Result<Bytes, StatusError> {
    let mut out = Vec::with_capacity(entry.json_len());
    write_object(resource, entry, view, true, &mut out)?;
    out.extend((view.media == Media::Json).then_some(b'\n'));
    if view.media == Media::Protobuf { Ok(out.into()) } else { media(out.into(), view) }
}

/// Appends protobuf for that media type, and plain JSON for the others. `headers`: whether a Table names its columns.
pub fn write_object(resource: &Resource, entry: &Entry, view: View, headers: bool, out: &mut Vec<u8>) -> Result<(), StatusError> {
    match view.shape {
        _ if view.media == Media::Protobuf => {
            let message = message(resource, entry, view)?;
            framing::head(object_kind(resource, view), message.len(), out);
            message.write(out);
            out.extend_from_slice(framing::TAIL);
        }
        Shape::Object => write_full(resource, entry, out)?,
        Shape::Metadata => write_metadata_only(entry, view, out),
        Shape::Table(include) => {
            out.extend(table_head(resource, view, &ListMeta { revision: entry.revision, ..ListMeta::default() }, headers));
            write_row(resource, entry, view, include, out)?;
            out.extend_from_slice(b"]}");
        }
    }
    Ok(())
}

/// JSON in the asked media type.
pub fn media(json: Bytes, view: View) -> Result<Bytes, StatusError> {
    match view.media {
        Media::Json if view.pretty => Ok(crate::transport::pretty::pretty(&json).into()),
        Media::Json => Ok(json),
        Media::Yaml => super::convert::to_yaml(&json),
        Media::Protobuf => super::convert::to_protobuf(&json),
    }
}

/// Name and version alone.
pub fn receipt(entry: &Entry) -> Bytes {
    let mut out = String::with_capacity(256);
    out.push_str(r#"{"kind":"PartialObjectMetadata","apiVersion":"meta.k8s.io/v1","metadata":{"name":"#);
    write_text(&mut out, entry.name());
    out.push_str(r#","resourceVersion":""#);
    write_int(&mut out, entry.revision);
    out.push_str("\"}}");
    out.into()
}

fn write_metadata_only(entry: &Entry, view: View, out: &mut Vec<u8>) {
    out.extend_from_slice(br#"{"kind":"PartialObjectMetadata","apiVersion":""#);
    out.extend_from_slice(view.meta.as_bytes());
    out.extend_from_slice(br#"","metadata":"#);
    entry.write_metadata(out);
    out.push(b'}');
}

/// What a list says about itself.
#[derive(Clone, Debug, Default)]
pub struct ListMeta {
    pub revision: i64,
    pub next: Option<String>,
    pub remaining: Option<i64>,
}

impl ListMeta {
    pub fn to_value(&self) -> Value {
        let mut meta = json!({ "resourceVersion": self.revision.to_string() });
        if let Some(next) = &self.next {
            meta["continue"] = Value::from(next.as_str());
        }
        if let Some(remaining) = self.remaining {
            meta["remainingItemCount"] = Value::from(remaining);
        }
        meta
    }
}

/// The version and kind of a list.
pub fn list_kind(resource: &Resource, view: View) -> (&str, &str) {
    match view.shape {
        Shape::Object => (&resource.api_version, &resource.list_kind),
        Shape::Metadata => (view.meta, "PartialObjectMetadataList"),
        Shape::Table(_) => (view.meta, "Table"),
    }
}

/// The start of a list's JSON, up to the first item.
pub fn list_head(resource: &Resource, view: View, meta: &ListMeta) -> Vec<u8> {
    if let Shape::Table(_) = view.shape {
        return table_head(resource, view, meta, true);
    }
    let (api_version, kind) = list_kind(resource, view);
    let mut metadata = meta.to_value();
    // Upstream always sends the key for custom resources, and untyped clients index it.
    if meta.next.is_none() && matches!((&resource.row, view.shape), (kinds::RowRef::Defined(_), Shape::Object)) {
        metadata["continue"] = "".into();
    }
    format!(r#"{{"kind":{kind:?},"apiVersion":{api_version:?},"metadata":{metadata},"items":["#).into_bytes()
}

fn table_head(resource: &Resource, view: View, meta: &ListMeta, headers: bool) -> Vec<u8> {
    let columns = if headers { Value::from_iter(resource.row.columns().iter().map(column)) } else { Value::Null };
    format!(r#"{{"kind":"Table","apiVersion":"{}","metadata":{},"columnDefinitions":{columns},"rows":["#, view.meta, meta.to_value())
        .into_bytes()
}

fn column(column: &Column) -> Value {
    json!({
        "name": column.name,
        "type": column.kind,
        "format": column.format,
        "description": column.description,
        "priority": column.priority,
    })
}

/// One item of a list whose head `list_head` wrote.
pub fn write_item(resource: &Resource, entry: &Entry, view: View, out: &mut Vec<u8>) -> Result<(), StatusError> {
    match view.shape {
        Shape::Object => {
            let start = out.len();
            write_full(resource, entry, out)?;
            if matches!(resource.row, RowRef::BuiltIn(_)) {
                remove_type(resource, out, start).ok_or_else(|| undecodable::error(resource, entry, "malformed JSON"))?;
            }
        }
        Shape::Metadata => write_metadata_only(entry, view, out),
        Shape::Table(include) => write_row(resource, entry, view, include, out)?,
    }
    Ok(())
}

/// Removes kind and apiVersion from the object at `start`: upstream's list items have them only for custom resources.
fn remove_type(resource: &Resource, out: &mut Vec<u8>, start: usize) -> Option<()> {
    let usual = [r#"{"kind":""#, resource.info().kind, r#"","apiVersion":""#, &resource.api_version, r#"","#];
    if let Some(rest) = usual.iter().try_fold(&out[start..], |rest, part| rest.strip_prefix(part.as_bytes())) {
        let end = out.len() - rest.len();
        out.drain(start + 1..end);
        return Some(());
    }
    let mut others = String::with_capacity(out.len() - start) + "{";
    Cursor::of(&out[start..])?.fields(|from, name| {
        let value = from.jump()?;
        if !matches!(&*name, "kind" | "apiVersion") {
            write_key(&mut others, &name).push_str(value);
        }
        Some(())
    })?;
    out.truncate(start);
    out.extend_from_slice((others + "}").as_bytes());
    Some(())
}

fn write_cells(resource: &Resource, entry: &Entry, out: &mut Vec<u8>) -> Result<(), StatusError> {
    let (row, now) = (&*resource.row, base::clock::now());
    let decode = || row.decode_unowned(&full(resource, entry)?).map_err(|cause| undecodable::error(resource, entry, cause));
    let mut object = None;
    if entry.encodings.is_enabled() {
        let cells = cached(resource, entry, Encoding::Cells, || Ok(template::of(row, &**object.insert(decode()?)).unwrap_or_default()))?;
        if !cells.is_empty() {
            template::write(&cells.bytes(), now, out);
            return Ok(());
        }
    }
    serde_json::to_writer(out, &row.cells(object.map_or_else(decode, Ok)?.as_ref(), now)).map_err(StatusError::internal)
}

fn write_row(resource: &Resource, entry: &Entry, view: View, include: Include, out: &mut Vec<u8>) -> Result<(), StatusError> {
    out.extend_from_slice(br#"{"cells":"#);
    write_cells(resource, entry, out)?;
    match include {
        Include::None => {}
        Include::Metadata => {
            out.extend_from_slice(br#","object":"#);
            write_metadata_only(entry, view, out);
        }
        Include::Object => {
            out.extend_from_slice(br#","object":"#);
            write_full(resource, entry, out)?;
        }
    }
    out.push(b'}');
    Ok(())
}

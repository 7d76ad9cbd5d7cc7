//! The bytes of watch events.

use api::StatusError;
use bytes::Bytes;
use serde_json::{Value, json};

use super::{convert, encode};
use crate::cache::{Entry, EventKind};
use crate::table::Resource;
use crate::transport::negotiate::{Include, Media, Shape, View};
use crate::transport::response::status_json;

pub const CHUNK: usize = 64 * 1024;

/// `headers`: whether a Table names its columns.
pub fn event(resource: &Resource, kind: EventKind, entry: &Entry, view: View, headers: bool) -> Result<Bytes, StatusError> {
    wrap(kind.as_str(), view, entry.json_len(), |out| encode::write_object(resource, entry, view, headers, out))
}

pub fn error(error: &StatusError, view: View) -> Result<Bytes, StatusError> {
    wrap_json("ERROR", &status_json(error), view)
}

/// `ends_initial`: it marks the end of a streaming list. In a Table, clients look for that in the object of its only row.
pub fn bookmark(resource: &Resource, revision: i64, ends_initial: bool, view: View, headers: bool) -> Result<Bytes, StatusError> {
    let (api_version, kind) = encode::object_kind(resource, view);
    let mut object = json!({"kind": kind, "apiVersion": api_version, "metadata": {}});
    if ends_initial {
        object["metadata"]["annotations"] = json!({"k8s.io/initial-events-end": "true"});
    }
    let Shape::Table(include) = view.shape else {
        object["metadata"]["resourceVersion"] = revision.to_string().into();
        object["metadata"]["creationTimestamp"] = Value::Null;
        return wrap_json("BOOKMARK", object.to_string().as_bytes(), view);
    };
    let entry = Entry::written("", revision, object.to_string().into()).map_err(StatusError::internal)?;
    let view = if ends_initial && include == Include::None { View { shape: Shape::Table(Include::Metadata), ..view } } else { view };
    wrap("BOOKMARK", view, 0, |out| encode::write_object(resource, &entry, view, headers, out))
}

fn wrap_json(kind: &str, json: &[u8], view: View) -> Result<Bytes, StatusError> {
    let object = if view.media == Media::Protobuf { &convert::to_protobuf(json)?[..] } else { json };
    wrap(kind, view, object.len(), |out| {
        out.extend_from_slice(object);
        Ok(())
    })
}

/// `object` appends protobuf for that media type, and JSON for the others.
fn wrap(kind: &str, view: View, size: usize, object: impl FnOnce(&mut Vec<u8>) -> Result<(), StatusError>) -> Result<Bytes, StatusError> {
    let mut out = Vec::with_capacity(if view.shape == Shape::Object { size + 40 } else { 1024 });
    if view.media == Media::Protobuf {
        return kinds::proto::framing::watch_event(kind, &mut out, object).map(|()| out.into());
    }
    [r#"{"type":""#, kind, r#"","object":"#].iter().for_each(|part| out.extend_from_slice(part.as_bytes()));
    object(&mut out)?;
    out.extend_from_slice(b"}\n");
    Ok(if view.media == Media::Yaml { [b"---\n", convert::to_yaml(&out)?.as_ref()].concat().into() } else { out.into() })
}

/// Joins frames only as the client reads them: until then, all watchers share their memory.
pub fn chunks(frames: Vec<Bytes>) -> impl Iterator<Item = Bytes> {
    let mut frames = frames.into_iter();
    std::iter::from_fn(move || {
        let mut size = 0;
        let fits = |frame: &&Bytes| {
            size += frame.len();
            size <= CHUNK
        };
        match frames.as_slice().iter().take_while(fits).count() {
            0 | 1 => frames.next(),
            count => Some(frames.by_ref().take(count).collect::<Vec<_>>().concat().into()),
        }
    })
}

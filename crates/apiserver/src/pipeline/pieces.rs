//! The body of a list, made piece by piece as the client reads it: it costs its entries' pointers, not a second copy. Must not choose what is in it.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use api::StatusError;
use bytes::Bytes;
use kinds::proto::framing;
use serde_json::Value;

use super::convert::to_yaml;
use super::encode::{self, ListMeta};
use crate::cache::{Entry, Packed, Segments};
use crate::table::Resource;
use crate::transport::body::{Body, BoxError};
use crate::transport::gzip::{self, Deflated, Gzip};
use crate::transport::negotiate::{META, Media, Shape, View};
use crate::transport::pretty::Pretty;

const CHUNK: usize = 64 * 1024;
/// How much of a list in protobuf is kept from measuring it; what comes after that is encoded once more when it is sent.
const KEPT: usize = 16 * 1024 * 1024;
/// Other tasks run after so many bytes were encoded: a client that reads fast never makes the list wait.
const TURN: usize = 4 * CHUNK;

/// How the JSON of the parts becomes what is sent.
enum Form {
    Json,
    Pretty(Pretty),
    Yaml,
    /// With the messages that were encoded for measuring, by position.
    Protobuf(VecDeque<(usize, Arc<Packed>)>),
}

pub struct Pieces {
    /// What is made already.
    head: Bytes,
    entries: Vec<Arc<Entry>>,
    next: usize,
    is_ended: bool,
    resource: Arc<Resource>,
    view: View,
    form: Form,
    gzip: Option<Gzip>,
    /// Bytes since the last pause.
    encoded: usize,
}

impl Pieces {
    /// Other tasks get their turn between the steps of what must be done before the first byte is sent.
    pub async fn new(resource: Arc<Resource>, view: View, meta: &ListMeta, entries: Vec<Arc<Entry>>) -> Result<Self, StatusError> {
        let form = match view.media {
            Media::Json if view.pretty => Form::Pretty(Pretty::default()),
            Media::Json => Form::Json,
            Media::Yaml => Form::Yaml,
            Media::Protobuf => Form::Protobuf(VecDeque::new()),
        };
        let mut pieces = Self { head: Bytes::new(), entries, next: 0, is_ended: false, resource, view, form, gzip: None, encoded: 0 };
        pieces.head = pieces.begin(meta).await?.into();
        Ok(pieces)
    }

    async fn begin(&mut self, meta: &ListMeta) -> Result<Vec<u8>, StatusError> {
        let json = || encode::list_head(&self.resource, self.view, meta);
        let mut out = Vec::new();
        match &mut self.form {
            Form::Json => out = json(),
            Form::Pretty(pretty) => pretty.feed(&json(), &mut out),
            Form::Yaml => {
                let json = [&json(), &b"]}"[..]].concat();
                let mut list: Value = serde_json::from_slice(&json).map_err(StatusError::internal)?;
                let items = if matches!(self.view.shape, Shape::Table(_)) { "rows" } else { "items" };
                if let (false, Some(list)) = (self.entries.is_empty(), list.as_object_mut()) {
                    list.remove(items);
                }
                out.extend_from_slice(&to_yaml(&serde_json::to_vec(&list).map_err(StatusError::internal)?)?);
                if !self.entries.is_empty() {
                    out.extend_from_slice(format!("{items}:\n").as_bytes());
                }
            }
            Form::Protobuf(_) => return self.measure(meta).await,
        }
        Ok(out)
    }

    /// The start of a list in protobuf, which has the length of all items.
    async fn measure(&mut self, meta: &ListMeta) -> Result<Vec<u8>, StatusError> {
        let (mut held, mut head, mut length, mut encoded) = (VecDeque::new(), Vec::new(), 0, 0);
        for (at, entry) in self.entries.iter().enumerate() {
            let size = if let Some(message) = encode::kept_message(&self.resource, entry, self.view) {
                if at % 32 == 0 {
                    tokio::task::coop::consume_budget().await;
                }
                message.len()
            } else {
                let message = encode::message(&self.resource, entry, self.view)?;
                let size = message.len();
                encoded += size;
                held.extend((encoded <= KEPT).then_some((at, message)));
                if encoded % CHUNK < size {
                    tokio::task::yield_now().await;
                }
                size
            };
            framing::item_head(size, &mut head);
            length += head.len() + size;
            head.clear();
        }
        self.form = Form::Protobuf(held);
        framing::list_head(encode::list_kind(&self.resource, self.view), &meta.to_value(), length, &mut head)
            .map_err(StatusError::internal)?;
        Ok(head)
    }

    /// Appends items until `out` has `limit` bytes. Returns the next one.
    fn write_items(&mut self, items: Range<usize>, limit: usize, out: &mut Vec<u8>) -> Result<usize, StatusError> {
        let (mut json, mut at) = (Vec::new(), items.start);
        while let Some(entry) = self.entries.get(at).filter(|_| at < items.end && out.len() < limit) {
            let (resource, view) = (&self.resource, self.view);
            let write = |before: Option<u8>, out: &mut Vec<u8>| {
                out.extend(before);
                encode::write_item(resource, entry, view, out)
            };
            json.clear();
            match &mut self.form {
                Form::Json => write((at > 0).then_some(b','), out)?,
                Form::Pretty(pretty) => {
                    write((at > 0).then_some(b','), &mut json)?;
                    pretty.feed(&json, out);
                }
                Form::Yaml => {
                    write(Some(b'['), &mut json)?;
                    json.push(b']');
                    out.extend_from_slice(&to_yaml(&json)?);
                }
                Form::Protobuf(held) => {
                    while held.pop_front_if(|skipped| skipped.0 < at).is_some() {}
                    let message =
                        held.pop_front_if(|held| held.0 == at).map_or_else(|| encode::message(resource, entry, view), |held| Ok(held.1))?;
                    framing::item_head(message.len(), out);
                    message.write(out);
                }
            }
            at += 1;
        }
        self.encoded += out.len();
        Ok(at)
    }

    /// The next piece, not compressed, of about `limit` bytes; `None` after the last. `room`: how many it may become.
    fn piece(&mut self, limit: usize, room: usize) -> Result<Option<Bytes>, StatusError> {
        if self.is_ended {
            return Ok(None);
        }
        let mut out = Vec::from(std::mem::take(&mut self.head));
        out.reserve(room);
        self.next = self.write_items(self.next..usize::MAX, limit, &mut out)?;
        if self.next == self.entries.len() {
            self.is_ended = true;
            match &mut self.form {
                Form::Json => out.extend_from_slice(b"]}\n"),
                Form::Pretty(pretty) => {
                    pretty.feed(b"]}", &mut out);
                    out.push(b'\n');
                }
                Form::Yaml => {}
                Form::Protobuf(_) => out.extend_from_slice(framing::TAIL),
            }
        }
        Ok(Some(out.into()))
    }

    /// All of it in one piece, for lists that are small.
    pub fn whole(mut self, room: usize) -> Result<Bytes, StatusError> {
        Ok(self.piece(usize::MAX, room)?.unwrap_or_default())
    }

    /// The next run of items, which an earlier list may have compressed.
    fn segment(&mut self) -> Result<Arc<Deflated>, BoxError> {
        let (collection, form) = (self.resource.collection.clone(), (self.resource.id, self.view.shape, self.view.media));
        let (start, rest) = (self.next, &self.entries[self.next..]);
        if let Some((kept, length)) = collection.as_ref().and_then(|collection| collection.segments.get(form, rest)) {
            self.next += length;
            return Ok(kept);
        }
        let mut plain = Vec::with_capacity(2 * CHUNK);
        self.next = self.write_items(start..start + Segments::run_length(rest), usize::MAX, &mut plain)?;
        let deflated = Arc::new(Deflated::of(&plain)?);
        if let Some(collection) = collection {
            collection.segments.insert(form, &self.entries[start..self.next], deflated.clone(), collection.size().1);
        }
        Ok(deflated)
    }

    fn next_deflated(&mut self) -> Result<Option<Arc<Deflated>>, BoxError> {
        // Table rows have an age.
        let is_reusable =
            matches!(self.form, Form::Json | Form::Protobuf(_)) && !matches!(self.view.shape, Shape::Table(_)) && self.view.meta == META;
        if is_reusable && (1..self.entries.len()).contains(&self.next) {
            return self.segment().map(Some);
        }
        // The first item has no comma, and goes with the head.
        let limit = if is_reusable { self.head.len() + 1 } else { TURN };
        Ok(self.piece(limit, limit + CHUNK / 4)?.map(|plain| Deflated::of(&plain)).transpose()?.map(Arc::new))
    }

    fn next_chunk(&mut self) -> Result<Option<Bytes>, BoxError> {
        let Some(mut stream) = self.gzip.take() else { return Ok(self.piece(CHUNK, CHUNK + CHUNK / 4)?) };
        let mut out = Vec::with_capacity(2 * CHUNK);
        if self.next == 0 {
            out.extend_from_slice(&gzip::HEADER);
        }
        while out.len() < CHUNK && self.encoded < TURN {
            let Some(part) = self.next_deflated()? else {
                out.extend_from_slice(&stream.trailer());
                return Ok(Some(out.into()));
            };
            out.extend_from_slice(&stream.append(&part));
        }
        self.gzip = Some(stream);
        Ok(Some(out.into()))
    }

    pub fn into_body(self, is_compressed: bool) -> Body {
        Body::chunks(futures::stream::try_unfold(Self { gzip: is_compressed.then(Gzip::default), ..self }, |mut pieces| async move {
            if pieces.encoded >= TURN {
                pieces.encoded = 0;
                tokio::task::yield_now().await;
            }
            Ok(pieces.next_chunk()?.map(|chunk| (chunk, pieces)))
        }))
    }
}

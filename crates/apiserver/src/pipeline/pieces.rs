//! The body of a list, made piece by piece as the client reads it: it costs its entries' pointers, not a second copy. Must not choose what is in it.

use std::collections::VecDeque;
use std::io::Write;
use std::sync::Arc;

use api::StatusError;
use bytes::Bytes;
use kinds::proto::framing;
use serde_json::Value;

use super::convert::to_yaml;
use super::encode::{self, ListMeta};
use crate::cache::{Entry, Packed};
use crate::table::Resource;
use crate::transport::body::BoxError;
use crate::transport::negotiate::{Media, Shape, View};
use crate::transport::pretty::Pretty;

const CHUNK: usize = 64 * 1024;
/// How much of a list in protobuf is kept from measuring it; what comes after that is encoded once more when it is sent.
const KEPT: usize = 16 * 1024 * 1024;

type Gzip = flate2::write::GzEncoder<Vec<u8>>;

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
        let mut pieces = Self { head: Bytes::new(), entries, next: 0, is_ended: false, resource, view, form, gzip: None };
        pieces.head = pieces.begin(meta).await?.into();
        Ok(pieces)
    }

    /// From now on the pieces are compressed.
    pub fn compress(&mut self) {
        self.gzip = Some(flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast()));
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
                tokio::task::coop::consume_budget().await;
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

    /// Appends items from `at` on until `out` has `limit` bytes. Returns the next one.
    fn write_items(&mut self, mut at: usize, limit: usize, out: &mut Vec<u8>) -> Result<usize, StatusError> {
        let mut json = Vec::new();
        while let Some(entry) = self.entries.get(at).filter(|_| out.len() < limit) {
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
                    let message =
                        held.pop_front_if(|held| held.0 == at).map_or_else(|| encode::message(resource, entry, view), |held| Ok(held.1))?;
                    framing::item_head(message.len(), out);
                    message.write(out);
                }
            }
            at += 1;
        }
        Ok(at)
    }

    /// The next piece, not compressed, of about `limit` bytes; `None` after the last. `room`: how many it may become.
    fn piece(&mut self, limit: usize, room: usize) -> Result<Option<Bytes>, StatusError> {
        if self.is_ended {
            return Ok(None);
        }
        let mut out = Vec::from(std::mem::take(&mut self.head));
        out.reserve(room);
        self.next = self.write_items(self.next, limit, &mut out)?;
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
}

impl Iterator for Pieces {
    type Item = Result<Bytes, BoxError>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let piece = match self.piece(CHUNK, CHUNK + CHUNK / 4) {
                Ok(piece) => piece,
                Err(error) => {
                    self.is_ended = true;
                    self.gzip = None;
                    return Some(Err(error.into()));
                }
            };
            let Some(gzip) = &mut self.gzip else { return piece.map(Ok) };
            let Some(piece) = piece else {
                return self.gzip.take().map(|gzip| gzip.finish().map(Bytes::from).map_err(Into::into));
            };
            if let Err(error) = gzip.write_all(&piece) {
                return Some(Err(error.into()));
            }
            let packed = std::mem::take(gzip.get_mut());
            if !packed.is_empty() {
                return Some(Ok(packed.into()));
            }
        }
    }
}

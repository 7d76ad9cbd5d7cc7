//! The body of a request on its way: whole again after a connection that failed, and copied for those that get requests as well.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures::stream::{BoxStream, StreamExt};
use http_body::{Frame, SizeHint};
use hyper::body::{Body, Incoming};
use parking_lot::Mutex;
use tokio::sync::mpsc::{Receiver, Sender, channel};
use tokio::time::Instant;

use crate::spool::Spool;

/// So many pieces may wait for a copy's receiver; one that is slower loses its copy, not the client its time.
const WAITING: usize = 256;

/// Nothing is read of it before there is a connection.
#[derive(Clone)]
pub struct RequestBody(Arc<Mutex<Source>>);

enum Source {
    /// The client's. An empty piece tells a copy that it is whole.
    Client {
        body: Incoming,
        copies: Vec<Sender<Bytes>>,
        is_over: bool,
        moved: Option<Instant>,
        received: u64,
        limit: u64,
        replay: Option<Replay>,
    },
    /// `None`: there was nothing to copy.
    Copy { pieces: Option<Receiver<Bytes>>, is_whole: bool },
}

/// Data that was read ahead, and precedes the rest of the client's body.
struct Replay {
    data: BoxStream<'static, io::Result<Bytes>>,
    left: u64,
}

impl RequestBody {
    pub fn new(body: Incoming) -> Self {
        Self(Arc::new(Mutex::new(Source::Client {
            body,
            copies: Vec::new(),
            is_over: false,
            moved: None,
            received: 0,
            limit: u64::MAX,
            replay: None,
        })))
    }

    pub fn empty() -> Self {
        Self(Arc::new(Mutex::new(Source::Copy { pieces: None, is_whole: true })))
    }

    /// Makes reading fail beyond this many bytes.
    pub fn limit(&self, bytes: u64) {
        if let Source::Client { limit, .. } = &mut *self.0.lock() {
            *limit = bytes;
        }
    }

    /// Puts back what has been read.
    pub fn unread(&self, spool: Spool) {
        if let Source::Client { replay, .. } = &mut *self.0.lock() {
            *replay = (spool.size() > 0).then(|| Replay { left: spool.size(), data: spool.into_stream() });
        }
    }

    pub fn received(&self) -> u64 {
        if let Source::Client { received, .. } = &*self.0.lock() { *received } else { 0 }
    }

    pub fn is_too_large(&self) -> bool {
        matches!(&*self.0.lock(), Source::Client { received, limit, .. } if received > limit)
    }

    /// Takes the unread rest. Other readers get an error, so that no backend mistakes a part for the whole.
    pub fn detach(&self) -> Option<Incoming> {
        let aborted = Source::Copy { pieces: Some(channel(1).1), is_whole: false };
        if let Source::Client { body, .. } = std::mem::replace(&mut *self.0.lock(), aborted) { Some(body) } else { None }
    }

    /// When the last piece of the client's went on.
    pub fn moved(&self) -> Option<Instant> {
        match &*self.0.lock() {
            Source::Client { moved, .. } => *moved,
            Source::Copy { .. } => None,
        }
    }

    /// Gets what is read of this one from now on.
    pub fn copy(&mut self) -> Self {
        let pieces = match &mut *self.0.lock() {
            Source::Client { body, copies, .. } if !body.is_end_stream() => {
                let (sender, receiver) = channel(WAITING);
                copies.push(sender);
                Some(receiver)
            }
            _ => None,
        };
        let is_whole = pieces.is_none();
        Self(Arc::new(Mutex::new(Source::Copy { pieces, is_whole })))
    }
}

/// Releases the spool with its last byte, because the request may last much longer.
fn poll_replay(replay: &mut Option<Replay>, context: &mut Context<'_>) -> Poll<Option<io::Result<Bytes>>> {
    let Some(Replay { data, left }) = replay else { return Poll::Ready(None) };
    let polled = data.poll_next_unpin(context);
    if let Poll::Ready(Some(Ok(chunk))) = &polled {
        *left -= chunk.len() as u64;
    }
    replay.take_if(|replay| replay.left == 0);
    polled
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, io::Error>>> {
        match &mut *self.0.lock() {
            Source::Client { replay: replay @ Some(_), moved, .. } => {
                let data = std::task::ready!(poll_replay(replay, context));
                *moved = Some(base::clock::monotonic());
                Poll::Ready(data.map(|data| data.map(Frame::data)))
            }
            Source::Client { body, copies, is_over, moved, received, limit, .. } => {
                let polled = Pin::new(&mut *body).poll_frame(context);
                if let Poll::Ready(Some(Ok(frame))) = &polled {
                    *received += frame.data_ref().map_or(0, |data| data.len() as u64);
                }
                if received > limit {
                    return Poll::Ready(Some(Err(io::ErrorKind::FileTooLarge.into())));
                }
                if polled.is_ready() {
                    *moved = Some(base::clock::monotonic());
                }
                *is_over |= matches!(polled, Poll::Ready(None | Some(Err(_))));
                if !copies.is_empty() {
                    match &polled {
                        Poll::Ready(Some(Ok(frame))) => {
                            if let Some(piece) = frame.data_ref().filter(|piece| !piece.is_empty()) {
                                copies.retain(|copy| copy.try_send(piece.clone()).is_ok());
                            }
                        }
                        Poll::Ready(Some(Err(_))) => copies.clear(),
                        _ => {}
                    }
                    if matches!(polled, Poll::Ready(None)) || body.is_end_stream() {
                        copies.drain(..).for_each(|copy| drop(copy.try_send(Bytes::new())));
                    }
                }
                polled.map(|frame| frame.map(|frame| frame.map_err(io::Error::other)))
            }
            Source::Copy { pieces: None, .. } => Poll::Ready(None),
            Source::Copy { pieces: Some(pieces), is_whole } => pieces.poll_recv(context).map(|piece| match piece {
                Some(piece) if piece.is_empty() => {
                    *is_whole = true;
                    None
                }
                Some(piece) => Some(Ok(Frame::data(piece))),
                None if *is_whole => None,
                None => Some(Err(io::Error::other("the copy is not whole"))),
            }),
        }
    }

    fn is_end_stream(&self) -> bool {
        match &*self.0.lock() {
            Source::Client { replay: Some(_), .. } => false,
            Source::Client { body, is_over, .. } => *is_over || body.is_end_stream(),
            Source::Copy { pieces, is_whole } => pieces.is_none() || *is_whole,
        }
    }

    fn size_hint(&self) -> SizeHint {
        match &*self.0.lock() {
            Source::Client { body, replay: None, .. } => body.size_hint(),
            Source::Copy { pieces: None, .. } => SizeHint::with_exact(0),
            Source::Client { .. } | Source::Copy { .. } => SizeHint::default(),
        }
    }
}

//! Wrappers that tie a socket and a response body to their connection's accounting.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};

use http_body::{Body, Frame, SizeHint};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::connection::{Active, Closed, Connection, Waiter};

/// A socket that stays counted and evictable when a protocol upgrade hands it to another task.
pub struct TrackedStream<S> {
    stream: S,
    connection: Connection,
}

impl<S: Unpin> TrackedStream<S> {
    pub fn new(stream: S, connection: &Connection) -> Self {
        Self { stream, connection: connection.clone() }
    }

    fn unless_evicted(&mut self, waiter: Waiter, context: &Context<'_>) -> io::Result<Pin<&mut S>> {
        match self.connection.poll_evicted(waiter, context) {
            Poll::Ready(()) => Err(io::Error::new(io::ErrorKind::ConnectionAborted, Closed::Evicted)),
            Poll::Pending => Ok(Pin::new(&mut self.stream)),
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for TrackedStream<S> {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.unless_evicted(Waiter::Reader, context)?.poll_read(context, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for TrackedStream<S> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &[u8]) -> Poll<io::Result<usize>> {
        self.unless_evicted(Waiter::Writer, context)?.poll_write(context, buffer)
    }

    fn poll_write_vectored(mut self: Pin<&mut Self>, context: &mut Context<'_>, buffers: &[IoSlice<'_>]) -> Poll<io::Result<usize>> {
        self.unless_evicted(Waiter::Writer, context)?.poll_write_vectored(context, buffers)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

/// A response body that keeps its request active while it streams.
pub struct TrackedBody<B> {
    body: B,
    is_omitted: bool,
    _active: Active,
}

impl<B> TrackedBody<B> {
    pub fn new(body: B, active: Active) -> Self {
        Self { body, is_omitted: false, _active: active }
    }

    /// Keeps the length but sends no data, for a HEAD request. hyper does this itself only in HTTP/1.
    #[must_use]
    pub fn omit_if(self, is_omitted: bool) -> Self {
        Self { is_omitted, ..self }
    }
}

impl<B: Body + Unpin> Body for TrackedBody<B> {
    type Data = B::Data;
    type Error = B::Error;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<B::Data>, B::Error>>> {
        if self.is_omitted { Poll::Ready(None) } else { Pin::new(&mut self.body).poll_frame(context) }
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

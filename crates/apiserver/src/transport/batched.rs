//! Batches the writes of an HTTP/2 connection. The h2 crate flushes after every DATA frame, which costs a system call for each response and for each
//! 16 KiB of a list. Here frames collect in the TLS session's buffer until it is full or the connection has nothing more to do.

use std::io::{self, IoSlice, Write};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_rustls::server::TlsStream;

pub struct Batched<S>(Arc<Mutex<TlsStream<S>>>);

/// Runs the connection that `serve` makes, and flushes whenever that is pending. Its shutdown flushes the rest.
pub async fn run<S, F>(stream: TlsStream<S>, serve: impl FnOnce(Batched<S>) -> F) -> io::Result<F::Output>
where
    S: AsyncRead + AsyncWrite + Unpin,
    F: Future,
{
    let stream = Arc::new(Mutex::new(stream));
    let mut connection = pin!(serve(Batched(stream.clone())));
    std::future::poll_fn(|context| {
        let polled = connection.as_mut().poll(context);
        match Pin::new(&mut *stream.lock()).poll_flush(context) {
            Poll::Ready(Err(error)) if polled.is_pending() => Poll::Ready(Err(error)),
            _ => polled.map(Ok),
        }
    })
    .await
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for Batched<S> {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.0.lock()).poll_read(context, buffer)
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Batched<S> {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(self: Pin<&mut Self>, context: &mut Context<'_>, parts: &[IoSlice<'_>]) -> Poll<io::Result<usize>> {
        let mut stream = self.0.lock();
        let buffered = stream.get_mut().1.writer().write_vectored(parts)?;
        if buffered > 0 {
            return Poll::Ready(Ok(buffered));
        }
        ready!(Pin::new(&mut *stream).poll_flush(context))?;
        Poll::Ready(stream.get_mut().1.writer().write_vectored(parts))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.0.lock()).poll_shutdown(context)
    }
}

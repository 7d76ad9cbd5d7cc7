//! A connection that carries no more than `--max-connection-bytes-per-sec` in each direction.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep};

pub struct Slowed<T> {
    inner: T,
    reads: Pace,
    writes: Pace,
}

/// What went through is paid for by waiting before the next bytes.
struct Pace {
    bytes_per_second: u64,
    pause: Option<Pin<Box<Sleep>>>,
}

impl Pace {
    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<()> {
        if let Some(pause) = &mut self.pause {
            ready!(pause.as_mut().poll(context));
            self.pause = None;
        }
        Poll::Ready(())
    }

    fn charge(&mut self, bytes: usize) {
        if self.bytes_per_second > 0 && bytes > 0 {
            let time = Duration::from_secs_f64(bytes as f64 / self.bytes_per_second as f64);
            self.pause = Some(Box::pin(tokio::time::sleep_until(Instant::now() + time)));
        }
    }
}

impl<T> Slowed<T> {
    /// 0 is no limit.
    pub fn new(inner: T, bytes_per_second: u64) -> Self {
        let pace = || Pace { bytes_per_second, pause: None };
        Self { inner, reads: pace(), writes: pace() }
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for Slowed<T> {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        ready!(self.reads.poll_ready(context));
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.inner).poll_read(context, buffer))?;
        self.reads.charge(buffer.filled().len() - before);
        Poll::Ready(Ok(()))
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for Slowed<T> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        ready!(self.writes.poll_ready(context));
        let written = ready!(Pin::new(&mut self.inner).poll_write(context, bytes))?;
        self.writes.charge(written);
        Poll::Ready(Ok(written))
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn each_direction_keeps_the_rate() {
        for (rate, seconds) in [(0, 0), (1_000, 10)] {
            let (ours, mut theirs) = tokio::io::duplex(100);
            let mut ours = Slowed::new(ours, rate);
            let (sent, mut got) = ([7; 10_100], [0; 10_100]);
            let began = Instant::now();
            tokio::try_join!(ours.write_all(&sent), theirs.read_exact(&mut got)).unwrap();
            assert_eq!((began.elapsed().as_secs(), got), (seconds, sent));
            tokio::try_join!(theirs.write_all(&sent), ours.read_exact(&mut got)).unwrap();
            assert_eq!(began.elapsed().as_secs(), 2 * seconds);
        }
    }
}

//! How much of an archive was read, for a person who waits. Says nothing where nobody watches.

use std::io::{IsTerminal, Read, Write};
use std::time::Duration;

use tokio::time::Instant;

const PAUSE: Duration = Duration::from_millis(200);

/// Passes on what it reads and writes the count to standard error, if that is a terminal.
pub struct Counted<R> {
    inner: R,
    read: u64,
    total: Option<u64>,
    shown: Option<Instant>,
    watched: bool,
}

impl<R: Read> Counted<R> {
    /// `total`: the size of the whole, where it is known.
    pub fn new(inner: R, total: Option<u64>) -> Self {
        Self { inner, read: 0, total, shown: None, watched: std::io::stderr().is_terminal() }
    }

    fn show(&mut self, ended: bool) {
        if !self.watched || (!ended && self.shown.is_some_and(|at| at.elapsed() < PAUSE)) {
            return;
        }
        self.shown = Some(base::clock::monotonic());
        let line = if ended { format!("{}, unpacking\x1b[K\n", line(self.read, None)) } else { line(self.read, self.total) + "\x1b[K" };
        // Nobody misses a count that cannot be written.
        drop(write!(std::io::stderr(), "\r{line}"));
        if ended {
            self.watched = false;
        }
    }
}

impl<R: Read> Read for Counted<R> {
    fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
        let count = self.inner.read(buffer)?;
        self.read += count as u64;
        self.show(count == 0 && !buffer.is_empty());
        Ok(count)
    }
}

fn line(read: u64, total: Option<u64>) -> String {
    let mb = |bytes: u64| bytes / 1_000_000;
    match total.filter(|total| *total > 0) {
        Some(total) => format!("{} of {} MB ({} %)", mb(read), mb(total), read.min(total) * 100 / total),
        None => format!("{} MB", mb(read)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_for_known_and_unknown_sizes() {
        assert_eq!(line(5_000_000, Some(20_000_000)), "5 of 20 MB (25 %)");
        assert_eq!(line(5_000_000, None), "5 MB");
        assert_eq!(line(0, Some(0)), "0 MB");
    }
}

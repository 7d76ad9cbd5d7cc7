//! Percent-encodes the characters in HTTP/1 request targets that nginx accepts and the `http` crate rejects, as in `?q={"a":1}`.
//!
//! hyper alone decides where messages end. The scanner follows the common framings to find the next request line, and on anything else leaves
//! the rest of the connection untouched.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Enough for every line that affects framing.
const LINE_PREFIX: usize = 48;

#[derive(Clone, Copy, Default, PartialEq)]
enum State {
    #[default]
    Method,
    Path,
    Query,
    Headers,
    ChunkSize,
    Trailers,
    Opaque,
}

#[derive(Default)]
struct Scanner {
    state: State,
    /// Body bytes that precede `state`.
    skip: u64,
    /// The state and `skip` after the headers.
    body: (State, u64),
    line: Vec<u8>,
}

impl Scanner {
    /// The offsets of the bytes to encode.
    fn scan(&mut self, input: &[u8]) -> Vec<usize> {
        let (mut found, mut at) = (Vec::new(), 0);
        while at < input.len() && self.state != State::Opaque {
            let (rest, mut step) = (&input[at..], 1);
            match (self.state, rest[0]) {
                _ if self.skip > 0 => {
                    step = self.skip.min(rest.len() as u64) as usize;
                    self.skip -= step as u64;
                }
                (State::Method, b' ') => self.state = State::Path,
                (State::Path, b'?') => self.state = State::Query,
                (State::Path, b'<' | b'>' | b'`') | (State::Query, b'<' | b'>' | b'"') => found.push(at),
                (State::Path | State::Query, b'\n') => (self.state, self.body) = (State::Headers, (State::Method, 0)),
                // The line `SM` of the HTTP/2 preface.
                (State::Method, b'\n') if !self.line.is_empty() => self.state = State::Opaque,
                (State::Method, byte) if byte.is_ascii_graphic() && self.line.is_empty() => self.line.push(byte),
                (State::Method, _) => {}
                (State::Path | State::Query, _) => self.line.clear(),
                (_, b'\n') => {
                    self.state = self.after_line().unwrap_or(State::Opaque);
                    self.line.clear();
                }
                _ => {
                    step = memchr::memchr(b'\n', rest).unwrap_or(rest.len());
                    self.line.extend_from_slice(&rest[..step.min(LINE_PREFIX - self.line.len())]);
                }
            }
            at += step;
        }
        found
    }

    fn after_line(&mut self) -> Option<State> {
        self.line.make_ascii_lowercase();
        let is_whole = self.line.len() < LINE_PREFIX;
        let number = |text: &[u8], radix| u64::from_str_radix(str::from_utf8(text).ok()?.trim(), radix).ok().filter(|_| is_whole);
        match (self.state, self.line.trim_ascii_end()) {
            (State::Headers, b"") => (self.state, self.skip) = self.body,
            (State::Headers, b"transfer-encoding: chunked") if is_whole => self.body = (State::ChunkSize, 0),
            (State::Headers, line) if line.starts_with(b"transfer-encoding:") || line.starts_with(b"upgrade:") => return None,
            (State::Headers, line) if self.body.0 == State::Method => {
                if let Some(length) = line.strip_prefix(b"content-length:") {
                    self.body.1 = number(length, 10)?;
                }
            }
            (State::ChunkSize, line) => match number(line, 16)? {
                0 => self.state = State::Trailers,
                size => self.skip = size.checked_add(2)?,
            },
            (State::Trailers, b"") => self.state = State::Method,
            _ => {}
        }
        Some(self.state)
    }
}

pub struct Lenient {
    stream: wire::Stream,
    scanner: Scanner,
    encoded: Bytes,
}

impl Lenient {
    pub fn new(stream: wire::Stream) -> Self {
        Self { stream, scanner: Scanner::default(), encoded: Bytes::new() }
    }
}

fn encode(input: &[u8], offsets: &[usize]) -> Vec<u8> {
    let (mut output, mut from) = (Vec::new(), 0);
    for &at in offsets {
        output.extend_from_slice(&input[from..at]);
        output.extend_from_slice(percent_encoding::percent_encode_byte(input[at]).as_bytes());
        from = at + 1;
    }
    output.extend_from_slice(&input[from..]);
    output
}

impl AsyncRead for Lenient {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if self.encoded.is_empty() {
            let start = buffer.filled().len();
            ready!(Pin::new(&mut self.stream).poll_read(context, buffer))?;
            let offsets = self.scanner.scan(&buffer.filled()[start..]);
            if offsets.is_empty() {
                return Poll::Ready(Ok(()));
            }
            self.encoded = encode(&buffer.filled()[start..], &offsets).into();
            buffer.set_filled(start);
        }
        let length = self.encoded.len().min(buffer.remaining());
        buffer.put_slice(&self.encoded.split_to(length));
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Lenient {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, data)
    }

    fn poll_write_vectored(mut self: Pin<&mut Self>, context: &mut Context<'_>, data: &[IoSlice<'_>]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, data)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_request_targets_change_however_the_stream_is_split() {
        // `@` marks the quotes that must be encoded.
        for stream in [
            "GET /\"?q=@ HTTP/1.1\r\nA: /?\"\r\n\r\n\r\nGET /?@@ HTTP/1.1\n\nGET /?@",
            "PUT /?@ HTTP/1.1\r\nContent-Length: 7\r\n\r\nGET /?\"GET /?@",
            "PUT / HTTP/1.1\r\nTransfer-Encoding: chunked\r\nContent-Length: 1\r\n\r\nA\r\n\n\n\nGET /?\"\r\n0\r\nA: ?\"\r\n\r\nGET /?@",
            "PUT / HTTP/1.1\r\nTransfer-Encoding: gzip, chunked\r\n\r\nGET /?\"",
            "GET /?@ HTTP/1.1\r\nUpgrade: websocket\r\n\r\nGET /?\"",
            "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\nGET /?\"",
        ] {
            for size in 1..=stream.len() {
                let (mut scanner, input) = (Scanner::default(), stream.replace('@', "\""));
                let output: Vec<u8> = input.as_bytes().chunks(size).flat_map(|chunk| encode(chunk, &scanner.scan(chunk))).collect();
                assert_eq!(String::from_utf8(output).unwrap(), stream.replace('@', "%22"), "in chunks of {size}");
            }
        }
    }
}

//! Replaces the `:authority` of gRPC requests on Unix sockets.
//!
//! Go clients that dial a bare socket path send that path, raw or percent-encoded, which the h2 crate rejects with PROTOCOL_ERROR before any
//! service sees the request. Header compression is stateful, so every header block is decoded and encoded again.

use std::io;

use futures::{Stream, TryStreamExt};
use loona_hpack::{Decoder, Encoder};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream};
use tokio::net::{UnixListener, UnixStream};
use tokio_stream::wrappers::UnixListenerStream;

// RFC 9113. The sizes are the protocol's defaults, which our servers do not change.
const PREFACE_SIZE: usize = 24;
const MAX_FRAME_SIZE: usize = 16_384;
const TABLE_SIZE: usize = 4096;
const FIELD_OVERHEAD: usize = 32;
const HEADERS: u8 = 0x1;
const CONTINUATION: u8 = 0x9;
const END_STREAM: u8 = 0x1;
const END_HEADERS: u8 = 0x4;
const PADDED: u8 = 0x8;
const PRIORITY: u8 = 0x20;

/// The listener's connections, for a tonic server.
pub fn incoming(listener: UnixListener, tasks: base::Tasks) -> impl Stream<Item = io::Result<DuplexStream>> {
    UnixListenerStream::new(listener).map_ok(move |client| {
        let (near, far) = tokio::io::duplex(MAX_FRAME_SIZE);
        tasks.spawn("grpc-connection", relay(client, near));
        far
    })
}

async fn relay(mut client: UnixStream, server: DuplexStream) {
    let ((from_client, mut to_client), (mut from_server, to_server)) = (client.split(), tokio::io::split(server));
    tokio::select! {
        _ = tokio::io::copy(&mut from_server, &mut to_client) => {}
        Err(error) = rewrite(from_client, to_server) => if error.kind() == io::ErrorKind::InvalidData {
            tracing::warn!(%error, "closing a plugin's connection after an HTTP/2 protocol error");
        },
    }
}

fn invalid(cause: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, cause.into())
}

struct Frame {
    kind: u8,
    flags: u8,
    stream: [u8; 4],
    payload: Vec<u8>,
}

impl Frame {
    async fn read(from: &mut (impl AsyncRead + Unpin)) -> io::Result<Self> {
        let mut head = [0; 9];
        from.read_exact(&mut head).await?;
        let [high, middle, low, kind, flags, stream @ ..] = head;
        let length = u32::from_be_bytes([0, high, middle, low]) as usize;
        if length > MAX_FRAME_SIZE {
            return Err(invalid("frame too large"));
        }
        let mut payload = vec![0; length];
        from.read_exact(&mut payload).await?;
        Ok(Self { kind, flags, stream, payload })
    }

    fn encode(&self) -> Vec<u8> {
        [&(self.payload.len() as u32).to_be_bytes()[1..], &[self.kind, self.flags], &self.stream, &self.payload].concat()
    }

    /// The payload of a HEADERS frame without padding and priority.
    fn fragment(&self) -> Option<&[u8]> {
        let (padding, rest) = if self.flags & PADDED == 0 { (&0, &self.payload[..]) } else { self.payload.split_first()? };
        let start = if self.flags & PRIORITY == 0 { 0 } else { 5 };
        rest.get(start..rest.len().checked_sub(usize::from(*padding))?)
    }
}

/// Runs until either side fails or closes.
async fn rewrite(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin) -> io::Result<()> {
    let mut preface = [0; PREFACE_SIZE];
    from.read_exact(&mut preface).await?;
    to.write_all(&preface).await?;
    let (mut decoder, mut encoder) = (Decoder::new(), Encoder::new());
    decoder.set_max_allowed_table_size(TABLE_SIZE);
    loop {
        let mut frame = Frame::read(&mut from).await?;
        if frame.kind == HEADERS {
            let block = header_block(&frame, &mut from).await?;
            frame.payload = transcode(&block, &mut decoder, &mut encoder)?;
            frame.flags = (frame.flags & END_STREAM) | END_HEADERS;
        }
        to.write_all(&frame.encode()).await?;
    }
}

async fn header_block(first: &Frame, from: &mut (impl AsyncRead + Unpin)) -> io::Result<Vec<u8>> {
    let mut block = first.fragment().ok_or_else(|| invalid("truncated HEADERS frame"))?.to_vec();
    let mut flags = first.flags;
    while flags & END_HEADERS == 0 {
        let next = Frame::read(from).await?;
        if next.kind != CONTINUATION || next.stream != first.stream || block.len() > MAX_FRAME_SIZE {
            return Err(invalid("unterminated header block"));
        }
        flags = next.flags;
        block.extend(next.payload);
    }
    Ok(block)
}

/// The result fits into one frame.
fn transcode(block: &[u8], decoder: &mut Decoder<'_>, encoder: &mut Encoder<'_>) -> io::Result<Vec<u8>> {
    let (mut out, mut size) = (Vec::new(), 0);
    let decoded = decoder.decode_with_cb(block, |name, value| {
        let value: &[u8] = if *name == *b":authority" { b"localhost" } else { &value };
        size += name.len() + value.len() + FIELD_OVERHEAD;
        if size <= MAX_FRAME_SIZE {
            out.extend(encoder.encode([(&*name, value)]));
        }
    });
    decoded.map_err(|error| invalid(format!("invalid header block: {error}")))?;
    if size <= MAX_FRAME_SIZE { Ok(out) } else { Err(invalid("headers too large")) }
}

#[cfg(test)]
mod tests {
    use plugins::devices::registration_server::{Registration, RegistrationServer};
    use plugins::devices::{Empty, RegisterRequest};
    use rand::prelude::*;
    use tonic::{Request, Response, Status};

    use super::*;

    const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
    const DATA: u8 = 0x0;
    const RST_STREAM: u8 = 0x3;
    const SETTINGS: u8 = 0x4;

    struct Accepting;

    #[tonic::async_trait]
    impl Registration for Accepting {
        async fn register(&self, _: Request<RegisterRequest>) -> Result<Response<Empty>, Status> {
            Ok(Response::new(Empty {}))
        }
    }

    fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
        Frame { kind, flags, stream: stream.to_be_bytes(), payload: payload.to_vec() }.encode()
    }

    #[tokio::test]
    async fn a_socket_path_is_accepted_as_the_authority() {
        let directory = tempfile::tempdir().unwrap();
        let socket = directory.path().join("kubelet.sock");
        let connections = incoming(UnixListener::bind(&socket).unwrap(), base::Tasks::new());
        tokio::spawn(tonic::transport::Server::builder().add_service(RegistrationServer::new(Accepting)).serve_with_incoming(connections));
        let (mut client, mut encoder) = (UnixStream::connect(&socket).await.unwrap(), Encoder::new());
        client.write_all(&[PREFACE, &frame(SETTINGS, 0, 0, &[])].concat()).await.unwrap();
        for (stream, authority) in [(1, "%2Fvar%2Flib%2Fkubelet.sock"), (3, "/var/lib/kubelet.sock"), (5, "")] {
            let path = "/v1beta1.Registration/Register";
            let headers = [(":method", "POST"), (":scheme", "http"), (":path", path), (":authority", authority), ("te", "trailers")];
            let block = encoder.encode(headers.map(|(name, value)| (name.as_bytes(), value.as_bytes())));
            let request = [
                frame(HEADERS, PADDED | PRIORITY, stream, &[&[2, 0, 0, 0, 0, 0], &block[..9], &[0, 0]].concat()),
                frame(CONTINUATION, END_HEADERS, stream, &block[9..]),
                frame(DATA, END_STREAM, stream, &[0; 5]),
            ];
            client.write_all(&request.concat()).await.unwrap();
            loop {
                match Frame::read(&mut client).await.unwrap().kind {
                    DATA => break,
                    kind => assert_ne!(kind, RST_STREAM, "{authority:?}"),
                }
            }
        }
    }

    #[tokio::test]
    async fn malformed_frames_close_the_connection() {
        let mut random = StdRng::seed_from_u64(1);
        let mut rejected = 0;
        for _ in 0..3000 {
            let payload: Vec<u8> = (0..random.random_range(0..12)).map(|_| random.random()).collect();
            let input = [PREFACE, &frame(HEADERS, random.random::<u8>() | END_HEADERS, 1, &payload)].concat();
            rejected += usize::from(rewrite(&input[..], tokio::io::sink()).await.unwrap_err().kind() == io::ErrorKind::InvalidData);
        }
        assert!(rejected > 2000, "{rejected}");
        let bomb = Encoder::new().encode([(&b"name"[..], &[b'x'; 2000][..]); 100]);
        assert_eq!(transcode(&bomb, &mut Decoder::new(), &mut Encoder::new()).unwrap_err().to_string(), "headers too large");
    }
}

//! An HTTP/2 client with the flow-control windows of Go's. It decodes nothing, because it shares the CPUs with the servers.

use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{self, Poll, ready};

use anyhow::{Result, bail, ensure};
use bytes::Bytes;
use http::Method;
use http_body_util::{BodyExt, Empty};
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::io::{AsyncRead, AsyncWrite, BufReader, ReadBuf};

const READ_SIZE: usize = 128 << 10;
pub const JSON: &str = "application/json";
pub const MERGE: &str = "application/merge-patch+json";
pub const PROTOBUF: &str = "application/vnd.kubernetes.protobuf";

#[derive(Clone)]
pub struct Request {
    method: Method,
    path: String,
    headers: Vec<(&'static str, &'static str)>,
    body: Bytes,
}

impl Request {
    pub fn get(path: impl Into<String>, accept: &'static str) -> Self {
        Self { method: Method::GET, path: path.into(), headers: vec![("accept", accept)], body: Bytes::new() }
    }

    pub fn post(path: impl Into<String>, media: &'static str, body: impl Into<Bytes>) -> Self {
        Self { method: Method::POST, body: body.into(), ..Self::get(path, media) }.with("content-type", media)
    }

    pub fn patch(path: impl Into<String>, media: &'static str, body: &Value) -> Self {
        Self { method: Method::PATCH, body: body.to_string().into(), ..Self::get(path, JSON) }.with("content-type", media)
    }

    pub fn delete(path: impl Into<String>) -> Self {
        Self { method: Method::DELETE, ..Self::get(path, JSON) }
    }

    pub fn with(mut self, header: &'static str, value: &'static str) -> Self {
        self.headers.push((header, value));
        self
    }
}

/// Lets the readers of bodies run after each full buffer. Otherwise megabytes queue up, and the client spends its time on cache misses.
struct Yielding {
    socket: tokio::net::tcp::OwnedReadHalf,
    must_yield: bool,
}

impl AsyncRead for Yielding {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut task::Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<std::io::Result<()>> {
        if std::mem::take(&mut self.must_yield) {
            ready!(pin!(tokio::task::yield_now()).poll(context));
        }
        let polled = Pin::new(&mut self.socket).poll_read(context, buffer);
        self.must_yield = buffer.remaining() == 0;
        polled
    }
}

async fn dial(address: SocketAddr, tls: Arc<rustls::ClientConfig>) -> Result<impl AsyncRead + AsyncWrite + Unpin + Send> {
    let socket = tokio::net::TcpStream::connect(address).await?;
    socket.set_nodelay(true)?;
    let (socket, writer) = socket.into_split();
    let socket = tokio::io::join(BufReader::with_capacity(READ_SIZE, Yielding { socket, must_yield: false }), writer);
    Ok(tokio_rustls::TlsConnector::from(tls).connect("kubernetes".try_into()?, socket).await?)
}

/// A GET on a new HTTP/1.1 connection.
pub async fn open_http1(address: SocketAddr, mut tls: rustls::ClientConfig, request: &Request) -> Result<Body> {
    tls.alpn_protocols.clear();
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(hyper_util::rt::TokioIo::new(dial(address, tls.into()).await?)).await?;
    tokio::spawn(connection);
    let head = http::Request::get(&request.path).header("host", "kubernetes");
    let head = request.headers.iter().fold(head, |head, (name, value)| head.header(*name, *value));
    let response = sender.send_request(head.body(Empty::<Bytes>::new())?).await?;
    ensure!(response.status().is_success(), "GET {}: {}", request.path, response.status());
    Ok(Body::Http1(response.into_body()))
}

/// One connection. Clones share it.
#[derive(Clone)]
pub struct Client(h2::client::SendRequest<Bytes>);

impl Client {
    pub async fn connect(address: SocketAddr, tls: Arc<rustls::ClientConfig>) -> Result<Self> {
        let stream = dial(address, tls).await?;
        let mut settings = h2::client::Builder::new();
        // Events may still arrive for the many watches that are cancelled.
        settings.max_local_error_reset_streams(None);
        let (sender, connection) = settings.initial_window_size(4 << 20).initial_connection_window_size(1 << 30).handshake(stream).await?;
        tokio::spawn(connection);
        Ok(Self(sender))
    }

    /// Fails unless the status is 2xx.
    pub async fn open(&self, request: &Request) -> Result<Body> {
        let head = http::Request::builder().method(&request.method).uri(format!("https://kubernetes{}", request.path));
        let head = request.headers.iter().fold(head.header("user-agent", "bench"), |head, (name, value)| head.header(*name, *value));
        let (response, mut stream) = self.0.clone().ready().await?.send_request(head.body(())?, request.body.is_empty())?;
        if !request.body.is_empty() {
            stream.send_data(request.body.clone(), true)?;
        }
        let (head, body) = response.await?.into_parts();
        if !head.status.is_success() {
            bail!("{} {}: {}: {}", request.method, request.path, head.status, String::from_utf8_lossy(&Body::Http2(body).collect().await?));
        }
        Ok(Body::Http2(body))
    }

    /// Reads the whole response, and returns only its first kilobyte.
    pub async fn drain(&self, request: &Request) -> Result<Vec<u8>> {
        let (mut body, mut start) = (self.open(request).await?, Vec::new());
        while let Some(chunk) = body.next().await? {
            start.extend_from_slice(&chunk[..chunk.len().min(1024 - start.len())]);
        }
        Ok(start)
    }

    pub async fn bytes(&self, request: &Request) -> Result<Vec<u8>> {
        self.open(request).await?.collect().await
    }

    pub async fn json(&self, path: &str) -> Result<Value> {
        Ok(serde_json::from_slice(&self.bytes(&Request::get(path, JSON)).await?)?)
    }
}

pub enum Body {
    Http1(hyper::body::Incoming),
    Http2(h2::RecvStream),
}

impl Body {
    async fn next(&mut self) -> Result<Option<Bytes>> {
        let stream = match self {
            Self::Http1(body) => return Ok(body.frame().await.transpose()?.and_then(|frame| frame.into_data().ok())),
            Self::Http2(stream) => stream,
        };
        let Some(chunk) = stream.data().await.transpose()? else { return Ok(None) };
        stream.flow_control().release_capacity(chunk.len())?;
        Ok(Some(chunk))
    }

    /// Reads JSON watch events until the newest one passes the test. False: the watch ended first.
    pub async fn until<T: DeserializeOwned>(mut self, test: impl Fn(T) -> bool) -> Result<bool> {
        let mut text = Vec::new();
        while let Some(chunk) = self.next().await? {
            text.extend_from_slice(&chunk);
            let Some(end) = memchr::memrchr(b'\n', &text) else { continue };
            if test(serde_json::from_slice(&text[memchr::memrchr(b'\n', &text[..end]).unwrap_or(0)..end])?) {
                return Ok(true);
            }
            text.drain(..=end);
        }
        Ok(false)
    }

    async fn collect(mut self) -> Result<Vec<u8>> {
        let mut all = Vec::new();
        while let Some(chunk) = self.next().await? {
            all.extend_from_slice(&chunk);
        }
        Ok(all)
    }

    /// Reads up to `count` watch events, which are lines or length-prefixed messages. Returns how many came, and the last one if all did.
    pub async fn events(&mut self, count: usize, media: &str) -> Result<(usize, Vec<u8>)> {
        let (mut seen, mut last, mut prefix, mut left) = (0, Vec::new(), Vec::new(), 0);
        while seen < count
            && let Some(chunk) = self.next().await?
        {
            let mut rest = &chunk[..];
            while !rest.is_empty() && seen < count {
                if media == PROTOBUF && left == 0 {
                    prefix.extend(rest.split_off_first());
                    if let Ok(length) = prefix[..].try_into() {
                        left = u32::from_be_bytes(length) as usize;
                        prefix.clear();
                    }
                    continue;
                }
                let end = match media {
                    PROTOBUF => Some(left).filter(|left| *left <= rest.len()),
                    _ => memchr::memchr(b'\n', rest).map(|at| at + 1),
                };
                let (part, after) = rest.split_at(end.unwrap_or(rest.len()));
                if seen + 1 == count {
                    last.extend_from_slice(part);
                }
                (rest, left, seen) = (after, left.saturating_sub(part.len()), seen + usize::from(end.is_some()));
            }
        }
        Ok((seen, last))
    }
}

//! The client's side: its upgrade, and the streams that it opens (staging/src/k8s.io/kubelet/pkg/cri/streaming/remotecommand).

use std::future::Future;
use std::time::Duration;

use base::Tasks;
use bytes::Bytes;
use http::header::HeaderValue;
use http::{Request, Response, StatusCode};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use stream::spdy::{Session, Stream, StreamSender};
use stream::translate::{self, Command};
use stream::upgrade::{self, Upgrade};
use tokio::io::DuplexStream;
use tokio::sync::mpsc;

use super::replay::Output;
use crate::server::answers::{Body, text};
use crate::server::streaming::Streams;

/// How long a client may take to open its streams (upstream's streamCreationTimeout).
const STREAM_CREATION: Duration = Duration::from_secs(30);
const BUFFER_BYTES: usize = 64 << 10;

/// What the client wants to speak.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Offer {
    Spdy,
    WebSocket(&'static str),
}

impl Offer {
    /// `None` when it speaks none of the newer protocols.
    pub fn of<B>(request: &Request<B>) -> Option<Self> {
        let offered = |name| upgrade::values(request.headers(), name);
        match upgrade::requested(request.headers())? {
            Upgrade::Spdy => offered(&upgrade::STREAM_PROTOCOL_VERSION).contains(&upgrade::V4_CHANNEL).then_some(Self::Spdy),
            Upgrade::WebSocket => {
                let offered = offered(&upgrade::SEC_WEBSOCKET_PROTOCOL);
                let known = [upgrade::V5_CHANNEL, upgrade::V4_CHANNEL];
                known.into_iter().find(|protocol| offered.contains(protocol)).map(Self::WebSocket)
            }
        }
    }

    /// The 101 answer, and the connection that it leads to, which speaks SPDY in any case.
    pub fn accept(
        self,
        mut request: Request<Incoming>,
        streams: Streams,
    ) -> (Response<Body>, impl Future<Output = Result<wire::Stream, String>> + Send) {
        let mut response = text(StatusCode::SWITCHING_PROTOCOLS, "");
        let headers = match self {
            Self::Spdy => {
                let mut switching = upgrade::switching::<()>("SPDY/3.1");
                switching.headers_mut().insert(upgrade::STREAM_PROTOCOL_VERSION, HeaderValue::from_static(upgrade::V4_CHANNEL));
                Some(switching)
            }
            Self::WebSocket(protocol) => upgrade::accept_websocket::<()>(request.headers(), Some(protocol)),
        };
        match headers {
            Some(switching) => *response.headers_mut() = switching.headers().clone(),
            None => response = text(StatusCode::BAD_REQUEST, "a WebSocket request needs Sec-WebSocket-Key"),
        }
        let upgraded = hyper::upgrade::on(&mut request);
        let connection = async move {
            let connection = TokioIo::new(upgraded.await.map_err(|error| error.to_string())?);
            Ok(match self {
                Self::Spdy => Box::new(connection) as wire::Stream,
                Self::WebSocket(_) => Box::new(translated(connection, streams)),
            })
        };
        (response, connection)
    }
}

/// The same code serves both protocols: a translator stands between.
fn translated<C: wire::Io + 'static>(connection: C, streams: Streams) -> DuplexStream {
    let (near, far) = tokio::io::duplex(BUFFER_BYTES);
    let Streams { stdin, stdout, stderr, tty } = streams;
    tokio::spawn(async move {
        if let Err(error) = translate::remote_command(Box::new(connection), Box::new(far), Command { stdin, stdout, stderr, tty }).await {
            tracing::debug!(%error, "an attached WebSocket ended");
        }
    });
    near
}

/// A client with all its streams open.
pub struct Client {
    _session: Session,
    error: StreamSender,
    stdout: Option<StreamSender>,
    stderr: Option<StreamSender>,
    inputs: Inputs,
}

/// Tells when the client has closed its connection.
pub struct Leaving(mpsc::Receiver<Stream>);

impl Leaving {
    pub async fn wait(&mut self) {
        while self.0.recv().await.is_some() {}
    }
}

/// What the client writes.
#[derive(Default)]
pub struct Inputs {
    pub stdin: Option<Stream>,
    pub resize: Option<Stream>,
}

impl Client {
    pub async fn wait(connection: wire::Stream, wanted: Streams, tasks: &Tasks) -> Result<(Self, Leaving), String> {
        let (session, mut opened) = Session::server(connection, tasks);
        let count = 1 + [wanted.stdin, wanted.stdout, wanted.stderr, wanted.tty].into_iter().filter(|wanted| *wanted).count();
        let mut streams = Vec::new();
        let all = async {
            while streams.len() < count {
                match opened.recv().await {
                    Some(stream) => streams.push(stream),
                    None => return Err("the client left before it had opened its streams".to_owned()),
                }
            }
            Ok(())
        };
        tokio::time::timeout(STREAM_CREATION, all).await.map_err(|_| "timed out waiting for client to create streams")??;
        let mut take = |kind: &str| {
            let at = streams.iter().position(|stream| stream.header("streamtype") == Some(kind))?;
            Some(streams.swap_remove(at))
        };
        let error = take("error").ok_or("the client opened no stream of type error")?;
        let client = Self {
            error: error.sender(),
            stdout: take("stdout").map(|stream| stream.sender()),
            stderr: take("stderr").map(|stream| stream.sender()),
            inputs: Inputs { stdin: take("stdin"), resize: take("resize") },
            _session: session,
        };
        Ok((client, Leaving(opened)))
    }

    pub fn take_inputs(&mut self) -> Inputs {
        std::mem::take(&mut self.inputs)
    }

    /// Sends the container's output on until it ends.
    pub async fn say(&self, mut said: mpsc::Receiver<(Output, Bytes)>) {
        while let Some((output, bytes)) = said.recv().await {
            let stream = if output == Output::Stdout { &self.stdout } else { &self.stderr };
            if let Some(stream) = stream
                && stream.send(bytes).await.is_err()
            {
                return;
            }
        }
    }

    /// Ends the outputs, then says how it went.
    pub async fn end(&self, verdict: Bytes) -> Result<(), String> {
        for stream in [&self.stdout, &self.stderr].into_iter().flatten() {
            stream.finish().await.map_err(|error| error.to_string())?;
        }
        self.error.send(verdict).await.map_err(|error| error.to_string())?;
        self.error.finish().await.map_err(|error| error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_clients_offer() {
        let check = |headers: &[(&str, &str)], wanted: Option<Offer>| {
            let request = headers.iter().fold(Request::builder(), |request, (name, value)| request.header(*name, *value));
            assert_eq!(Offer::of(&request.body(()).unwrap()), wanted, "{headers:?}");
        };
        let (spdy, socket) = (("upgrade", "SPDY/3.1"), ("upgrade", "websocket"));
        let asks = ("connection", "Upgrade");
        check(&[asks, spdy, ("x-stream-protocol-version", "v4.channel.k8s.io")], Some(Offer::Spdy));
        check(&[asks, spdy, ("x-stream-protocol-version", "v2.channel.k8s.io")], None);
        check(
            &[asks, socket, ("sec-websocket-protocol", "v5.channel.k8s.io, v4.channel.k8s.io")],
            Some(Offer::WebSocket(upgrade::V5_CHANNEL)),
        );
        check(&[asks, socket, ("sec-websocket-protocol", "base64.channel.k8s.io")], None);
        check(&[], None);
    }
}

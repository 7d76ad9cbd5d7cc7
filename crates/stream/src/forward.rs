//! Port-forward over WebSocket channels, as older clients speak it (kubelet/pkg/cri/streaming/portforward/websocket.go): two channels a port, the first
//! for its data, the second for the text of an error. Each begins with the port's number in two bytes, the lower one first.

use base::Tasks;
use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::mpsc;

use crate::spdy::{Session, Stream, StreamError, StreamSender};
use crate::translate::TranslateError;
use crate::websocket::{self, Incoming, Receiver};

/// A channel is one byte, and the last one means something else.
pub const MAX_PORTS: usize = 127;

/// Joins a client's WebSocket (`v4.channel.k8s.io` or v5) with a runtime's SPDY connection (`portforward.k8s.io`), until all ports are closed over there or
/// the client has left. No more than `MAX_PORTS` ports.
pub async fn port_forward<W, S>(client: W, runtime: S, ports: &[u16]) -> Result<(), TranslateError>
where
    W: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let tasks = Tasks::new();
    let result = run(client, runtime, ports, &tasks).await;
    tasks.stop();
    result
}

async fn run<W, S>(client: W, runtime: S, ports: &[u16], tasks: &Tasks) -> Result<(), TranslateError>
where
    W: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let session = Session::client(runtime, tasks);
    let (mut sender, receiver) = websocket::server(client).await;
    let (merged, mut messages) = mpsc::channel::<(u8, Bytes)>(16);
    let mut inputs = Vec::new();
    for (channel, port) in (0..).step_by(2).zip(ports) {
        for channel in [channel, channel + 1] {
            sender.send(channel, &port.to_le_bytes()).await?;
        }
        let [error, data] = open(&session, channel, *port).await?;
        inputs.push(data.sender());
        for (channel, stream) in [(channel, data), (channel + 1, error)] {
            tasks.spawn("port-forward", pass_on(channel, stream, merged.clone()));
        }
    }
    // The messages end with the last stream.
    drop(merged);
    let output = async {
        while let Some((channel, data)) = messages.recv().await {
            sender.send(channel, &data).await?;
        }
        Ok(sender.close().await?)
    };
    tokio::select! {
        result = output => result,
        result = input(receiver, &inputs) => result,
    }
}

/// The two streams of a port, in the order that runtimes expect.
async fn open(session: &Session, channel: u8, port: u16) -> Result<[Stream; 2], StreamError> {
    let (port, request) = (port.to_string(), channel.to_string());
    let headers = |kind| [("streamType", kind), ("port", port.as_str()), ("requestID", request.as_str())];
    let error = session.open(&headers("error")).await?;
    // Nothing is ever written there.
    error.sender().finish().await?;
    Ok([error, session.open(&headers("data")).await?])
}

async fn pass_on(channel: u8, mut stream: Stream, merged: mpsc::Sender<(u8, Bytes)>) {
    while let Some(data) = stream.next().await {
        if merged.send((channel, data)).await.is_err() {
            return;
        }
    }
}

async fn input<W>(mut client: Receiver<W>, ports: &[StreamSender]) -> Result<(), TranslateError>
where
    W: AsyncRead + AsyncWrite + Unpin,
{
    let port = |channel: u8| ports.get(usize::from(channel / 2)).filter(|_| channel.is_multiple_of(2));
    while let Some(message) = client.next().await {
        match message? {
            Incoming::Data(channel, data) => match port(channel) {
                Some(port) => port.send(data).await?,
                None => tracing::debug!(channel, "a client wrote to a channel that is not its own"),
            },
            Incoming::Finished(channel) => {
                if let Some(port) = port(channel) {
                    port.finish().await?;
                }
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use futures::{SinkExt, StreamExt};
    use tokio_tungstenite::WebSocketStream;
    use tokio_tungstenite::tungstenite::Message;
    use tokio_tungstenite::tungstenite::protocol::Role;

    use super::*;

    /// Plays the runtime: port 80 echoes one message in capitals, port 81 refuses.
    async fn runtime(connection: tokio::io::DuplexStream, tasks: Tasks) {
        let (_session, mut accepted) = Session::server(connection, &tasks);
        let mut errors = HashMap::new();
        for _ in 0..4 {
            let mut stream = accepted.recv().await.unwrap();
            let (port, kind) = (stream.header("port").unwrap().to_owned(), stream.header("streamtype").unwrap().to_owned());
            if kind == "error" {
                errors.insert(port, stream.sender());
                continue;
            }
            if port == "80" {
                let said = stream.next().await.unwrap();
                stream.sender().send(said.to_ascii_uppercase().into()).await.unwrap();
            } else {
                errors[&port].send(Bytes::from_static(b"connection refused")).await.unwrap();
            }
            stream.sender().finish().await.unwrap();
            errors[&port].finish().await.unwrap();
        }
        std::future::pending::<()>().await;
    }

    #[tokio::test]
    async fn two_channels_a_port() {
        let tasks = Tasks::new();
        let (far, theirs) = tokio::io::duplex(4096);
        let (near, socket) = tokio::io::duplex(4096);
        tasks.spawn("runtime", runtime(theirs, tasks.clone()));
        let forward = tokio::spawn(async move { port_forward(socket, far, &[80, 81]).await });
        let mut client = WebSocketStream::from_raw_socket(near, Role::Client, None).await;
        client.send(Message::Binary(Bytes::from_static(b"\0hello"))).await.unwrap();
        let mut seen: HashMap<u8, Vec<u8>> = HashMap::new();
        while let Some(message) = client.next().await {
            match message.unwrap() {
                Message::Binary(bytes) => seen.entry(bytes[0]).or_default().extend_from_slice(&bytes[1..]),
                Message::Close(_) => break,
                other => panic!("{other:?}"),
            }
        }
        assert_eq!(seen[&0], b"\x50\0HELLO");
        assert_eq!(seen[&1], b"\x50\0");
        assert_eq!(seen[&2], b"\x51\0");
        assert_eq!(seen[&3], b"\x51\0connection refused");
        forward.await.unwrap().unwrap();
        tasks.stop();
    }
}

//! Connections through a konnectivity server, whose agents run in the cluster (konnectivity-client/proto/client/client.proto). Each has a call of its own.

use std::io;
use std::path::Path;

use futures::StreamExt;
use http::uri::PathAndQuery;
use rand::Rng;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::sync::mpsc::{self, Sender};
use tonic::Streaming;

/// How many bytes wait on each side.
const BUFFER: usize = 64 * 1024;
/// Packets that wait to be sent.
const PACKETS: usize = 4;

const DIAL: i32 = 0;
const CLOSE: i32 = 2;
const DATA: i32 = 4;

#[derive(Clone, PartialEq, prost::Message)]
struct Packet {
    #[prost(int32, tag = "1")]
    kind: i32,
    #[prost(oneof = "Payload", tags = "2, 3, 4, 5, 6, 7")]
    payload: Option<Payload>,
}

#[derive(Clone, PartialEq, prost::Oneof)]
enum Payload {
    #[prost(message, tag = "2")]
    Dial(Dial),
    #[prost(message, tag = "3")]
    Dialed(Dialed),
    #[prost(message, tag = "4")]
    Data(Data),
    #[prost(message, tag = "5")]
    Close(Close),
    #[prost(message, tag = "6")]
    Closed(Closed),
    #[prost(message, tag = "7")]
    GivenUp(GivenUp),
}

#[derive(Clone, PartialEq, prost::Message)]
struct Dial {
    #[prost(string, tag = "1")]
    protocol: String,
    #[prost(string, tag = "2")]
    address: String,
    #[prost(int64, tag = "3")]
    random: i64,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Dialed {
    #[prost(string, tag = "1")]
    error: String,
    #[prost(int64, tag = "2")]
    connection: i64,
    #[prost(int64, tag = "3")]
    random: i64,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Data {
    #[prost(int64, tag = "1")]
    connection: i64,
    #[prost(string, tag = "2")]
    error: String,
    #[prost(bytes = "vec", tag = "3")]
    data: Vec<u8>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Close {
    #[prost(int64, tag = "1")]
    connection: i64,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Closed {
    #[prost(string, tag = "1")]
    error: String,
    #[prost(int64, tag = "2")]
    connection: i64,
}

#[derive(Clone, PartialEq, prost::Message)]
struct GivenUp {
    #[prost(int64, tag = "1")]
    random: i64,
}

/// Has the server connect to `host:port`.
pub async fn dial(socket: &Path, address: &str, tasks: &base::Tasks) -> io::Result<DuplexStream> {
    let (packets, mut answers) = call(socket, address).await.map_err(io::Error::other)?;
    let connection = loop {
        match answers.next().await {
            Some(Ok(Packet { payload: Some(Payload::Dialed(dialed)), .. })) if dialed.error.is_empty() => break dialed.connection,
            Some(Ok(Packet { payload: Some(Payload::Dialed(dialed)), .. })) => return Err(io::Error::other(dialed.error)),
            Some(Ok(Packet { payload: Some(Payload::GivenUp(_) | Payload::Closed(_)), .. })) | None => {
                return Err(io::Error::other(format!("the konnectivity server does not connect to {address}")));
            }
            Some(Ok(_)) => {}
            Some(Err(error)) => return Err(io::Error::other(error.message().to_owned())),
        }
    };
    let (near, far) = tokio::io::duplex(BUFFER);
    tasks.spawn("apiserver-egress", carry(far, packets, answers, connection));
    Ok(near)
}

async fn call(socket: &Path, address: &str) -> Result<(Sender<Packet>, Streaming<Packet>), String> {
    let failed = |error: &dyn std::fmt::Display| format!("dialing proxy {:?} failed: {error}", socket.display().to_string());
    let channel = wire::grpc(wire::unnamed(), wire::unix(socket.to_owned())).await.map_err(|error| failed(&error))?;
    let mut client = tonic::client::Grpc::new(channel);
    client.ready().await.map_err(|error| failed(&error))?;
    let (packets, waiting) = mpsc::channel(PACKETS);
    let dial = Dial { protocol: "tcp".into(), address: address.to_owned(), random: rand::rng().random() };
    // It fits: nothing else was sent.
    packets.send(Packet { kind: DIAL, payload: Some(Payload::Dial(dial)) }).await.map_err(|error| failed(&error))?;
    let sent = futures::stream::unfold(waiting, |mut waiting| async move { Some((waiting.recv().await?, waiting)) });
    let codec = tonic_prost::ProstCodec::<Packet, Packet>::default();
    let answered = client.streaming(tonic::Request::new(sent), PathAndQuery::from_static("/ProxyService/Proxy"), codec).await;
    answered.map(|answer| (packets, answer.into_inner())).map_err(|error| failed(&error.message()))
}

/// Until either side has enough.
async fn carry(far: DuplexStream, packets: Sender<Packet>, mut answers: Streaming<Packet>, connection: i64) {
    let (mut reader, mut writer) = tokio::io::split(far);
    let out = async {
        let mut buffer = vec![0; BUFFER / 2];
        while let Ok(read @ 1..) = reader.read(&mut buffer).await {
            let data = Data { connection, error: String::new(), data: buffer[..read].to_vec() };
            if packets.send(Packet { kind: DATA, payload: Some(Payload::Data(data)) }).await.is_err() {
                return;
            }
        }
    };
    let back = async {
        while let Some(Ok(packet)) = answers.next().await {
            match packet.payload {
                Some(Payload::Data(data)) if writer.write_all(&data.data).await.is_ok() => {}
                None => {}
                _ => return,
            }
        }
    };
    tokio::select! {
        () = out => {}
        () = back => {}
    }
    // Whoever cannot be told any more knows.
    _ = packets.send(Packet { kind: CLOSE, payload: Some(Payload::Close(Close { connection })) }).await;
}

#[cfg(test)]
mod tests {
    use bytes::{Buf, Bytes, BytesMut};
    use http::{HeaderValue, Request, Response};
    use http_body::Frame;
    use http_body_util::{BodyExt, StreamBody};
    use hyper::body::Incoming;
    use hyper_util::rt::{TokioExecutor, TokioIo};
    use prost::Message;
    use tokio::net::UnixListener;

    use super::*;

    fn framed(packet: &Packet) -> Bytes {
        let message = packet.encode_to_vec();
        [&[0][..], &u32::try_from(message.len()).unwrap().to_be_bytes(), &message].concat().into()
    }

    /// Connects to nobody: says back what it is told, in capitals.
    async fn answer(request: Request<Incoming>, answers: Sender<Bytes>) {
        let (mut body, mut seen) = (request.into_body(), BytesMut::new());
        while let Some(Ok(frame)) = body.frame().await {
            seen.extend_from_slice(&frame.into_data().unwrap_or_default());
            while seen.len() >= 5 && seen.len() >= 5 + (&seen[1..5]).get_u32() as usize {
                let length = (&seen[1..5]).get_u32() as usize;
                let packet = Packet::decode(seen.split_to(5 + length).split_off(5)).unwrap();
                let (kind, payload) = match packet.payload.unwrap() {
                    Payload::Dial(dial) => {
                        let error = if dial.address == "10.0.0.1:80" { "" } else { "no such host" };
                        (1, Payload::Dialed(Dialed { error: error.into(), connection: 7, random: dial.random }))
                    }
                    Payload::Data(data) => {
                        assert_eq!(data.connection, 7);
                        (DATA, Payload::Data(Data { data: data.data.to_ascii_uppercase(), ..data }))
                    }
                    _ => return,
                };
                _ = answers.send(framed(&Packet { kind, payload: Some(payload) })).await;
            }
        }
    }

    fn serve(listener: UnixListener) -> tokio::task::JoinHandle<()> {
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let service = hyper::service::service_fn(|request| async move {
                    let (sender, waiting) = mpsc::channel(PACKETS);
                    tokio::spawn(answer(request, sender));
                    let frames = futures::stream::unfold(waiting, |mut waiting| async move {
                        Some((Ok::<_, std::convert::Infallible>(Frame::data(waiting.recv().await?)), waiting))
                    });
                    let mut response = Response::new(StreamBody::new(frames));
                    response.headers_mut().insert(http::header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
                    Ok::<_, std::convert::Infallible>(response)
                });
                tokio::spawn(
                    hyper::server::conn::http2::Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(stream), service),
                );
            }
        })
    }

    #[tokio::test]
    async fn bytes_go_through_the_konnectivity_server() {
        let folder = tempfile::tempdir().unwrap();
        let socket = folder.path().join("konnectivity.sock");
        let tasks = base::Tasks::new();
        assert!(dial(&socket, "10.0.0.1:80", &tasks).await.unwrap_err().to_string().contains("dialing proxy"));
        let served = serve(UnixListener::bind(&socket).unwrap());
        let mut stream = dial(&socket, "10.0.0.1:80", &tasks).await.unwrap();
        stream.write_all(b"hello").await.unwrap();
        let mut said = [0; 5];
        stream.read_exact(&mut said).await.unwrap();
        assert_eq!(&said, b"HELLO");
        assert_eq!(dial(&socket, "10.0.0.2:80", &tasks).await.unwrap_err().to_string(), "no such host");
        served.abort();
        tasks.stop();
    }
}

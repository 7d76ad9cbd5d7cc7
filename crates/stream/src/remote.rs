//! The client's side of a remote command, over either protocol.

use std::time::Duration;

use base::Tasks;
use bytes::{Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::mpsc;

use crate::spdy::{Session, Stream, StreamError, StreamSender};
use crate::translate::{Command, TranslateError};
use crate::websocket::{self, CLOSE, ERROR, Incoming, RESIZE, STDERR, STDIN, STDOUT};

/// As often as client-go (`tools/remotecommand/websocket.go`).
const PING: Duration = Duration::from_secs(5);

/// What a client tells a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input {
    Data(Bytes),
    /// Standard input has ended.
    Finished,
    /// The window's columns and rows.
    Size(u16, u16),
}

/// What a command prints: the channel (`STDOUT` or `STDERR`), and bytes.
pub type Output = (u8, Bytes);

/// Runs a command over a WebSocket (`v5.channel.k8s.io`) to its end, and gives back the status that the server says at last: nothing when the connection ended
/// before. All output is in the queue by then.
pub async fn over_websocket<C>(
    connection: C,
    mut input: mpsc::Receiver<Input>,
    output: mpsc::Sender<Output>,
) -> Result<Bytes, TranslateError>
where
    C: AsyncRead + AsyncWrite + Unpin,
{
    let (mut sender, mut receiver) = websocket::client(connection).await;
    let writing = async {
        let mut is_open = true;
        loop {
            let sent = tokio::select! {
                next = input.recv(), if is_open => match next {
                    Some(Input::Data(data)) => sender.send(STDIN, &data).await,
                    Some(Input::Finished) => sender.send(CLOSE, &[STDIN]).await,
                    Some(Input::Size(width, height)) => sender.send(RESIZE, &size(width, height)).await,
                    None => {
                        is_open = false;
                        Ok(())
                    }
                },
                () = tokio::time::sleep(PING) => sender.ping().await,
            };
            if let Err(error) = sent {
                tracing::debug!(%error, "a command takes no more input");
                // What it has printed still comes.
                return std::future::pending::<()>().await;
            }
        }
    };
    let mut status = BytesMut::new();
    let reading = async {
        while let Some(message) = receiver.next().await {
            match message {
                Ok(Incoming::Data(ERROR, data)) => status.extend_from_slice(&data),
                Ok(Incoming::Data(_, data)) if data.is_empty() => {}
                Ok(Incoming::Data(channel, data)) => {
                    if output.send((channel, data)).await.is_err() {
                        break;
                    }
                }
                Ok(Incoming::Finished(_)) => {}
                // Everything was said: some servers do not say goodbye.
                Err(_) if !status.is_empty() => break,
                Err(error) => return Err(TranslateError::from(error)),
            }
        }
        Ok(())
    };
    tokio::select! {
        result = reading => result?,
        () = writing => {}
    }
    Ok(status.freeze())
}

fn size(width: u16, height: u16) -> Vec<u8> {
    format!("{{\"Width\":{width},\"Height\":{height}}}\n").into_bytes()
}

/// The same over SPDY (`v4.channel.k8s.io`), for servers that have no WebSockets.
pub async fn over_spdy<C>(
    connection: C,
    command: Command,
    input: mpsc::Receiver<Input>,
    output: mpsc::Sender<Output>,
) -> Result<Bytes, TranslateError>
where
    C: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let tasks = Tasks::new();
    let result = spdy_streams(&Session::client(connection, &tasks), command, input, output).await;
    tasks.stop();
    Ok(result?)
}

async fn spdy_streams(
    session: &Session,
    command: Command,
    input: mpsc::Receiver<Input>,
    output: mpsc::Sender<Output>,
) -> Result<Bytes, StreamError> {
    // The order that servers expect.
    let mut error = session.open(&[("streamType", "error")]).await?;
    error.sender().finish().await?;
    let stdin = open(session, "stdin", command.stdin).await?;
    let stdout = open(session, "stdout", command.stdout).await?;
    let stderr = open(session, "stderr", command.stderr).await?;
    let resize = open(session, "resize", command.tty).await?;
    let mut status = BytesMut::new();
    let reading = async {
        let said = async {
            while let Some(data) = error.next().await {
                status.extend_from_slice(&data);
            }
        };
        tokio::join!(said, pass_on(STDOUT, stdout, &output), pass_on(STDERR, stderr, &output));
    };
    tokio::select! {
        () = reading => {}
        () = write(input, stdin.as_ref().map(Stream::sender), resize.as_ref().map(Stream::sender)) => {}
    }
    Ok(status.freeze())
}

async fn open(session: &Session, kind: &str, wanted: bool) -> Result<Option<Stream>, StreamError> {
    if wanted { session.open(&[("streamType", kind)]).await.map(Some) } else { Ok(None) }
}

async fn pass_on(channel: u8, stream: Option<Stream>, output: &mpsc::Sender<Output>) {
    let Some(mut stream) = stream else { return };
    while let Some(data) = stream.next().await {
        if output.send((channel, data)).await.is_err() {
            return;
        }
    }
}

/// Never ends: the command may print after it has read everything.
async fn write(mut input: mpsc::Receiver<Input>, stdin: Option<StreamSender>, resize: Option<StreamSender>) {
    while let Some(next) = input.recv().await {
        let sent = match (next, &stdin, &resize) {
            (Input::Data(data), Some(stdin), _) => stdin.send(data).await,
            (Input::Finished, Some(stdin), _) => stdin.finish().await,
            (Input::Size(width, height), _, Some(resize)) => resize.send(size(width, height).into()).await,
            _ => Ok(()),
        };
        if let Err(error) = sent {
            tracing::debug!(%error, "a command takes no more input");
            break;
        }
    }
    std::future::pending().await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::translate::remote_command;

    /// Plays the runtime: a command that prints what it reads in capitals, and how large the window is.
    async fn runtime(connection: tokio::io::DuplexStream, tasks: Tasks) {
        let (_session, mut accepted) = Session::server(connection, &tasks);
        let mut streams = std::collections::HashMap::new();
        for _ in 0..5 {
            let stream = accepted.recv().await.unwrap();
            streams.insert(stream.header("streamtype").unwrap().to_owned(), stream);
        }
        let size = streams.get_mut("resize").unwrap().next().await.unwrap();
        streams["stderr"].sender().send(size).await.unwrap();
        while let Some(data) = streams.get_mut("stdin").unwrap().next().await {
            streams["stdout"].sender().send(data.to_ascii_uppercase().into()).await.unwrap();
        }
        streams["error"].sender().send(Bytes::from_static(b"{\"status\":\"Success\"}")).await.unwrap();
        for stream in streams.values() {
            stream.sender().finish().await.unwrap();
        }
        std::future::pending::<()>().await;
    }

    async fn said(result: impl Future<Output = Result<Bytes, TranslateError>>, mut output: mpsc::Receiver<Output>) {
        assert_eq!(result.await.unwrap(), "{\"status\":\"Success\"}");
        let mut seen = [Vec::new(), Vec::new(), Vec::new()];
        while let Ok((channel, data)) = output.try_recv() {
            seen[usize::from(channel)].extend_from_slice(&data);
        }
        assert_eq!(seen, [&b""[..], b"HELLO", b"{\"Width\":80,\"Height\":25}\n"]);
    }

    #[tokio::test]
    async fn a_command_over_both_protocols() {
        let all = Command { stdin: true, stdout: true, stderr: true, tty: true };
        for is_websocket in [true, false] {
            let tasks = Tasks::new();
            let (far, theirs) = tokio::io::duplex(4096);
            tasks.spawn("runtime", runtime(theirs, tasks.clone()));
            let (told, input) = mpsc::channel(4);
            let (printed, output) = mpsc::channel(16);
            for word in [Input::Size(80, 25), Input::Data(Bytes::from_static(b"hello")), Input::Finished] {
                told.send(word).await.unwrap();
            }
            if is_websocket {
                let (near, socket) = tokio::io::duplex(4096);
                tokio::spawn(remote_command(Box::new(socket), Box::new(far), all));
                said(over_websocket(near, input, printed), output).await;
            } else {
                said(over_spdy(far, all, input, printed), output).await;
            }
            tasks.stop();
        }
    }
}

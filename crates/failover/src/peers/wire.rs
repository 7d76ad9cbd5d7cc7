//! The probe port's protocol over TCP. A request starts with one byte that selects its type; all messages have a fixed size.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use super::detector::{Answer, Id};

/// The response is a hint, or zero.
const PING: u8 = 0;
/// Followed by a [`VouchRequest`]. The response is a [`Signature`], or the end of the connection.
const VOUCH: u8 = 1;
const TIMEOUT: Duration = Duration::from_millis(1500);
const FALLBACK_DELAY: Duration = Duration::from_millis(150);
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_CONNECTIONS: usize = 256;

pub type Signature = [u8; 64];

#[derive(Clone)]
pub struct VouchRequest {
    pub from: Id,
    pub nonce: u128,
    pub signature: Signature,
}

pub trait Responder: Send + Sync {
    fn hint(&self) -> Option<Id>;
    fn vouch(&self, request: &VouchRequest) -> Option<Signature>;
}

pub async fn serve(listener: TcpListener, responder: Arc<dyn Responder>) {
    let mut open: VecDeque<JoinHandle<io::Result<()>>> = VecDeque::new();
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            sleep(Duration::from_millis(50)).await;
            continue;
        };
        open.retain(|task| !task.is_finished());
        // Closing the oldest keeps idle connections from locking peers out.
        if open.len() >= MAX_CONNECTIONS
            && let Some(oldest) = open.pop_front()
        {
            oldest.abort();
        }
        open.push_back(tokio::spawn(converse(stream, responder.clone())));
    }
}

async fn converse(mut stream: TcpStream, responder: Arc<dyn Responder>) -> io::Result<()> {
    while timeout(IDLE_TIMEOUT, respond(&mut stream, &*responder)).await?? {
        // Bounds the CPU time that one connection can take.
        sleep(Duration::from_millis(50)).await;
    }
    Ok(())
}

/// Returns whether the connection stays open.
async fn respond(stream: &mut TcpStream, responder: &dyn Responder) -> io::Result<bool> {
    match stream.read_u8().await? {
        PING => return stream.write_u64(responder.hint().unwrap_or(0)).await.map(|()| true),
        VOUCH => {
            let mut request = VouchRequest { from: stream.read_u64().await?, nonce: stream.read_u128().await?, signature: [0; 64] };
            stream.read_exact(&mut request.signature).await?;
            if let Some(signature) = responder.vouch(&request) {
                stream.write_all(&signature).await?;
            }
        }
        _ => {}
    }
    Ok(false)
}

async fn connect(address: SocketAddr) -> io::Result<TcpStream> {
    let stream = TcpStream::connect(address).await?;
    // Closing with a reset leaves no TIME_WAIT socket, and only a short-lived conntrack entry.
    rustix::net::sockopt::set_socket_linger(&stream, Some(Duration::ZERO))?;
    Ok(stream)
}

pub struct Reply {
    pub answer: Answer,
    /// The daemon's hint, and the connection for the next probe.
    pub daemon: Option<(Id, TcpStream)>,
}

async fn ping(mut stream: TcpStream) -> io::Result<Reply> {
    stream.write_u8(PING).await?;
    Ok(Reply { answer: Answer::Daemon, daemon: Some((stream.read_u64().await?, stream)) })
}

/// `None` if the host is silent, or frozen: its kernel accepts the connection, and nothing responds.
pub async fn probe(address: SocketAddr, other_ports: Vec<u16>, idle: Option<TcpStream>) -> Option<Reply> {
    let attempt = async {
        if let Some(stream) = idle
            && let Ok(reply) = ping(stream).await
        {
            return reply;
        }
        let refused = Reply { answer: Answer::Refused, daemon: None };
        tokio::select! {
            biased;
            stream = reach(address) => match stream {
                Some(stream) => ping(stream).await.unwrap_or(refused),
                None => refused,
            },
            () = reach_any(address, &other_ports) => Reply { answer: Answer::OtherPort, daemon: None },
        }
    };
    timeout(TIMEOUT, attempt).await.ok()
}

/// Resolves only if the host accepts or refuses the connection.
async fn reach(address: SocketAddr) -> Option<TcpStream> {
    match connect(address).await {
        Ok(stream) => Some(stream),
        Err(error) if matches!(error.kind(), io::ErrorKind::ConnectionRefused | io::ErrorKind::ConnectionReset) => None,
        // This node's own shortage says nothing against the peer.
        Err(error) if matches!(error.raw_os_error(), Some(libc::EMFILE | libc::ENFILE | libc::ENOMEM)) => None,
        Err(_) => std::future::pending().await,
    }
}

async fn reach_any(host: SocketAddr, ports: &[u16]) {
    if ports.is_empty() {
        return std::future::pending().await;
    }
    sleep(FALLBACK_DELAY).await;
    let attempts: Vec<_> = ports.iter().map(|port| Box::pin(reach(SocketAddr::new(host.ip(), *port)))).collect();
    futures::future::select_all(attempts).await;
}

pub async fn request_vouch(address: SocketAddr, request: &VouchRequest) -> io::Result<Signature> {
    let message = [&[VOUCH][..], &request.from.to_be_bytes(), &request.nonce.to_be_bytes(), &request.signature].concat();
    let exchange = async {
        let (mut stream, mut signature) = (connect(address).await?, [0; 64]);
        stream.write_all(&message).await?;
        stream.read_exact(&mut signature).await?;
        Ok(signature)
    };
    timeout(TIMEOUT, exchange).await?
}

//! Asks other servers. Each question has its own socket, so its own port: harder to forge an answer to.
//! Must never ask itself.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, SystemTime};

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};
use tokio::sync::Semaphore;
use tokio::time::Instant;

use crate::corefile::{Forward, Order, To};
use crate::wire::{self, Query, kind};

/// One server's time to answer. Stub resolvers give up after 5 s.
const TIMEOUT: Duration = Duration::from_secs(4);
/// A query over UDP is repeated at this interval, in case it or its response was lost.
const RETRANSMIT: Duration = Duration::from_millis(800);
/// The next server is asked too when the ones before have been silent for this long.
const HEDGE: Duration = Duration::from_millis(400);
/// Source: kubeadm's Corefile, `max_concurrent 1000`.
const MAX_CONCURRENT: usize = 1000;
/// The file is looked at no more often than this.
const LOOK: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("no upstream nameserver is configured")]
    NoServer,
    #[error("too many concurrent upstream queries")]
    Busy,
    #[error("no server answered: {0}")]
    Failed(String),
}

struct Servers {
    list: Arc<[SocketAddr]>,
    /// Of the file, when it was read.
    modified: Option<SystemTime>,
    looked: Option<Instant>,
}

/// An answer with the ID 0.
#[derive(Debug, PartialEq, Eq)]
pub struct Answer {
    pub message: Vec<u8>,
    pub from: SocketAddr,
}

pub struct Forwarder {
    pub forward: Forward,
    /// Our own addresses: asking them would go round in circles.
    own: Vec<SocketAddr>,
    servers: Mutex<Servers>,
    turn: AtomicUsize,
    running: Semaphore,
}

impl Forwarder {
    pub fn new(forward: Forward, own: Vec<SocketAddr>) -> Self {
        let servers = Mutex::new(Servers { list: Arc::new([]), modified: None, looked: None });
        let running = Semaphore::new(forward.max_concurrent.unwrap_or(MAX_CONCURRENT).min(Semaphore::MAX_PERMITS));
        Self { forward, own, servers, turn: AtomicUsize::new(0), running }
    }

    /// The servers to ask, in the order in which they are tried.
    pub fn servers(&self) -> Arc<[SocketAddr]> {
        let mut servers = self.servers.lock();
        if servers.looked.is_some_and(|at| at.elapsed() < LOOK) {
            return servers.list.clone();
        }
        servers.looked = Some(base::clock::monotonic());
        match &self.forward.to {
            To::Servers(list) => servers.list = self.others(list.clone()),
            To::File(path) => {
                let modified = std::fs::metadata(path).and_then(|m| m.modified()).ok();
                if modified.is_none() || modified != servers.modified {
                    match std::fs::read_to_string(path) {
                        Ok(text) => servers.list = self.others(name_servers(&text)),
                        Err(error) => {
                            tracing::warn!(%error, path = %path.display(), "cannot read the upstream nameservers; keeping the previous ones")
                        }
                    }
                    servers.modified = modified;
                }
            }
        }
        servers.list.clone()
    }

    fn others(&self, list: Vec<SocketAddr>) -> Arc<[SocketAddr]> {
        let (own, others): (Vec<_>, Vec<_>) = list.into_iter().partition(|server| self.own.contains(server));
        if !own.is_empty() {
            tracing::warn!(?own, "skipping an upstream nameserver that points back to this server");
        }
        others.into()
    }

    /// The servers are tried in turn; a silent one does not hold up the next.
    pub async fn ask(&self, query: &Query) -> Result<Answer, Error> {
        let _permit = self.running.try_acquire().map_err(|_| Error::Busy)?;
        let servers = self.servers();
        if servers.is_empty() {
            return Err(Error::NoServer);
        }
        let mut asked: FuturesUnordered<_> = FuturesUnordered::new();
        let first = match self.forward.order {
            Order::Listed => 0,
            Order::InTurn => self.turn.fetch_add(1, Ordering::Relaxed) % servers.len(),
            Order::Random => rand::random::<u32>() as usize % servers.len(),
        };
        let (after, before) = servers.split_at(first);
        let (mut rest, by_tcp) = ([before, after].concat().into_iter(), self.forward.by_tcp);
        let mut last = Error::NoServer;
        asked.extend(rest.next().map(|server| ask_one(query, server, by_tcp)));
        loop {
            tokio::select! {
                answer = asked.next() => match answer {
                    Some(Ok(answer)) => return Ok(answer),
                    Some(Err(error)) => last = Error::Failed(error),
                    None => return Err(last),
                },
                () = tokio::time::sleep(HEDGE), if rest.len() > 0 => {}
            }
            asked.extend(rest.next().map(|server| ask_one(query, server, by_tcp)));
        }
    }
}

/// The servers that a resolv.conf names. Source: resolv.conf(5).
pub fn name_servers(text: &str) -> Vec<SocketAddr> {
    let lines = text.lines().filter_map(|line| {
        let mut words = line.split_whitespace();
        (words.next() == Some("nameserver")).then(|| words.next()).flatten()
    });
    // A zone index (fe80::1%eth0) is not something that a socket address here can say.
    lines.filter_map(|ip| ip.parse::<IpAddr>().ok()).map(|ip| SocketAddr::new(ip, 53)).collect()
}

/// `IP` or `IP:port`.
pub fn server(text: &str) -> Option<SocketAddr> {
    text.parse().ok().or_else(|| text.parse().ok().map(|ip| SocketAddr::new(ip, 53)))
}

async fn ask_one(query: &Query, server: SocketAddr, by_tcp: bool) -> Result<Answer, String> {
    let asked = tokio::time::timeout(TIMEOUT, exchange(query, server, by_tcp)).await;
    let message = asked.map_err(|_| format!("{server}: no response in {} s", TIMEOUT.as_secs()))?.map_err(|e| format!("{server}: {e}"))?;
    // Another server may know what this one failed at.
    match wire::rcode(&message) {
        2 => Err(format!("{server}: SERVFAIL")),
        5 => Err(format!("{server}: REFUSED")),
        _ => Ok(Answer { message, from: server }),
    }
}

async fn exchange(query: &Query, server: SocketAddr, by_tcp: bool) -> io::Result<Vec<u8>> {
    let id: u16 = rand::random();
    let message = query.encode(id);
    let by_udp = if by_tcp { None } else { Some(over_udp(query, server, id, &message).await?) };
    let mut answer = match by_udp.filter(|answer| !wire::is_truncated(answer)) {
        Some(answer) => answer,
        None => over_tcp(query, server, id, &message).await?,
    };
    if wire::records_of(&answer).is_none() {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "the response is malformed"));
    }
    answer[..2].fill(0);
    Ok(answer)
}

async fn over_udp(query: &Query, server: SocketAddr, id: u16, message: &[u8]) -> io::Result<Vec<u8>> {
    let any: SocketAddr = if server.is_ipv4() { ([0, 0, 0, 0], 0).into() } else { ([0u16; 8], 0).into() };
    let socket = UdpSocket::bind(any).await?;
    socket.connect(server).await?;
    socket.send(message).await?;
    let mut buffer = vec![0; 4096];
    loop {
        let Ok(received) = tokio::time::timeout(RETRANSMIT, socket.recv(&mut buffer)).await else {
            socket.send(message).await?;
            continue;
        };
        let length = received?;
        if query.is_answered_by(&buffer[..length], id) {
            buffer.truncate(length);
            return Ok(buffer);
        }
    }
}

async fn over_tcp(query: &Query, server: SocketAddr, id: u16, message: &[u8]) -> io::Result<Vec<u8>> {
    let mut stream = TcpStream::connect(server).await?;
    let mut framed = (message.len() as u16).to_be_bytes().to_vec();
    framed.extend(message);
    stream.write_all(&framed).await?;
    let length = stream.read_u16().await?;
    let mut answer = vec![0; usize::from(length)];
    stream.read_exact(&mut answer).await?;
    if !query.is_answered_by(&answer, id) {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "the response does not match the query"));
    }
    Ok(answer)
}

/// True if the answer's alias target is worth asking: only addresses follow aliases.
pub fn follows_alias(kind: u16) -> bool {
    matches!(kind, kind::A | kind::AAAA)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn to(servers: Vec<SocketAddr>) -> Forward {
        let to = To::Servers(servers);
        Forward { from: String::new(), except: vec![], to, order: Order::Listed, by_tcp: false, max_concurrent: None }
    }

    #[test]
    fn resolv_conf() {
        let text = "# nameserver 1.1.1.1\nsearch x\nnameserver 192.0.2.53\n nameserver\tfd00::53 \nnameserver fe80::1%eth0\nnameserver\n";
        assert_eq!(name_servers(text), ["192.0.2.53:53".parse().unwrap(), "[fd00::53]:53".parse().unwrap()]);
    }

    #[test]
    fn it_never_asks_itself() {
        let own = "192.0.2.1:53".parse().unwrap();
        let forwarder = Forwarder::new(to(vec![own, "192.0.2.2:53".parse().unwrap()]), vec![own]);
        assert_eq!(forwarder.servers()[..], ["192.0.2.2:53".parse::<SocketAddr>().unwrap()]);
    }

    #[tokio::test]
    async fn without_a_server_there_is_an_error() {
        let query = Query::new(1, "example.com", kind::A).unwrap();
        assert_eq!(Forwarder::new(to(vec![]), vec![]).ask(&query).await, Err(Error::NoServer));
    }

    /// Answers the first question on `socket` with `rcode`.
    async fn one_answer(socket: UdpSocket, rcode: wire::Rcode) {
        let mut buffer = [0; 512];
        let (length, from) = socket.recv_from(&mut buffer).await.unwrap();
        let query = wire::parse(&buffer[..length]).unwrap();
        let mut other = query.clone();
        other.id = query.id.wrapping_add(1);
        let forged = wire::Reply::new(rcode).encode(&other, 512);
        socket.send_to(&forged, from).await.unwrap();
        socket.send_to(&wire::Reply::new(rcode).encode(&query, 512), from).await.unwrap();
    }

    #[tokio::test]
    async fn the_next_server_is_asked_after_a_failure() {
        let (bad, good) = (UdpSocket::bind("127.0.0.1:0").await.unwrap(), UdpSocket::bind("127.0.0.1:0").await.unwrap());
        let servers = vec![bad.local_addr().unwrap(), good.local_addr().unwrap()];
        let (bad, good) = (one_answer(bad, wire::Rcode::ServFail), one_answer(good, wire::Rcode::NxDomain));
        let forwarder = Forwarder::new(to(servers), vec![]);
        let query = Query::new(1, "example.com", kind::A).unwrap();
        let (answer, (), ()) = tokio::join!(forwarder.ask(&query), bad, good);
        assert_eq!(wire::rcode(&answer.unwrap().message), 3);
    }

    #[tokio::test]
    async fn a_lost_query_is_retransmitted() {
        let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let forwarder = Forwarder::new(to(vec![socket.local_addr().unwrap()]), vec![]);
        tokio::spawn(async move {
            socket.recv_from(&mut [0; 512]).await.unwrap();
            one_answer(socket, wire::Rcode::NxDomain).await;
        });
        let answer = forwarder.ask(&Query::new(1, "example.com", kind::A).unwrap()).await;
        assert_eq!(wire::rcode(&answer.unwrap().message), 3);
    }
}

//! Connections to pods that `keepalive` does not serve: with TLS, with HTTP/2, and those that become another protocol. Each has a task of its own, and all threads share them.

use std::sync::{Arc, Weak};

use hashbrown::HashMap;
use http::Response;
use hyper::body::Incoming;
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use parking_lot::{Mutex, MutexGuard};
use rustls::ClientConfig;
use rustls_pki_types::ServerName;
use tokio::sync::OnceCell;
use tokio::time::Instant;
use tokio_rustls::TlsConnector;

use crate::body::RequestBody;
use crate::gateway::Trust;
use crate::keepalive::{self, Endpoint, Fault, SWEEP_INTERVAL};
use crate::upstream::{IDLE, MAX_HEADERS, Protocol, UpstreamRequest};
use crate::verified;

/// Cheap to clone.
#[derive(Clone)]
pub struct Backends {
    kept: Arc<Mutex<Kept>>,
    tls: Arc<ClientConfig>,
    /// Where pods have to prove who they are, so that nothing is said without TLS.
    pub secured: Option<Secured>,
}

/// TLS for connections that go on whole.
#[derive(Clone)]
pub struct Secured {
    pub connector: TlsConnector,
    /// What is asked for.
    pub name: ServerName<'static>,
}

type Way = (Endpoint, Protocol);
/// What comes of opening a connection, for all who wait for it. `None`: the pod speaks HTTP/1.1, so each needs its own.
type Dial = OnceCell<Result<Option<http2::SendRequest<RequestBody>>, Fault>>;

#[derive(Default)]
struct Kept {
    /// With when they were used last.
    all: HashMap<Way, Vec<(Asks, Instant)>>,
    /// Those under way, and those that found HTTP/1.1: there nobody waits for another again.
    dials: HashMap<Way, Arc<Dial>>,
    is_watched: bool,
}

/// A connection ends when this is gone and its answers are whole.
enum Asks {
    One(http1::SendRequest<RequestBody>),
    Two(http2::SendRequest<RequestBody>),
}

impl Backends {
    pub fn new() -> Result<Self, pki::Error> {
        Ok(Self { kept: Arc::default(), tls: Arc::new(pki::tls::unverified_client_config(None)?), secured: None })
    }

    /// For pods that have to prove who they are.
    pub fn verified(trust: &Trust) -> Result<Self, String> {
        Self::named(verified::client_config(trust)?, &trust.hostname).map_err(|error| format!("{:?}: {error}", trust.hostname))
    }

    /// Always uses TLS, with this server name.
    pub fn named(config: ClientConfig, name: &str) -> Result<Self, rustls_pki_types::InvalidDnsNameError> {
        let (tls, name) = (Arc::new(config), ServerName::try_from(name.to_owned())?);
        Ok(Self { kept: Arc::default(), secured: Some(Secured { connector: TlsConnector::from(tls.clone()), name }), tls })
    }

    /// `repeats`: it does no harm if the pod hears it twice.
    pub async fn ask(&self, way: Way, request: &UpstreamRequest<'_>, repeats: bool) -> Result<Response<Incoming>, Fault> {
        let mut kept = if request.upgrades { None } else { self.take(way) };
        loop {
            let is_new = kept.is_none();
            let asks = match kept.take() {
                Some(asks) => asks,
                None if request.upgrades => self.open(way, request).await?,
                None => self.dial(way, request).await?,
            };
            let answer = match asks {
                Asks::One(mut asks) => {
                    let answer = asks.try_send_request(request.in_http1()).await;
                    if answer.is_ok() && !request.upgrades {
                        self.keep(way, Asks::One(asks));
                    }
                    answer
                }
                Asks::Two(mut asks) => asks.try_send_request(request.in_http2(self.has_tls(way.1))?).await,
            };
            let mut error = match answer {
                Ok(answer) => return Ok(answer),
                Err(error) => error,
            };
            // The pod may have ended a connection that was kept.
            let was_sent = error.take_message().is_none();
            if is_new || (was_sent && !repeats) {
                return Err(Fault::Broken(error.into_error().to_string()));
            }
        }
    }

    fn has_tls(&self, protocol: Protocol) -> bool {
        protocol == Protocol::Https || self.secured.is_some()
    }

    /// One request opens a connection, and those that come meanwhile share it or its failure. If that one is given up, the next goes on.
    async fn dial(&self, way: Way, request: &UpstreamRequest<'_>) -> Result<Asks, Fault> {
        let dial = self.watched().dials.entry(way).or_default().clone();
        let mut own = None;
        let first = async {
            // Another thread may have been done just now.
            let opened = match self.take(way) {
                Some(asks) => Ok(asks),
                None => self.open(way, request).await,
            };
            if !matches!(opened, Ok(Asks::One(_))) {
                self.kept.lock().dials.remove(&way);
            }
            match opened? {
                Asks::Two(asks) => return Ok(Some(asks)),
                asks => own = Some(asks),
            }
            Ok(None)
        };
        let shared = dial.get_or_init(|| first).await.clone()?;
        match shared.map(Asks::Two).or(own) {
            Some(asks) => Ok(asks),
            None => self.open(way, request).await,
        }
    }

    /// Only HTTP/1.1 `upgrades`.
    async fn open(&self, way: Way, request: &UpstreamRequest<'_>) -> Result<Asks, Fault> {
        let ((pod, protocol), upgrades, timeout) = (way, request.upgrades, request.transport.connect_timeout);
        let mut is_http2 = protocol == Protocol::Http2 && !upgrades;
        let (stream, permit) = keepalive::connect(pod, request.identity, timeout).await?;
        let stream: wire::Stream = if self.has_tls(protocol) {
            let mut config = ClientConfig::clone(&self.tls);
            let offered = [(!upgrades).then(|| b"h2".to_vec()), (!is_http2).then(|| b"http/1.1".to_vec())];
            config.alpn_protocols = offered.into_iter().flatten().collect();
            let name = self.secured.as_ref().map_or_else(|| pod.address.ip().into(), |secured| secured.name.clone());
            let stream = tokio::time::timeout(timeout, TlsConnector::from(Arc::new(config)).connect(name, stream)).await;
            let stream = stream.map_err(|_| Fault::Connect("its TLS handshake takes too long".into()))?;
            let stream = stream.map_err(|error| Fault::Connect(error.to_string()))?;
            is_http2 |= stream.get_ref().1.alpn_protocol() == Some(b"h2");
            Box::new(stream)
        } else {
            Box::new(stream)
        };
        let (stream, failed) = (TokioIo::new(stream), |error: hyper::Error| Fault::Connect(error.to_string()));
        if !is_http2 {
            let (asks, connection) = pod.http1().handshake(stream).await.map_err(failed)?;
            tokio::spawn(async move { (connection.with_upgrades().await, permit) });
            return Ok(Asks::One(asks));
        }
        let handshake = http2::Builder::new(TokioExecutor::new()).max_header_list_size(MAX_HEADERS).handshake(stream);
        let (asks, connection) = handshake.await.map_err(failed)?;
        tokio::spawn(async move { (connection.await, permit) });
        self.keep(way, Asks::Two(asks.clone()));
        Ok(Asks::Two(asks))
    }

    /// One that can bear a request now. That of HTTP/2 stays for others too.
    fn take(&self, way: Way) -> Option<Asks> {
        let mut kept = self.kept.lock();
        let list = kept.all.get_mut(&way)?;
        let at = list.iter().rposition(|(asks, _)| match asks {
            Asks::One(asks) => asks.is_ready(),
            Asks::Two(asks) => asks.is_ready(),
        })?;
        if let (Asks::Two(asks), used) = &mut list[at] {
            *used = base::clock::monotonic();
            return Some(Asks::Two(asks.clone()));
        }
        Some(list.remove(at).0)
    }

    fn keep(&self, way: Way, asks: Asks) {
        let mut kept = self.watched();
        if matches!(asks, Asks::Two(_)) {
            kept.all.remove(&way);
            kept.dials.remove(&way);
        }
        kept.all.entry(way).or_default().push((asks, base::clock::monotonic()));
    }

    /// For putting in what has to be let go of some time.
    fn watched(&self) -> MutexGuard<'_, Kept> {
        let mut kept = self.kept.lock();
        if !std::mem::replace(&mut kept.is_watched, true) {
            tokio::spawn(watch(Arc::downgrade(&self.kept)));
        }
        kept
    }
}

/// Lets go of what has not been asked for long, and of what pods have ended.
async fn watch(kept: Weak<Mutex<Kept>>) {
    loop {
        tokio::time::sleep(SWEEP_INTERVAL).await;
        let Some(kept) = kept.upgrade() else { return };
        let mut kept = kept.lock();
        kept.all.retain(|_, list| {
            list.retain(|(asks, used)| used.elapsed() < IDLE && !matches!(asks, Asks::One(asks) if asks.is_closed()));
            !list.is_empty()
        });
        let Kept { all, dials, .. } = &mut *kept;
        dials.retain(|way, dial| Arc::strong_count(dial) > 1 || all.contains_key(way));
        kept.is_watched = !kept.all.is_empty() || !kept.dials.is_empty();
        if !kept.is_watched {
            return;
        }
    }
}

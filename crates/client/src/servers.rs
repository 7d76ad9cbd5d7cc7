//! The API servers of a cluster, for clients whose kubeconfig names only one: a connection to that one goes to whichever of them answers. All of them have
//! certificates for its name. What is known holds for the whole process, as what a resolver knows of a host's addresses.

use std::collections::{BTreeMap, HashMap};
use std::future::Future;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use http::{HeaderMap, HeaderName, HeaderValue, Request, Uri};
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper_rustls::HttpsConnector;
use hyper_util::client::legacy::connect::{Connected, Connection, HttpConnector};
use hyper_util::rt::TokioIo;
use kube::{Client, Config};
use outbound::Proxy;
use parking_lot::{Mutex, RwLock};
use tokio::net::TcpStream;
use tokio::sync::{Notify, oneshot};
use tower::{BoxError, Service, ServiceExt};

use crate::connect::{ConnectError, pinned};

/// The next server is tried when one does not take a connection within this time.
const CONNECT: Duration = Duration::from_secs(2);
/// How often the server in use is asked whether it is ready.
const LOOK_AGAIN: Duration = Duration::from_secs(2);
/// It asks its store before it answers, and gives that 2 s.
const ANSWER: Duration = Duration::from_secs(3);

static KNOWN: RwLock<Option<HashMap<String, Arc<Servers>>>> = RwLock::new(None);

/// Names the cluster that a request is meant for. An API server of any other cluster responds with 503, even under the same CA.
pub const CLUSTER_ID: HeaderName = HeaderName::from_static("oxikube-cluster-id");

/// Names the epoch that a request is meant for. Each restore of a cluster begins a new one.
pub const EPOCH: HeaderName = HeaderName::from_static("oxikube-epoch");

/// By the authority of the cluster's URL.
static PINNED: RwLock<BTreeMap<String, HeaderMap>> = RwLock::new(BTreeMap::new());

/// Sends [`CLUSTER_ID`] with every request of this process to the cluster at `url`.
pub fn pin_cluster(url: &str, id: &str) {
    pin(url, CLUSTER_ID, id);
}

/// The same for [`EPOCH`].
pub fn pin_epoch(url: &str, epoch: u64) {
    pin(url, EPOCH, &epoch.to_string());
}

/// Lets this process reach whichever cluster is at `url`.
pub fn unpin(url: &str) {
    if let Some(key) = pin_key(url) {
        PINNED.write().remove(&key);
    }
}

fn pin_key(url: &str) -> Option<String> {
    Some(url.parse::<Uri>().ok()?.authority()?.to_string())
}

fn pin(url: &str, name: HeaderName, value: &str) {
    if let (Some(key), Ok(value)) = (pin_key(url), HeaderValue::from_str(value)) {
        PINNED.write().entry(key).or_default().insert(name, value);
    }
}

pub(crate) fn add_pins(authority: &str, headers: &mut HeaderMap) {
    for (name, value) in PINNED.read().get(authority).into_iter().flatten() {
        headers.insert(name, value.clone());
    }
}

/// Servers of one cluster.
#[derive(Default)]
struct Servers {
    /// The first one is in use.
    addresses: RwLock<Vec<String>>,
    /// The servers that connections go to: one ends when its sender is dropped.
    open: Mutex<Vec<(String, oneshot::Sender<()>)>>,
    /// Cuts short the connection attempts to a server that was left.
    switched: Notify,
}

/// `host:port` of a URL.
pub fn authority(url: &str) -> Option<String> {
    let uri: Uri = url.parse().ok()?;
    let default = if uri.scheme_str() == Some("http") { 80 } else { 443 };
    Some(format!("{}:{}", uri.host()?, uri.port_u16().unwrap_or(default)))
}

/// From now on the servers of the cluster at `url` are these (`host:port`). A client stays with the one that it has while that is among them; the first one is
/// chosen by chance, so that nodes spread over all.
pub fn know(url: &str, addresses: &[String]) {
    let (Some(name), false) = (authority(url), addresses.is_empty()) else { return };
    let mut known = KNOWN.write();
    let servers = known.get_or_insert_default().entry(name).or_default();
    let mut present = servers.addresses.write();
    let mut next = addresses.to_vec();
    match present.first().and_then(|first| next.iter().position(|address| address == first)) {
        Some(place) => next.rotate_left(place),
        None => next.rotate_left(rand::random_range(0..addresses.len())),
    }
    *present = next;
}

/// Leaves the servers on hosts that are known to be down, unless there is no other. Their connections would take seconds to time out.
pub fn avoid(url: &str, is_down: &dyn Fn(IpAddr) -> bool) {
    let Some(servers) = of(url) else { return };
    let is_up = |server: &String| !server.parse::<SocketAddr>().is_ok_and(|address| is_down(address.ip()));
    let addresses = servers.addresses.read().clone();
    let Some(position) = addresses.iter().position(is_up) else { return };
    servers.prefer(&addresses[position]);
    servers.open.lock().retain(|(server, _)| is_up(server));
    if position > 0 {
        servers.switched.notify_waiters();
    }
}

fn of(url: &str) -> Option<Arc<Servers>> {
    KNOWN.read().as_ref()?.get(&authority(url)?).cloned()
}

/// Keeps this process's clients of a cluster with a server that is ready, for as long as it is polled. One that takes connections may have lost its store: it would
/// answer nothing but old news. Nobody's credentials are needed to ask for that.
pub fn tend(mut config: Config) -> BoxFuture<'static, ()> {
    config.auth_info = kube::config::AuthInfo::default();
    let url = config.cluster_url.to_string();
    let clients: Mutex<HashMap<String, Client>> = Mutex::default();
    let client = move |address: &String| -> Result<Client, ConnectError> {
        if let Some(known) = clients.lock().get(address) {
            return Ok(known.clone());
        }
        let made = pinned(config.clone(), address.clone())?;
        clients.lock().insert(address.clone(), made.clone());
        Ok(made)
    };
    async move {
        loop {
            tokio::time::sleep(LOOK_AGAIN).await;
            settle(&url, |address| {
                let client = client(&address);
                async move {
                    match client {
                        Ok(client) => is_ready(&client).await,
                        Err(error) => {
                            tracing::warn!(server = address, %error, "its readiness check failed");
                            true
                        }
                    }
                }
            })
            .await;
        }
    }
    .boxed()
}

/// One that does not tell strangers is believed to be ready.
async fn is_ready(client: &Client) -> bool {
    let Ok(request) = Request::get("/readyz").body(Vec::new()) else { return true };
    match tokio::time::timeout(ANSWER, client.request_text(request)).await {
        Ok(Ok(_)) => true,
        Ok(Err(kube::Error::Api(status))) => status.code < 500,
        Ok(Err(_)) | Err(_) => false,
    }
}

/// Where the server in use is not ready and another one is, goes on with that one.
async fn settle<F: Future<Output = bool>>(url: &str, is_ready: impl Fn(String) -> F) {
    let Some(servers) = of(url) else { return };
    let mut addresses = servers.addresses.read().clone().into_iter();
    let Some(current) = addresses.next().filter(|_| addresses.len() > 0) else { return };
    if is_ready(current.clone()).await {
        return;
    }
    // All at once: another one may be cut off as well, and take its time to say so.
    let asked = addresses.map(|other| is_ready(other.clone()).map(|is_ready| is_ready.then_some(other)));
    let mut ready = asked.collect::<FuturesUnordered<_>>().filter_map(std::future::ready);
    if let Some(other) = ready.next().await {
        tracing::info!(server = current, "this API server is not ready");
        servers.prefer(&other);
        servers.open.lock().retain(|(server, _)| *server != current);
    }
}

/// Connects to the server that a URL names, or to another one of its cluster.
#[derive(Clone)]
pub struct Dialer {
    pub tcp: HttpConnector,
    pub way: Way,
}

#[derive(Clone)]
pub enum Way {
    Any,
    /// The one server (`host:port`) to connect to, whatever the URL names.
    Only(String),
    /// A proxy, and what connects to it.
    Through(Arc<(Proxy, HttpsConnector<HttpConnector>)>),
}

type Tcp = TokioIo<TcpStream>;

/// Ends when its server is left for another one.
pub struct Stream {
    #[cfg(test)]
    peer: Option<std::net::SocketAddr>,
    link: TokioIo<wire::Stream>,
    /// The other end is a proxy that takes requests with whole URLs.
    is_forwarded: bool,
    left: Option<oneshot::Receiver<()>>,
    is_left: bool,
}

impl From<Tcp> for Stream {
    fn from(tcp: Tcp) -> Self {
        Self {
            #[cfg(test)]
            peer: tcp.inner().peer_addr().ok(),
            link: TokioIo::new(Box::new(tcp.into_inner())),
            is_forwarded: false,
            left: None,
            is_left: false,
        }
    }
}

impl Read for Stream {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, buffer: ReadBufCursor<'_>) -> Poll<io::Result<()>> {
        if !self.is_left {
            self.is_left = self.left.as_mut().is_some_and(|left| Pin::new(left).poll(context).is_ready());
        }
        if self.is_left {
            return Poll::Ready(Err(io::Error::new(io::ErrorKind::ConnectionAborted, "switched to another API server")));
        }
        Pin::new(&mut self.link).poll_read(context, buffer)
    }
}

impl Write for Stream {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.link).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.link).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.link).poll_shutdown(context)
    }

    fn is_write_vectored(&self) -> bool {
        self.link.is_write_vectored()
    }

    fn poll_write_vectored(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[io::IoSlice<'_>]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.link).poll_write_vectored(context, bytes)
    }
}

impl Connection for Stream {
    fn connected(&self) -> Connected {
        Connected::new().proxy(self.is_forwarded)
    }
}

async fn connect_through(
    proxy: &Proxy,
    mut connector: HttpsConnector<HttpConnector>,
    server: &Uri,
) -> Result<wire::Stream, outbound::Cause> {
    // Only the text is kept: as a source, the error would be mistaken for the server's.
    let stream = connector.call(proxy.address().clone()).await.map_err(|error| {
        let address = proxy.address().authority().map_or("", |authority| authority.as_str());
        outbound::Cause::Proxy(format!("{address}: {}", outbound::Cause::of(&*error)))
    })?;
    proxy.handshake(Box::new(TokioIo::new(stream)), server).await
}

impl Service<Uri> for Dialer {
    type Response = Stream;
    type Error = BoxError;
    type Future = Pin<Box<dyn Future<Output = Result<Stream, BoxError>> + Send>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        self.tcp.poll_ready(context).map_err(Into::into)
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let Self { tcp, way } = self.clone();
        Box::pin(async move {
            match (way, of(&uri.to_string())) {
                (Way::Through(through), _) => {
                    let (proxy, connector) = &*through;
                    let link = TokioIo::new(connect_through(proxy, connector.clone(), &uri).boxed().await?);
                    Ok(Stream {
                        #[cfg(test)]
                        peer: None,
                        link,
                        is_forwarded: proxy.forwards(&uri),
                        left: None,
                        is_left: false,
                    })
                }
                (Way::Only(address), _) => Ok(tcp.oneshot(at(&uri, &address)?).await?.into()),
                (Way::Any, Some(servers)) => loop {
                    tokio::select! {
                        connected = servers.connect(tcp.clone(), &uri) => break connected,
                        () = servers.switched.notified() => {}
                    }
                },
                (Way::Any, None) => Ok(tcp.oneshot(uri).await?.into()),
            }
        })
    }
}

fn at(named: &Uri, address: &str) -> Result<Uri, BoxError> {
    Ok(format!("{}://{address}", named.scheme_str().unwrap_or("https")).parse()?)
}

impl Servers {
    async fn connect(&self, mut tcp: HttpConnector, named: &Uri) -> Result<Stream, BoxError> {
        // One whose machine is gone takes its connections with it, without a word: the others are there to go on with at once.
        tcp.set_keepalive(Some(Duration::from_secs(3)));
        tcp.set_keepalive_interval(Some(Duration::from_secs(1)));
        tcp.set_tcp_user_timeout(Some(Duration::from_secs(6)));
        let addresses = self.addresses.read().clone();
        let mut last: BoxError = io::Error::from(io::ErrorKind::NotFound).into();
        for address in &addresses {
            match tokio::time::timeout(CONNECT, tcp.clone().oneshot(at(named, address)?)).await {
                Ok(Ok(stream)) => {
                    self.prefer(address);
                    return Ok(self.guard(stream, address));
                }
                Ok(Err(error)) => last = error.into(),
                Err(late) => last = late.into(),
            }
            tracing::debug!(server = address, error = %last, "cannot connect to an API server; trying the next");
        }
        Err(last)
    }

    fn guard(&self, tcp: Tcp, address: &str) -> Stream {
        let (sender, left) = oneshot::channel();
        let mut open = self.open.lock();
        open.retain(|(_, sender)| !sender.is_closed());
        open.push((address.to_owned(), sender));
        Stream { left: Some(left), ..tcp.into() }
    }

    fn prefer(&self, address: &str) {
        if self.addresses.read().first().is_some_and(|first| first == address) {
            return;
        }
        let mut addresses = self.addresses.write();
        if let Some(place) = addresses.iter().position(|known| known == address) {
            tracing::info!(server = address, "using another API server");
            addresses.rotate_left(place);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use hyper::rt::ReadBuf;

    use super::*;

    async fn connect(url: &str) -> Stream {
        Dialer { tcp: HttpConnector::new(), way: Way::Any }.oneshot(url.parse().unwrap()).await.unwrap()
    }

    fn met(stream: &Stream) -> String {
        stream.peer.unwrap().to_string()
    }

    fn listeners() -> ([TcpListener; 2], [String; 2]) {
        let listeners = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
        let addresses = [0, 1].map(|n| listeners[n].local_addr().unwrap().to_string());
        (listeners, addresses)
    }

    #[tokio::test]
    async fn who_is_gone_is_replaced_by_another() {
        let ([first, _second], [one, two]) = listeners();
        // A name that only these servers have.
        let url = "http://cluster.invalid:6443";
        know(url, std::slice::from_ref(&one));
        know(url, &[two.clone(), one.clone()]);
        assert_eq!(met(&connect(url).await), one, "it stays with the one that it has");
        drop(first);
        assert_eq!(met(&connect(url).await), two);
        know(url, &[one, two.clone()]);
        assert_eq!(met(&connect(url).await), two);
    }

    #[tokio::test]
    async fn a_server_on_a_dead_host_is_left_unless_it_is_the_last() {
        let listeners = ["127.0.0.1:0", "127.0.0.2:0"].map(|address| TcpListener::bind(address).unwrap());
        let [one, two] = listeners.each_ref().map(|listener| listener.local_addr().unwrap());
        let url = "http://dead.invalid:6443";
        know(url, &[one.to_string()]);
        know(url, &[one.to_string(), two.to_string()]);
        let mut left = connect(url).await.left.unwrap();
        avoid(url, &|_| true);
        assert_eq!(left.try_recv(), Err(oneshot::error::TryRecvError::Empty));
        avoid(url, &|host| host == one.ip());
        assert_eq!((left.try_recv(), connect(url).await.peer), (Err(oneshot::error::TryRecvError::Closed), Some(two)));
    }

    #[tokio::test]
    async fn who_is_not_ready_is_left() {
        let (_listeners, [one, two]) = listeners();
        let url = "http://unready.invalid:6443";
        know(url, std::slice::from_ref(&one));
        know(url, &[one.clone(), two.clone()]);
        let mut stream = connect(url).await;
        let mut read = async || {
            let mut bytes = [0; 8];
            let mut buffer = ReadBuf::new(&mut bytes);
            let reading = std::future::poll_fn(|context| Pin::new(&mut stream).poll_read(context, buffer.unfilled()));
            tokio::time::timeout(Duration::from_millis(50), reading).await
        };
        // While no other one is ready there is nothing to win.
        settle(url, |_| async { false }).await;
        settle(url, |address| std::future::ready(address == one)).await;
        assert!(read().await.is_err(), "it is open");
        settle(url, |address| std::future::ready(address == two)).await;
        assert!(read().await.unwrap().is_err() && read().await.unwrap().is_err(), "it ends");
        assert_eq!(met(&connect(url).await), two);
    }

    #[tokio::test]
    async fn readiness_is_asked_of_the_server_itself() {
        use tokio::io::{AsyncReadExt, AsyncWriteExt};
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let answers = async {
            for status in ["200 OK", "403 Forbidden", "500 Internal Server Error"] {
                let (mut stream, _) = listener.accept().await.unwrap();
                let length = stream.read(&mut [0; 1000]).await.unwrap();
                assert!(length > 0);
                let answer = format!("HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: 0\r\n\r\n");
                stream.write_all(answer.as_bytes()).await.unwrap();
            }
        };
        let client = pinned(Config::new("http://elsewhere.invalid:1".parse().unwrap()), address).unwrap();
        let asks = async { [is_ready(&client).await, is_ready(&client).await, is_ready(&client).await] };
        assert_eq!(futures::future::join(answers, asks).await.1, [true, true, false]);
    }
}

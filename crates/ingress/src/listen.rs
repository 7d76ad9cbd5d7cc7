//! Connections from outside: HTTP/1.1 and HTTP/2, with and without TLS, and those that go on to pods whole. Limits keep slow and idle ones from using up the machine.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use base::{CoreRuntimes, Tasks};
use connections::{Budget, Connection, Pool, TrackedBody};
use hashbrown::HashMap;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use pki::tls::ClientAuth;
use rustix::net::sockopt;
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio_rustls::TlsAcceptor;

use crate::certificates::AtPort;
use crate::forward::{Downstream, forward};
use crate::lenient::Lenient;
use crate::nginx::ClientCertificate;
use crate::routes::Mode;
use crate::state::State;
use crate::supervised::Spawner;
use crate::upstream::{MAX_HEADER_COUNT, MAX_HEADERS};
use crate::{Error, datagrams, proxy_protocol, stream};

/// Ends an idle connection that has not finished its graceful shutdown.
const IDLE_TIMEOUT: Duration = Duration::from_secs(300);
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// A client has so long for the head of a request, the time between two requests included.
const HEAD_TIMEOUT: Duration = Duration::from_secs(75);
const PING_EVERY: Duration = Duration::from_secs(30);

/// What comes in at a port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Traffic {
    Http,
    /// HTTPS, and other protocols inside TLS.
    Tls,
    Tcp,
    Udp,
}

/// A port; TCP and UDP have their own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Gate {
    pub port: u16,
    pub is_udp: bool,
}

impl Traffic {
    pub fn at(self, port: u16) -> Gate {
        Gate { port, is_udp: self == Self::Udp }
    }
}

/// The open ports: two for Ingresses, and those that Gateways ask for.
pub struct Ports {
    state: Arc<State>,
    tasks: Tasks,
    pool: Pool,
    /// Separate from `pool`: UDP source addresses can be forged, and must not evict TCP connections.
    udp_sessions: Pool,
    runtimes: CoreRuntimes,
    address: IpAddr,
    /// Where datagrams are taken: an answer has to leave from the address that was asked.
    own: Vec<IpAddr>,
    /// What they are for, and what ends them; nothing ends Ingresses' own.
    open: HashMap<Gate, (Traffic, Option<Tasks>)>,
}

impl Ports {
    /// `address`: where further ports are opened. `reached_at`: all of this machine's, if it stands for all.
    pub fn open(
        address: IpAddr,
        reached_at: &[IpAddr],
        http: TcpListener,
        https: TcpListener,
        state: &Arc<State>,
        tasks: &Tasks,
    ) -> Result<Self, Error> {
        let budget = Budget::of_process();
        let [pool, udp_sessions] = [budget.ingress_clients, budget.ingress_udp_sessions].map(|limit| Pool::new(limit, 0, IDLE_TIMEOUT));
        let own = if address.is_unspecified() { reached_at.to_vec() } else { vec![address] };
        let runtimes = CoreRuntimes::new("ingress", tasks).map_err(Error::Threads)?;
        let mut open_ports =
            Self { state: state.clone(), tasks: tasks.clone(), pool, udp_sessions, runtimes, address, own, open: HashMap::new() };
        for (listener, traffic) in [(http, Traffic::Http), (https, Traffic::Tls)] {
            let context = open_ports.context(&listener, traffic, true)?;
            open_ports.open.insert(traffic.at(context.port), (traffic, None));
            tasks.spawn_critical("ingress", accept(listener, context));
        }
        Ok(open_ports)
    }

    fn context(&self, listener: &TcpListener, traffic: Traffic, has_ingresses: bool) -> Result<ListenerContext, Error> {
        let port = listener.local_addr().map_or(0, |address| address.port());
        // Connections inherit it. Nothing else ends a WebSocket or a TCPRoute's connection whose client has vanished.
        let probed = sockopt::set_socket_keepalive(listener, true).and_then(|()| sockopt::set_tcp_keepidle(listener, HEAD_TIMEOUT));
        probed.map_err(|cause| Error::Port { port, cause: cause.into() })?;
        let certificates = Arc::new(AtPort { port, all: self.state.certificates.clone() });
        let acceptor = |clients| pki::tls::server_config(certificates.clone(), clients).map(|config| TlsAcceptor::from(Arc::new(config)));
        let tls = if traffic == Traffic::Tls { Some([acceptor(ClientAuth::None)?, acceptor(ClientAuth::Request)?]) } else { None };
        let is_whole = traffic == Traffic::Tcp;
        let (state, pool, runtimes, spawner) = (self.state.clone(), self.pool.clone(), self.runtimes.clone(), Spawner::new(&self.tasks));
        Ok(ListenerContext { port, tls, is_whole, has_ingresses, state, pool, runtimes, spawner })
    }

    /// Opens what Gateways want and closes what none wants any more. Says what cannot be.
    pub async fn set(&mut self, wanted: &BTreeMap<Gate, Traffic>) -> HashMap<Gate, String> {
        let unwanted = self.open.extract_if(|gate, (traffic, tasks)| tasks.is_some() && wanted.get(gate) != Some(traffic));
        for tasks in unwanted.filter_map(|(_, (_, tasks))| tasks).collect::<Vec<_>>() {
            // The port may be reopened below for another protocol.
            tasks.stop();
            tasks.join().await;
        }
        let mut refused = HashMap::new();
        for (gate, traffic) in wanted {
            match self.open.get(gate) {
                Some((present, _)) if present == traffic => {}
                Some((present, _)) => {
                    let protocol = if *present == Traffic::Tls { "HTTPS" } else { "HTTP" };
                    refused.insert(*gate, format!("port {} is open for {protocol}", gate.port));
                }
                None => {
                    if let Err(error) = self.add(*gate, *traffic).await {
                        refused.insert(*gate, error.to_string());
                    }
                }
            }
        }
        refused
    }

    async fn add(&mut self, gate: Gate, traffic: Traffic) -> Result<(), Error> {
        let (port, tasks) = (gate.port, self.tasks.child());
        let fault = |cause| Error::Port { port, cause };
        if traffic == Traffic::Udp {
            let mut sockets = Vec::new();
            for address in &self.own {
                sockets.push(UdpSocket::bind((*address, port)).await.map_err(fault)?);
            }
            for socket in sockets {
                let port = datagrams::Port::new(socket, gate, &self.state, &self.udp_sessions, &tasks);
                tasks.spawn_critical("gateway-port", port.serve());
            }
        } else {
            let listener = base::address::listen(SocketAddr::new(self.address, port)).await.map_err(fault)?;
            let context = self.context(&listener, traffic, false)?;
            tasks.spawn_critical("gateway-port", accept(listener, context));
        }
        self.open.insert(gate, (traffic, Some(tasks)));
        Ok(())
    }
}

/// What a connection needs.
#[derive(Clone)]
struct ListenerContext {
    port: u16,
    /// The second one requests a client certificate.
    tls: Option<[TlsAcceptor; 2]>,
    /// Connections go on to pods as they are.
    is_whole: bool,
    has_ingresses: bool,
    state: Arc<State>,
    pool: Pool,
    /// A connection stays on one, with those to pods that it needs.
    runtimes: CoreRuntimes,
    /// Connections outlive their port.
    spawner: Spawner,
}

async fn accept(listener: TcpListener, context: ListenerContext) {
    loop {
        let (stream, peer, slot) = context.pool.accept(&listener).await;
        if let Err(error) = stream.into_std().and_then(|stream| context.begin(stream, peer, slot)) {
            tracing::warn!(%error, "cannot accept a connection");
        }
    }
}

impl ListenerContext {
    /// A connection to a Gateway's own address sees only that Gateway. DNAT has replaced the address by the node's.
    fn for_destination(&self, stream: &std::net::TcpStream) -> Self {
        let original = || {
            let ipv4 = sockopt::ip_original_dst(stream).map(SocketAddr::V4);
            ipv4.or_else(|_| sockopt::ipv6_original_dst(stream).map(SocketAddr::V6)).ok()
        };
        let gateways = self.state.gateways.read();
        let gateway = (!gateways.is_empty()).then(original).flatten().and_then(|address| gateways.get(&address.ip()));
        let Some(state) = gateway else { return self.clone() };
        let with_own_certificates = |acceptor: TlsAcceptor| {
            let mut config = (**acceptor.config()).clone();
            config.cert_resolver = Arc::new(AtPort { port: self.port, all: state.certificates.clone() });
            TlsAcceptor::from(Arc::new(config))
        };
        Self {
            tls: self.tls.clone().map(|both| both.map(with_own_certificates)),
            has_ingresses: false,
            state: state.clone(),
            ..self.clone()
        }
    }

    /// Serves a connection on the next runtime.
    fn begin(&self, stream: std::net::TcpStream, peer: SocketAddr, slot: Connection) -> std::io::Result<()> {
        let _runtime = self.runtimes.enter();
        let (own, stream) = (self.for_destination(&stream), TcpStream::from_std(stream)?);
        self.spawner.spawn(async move {
            if let Ok(Err(error)) = slot.run(Box::pin(connection(stream, peer, &slot, own))).await {
                tracing::debug!(%peer, error, "a connection ended");
            }
        });
        Ok(())
    }
}

async fn connection(mut stream: TcpStream, peer: SocketAddr, slot: &Connection, context: ListenerContext) -> Result<(), String> {
    let ListenerContext { port, has_ingresses, .. } = context;
    let mut downstream = Downstream::new(slot.clone(), context.spawner, peer.ip(), port, context.tls.is_some(), has_ingresses);
    if context.is_whole {
        let way = context.state.view.read().way(Traffic::Tcp.at(port))?;
        let _active = slot.activate();
        return way.pass(stream).await;
    }
    if has_ingresses && context.state.view.read().accepts_proxy_protocol {
        let header = async { proxy_protocol::read(&mut stream, peer.ip()).await.map_err(|error| format!("PROXY protocol: {error}")) };
        downstream.proxied = in_time(header).await?;
    }
    let Some([acceptor, mutual]) = context.tls else { return serve(Box::new(stream), downstream, context.state).await };
    // No view is held across an await: a connection may outlive thousands of them.
    let view = || context.state.view.read().clone();
    let mut is_mutual = false;
    if view().routes.has_streams(port) || (has_ingresses && view().routes.needs_server_name()) {
        let name = in_time(stream::server_name(&stream)).await?;
        let found =
            view().passthrough(&name, peer.ip(), downstream.proxied).filter(|_| has_ingresses).or_else(|| view().way_of_name(&name, port));
        is_mutual = has_ingresses && view().routes.requests_certificate(&name);
        let _active = slot.activate();
        match found {
            Some((Mode::Passthrough, way)) => return way?.pass(stream).await,
            Some((_, way)) => return way?.pass(in_time(stream::accept(&acceptor, stream)).await?).await,
            None => {}
        }
    }
    let acceptor = if is_mutual { mutual } else { acceptor };
    let stream = in_time(async { acceptor.accept(stream).await.map_err(|error| format!("TLS: {error}")) }).await?;
    downstream.certificate = is_mutual.then(|| ClientCertificate::of(stream.get_ref().1));
    serve(Box::new(stream), downstream, context.state).await
}

/// A handshake, or a part of one.
async fn in_time<T>(work: impl Future<Output = Result<T, String>>) -> Result<T, String> {
    tokio::time::timeout(HANDSHAKE_TIMEOUT, work).await.map_err(|_| "the handshake took too long".to_owned())?
}

async fn serve(stream: wire::Stream, downstream: Downstream, state: Arc<State>) -> Result<(), String> {
    let shared = Arc::new((state, downstream));
    let service = service_fn(|request| {
        let (shared, active) = (shared.clone(), shared.1.connection.activate());
        async move { Ok::<_, Infallible>(forward(&shared.0, &shared.1, request).await.map(|body| TrackedBody::new(body, active))) }
    });
    let mut builder = Builder::new(shared.1.spawner.clone());
    builder.http1().timer(TokioTimer::new()).header_read_timeout(HEAD_TIMEOUT).preserve_header_case(true).max_headers(MAX_HEADER_COUNT);
    builder.http2().timer(TokioTimer::new()).max_concurrent_streams(250).max_header_list_size(MAX_HEADERS).keep_alive_interval(PING_EVERY);
    let mut served = pin!(builder.serve_connection_with_upgrades(TokioIo::new(Lenient::new(stream)), service));
    // hyper's own timeout covers neither HTTP/2 nor a client that has sent nothing.
    tokio::select! {
        outcome = &mut served => return outcome.map_err(|error| error.to_string()),
        () = shared.1.connection.idle_for(HEAD_TIMEOUT) => {}
    }
    served.as_mut().graceful_shutdown();
    served.await.map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use serde_json::{Value, json};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;
    use crate::action::{Action, Filters, Share};
    use crate::routes::{Attachment, Backend, Entry, Matcher, PathMatch, Port, Route, Routes};
    use crate::state::View;
    use crate::targets::Targets;

    const LOCAL: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

    fn of<T: serde::de::DeserializeOwned>(value: Value) -> T {
        serde_json::from_value(value).unwrap()
    }

    /// Answers with its name and what it heard.
    async fn pod(name: &'static str) -> u16 {
        let stream = TcpListener::bind((LOCAL, 0)).await.unwrap();
        let port = stream.local_addr().unwrap().port();
        let datagrams = UdpSocket::bind((LOCAL, port)).await.unwrap();
        tokio::spawn(async move {
            let (mut buffer, mut other) = ([0; 2000], [0; 2000]);
            loop {
                tokio::select! {
                    Ok((mut stream, _)) = stream.accept() => {
                        let length = stream.read(&mut buffer).await.unwrap();
                        stream.write_all(&[name.as_bytes(), &buffer[..length]].concat()).await.unwrap();
                    }
                    Ok((length, peer)) = datagrams.recv_from(&mut other) => {
                        datagrams.send_to(&[name.as_bytes(), &other[..length]].concat(), peer).await.unwrap();
                    }
                }
            }
        });
        port
    }

    /// All that comes in at a port of TCP or UDP, or asks for a.com, goes to this pod.
    fn view(port: u16, pod: u16) -> View {
        let ports = json!([{"name": "tcp", "port": 53}, {"name": "udp", "port": 53, "protocol": "UDP"}]);
        let service = of(json!({"metadata": {}, "spec": {"ports": ports}}));
        let ports = json!([{"name": "tcp", "port": pod}, {"name": "udp", "port": pod}]);
        let slice = json!({"metadata": {}, "addressType": "IPv4", "endpoints": [{"addresses": [LOCAL]}], "ports": ports});
        let slices = [Arc::new(of(slice))];
        let mut view = View::default();
        let mut to = |port: Port| {
            let backend = Backend { namespace: "n".into(), service: "dns".into(), port };
            view.targets.insert(backend.clone(), Targets::new(&service, &backend.port, &slices, &Default::default()).unwrap());
            Arc::new(Action { shares: vec![Share { backend: Ok(backend), weight: 1, filters: Filters::default() }], ..Action::default() })
        };
        let (tcp, udp) = (to(Port::Number(53)), to(Port::Datagrams(53)));
        let matcher = Arc::new(Matcher::path(PathMatch::Prefix("/".into())));
        let route = Route::new("n", Attachment::TlsListener(port + 1, "a.com".into()), matcher, tcp.clone());
        let entry = Entry { age: (None, String::new(), String::new()), host: "a.com".into(), route };
        let mut listeners = crate::routes::Listeners::default();
        listeners.push("a.com", "n", Mode::Passthrough);
        view.routes = Routes::new(&[], vec![entry], HashMap::from([(port + 1, listeners)]), Arc::default());
        view.whole = HashMap::from([(Traffic::Tcp.at(port), tcp), (Traffic::Udp.at(port), udp)]);
        view
    }

    #[tokio::test(start_paused = true)]
    async fn who_says_nothing_loses_his_place() {
        let (_client, stream) = tokio::io::duplex(100);
        let (slot, spawner) = (Pool::new(1, 0, IDLE_TIMEOUT).admit(LOCAL, 80), Spawner::new(&Tasks::new()));
        let served = serve(
            Box::new(stream),
            Downstream::new(slot, spawner, LOCAL, 80, false, true),
            Arc::new(State::new(&crate::Options::default()).unwrap()),
        );
        assert!(tokio::time::timeout(HEAD_TIMEOUT * 2, served).await.is_ok());
    }

    #[tokio::test]
    async fn what_goes_on_whole() {
        let tasks = Tasks::new();
        let state = Arc::new(State::new(&crate::Options::default()).unwrap());
        let listener = async || TcpListener::bind((LOCAL, 0)).await.unwrap();
        let (http, https) = (listener().await, listener().await);
        let taken = http.local_addr().unwrap().port();
        let mut open_ports = Ports::open(LOCAL, &[], http, https, &state, &tasks).unwrap();
        // The next one is needed too, and may be that of somebody's connection.
        let port = loop {
            let port = listener().await.local_addr().unwrap().port();
            if TcpListener::bind((LOCAL, port + 1)).await.is_ok() {
                break port;
            }
        };
        let wanted = [(Traffic::Tcp, port), (Traffic::Udp, port), (Traffic::Tls, port + 1), (Traffic::Tcp, taken)];
        let refused = open_ports.set(&wanted.map(|(traffic, port)| (traffic.at(port), traffic)).into()).await;
        assert_eq!(refused.into_iter().collect::<Vec<_>>(), [(Traffic::Tcp.at(taken), format!("port {taken} is open for HTTP"))]);
        *state.view.write() = Arc::new(view(port, pod("one:").await));

        let mut answer = String::new();
        let mut stream = TcpStream::connect((LOCAL, port)).await.unwrap();
        stream.write_all(b"hello").await.unwrap();
        stream.read_to_string(&mut answer).await.unwrap();
        assert_eq!(answer, "one:hello");

        // A pod that ends TLS itself gets the hello as it was sent.
        let connector = tokio_rustls::TlsConnector::from(Arc::new(pki::tls::unverified_client_config(None).unwrap()));
        let stream = TcpStream::connect((LOCAL, port + 1)).await.unwrap();
        let refused = connector.connect("a.com".try_into().unwrap(), stream).await.unwrap_err().to_string();
        assert!(refused.contains("corrupt message"), "no TLS begins with one: {refused}");

        let client = UdpSocket::bind((LOCAL, 0)).await.unwrap();
        client.connect((LOCAL, port)).await.unwrap();
        for name in ["one:", "two:"] {
            let mut buffer = [0; 100];
            client.send(b"hello").await.unwrap();
            let length = client.recv(&mut buffer).await.unwrap();
            assert_eq!(&buffer[..length], format!("{name}hello").as_bytes());
            // Whoever spoke to a pod that has left goes on with another one.
            *state.view.write() = Arc::new(view(port, pod("two:").await));
        }
        tasks.stop();
    }
}

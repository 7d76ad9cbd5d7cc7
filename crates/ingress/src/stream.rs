//! Connections that go on to a pod whole, by their port or by the name that their TLS asks for: TCPRoutes and TLSRoutes of the Gateway API.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use rustls::server::Acceptor;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use crate::action::Action;
use crate::identity::{self, Identity};
use crate::listen::Gate;
use crate::pool::Secured;
use crate::proxy_protocol::Proxied;
use crate::routes::Mode;
use crate::state::View;
use crate::upstream::{ATTEMPTS, CONNECT_TIMEOUT};

/// Longer than any hello that is sent.
const MAX_HELLO: usize = 16 * 1024;
pub const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The name that a client asks for, empty for none. Takes nothing out of the connection.
pub async fn server_name(stream: &TcpStream) -> Result<String, String> {
    let mut buffer = vec![0; MAX_HELLO];
    loop {
        let length = stream.peek(&mut buffer).await.map_err(|error| error.to_string())?;
        if length == 0 {
            return Err("the connection closed before the TLS ClientHello".into());
        }
        let (mut rest, mut acceptor) = (&buffer[..length], Acceptor::default());
        while !rest.is_empty() {
            acceptor.read_tls(&mut rest).map_err(|error| error.to_string())?;
            match acceptor.accept() {
                Ok(Some(accepted)) => return Ok(accepted.client_hello().server_name().unwrap_or_default().to_ascii_lowercase()),
                Ok(None) => {}
                Err((error, _)) => return Err(format!("TLS: {error}")),
            }
        }
        if length == MAX_HELLO {
            return Err("the TLS ClientHello is too long".into());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Ends TLS here. What is spoken inside is between client and pod.
pub async fn accept(acceptor: &TlsAcceptor, stream: TcpStream) -> Result<TlsStream<TcpStream>, String> {
    let mut config = (**acceptor.config()).clone();
    config.alpn_protocols.clear();
    TlsAcceptor::from(Arc::new(config)).accept(stream).await.map_err(|error| format!("TLS: {error}"))
}

/// The pods that a connection may go on to, the one whose turn it is first.
pub struct Way {
    pub pods: Vec<SocketAddr>,
    /// Where they have to prove who they are.
    secured: Option<Secured>,
    identity: Option<Arc<Identity>>,
}

impl View {
    /// For what comes in at a port of a Gateway for TCP or UDP.
    pub fn way(&self, gate: Gate) -> Result<Way, String> {
        self.way_of(self.whole.get(&gate).map(|action| &**action), true)
    }

    /// For a connection whose TLS asks for this name; `None` if it brings requests.
    pub fn way_of_name(&self, name: &str, port: u16) -> Option<(Mode, Result<Way, String>)> {
        let (mode, route) = self.routes.stream(name, port)?;
        Some((mode, self.way_of(route.map(|route| &*route.action), mode != Mode::Passthrough)))
    }

    /// For a host of an Ingress with `ssl-passthrough`.
    pub fn passthrough(&self, name: &str, peer: IpAddr, proxied: Option<Proxied>) -> Option<(Mode, Result<Way, String>)> {
        let action = self.routes.passthrough(name)?;
        let is_allowed = action.location.as_ref().is_some_and(|location| location.allows_passthrough(peer, proxied));
        Some((Mode::Passthrough, if is_allowed { self.way_of(Some(action), false) } else { Err("the client is not allowed".into()) }))
    }

    /// `is_bare`: clients do not speak TLS with the pods themselves.
    fn way_of(&self, action: Option<&Action>, is_bare: bool) -> Result<Way, String> {
        let share = action.and_then(Action::share).ok_or("there is no backend for it")?;
        let backend = share.backend.as_ref().map_err(|_| "its backend does not exist")?;
        let targets = self.targets.get(backend).ok_or("its backend does not exist")?;
        let secured = match targets.secured.as_ref().filter(|_| is_bare) {
            None => None,
            Some(None) => return Err("its Service cannot be verified: see its BackendTLSPolicy".into()),
            Some(Some(backends)) => backends.secured.clone(),
        };
        let identity = action.and_then(|action| action.location.as_ref()?.policy.global.as_ref()).map(|_| self.identity.clone());
        Ok(Way { pods: targets.in_turn().take(ATTEMPTS).collect(), secured, identity })
    }
}

impl Way {
    /// Connects the client with a pod until either ends.
    pub async fn pass<S: AsyncRead + AsyncWrite + Unpin>(self, client: S) -> Result<(), String> {
        for address in self.pods {
            let Ok(Ok(server)) = tokio::time::timeout(CONNECT_TIMEOUT, identity::connect(address, self.identity.as_deref())).await else {
                continue;
            };
            server.set_nodelay(true).map_err(|error| error.to_string())?;
            let Some(Secured { connector, name }) = self.secured else { return join(client, server).await };
            let server = tokio::time::timeout(CONNECT_TIMEOUT, connector.connect(name, server)).await;
            let server = server.map_err(|_| "a pod's TLS handshake took too long".to_owned())?;
            return join(client, server.map_err(|error| format!("TLS of the pod: {error}"))?).await;
        }
        Err("no pod of its Service can be reached".into())
    }
}

async fn join(mut client: impl AsyncRead + AsyncWrite + Unpin, mut server: impl AsyncRead + AsyncWrite + Unpin) -> Result<(), String> {
    tokio::io::copy_bidirectional(&mut client, &mut server).await.map(drop).map_err(|error| error.to_string())
}

//! Opens connections to one server: finds its address, then speaks TLS with it.

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use http::Uri;
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper_util::client::legacy::connect::{Connected, Connection};
use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use rustls_pki_types::ServerName;

use super::{Destination, Peer, Trust, tls};
use crate::Objects;
use crate::egress::{self, Egress, Network};
use crate::proxying::endpoints;

const DIAL_TIMEOUT: Duration = Duration::from_secs(30);
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, thiserror::Error)]
pub enum DialError {
    #[error("{0}")]
    Address(String),
    #[error("dial tcp {address}: {cause}")]
    Tcp { address: String, cause: String },
    #[error("{0}")]
    Tls(String),
}

#[derive(Clone)]
pub struct Dialer {
    objects: Objects,
    egress: Arc<Egress>,
    place: Destination,
    name: ServerName<'static>,
    /// `None`: nothing is encrypted.
    tls: Option<Arc<ClientConfig>>,
}

impl Dialer {
    pub fn new(objects: Objects, egress: Arc<Egress>, peer: &Peer) -> Result<Self, String> {
        let name = peer.place.server_name();
        let name = ServerName::try_from(name.clone()).map_err(|_| format!("{name:?} is not a valid hostname"))?;
        let tls = if peer.trust == Trust::Plain { None } else { Some(tls::config(&peer.trust, peer.identity.as_deref())?) };
        Ok(Self { objects, egress, place: peer.place.clone(), name, tls })
    }

    async fn dial(self) -> Result<Stream, DialError> {
        let (network, (host, port)) = match &self.place {
            Destination::Host { host, port } => (Network::ControlPlane, (host.trim_matches(['[', ']']).to_owned(), *port)),
            Destination::By { network, host, port } => (*network, (host.trim_matches(['[', ']']).to_owned(), *port)),
            Destination::Service { namespace, name, port } => (Network::Cluster, address(&self.objects, namespace, name, *port)?),
        };
        let address = if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
        let failed = |cause: String| DialError::Tcp { address: address.clone(), cause };
        let connected = tokio::time::timeout(DIAL_TIMEOUT, self.egress.connect(network, &host, port)).await;
        let stream = connected.map_err(|_| failed("i/o timeout".into()))?.map_err(|error| failed(in_gos_words(&error)))?;
        let Some(tls) = self.tls else { return Ok(Stream(TokioIo::new(stream))) };
        let handshake = tokio_rustls::TlsConnector::from(tls).connect(self.name, stream);
        let secured = tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake).await;
        let stream = secured.map_err(|_| DialError::Tls("net/http: TLS handshake timeout".into()))?;
        Ok(Stream(TokioIo::new(Box::new(stream.map_err(|error| DialError::Tls(distrust(&error)))?))))
    }
}

/// One of the service's pods; else its own address, behind which this machine's kube-proxy knows who answers.
fn address(objects: &Objects, namespace: &str, name: &str, port: u16) -> Result<(String, u16), DialError> {
    let refused = match endpoints::of_service(objects, Some(namespace), name, &port.to_string()) {
        Ok(found) => return Ok(found),
        Err(error) => error,
    };
    let service = objects.get::<api::core::v1::Service>(Some(namespace), name);
    let service = service.ok_or_else(|| DialError::Address(format!("service {name:?} not found")))?;
    let spec = service.spec.as_ref();
    if let Some(host) = spec.filter(|spec| spec.type_.as_deref() == Some("ExternalName")).and_then(|spec| spec.external_name.clone()) {
        return Ok((host, port));
    }
    // A selector chooses pods: where none is ready, nobody is behind the address either.
    let is_chosen = spec.is_some_and(|spec| spec.selector.as_ref().is_some_and(|selector| !selector.is_empty()));
    let own = spec.and_then(|spec| spec.cluster_ip.clone()).filter(|ip| !is_chosen && !matches!(ip.as_str(), "" | "None"));
    own.map(|ip| (ip, port)).ok_or_else(|| DialError::Address(refused.message().to_owned()))
}

fn in_gos_words(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::ConnectionRefused => "connect: connection refused".into(),
        io::ErrorKind::HostUnreachable => "connect: no route to host".into(),
        io::ErrorKind::NetworkUnreachable => "connect: network is unreachable".into(),
        io::ErrorKind::TimedOut => "i/o timeout".into(),
        _ => error.to_string(),
    }
}

/// Why the server is not believed.
fn distrust(error: &io::Error) -> String {
    use rustls::{CertificateError, Error};
    let cause = error.get_ref().and_then(|inner| inner.downcast_ref::<Error>());
    match cause {
        // An authority of the same name with another key is another one.
        Some(Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature)) => {
            "tls: failed to verify certificate: x509: certificate signed by unknown authority".into()
        }
        Some(Error::InvalidCertificate(CertificateError::Expired | CertificateError::NotValidYet)) => {
            "tls: failed to verify certificate: x509: certificate has expired or is not yet valid".into()
        }
        Some(Error::InvalidCertificate(other)) => format!("tls: failed to verify certificate: x509: {other}"),
        Some(Error::InvalidMessage(_)) => "http: server gave HTTP response to HTTPS client".into(),
        _ => error.to_string(),
    }
}

impl tower::Service<Uri> for Dialer {
    type Response = Stream;
    type Error = DialError;
    type Future = Pin<Box<dyn Future<Output = Result<Stream, DialError>> + Send>>;

    fn poll_ready(&mut self, _context: &mut Context<'_>) -> Poll<Result<(), DialError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _uri: Uri) -> Self::Future {
        Box::pin(self.clone().dial())
    }
}

/// What hyper's client wants of a connection.
pub struct Stream(TokioIo<egress::Connection>);

impl Connection for Stream {
    fn connected(&self) -> Connected {
        Connected::new()
    }
}

impl Read for Stream {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, buffer: ReadBufCursor<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(context, buffer)
    }
}

impl Write for Stream {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(context)
    }
}

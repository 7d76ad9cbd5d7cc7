//! Connections to kubelets, pods and services.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use api::StatusError;
use api::core::v1::Node;
use pki::tls::{Limits, ServingCertificate};
use rustls::ClientConfig;
use rustls::client::ResolvesClientCert;
use rustls_pki_types::ServerName;
use tokio_rustls::client::TlsStream;

use crate::egress::{Connection, Egress, Network};
use crate::options::Options;

const DIAL_TIMEOUT: Duration = Duration::from_secs(10);
const KUBELET_PORT: u16 = 10250;

/// Where a request goes on to.
#[derive(Clone)]
pub struct Target {
    pub host: String,
    pub port: u16,
    pub tls: Option<Arc<ClientConfig>>,
    pub egress: Arc<Egress>,
    /// Set for a kubelet.
    node_name: Option<String>,
}

impl Target {
    /// `host:port`, for the Host header and messages.
    pub fn authority(&self) -> String {
        if self.host.contains(':') { format!("[{}]:{}", self.host, self.port) } else { format!("{}:{}", self.host, self.port) }
    }

    pub async fn dial(&self) -> Result<Connection, StatusError> {
        let failed = |cause| StatusError::internal(format!("error dialing backend: dial tcp {}: {cause}", self.authority()));
        let Some(tls) = &self.tls else { return self.connect().await.map_err(failed) };
        let stream = match (self.handshake(tls, &self.host).await, &self.node_name) {
            (Err(error), Some(node)) if is_name_mismatch(&error) => self.handshake_by_node_name(tls, node).await.ok_or(error),
            (result, _) => result,
        };
        Ok(Box::new(stream.map_err(failed)?))
    }

    async fn connect(&self) -> io::Result<Connection> {
        let connect = self.egress.connect(Network::Cluster, &self.host, self.port);
        tokio::time::timeout(DIAL_TIMEOUT, connect).await.map_err(|_| io::Error::other("i/o timeout"))?.map_err(io::Error::other)
    }

    async fn handshake(&self, tls: &Arc<ClientConfig>, name: &str) -> io::Result<TlsStream<Connection>> {
        let name = ServerName::try_from(name.to_owned()).map_err(io::Error::other)?;
        let handshake = tokio_rustls::TlsConnector::from(tls.clone()).connect(name, self.connect().await?);
        tokio::time::timeout(DIAL_TIMEOUT, handshake).await.map_err(|_| io::Error::other("TLS handshake timeout"))?
    }

    /// A worker at a control plane's former address gets no certificate for it, because nodes would trust that as an API server's.
    async fn handshake_by_node_name(&self, tls: &Arc<ClientConfig>, node: &str) -> Option<TlsStream<Connection>> {
        let stream = self.handshake(tls, node).await.ok()?;
        let certificate = pki::Certificate::from_der(stream.get_ref().1.peer_certificates()?.first()?.clone()).ok()?;
        (certificate.common_name.strip_prefix("system:node:") == Some(node)).then_some(stream)
    }
}

fn is_name_mismatch(error: &io::Error) -> bool {
    use rustls::CertificateError::{NotValidForName, NotValidForNameContext};
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref());
    matches!(cause, Some(rustls::Error::InvalidCertificate(NotValidForName | NotValidForNameContext { .. })))
}

/// How kubelets are reached.
pub struct Kubelets {
    tls: Arc<ClientConfig>,
    /// What is shown to them.
    identity: Option<Arc<ServingCertificate>>,
    /// For proxies to `https:` ports of pods and services: nothing is verified, as upstream.
    pub unverified: Arc<ClientConfig>,
    address_types: Vec<String>,
    egress: Arc<Egress>,
}

impl Kubelets {
    pub fn new(options: &Options, egress: Arc<Egress>) -> Result<Self, String> {
        let read = |path: &Path| std::fs::read_to_string(path).map_err(|cause| format!("{}: {cause}", path.display()));
        let identity = match (&options.kubelet_client_certificate, &options.kubelet_client_key) {
            (Some(certificate), Some(key)) => {
                Some(ServingCertificate::load(certificate, key).map_err(|e| format!("--kubelet-client-certificate: {e}"))?)
            }
            (None, None) => None,
            _ => return Err("--kubelet-client-certificate and --kubelet-client-key must be set together".into()),
        };
        let shown = identity.clone().map(|identity| identity as Arc<dyn ResolvesClientCert>);
        // Upstream's default is none: kubelets serve with certificates that they signed themselves.
        let authority = options.kubelet_certificate_authority.as_deref().map(read).transpose()?;
        let tls =
            Limits::default().client_config(authority.as_deref(), shown).map_err(|e| format!("--kubelet-certificate-authority: {e}"))?;
        let unverified = pki::tls::unverified_client_config(None).map_err(|e| e.to_string())?;
        Ok(Self {
            tls: Arc::new(tls),
            identity,
            unverified: Arc::new(unverified),
            address_types: options.kubelet_preferred_address_types.clone(),
            egress,
        })
    }

    /// Shows what the files hold now: they are renewed while the server runs.
    pub fn reload(&self) {
        if let Some(Err(error)) = self.identity.as_ref().map(|identity| identity.reload()) {
            tracing::warn!(%error, "cannot reload the kubelet client certificate; keeping the previous one");
        }
    }

    /// The kubelet of a node.
    pub fn target(&self, node: &Node) -> Result<Target, StatusError> {
        let status = node.status.as_ref();
        let port = status
            .and_then(|s| s.daemon_endpoints.as_ref())
            .and_then(|d| d.kubelet_endpoint.as_ref())
            .and_then(|e| u16::try_from(e.port).ok())
            .filter(|port| *port > 0);
        let target = self.reach(self.address(node)?, port.unwrap_or(KUBELET_PORT), Some(self.tls.clone()));
        Ok(Target { node_name: node.metadata.name.clone(), ..target })
    }

    /// Something else in the cluster.
    pub fn reach(&self, host: String, port: u16, tls: Option<Arc<ClientConfig>>) -> Target {
        Target { host, port, tls, egress: self.egress.clone(), node_name: None }
    }

    /// The node's address of the first preferred type that it has.
    pub fn address(&self, node: &Node) -> Result<String, StatusError> {
        let addresses = node.status.as_ref().and_then(|s| s.addresses.as_deref()).unwrap_or_default();
        let found = self.address_types.iter().find_map(|wanted| addresses.iter().find(|a| a.type_ == *wanted));
        found.map(|a| a.address.clone()).ok_or_else(|| {
            let name = node.metadata.name.as_deref().unwrap_or_default();
            StatusError::internal(format!("no preferred addresses found for node {name}; known addresses: {}", addresses.len()))
        })
    }
}

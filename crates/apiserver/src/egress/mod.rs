//! `--egress-selector-config-file`: by which way the server reaches nodes, pods and Services, and others (KEP-1281). Without it all is dialed.

mod tunnel;

use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use api::{FieldErrors, Path as Field};
use http::Uri;
use rustls::ClientConfig;
use rustls_pki_types::ServerName;
use serde::Deserialize;
use tokio::net::{TcpStream, UnixStream};

use crate::callouts::{Identity, Trust, tls};
use crate::options::file;

const FLAG: &str = "--egress-selector-config-file";

pub type Connection = wire::Stream;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Network {
    /// Nodes, pods and Services.
    Cluster,
    /// Servers that are named by their address.
    ControlPlane,
    /// No proxy, whatever is configured.
    Direct,
}

#[derive(Default)]
enum Way {
    #[default]
    Direct,
    /// A proxy that knows HTTP's `CONNECT`.
    Connect(Proxy),
    /// A konnectivity server.
    Tunnel(PathBuf),
}

enum Proxy {
    Socket(PathBuf),
    Host { host: String, port: u16, tls: Option<Arc<ClientConfig>> },
}

#[derive(Default)]
pub struct Egress {
    cluster: Way,
    control_plane: Way,
    tasks: base::Tasks,
}

impl Egress {
    pub fn load(path: Option<&Path>) -> Result<Self, String> {
        let Some(path) = path else { return Ok(Self::default()) };
        let versions = ["apiserver.k8s.io/v1beta1", "apiserver.k8s.io/v1alpha1"];
        let document: Document = file::load(FLAG, path, "EgressSelectorConfiguration", &versions)?;
        document.read().map_err(|error| format!("{FLAG}: {}: {error}", path.display()))
    }

    /// Opens a connection. This machine itself is always reached directly.
    pub async fn connect(&self, network: Network, host: &str, port: u16) -> io::Result<Connection> {
        let way = match network {
            Network::Cluster => &self.cluster,
            Network::ControlPlane => &self.control_plane,
            Network::Direct => &Way::Direct,
        };
        let is_here = host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback());
        if matches!(way, Way::Direct) || is_here {
            let stream = TcpStream::connect((host, port)).await?;
            stream.set_nodelay(true)?;
            return Ok(Box::new(stream));
        }
        let address = if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
        match way {
            Way::Connect(proxy) => proxy.connect(&address).await,
            Way::Tunnel(socket) => Ok(Box::new(tunnel::dial(socket, &address, &self.tasks).await?)),
            Way::Direct => Err(io::Error::other("no proxy is configured")),
        }
    }
}

impl Proxy {
    async fn connect(&self, address: &str) -> io::Result<Connection> {
        let (stream, proxy): (Connection, String) = match self {
            Self::Socket(path) => {
                (Box::new(UnixStream::connect(path).await.map_err(|e| unreachable(path.display(), &e))?), path.display().to_string())
            }
            Self::Host { host, port, tls } => {
                let place = format!("{host}:{port}");
                let stream = TcpStream::connect((host.as_str(), *port)).await.map_err(|error| unreachable(&place, &error))?;
                stream.set_nodelay(true)?;
                match tls {
                    None => (Box::new(stream), place),
                    Some(tls) => {
                        let name = ServerName::try_from(host.clone()).map_err(io::Error::other)?;
                        let secured = tokio_rustls::TlsConnector::from(tls.clone()).connect(name, stream).await;
                        (Box::new(secured.map_err(|error| unreachable(&place, &error))?), place)
                    }
                }
            }
        };
        outbound::tunnel(stream, address, None).await.map_err(|error| io::Error::other(format!("proxy error from {proxy}: {error}")))
    }
}

fn unreachable(proxy: impl std::fmt::Display, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("dialing proxy \"{proxy}\" failed: {error}"))
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Document {
    #[serde(default)]
    egress_selections: Vec<Selection>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Selection {
    name: String,
    connection: Wanted,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Wanted {
    proxy_protocol: String,
    #[serde(default)]
    transport: Option<Transport>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Transport {
    tcp: Option<Tcp>,
    uds: Option<Uds>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Tcp {
    url: String,
    tls_config: Option<Files>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Uds {
    #[serde(rename = "udsName")]
    name: PathBuf,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Files {
    ca_bundle: Option<PathBuf>,
    client_cert: PathBuf,
    client_key: PathBuf,
}

impl Document {
    fn read(self) -> Result<Egress, String> {
        let mut egress = Egress::default();
        let mut seen = Vec::new();
        for (at, selection) in self.egress_selections.into_iter().enumerate() {
            let path = Field::new("egressSelections").index(at);
            let name = selection.name.to_lowercase();
            if seen.contains(&name) {
                return Err(said(|errors| errors.duplicate(&path.child("name"), &name)));
            }
            let way = selection.connection.read(&path.child("connection"))?;
            match name.as_str() {
                "cluster" => egress.cluster = way,
                "controlplane" | "master" => egress.control_plane = way,
                "etcd" if matches!(way, Way::Direct) => {}
                "etcd" => return Err(said(|errors| errors.forbidden(&path, "the datastore is always reached directly"))),
                _ => return Err(said(|errors| errors.not_supported(&path.child("name"), &name, &["cluster", "controlplane", "etcd"]))),
            }
            seen.push(name);
        }
        Ok(egress)
    }
}

fn said(tell: impl FnOnce(&mut FieldErrors)) -> String {
    let mut errors = FieldErrors::default();
    tell(&mut errors);
    errors.0.first().map(ToString::to_string).unwrap_or_default()
}

impl Wanted {
    fn read(self, path: &Field) -> Result<Way, String> {
        let transport = path.child("transport");
        let (tcp, uds) = self.transport.map_or((None, None), |transport| (transport.tcp, transport.uds));
        match (self.proxy_protocol.as_str(), tcp, uds) {
            ("Direct", None, None) => Ok(Way::Direct),
            ("Direct", ..) => Err(said(|errors| errors.forbidden(&transport, "Transport config should be absent for direct connect"))),
            ("GRPC", None, Some(uds)) => Ok(Way::Tunnel(uds.name)),
            ("GRPC", ..) => Err(said(|errors| errors.required(&transport.child("uds"), "UDS must be set with GRPC"))),
            ("HTTPConnect", None, Some(uds)) => Ok(Way::Connect(Proxy::Socket(uds.name))),
            ("HTTPConnect", Some(tcp), None) => tcp.read(&transport.child("tcp")).map(Way::Connect),
            ("HTTPConnect", None, None) => Err(said(|errors| errors.required(&transport.child("tcp"), "One of TCP or UDS must be set"))),
            ("HTTPConnect", ..) => Err(said(|errors| errors.forbidden(&transport.child("tcp"), "TCP and UDS cannot both be set"))),
            (other, ..) => {
                Err(said(|errors| errors.not_supported(&path.child("proxyProtocol"), other, &["Direct", "GRPC", "HTTPConnect"])))
            }
        }
    }
}

impl Tcp {
    fn read(self, path: &Field) -> Result<Proxy, String> {
        let wrong = |why: &str| said(|errors| errors.invalid(&path.child("url"), &self.url, why));
        let url: Uri = self.url.parse().map_err(|error: http::uri::InvalidUri| wrong(&error.to_string()))?;
        let host = url.host().ok_or_else(|| wrong("it has no host"))?.trim_matches(['[', ']']).to_owned();
        match (url.scheme_str(), self.tls_config) {
            (Some("http"), None) => Ok(Proxy::Host { host, port: url.port_u16().unwrap_or(80), tls: None }),
            (Some("https"), Some(files)) => {
                let tls = files.read().map_err(|error| format!("{}: {error}", path.child("tlsConfig")))?;
                Ok(Proxy::Host { host, port: url.port_u16().unwrap_or(443), tls: Some(tls) })
            }
            (Some("http"), Some(_)) => {
                Err(said(|errors| errors.forbidden(&path.child("tlsConfig"), "TLSConfig config should not be present when using HTTP")))
            }
            (Some("https"), None) => {
                Err(said(|errors| errors.required(&path.child("tlsConfig"), "TLSConfig must be present when using HTTPS")))
            }
            _ => Err(wrong("supported connection protocols are http:// and https://")),
        }
    }
}

impl Files {
    fn read(&self) -> Result<Arc<ClientConfig>, String> {
        let text = |path: &PathBuf| std::fs::read_to_string(path).map_err(|error| format!("{}: {error}", path.display()));
        let bundle = self.ca_bundle.as_ref().map(text).transpose()?;
        let identity = Identity { certificate: text(&self.client_cert)?, key: text(&self.client_key)? };
        tls::config(&Trust::of(bundle.as_deref().map(str::as_bytes)), Some(&identity))
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::BufReader;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::UnixListener;

    use super::*;

    #[test]
    fn files_are_checked() {
        let check = |selections: &str, expected: Result<(), &str>| {
            let folder = tempfile::tempdir().unwrap();
            let path = folder.path().join("egress.yaml");
            let text =
                format!("apiVersion: apiserver.k8s.io/v1beta1\nkind: EgressSelectorConfiguration\negressSelections: [{selections}]\n");
            std::fs::write(&path, text).unwrap();
            match (Egress::load(Some(&path)), expected) {
                (Ok(_), Ok(())) => {}
                (Err(error), Err(cause)) => assert!(error.starts_with(FLAG) && error.contains(cause), "{selections}: {error}"),
                (seen, _) => panic!("{selections}: {:?}", seen.err()),
            }
        };
        let one = |name: &str, rest: &str| format!("{{name: {name}, connection: {{proxyProtocol: {rest}}}}}");
        check(&one("cluster", "GRPC, transport: {uds: {udsName: /run/k.sock}}"), Ok(()));
        check(&one("controlplane", "HTTPConnect, transport: {tcp: {url: 'http://proxy:8080'}}"), Ok(()));
        check(&one("etcd", "Direct"), Ok(()));
        check(&one("etcd", "GRPC, transport: {uds: {udsName: /run/k.sock}}"), Err("the datastore is always reached directly"));
        check(&one("nodes", "Direct"), Err("egressSelections[0].name: Unsupported value: \"nodes\""));
        check(&one("cluster", "SOCKS"), Err("egressSelections[0].connection.proxyProtocol: Unsupported value"));
        check(&one("cluster", "HTTPConnect"), Err("One of TCP or UDS must be set"));
        check(&one("cluster", "HTTPConnect, transport: {tcp: {url: 'https://proxy'}}"), Err("TLSConfig must be present when using HTTPS"));
        check(&format!("{}, {}", one("cluster", "Direct"), one("cluster", "Direct")), Err("egressSelections[1].name: Duplicate value"));
    }

    #[tokio::test]
    async fn a_proxy_is_asked_for_the_connection() {
        use tokio::io::AsyncBufReadExt;
        let folder = tempfile::tempdir().unwrap();
        let socket = folder.path().join("proxy.sock");
        let listener = UnixListener::bind(&socket).unwrap();
        let proxy = tokio::spawn(async move {
            let mut asked = Vec::new();
            for answer in ["HTTP/1.1 200 OK\r\n\r\nhello", "HTTP/1.1 503 Service Unavailable\r\n\r\n"] {
                let mut stream = BufReader::new(listener.accept().await.unwrap().0);
                let mut line = String::new();
                stream.read_line(&mut line).await.unwrap();
                asked.push(line.trim().to_owned());
                stream.write_all(answer.as_bytes()).await.unwrap();
            }
            asked
        });
        let egress = Egress { cluster: Way::Connect(Proxy::Socket(socket.clone())), ..Egress::default() };
        let mut stream = egress.connect(Network::Cluster, "10.0.0.1", 10250).await.unwrap();
        let mut greeting = [0; 5];
        stream.read_exact(&mut greeting).await.unwrap();
        assert_eq!(&greeting, b"hello");
        let refused = egress.connect(Network::Cluster, "fd00::1", 443).await.err().unwrap().to_string();
        let expected =
            format!("proxy error from {}: the proxy responded to CONNECT [fd00::1]:443 with 503 Service Unavailable", socket.display());
        assert_eq!(refused, expected);
        assert_eq!(proxy.await.unwrap(), ["CONNECT 10.0.0.1:10250 HTTP/1.1", "CONNECT [fd00::1]:443 HTTP/1.1"]);
    }
}

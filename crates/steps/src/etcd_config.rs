//! The options of this node's etcd member, and clients for other members and for an external etcd.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Context, Result};
use base::Tasks;
use node_state::Installation;
use node_state::layout::{self, Layout};
use store::{EngineOptions, Kv};

use crate::components;

/// System CA bundles, which apply to an external etcd without --etcd-cafile.
const BUNDLES: &[&str] =
    &["/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt", "/etc/ssl/ca-bundle.pem", "/etc/ssl/cert.pem"];

pub fn url(address: IpAddr, port: u16) -> String {
    format!("https://{}", SocketAddr::new(address, port))
}

/// The options of this node's etcd member, as in kubeadm's manifest.
pub fn etcd_options(node: &Installation) -> Result<etcd::Options> {
    const MANAGED: &str = "advertise-client-urls cert-file client-cert-auth config-file data-dir discovery discovery- force-new-cluster \
        initial-advertise-peer-urls initial-cluster initial-cluster- key-file listen-client-urls listen-peer-urls name peer-cert-file \
        peer-client-cert-auth peer-key-file peer-trusted-ca-file trusted-ca-file wal-dir";
    let (config, address, name) = (&node.config, node.address()?, node.member_name());
    let pki = |name: &str| Some(node.layout.pki().join("etcd").join(name));
    let (client, peer) = (url(address, config.etcd_client_port), url(address, config.etcd_peer_port));
    let joined = node.identity.joined.as_ref().filter(|joined| !joined.members.is_empty());
    let mut options = etcd::Options {
        data_dir: Some(node.layout.etcd()),
        listen_client_urls: format!("https://127.0.0.1:{},{client}", config.etcd_client_port),
        advertise_client_urls: client,
        listen_peer_urls: peer.clone(),
        initial_cluster: Some(joined.map_or_else(|| format!("{name}={peer}"), |joined| joined.members.join(","))),
        initial_cluster_state: if joined.is_some() { "existing" } else { "new" }.into(),
        initial_advertise_peer_urls: peer,
        name,
        ..components::parse("etcd-arg", &config.etcd_arg, MANAGED)?
    };
    if !components::has_arg(&config.etcd_arg, "quota-backend-bytes") || options.quota_backend_bytes == 0 {
        options.quota_backend_bytes = i64::try_from(EngineOptions::default().quota_bytes)?;
    }
    (options.client_tls.cert_file, options.client_tls.key_file) = (pki("server.crt"), pki("server.key"));
    (options.client_tls.trusted_ca_file, options.client_tls.client_cert_auth) = (pki("ca.crt"), true);
    (options.peer_tls.peer_cert_file, options.peer_tls.peer_key_file) = (pki("peer.crt"), pki("peer.key"));
    (options.peer_tls.peer_trusted_ca_file, options.peer_tls.peer_client_cert_auth) = (pki("ca.crt"), true);
    Ok(options)
}

/// Removes the standalone datastore after its conversion.
pub fn remove_standalone(layout: &Layout) -> Result<()> {
    node_state::layout::remove_folder(&layout.store())
}

/// A client of this cluster's etcd members, with the node's certificate.
pub fn connect_members(layout: &Layout, urls: &[String], tasks: &Tasks) -> Result<etcd::EtcdKv> {
    let file = |name: &str| layout.pki().join("etcd").join(name);
    let (cert_file, key_file) = (Some(file("healthcheck-client.crt")), Some(file("healthcheck-client.key")));
    Ok(etcd::EtcdKv::connect(urls, Some(&etcd::EtcdTls { ca_file: file("ca.crt"), cert_file, key_file }), tasks)?)
}

/// A client of the running daemon's datastore.
pub fn connect_local(layout: &Layout, tasks: &Tasks) -> Result<etcd::EtcdKv> {
    Ok(etcd::EtcdKv::connect(&[format!("unix://{}", layout.datastore_socket().display())], None, tasks)?)
}

/// Clients for `--etcd-servers-overrides`.
pub fn override_stores(options: &apiserver::Options, tasks: &Tasks) -> Result<Vec<Arc<dyn Kv>>> {
    let elsewhere = options.elsewhere().map_err(anyhow::Error::msg)?;
    elsewhere.iter().map(|place| connect_etcd(&place.servers, options, tasks).context("--etcd-servers-overrides")).collect()
}

/// A client of an external etcd, with the API server's TLS flags.
pub fn connect_etcd(servers: &[String], options: &apiserver::Options, tasks: &Tasks) -> Result<Arc<dyn Kv>> {
    let mut ca = options.etcd_cafile.clone();
    if ca.is_none() && servers.iter().any(|server| server.starts_with("https://")) {
        ca = std::env::var_os("SSL_CERT_FILE").map(PathBuf::from).or_else(|| BUNDLES.iter().map(PathBuf::from).find(|path| path.exists()));
    }
    let tls = ca.map(|ca_file| etcd::EtcdTls { ca_file, cert_file: options.etcd_certfile.clone(), key_file: options.etcd_keyfile.clone() });
    Ok(Arc::new(etcd::EtcdKv::connect(servers, tls.as_ref(), tasks)?))
}

/// Whether a standalone datastore serves etcd's client port on loopback.
pub fn uses_loopback(node: &Installation) -> bool {
    let foreign: Option<u16> = layout::read_json(&node.layout.foreign_etcd_port_file()).ok().flatten();
    !node.is_etcd_member() && foreign != Some(node.config.etcd_client_port)
}

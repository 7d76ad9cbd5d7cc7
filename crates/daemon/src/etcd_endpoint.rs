//! Where `etcdctl` and `oxikube backup` reach the datastore: a Unix socket for root on every control plane, and etcd's client port on loopback for a
//! standalone datastore. An etcd member serves that port itself.

use std::io::ErrorKind;
use std::net::Ipv4Addr;

use anyhow::{Context, Result};
use base::Tasks;
use etcd::Frontend;
use node_state::{Installation, layout};
use steps::etcd_config::uses_loopback;
use steps::{credentials, etcd_config};
use store::Engine;

pub async fn serve(node: &Installation, engine: &Engine, tasks: &Tasks) -> Result<Frontend> {
    let url = etcd_config::url(Ipv4Addr::LOCALHOST.into(), node.config.etcd_client_port);
    let options = etcd::Options { advertise_client_urls: url.clone(), ..etcd_config::etcd_options(node)? };
    let frontend = Frontend::new(engine, &options, tasks)?;
    frontend.listen_unix(&node.layout.datastore_socket()).await.context("serving the datastore's socket")?;
    if uses_loopback(node)
        && let Err(error) = listen_on_loopback(node, &frontend, &url).await
    {
        tracing::warn!("etcdctl can reach the datastore only at unix://{}: {error:#}", node.layout.datastore_socket().display());
    }
    Ok(frontend)
}

async fn listen_on_loopback(node: &Installation, frontend: &Frontend, url: &str) -> Result<()> {
    credentials::ensure_shared(node)?;
    let listening = frontend.listen_tls(url).await;
    if matches!(&listening, Err(etcd::Error::Bind { source, .. }) if source.kind() == ErrorKind::AddrInUse) {
        // Remembered, or the next boot could take the port before its owner starts.
        layout::write_json(&node.layout.foreign_etcd_port_file(), &node.config.etcd_client_port)?;
    }
    Ok(listening?)
}

//! `oxikube join --control-plane`: downloads the CAs and the cluster-wide settings, and adds this node to etcd as a learner.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use api::core::v1::{ConfigMap, Endpoints};
use client::{Api, Client};
use kubeadm::members;
use node_state::config::Config;
use node_state::layout::{self, Layout};
use node_state::{Installation, servers};
use pki::Kubeconfig;
use serde_json::json;

use super::discovery::Found;
use crate::cluster_settings::Published;
use crate::ha_request::{PROBLEM, REQUEST};
use crate::{credentials, etcd_config, objects};

/// Covers the first control plane's restart as an etcd member, or another learner's catching up.
const TIMEOUT: Duration = Duration::from_secs(90);
const POLL_INTERVAL: Duration = Duration::from_millis(300);

pub async fn join(node: &mut Installation, request: &Config, found: &Found) -> Result<()> {
    let layout = node.layout.clone();
    fetch_keys(&layout, request.certificate_key.as_deref().unwrap_or_default(), found).await?;
    credentials::ensure(node)?;
    let admin = admin(&layout, &found.endpoint).await?;
    crate::ca_rotation::inherit(&admin, &node.layout).await?;
    let (address, peers) = (node.address()?, control_planes(&admin).await.context("listing the API servers")?);
    let servers: Vec<String> = peers.iter().map(|peer| SocketAddr::new(*peer, node.config.apiserver_bind_port).to_string()).collect();
    servers::remember(&layout, &found.endpoint, &servers);
    let urls: Vec<String> =
        peers.iter().filter(|peer| **peer != address).map(|peer| etcd_config::url(*peer, node.config.etcd_client_port)).collect();
    if node.is_witness() {
        crate::agent::check_witness_support(&admin).await?;
    }
    // The first control plane may restart before it responds.
    let conversion = kubeadm::objects::config_map("kube-system", REQUEST, json!({}));
    retry(&admin, async || objects::apply(&admin, conversion.clone()).await).await?;
    // Before becoming a member: one that cannot start would cost a small cluster its quorum.
    retry(&admin, async || published(&layout, &urls).await).await?.inherit(node)?;
    let own = etcd_config::url(address, node.config.etcd_peer_port);
    let add = async || {
        let etcd = members::among(&layout.pki(), &urls).await?;
        // An earlier member at this address has lost its data, or never started.
        etcd.dismiss(&own).await?;
        etcd.remove_abandoned_learners().await?;
        etcd.add(&node.member_name(), &own).await
    };
    let (_, members) = retry(&admin, add).await?;
    node.identity.joined.get_or_insert_default().members = members;
    Ok(())
}

/// Replaces only keys that this host has from the same cluster, as a former member or from an interrupted join. They may have been rotated since.
async fn fetch_keys(layout: &Layout, certificate_key: &str, found: &Found) -> Result<()> {
    let (client, former) = (kubeadm::discovery::connect(&found.credentials).await?, Installation::load(layout)?);
    let cluster = found.settings.id.as_ref().unwrap_or(&found.endpoint);
    let former = former.filter(Installation::is_control_plane);
    if former.is_none() && pki::files::read(&layout.entering_file())?.as_ref() != Some(cluster) {
        kubeadm::fetch(&client, &layout.pki(), certificate_key).await?;
        layout.claim()?;
        return Ok(layout::write_private(&layout.entering_file(), cluster.as_bytes())?);
    }
    let (staging, mut keys) = (layout.restore_staging(), backup::Files::default());
    layout::remove_folder(&staging)?;
    crate::backups::create_private(&staging)?;
    let fetched = kubeadm::fetch(&client, &staging, certificate_key).await.and_then(|()| Ok(keys.add(&staging)?));
    layout::remove_folder(&staging)?;
    fetched?;
    if let Some(former) = former {
        super::rejoin::set_aside(&former, found).await?;
    }
    for (path, file) in keys.0 {
        pki::files::write(&layout.pki().join(path.strip_prefix(&staging)?), &file.content, file.mode)?;
    }
    Ok(())
}

async fn published(layout: &Layout, urls: &[String]) -> Result<Published> {
    // Fails at once while etcd is not listening; the gRPC client would wait.
    members::among(&layout.pki(), urls).await?;
    let tasks = base::Tasks::new();
    let _stop = tasks.token().drop_guard();
    let published = Published::read(&etcd_config::connect_members(layout, urls, &tasks)?, layout).await?;
    ensure!(published.exists(), "no control plane has published the cluster-wide settings; see `oxikube status` there");
    Ok(published)
}

/// Retries until the timeout, or until the first control plane reports that it cannot convert its datastore.
async fn retry<T>(admin: &Client, attempt: impl AsyncFn() -> Result<T>) -> Result<T> {
    let (started, maps) = (base::clock::monotonic(), Api::<ConfigMap>::namespaced(admin.clone(), "kube-system"));
    loop {
        match attempt().await {
            Err(error) if started.elapsed() < TIMEOUT => tracing::debug!("retrying: {error:#}"),
            result => {
                return result.with_context(|| format!("the other control planes did not admit this one within {} s", TIMEOUT.as_secs()));
            }
        }
        if let Some(problem) = maps.get(REQUEST).await.ok().and_then(|map| map.data?.remove(PROBLEM)) {
            // The next attempt must be a new request.
            maps.delete(REQUEST, &Default::default()).await?;
            bail!("on the first control plane, {problem}");
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// This node's administrator, at any API server of the cluster.
pub async fn admin(layout: &Layout, endpoint: &str) -> Result<Client> {
    let path = layout.admin_credentials();
    let mut config = Kubeconfig::read(&path)?.with_context(|| format!("{} is missing", path.display()))?;
    for named in &mut config.clusters {
        named.cluster.server = endpoint.to_owned();
    }
    kubeadm::discovery::connect(&config).await
}

pub async fn control_planes(admin: &Client) -> Result<Vec<IpAddr>> {
    let known = Api::<Endpoints>::namespaced(admin.clone(), "default").get("kubernetes").await?;
    let addresses = known.subsets.into_iter().flatten().flat_map(|subset| subset.addresses.unwrap_or_default());
    Ok(addresses.filter_map(|address| address.ip.parse().ok()).collect())
}

/// Removes this node from etcd. `servers`: the cluster's API servers.
pub async fn leave(node: &Installation, servers: &[String]) -> Result<()> {
    let address = node.address()?;
    let others = servers.iter().filter_map(|server| Some(server.parse::<SocketAddr>().ok()?.ip()));
    // This node comes last: it stops serving as soon as it is removed.
    let addresses = others.filter(|other| *other != address).chain([address]);
    let urls: Vec<String> = addresses.map(|address| etcd_config::url(address, node.config.etcd_client_port)).collect();
    let etcd = members::among(&node.layout.pki(), &urls).await?;
    // An interrupted `leave`, or the operator, may have removed the member already.
    if let Some(id) = &node.identity.member_id
        && !etcd.has_member(u64::from_str_radix(id, 16)?).await?
    {
        return Ok(());
    }
    let is_removed = etcd.dismiss(&etcd_config::url(address, node.config.etcd_peer_port)).await?;
    ensure!(is_removed, "this is the cluster's only control plane. To stop the cluster: oxikube down");
    Ok(())
}

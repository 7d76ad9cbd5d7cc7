//! Starts a worker: obtains its credentials, connects to the control plane, and follows the cluster's settings.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use client::Client;
use node_state::report::Stage;
use node_state::{Installation, layout};
use steps::components;
use steps::join::discovery;

use super::node::{self, Agents};
use crate::access::Access;
use crate::failover;
use crate::supervisor::{Exit, Supervisor};

const SETTINGS_INTERVAL: Duration = Duration::from_secs(30);

/// Returns the node's client.
pub async fn start(node: &Installation, supervisor: &Supervisor) -> Result<Client> {
    node.register_servers();
    let node = Arc::new(node.clone());
    let (cni_directory, client) = tokio::try_join!(node::start_runtime(node.clone(), supervisor), connect(&node, supervisor))?;
    crate::epoch::worker::start(&node, &client, supervisor);
    crate::epoch::claim::acquire(&node, &client, supervisor).await?;
    let (own, api, handle) = (node.clone(), client.clone(), supervisor.clone());
    supervisor.keep("cluster-settings", move || follow_settings(own.clone(), api.clone(), handle.clone()));
    super::ingress::start_on_worker(&node, &client, supervisor).await?;
    let agents = Agents::new(node, Access::Network { client: client.clone() }, None)?;
    agents.clone().start(supervisor, cni_directory).await?;
    agents.publish(supervisor, Vec::new()).await?;
    Ok(client)
}

async fn connect(node: &Installation, supervisor: &Supervisor) -> Result<Client> {
    steps::kubeconfigs::refresh_worker(node)?;
    supervisor.waiting(Stage::ApiServer, "waiting for the kubelet's certificate");
    steps::join::certificates::repair(node)?;
    kubelet::bootstrap::ensure(&components::kubelet(node, &node.addresses()?)?).await.context(
        "cannot obtain the node's credentials. If this host's clock is right, run `oxikube token` on a control plane, and join again",
    )?;
    layout::remove(&node.layout.bootstrap_conf())?;
    steps::kubeconfigs::refresh_worker(node)?;
    supervisor.waiting(Stage::ApiServer, format!("waiting for the API server at {}", node.endpoint()?));
    let kubeconfig = node.private_kubeconfig();
    let config = client::config(&kubeconfig).await?;
    let client = kubelet::renewal::follow(client::from_kubeconfig(&kubeconfig, "kubelet", None).await?, kubeconfig).await;
    let (api, endpoint, layout) = (client.clone(), node.endpoint()?, node.layout.clone());
    let joined_by = node.identity.joined.as_ref().map(|joined| joined.server.clone());
    let failover = move |tasks: base::Tasks| {
        failover::follow(api.clone(), endpoint.clone(), joined_by.as_deref(), layout.clone(), &tasks);
        tasks.spawn_critical("API server health", client::servers::tend(config.clone()));
        std::future::ready(Ok(()))
    };
    supervisor.start("apiserver-failover", failover).await?;
    Ok(client)
}

async fn follow_settings(node: Arc<Installation>, client: Client, supervisor: Supervisor) {
    let mut node = Installation::clone(&node);
    loop {
        match refresh(&mut node, &client, &supervisor).await {
            Ok(changes) if changes.is_empty() => {}
            Ok(changes) => supervisor.exit(Exit::Restart(format!("cluster-wide settings changed: {}", changes.join(", ")))),
            Err(error) => tracing::debug!("cannot read the cluster's settings: {error:#}"),
        }
        _ = tokio::time::timeout(SETTINGS_INTERVAL, supervisor.refresh().notified()).await;
    }
}

/// Stores the cluster's current settings, and pins its ID if the node joined before there was one. Returns the settings that changed.
async fn refresh(node: &mut Installation, client: &Client, supervisor: &Supervisor) -> Result<Vec<String>> {
    let mut cluster = discovery::settings(client).await?;
    if cluster.id.is_none() {
        // A control plane of format 1 wrote this during a rolling upgrade, and knows only some of the settings.
        return Ok(Vec::new());
    }
    // The pod network cannot change under running pods.
    cluster.values.unset("network");
    cluster.values.0.extend(node.sources.inherited.0.get("network").map(|network| ("network".to_owned(), network.clone())));
    let mut updated = node.with_sources(node_state::config::Sources { inherited: cluster.values, ..node.sources.clone() })?;
    updated = updated.with_release(super::version::for_worker(node, cluster.release, supervisor));
    updated.identity.cluster_id = node.identity.cluster_id.clone().or(cluster.id);
    let changes = updated.config.changed_from(&node.config);
    if !changes.is_empty() || updated.identity != node.identity {
        updated.save_state()?;
        updated.register_servers();
        *node = updated;
    }
    Ok(changes)
}

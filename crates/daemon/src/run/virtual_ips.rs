//! Runs the agent for the virtual IPs of the API server, LoadBalancer Services and Gateways.

use std::collections::BTreeSet;
use std::sync::{Arc, LazyLock};

use anyhow::Result;
use api::virtual_ip::Forward;
use client::Client;
use host::LinuxNet;
use node_state::Installation;
use tokio::sync::watch;

use crate::supervisor::Supervisor;

/// From the ingress controller to the agent, across the restarts of either.
static GATEWAYS: LazyLock<watch::Sender<BTreeSet<Forward>>> = LazyLock::new(watch::Sender::default);

pub fn for_ingress(node: &Installation) -> Option<watch::Sender<BTreeSet<Forward>>> {
    (!node.config.load_balancer_pool.is_empty()).then(|| GATEWAYS.clone())
}

/// `client`: the administrator's on a control plane, the node's on a worker.
pub async fn start(node: &Installation, client: &Client, supervisor: &Supervisor) -> Result<()> {
    let (config, net) = (&node.config, Arc::new(LinuxNet::here()?));
    let api = config.api_vip.filter(|_| node.is_control_plane()).map(|ip| Forward { ip, port: config.apiserver_bind_port, is_udp: false });
    let pool = config.load_balancer_pool.clone();
    if api.is_none() && pool.is_empty() {
        return Ok(vip::cleanup(&*net)?);
    }
    let options = vip::Options {
        node_name: node.name().into(),
        addresses: node.addresses()?,
        api,
        pool,
        gateways: GATEWAYS.subscribe(),
        unreachable: supervisor.failover().peers.unreachable(),
    };
    let client = client.clone();
    let start = move |tasks: base::Tasks| {
        tasks.spawn_critical("virtual IPs", vip::run(options.clone(), client.clone(), net.clone(), tasks.clone()));
        std::future::ready(Ok(()))
    };
    supervisor.start("virtual-ips", start).await
}

//! Starts a cluster of real nodes, new or stopped: the host's ports, then the network, then the nodes.

use std::net::Ipv4Addr;
use std::time::Duration;

use anyhow::Result;
use base::Tasks;
use node_state::config::{Config, Values};
use node_state::layout;

use super::form;
use super::network::loopback::Loopback;
use super::network::ports::{self, Published};
use super::network::{egress, resolver};
use super::node::{Node, cgroup_prefix};
use super::nodes::Nodes;
use super::plan::{Plan, inside};
use crate::cluster::{Cluster, Record};
use crate::progress::Progress;
use crate::real_spec::{RealSpec, on_node};
use crate::spec::Kind;
use crate::{kubeconfig, readiness, registry, rootless};

pub async fn start(
    cluster: &Cluster,
    record: &Record,
    spec: &RealSpec,
    values: Values,
    tasks: &Tasks,
    progress: &Progress,
) -> Result<Nodes> {
    let mut effective = values.clone();
    on_node(&spec.settings, &spec.node_name(0)).for_each(|settings| effective.merge(settings));
    let config = Config::from_values(&effective)?;
    let plan = &Plan { id: record.id, nodes: record.spec.nodes, spec, api_address: record.spec.api_address(), values, config };
    let all: Vec<Node> = (0..plan.nodes as usize).map(|index| Node::new(cluster, plan, index)).collect();
    let api = Published::api_server(plan.api_address, plan.config.apiserver_bind_port, &all)?;
    let (api_address, published) = (api.address, publish(cluster, spec, &all)?);
    if let Some(port) = spec.registry {
        registry::start(ports::listen((Ipv4Addr::LOCALHOST, port).into())?, cluster.directory.join("registry"), tasks)?;
    }
    if let Some(Err(error)) = (!rootless::is_in_user_namespace()).then(steps::process::leave_session) {
        progress.say(format!("Warning: the cluster stays in this login session and may be killed at logout: {error}"));
    }
    let loopback = Loopback::new(plan);
    let mut nodes = Nodes::new(cluster, all, loopback.clone(), tasks)?;
    egress::start(nodes.switch(), &plan.config, tasks, progress)?;
    resolver::start(nodes.switch(), &nodes.all, spec.container_network.clone(), tasks)?;
    published.into_iter().chain([api]).for_each(|port| port.start(nodes.switch(), nodes.watch(), tasks));
    progress.say(format!("Starting {} node(s)", plan.nodes));
    if cluster.is_formed() {
        namespaces::remove_cgroups(&cgroup_prefix(plan.id))?;
        // Together, because control planes wait for quorum.
        futures::future::try_join_all(nodes.all.iter().map(|node| nodes.start(node))).await?;
    } else {
        form::nodes(&nodes, plan, progress).await?;
    }
    nodes.server = kubeconfig::publish(cluster, &inside(&nodes.all[0].root, layout::CONFIG).join("admin.conf"), api_address)?;
    let client = client::from_kubeconfig(&cluster.kubeconfig(), "oxikube", None).await?;
    readiness::wait(&client, if plan.config.has_external_cni() { 0 } else { nodes.all.len() }, Duration::from_secs(plan.config.wait))
        .await?;
    if !cluster.is_formed() {
        form::objects(&client, &nodes.all, plan, progress).await?;
    }
    tasks.spawn("announced registry", loopback.follow_announcement(client));
    Ok(nodes)
}

/// Records the ports that the kernel picks, for `cluster list` and the next start.
fn publish(cluster: &Cluster, spec: &RealSpec, nodes: &[Node]) -> Result<Vec<Published>> {
    let published = spec.ports.iter().map(|port| Published::port(port, nodes)).collect::<Result<Vec<_>>>()?;
    let mut record = cluster.record()?;
    if let Kind::Real(recorded) = &mut record.spec.kind {
        recorded.ports.iter_mut().zip(&published).for_each(|(port, published)| port.host = published.address);
    }
    cluster.write_record(&record)?;
    Ok(published)
}

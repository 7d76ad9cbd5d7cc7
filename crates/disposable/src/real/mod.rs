//! A cluster of real nodes. Each runs the ordinary `oxikube up` or `join`, in namespaces and a root directory of its own.

mod egress;
pub mod init;
mod node;
mod nodes;
mod plan;
mod ports;

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use base::Tasks;
use node_state::config::{self, Config, Scope, Sources, Values};
use node_state::layout;
use serde_json::json;

use self::node::Node;
pub use self::node::{cgroup_prefix, command, data_directory, save};
pub use self::nodes::Nodes;
use self::plan::inside;
pub use self::plan::{Plan, check_host};
use self::ports::Published;
use crate::cluster::Cluster;
use crate::progress::Progress;
use crate::{kubeconfig, settings};

pub async fn start(cluster: &Cluster, plan: &Plan<'_>, tasks: &Tasks, progress: &Progress) -> Result<Nodes> {
    let config = Config::from_values(&plan.values)?;
    let mut published = plan.ports.iter().map(Published::port).collect::<Result<Vec<_>>>()?;
    let api = Published::api_server(plan.api_address, config.apiserver_bind_port)?;
    let api_address = api.address()?;
    published.push(api);
    if let Err(error) = steps::process::leave_session() {
        progress.say(format!("Warning: the cluster stays in this login session and may be killed at logout: {error}"));
    }
    let mut nodes = Nodes::new(cluster, (0..plan.nodes as usize).map(|index| Node::new(cluster, plan, index)).collect())?;
    egress::start(nodes.switch(), &config, tasks)?;
    published.into_iter().for_each(|port| port.start(nodes.switch(), nodes.watch(), tasks));
    progress.say(format!("Starting {} node(s)", plan.nodes));
    if cluster.is_formed() {
        namespaces::remove_cgroups(&cgroup_prefix(plan.id))?;
        // Together, because control planes wait for quorum.
        futures::future::try_join_all(nodes.all.iter().map(|node| nodes.start(node))).await?;
    } else {
        form_cluster(&nodes, plan, progress).await?;
    }
    nodes.server = kubeconfig::publish(cluster, &inside(&nodes.all[0].root, layout::CONFIG).join("admin.conf"), api_address)?;
    let client = client::from_kubeconfig(&cluster.kubeconfig(), "oxikube", None).await?;
    crate::readiness::wait(&client, if config.has_external_cni() { 0 } else { nodes.all.len() }, Duration::from_secs(config.wait)).await?;
    Ok(nodes)
}

/// The settings of the first control plane.
pub fn stored_settings(cluster: &Cluster) -> Result<Values> {
    let path = inside(&cluster.directory.join(format!("nodes/{}-control-plane", cluster.name)), layout::CONFIG).join(config::FILE_NAME);
    Ok(Sources { text: pki::files::read_required(&path)?, path: Some(path), ..Sources::default() }.values()?)
}

async fn form_cluster(nodes: &Nodes, plan: &Plan<'_>, progress: &Progress) -> Result<()> {
    let started = base::clock::monotonic();
    let add = async |node: &Node, join: &Values| {
        configure(node, plan, join)?;
        let handle = nodes.start(node).await.map_err(|error| node.with_log(error))?;
        progress.say(format!("Node {} is up ({:.1} s)", node.name, started.elapsed().as_secs_f64()));
        anyhow::Ok(handle)
    };
    let (control_planes, workers) = nodes.all.split_at(plan.control_planes as usize);
    let [first, others @ ..] = control_planes else { bail!("a cluster needs a control plane") };
    let handle = add(first, &Values::default()).await?;
    // etcd adds one member at a time.
    for node in others {
        add(node, &join_settings(&first.oxikube(handle, &["token", "--control-plane"]).await?)?).await?;
    }
    if !workers.is_empty() {
        let join = join_settings(&first.oxikube(handle, &["token"]).await?)?;
        for batch in workers.chunks(4 * std::thread::available_parallelism().map_or(1, usize::from)) {
            futures::future::try_join_all(batch.iter().map(|node| add(node, &join))).await?;
        }
    }
    Ok(())
}

/// Writes the node's configuration, and copies the files that it names.
fn configure(node: &Node, plan: &Plan<'_>, join: &Values) -> Result<()> {
    let mut values = Values::default();
    values.set("node-name", json!(node.name));
    values.set("backup-interval", json!("0s"));
    values.set("apiserver-cert-extra-sans", json!([plan.api_address.ip()]));
    values.merge(&plan.values);
    values.0.retain(|key, _| node.is_control_plane || (config::scope(key) == Some(Scope::Node) && !key.starts_with("ingress")));
    values.merge(join);
    let directory = inside(&node.root, layout::CONFIG);
    layout::write_private(&directory.join(config::FILE_NAME), settings::to_yaml(&values)?.as_bytes())?;
    let copy = |from: &Path, to: PathBuf| layout::write_private(&to, pki::files::read_required(from)?.as_bytes());
    for file in Config::from_values(&values)?.referenced_files() {
        ensure!(
            file.is_absolute() && file.iter().all(|part| part != ".."),
            "--config: {} must be an absolute path without '..'",
            file.display()
        );
        copy(&file, inside(&node.root, &file))?;
    }
    Ok(plan.registries.into_iter().try_for_each(|file| copy(file, directory.join("registries.yaml")))?)
}

/// Turns a join command into settings for a file: every user of the host could read the credentials on a command line.
fn join_settings(command: &str) -> Result<Values> {
    let (_, arguments) = command.trim().split_once(" join ").context("`oxikube token` printed no join command")?;
    let mut values = Values::default();
    for flag in format!("server {arguments}").split(" --") {
        let (key, value) = flag.split_once(' ').map_or((flag, json!(true)), |(key, value)| (key, json!(value)));
        let is_list = config::key(key).is_some_and(|key| key.shape == config::Shape::List);
        values.set(key, if is_list { json!([value]) } else { value });
    }
    Ok(values)
}

//! A cluster of real nodes. Each runs the ordinary `oxikube up` or `join`, in namespaces and a root directory of its own.

mod egress;
pub mod init;
mod node;
mod nodes;
mod ports;

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use base::Tasks;
use ipnet::Ipv4Net;
use lifecycle::config::{self, Config, Scope, Values};
use lifecycle::layout;
use serde_json::json;

use self::node::Node;
pub use self::node::{cgroup_prefix, command, data_directory, save};
pub use self::nodes::Nodes;
use self::ports::Published;
use crate::supervisor::Progress;
use crate::{Cluster, Error, PortMapping, kubeconfig, settings};

/// The switch's address. Clusters never see one another, so all use this subnet, which is reserved for testing (RFC 2544).
const GATEWAY: Ipv4Net = Ipv4Net::new_assert(Ipv4Addr::new(198, 19, 255, 254), 24);
/// With their Debian packages.
const PROGRAMS: [(&str, &str); 6] = [
    ("containerd", "containerd"),
    ("ctr", "containerd"),
    ("runc", "runc"),
    ("nft", "nftables"),
    ("unshare", "util-linux"),
    ("nsenter", "util-linux"),
];

pub struct Plan<'a> {
    pub id: u64,
    pub nodes: u32,
    pub control_planes: u32,
    pub ports: &'a [PortMapping],
    pub registries: Option<&'a Path>,
    pub values: Values,
}

pub fn check_host() -> Result<(), Error> {
    if !rustix::process::geteuid().is_root() {
        return Err(Error::NeedsRoot);
    }
    let missing = PROGRAMS.into_iter().find(|(program, _)| host::programs::find(program).is_none());
    missing.map_or(Ok(()), |(program, package)| Err(Error::MissingProgram { program, package }))
}

/// Where the absolute `path` of a node is, given its root directory.
fn inside(root: &Path, path: impl AsRef<Path>) -> PathBuf {
    root.join(path.as_ref().strip_prefix("/").unwrap_or(path.as_ref()))
}

pub async fn start(cluster: &Cluster, plan: &Plan<'_>, tasks: &Tasks, progress: &Progress) -> Result<Nodes> {
    let config = Config::from_values(&plan.values)?;
    let mut published = plan.ports.iter().map(Published::port).collect::<Result<Vec<_>>>()?;
    let api = Published::api_server(config.apiserver_bind_port)?;
    let api_port = api.host_port()?;
    published.push(api);
    if let Err(error) = lifecycle::daemon::leave_session() {
        progress.say(format!("Warning: the cluster stays in this login session and may be killed at logout: {error}"));
    }
    let mut nodes = Nodes::new(cluster, (0..plan.nodes as usize).map(|index| Node::new(cluster, plan, index)).collect())?;
    egress::start(nodes.switch(), &config, tasks)?;
    published.into_iter().for_each(|port| port.start(nodes.switch(), nodes.watch(), tasks));
    progress.say(format!("Starting {} node(s)", plan.nodes));
    form_cluster(&nodes, plan, progress).await?;
    nodes.server = kubeconfig::publish(cluster, &inside(&nodes.all[0].root, layout::CONFIG).join("admin.conf"), api_port)?;
    let client = client::from_kubeconfig(&cluster.kubeconfig(), "oxikube", None).await?;
    crate::readiness::wait(&client, if config.has_external_cni() { 0 } else { nodes.all.len() }, Duration::from_secs(config.wait)).await?;
    Ok(nodes)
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

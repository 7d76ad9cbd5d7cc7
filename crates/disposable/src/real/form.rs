//! The first start of a cluster: configures its nodes and joins them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use client::{Api, Client};
use kube::api::{Patch, PatchParams};
use node_state::config::{self, Config, Scope, Sources, Values};
use node_state::layout;
use serde_json::json;

use super::node::Node;
use super::nodes::Nodes;
use super::plan::{Plan, inside};
use crate::cluster::Cluster;
use crate::progress::Progress;
use crate::real_spec::{Label, on_node};
use crate::{defaults, engine, registry, rootless, settings, user};

/// A hung Docker must not hold up a cluster that may not need it.
const ENGINE_TIMEOUT: Duration = Duration::from_secs(20);

/// The settings of the first control plane.
pub fn stored_settings(cluster: &Cluster) -> Result<Values> {
    let path = inside(&cluster.node_root("control-plane"), layout::CONFIG).join(config::FILE_NAME);
    Ok(Sources { text: pki::files::read_required(&path)?, path: Some(path), ..Sources::default() }.values()?)
}

pub async fn nodes(nodes: &Nodes, plan: &Plan<'_>, progress: &Progress) -> Result<()> {
    // As Docker does for kind.
    plan.spec.mounts.iter().try_for_each(|mount| user::create_directories(&mount.value.host, 0o755))?;
    let started = base::clock::monotonic();
    let add = async |node: &Node, join: &Values| {
        configure(node, plan, join)?;
        let handle = nodes.start(node).await.map_err(|error| node.with_log(error))?;
        progress.say(format!("Node {} is up ({:.1} s)", node.name, started.elapsed().as_secs_f64()));
        anyhow::Ok(handle)
    };
    let (control_planes, workers) = nodes.all.split_at(plan.spec.control_planes as usize);
    let [first, others @ ..] = control_planes else { bail!("a cluster needs a control plane") };
    let (batch_size, no_join) = (4 * std::thread::available_parallelism().map_or(1, usize::from), Values::default());
    // The control plane's start is mostly waiting, and these need nothing from it.
    let prepare = |node| configure(node, plan, &no_join).and_then(|()| nodes.prepare(node)).map(drop);
    let (handle, prepared) =
        futures::future::join(add(first, &no_join), async { workers.iter().take(batch_size).try_for_each(prepare) }).await;
    let handle = prepared.and(handle)?;
    // etcd adds one member at a time.
    for node in others {
        add(node, &join_settings(&first.oxikube(handle, &["token", "--control-plane"]).await?)?).await?;
    }
    if !workers.is_empty() {
        let join = join_settings(&first.oxikube(handle, &["token"]).await?)?;
        for batch in workers.chunks(batch_size) {
            futures::future::try_join_all(batch.iter().map(|node| add(node, &join))).await?;
        }
    }
    let notes: BTreeSet<String> = nodes.all.iter().flat_map(Node::notes).collect();
    notes.iter().for_each(|note| progress.say(format!("Note: {note}")));
    Ok(())
}

/// Labels are set as an administrator, because a worker may not give itself a role.
pub async fn objects(client: &Client, nodes: &[Node], plan: &Plan<'_>, progress: &Progress) -> Result<()> {
    let api = Api::<api::core::v1::Node>::all(client.clone());
    for node in nodes {
        let labels: BTreeMap<_, _> = on_node(&plan.spec.labels, &node.short_name).map(|Label(key, value)| (key, value)).collect();
        if !labels.is_empty() {
            let patch = Patch::Merge(json!({ "metadata": { "labels": labels } }));
            api.patch(&node.name, &PatchParams::default(), &patch).await.with_context(|| format!("labelling node {}", node.name))?;
        }
    }
    if let Some(network) = &plan.spec.container_network {
        _ = tokio::time::timeout(ENGINE_TIMEOUT, engine::ensure_network(network)).await;
    }
    if let Some(port) = plan.spec.registry {
        defaults::announce_registry(client, port).await?;
        progress.say(format!("The registry is at localhost:{port}"));
    }
    defaults::standard_class(client, plan.spec.standard_is_default).await
}

fn configure(node: &Node, plan: &Plan<'_>, join: &Values) -> Result<()> {
    let applies = |key: &str| node.is_control_plane || (config::scope(key) == Some(Scope::Node) && !key.starts_with("ingress"));
    let mut values = Values::default();
    values.set("node-name", json!(node.name));
    values.set("node-ip", json!(node.node_ips.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")));
    values.set("backup-interval", json!("0s"));
    values.set("apiserver-cert-extra-sans", json!([plan.api_address.ip()]));
    values.merge(&plan.values);
    if values.0.contains_key("fast-failover") {
        // It would reset the host.
        values.set("watchdog-device", json!("none"));
    }
    values.0.retain(|key, _| applies(key));
    Config::from_values(&values)?.referenced_files().iter().try_for_each(|file| copy_into(node, file))?;
    on_node(&plan.spec.settings, &node.short_name).for_each(|settings| values.merge(settings));
    values.0.retain(|key, _| applies(key));
    values.merge(join);
    let files = [
        (config::FILE_NAME, &Some(settings::to_yaml(&values)?)),
        ("registries.yaml", &plan.spec.registries_text),
        ("containerd.d/00-rootless.toml", &rootless::is_in_user_namespace().then(|| rootless::CONTAINERD_CONFIG.to_owned())),
        ("containerd.d/cluster.toml", &plan.spec.containerd_config),
    ];
    for (name, text) in files {
        text.iter().try_for_each(|text| layout::write_private(&inside(&node.root, layout::CONFIG).join(name), text.as_bytes()))?;
    }
    plan.spec.registry.into_iter().try_for_each(|port| trust_registry(node, port))
}

/// containerd uses plain HTTP only for the name `localhost`.
fn trust_registry(node: &Node, port: u16) -> Result<()> {
    let directory = inside(&node.root, layout::CONFIG).join("certs.d");
    // Without `server`, a missing image is tried again over HTTPS, whose error hides the cause.
    let text = format!("server = \"http://127.0.0.1:{port}\"\n[host.\"http://127.0.0.1:{port}\"]\n");
    let mut aliases = registry::aliases().into_iter().filter(|name| name != "localhost");
    Ok(aliases.try_for_each(|name| layout::write(&directory.join(format!("{name}:{port}/hosts.toml")), text.as_bytes()))?)
}

fn copy_into(node: &Node, file: &Path) -> Result<()> {
    ensure!(
        file.is_absolute() && file.iter().all(|part| part != ".."),
        "--config: {} must be an absolute path without '..'",
        file.display()
    );
    if node.boot.mounts.iter().any(|mount| file.starts_with(&mount.node)) {
        return Ok(());
    }
    Ok(layout::write_private(&inside(&node.root, file), pki::files::read_required(file)?.as_bytes())?)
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

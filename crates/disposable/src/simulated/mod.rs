//! A control plane and hollow nodes in this process. The components get the options and permissions that `oxikube up` gives them.

mod copy;
mod load_balancer;
mod sandbox;

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use api::core::v1::Node;
use apiserver::ApiServer;
use base::Tasks;
use client::{Api, Client, Common, Recorder, ResourceExt};
use controllers::{Clients, ControllerManager};
use daemon::access::{self, Access, Part};
use daemon::addons;
use kube::api::ListParams;
use kubelet::hollow;
use node_state::Installation;
use node_state::config::{Addon, Config, Sources, Values};
use node_state::identity::{Datastore, Identity, Role};
use serde_json::json;
use steps::{components, credentials};
use store::{Engine, EngineOptions};

use crate::cluster::Cluster;
use crate::error::Error;
use crate::progress::{Progress, report};
use crate::protocol::Status;
use crate::spec::{Kind, Spec};
use crate::{kubeconfig, readiness, settings};

const DATASTORE_SOCKET: &str = "run/etcd.sock";
/// Each provisioner keeps its own watches and caches.
const MAX_PROVISIONERS: usize = 100;

pub async fn start(cluster: &Cluster, spec: &Spec, mut values: Values, tasks: &Tasks, progress: &Progress) -> Result<Status> {
    let is_copy = matches!(spec.kind, Kind::Copy(_));
    let has_load_balancer = Config::from_values(&values)?.has(Addon::Servicelb);
    let (is_new, address) = (!cluster.is_formed(), spec.api_address());
    if let Kind::Copy(backup) = &spec.kind {
        sandbox::forbid_connections()?;
        if is_new {
            values = copy::restore(backup, cluster.layout(), &values, progress).await?;
        }
    }
    let engine = match is_copy || !cluster.record()?.is_temporary() {
        true => Engine::open(&cluster.layout().store(), EngineOptions::default(), tasks)?,
        false => Engine::in_memory(EngineOptions::default(), tasks),
    };
    values.set("apiserver-cert-extra-sans", json!([address.ip()]));
    let node = if is_new { install(cluster, values)? } else { Installation::require(&cluster.layout())? };
    serve_datastore(cluster, &engine, tasks).await?;
    let options = apiserver::Options { bind_address: address.ip(), secure_port: address.port(), ..components::apiserver(&node)? };
    let server = ApiServer::new(if is_copy { copy::isolate(options) } else { options }, Arc::new(engine))?;
    ensure!(!(is_copy && server.needs_kms_plugin()), Error::NeedsKms);
    let port = server.serve(tasks).await?.port();
    let admin = access::in_process(&server, "oxikube", "oxikube", &["system:masters"]);
    if is_copy {
        copy::detach(&admin, progress).await?;
    } else {
        addons::ensure(&admin, &node).await?;
    }
    if is_new && !is_copy {
        crate::defaults::standard_class(&admin, false).await?;
    }
    let node_count = start_nodes(&server, &admin, &node, if is_new { spec.nodes } else { 0 }, spec, tasks).await?;
    if has_load_balancer {
        load_balancer::start(admin.clone(), tasks);
    }
    start_controllers(&server, &node, tasks).await?;
    // The original may have changed the binding that admin.conf relies on.
    let credentials = node.layout.config.join(if is_copy { "super-admin.conf" } else { "admin.conf" });
    let url = kubeconfig::publish(cluster, &credentials, (address.ip(), port).into())?;
    readiness::wait(&admin, node_count, Duration::from_secs(node.config.wait)).await?;
    Ok(Status { server: url, node_count, nodes: Vec::new() })
}

/// Writes the certificates, and the state that a backup contains.
fn install(cluster: &Cluster, mut values: Values) -> Result<Installation> {
    values.set("node-ip", json!("127.0.0.1,::1"));
    // These need a real node.
    values.set("disable", json!(["coredns", "metrics-server", "runtimes", "servicelb"]));
    let release = values.release().unwrap_or_default();
    values.unset(node_state::config::VERSION_KEY);
    let mut sources = Sources { text: settings::to_yaml(&values)?, ..Sources::default() };
    sources.record_release(release);
    let identity = Identity::new(Role::ControlPlane, Datastore::Standalone, cluster.name.to_string());
    let node = Installation { layout: cluster.layout(), identity, config: sources.config()?, sources };
    ensure!(
        !components::has_arg(&node.config.kube_apiserver_arg, "bind-address"),
        Error::Setting { key: "bind-address".into(), kind: "simulated" }
    );
    node.save()?;
    credentials::ensure(&node)?;
    Ok(node)
}

/// For `cluster save`.
async fn serve_datastore(cluster: &Cluster, engine: &Engine, tasks: &Tasks) -> Result<()> {
    let (socket, _directory) = cluster.socket(DATASTORE_SOCKET)?;
    Ok(etcd::Frontend::new(engine, &components::parse("etcd-arg", &[], "")?, tasks)?.listen_unix(&socket).await?)
}

pub async fn save(cluster: &Cluster, file: &Path) -> Result<()> {
    let ((socket, _directory), file) = (cluster.socket(DATASTORE_SOCKET)?, file.to_owned());
    let request = steps::backups::request(&Installation::require(&cluster.layout())?, etcd::snapshot::Source::Socket(socket))?;
    tokio::task::spawn_blocking(move || backup::save(&request, &file, &mut backup::Progress::new(report))).await??;
    Ok(())
}

/// Adds `count` nodes to those that the datastore has, and returns the total.
async fn start_nodes(server: &ApiServer, admin: &Client, node: &Installation, count: u32, spec: &Spec, tasks: &Tasks) -> Result<usize> {
    let existing = Api::<Node>::all(admin.clone()).list(&ListParams::default()).await?.items;
    let mut names: BTreeSet<String> = existing.iter().map(ResourceExt::name_any).collect();
    let mut name_prefix = node.name().to_owned();
    if names.iter().any(|name| name.starts_with(&name_prefix)) {
        name_prefix = format!("{name_prefix}-{:04x}", rand::random::<u16>());
    }
    names.extend((0..count).map(|number| format!("{name_prefix}-{number}")));
    let (node_labels, register_with_taints) = (node.config.node_label.clone(), node.config.node_taint.clone());
    let defaults = components::parse("hollow", &["nodes=1".into()], "")?;
    hollow::adopt(
        hollow::Options {
            nodes: count,
            name_prefix,
            node_labels,
            register_with_taints,
            capacity: spec.capacity.clone(),
            emulated_version: node.release(),
            ..defaults
        },
        &existing,
        admin.clone(),
        tasks,
    )?;
    // A provisioner ignores volumes outside its directory, and so those of a backup.
    for name in names.iter().take(MAX_PROVISIONERS).filter(|_| node.config.has(Addon::LocalStorage)) {
        controllers::LocalPath::start(Access::InProcess(server.clone()).client(Part::LocalPath, name), name, node.layout.volumes(), tasks);
    }
    Ok(names.len())
}

async fn start_controllers(server: &ApiServer, node: &Installation, tasks: &Tasks) -> Result<()> {
    const MANAGER: &str = "kube-controller-manager";
    let client = |name: &'static str| access::in_process(server, name, &format!("system:{name}"), &[]);
    let (caches, accounts, running) = (Common::start(client(MANAGER), tasks.clone()), server.clone(), tasks.clone());
    let clients = Clients::per_controller(client(MANAGER), move |account| access::account(&accounts, MANAGER, account));
    let mut registry = prometheus_client::registry::Registry::default();
    let manager = ControllerManager::new(components::controller_manager(node)?, clients, node.name(), &mut registry)?;
    let manager = manager.with_root_ca(pki::files::read_required(&node.layout.pki().join("ca.crt"))?).with_common(Some(caches.clone()));
    tasks.spawn_critical(MANAGER, async move { _ = manager.run(running).await });

    let ((options, _document), client) = (components::scheduler(node)?, client("kube-scheduler"));
    let recorder = Recorder::new(client.clone(), "default-scheduler", "");
    let scheduler = scheduler::Scheduler::new(scheduler::Options { secure_port: 0, ..options }, client, recorder)?;
    Ok(scheduler.with_common(Some(caches)).start(tasks).await?)
}

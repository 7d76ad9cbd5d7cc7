//! The all-in-one cluster: the control plane and a node in this process, each part with the client that its separate process would have. Starts them in order,
//! watches over them, ends them.

use std::future::ready;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use apiserver::ApiServer;
use base::{Backoff, Tasks};
use client::{Api, Client, Common, Recorder};
use controllers::{Clients, ControllerManager};
use kube::api::{Patch, PatchParams};
use serde_json::json;

use crate::access::{self, Access};
use crate::layout::Layout;
use crate::node::{Networking, Node};
use crate::options::UpOptions;
use crate::several::database::Database;
use crate::several::{door, roster, turns};
use crate::{addons, component, credentials, daemon, entrance, joining, node, notes, servers, signals, versions};

const FAREWELL: Duration = Duration::from_secs(3);

/// Why the cluster ends.
enum End {
    /// Somebody said so.
    Asked,
    Failed,
    /// Another control plane wants to join the first one.
    Shared,
    /// The other control planes go on without this one.
    Removed(Result<()>),
}

/// Runs the cluster until it is told to stop or a part of it fails.
pub async fn run(options: UpOptions) -> Result<()> {
    let (tasks, turns) = (Tasks::new(), Tasks::new());
    let layout = options.layout();
    layout.claim()?;
    if credentials::has_moved(&options, "apiserver")? {
        let address = options.address()?;
        notes::tell(
            &layout,
            &format!(
                "this machine's address is {address} now. Nodes that joined find it again when the line of `oxikube token` is typed there"
            ),
        );
    }
    credentials::ensure(&options)?;
    let mut database = Database::open(&options).await?;
    // Before all else: whoever ends a cluster that is still starting must find it.
    daemon::write_pid(&layout.pid_file(), std::process::id())?;
    let (started, is_alone) = (start(&options, &database, &tasks, &turns).await, database.is_alone());
    let end = match &started {
        Err(_) => End::Asked,
        Ok(admin) => tokio::select! {
            failed = signals::end_or_failure(&tasks) => if failed { End::Failed } else { End::Asked },
            () = door::knocked(admin, &options, &tasks), if is_alone => End::Shared,
            ended = database.ended() => End::Removed(ended),
        },
    };
    tasks.stop();
    // Who leads says that it does no more, so that another one need not wait for that.
    if tokio::time::timeout(FAREWELL, turns.join()).await.is_err() {
        tracing::warn!("the other control planes cannot be told that this one stops");
    }
    tasks.join().await;
    if let (End::Shared, Database::Alone(engine)) = (&end, &database) {
        return door::open(engine.clone(), &options).await;
    }
    database.close().await;
    versions::leave_copy(&layout);
    daemon::remove_pid(&layout.pid_file());
    started?;
    match end {
        End::Asked | End::Shared => Ok(()),
        End::Failed => bail!("a component failed: see the log above"),
        End::Removed(ended) => {
            ended.context("this machine's part of the store")?;
            bail!("the cluster has removed this control plane. To take away what is left here: oxikube down --delete-data")
        }
    }
}

/// What the parts of the control plane are told.
struct ControlPlane<'a> {
    options: &'a UpOptions,
    tasks: &'a Tasks,
    /// What control planes do in turns; it ends by itself when `tasks` are stopped.
    turns: &'a Tasks,
    is_alone: bool,
    /// Of the one that is alone: scheduler and controllers of others come and go with their turns.
    common: Option<Common>,
    /// Of the machine, the usual family first.
    addresses: Vec<IpAddr>,
    node: String,
    networking: Networking,
    server: ApiServer,
    ca_pem: String,
}

/// Returns the admin's client.
async fn start(options: &UpOptions, database: &Database, tasks: &Tasks, turns: &Tasks) -> Result<Client> {
    let layout = options.layout();
    let (node, networking, addresses) = (options.node.name(), options.networking(), options.addresses()?);
    // The runtime starts while the API server does.
    let runtime = tokio::spawn(node::ensure_runtime(options.node.clone()));
    database.ready().await?;
    let flags = apiserver_options(options, &layout, addresses[0])?;
    let others = component::other_stores(&flags, tasks)?;
    let server = ApiServer::over(flags, database.kv(), others)?;
    server.serve(tasks).await?;
    write_state(&layout, options)?;
    let ca_pem = pki::files::read_required(&layout.pki().join("ca.crt"))?;
    let is_alone = database.is_alone();
    let common = is_alone.then(|| Common::start(program(&server, "kube-controller-manager"), tasks.clone()));
    let plane = ControlPlane { options, tasks, turns, is_alone, common, addresses, node, networking, server, ca_pem };
    let admin = access::in_process(&plane.server, "oxikube", "oxikube", &["system:masters"]);
    let others = async {
        plane.start(&admin).await?;
        if !plane.is_alone {
            tasks.spawn_critical("control planes", roster::keep(database.engine().clone(), admin.clone()));
            servers::follow(admin.clone(), options.endpoint()?, layout, tasks);
        }
        tasks.spawn_critical("certificates", credentials::keep(options.clone()));
        plane.start_node(runtime.await.context("starting the container runtime")??).await
    };
    tokio::try_join!(plane.start_scheduler(), others)?;
    // They end with the process: taking a large cluster's caches apart would only hold that up.
    std::mem::forget((plane.server.clone(), plane.common.clone()));
    tasks.spawn("role", mark(admin.clone(), plane.node));
    Ok(admin)
}

/// Manifests look for control planes by a label that no kubelet may give itself.
async fn mark(admin: Client, node: String) {
    let nodes = Api::<api::core::v1::Node>::all(admin);
    let patch = json!({ "metadata": { "labels": { "node-role.kubernetes.io/control-plane": "" } } });
    let mut backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(10));
    // The kubelet is about to make the node.
    while let Err(error) = nodes.patch(&node, &PatchParams::default(), &Patch::Merge(&patch)).await {
        tracing::debug!(%error, node, "the node cannot be marked as a control plane yet");
        tokio::time::sleep(backoff.next_delay()).await;
    }
}

pub fn write_state(layout: &Layout, options: &UpOptions) -> Result<()> {
    Ok(crate::layout::write(&layout.state_file(), &serde_json::to_vec_pretty(options)?)?)
}

/// Flags of the API server that other flags of `up`, or the places of its files, decide.
const DECIDED: &[&str] = &[
    "advertise-address",
    "client-ca-file",
    "data-dir",
    "etcd-servers",
    "kubelet-certificate-authority",
    "kubelet-client-certificate",
    "kubelet-client-key",
    "proxy-client-cert-file",
    "proxy-client-key-file",
    "secure-port",
    "service-account-issuer",
    "service-account-key-file",
    "service-account-signing-key-file",
    "service-cluster-ip-range",
    "tls-cert-file",
    "tls-private-key-file",
];

/// Flags of a process's log, which all parts of `up` share.
const OF_LOG: &[&str] = &["logging-format", "v"];

fn name(arg: &str) -> &str {
    arg.trim_start_matches('-').split('=').next().unwrap_or_default()
}

/// What `--kube-apiserver-arg` asks for, and nothing else.
pub fn further(options: &UpOptions) -> Result<apiserver::Options> {
    let decides = |name: &&str| DECIDED.contains(name) || name.starts_with("requestheader-");
    if let Some(taken) = options.kube_apiserver_arg.iter().map(|arg| name(arg)).find(decides) {
        bail!("--kube-apiserver-arg {taken}: `oxikube up` decides this itself; see its own flags");
    }
    for name in options.kube_apiserver_arg.iter().map(|arg| name(arg)).filter(|name| OF_LOG.contains(name)) {
        tracing::warn!("--kube-apiserver-arg {name} has no effect: all parts of `oxikube up` write one log, and its -v says how much");
    }
    let flags: Vec<String> = options.kube_apiserver_arg.iter().map(|arg| format!("--{}", arg.trim_start_matches('-'))).collect();
    let further: apiserver::Options = component::from_flags(&flags).context("--kube-apiserver-arg")?;
    further.check().map_err(anyhow::Error::msg)?;
    Ok(further)
}

fn apiserver_options(options: &UpOptions, layout: &Layout, address: IpAddr) -> Result<apiserver::Options> {
    let pki = |name: &str| Some(layout.pki().join(name));
    let mut flags = apiserver::Options {
        shares_process: true,
        secure_port: options.apiserver_bind_port,
        advertise_address: Some(address),
        tls_cert_file: pki("apiserver.crt"),
        tls_private_key_file: pki("apiserver.key"),
        data_dir: layout.store(),
        service_cluster_ip_range: options.service_cidr.to_string(),
        kubelet_client_certificate: pki("apiserver-kubelet-client.crt"),
        kubelet_client_key: pki("apiserver-kubelet-client.key"),
        kubelet_certificate_authority: pki("ca.crt"),
        kubelet_preferred_address_types: vec!["InternalIP".into(), "Hostname".into()],
        proxy_client_cert_file: pki("front-proxy-client.crt"),
        proxy_client_key_file: pki("front-proxy-client.key"),
        allow_privileged: true,
        ..further(options)?
    };
    let issuer = format!("https://kubernetes.default.svc.{}", options.service_dns_domain);
    flags.auth.client_ca_file = pki("ca.crt");
    flags.auth.enable_bootstrap_token_auth = true;
    flags.auth.service_account_key_file = pki("sa.pub").into_iter().collect();
    flags.auth.service_account_signing_key_file = pki("sa.key");
    flags.auth.service_account_issuer = vec![issuer];
    if !options.kube_apiserver_arg.iter().map(|arg| name(arg)).any(|name| matches!(name, "authorization-mode" | "authorization-config")) {
        flags.auth.authorization_mode = vec!["Node".into(), "RBAC".into()];
    }
    flags.auth.requestheader_client_ca_file = pki("front-proxy-ca.crt");
    flags.auth.requestheader_allowed_names = vec!["front-proxy-client".into()];
    flags.auth.requestheader_username_headers = vec!["X-Remote-User".into()];
    flags.auth.requestheader_group_headers = vec!["X-Remote-Group".into()];
    flags.auth.requestheader_extra_headers_prefix = vec!["X-Remote-Extra-".into()];
    flags.admission.enable_admission_plugins.push("NodeRestriction".into());
    Ok(flags)
}

/// The client of a program that upstream has too.
fn program(server: &ApiServer, name: &'static str) -> Client {
    access::in_process(server, name, &format!("system:{name}"), &[])
}

impl ControlPlane<'_> {
    async fn start(&self, admin: &Client) -> Result<()> {
        let (work, client) = (self.controllers()?, program(&self.server, "kube-controller-manager"));
        self.in_turns("kube-controller-manager", client, move |tasks| ready(work.start(&tasks))).await?;
        if self.options.entrance.ingress {
            let client = access::account(&self.server, "oxikube", entrance::ACCOUNT);
            entrance::start(&self.options.entrance, admin, &client, &self.addresses, self.tasks).await?;
        }
        // As on all nodes that joined, the controller `node-dns` knows of this one's by its label.
        let first = self.options.joined.is_none().then_some((self.node.as_str(), &self.addresses[..]));
        let dns = addons::Dns { service_ips: self.networking.service_addresses(10)?, domain: &self.networking.dns_domain, first };
        addons::ensure(admin, &dns).await?;
        let common = joining::Common { network: self.options.node.network, store_ports: self.options.store_ports };
        joining::ensure(admin, &self.options.endpoint()?, &self.ca_pem, &self.networking, &common).await
    }

    /// Returns when it knows all pods and nodes, which takes a while where they are many.
    async fn start_scheduler(&self) -> Result<()> {
        let (client, gates, common) = (program(&self.server, "kube-scheduler"), further(self.options)?.feature_gates, self.common.clone());
        self.in_turns("kube-scheduler", client.clone(), move |tasks| schedule(client.clone(), gates.clone(), common.clone(), tasks)).await
    }

    /// Begins the work at once where nobody else could do it, else when it is this one's turn.
    async fn in_turns<F>(&self, name: &'static str, client: Client, begin: impl Fn(Tasks) -> F + Send + Sync + 'static) -> Result<()>
    where
        F: Future<Output = Result<()>> + Send + 'static,
    {
        if self.is_alone {
            return begin(self.tasks.clone()).await;
        }
        let (node, tasks) = (self.node.clone(), self.tasks.clone());
        self.turns.spawn(name, turns::run(client, name, node, tasks, begin));
        Ok(())
    }

    fn controllers(&self) -> Result<Controllers> {
        let pki = self.options.layout().pki();
        let mut flags = vec![
            "--leader-elect=false".into(),
            // Those that upstream leaves out unless they are named, and ours for nodes that join.
            format!("--controllers=*,{}", controllers::FOR_JOINING.join(",")),
            "--allocate-node-cidrs=true".into(),
            "--controllers=*,service-lb-controller".into(),
            format!("--cluster-cidr={}", self.networking.pod_cidr),
            format!("--service-cluster-ip-range={}", self.networking.service_cidr),
            format!("--service-account-private-key-file={}", pki.join("sa.key").display()),
        ];
        flags.extend(further(self.options)?.feature_gates.iter().map(|gate| format!("--feature-gates={gate}")));
        let (certificate, key) = (pki.join("ca.crt"), pki.join("ca.key"));
        // Who keeps the CA's key elsewhere signs there too.
        if key.exists() {
            flags.push(format!("--cluster-signing-cert-file={}", certificate.display()));
            flags.push(format!("--cluster-signing-key-file={}", key.display()));
        }
        let root = program(&self.server, "kube-controller-manager");
        let server = self.server.clone();
        // As with --use-service-account-credentials: every controller has just its own rights.
        let clients = Clients::per_controller(root, move |account| access::account(&server, "kube-controller-manager", account));
        Ok(Controllers {
            flags: component::from_flags(&flags)?,
            clients,
            common: self.common.clone(),
            node: self.node.clone(),
            ca_pem: self.ca_pem.clone(),
        })
    }

    /// This machine is a node too.
    async fn start_node(&self, network_folder: Option<PathBuf>) -> Result<()> {
        let options = &self.options.node;
        let pki = options.layout().pki();
        let mut kubelet = node::kubelet_options(options, &self.node, &self.addresses, &self.networking)?;
        kubelet.given =
            kubelet.given.with(&json!({"tlsCertFile": pki.join("kubelet.crt"), "tlsPrivateKeyFile": pki.join("kubelet.key")}))?;
        if self.options.joined.is_some() {
            kubelet.node_labels = vec![node::dns_label()];
        }
        let node = Node {
            options,
            tasks: self.tasks,
            name: self.node.clone(),
            addresses: self.addresses.clone(),
            networking: self.networking.clone(),
            access: Access::InProcess(self.server.clone()),
            nodes: self.common.as_ref().map(|common| common.nodes.clone()),
        };
        node.start(network_folder, kubelet).await
    }
}

/// The feature gates of the API server hold for all parts of the control plane.
async fn schedule(client: Client, feature_gates: Vec<String>, common: Option<Common>, tasks: Tasks) -> Result<()> {
    let recorder = Recorder::new(client.clone(), "default-scheduler", "");
    let flags = scheduler::Options { leader_elect: false, secure_port: 0, feature_gates, ..scheduler::Options::default() };
    Ok(scheduler::Scheduler::new(flags, client, recorder)?.with_common(common).start(&tasks).await?)
}

/// The controllers, ready to begin again and again.
struct Controllers {
    flags: controllers::Options,
    clients: Clients,
    common: Option<Common>,
    node: String,
    ca_pem: String,
}

impl Controllers {
    fn start(&self, tasks: &Tasks) -> Result<()> {
        let mut registry = prometheus_client::registry::Registry::default();
        let manager = ControllerManager::new(self.flags.clone(), self.clients.clone(), &self.node, &mut registry)?;
        let manager = manager.with_root_ca(self.ca_pem.clone()).with_common(self.common.clone());
        let group = tasks.clone();
        tasks.spawn_critical("kube-controller-manager", async move {
            manager.run(group).await;
        });
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        up: UpOptions,
    }

    #[test]
    fn further_flags_of_the_api_server() {
        let check = |words: &[&str], expected: Result<&[&str], &str>| {
            let up = Line::try_parse_from([&["up"], words].concat()).unwrap_or_else(|error| panic!("{error}")).up;
            let made = apiserver_options(&up, &up.layout(), IpAddr::from([192, 0, 2, 1]));
            let modes = made.map(|options| options.auth.authorization_mode).map_err(|error| format!("{error:#}"));
            match expected {
                Ok(wanted) => assert_eq!(modes.unwrap_or_else(|error| panic!("{error}")), wanted, "{words:?}"),
                Err(part) => assert!(modes.as_ref().is_err_and(|error| error.contains(part)), "{words:?}: {modes:?}"),
            }
        };
        check(&["--kube-apiserver-arg", "authorization-webhook-cache-authorized-ttl=1m"], Ok(&["Node", "RBAC"]));
        check(&["--kube-apiserver-arg", "authorization-mode=AlwaysAllow"], Ok(&["AlwaysAllow"]));
        check(&["--kube-apiserver-arg", "secure-port=1"], Err("`oxikube up` decides this itself"));
        check(&["--kube-apiserver-arg=--no-such-flag=1"], Err("no-such-flag"));
    }
}

//! Starts a control plane: datastore, API server, controllers, scheduler and add-ons, then the node's own agents. Each component has the
//! client, and so the permissions, that its separate process would have.

use std::future::ready;
use std::net::Ipv4Addr;
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use api::core::v1::Namespace;
use apiserver::ApiServer;
use base::Tasks;
use client::{Api, Client, Common, LeaderOptions, Recorder};
use controllers::built_in::Component;
use controllers::{Clients, ControllerManager};
use dashboard::{Dashboard, Login};
use node_state::report::Stage;
use node_state::{Installation, notes};
use parking_lot::Mutex;
use serde_json::json;
use steps::cluster_version::{self, Versions};
use steps::shared_dashboard::certificate;
use steps::{cluster_settings, components, credentials, etcd_config, fingerprints};

use super::ingress;
use super::node::{self, Agents};
use crate::access::{self, Access};
use crate::datastore::Datastore;
use crate::epoch::control_plane::Guard;
use crate::ha::{conversion, membership, settings};
use crate::metrics::Endpoint;
use crate::scrape_targets::{self, Target};
use crate::supervisor::{Election, Exit, Supervisor};
use crate::{addons, certificate_renewal, cluster_dns, failover, joining, manifests};

struct ControlPlane {
    node: Arc<Installation>,
    supervisor: Supervisor,
    server: ApiServer,
    admin: Client,
    versions: Versions,
    /// Pod and node caches that components share where there is no leader election. They keep event handlers forever, so only a component's
    /// first run gets them.
    caches: Option<Common>,
}

/// Returns the administrator's client. The opened datastore is left in `slot`, also after an error, for the caller to close.
pub async fn start(node: &mut Installation, supervisor: &Supervisor, slot: &mut Option<Datastore>) -> Result<Client> {
    if !node.is_etcd_member() && credentials::has_moved(node, "apiserver")? {
        let text =
            format!("This node's address is now {}. To reconnect workers, run the command from `oxikube token` on them.", node.address()?);
        notes::tell(&node.layout, &text);
    }
    credentials::ensure(node)?;
    let epoch = Guard::start(node, supervisor).await?;
    let datastore = &*slot.insert(Datastore::open(node, supervisor).await?);
    let runtime = node::start_runtime(Arc::new(node.clone()), supervisor);
    let (cni_directory, (plane, manager)) = tokio::try_join!(runtime, async {
        let plane = start_apiserver(node, supervisor, datastore, epoch).await?;
        let (manager, ()) = tokio::try_join!(plane.start_controllers(), plane.start_addons())?;
        Ok((plane, manager))
    })?;
    let nodes = plane.caches.as_ref().map(|caches| caches.nodes.clone());
    let agents = Agents::new(plane.node.clone(), Access::InProcess(plane.server.clone()), nodes)?;
    let (scheduler, ()) = tokio::try_join!(plane.start_scheduler(), agents.clone().start(supervisor, cni_directory))?;
    agents.publish(supervisor, [manager, scheduler, Target::datastore(&plane.node)?].into_iter().flatten().collect()).await?;
    plane.start_manifests();
    plane.start_maintenance(datastore).await?;
    // Freeing a large cluster's caches would only delay the exit.
    std::mem::forget((plane.server, plane.caches));
    Ok(plane.admin)
}

/// Waits for quorum, and adopts the cluster's epoch, version and settings.
pub(super) async fn catch_up(node: &mut Installation, supervisor: &Supervisor, datastore: &Datastore, epoch: &Guard) -> Result<Versions> {
    epoch.load(&datastore.engine, datastore.ready(supervisor)).await?;
    supervisor.waiting(Stage::ApiServer, "the control plane is starting");
    let is_lost = node.identity.cluster_id.is_some() && datastore.engine.key_count() == 0;
    ensure!(!is_lost, "the datastore is empty, but this node belongs to an existing cluster. Run `oxikube backup restore`");
    let versions = cluster_version::adopt(node, &datastore.engine).await?;
    if node.is_etcd_member() {
        cluster_settings::Published::read(&datastore.engine, &node.layout).await?.catch_up(node, &datastore.engine).await?;
        // The cluster's settings may have turned it on.
        supervisor.failover().start_fencing(node, supervisor)?;
        credentials::ensure(node)?;
        supervisor.update(|report| report.inputs = fingerprints::inputs(node));
    }
    Ok(versions)
}

async fn start_apiserver(node: &mut Installation, supervisor: &Supervisor, datastore: &Datastore, epoch: Guard) -> Result<ControlPlane> {
    let versions = catch_up(node, supervisor, datastore, &epoch).await?;
    let (tasks, options) = (supervisor.essential("kube-apiserver"), components::apiserver(node)?);
    let others = etcd_config::override_stores(&options, &tasks)?;
    let server = ApiServer::over(apiserver::Options { node_gate: Some(epoch.gate.clone()), ..options }, datastore.kv(), others)?;
    super::kms::serve(&server, &tasks, node, supervisor).await?;
    let admin = access::in_process(&server, "oxikube", "oxikube", &["system:masters"]);
    pin_identity(node, &admin, datastore).await?;
    epoch.serve(node, &datastore.engine, &admin).await?;
    steps::secrets_encryption::start(node, &server, &admin).await?;
    let caches = (!node.is_etcd_member()).then(|| Common::start(client(&server, "kube-controller-manager"), tasks));
    Ok(ControlPlane { node: Arc::new(node.clone()), supervisor: supervisor.clone(), server, admin, versions, caches })
}

/// Runs before any controller or kubelet acts on the datastore's contents.
async fn pin_identity(node: &mut Installation, admin: &Client, datastore: &Datastore) -> Result<()> {
    let namespace = Api::<Namespace>::all(admin.clone()).get("kube-system").await.context("reading the cluster's ID")?;
    let found = namespace.metadata.uid.context("the kube-system namespace has no UID")?;
    let pinned = node.identity.cluster_id.get_or_insert_with(|| found.clone());
    ensure!(
        *pinned == found,
        "the datastore holds cluster {found}, but this node belongs to cluster {pinned}. Put the right datastore back, or run `oxikube backup restore`"
    );
    record_datastore(node, datastore)
}

pub(super) fn record_datastore(node: &mut Installation, datastore: &Datastore) -> Result<()> {
    node.identity.initialized = true;
    node.identity.member_id = datastore.engine.raft_status().map(|status| format!("{:x}", status.member_id));
    node.save_state()
}

/// The client of an upstream component.
fn client(server: &ApiServer, name: &'static str) -> Client {
    access::in_process(server, name, &format!("system:{name}"), &[])
}

fn ca_pem(node: &Installation) -> Result<String> {
    Ok(pki::files::read_required(&node.layout.pki().join("ca.crt"))?)
}

impl ControlPlane {
    fn election(&self, client: &Client, options: impl FnOnce(&str) -> LeaderOptions) -> Option<Election> {
        let identity = format!("{}_{:032x}", self.node.name(), rand::random::<u128>());
        let options = options(&identity);
        let short = self.supervisor.failover().short_lease(&self.node, &options);
        self.node.is_etcd_member().then(|| Election { client: client.clone(), observer: self.admin.clone(), options, short })
    }

    async fn start_controllers(&self) -> Result<Option<Target>> {
        const NAME: &str = "kube-controller-manager";
        let (options, root, server) = (components::controller_manager(&self.node)?, client(&self.server, NAME), self.server.clone());
        let election = self.election(&root, |identity| LeaderOptions {
            lease_duration: options.leader_elect_lease_duration,
            renew_deadline: options.leader_elect_renew_deadline,
            retry_period: options.leader_elect_retry_period,
            ..LeaderOptions::new(&options.leader_elect_resource_namespace, &options.leader_elect_resource_name, identity)
        });
        for flag in options.idle() {
            tracing::warn!(flag, "this flag or feature gate has no effect on the controller manager");
        }
        let endpoint = Endpoint {
            component: Component::ControllerManager,
            name: "kube-controller-manager-metrics",
            args: &self.node.config.kube_controller_manager_arg,
            address: (options.bind_address, options.secure_port).into(),
            certificate: options.certificate.clone(),
            client: root.clone(),
            diagnostics: options.diagnostics(),
        };
        let (metrics, target) = endpoint.start(&self.node, &self.supervisor).await?;
        // As with --use-service-account-credentials, each controller has only its own permissions.
        let guard = Election::guard(election.as_ref());
        let clients = Clients::per_controller(guard(root), move |account| guard(access::account(&server, NAME, account)));
        let (node, caches) = (self.node.clone(), Mutex::new(self.caches.clone()));
        let build = move || {
            let mut registry = prometheus_client::registry::Registry::default();
            let manager = ControllerManager::new(options.clone(), clients.clone(), node.name(), &mut registry)?;
            anyhow::Ok((manager.with_root_ca(ca_pem(&node)?).with_common(caches.lock().take()), registry))
        };
        // A follower must not learn of bad options only when it becomes the leader.
        election.iter().try_for_each(|_| build().map(drop))?;
        let start = move |tasks: Tasks| {
            ready(build().map(|(manager, registry)| {
                metrics.attach(serve::secure::metrics_of(registry), &tasks);
                tasks.clone().spawn_critical(NAME, async move { _ = manager.run(tasks).await });
            }))
        };
        self.supervisor.start_elected(NAME, election, start).await.map(|()| target)
    }

    /// Without an election, returns when the scheduler has listed all pods and nodes.
    async fn start_scheduler(&self) -> Result<Option<Target>> {
        const NAME: &str = "kube-scheduler";
        let (options, client) = (Arc::new(components::scheduler(&self.node)?), client(&self.server, NAME));
        let (election, caches) = (self.election(&client, |identity| options.0.leader(identity)), Mutex::new(self.caches.clone()));
        let endpoint = Endpoint {
            component: Component::Scheduler,
            name: "kube-scheduler-metrics",
            args: &self.node.config.kube_scheduler_arg,
            address: (options.0.bind_address, options.0.secure_port).into(),
            certificate: options.0.certificate.clone(),
            client: client.clone(),
            diagnostics: options.0.diagnostics(),
        };
        let (metrics, target) = endpoint.start(&self.node, &self.supervisor).await?;
        let client = Election::guard(election.as_ref())(client);
        let build = move || {
            let options = scheduler::Options { secure_port: 0, ..options.0.clone() };
            let recorder = Recorder::new(client.clone(), "default-scheduler", "");
            anyhow::Ok(scheduler::Scheduler::new(options, client.clone(), recorder)?.with_common(caches.lock().take()))
        };
        election.iter().try_for_each(|_| build().map(drop))?;
        let start = move |tasks: Tasks| {
            let scheduler = build().inspect(|scheduler| metrics.attach(scheduler.metrics(), &tasks));
            async move { Ok(scheduler?.start(&tasks).await?) }
        };
        self.supervisor.start_elected(NAME, election, start).await.map(|()| target)
    }

    async fn start_addons(&self) -> Result<()> {
        let account = access::account(&self.server, "oxikube", ingress::ACCOUNT);
        ingress::start_on_control_plane(&self.node, &self.admin, account, &self.supervisor).await?;
        if self.node.config.dashboard {
            let node = self.node.clone();
            self.supervisor.start("dashboard", move |tasks| start_dashboard(node.clone(), tasks)).await?;
        }
        addons::ensure(&self.admin, &self.node).await?;
        let (node, admin) = (self.node.clone(), self.admin.clone());
        let start = move |tasks: Tasks| {
            tasks.spawn_critical("discovery Services", scrape_targets::supply_discovery_services(admin.clone(), tasks.clone()));
            ready(cluster_dns::start(node.clone(), admin.clone(), &tasks))
        };
        self.supervisor.start("default-objects", start).await?;
        joining::ensure(&self.admin, &self.node.with_release(self.versions.workers), &ca_pem(&self.node)?).await
    }

    fn start_manifests(&self) {
        let directory = self.node.config.addons_dir.clone().unwrap_or_else(|| self.node.layout.config.join("addons"));
        let copies = self.node.layout.applied_addons();
        let (name, admin, supervisor) = (self.node.name().to_owned(), self.admin.clone(), self.supervisor.clone());
        self.supervisor.keep(manifests::COMPONENT, move || {
            manifests::keep(directory.clone(), copies.clone(), name.clone(), admin.clone(), supervisor.clone())
        });
    }

    async fn start_maintenance(&self, datastore: &Datastore) -> Result<()> {
        super::version::follow(self.node.clone(), datastore.kv(), self.admin.clone(), &self.supervisor);
        let (node, supervisor) = (self.node.clone(), self.supervisor.clone());
        self.supervisor.keep("backups", move || crate::scheduled_backups::keep(node.clone(), supervisor.clone()));
        let nodes = self.caches.as_ref().map(|caches| caches.nodes.clone());
        crate::run::node::start_image_distribution(&self.node, &self.supervisor, &self.admin, nodes).await?;
        let node = self.node.clone();
        self.supervisor.keep("certificates", move || certificate_renewal::keep(node.clone()));
        let (node, admin) = (self.node.clone(), self.admin.clone());
        self.supervisor.keep("rbac-upgrade", move || crate::obsolete_grants::keep(node.clone(), admin.clone()));
        let (node, admin, supervisor) = (self.node.clone(), self.admin.clone(), self.supervisor.clone());
        if !node.is_etcd_member() {
            let start = move |tasks: Tasks| {
                let (node, admin, supervisor) = (node.clone(), admin.clone(), supervisor.clone());
                tasks.clone().spawn_critical("ha-conversion", async move {
                    conversion::requested(&admin, &node, &tasks).await;
                    supervisor.exit(Exit::ConvertDatastore);
                    std::future::pending().await
                });
                ready(Ok(()))
            };
            return self.supervisor.start("ha-conversion", start).await;
        }
        let (engine, kv, endpoint, layout) = (datastore.engine.clone(), datastore.kv(), node.endpoint()?, node.layout.clone());
        settings::sync(&*kv, &node, &supervisor).await;
        self.supervisor.keep("cluster-settings", move || settings::keep(kv.clone(), node.clone(), supervisor.clone()));
        let start = move |tasks: Tasks| {
            tasks.spawn_critical("etcd-membership", membership::keep(engine.clone(), admin.clone()));
            failover::follow(admin.clone(), endpoint.clone(), None, layout.clone(), &tasks);
            ready(Ok(()))
        };
        self.supervisor.start("etcd-membership", start).await
    }
}

pub async fn start_dashboard(node: Arc<Installation>, tasks: Tasks) -> Result<()> {
    let server = node.own_url()?;
    let cluster = json!({ "server": server, "certificate-authority": node.layout.pki().join("ca.crt") });
    let login = Login::Token(Box::new(client::config_of(&cluster, &json!({})).await?));
    let dashboard = Dashboard { login, tls: Some(certificate(&node)?), server, namespace: "default".into() };
    dashboard.start((Ipv4Addr::UNSPECIFIED, node.config.dashboard_port).into(), &tasks).await?;
    Ok(())
}

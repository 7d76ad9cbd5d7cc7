//! Runs the ingress controller in one of three roles: serving on a control plane, serving on an approved worker, or on a control plane that only
//! acts for such workers.

use std::net::Ipv4Addr;
use std::os::unix::fs::OpenOptionsExt;
use std::sync::Arc;

use anyhow::{Context, Result, bail};
use api::core::v1::Node;
use base::Tasks;
use client::{Api, Client, Informer, Selection};
use ingress::{APPROVAL_LABEL, Role};
use node_state::report::Check;
use node_state::{Installation, notes};
use serde_json::json;
use steps::objects;
use tokio::sync::Notify;

use crate::supervisor::Supervisor;

pub const ACCOUNT: &str = "oxikube-ingress";
const COMPONENT: &str = "ingress";

#[derive(Clone)]
struct Runner {
    node: Arc<Installation>,
    client: Client,
    supervisor: Supervisor,
    options: ingress::Options,
}

/// `client` acts as [`ACCOUNT`].
pub async fn start_on_control_plane(node: &Arc<Installation>, admin: &Client, client: Client, supervisor: &Supervisor) -> Result<()> {
    let (runner, admin) = (Runner::new(node, client, supervisor)?, admin.clone());
    let start = move |tasks: Tasks| {
        let (runner, admin) = (runner.clone(), admin.clone());
        async move {
            if runner.node.config.ingress {
                apply_roles(&admin).await?;
                return runner.serve(Role::ControlPlane { admin }, &tasks).await;
            }
            spawn(&tasks, runner.coordinate(admin, tasks.clone()));
            Ok(())
        }
    };
    supervisor.start(if node.config.ingress { COMPONENT } else { "ingress-coordinator" }, start).await
}

pub async fn start_on_worker(node: &Arc<Installation>, client: &Client, supervisor: &Supervisor) -> Result<()> {
    if !node.config.ingress {
        return Ok(());
    }
    let runner = Runner::new(node, client.clone(), supervisor)?;
    let start = move |tasks: Tasks| {
        spawn(&tasks, runner.clone().serve_while_approved(tasks.clone()));
        std::future::ready(Ok(()))
    };
    supervisor.start(COMPONENT, start).await
}

/// The supervisor restarts the component when `work` ends.
fn spawn(tasks: &Tasks, work: impl Future<Output = Result<()>> + Send + 'static) {
    tasks.spawn_critical(COMPONENT, async move {
        if let Err(error) = work.await {
            tracing::error!("cannot start the ingress controller: {error:#}");
        }
    });
}

/// Watches the approved nodes that match a field selector.
struct Approvals(Informer<Node>, Arc<Notify>);

impl Approvals {
    async fn watch(client: &Client, fields: &str, tasks: &Tasks) -> Self {
        let nodes = Informer::<Node>::start(&Api::all(client.clone()), Selection::new(fields, APPROVAL_LABEL), tasks);
        let changed = Arc::new(Notify::new());
        let notifier = changed.clone();
        nodes.on_change(move |_| notifier.notify_one());
        nodes.synced().await;
        Self(nodes, changed)
    }

    async fn until(&self, exists: bool) {
        while self.0.is_empty() == exists {
            self.1.notified().await;
        }
    }
}

impl Runner {
    fn new(node: &Arc<Installation>, client: Client, supervisor: &Supervisor) -> Result<Self> {
        let config = &node.config;
        for name in &config.ingress_nginx_class {
            if let Some(problem) = api::names::dns_subdomain(name).first() {
                bail!("--ingress-nginx-class {name}: {problem}");
            }
        }
        let options = ingress::Options {
            http_port: config.ingress_http_port,
            https_port: config.ingress_https_port,
            addresses: node.addresses()?,
            gateway_api: true,
            unreachable: Some(supervisor.failover().peers.unreachable()),
            virtual_ips: super::virtual_ips::for_ingress(node),
            spool_directory: node.layout.data.clone(),
            nginx_classes: config.ingress_nginx_class.clone(),
            cluster_domain: config.service_dns_domain.clone(),
            cluster_cidrs: config.pod_network_cidr.iter().chain(config.service_cidr.iter()).copied().collect(),
        };
        Ok(Self { node: node.clone(), client, supervisor: supervisor.clone(), options })
    }

    async fn serve(&self, role: Role, tasks: &Tasks) -> Result<()> {
        let (config, path) = (&self.node.config, self.node.layout.ingress_access_log());
        let log = config.ingress_access_log.then(|| std::fs::File::options().append(true).create(true).mode(0o600).open(&path));
        let log = log.transpose().with_context(|| format!("opening {}", path.display()))?;
        let registry = ingress::Ingress::open(&self.options, Ipv4Addr::UNSPECIFIED.into()).await?.start(&self.client, role, log, tasks)?;
        let handler = move |path: &str| if path == "/metrics" { serve::plain::metrics(&registry) } else { serve::plain::not_found() };
        crate::metrics::serve_ingress(Arc::new(handler), config.ingress_metrics_address, &self.supervisor, tasks).await
    }

    async fn coordinate(self, admin: Client, tasks: Tasks) -> Result<()> {
        let approvals = Approvals::watch(&admin, "", &tasks).await;
        if approvals.0.is_empty() && !self.options.nginx_classes.is_empty() {
            notes::tell(&self.node.layout, "--ingress-nginx-class takes effect on nodes that run with --ingress; this one does not.");
        }
        approvals.until(true).await;
        apply_roles(&admin).await?;
        ingress::coordinate(self.options, &self.client, admin, &tasks)?;
        std::future::pending().await
    }

    async fn serve_while_approved(self, tasks: Tasks) -> Result<()> {
        let name = self.node.name();
        let approvals = Approvals::watch(&self.client, &format!("metadata.name={name}"), &tasks).await;
        let hint = format!("This worker serves Ingresses once an administrator runs: kubectl label node {name} {APPROVAL_LABEL}=true");
        loop {
            if approvals.0.is_empty() {
                notes::tell(&self.node.layout, &hint);
                self.supervisor.publish(COMPONENT, vec![Check::warning(COMPONENT, &hint)]);
                approvals.until(true).await;
            }
            self.supervisor.publish(COMPONENT, Vec::new());
            let serving = tasks.child();
            self.serve(Role::Worker, &serving).await?;
            approvals.until(false).await;
            serving.stop();
            serving.join().await;
        }
    }
}

/// The controller's account, and the Gateway API's part of the roles `view`, `edit` and `admin`.
async fn apply_roles(admin: &Client) -> Result<()> {
    let rule = |group: &str, resources: &[&str], verbs: &[&str]| json!({ "apiGroups": [group], "resources": resources, "verbs": verbs });
    let read = &["get", "list", "watch"];
    let (gateways, write) = ("gateway.networking.k8s.io", &["patch", "update"]);
    let routes = &["httproutes", "grpcroutes", "tlsroutes", "tcproutes", "udproutes"];
    let statuses = &[
        "gatewayclasses/status",
        "gateways/status",
        "httproutes/status",
        "grpcroutes/status",
        "tlsroutes/status",
        "tcproutes/status",
        "udproutes/status",
        "backendtlspolicies/status",
    ];
    let role = json!({
        "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole",
        "metadata": { "name": "oxikube:ingress" },
        "rules": [
            rule("networking.k8s.io", &["ingresses"], read),
            rule("networking.k8s.io", &["ingresses/status"], &["patch", "update"]),
            rule("networking.k8s.io", &["ingressclasses"], &["create", "get", "list", "watch"]),
            rule(gateways, &["gateways", "backendtlspolicies", "referencegrants"], read),
            rule(gateways, routes, read),
            rule(gateways, &["gatewayclasses"], &["create", "get", "list", "watch"]),
            rule(gateways, statuses, write),
            rule("discovery.k8s.io", &["endpointslices"], read),
            // Certificates are Secrets: who serves them reads them.
            rule("", &["configmaps", "namespaces", "nodes", "services", "secrets"], read),
            rule("", &["events"], &["create", "patch", "update"]),
            rule("events.k8s.io", &["events"], &["create", "patch", "update"]),
        ],
    });
    let account = json!({ "apiVersion": "v1", "kind": "ServiceAccount", "metadata": { "name": ACCOUNT, "namespace": "kube-system" } });
    let binding = json!({
        "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRoleBinding",
        "metadata": { "name": "oxikube:ingress" },
        "roleRef": { "apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "oxikube:ingress" },
        "subjects": [{ "kind": "ServiceAccount", "name": ACCOUNT, "namespace": "kube-system" }],
    });
    let aggregated = |to: &str, others: &[&str], verbs: &[&str]| {
        let labels = json!({ format!("rbac.authorization.k8s.io/aggregate-to-{to}"): "true" });
        json!({
            "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole",
            "metadata": { "name": format!("oxikube:gateway-api:{to}"), "labels": labels },
            "rules": [rule(gateways, routes, verbs), rule(gateways, others, verbs)],
        })
    };
    let view = aggregated("view", &["gatewayclasses", "gateways", "backendtlspolicies", "referencegrants"], read);
    // Not Gateways: their listeners open ports on the nodes.
    let edit = aggregated("edit", &["backendtlspolicies", "referencegrants"], &["create", "delete", "deletecollection", "patch", "update"]);
    for object in [account, role, binding, view, edit] {
        objects::apply(admin, object).await?;
    }
    Ok(())
}

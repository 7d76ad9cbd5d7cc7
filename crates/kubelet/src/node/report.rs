//! Registers the node and reports its status: at once when it changes, every five minutes when it does not (pkg/kubelet/kubelet_node_status.go).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use api::core::v1::{
    DaemonEndpoint, Node, NodeAddress, NodeDaemonEndpoints, NodeFeatures, NodeRuntimeHandler, NodeRuntimeHandlerFeatures, NodeSpec,
    NodeStatus, Taint,
};
use api::features::Gate;
use client::{Api, EventType};
use kube::api::{Patch, PatchParams, PostParams};
use serde_json::json;
use tokio::time::Instant;

use super::{info, patch, status};
use crate::cgroups::mounts;
use crate::context::Context;
use crate::objects::{api_text, has_reason};
use crate::runtime::CriError;

/// How often readiness is looked at while the node is not ready, and while it is.
const NOT_READY_PERIOD: Duration = Duration::from_millis(200);
const READY_PERIOD: Duration = Duration::from_secs(5);
/// What a cloud-controller-manager takes off a node that it has described, and where it finds the addresses of --node-ip (k8s.io/cloud-provider/api).
const UNINITIALIZED: &str = "node.cloudprovider.kubernetes.io/uninitialized";
const PROVIDED_IP: &str = "alpha.kubernetes.io/provided-node-ip";
/// Upstream's maxWaitForContainerRuntime.
const RUNTIME_PATIENCE: Duration = Duration::from_secs(30);
const POD_REFRESH_TIMEOUT: Duration = Duration::from_secs(15);

pub struct Reporter {
    context: Arc<Context>,
    system_info: api::core::v1::NodeSystemInfo,
    ready: tokio::sync::watch::Sender<bool>,
    sent: Option<(NodeStatus, Instant)>,
    registered: bool,
    first_attempt: Option<Instant>,
    is_cordoned: bool,
    pod_cidr: String,
}

impl Reporter {
    /// `ready` is set while the API shows the node as ready.
    pub fn new(context: Arc<Context>, ready: tokio::sync::watch::Sender<bool>) -> Self {
        let system_info = info::system_info(context.cri.version(), &context.settings.features);
        Self {
            context,
            system_info,
            ready,
            sent: None,
            registered: false,
            first_attempt: None,
            is_cordoned: false,
            pod_cidr: String::new(),
        }
    }

    pub async fn run(mut self) {
        let mut images = Vec::new();
        let mut images_at: Option<Instant> = None;
        loop {
            if images_at.is_none_or(|at| at.elapsed() >= self.context.settings.config.node_status_update_frequency) {
                match self.runtime(self.context.cri.list_images()).await {
                    Ok(list) => images = status::images(list, self.context.settings.config.node_status_max_images),
                    Err(error) => tracing::warn!(error, "cannot list images"),
                }
                images_at = Some(base::clock::monotonic());
            }
            self.pass_pod_cidr_on().await;
            let node = self.context.node.get(None, &self.context.settings.node_name);
            if let Some(reason) = node.and_then(|node| status::cordon_news(&mut self.is_cordoned, &node)) {
                self.tell(reason);
            }
            let (status, ready) = self.current(&images).await;
            let shared = self.context.clone();
            if let Err(error) = super::heartbeat(&shared, self.report(status, ready)).await {
                tracing::warn!(error = api_text(&error), "cannot write the node's status; retrying");
            }
            let period = if ready && self.registered && self.sent.is_some() { READY_PERIOD } else { NOT_READY_PERIOD };
            tokio::select! {
                () = tokio::time::sleep(period) => {}
                () = self.context.csi.news.notified() => {}
            }
        }
    }

    /// An answer of the runtime that the node's status does not wait long for: the API should hear of one that hangs.
    async fn runtime<T>(&self, answer: impl Future<Output = Result<T, CriError>>) -> Result<T, String> {
        match tokio::time::timeout(RUNTIME_PATIENCE, answer).await {
            Ok(answer) => answer.map_err(|error| error.to_string()),
            Err(_) => Err("container runtime status check may not have completed yet".into()),
        }
    }

    /// Runtimes that template their network configuration want to know the node's pod addresses.
    async fn pass_pod_cidr_on(&mut self) {
        let node = self.context.node.get(None, &self.context.settings.node_name);
        let given =
            node.and_then(|node| node.spec.as_ref()?.pod_cidrs.clone()).filter(|cidrs| !cidrs.is_empty()).map(|cidrs| cidrs.join(","));
        let cidr = given.unwrap_or_else(|| self.context.settings.config.pod_cidr.clone());
        if cidr.is_empty() || cidr == self.pod_cidr {
            return;
        }
        match self.runtime(self.context.cri.update_pod_cidr(&cidr)).await {
            Ok(()) => self.pod_cidr = cidr,
            Err(error) => tracing::warn!(error, cidr, "the runtime rejected the node's pod CIDR"),
        }
    }

    async fn current(&self, images: &[api::core::v1::ContainerImage]) -> (NodeStatus, bool) {
        let runtime = self.runtime(self.context.cri.status()).await;
        let mut problems = status::problems(&runtime, &self.context.pleg.healthy());
        problems.extend(mounts::check(mounts::ROOT.as_ref()).err().map(|missing| missing.to_string()));
        if self.context.going_down.load(Ordering::Acquire) {
            problems.push("node is shutting down".into());
        }
        let node = self.context.node.get(None, &self.context.settings.node_name);
        let shown = node.as_ref().and_then(|node| node.status.as_ref()?.conditions.clone());
        let old = self.sent.as_ref().and_then(|(sent, _)| sent.conditions.clone()).or(shown).unwrap_or_default();
        let pressure = *self.context.pressure.read();
        let runtime = runtime.unwrap_or_default();
        let machine = self.context.machine.read().clone();
        let told = node.as_ref().filter(|_| self.context.settings.in_cloud).and_then(|node| node.status.as_ref()?.addresses.clone());
        let addresses = told.filter(|told| !told.is_empty()).unwrap_or_else(|| {
            let own = machine.addresses.iter().map(|ip| NodeAddress { type_: "InternalIP".into(), address: ip.clone() });
            let external =
                self.context.settings.external_ips.iter().map(|ip| NodeAddress { type_: "ExternalIP".into(), address: ip.to_string() });
            own.chain(external)
                .chain([NodeAddress { type_: "Hostname".into(), address: self.context.settings.node_name.clone() }])
                .collect()
        });
        let out = NodeStatus {
            addresses: Some(addresses),
            capacity: Some(machine.capacity),
            allocatable: Some(patch::allocatable(machine.allocatable, node.as_ref().and_then(|node| node.status.as_ref()))),
            conditions: Some(status::conditions(&old, pressure, &problems, &crate::pod::api_now())),
            daemon_endpoints: Some(NodeDaemonEndpoints {
                kubelet_endpoint: Some(DaemonEndpoint { port: i32::from(self.context.settings.config.port) }),
            }),
            images: Some(images.to_vec()).filter(|images| !images.is_empty()),
            node_info: Some(self.system_info.clone()),
            features: runtime
                .features
                .filter(|_| self.context.has(Gate::SupplementalGroupsPolicy))
                .map(|features| NodeFeatures { supplemental_groups_policy: Some(features.supplemental_groups_policy) }),
            runtime_handlers: Some(runtime.runtime_handlers.into_iter().map(handler).collect::<Vec<_>>())
                .filter(|handlers| !handlers.is_empty()),
            volumes_in_use: Some(self.context.csi.in_use()).filter(|volumes| !volumes.is_empty()),
            declared_features: api::declared_features::declared(&self.context.settings.features),
            ..NodeStatus::default()
        };
        (out, problems.is_empty())
    }

    async fn report(&mut self, status: NodeStatus, ready: bool) -> Result<(), kube::Error> {
        if !self.registered {
            let (name, boot_id) = (&self.context.settings.node_name, &self.system_info.boot_id);
            let known = match self.context.settings.config.register_node {
                true => self.register(&status).await?,
                false => Api::<Node>::all(self.context.client.clone()).get(name).await?,
            };
            if status::has_rebooted(&known, boot_id) {
                self.context.node_event(EventType::Warning, "Rebooted", format!("Node {name} has been rebooted, boot id: {boot_id}"));
            }
            self.registered = true;
        }
        if self.sent.is_none() && self.is_refreshing_pods() {
            return Ok(());
        }
        let node = self.context.node.get(None, &self.context.settings.node_name);
        let stored = node.as_ref().and_then(|node| node.status.as_ref());
        let due = match &self.sent {
            Some((sent, at)) => {
                !same(sent, &status) || at.elapsed() >= self.context.settings.config.node_status_report_frequency || !self.is_shown(sent)
            }
            None => true,
        };
        if !due && stored.is_none_or(|stored| patch::is_clean(&status, stored)) {
            return Ok(());
        }
        let api: Api<Node> = Api::all(self.context.client.clone());
        let patch = patch::status(&status, stored, self.context.settings.in_cloud);
        if let Err(error) = api.patch_status(&self.context.settings.node_name, &PatchParams::default(), &Patch::Strategic(&patch)).await {
            // The node was deleted: it registers again.
            self.registered &= !has_reason(&error, "NotFound");
            return Err(error);
        }
        self.tell_changes(&status, ready);
        self.sent = Some((status, base::clock::monotonic()));
        Ok(())
    }

    /// After a reboot the API still lists the previous boot's containers as running. Whoever waits for the first heartbeat must not see those.
    fn is_refreshing_pods(&mut self) -> bool {
        self.first_attempt.get_or_insert_with(base::clock::monotonic).elapsed() < POD_REFRESH_TIMEOUT && self.context.statuses.has_stale()
    }

    /// Whether the API still shows our word on readiness: the node controller overrides it when heartbeats failed.
    fn is_shown(&self, sent: &NodeStatus) -> bool {
        let Some(node) = self.context.node.get(None, &self.context.settings.node_name) else { return true };
        let shown = node.status.as_ref().and_then(|status| status.conditions.as_deref()).unwrap_or_default();
        let find = |list: &[api::core::v1::NodeCondition]| list.iter().find(|c| c.type_ == "Ready").map(|c| c.status.clone());
        find(shown) != Some("Unknown".into()) || find(sent.conditions.as_deref().unwrap_or_default()).is_none()
    }

    fn tell_changes(&self, status: &NodeStatus, ready: bool) {
        let before = self.sent.as_ref().map(|(sent, _)| sent);
        let of =
            |status: &NodeStatus, type_: &str| status.conditions.iter().flatten().find(|c| c.type_ == type_).map(|c| c.status == "True");
        let names = [
            ("MemoryPressure", "NodeHasInsufficientMemory", "NodeHasSufficientMemory"),
            ("DiskPressure", "NodeHasDiskPressure", "NodeHasNoDiskPressure"),
            ("PIDPressure", "NodeHasInsufficientPID", "NodeHasSufficientPID"),
            ("Ready", "NodeReady", "NodeNotReady"),
        ];
        for (type_, yes, no) in names {
            let now = of(status, type_);
            if before.and_then(|before| of(before, type_)) == now || (before.is_none() && type_ == "Ready" && !ready) {
                continue;
            }
            self.tell(if now == Some(true) { yes } else { no });
        }
        self.ready.send_if_modified(|shown| std::mem::replace(shown, ready) != ready);
    }

    fn tell(&self, reason: &str) {
        self.context.node_event(EventType::Normal, reason, format!("Node {} status is now: {reason}", self.context.settings.node_name));
    }

    /// Gives the node as the API has it.
    async fn register(&self, status: &NodeStatus) -> Result<Node, kube::Error> {
        let api: Api<Node> = Api::all(self.context.client.clone());
        let node = self.object(status);
        // Some clusters create Node objects for their kubelets, and forbid them to.
        let may_exist = |error: &_| has_reason(error, "Forbidden") && !self.context.has(Gate::KubeletRegistrationGetOnExistsOnly);
        match api.create(&PostParams::default(), &node).await {
            Ok(made) => {
                tracing::info!(node = self.context.settings.node_name, "the node is registered");
                Ok(made)
            }
            Err(error) if has_reason(&error, "AlreadyExists") || may_exist(&error) => {
                let patch = json!({"metadata": {"labels": node.metadata.labels, "annotations": node.metadata.annotations}});
                let known = api.patch(&self.context.settings.node_name, &PatchParams::default(), &Patch::Strategic(&patch)).await;
                let known = known.map_err(|other| if may_exist(&error) { error } else { other })?;
                tracing::info!(node = self.context.settings.node_name, "the node was registered before");
                Ok(known)
            }
            Err(error) => Err(error),
        }
    }

    fn object(&self, status: &NodeStatus) -> Node {
        let settings = &self.context.settings;
        let mut labels = BTreeMap::from(
            [
                ("kubernetes.io/hostname", settings.hostname_label()),
                ("kubernetes.io/os", "linux".to_owned()),
                ("kubernetes.io/arch", info::architecture().to_owned()),
                ("beta.kubernetes.io/os", "linux".to_owned()),
                ("beta.kubernetes.io/arch", info::architecture().to_owned()),
            ]
            .map(|(key, value)| (key.to_owned(), value)),
        );
        labels.extend(settings.node_labels.clone());
        let mut taints = settings.config.register_with_taints.clone();
        let mut annotations = BTreeMap::from([("volumes.kubernetes.io/controller-managed-attach-detach".to_owned(), "true".to_owned())]);
        if settings.in_cloud {
            taints.push(Taint { key: UNINITIALIZED.into(), value: Some("true".into()), effect: "NoSchedule".into(), time_added: None });
            if !settings.node_ips.is_empty() {
                annotations.insert(PROVIDED_IP.into(), self.context.machine.read().addresses.join(","));
            }
        }
        let mut node = Node {
            spec: Some(NodeSpec {
                taints: Some(taints).filter(|taints| !taints.is_empty()),
                provider_id: settings.config.provider_id.clone(),
                ..NodeSpec::default()
            }),
            status: Some(status.clone()),
            ..Node::default()
        };
        node.metadata.name = Some(settings.node_name.clone());
        node.metadata.labels = Some(labels);
        node.metadata.annotations = Some(annotations);
        node
    }
}

fn handler(handler: container_api::cri::RuntimeHandler) -> NodeRuntimeHandler {
    let features = handler.features.map(|features| NodeRuntimeHandlerFeatures {
        recursive_read_only_mounts: Some(features.recursive_read_only_mounts),
        user_namespaces: Some(features.user_namespaces),
    });
    NodeRuntimeHandler { name: Some(handler.name), features }
}

/// Equal but for heartbeat times.
fn same(a: &NodeStatus, b: &NodeStatus) -> bool {
    let plain = |status: &NodeStatus| {
        let mut status = status.clone();
        for condition in status.conditions.iter_mut().flatten() {
            condition.last_heartbeat_time = None;
        }
        status
    };
    plain(a) == plain(b)
}

//! DNS pods for clusters with a third-party CNI. Its network policies allow DNS by pod labels, which no server on the host can match.

use std::os::unix::fs::MetadataExt;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use api::apps::v1::DaemonSet;
use api::core::v1::{ConfigMap, Node, Pod};
use base::Backoff;
use client::api::found;
use client::{Api, Client, ResourceExt};
use controllers::built_in::NAMESPACE;
use kube::api::{DeleteParams, ListParams, Patch, PatchParams};
use node_runtime::runtime::Runtime;
use node_state::Installation;
use node_state::config::Addon;
use node_state::report::{Readiness, Report};
use serde_json::{Value, json};
use steps::objects::apply;
use tokio::sync::watch;

use crate::supervisor::Supervisor;

const NAME: &str = "oxikube-dns";
/// Tells our DNS pods from the user's.
pub const LABEL: &str = "oxikube.io/built-in";
/// On nodes that have the pods' image. The value identifies the binary in it.
const IMAGE_LABEL: &str = "oxikube.io/dns-image";
/// As the DaemonSet's node selector, it keeps the pods off all nodes. A worker that could set it would get all DNS queries.
const OPT_IN_LABEL: &str = "node-restriction.kubernetes.io/oxikube-dns";

pub fn are_needed(node: &Installation) -> bool {
    node.config.has_external_cni() && node.config.has(Addon::Coredns)
}

/// The operator turns the pods off and on with the selector. Workloads that have been using the nodes' DNS may have policies that allow
/// only that, in kinds that only the plugin understands, so their cluster starts with the pods off.
async fn node_selector(admin: &Client, follows_other_pods: bool) -> Result<Option<Value>> {
    if let Some(set) = Api::<DaemonSet>::namespaced(admin.clone(), NAMESPACE).get_opt(NAME).await? {
        return Ok(set.spec.template.spec.and_then(|spec| spec.node_selector).map(|selector| json!(selector)));
    }
    let workloads = ListParams::default().fields("spec.hostNetwork=false,status.phase!=Pending").limit(1);
    let is_safe = follows_other_pods || Api::<Pod>::all(admin.clone()).list(&workloads).await?.items.is_empty();
    Ok((!is_safe).then(|| json!({ OPT_IN_LABEL: "true" })))
}

/// `follows_other_pods`: the user's own DNS has just been removed.
pub async fn deploy(admin: &Client, node: &Installation, follows_other_pods: bool) -> Result<()> {
    let server = std::net::SocketAddr::new(node.networking().service_addresses(1)?[0], 443);
    let (mut spec, kubeconfig) = kubeadm::dns_pod(NAME, &server.to_string(), &node.config.service_dns_domain)?;
    let terms = json!([{ "matchExpressions": [{ "key": IMAGE_LABEL, "operator": "Exists" }] }]);
    spec["affinity"] = json!({ "nodeAffinity": { "requiredDuringSchedulingIgnoredDuringExecution": { "nodeSelectorTerms": terms } } });
    if let Some(fields) = spec.as_object_mut() {
        fields.remove("nodeSelector");
        fields.extend(node_selector(admin, follows_other_pods).await?.map(|selector| ("nodeSelector".into(), selector)));
    }
    let container = &mut spec["containers"][0];
    // Requests would preempt workloads when a full node is upgraded. No registry has the image.
    (container["resources"], container["imagePullPolicy"]) = (json!({}), json!("Never"));
    container["readinessProbe"]["periodSeconds"] = json!(2);
    let labels = json!({ "k8s-app": "kube-dns", LABEL: "true" });
    let set = json!({
        "apiVersion": "apps/v1", "kind": "DaemonSet", "metadata": { "name": NAME, "namespace": NAMESPACE, "labels": labels },
        "spec": { "selector": { "matchLabels": labels }, "template": { "metadata": { "labels": labels }, "spec": spec } },
    });
    apply(admin, kubeconfig).await?;
    apply(admin, set).await
}

pub async fn remove(admin: &Client) -> Result<()> {
    let sets = Api::<DaemonSet>::namespaced(admin.clone(), NAMESPACE);
    if sets.get_opt(NAME).await?.is_some_and(|set| set.labels().contains_key(LABEL)) {
        found(Api::<ConfigMap>::namespaced(admin.clone(), NAMESPACE).delete(NAME, &DeleteParams::default()).await)?;
        found(sets.delete(NAME, &DeleteParams::background()).await)?;
    }
    Ok(())
}

/// Gives the node the image of this binary, in the background.
pub fn supply_image(node: &Installation, client: &Client, supervisor: &Supervisor) {
    if are_needed(node) && node.has_managed_runtime() {
        let (node, client, report) = (Arc::new(node.clone()), client.clone(), supervisor.report());
        supervisor.keep("dns-image", move || keep_image(node.clone(), client.clone(), report.clone()));
    }
}

async fn keep_image(node: Arc<Installation>, client: Client, mut report: watch::Receiver<Report>) {
    _ = report.wait_for(|report| matches!(report.readiness, Readiness::Ready)).await;
    let mut backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(300));
    while let Err(error) = update_image(&node, &client).await {
        tracing::warn!("cannot prepare the image of the DNS pod; retrying: {error:#}");
        tokio::time::sleep(backoff.next_delay()).await;
    }
    std::future::pending().await
}

async fn update_image(node: &Installation, client: &Client) -> Result<()> {
    let binary = std::fs::metadata("/proc/self/exe").context("reading the oxikube binary")?;
    let (stamp, socket, nodes) =
        (format!("{:x}-{:x}", binary.size(), binary.mtime()), node.runtime_socket(), Api::<Node>::all(client.clone()));
    let is_current = nodes.get(node.name()).await?.labels().get(IMAGE_LABEL) == Some(&stamp);
    if is_current && Runtime::connect(&socket).await?.image_id(kubeadm::PROGRAM).await.is_ok() {
        return Ok(());
    }
    node_runtime::image::load_program(&socket).await?;
    // The tag stays the same, so the DaemonSet would not replace the pod.
    let pods = Api::<Pod>::namespaced(client.clone(), NAMESPACE);
    let own = ListParams::default().labels(&format!("k8s-app=kube-dns,{LABEL}")).fields(&format!("spec.nodeName={}", node.name()));
    for pod in pods.list(&own).await?.items {
        found(pods.delete(&pod.name_any(), &DeleteParams::default()).await)?;
    }
    // Last, so that an interrupted update is repeated.
    let patch = Patch::Merge(json!({ "metadata": { "labels": { IMAGE_LABEL: stamp } } }));
    nodes.patch(node.name(), &PatchParams::default(), &patch).await?;
    Ok(())
}

//! A DRA driver from before its installation until after its removal.

use anyhow::{Result, ensure};
use serde_json::json;
use testkit::Cluster;

use super::CLAIMS;
use crate::manifests;
use crate::plugin::{self, Plugin};

pub fn run(cluster: &Cluster) -> Result<()> {
    cluster.wait_value(&["csinode", "node-1"], "{.spec.drivers[*].name}", "", 60)?;
    cluster.apply(CLAIMS)?;
    without_a_driver(cluster)?;
    let plugin = Plugin::start(cluster)?;
    // The slice is gone if an earlier test's driver has been absent for too long.
    cluster.wait_value(&["csinode", "node-1"], "{.spec.drivers[*].name}", plugin::DRIVER, 60)?;
    cluster.apply(CLAIMS)?;
    health(cluster)?;
    std::fs::remove_file(cluster.host.path("data/kubelet/plugins_registry").join(plugin::OLD_INSTANCE))?;
    quota(cluster)?;
    cluster.kubectl(&["delete", "pod/monitored", "pod/extended", "quota/devices", "--now", "--timeout=90s"])?;
    ensure!(cluster.jsonpath(&["resourceslices"], "{.items[*].metadata.name}")? == "e2e-gpus", "a rolling update removed the slice");
    drop(plugin);
    cluster.wait_value(&["resourceslices"], "{.items[*].metadata.name}", "", 120)?;
    cluster.kubectl_with(&["delete", "--ignore-not-found", "-f", "-"], CLAIMS).map(drop)
}

fn pod(name: &str, template: &str) -> String {
    manifests::sleeper(name, &format!("  resourceClaims: [{{name: gpu, resourceClaimTemplateName: {template}}}]"))
        + "    resources: {claims: [{name: gpu}]}\n"
}

fn without_a_driver(cluster: &Cluster) -> Result<()> {
    cluster.apply(&pod("unprepared", "e2e-big"))?;
    cluster.apply(&pod("unclaimed", "missing"))?;
    let no_claim = json!({"status": {"resourceClaimStatuses": [{"name": "gpu"}]}}).to_string();
    cluster.kubectl(&["patch", "pod", "unclaimed", "--subresource=status", "-p", &no_claim])?;
    cluster.wait_ready("unclaimed", 90)?;
    let events = ["events", "--field-selector=involvedObject.name=unprepared,reason=FailedPrepareDynamicResources"];
    cluster.wait_value(&events, "{.items[0].type}", "Warning", 90)?;
    cluster.kubectl(&["delete", "pod", "unprepared", "unclaimed", "--now", "--timeout=90s"]).map(drop)
}

fn health(cluster: &Cluster) -> Result<()> {
    cluster.apply(&pod("monitored", "e2e-big"))?;
    let path = "{range .status.containerStatuses[0].allocatedResourcesStatus[*]}{.name} {.resources[0].health}{.resources[0].message}{end}";
    cluster.wait_value(&["pod", "monitored"], path, "claim:gpu Healthy", 90)?;
    let fault = plugin::folder(cluster).join("device-fault");
    std::fs::write(&fault, ": too hot")?;
    cluster.wait_value(&["pod", "monitored"], path, "claim:gpu Unhealthy: too hot", 90)?;
    Ok(std::fs::remove_file(fault)?)
}

/// A device counts once under each name, however it was requested.
fn quota(cluster: &Cluster) -> Result<()> {
    let hard = "--hard=requests.class.example.com/gpu=2,requests.deviceclass.resource.kubernetes.io/e2e-gpu=2";
    cluster.kubectl(&["create", "quota", "devices", hard])?;
    cluster.wait_value(&["quota", "devices"], "{.status.used.*}", "1 1", 60)?;
    cluster.apply(&(manifests::sleeper("extended", "") + "    resources: {limits: {class.example.com/gpu: 1}}\n"))?;
    cluster.wait_ready("extended", 90)?;
    cluster.wait_value(&["quota", "devices"], "{.status.used.*}", "2 2", 60)?;
    let uid = cluster.jsonpath(&["pod", "extended"], "{.metadata.uid}")?;
    let forged = json!({"apiVersion": "resource.k8s.io/v1", "kind": "ResourceClaim",
        "metadata": {"name": "forged", "annotations": {"resource.kubernetes.io/extended-resource-claim": "true"},
            "ownerReferences": [{"apiVersion": "v1", "kind": "Pod", "name": "extended", "uid": uid, "controller": true}]},
        "spec": {"devices": {"requests": [{"name": "gpu", "exactly": {"deviceClassName": "e2e-gpu"}}]}}});
    let error = cluster.kubectl_fails(&["create", "-f", "-"], &forged.to_string())?;
    ensure!(error.contains("exceeded quota: devices, requested: requests.class.example.com/gpu=1"), "{error}");
    Ok(())
}

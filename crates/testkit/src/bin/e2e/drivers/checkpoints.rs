//! A kubelet that restarts with unreadable device and DRA checkpoints.

use anyhow::{Result, ensure};
use testkit::Cluster;

use super::{CLAIMS, calls};
use crate::hardening::wait_event;
use crate::manifests;
use crate::plugin::{DRIVER, Plugin, RESOURCE};

pub fn run(cluster: &Cluster) -> Result<()> {
    let plugin = Plugin::start(cluster)?;
    cluster.wait_value(&["csinode", "node-1"], "{.spec.drivers[*].name}", DRIVER, 120)?;
    cluster.apply(CLAIMS)?;
    let with_gpu = |name: &str| manifests::sleeper(name, "") + &format!("    resources: {{limits: {{{RESOURCE}: 1}}}}\n");
    cluster.apply(&with_gpu("has-device"))?;
    // It is still terminating when the kubelet restarts, so nothing prepares its claim again.
    let with_claim = manifests::sleeper("has-claim", "  resourceClaims: [{name: gpu, resourceClaimTemplateName: e2e-big}]");
    cluster.apply(&with_claim)?;
    for (pod, file) in [("has-device", "devices.json"), ("has-claim", "claims.json")] {
        cluster.wait_ready(pod, 120)?;
        let uid = cluster.jsonpath(&["pod", pod], "{.metadata.uid}")?;
        std::fs::write(cluster.host.path(&format!("data/kubelet/pods/{uid}/{file}")), "")?;
    }
    cluster.kubectl(&["delete", "pod", "has-claim", "--grace-period=600", "--wait=false"])?;
    cluster.kill()?;
    drop(plugin);
    cluster.start(&[])?;
    let _plugin = Plugin::start(cluster)?;

    let unprepared = || calls(cluster).unwrap_or_default().iter().filter(|call| call.starts_with("unprepare")).count();
    let before = unprepared();
    cluster.kubectl(&["delete", "pod", "has-claim", "--now", "--timeout=120s"])?;
    ensure!(unprepared() == before + 1, "the claim was not unprepared");

    cluster.wait_value(&["node", "node-1"], &format!("{{.status.allocatable.{}}}", RESOURCE.replace('.', r"\.")), "2", 120)?;
    cluster.apply(&with_gpu("wants-device"))?;
    wait_event(cluster, "wants-device", "devices.json")?;
    cluster.exec("has-device", &["true"])?;
    cluster.kubectl(&["delete", "pod", "has-device", "--now"])?;
    cluster.wait_ready("wants-device", 120)?;
    cluster.kubectl(&["delete", "pod", "wants-device", "--now"])?;
    cluster.kubectl_with(&["delete", "--ignore-not-found", "-f", "-"], CLAIMS).map(drop)
}

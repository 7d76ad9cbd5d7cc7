//! A CSI driver that applies fsGroup itself, and that fails to attach, stage and unstage.

use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::json;
use testkit::{Cluster, wait};

use super::{OBJECTS, attach, calls, provision};
use crate::manifests;
use crate::plugin::{self, Plugin};

const LIMIT: Duration = Duration::from_secs(90);

pub fn run(cluster: &Cluster) -> Result<()> {
    let directory = plugin::folder(cluster);
    std::fs::create_dir_all(&directory)?;
    for file in ["calls", "mount-group", "refuse-stage", "timeout-unstage"] {
        std::fs::write(directory.join(file), "")?;
    }
    let _plugin = Plugin::start(cluster)?;
    cluster.apply(&OBJECTS.replace("fsGroupPolicy: File", "nodeAllocatableUpdatePeriodSeconds: 600"))?;
    attach_limit(cluster)?;

    create(cluster, "unstaged")?;
    attach(cluster, 1)?;
    wait_for_call(cluster, "stage folder-1")?;
    cluster.kubectl(&["delete", "pod", "unstaged", "--now", "--timeout=90s"])?;
    wait_detached(cluster)?;
    ensure!(!calls(cluster)?.contains(&"unstage folder-1".into()), "a volume that was never staged was unstaged");
    std::fs::remove_file(directory.join("refuse-stage"))?;

    create(cluster, "grouped")?;
    attach(cluster, 1)?;
    wait_for_call(cluster, "group 2000")?;
    cluster.kubectl(&["delete", "pod", "grouped", "--now", "--timeout=90s"])?;
    ensure!(!cluster.jsonpath(&["node", "node-1"], "{.status.volumesInUse}")?.is_empty(), "a staged volume may be detached");
    for file in ["timeout-unstage", "mount-group"] {
        std::fs::remove_file(directory.join(file))?;
    }
    wait_detached(cluster)?;
    read_write_once_pod(cluster)?;
    attachment_no_longer_required(cluster)?;
    cluster.kubectl_with(&["delete", "-f", "-"], OBJECTS)?;
    cluster.kubectl(&["delete", "pv/e2e-folder"]).map(drop)
}

fn attach_limit(cluster: &Cluster) -> Result<()> {
    create(cluster, "unattached")?;
    provision(cluster, "folder", "Filesystem")?;
    let name = wait::until(LIMIT, "an attachment", || cluster.jsonpath(&["volumeattachments"], "{.items[0].metadata.name}"))?;
    let exhausted = json!({"status": {"attached": false, "attachError": {"errorCode": 8}}}).to_string();
    cluster.kubectl(&["patch", "volumeattachment", &name, "--subresource=status", "--type=merge", "-p", &exhausted])?;
    cluster.wait_value(&["pod", "unattached"], "{.status.reason}", "VolumeAttachmentLimitExceeded", 90)?;
    cluster.kubectl(&["delete", "pod", "unattached"])?;
    wait_detached(cluster)
}

/// Only the volume gets the access mode, so that the scheduler, which reads the claim, places both pods.
fn read_write_once_pod(cluster: &Cluster) -> Result<()> {
    cluster.kubectl(&["patch", "pv", "e2e-folder", "-p", r#"{"spec": {"accessModes": ["ReadWriteOncePod"]}}"#])?;
    create(cluster, "owner")?;
    wait_in_use(cluster)?;
    create(cluster, "rival")?;
    wait_refused(cluster, "rival")?;
    // Neither pod has mounted the volume, so a restarted kubelet has only its records to tell which pod owns it.
    cluster.kill()?;
    cluster.start(&[])?;
    attach(cluster, 1)?;
    cluster.wait_ready("owner", 90)?;
    cluster.kubectl(&["delete", "events", "--field-selector=involvedObject.name=rival"])?;
    wait_refused(cluster, "rival")?;
    cluster.kubectl(&["delete", "pod", "owner", "--now", "--timeout=90s"])?;
    cluster.wait_ready("rival", 90)?;
    cluster.kubectl(&["delete", "pod", "rival", "--now", "--timeout=90s"])?;
    wait_detached(cluster)
}

fn attachment_no_longer_required(cluster: &Cluster) -> Result<()> {
    create(cluster, "waiting")?;
    cluster.wait_value(&["volumeattachments"], "{.items[*].spec.attacher}", plugin::DRIVER, 90)?;
    wait_in_use(cluster)?;
    cluster.kubectl(&["delete", "csidriver", plugin::DRIVER])?;
    cluster.apply(&OBJECTS.replace("fsGroupPolicy: File", "attachRequired: false"))?;
    wait_detached(cluster)?;
    cluster.kubectl(&["delete", "pod", "waiting", "--now", "--timeout=90s"]).map(drop)
}

fn create(cluster: &Cluster, name: &str) -> Result<()> {
    let spec = "  securityContext: {fsGroup: 2000}\n  volumes: [{name: v, persistentVolumeClaim: {claimName: folder}}]";
    cluster.apply(&(manifests::sleeper(name, spec) + "    volumeMounts: [{name: v, mountPath: /v}]\n")).map(drop)
}

fn wait_refused(cluster: &Cluster, pod: &str) -> Result<()> {
    wait::until(LIMIT, "the second mount is refused", || {
        let events = cluster.jsonpath(&["events", &format!("--field-selector=involvedObject.name={pod}")], "{.items[*].message}")?;
        ensure!(events.contains("already in use by another pod"), "{events}");
        Ok(())
    })
}

fn wait_in_use(cluster: &Cluster) -> Result<()> {
    cluster.wait_value(&["node", "node-1"], "{.status.volumesInUse[*]}", &format!("kubernetes.io/csi/{}^folder-1", plugin::DRIVER), 90)
}

fn wait_detached(cluster: &Cluster) -> Result<()> {
    cluster.wait_value(&["volumeattachments"], "{.items[*].metadata.name}", "", 90)
}

fn wait_for_call(cluster: &Cluster, call: &str) -> Result<()> {
    wait::until(LIMIT, call, || {
        ensure!(calls(cluster)?.contains(&call.into()), "{:?}", calls(cluster)?);
        Ok(())
    })
}

//! Drivers that do their work and then time out: pods wait until a call succeeds, also across a kubelet restart.

use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use testkit::{Cluster, wait};

use super::{CLAIMS, OBJECTS, attach, calls, provision};
use crate::manifests;
use crate::plugin::{self, Plugin};

pub fn run(cluster: &Cluster) -> Result<()> {
    let directory = plugin::folder(cluster);
    std::fs::create_dir_all(&directory)?;
    for file in ["calls", "timeout-stage", "timeout-publish", "timeout-prepare"] {
        std::fs::write(directory.join(file), "")?;
    }
    let _plugin = Plugin::start(cluster)?;
    create_pods(cluster)?;
    is_retried(cluster, &["stage", "prepare"])?;
    ensure!(count(cluster, "publish")? == 0, "a volume was published before it was staged");
    std::fs::remove_file(directory.join("timeout-stage"))?;
    is_retried(cluster, &["publish"])?;

    cluster.kill()?;
    cluster.start(&[])?;
    is_retried(cluster, &["publish", "prepare"])?;
    for (call, pod) in [("publish", "slow-volume"), ("prepare", "slow-device")] {
        std::fs::remove_file(directory.join(format!("timeout-{call}")))?;
        cluster.wait_ready(pod, 60)?;
    }

    break_mounts(cluster)?;
    cluster.kubectl(&["delete", "pod", "slow-volume", "slow-device", "--now", "--timeout=60s"])?;
    for call in ["unpublish", "unstage", "unprepare"] {
        ensure!(count(cluster, call)? == 1, "{call}: {:?}", calls(cluster)?);
    }
    cluster.kubectl_with(&["delete", "-f", "-"], &format!("{OBJECTS}---{CLAIMS}"))?;
    cluster.kubectl(&["delete", "pv/e2e-folder"]).map(drop)
}

fn create_pods(cluster: &Cluster) -> Result<()> {
    cluster.apply(&format!("{OBJECTS}---{CLAIMS}"))?;
    let volume = manifests::sleeper("slow-volume", "  volumes: [{name: v, persistentVolumeClaim: {claimName: folder}}]");
    cluster.apply(&(volume + "    volumeMounts: [{name: v, mountPath: /v}]\n"))?;
    cluster.apply(&manifests::sleeper("slow-device", "  resourceClaims: [{name: gpu, resourceClaimTemplateName: e2e-big}]"))?;
    provision(cluster, "folder", "Filesystem")?;
    attach(cluster, 1)
}

fn count(cluster: &Cluster, call: &str) -> Result<usize> {
    Ok(calls(cluster)?.iter().filter(|line| line.starts_with(call)).count())
}

/// Waits for two more of each call, and checks that no pod has started.
fn is_retried(cluster: &Cluster, names: &[&str]) -> Result<()> {
    let before = names.iter().map(|call| count(cluster, call)).collect::<Result<Vec<_>>>()?;
    for (call, before) in names.iter().zip(before) {
        wait::until(Duration::from_secs(40), &format!("{call} is retried"), || {
            ensure!(count(cluster, call)? >= before + 2, "{:?}", calls(cluster)?);
            Ok(())
        })?;
    }
    let phases = cluster.jsonpath(&["pod", "slow-volume", "slow-device"], "{.items[*].status.phase}")?;
    ensure!(phases == "Pending Pending", "a pod started although its driver timed out: {phases}");
    Ok(())
}

/// Replaces the volume's mounts with FUSE mounts that have no daemon, on which every access fails with ENOTCONN.
fn break_mounts(cluster: &Cluster) -> Result<()> {
    if !Path::new("/dev/fuse").exists() {
        println!("SKIPPED: dead FUSE mounts: this host has no /dev/fuse");
        return Ok(());
    }
    let script = r#"for point in "$0"/pods/*/volumes/*csi/e2e-folder/mount "$0"/plugins/kubernetes.io/csi/*/*/globalmount; do
        umount "$point"; mount -i -t fuse -o fd=3,rootmode=40000,user_id=0,group_id=0 dead "$point" 3<>/dev/fuse
        LC_ALL=C stat "$point" 2>&1 | grep "not connected"
    done"#;
    testkit::host::run(cluster.host.command("sh").args(["-ec", script]).arg(cluster.host.path("data/kubelet")))
}

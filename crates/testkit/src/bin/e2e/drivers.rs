//! Volumes and devices of others: a CSI driver and a device plugin, played by this program. The test plays the driver's sidecars (provisioner, attacher,
//! resizer) with kubectl, as they talk to the API alone.

mod checkpoints;
mod dra;
mod errors;
mod uncertain;

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;
use testkit::{Cluster, wait};

use crate::plugin::{self, DEVICES, DRIVER, Plugin, RESOURCE};
use crate::{Test, manifests};

pub const TESTS: &[Test] = &[
    ("drivers::a_csi_volume", volumes),
    ("drivers::a_pod_gets_a_gpu", devices),
    ("drivers::a_claim_has_a_device", claims),
    ("drivers::uncertain_volumes_and_devices", uncertain::run),
    ("drivers::damaged_checkpoints", checkpoints::run),
    ("drivers::csi_errors_and_mount_group", errors::run),
    ("drivers::life_of_a_dra_driver", dra::run),
    ("drivers::extended_resource_without_a_plugin", extended_resource),
];

const OBJECTS: &str = r#"
apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata: {name: csi.e2e.example.com}
spec: {podInfoOnMount: true, fsGroupPolicy: File, volumeLifecycleModes: [Persistent, Ephemeral]}
---
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: e2e-csi}
provisioner: csi.e2e.example.com
volumeBindingMode: WaitForFirstConsumer
allowVolumeExpansion: true
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: folder}
spec: {storageClassName: e2e-csi, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: device}
spec: {storageClassName: e2e-csi, volumeMode: Block, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
"#;

fn pod(name: &str) -> String {
    let spec = "  securityContext: {fsGroup: 2000}
  volumes:
  - {name: folder, persistentVolumeClaim: {claimName: folder}}
  - {name: device, persistentVolumeClaim: {claimName: device}}
  - {name: own, csi: {driver: csi.e2e.example.com}}";
    manifests::sleeper(name, spec)
        + "    volumeMounts: [{name: folder, mountPath: /folder}, {name: own, mountPath: /own}]\n    volumeDevices: [{name: device, devicePath: /dev/xvda}]\n"
}

/// What an external provisioner does when a claim names its driver.
fn provision(cluster: &Cluster, claim: &str, mode: &str) -> Result<()> {
    let told = "{.metadata.annotations['volume\\.kubernetes\\.io/storage-provisioner']} {.metadata.annotations['volume\\.kubernetes\\.io/selected-node']}";
    cluster.wait_value(&["pvc", claim], told, &format!("{DRIVER} node-1"), 20)?;
    let uid = cluster.jsonpath(&["pvc", claim], "{.metadata.uid}")?;
    let place = json!({"matchExpressions": [{"key": "e2e.example.com/rack", "operator": "In", "values": ["r1"]}]});
    let volume = json!({"apiVersion": "v1", "kind": "PersistentVolume",
        "metadata": {"name": format!("e2e-{claim}"), "annotations": {"pv.kubernetes.io/provisioned-by": DRIVER}},
        "spec": {"storageClassName": "e2e-csi", "volumeMode": mode, "accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"},
            "persistentVolumeReclaimPolicy": "Delete", "nodeAffinity": {"required": {"nodeSelectorTerms": [place]}},
            "claimRef": {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "namespace": "default", "name": claim, "uid": uid},
            "csi": {"driver": DRIVER, "volumeHandle": if mode == "Block" { "block-1" } else { "folder-1" }}}});
    cluster.apply(&volume.to_string()).map(drop)
}

/// What an external attacher does with every attachment of its driver.
fn attach(cluster: &Cluster, count: usize) -> Result<()> {
    let names = wait::until(Duration::from_secs(20), "volumes are to be attached", || {
        let names = cluster.jsonpath(&["volumeattachments"], "{.items[*].metadata.name}")?;
        ensure!(names.split_whitespace().count() == count, "{names:?}");
        Ok(names)
    })?;
    let status = json!({"status": {"attached": true, "attachmentMetadata": {"attached-by": "e2e"}}}).to_string();
    for name in names.split_whitespace() {
        cluster.kubectl(&["patch", "volumeattachment", name, "--subresource=status", "--type=merge", "-p", &status])?;
    }
    Ok(())
}

fn calls(cluster: &Cluster) -> Result<Vec<String>> {
    let text = std::fs::read_to_string(plugin::folder(cluster).join("calls")).context("what the driver was asked")?;
    Ok(text.lines().map(str::to_owned).collect())
}

fn volumes(cluster: &Cluster) -> Result<()> {
    // An earlier try may have left what it did.
    if plugin::folder(cluster).exists() {
        std::fs::remove_dir_all(plugin::folder(cluster))?;
    }
    let first = Plugin::start(cluster)?;
    let known = "{.spec.drivers[*].name} {.spec.drivers[*].nodeID} {.spec.drivers[*].allocatable.count} {.spec.drivers[*].topologyKeys[*]}";
    cluster.wait_value(&["csinode", "node-1"], known, &format!("{DRIVER} e2e-1 4 e2e.example.com/rack"), 20)?;
    cluster.apply(OBJECTS)?;
    cluster.apply(&pod("writer"))?;
    provision(cluster, "folder", "Filesystem")?;
    provision(cluster, "device", "Block")?;
    attach(cluster, 2)?;
    cluster.wait_ready("writer", 60)?;
    let run = |pod: &str, script: &str| cluster.exec(pod, &["sh", "-c", script]).map(|text| text.trim().to_owned());
    ensure!(run("writer", "echo kept > /folder/file; stat -c %g /folder/file; cat /own/pod")? == "2000\nwriter", "its group, and the pod");
    ensure!(run("writer", "head -c 2 /dev/xvda | od -An -tx1")? == "00 00", "a volume as a device");
    let in_use = cluster.jsonpath(&["node", "node-1"], "{.status.volumesInUse}{.status.volumesAttached[*].name}")?;
    ensure!(in_use.contains("kubernetes.io/csi/csi.e2e.example.com^folder-1"), "{in_use}");

    // Neither the driver's restart nor the kubelet's touches the pod.
    drop(first);
    kill_process(Pid::from_raw(cluster.pid()?).context("a pid")?, Signal::KILL)?;
    let second = Plugin::start(cluster)?;
    cluster.start(&[])?;
    cluster.wait_ready("writer", 30)?;
    ensure!(run("writer", "cat /folder/file")? == "kept", "after a restart");
    wait::until(Duration::from_secs(30), "the new kubelet verifies the volume", || {
        ensure!(calls(cluster)?.iter().filter(|call| *call == "publish folder-1").count() == 2, "{:?}", calls(cluster)?);
        Ok(())
    })?;

    // The resizer made the volume bigger; the node's part is left.
    let waits = json!([{"type": "FileSystemResizePending", "status": "True"}]);
    cluster.kubectl(&["patch", "pv", "e2e-folder", "-p", r#"{"spec": {"capacity": {"storage": "2Gi"}}}"#])?;
    cluster.kubectl(&["patch", "pvc", "folder", "-p", r#"{"spec": {"resources": {"requests": {"storage": "2Gi"}}}}"#])?;
    let status = json!({"status": {"conditions": waits}}).to_string();
    cluster.kubectl(&["patch", "pvc", "folder", "--subresource=status", "--type=merge", "-p", &status])?;
    cluster.apply(&pod("reader"))?;
    cluster.wait_ready("reader", 60)?;
    cluster.wait_value(&["pvc", "folder"], "{.status.capacity.storage} {.status.conditions}", "2Gi ", 30)?;
    ensure!(run("reader", "cat /folder/file")? == "kept", "another pod of the node");

    cluster.kubectl(&["delete", "pod", "writer", "reader", "--now"])?;
    wait::until(Duration::from_secs(30), "the volumes leave the node", || {
        let left = cluster.kubectl(&["get", "volumeattachments", "-o", "name"])?;
        let in_use = cluster.jsonpath(&["node", "node-1"], "{.status.volumesInUse}{.status.volumesAttached}")?;
        if left.is_empty() && in_use.is_empty() { Ok(()) } else { bail!("{left} {in_use}") }
    })?;
    let calls = calls(cluster)?;
    let count = |call: &str| calls.iter().filter(|made| *made == call).count();
    let made = ["publish folder-1", "unpublish folder-1", "unstage folder-1", "unstage block-1"].map(count);
    // The restarted kubelet publishes the writer's volume again.
    ensure!(made == [3, 2, 1, 1] && count("stage folder-1") > 0, "{calls:?}");
    ensure!(std::fs::read_to_string(plugin::folder(cluster).join("folder-1/file"))? == "kept\n", "the data is the driver's");
    drop(second);
    cluster.kubectl(&["delete", "pvc/folder", "pvc/device", "storageclass/e2e-csi", &format!("csidriver/{DRIVER}")])?;
    cluster.kubectl(&["delete", "pv/e2e-folder", "pv/e2e-device"])?;
    cluster.wait_value(&["csinode", "node-1"], "{.spec.drivers}", "[]", 20)
}

fn devices(cluster: &Cluster) -> Result<()> {
    let plugin = Plugin::start(cluster)?;
    let counts = "{.status.capacity.e2e\\.example\\.com/gpu} {.status.allocatable.e2e\\.example\\.com/gpu}";
    cluster.wait_value(&["node", "node-1"], counts, "3 2", 20)?;
    let wants = |name: &str| manifests::sleeper(name, "") + &format!("    resources: {{limits: {{{RESOURCE}: 1}}}}\n");
    for name in ["one", "two", "three"] {
        cluster.apply(&wants(name))?;
        if name != "three" {
            cluster.wait_ready(name, 40)?;
        }
    }
    let given =
        |pod: &str| cluster.exec(pod, &["sh", "-c", "echo $GPUS; head -c 1 /dev/gpu | od -An -tx1"]).map(|text| text.replace('\n', ""));
    ensure!((given("one")?, given("two")?) == ("gpu-1 00".into(), "gpu-0 00".into()), "each its own: {:?}", given("two"));
    cluster.wait_value(&["pod", "one"], "{.status.containerStatuses[0].allocatedResourcesStatus[0].resources[0].health}", "Healthy", 60)?;
    let why = "{.status.conditions[?(@.type=='PodScheduled')].message}";
    let short = wait::until(Duration::from_secs(10), "the third pod waits", || {
        let message = cluster.jsonpath(&["pod", "three"], why)?;
        if message.is_empty() { bail!("nothing yet") } else { Ok(message) }
    })?;
    ensure!(short.contains(&format!("Insufficient {RESOURCE}")), "{short}");
    cluster.kubectl(&["delete", "pod", "one", "--now"])?;
    cluster.wait_ready("three", 40)?;
    ensure!(given("three")? == "gpu-1 00", "what the first one had");
    cluster.kubectl(&["delete", "pod", "two", "three", "--now"])?;
    drop(plugin);
    cluster.wait_value(&["node", "node-1"], counts, "3 0", 20)
}

fn extended_resource(cluster: &Cluster) -> Result<()> {
    for capacity in [Some("4"), None] {
        let patch = json!({"status": {"capacity": {"example.com/dongle": capacity}}}).to_string();
        cluster.kubectl(&["patch", "node", "node-1", "--subresource=status", "-p", &patch])?;
        cluster.wait_value(&["node", "node-1"], r"{.status.allocatable.example\.com/dongle}", capacity.unwrap_or_default(), 60)?;
    }
    Ok(())
}

const CLAIMS: &str = r#"
apiVersion: resource.k8s.io/v1
kind: DeviceClass
metadata: {name: e2e-gpu}
spec:
  selectors: [{cel: {expression: "device.driver == 'dra.e2e.example.com'"}}]
  extendedResourceName: class.example.com/gpu
---
apiVersion: resource.k8s.io/v1
kind: ResourceSlice
metadata: {name: e2e-gpus}
spec:
  driver: dra.e2e.example.com
  nodeName: node-1
  pool: {name: node-1, generation: 1, resourceSliceCount: 1}
  devices:
  - {name: gpu-0, attributes: {model: {string: small}}, capacity: {memory: {value: 4Gi}}}
  - {name: gpu-1, attributes: {model: {string: big}}, capacity: {memory: {value: 80Gi}}}
---
apiVersion: resource.k8s.io/v1
kind: ResourceClaimTemplate
metadata: {name: e2e-big}
spec:
  spec:
    devices:
      requests:
      - name: gpu
        exactly:
          deviceClassName: e2e-gpu
          selectors: [{cel: {expression: "device.capacity['dra.e2e.example.com'].memory.compareTo(quantity('40Gi')) >= 0"}}]
"#;

fn claims(cluster: &Cluster) -> Result<()> {
    let plugin = Plugin::start(cluster)?;
    cluster.apply(CLAIMS)?;
    let pod = |name: &str| {
        manifests::sleeper(name, "  resourceClaims: [{name: gpu, resourceClaimTemplateName: e2e-big}]")
            + "    resources: {claims: [{name: gpu}]}\n"
    };
    cluster.apply(&pod("claims-1"))?;
    cluster.wait_ready("claims-1", 40)?;
    let given = cluster
        .jsonpath(&["resourceclaims"], "{.items[*].status.allocation.devices.results[*].device} {.items[*].status.reservedFor[*].name}")?;
    ensure!(given == "gpu-1 claims-1", "{given}");
    // Who asks for the class as one asks a device plugin gets the other device.
    cluster.apply(&(manifests::sleeper("plain", "") + "    resources: {limits: {class.example.com/gpu: 1}}\n"))?;
    cluster.wait_ready("plain", 40)?;
    let given = cluster.jsonpath(&["pod", "plain"], "{.status.extendedResourceClaimStatus.requestMappings[*].requestName}")?;
    ensure!(given == "container-0-request-0", "{given}");
    cluster.apply(&pod("claims-2"))?;
    wait::until(Duration::from_secs(20), "the second pod waits", || {
        let message = cluster.jsonpath(&["pod", "claims-2"], "{.status.conditions[?(@.type=='PodScheduled')].message}")?;
        if message.contains("cannot allocate all claims") { Ok(()) } else { bail!("{message}") }
    })?;
    cluster.kubectl(&["delete", "pod", "claims-1", "--now"])?;
    cluster.wait_ready("claims-2", 40)?;
    cluster.kubectl(&["delete", "pod", "claims-2", "plain", "--now"])?;
    wait::until(Duration::from_secs(20), "the claims go with their pods", || {
        let left = cluster.kubectl(&["get", "resourceclaims", "-o", "name"])?;
        if left.is_empty() { Ok(()) } else { bail!("{left}") }
    })?;
    let calls = calls(cluster)?;
    let count = |call: &str| calls.iter().filter(|made| made.starts_with(call)).count();
    ensure!((count("prepare"), count("unprepare")) == (3, 3), "{DEVICES} was asked for {calls:?}");
    drop(plugin);
    cluster.kubectl(&["delete", "deviceclass/e2e-gpu", "resourceslice/e2e-gpus"])?;
    cluster.kubectl(&["delete", "resourceclaimtemplate/e2e-big"]).map(drop)
}

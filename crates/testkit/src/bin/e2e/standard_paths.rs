//! What node agents expect of a host: volumes in the pod's directory, the CNI directories and containerd's socket.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use testkit::host::output;
use testkit::lan::Lans;
use testkit::machine::Machine;
use testkit::wait;

const CONFLIST: &str = "/etc/cni/net.d/10-oxikube.conflist";
const SOCKET: &str = "/run/containerd/containerd.sock";
const DATA_IS_INTACT: &str = "grep rows /var/lib/oxikube/volumes/pvc-*/table";
const POD: &str = "--image oxikube.io/busybox:1 --overrides '{\"spec\": {\"terminationGracePeriodSeconds\": 0}}' -- sleep 1d";

/// The agent has the mounts of Velero's node agent, of NVIDIA's toolkit, and of Multus.
const WORKLOAD: &str = r#"
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
---
apiVersion: v1
kind: Pod
metadata: {name: db}
spec:
  terminationGracePeriodSeconds: 0
  containers: [{name: db, image: "oxikube.io/busybox:1", command: [sleep, 1d], volumeMounts: [{name: data, mountPath: /data}]}]
  volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]
---
apiVersion: v1
kind: Pod
metadata: {name: agent}
spec:
  terminationGracePeriodSeconds: 0
  containers:
  - name: agent
    image: oxikube.io/busybox:1
    command: [sleep, 1d]
    volumeMounts:
    - {name: pods, mountPath: /host_pods, mountPropagation: HostToContainer}
    - {name: runtime, mountPath: /runtime}
    - {name: plugins, mountPath: /plugins}
  volumes:
  - {name: pods, hostPath: {path: /var/lib/kubelet/pods}}
  - {name: runtime, hostPath: {path: /run/containerd}}
  - {name: plugins, hostPath: {path: /opt/cni/bin}}
"#;

/// A chained plugin that passes the pod's address on, and whose DEL needs a running cluster.
const MESH: &str = r#"#!/bin/sh
input=$(cat)
[ "$CNI_COMMAND" = ADD ] || exec test -e /run/oxikube/oxikube.pid
echo "$CNI_ARGS" >>/tmp/meshed
address=$(echo "$input" | grep -o '"address":"[^"]*"')
echo '{"cniVersion": "1.0.0", "interfaces": [{"name": "eth0"}], "ips": [{"interface": 0, '"$address"'}]}'
"#;

fn sh(machine: &Machine, script: &str) -> Result<String> {
    output(&mut machine.shell(&format!("set -e; k() {{ oxikube kubectl --kubeconfig /etc/kubernetes/admin.conf \"$@\"; }}; {script}"))?)
}

fn eventually(machine: &Machine, script: &str) -> Result<()> {
    wait::until(Duration::from_secs(90), script, || sh(machine, script).map(drop))
}

fn on_cluster(binary: &Path, test: impl FnOnce(&Machine) -> Result<()>) -> Result<()> {
    let (lans, shared) = (Lans::new(1)?, tempfile::tempdir()?);
    let mut machine = Machine::new("paths", 1, shared.path())?;
    machine.install(binary)?;
    machine.power_on(&lans)?;
    for name in ["10-flannel", "87-podman"] {
        let list = json!({"cniVersion": "0.4.0", "name": name, "plugins": [{"type": "missing"}]});
        machine.write(&format!("/etc/cni/net.d/{name}.conflist"), &list.to_string())?;
    }
    machine.write("/root/workload.yaml", WORKLOAD)?;
    // The machine shares /usr with a host that may have Docker.
    sh(
        &machine,
        "for file in /*bin/dockerd /usr/*bin/dockerd /usr/local/*bin/dockerd; do [ ! -f $file ] || mount --bind /dev/null $file; done",
    )?;
    sh(&machine, "oxikube up --wait 180")?;
    deploy(&machine)
        .and_then(|()| test(&machine))
        .with_context(|| sh(&machine, "tail -n 20 /var/lib/oxikube/oxikube.log").unwrap_or_default())
}

fn deploy(machine: &Machine) -> Result<()> {
    eventually(machine, "k apply -f /root/workload.yaml")?;
    sh(machine, "k wait --for=condition=Ready pod/db pod/agent --timeout=120s").map(drop)
}

pub fn run(binary: &Path) -> Result<()> {
    on_cluster(binary, |machine| {
        agent_finds_everything(machine)?;
        chain_plugin(machine)?;
        teardown_keeps_data(machine)?;
        deploy(machine)?;
        // The new interfaces have made the network agent reconcile.
        sh(machine, &format!("grep mesh {CONFLIST}; grep K8S_POD_NAME=db /tmp/meshed; oxikube status | grep 'Ignoring.*10-flannel'"))?;
        socket_follows_and_yields(machine)?;
        let left = sh(machine, "oxikube down >&2; ls -A /etc/cni/net.d; ls -A /opt/cni/bin")?;
        ensure!(left == "10-flannel.conflist\n87-podman.conflist\nmesh\n", "down left: {left}");
        sh(machine, &format!("{DATA_IS_INTACT}; ctr version; ! grep local-volume /proc/mounts")).map(drop)
    })
}

/// Running pods get the paths at an upgrade, and the previous release tears their mounts down safely.
pub fn upgrade(binary: &Path) -> Result<()> {
    let older = crate::older::PROGRAM.get().context("--older is not set")?;
    if output(std::process::Command::new(older).args(["rollback", "--help"])).is_err() {
        println!("SKIPPED: upgrades::standard_paths: OLDER must be later than the first release");
        return Ok(());
    }
    on_cluster(older, |machine| {
        let containers = || sh(machine, "k get pod db agent -o 'jsonpath={..containerID}'");
        let before = containers()?;
        machine.install(binary)?;
        sh(machine, "oxikube up --wait 180")?;
        agent_finds_everything(machine)?;
        chain_plugin(machine)?;
        sh(machine, "oxikube rollback")?;
        ensure!(containers()? == before, "containers were restarted");
        teardown_keeps_data(machine)?;
        deploy(machine)?;
        sh(machine, &format!("oxikube down; {DATA_IS_INTACT}; test ! -e {SOCKET}; test ! -e {CONFLIST}")).map(drop)
    })
}

fn agent_finds_everything(machine: &Machine) -> Result<()> {
    let uid = sh(machine, "k get pod db -o 'jsonpath={.metadata.uid}'")?;
    let volume = sh(machine, "k get pvc data -o 'jsonpath={.spec.volumeName}'")?;
    eventually(machine, &format!("k exec agent -- sh -ec 'cd /host_pods/{uid}/volumes/*/{volume}; echo rows >table'"))?;
    sh(machine, "k exec db -- grep rows /data/table; k exec agent -- test -S /runtime/containerd.sock -a -f /plugins/oxikube").map(drop)
}

fn teardown_keeps_data(machine: &Machine) -> Result<()> {
    let uid = sh(machine, "k get pod db -o 'jsonpath={.metadata.uid}'; k delete pod db >&2")?;
    eventually(machine, &format!("test ! -e /var/lib/kubelet/pods/{uid}"))?;
    sh(machine, DATA_IS_INTACT).map(drop)
}

fn chain_plugin(machine: &Machine) -> Result<()> {
    machine.write("/opt/cni/bin/mesh", MESH)?;
    eventually(machine, &format!("chmod +x /opt/cni/bin/mesh; test -f {CONFLIST}"))?;
    let mut list: Value = serde_json::from_slice(&std::fs::read(machine.path(CONFLIST))?)?;
    list["plugins"].as_array_mut().context("no plugin list")?.push(json!({"type": "mesh"}));
    machine.write(CONFLIST, &list.to_string())?;
    eventually(machine, "grep mesh /var/lib/oxikube/cni/net.d/*")?;
    sh(machine, &format!("k run meshed {POD}; k wait --for=condition=Ready pod/meshed --timeout=120s")).map(drop)
}

fn socket_follows_and_yields(machine: &Machine) -> Result<()> {
    // This is how NVIDIA's toolkit restarts containerd.
    let restart = || {
        let old = sh(machine, "pid=$(cat /run/oxikube/containerd.pid); kill -HUP $pid; printf $pid")?;
        eventually(
            machine,
            &format!("test $(cat /run/oxikube/containerd.pid) != {old}; ctr --connect-timeout 1s namespaces list | grep k8s.io"),
        )
    };
    sh(machine, "touch /opt/bin/dockerd")?;
    eventually(machine, &format!("test ! -e {SOCKET}"))?;
    sh(machine, "rm /opt/bin/dockerd; install -D /bin/true /opt/bin/nvidia-container-runtime.cdi")?;
    restart()?;
    sh(machine, "grep runtimes.nvidia-cdi /var/lib/oxikube/containerd.toml; containerd </dev/null >/tmp/containerd.log 2>&1 &")?;
    eventually(machine, &format!("test ! {SOCKET} -ef /run/oxikube/containerd.sock; ctr version; k exec db -- true"))
}

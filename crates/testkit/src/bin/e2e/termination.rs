//! Deleting pods: the status stays current until the end, and nothing is left on the node.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use testkit::host::output;
use testkit::{Cluster, wait};

use crate::Test;

pub const TESTS: &[Test] = &[
    ("termination::status_during_the_grace_period", grace_period),
    ("termination::while_containers_start", while_starting),
    ("termination::leftover_processes_are_killed", leftovers),
];

const LIMIT: Duration = Duration::from_secs(90);

fn container(name: &str, script: &str) -> Value {
    json!({"name": name, "image": "oxikube.io/busybox:1", "command": ["sh", "-c", script]})
}

/// Returns the pod's UID.
fn create(cluster: &Cluster, metadata: Value, grace: u32, containers: &[Value]) -> Result<String> {
    let spec = json!({"terminationGracePeriodSeconds": grace, "containers": containers});
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec});
    cluster.kubectl_with(&["create", "-f", "-", "-o", "jsonpath={.metadata.uid}"], &pod.to_string())
}

/// The pod's cgroup in each hierarchy.
fn cgroups(uid: &str) -> Result<Vec<PathBuf>> {
    testkit::cgroups::find(|name| name.replace('_', "-").contains(uid))
}

fn grace_period(cluster: &Cluster) -> Result<()> {
    let mut drains = container("drains", "trap 'rm /dev/shm/ready' TERM; touch /dev/shm/ready; while :; do sleep 1; done");
    let mut exits = container("exits", "trap 'exit 7' TERM; touch /dev/shm/trapped; while :; do sleep 1; done");
    let probe = |file| json!({"exec": {"command": ["cat", file]}, "periodSeconds": 1, "timeoutSeconds": 30, "failureThreshold": 1});
    (drains["readinessProbe"], exits["readinessProbe"]) = (probe("/dev/shm/ready"), probe("/dev/shm/trapped"));
    create(cluster, json!({"name": "draining"}), 600, &[drains, exits])?;
    cluster.wait_ready("draining", 90)?;
    cluster.kubectl(&["delete", "pod", "draining", "--wait=false"])?;
    let path = "{.status.phase} {.status.containerStatuses[0].ready} {.status.containerStatuses[*].state.terminated.exitCode}";
    cluster.wait_value(&["pod", "draining"], path, "Running false 7", 90)?;
    let metrics = cluster.kubectl(&["get", "--raw", "/api/v1/nodes/node-1/proxy/metrics"])?;
    ensure!(
        metrics.contains(r#"kubelet_terminated_containers_total{container_type="container",exit_code="7","#),
        "the exit is not counted"
    );
    cluster.kubectl(&["delete", "pod", "draining", "--now"]).map(drop)
}

/// With so many containers, the deletion arrives during a call to the runtime.
fn while_starting(cluster: &Cluster) -> Result<()> {
    let containers: Vec<Value> = (0..30).map(|index| container(&format!("c{index}"), "exec sleep 600")).collect();
    let uid = create(cluster, json!({"name": "starting", "finalizers": ["example.com/keep"]}), 1, &containers)?;
    let first = cluster.host.path(&format!("data/kubelet/pods/{uid}/containers/c0"));
    wait::closely(LIMIT, "the first container is being created", || Ok(first.metadata()?))?;
    cluster.kubectl(&["delete", "pod", "starting", "--wait=false"])?;
    cluster.wait_value(&["pod", "starting"], "{.status.phase} {.metadata.deletionGracePeriodSeconds}", "Failed 0", 90)?;
    let reasons = cluster.jsonpath(&["pod", "starting"], "{.status.containerStatuses[?(@.containerID)].state.terminated.reason}")?;
    cluster.kubectl(&["patch", "pod", "starting", "--type=merge", "-p", r#"{"metadata": {"finalizers": null}}"#])?;
    ensure!(reasons.split_whitespace().all(|reason| reason == "Error"), "a start was interrupted: {reasons}");
    ensure!(cgroups(&uid)?.is_empty(), "the pod's cgroups were leaked");
    Ok(())
}

fn leftovers(cluster: &Cluster) -> Result<()> {
    let uid = create(cluster, json!({"name": "leaky"}), 1, &[container("main", "exec sleep 600")])?;
    cluster.wait_ready("leaky", 90)?;
    let all = cgroups(&uid)?;
    let memory = all.iter().find(|cgroup| cgroup.join("memory.stat").exists());
    let script = r#"mkdir "$0/stray"; sleep 120 >/dev/null 2>&1 & echo $! >"$0/stray/cgroup.procs""#;
    output(cluster.host.command("sh").args(["-ec", script]).arg(memory.context("the pod has no memory cgroup")?))?;
    cluster.kubectl(&["delete", "pod", "leaky"])?;
    ensure!(cgroups(&uid)?.is_empty(), "the pod's cgroups were leaked");
    Ok(())
}

//! Resizing running pods: containers really get what the status says, and the status says why not.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use rustix::process::{Pid, Signal, kill_process};
use testkit::host::fails_with;
use testkit::{Cluster, wait};

use crate::{Test, manifests};

pub const TESTS: &[Test] = &[
    ("resize::in_place", in_place),
    ("resize::refused_and_tried_again", refused),
    ("resize::known_after_a_crash", known_after_a_crash),
    ("resize::init_container_and_pod_level_limits", pod_level),
];

const POD: &str = r#"
apiVersion: v1
kind: Pod
metadata: {name: NAME}
spec:
  terminationGracePeriodSeconds: 0
  containers:
  - name: stays
    image: "oxikube.io/busybox:1"
    command: [sleep, infinity]
    resources: {requests: {cpu: 50m, memory: 64Mi}, limits: {cpu: 200m, memory: 64Mi}}
  - name: restarts
    image: "oxikube.io/busybox:1"
    command: [sleep, infinity]
    resources: {requests: {cpu: 50m, memory: 64Mi}, limits: {cpu: 200m, memory: 64Mi}}
    resizePolicy: [{resourceName: memory, restartPolicy: RestartContainer}]
"#;

/// `kubectl patch --subresource resize` of containers with what they are to have.
fn resize(cluster: &Cluster, pod: &str, containers: &[&str], resources: &str) -> Result<()> {
    let list: Vec<String> = containers.iter().map(|name| format!(r#"{{"name":"{name}","resources":{resources}}}"#)).collect();
    let patch = format!(r#"{{"spec":{{"containers":[{}]}}}}"#, list.join(","));
    cluster.kubectl(&["patch", "pod", pod, "--subresource=resize", "-p", &patch]).map(drop)
}

fn container_field(cluster: &Cluster, pod: &str, container: &str, field: &str) -> Result<String> {
    cluster.jsonpath(&["pod", pod], &format!("{{.status.containerStatuses[?(@.name=='{container}')].{field}}}"))
}

/// The container's memory limit as the kernel has it, in bytes.
fn kernels_limit(cluster: &Cluster, pod: &str, container: &str) -> Result<String> {
    let id = container_field(cluster, pod, container, "containerID")?;
    let id = id.rsplit('/').next().context("a container has an id")?.to_owned();
    let found = testkit::cgroups::find(|name| name.contains(&id))?;
    let limit = |cgroup: &PathBuf| -> Option<PathBuf> {
        ["memory.limit_in_bytes", "memory.max"].iter().map(|name| cgroup.join(name)).find(|path| path.exists())
    };
    let file = found.iter().find_map(limit).with_context(|| format!("no cgroup with a memory limit for {id}"))?;
    Ok(std::fs::read_to_string(&file).with_context(|| format!("reading {}", file.display()))?.trim().to_owned())
}

/// Waits for `REASON: MESSAGE` of a condition to contain a text; empty: for the condition to go.
fn wait_condition(cluster: &Cluster, pod: &str, type_: &str, wanted: &str) -> Result<()> {
    let path = format!("{{range .status.conditions[?(@.type=='{type_}')]}}{{.reason}}: {{.message}}{{end}}");
    wait::until(Duration::from_secs(30), &format!("{type_} is {wanted:?}"), || {
        let seen = cluster.jsonpath(&["pod", pod], &path)?;
        if seen.contains(wanted) && seen.is_empty() == wanted.is_empty() { Ok(()) } else { bail!("it is {seen:?}") }
    })
}

fn in_place(cluster: &Cluster) -> Result<()> {
    cluster.apply(&POD.replace("NAME", "resized"))?;
    cluster.wait_ready("resized", 30)?;
    ensure!(kernels_limit(cluster, "resized", "stays")? == "67108864", "the limit that it starts with");
    let more = r#"{"requests":{"cpu":"60m","memory":"96Mi"},"limits":{"cpu":"300m","memory":"96Mi"}}"#;
    resize(cluster, "resized", &["stays", "restarts"], more)?;
    for (name, restarts) in [("stays", "0"), ("restarts", "1")] {
        wait::until(Duration::from_secs(30), &format!("{name} has its new size"), || {
            let field = |field: &str| container_field(cluster, "resized", name, field);
            let seen = [
                field("resources.limits.cpu")?,
                field("resources.limits.memory")?,
                field("allocatedResources.memory")?,
                field("restartCount")?,
            ];
            if seen == ["300m", "96Mi", "96Mi", restarts] { Ok(()) } else { bail!("{seen:?}") }
        })?;
        ensure!(kernels_limit(cluster, "resized", name)? == "100663296", "{name}: the kernel knows the new limit");
    }
    wait_condition(cluster, "resized", "PodResizeInProgress", "")?;
    cluster.kubectl(&["delete", "pod", "resized", "--now"]).map(drop)
}

/// Asks for all of the node's CPU, of which the pod `POD-neighbor` has some.
fn defer(cluster: &Cluster, pod: &str) -> Result<()> {
    let neighbor = format!("{pod}-neighbor");
    cluster.apply(&(manifests::sleeper(&neighbor, "") + "    resources: {requests: {cpu: 10m}}\n"))?;
    cluster.wait_ready(&neighbor, 60)?;
    let all = cluster.jsonpath(&["node", "node-1"], "{.status.allocatable.cpu}")?;
    let cpu = all.strip_suffix('m').map_or(format!("{all}000"), str::to_owned).parse::<u32>()? - 50;
    resize(cluster, pod, &["stays"], &format!(r#"{{"requests":{{"cpu":"{cpu}m"}},"limits":{{"cpu":"{cpu}m"}}}}"#))?;
    wait_condition(cluster, pod, "PodResizePending", "Deferred: Node didn't have enough resource: cpu")
}

fn refused(cluster: &Cluster) -> Result<()> {
    cluster.apply(&POD.replace("NAME", "refused"))?;
    cluster.wait_ready("refused", 30)?;
    let beyond = resize(cluster, "refused", &["stays"], r#"{"requests":{"cpu":"1000"},"limits":{"cpu":"1000"}}"#);
    fails_with(beyond.map(|()| String::new()), "node didn't have enough allocatable resources: cpu, requested: 1000050, allocatable: ")?;
    defer(cluster, "refused")?;
    ensure!(container_field(cluster, "refused", "stays", "resources.limits.cpu")? == "200m", "nothing has changed");
    resize(cluster, "refused", &["stays"], r#"{"requests":{"cpu":"50m"},"limits":{"cpu":"200m"}}"#)?;
    wait_condition(cluster, "refused", "PodResizePending", "")?;
    // Files in memory are memory that the container uses: below that its limit cannot go.
    cluster.exec("refused", &["dd", "if=/dev/zero", "of=/dev/shm/full", "bs=1M", "count=40"])?;
    resize(cluster, "refused", &["stays"], r#"{"requests":{"memory":"16Mi"},"limits":{"memory":"16Mi"}}"#)?;
    wait_condition(
        cluster,
        "refused",
        "PodResizeInProgress",
        "Error: attempting to set container \"stays\" memory limit (16777216) below current usage (",
    )?;
    ensure!(kernels_limit(cluster, "refused", "stays")? == "67108864", "it keeps its limit");
    cluster.exec("refused", &["rm", "/dev/shm/full"])?;
    wait_condition(cluster, "refused", "PodResizeInProgress", "")?;
    ensure!(kernels_limit(cluster, "refused", "stays")? == "16777216", "it has the limit once it uses less");
    cluster.kubectl(&["delete", "pod", "refused", "refused-neighbor", "--now"]).map(drop)
}

/// What was granted is not in the spec, so a kubelet that comes back must know it by itself.
fn known_after_a_crash(cluster: &Cluster) -> Result<()> {
    cluster.apply(&POD.replace("NAME", "known"))?;
    cluster.wait_ready("known", 30)?;
    defer(cluster, "known")?;
    kill_process(Pid::from_raw(cluster.pid()?).context("a pid file holds a positive number")?, Signal::KILL)?;
    cluster.start(&[])?;
    // The node is ready once its pods have been looked at; a wrong size would be tried at once.
    cluster.wait_ready("known", 30)?;
    wait_condition(cluster, "known", "PodResizePending", "Deferred")?;
    for (field, wanted) in [("allocatedResources.cpu", "50m"), ("resources.limits.cpu", "200m"), ("restartCount", "0")] {
        let seen = container_field(cluster, "known", "stays", field)?;
        ensure!(seen == wanted, "{field} is {seen:?}");
    }
    cluster.kubectl(&["delete", "pod", "known", "known-neighbor", "--now"]).map(drop)
}

const POD_LEVEL: &str = r#"
apiVersion: v1
kind: Pod
metadata: {name: pod-level}
spec:
  terminationGracePeriodSeconds: 0
  resources: {requests: {memory: 32Mi, cpu: 100m}, limits: {memory: 64Mi, cpu: 500m}}
  volumes: [{name: memory, emptyDir: {medium: Memory}}]
  initContainers:
  - name: init
    image: "oxikube.io/busybox:1"
    command: [sh, -c, "cd /sys/fs/cgroup; until grep -qs 50331648 memory.max memory/memory.limit_in_bytes; do sleep 0.5; done"]
    resources: {limits: {memory: 32Mi}}
  containers:
  - name: main
    image: "oxikube.io/busybox:1"
    command: [sleep, infinity]
    env: [{name: LIMIT, valueFrom: {resourceFieldRef: {resource: limits.memory}}}]
    volumeMounts: [{name: memory, mountPath: /memory, subPath: sub}]
"#;

fn pod_level(cluster: &Cluster) -> Result<()> {
    let patch = |patch: &str| cluster.kubectl(&["patch", "pod", "pod-level", "--subresource=resize", "-p", patch]);
    cluster.apply(POD_LEVEL)?;
    cluster.wait_value(&["pod", "pod-level"], "{.status.initContainerStatuses[0].started}", "true", 90)?;
    patch(r#"{"spec": {"initContainers": [{"name": "init", "resources": {"limits": {"memory": "48Mi"}}}]}}"#)?;
    cluster.wait_ready("pod-level", 90)?;
    let seen = cluster.exec("pod-level", &["sh", "-c", "echo $LIMIT $(stat -c %a /memory) $(($(stat -fc %b*%S /memory)))"])?;
    ensure!(seen.trim() == "67108864 1777 67108864", "the downward API, and the mode and size of the tmpfs: {seen}");
    ensure!(kernels_limit(cluster, "pod-level", "main")? == "67108864", "the container does not inherit the pod's limit");
    patch(r#"{"spec": {"resources": {"limits": {"memory": "96Mi", "cpu": "400m"}}}}"#)?;
    let status = "{.status.resources.limits.cpu} {.status.allocatedResources.memory} {.status.containerStatuses[0].resources}";
    cluster.wait_value(&["pod", "pod-level"], status, "400m 32Mi {}", 90)?;
    ensure!(kernels_limit(cluster, "pod-level", "main")? == "100663296", "the container does not follow the pod's limit");
    cluster.kubectl(&["delete", "pod", "pod-level", "--now"]).map(drop)
}

//! Simulated nodes beside the real one.

use std::process::{Child, Stdio};
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use testkit::{Cluster, wait};

use crate::Test;

pub const TESTS: &[Test] = &[("hollow::simulated_nodes_run_pods", simulated)];

const LABEL: &str = "hollow.oxikube.io/group=hollow";

/// A Deployment that becomes available and a Job that completes, of an image that does not exist.
const PODS: &str = r#"
apiVersion: apps/v1
kind: Deployment
metadata: {name: hollow}
spec:
  replicas: 6
  selector: {matchLabels: {app: hollow}}
  template:
    metadata: {labels: {app: hollow}}
    spec:
      nodeSelector: {hollow.oxikube.io/group: hollow}
      tolerations: [{key: hollow, operator: Exists}]
      containers: [{name: c, image: nobody/has:this, readinessProbe: {httpGet: {port: 80}, initialDelaySeconds: 1}}]
---
apiVersion: batch/v1
kind: Job
metadata: {name: hollow}
spec:
  completions: 2
  template:
    spec:
      restartPolicy: Never
      nodeSelector: {hollow.oxikube.io/group: hollow}
      tolerations: [{key: hollow, operator: Exists}]
      containers: [{name: c, image: nobody/has:this}]
"#;

const GUESTS: &str = r#"
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: hollow}
spec:
  selector: {matchLabels: {daemon: hollow}}
  template:
    metadata: {labels: {daemon: hollow}}
    spec:
      nodeSelector: {hollow.oxikube.io/group: hollow}
      tolerations: [{key: hollow, operator: Exists}]
      containers: [{name: c, image: nobody/has:this}]
---
apiVersion: v1
kind: Pod
metadata: {name: guest}
spec:
  nodeName: hollow-1
  tolerations: [{key: drain, operator: Exists, effect: NoExecute, tolerationSeconds: 2}]
  containers: [{name: c, image: nobody/has:this}]
"#;

/// Taints as `kubectl taint` makes them: without a time.
fn tainted(cluster: &Cluster) -> Result<()> {
    cluster.kubectl(&["taint", "node", "hollow-0", "special=yes:NoSchedule"])?;
    cluster.apply(GUESTS)?;
    cluster.kubectl(&["rollout", "status", "daemonset/hollow", "--timeout=30s"])?;
    cluster.kubectl(&["set", "image", "daemonset/hollow", "c=nobody/has:that"])?;
    cluster.kubectl(&["rollout", "status", "daemonset/hollow", "--timeout=30s"])?;
    cluster.kubectl(&["taint", "node", "hollow-1", "drain=yes:NoExecute"])?;
    cluster.kubectl(&["wait", "--for=delete", "pod/guest", "--timeout=30s"])?;
    cluster.kubectl(&["delete", "daemonset/hollow"]).map(drop)
}

/// An unreachable node leaves a new pod alone until it is back.
fn unreachable(cluster: &Cluster) -> Result<()> {
    cluster.kubectl(&["annotate", "node/hollow-2", "hollow.oxikube.io/unreachable=true"])?;
    for (pod, node) in [("before", 0), ("stuck", 2), ("after", 0)] {
        let spec = format!(r#"--overrides={{"spec":{{"nodeName":"hollow-{node}"}}}}"#);
        cluster.kubectl(&["run", pod, "--image=any/image", "--labels=test=unreachable", &spec])?;
        cluster.wait_value(&["pod", pod], "{.status.phase}", if node == 0 { "Running" } else { "Pending" }, 30)?;
    }
    ensure!(cluster.jsonpath(&["pod", "stuck"], "{.status.phase}")? == "Pending", "an unreachable node started a pod");
    cluster.kubectl(&["annotate", "node/hollow-2", "hollow.oxikube.io/unreachable-"])?;
    cluster.wait_ready("stuck", 30)?;
    cluster.kubectl(&["delete", "pods", "--selector=test=unreachable"]).map(drop)
}

struct Nodes(Child);

impl Drop for Nodes {
    fn drop(&mut self) {
        if let Err(error) = self.0.kill().and_then(|()| self.0.wait().map(|_| ())) {
            eprintln!("the simulated nodes cannot be ended: {error}");
        }
    }
}

fn simulated(cluster: &Cluster) -> Result<()> {
    let mut command = cluster.oxikube("hollow");
    command.args(["--nodes", "3", "--register-with-taints", "hollow=true:NoSchedule", "--kubeconfig"]).arg(cluster.kubeconfig());
    let nodes = Nodes(command.arg("--connections=per-node").stdin(Stdio::null()).stdout(Stdio::null()).spawn()?);
    cluster.apply(PODS)?;
    let done = cluster.kubectl(&["wait", "--for=condition=Available", "deployment/hollow", "--timeout=60s"]);
    done.and_then(|_| cluster.kubectl(&["wait", "--for=condition=Complete", "job/hollow", "--timeout=60s"]))?;
    let places = cluster.jsonpath(&["pods", "--selector=app=hollow"], "{.items[*].spec.nodeName}")?;
    ensure!(places.split(' ').all(|name| name.starts_with("hollow-")) && places.split(' ').count() == 6, "{places}");
    tainted(cluster)?;
    unreachable(cluster)?;
    cluster.kubectl(&["delete", "deployment/hollow", "job/hollow"])?;
    wait::until(Duration::from_secs(30), "the pods end", || {
        let left = cluster.kubectl(&["get", "pods", "--selector=app=hollow", "-o", "name"])?;
        if left.is_empty() { Ok(()) } else { bail!("{left}") }
    })?;
    drop(nodes);
    cluster.kubectl(&["delete", "nodes", "--selector", LABEL]).map(drop)
}

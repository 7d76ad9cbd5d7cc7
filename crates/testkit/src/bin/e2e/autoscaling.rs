//! What nodes and pods use, and workloads that are scaled by it.

use std::time::Duration;

use anyhow::{Result, bail, ensure};
use testkit::{Cluster, wait};

use crate::Test;

pub const TESTS: &[Test] = &[("autoscaling::top", top), ("autoscaling::up_and_down", up_and_down)];

/// Works as hard as it may while LOAD is set.
const BUSY: &str = r#"
apiVersion: apps/v1
kind: Deployment
metadata: {name: busy}
spec:
  selector: {matchLabels: {app: busy}}
  template:
    metadata: {labels: {app: busy}}
    spec:
      terminationGracePeriodSeconds: 0
      containers:
      - name: worker
        image: "oxikube.io/busybox:1"
        command: [sh, -c, 'while [ -n "$LOAD" ]; do :; done; exec sleep infinity']
        env: [{name: LOAD, value: "yes"}]
        resources: {requests: {cpu: 100m}, limits: {cpu: 150m}}
"#;

/// The words of the row that begins so.
fn row(table: &str, name: &str) -> Option<Vec<String>> {
    let row = table.lines().map(|line| line.split_whitespace().map(str::to_owned).collect::<Vec<_>>());
    row.into_iter().find(|words| words.first().is_some_and(|first| first.starts_with(name)))
}

fn top(cluster: &Cluster) -> Result<()> {
    let nodes = cluster.kubectl(&["top", "nodes"])?;
    let node = row(&nodes, "node-1").unwrap_or_default();
    ensure!(node.len() == 5 && node[1].ends_with('m') && node[2].ends_with('%') && node[3].ends_with("Mi"), "{nodes}");
    cluster.apply(BUSY)?;
    cluster.kubectl(&["rollout", "status", "deployment/busy", "--timeout=60s"])?;
    wait::until(Duration::from_secs(45), "the pod's processor time is measured", || {
        let pods = cluster.kubectl(&["top", "pods", "--containers", "-l", "app=busy"])?;
        let pod = row(&pods, "busy-").unwrap_or_default();
        let cores = pod.get(2).and_then(|text| text.strip_suffix('m')?.parse::<u32>().ok()).unwrap_or(0);
        // The kernel lets it have 150.
        if pod.get(1).is_some_and(|name| name == "worker") && (100..200).contains(&cores) { Ok(()) } else { bail!("{pods}") }
    })
}

fn up_and_down(cluster: &Cluster) -> Result<()> {
    cluster.apply(BUSY)?;
    cluster.kubectl(&["autoscale", "deployment", "busy", "--cpu-percent=50", "--min=1", "--max=3"])?;
    cluster.kubectl(&["patch", "hpa", "busy", "-p", r#"{"spec":{"behavior":{"scaleDown":{"stabilizationWindowSeconds":5}}}}"#])?;
    let told = || cluster.kubectl(&["describe", "hpa", "busy"]).unwrap_or_default();
    let scaled = |wanted: &str| {
        let waited = cluster.wait_value(&["deployment", "busy"], "{.spec.replicas}", wanted, 120);
        waited.map_err(|error| error.context(told()))
    };
    scaled("3")?;
    let shown = cluster.kubectl(&["get", "hpa", "busy"])?;
    let shown = row(&shown, "busy").unwrap_or_default().join(" ");
    ensure!(shown.starts_with("busy Deployment/busy cpu: ") && shown.contains("%/50% 1 3 "), "{shown}");
    cluster.kubectl(&["set", "env", "deployment/busy", "LOAD="])?;
    scaled("1")?;
    let events = told();
    for wanted in [
        "New size: 3; reason: cpu resource utilization (percentage of request) above target",
        "New size: 1; reason: All metrics below target",
    ] {
        ensure!(events.contains(wanted), "{events}");
    }
    cluster.kubectl(&["delete", "hpa/busy", "deployment/busy"])?;
    cluster.kubectl(&["wait", "--for=delete", "pods", "-l", "app=busy", "--timeout=30s"]).map(drop)
}

//! A StatefulSet whose pods know each other by name: scaled, rolled, rolled back; a budget that holds a drain back.

use anyhow::{Context, Result, ensure};
use testkit::Cluster;

use crate::Test;

pub const TESTS: &[Test] = &[
    ("statefulsets::peers_by_name", peers_by_name),
    ("statefulsets::scale_update_undo", scale_update_undo),
    ("statefulsets::a_budget_holds_a_drain_back", drained),
];

/// Every pod serves its own name and version.
const DB: &str = r#"
apiVersion: v1
kind: Service
metadata: {name: db}
spec:
  clusterIP: None
  selector: {app: db}
  ports: [{port: 8080}]
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  replicas: REPLICAS
  serviceName: db
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      terminationGracePeriodSeconds: 0
      containers:
      - name: c
        image: oxikube.io/busybox:1
        command: [sh, -c, 'mkdir /www && echo "$(hostname) $V" > /www/index.html && exec httpd -f -p 8080 -h /www']
        env: [{name: V, value: "1"}]
        readinessProbe: {httpGet: {port: 8080}, periodSeconds: 1}
"#;

fn rolled_out(cluster: &Cluster) -> Result<()> {
    let waited = cluster.kubectl(&["rollout", "status", "statefulset/db", "--timeout=90s"]).map(|_| ());
    waited.with_context(|| cluster.kubectl(&["describe", "statefulset", "db"]).unwrap_or_default())
}

fn deploy(cluster: &Cluster, replicas: u32) -> Result<()> {
    cluster.apply(&DB.replace("REPLICAS", &replicas.to_string()))?;
    rolled_out(cluster)
}

fn pods(cluster: &Cluster, path: &str) -> Result<String> {
    cluster.jsonpath(&["pods", "-l", "app=db"], path)
}

fn page(cluster: &Cluster, from: &str, of: &str) -> Result<String> {
    let script = format!("for n in $(seq 20); do wget -q -O- http://{of}.db:8080/ && exit; sleep 0.5; done; exit 1");
    Ok(cluster.exec(from, &["sh", "-c", &script])?.trim().to_owned())
}

fn peers_by_name(cluster: &Cluster) -> Result<()> {
    deploy(cluster, 3)?;
    ensure!(pods(cluster, "{.items[*].metadata.name}")? == "db-0 db-1 db-2");
    for (from, of) in [("db-0", "db-2"), ("db-2", "db-0"), ("db-1", "db-1")] {
        ensure!(page(cluster, from, of)? == format!("{of} 1"), "{from} asks {of}");
    }
    let domain = cluster.exec("db-1", &["hostname", "-f"])?;
    ensure!(domain.trim() == "db-1.db.default.svc.cluster.local", "{domain}");
    Ok(())
}

fn scale_update_undo(cluster: &Cluster) -> Result<()> {
    deploy(cluster, 3)?;
    cluster.kubectl(&["scale", "statefulset", "db", "--replicas=2"])?;
    cluster.wait_value(&["pods", "-l", "app=db"], "{.items[*].metadata.name}", "db-0 db-1", 30)?;
    cluster.kubectl(&["set", "env", "statefulset/db", "V=2"])?;
    rolled_out(cluster)?;
    ensure!(page(cluster, "db-0", "db-1")? == "db-1 2", "the name leads to the new pod");
    let history = cluster.kubectl(&["rollout", "history", "statefulset/db"])?;
    ensure!(history.lines().filter(|line| line.starts_with(['1', '2'])).count() == 2, "{history}");
    cluster.kubectl(&["rollout", "undo", "statefulset/db"])?;
    rolled_out(cluster)?;
    let versions = pods(cluster, "{.items[*].spec.containers[0].env[0].value}")?;
    ensure!(versions == "1 1", "undone: {versions}");
    // A deleted pod comes back under its name.
    let uid = cluster.jsonpath(&["pod", "db-0"], "{.metadata.uid}")?;
    cluster.kubectl(&["delete", "pod", "db-0"])?;
    cluster.wait_value(&["statefulset", "db"], "{.status.availableReplicas}", "2", 30)?;
    cluster.wait_ready("db-0", 30)?;
    ensure!(cluster.jsonpath(&["pod", "db-0"], "{.metadata.uid}")? != uid, "another pod");
    Ok(())
}

fn drained(cluster: &Cluster) -> Result<()> {
    deploy(cluster, 2)?;
    cluster.kubectl(&["create", "poddisruptionbudget", "db", "--selector=app=db", "--min-available=2"])?;
    cluster.wait_value(&["pdb", "db"], "{.status.currentHealthy}/{.status.desiredHealthy}", "2/2", 20)?;
    let node = cluster.jsonpath(&["pod", "db-0"], "{.spec.nodeName}")?;
    let drain = ["drain", &node, "--pod-selector=app=db", "--timeout=3s"];
    let refused = cluster.kubectl_fails(&drain, "")?;
    ensure!(refused.contains("would violate the pod's disruption budget"), "{refused}");
    ensure!(pods(cluster, "{.items[*].status.phase}")? == "Running Running", "both still run");
    cluster.kubectl(&["patch", "pdb", "db", "-p", r#"{"spec": {"minAvailable": 0}}"#])?;
    cluster.wait_value(&["pdb", "db"], "{.status.disruptionsAllowed}", "2", 20)?;
    let drained = cluster.kubectl(&["drain", &node, "--pod-selector=app=db", "--timeout=30s"]);
    cluster.kubectl(&["uncordon", &node])?;
    ensure!(drained?.contains("drained"), "drained");
    cluster.wait_value(&["pdb", "db"], "{.status.currentHealthy}", "2", 60)?;
    cluster.kubectl(&["delete", "pdb/db", "service/db", "statefulset/db"])?;
    cluster.kubectl(&["wait", "--for=delete", "pods", "-l", "app=db", "--timeout=30s"]).map(|_| ())
}

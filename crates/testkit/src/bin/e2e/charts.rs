//! What charts of others do with pods, though no tutorial does.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use testkit::{Cluster, wait};

use crate::Test;

pub const TESTS: &[Test] = &[
    ("charts::odd_volumes", volumes),
    ("charts::a_pod_begins_again", begins_again),
    ("charts::a_job_whose_pod_never_started", never_started),
];

const VOLUMES: &str = r#"
apiVersion: v1
kind: ConfigMap
metadata: {name: odd}
data: {config: "one"}
---
apiVersion: v1
kind: Pod
metadata: {name: odd}
spec:
  terminationGracePeriodSeconds: 0
  securityContext: {runAsUser: 1001, fsGroup: 1001}
  volumes:
  - {name: scratch, emptyDir: {}}
  - {name: config, configMap: {name: odd, items: [{key: config, path: ./etc//config.yaml}]}}
  - {name: unused, secret: {secretName: switched-off}}
  initContainers:
  - name: setup
    image: oxikube.io/busybox:1
    command: [sh, -c, "echo \"WORD='from a file'\" > /scratch/env"]
    volumeMounts: [{name: scratch, mountPath: /scratch}]
  containers:
  - name: main
    image: oxikube.io/busybox:1
    command: [sh, -c, "touch /tmp/up; until rm /tmp/end 2>/dev/null; do sleep 0.1; done"]
    env:
    - {name: SIGN, value: /tmp/up}
    - {name: WORD, valueFrom: {fileKeyRef: {volumeName: scratch, path: env, key: WORD}}}
    readinessProbe: {exec: {command: [test, -e, "$(SIGN)"]}, periodSeconds: 1}
    livenessProbe: {httpGet: {port: no-such-name}, periodSeconds: 1, failureThreshold: 1}
    volumeMounts:
    - {name: scratch, mountPath: /tmp, subPath: tmp-dir}
    - {name: config, mountPath: /config}
    - {name: config, mountPath: /extra, subPath: absent.conf}
"#;

fn volumes(cluster: &Cluster) -> Result<()> {
    cluster.apply(VOLUMES)?;
    cluster.wait_ready("odd", 30)?;
    let read = || cluster.exec("odd", &["sh", "-c", "cat /config/etc/config.yaml; echo \" $WORD\""]);
    ensure!(read()? == "one from a file\n", "{:?}", read()?);
    let restarts = "{.status.containerStatuses[0].restartCount}";
    ensure!(cluster.jsonpath(&["pod", "odd"], restarts)? == "0", "a probe that cannot be made kills nothing");
    // As Helm does with what its hooks made.
    cluster.kubectl(&["delete", "configmap", "odd"])?;
    // It may end before the runtime has told that `touch` did.
    _ = cluster.exec("odd", &["touch", "/tmp/end"]);
    cluster.wait_value(&["pod", "odd"], restarts, "1", 30)?;
    ensure!(read()? == "one from a file\n", "it keeps the files that it had");
    cluster.kubectl(&["delete", "pod", "odd", "--now", "--wait=false"]).map(drop)
}

const AGAIN: &str = r#"
apiVersion: v1
kind: Pod
metadata: {name: again}
spec:
  terminationGracePeriodSeconds: 0
  restartPolicy: POLICY
  volumes: [{name: log, emptyDir: {}}]
  initContainers:
  - {name: a, image: "oxikube.io/busybox:1", command: [sh, -c, "sleep 0.5; echo -n a >> /log/order"], volumeMounts: [{name: log, mountPath: /log}]}
  - {name: b, image: "oxikube.io/busybox:1", command: [sh, -c, "echo -n b >> /log/order"], volumeMounts: [{name: log, mountPath: /log}]}
  containers:
  - {name: other, image: "oxikube.io/busybox:1", command: [sleep, infinity]}
  - name: main
    image: oxikube.io/busybox:1
    command: [sh, -c, "echo -n m >> /log/order; until rm /log/end 2>/dev/null; do sleep 0.1; done; exit 42"]
    volumeMounts: [{name: log, mountPath: /log}]
    restartPolicy: POLICY
    restartPolicyRules: [{action: RestartAllContainers, exitCodes: {operator: In, values: [42]}}]
"#;

/// By its own rule, and when its sandbox is lost, as in a reboot.
fn begins_again(cluster: &Cluster) -> Result<()> {
    let ran = |pod: &str, wanted: &str| {
        wait::until(Duration::from_secs(40), "the containers run in their order", || {
            let order = cluster.kubectl(&["exec", pod, "-c", "main", "--", "cat", "/log/order"])?;
            if order == wanted { Ok(()) } else { bail!("{order}") }
        })
    };
    cluster.apply(&AGAIN.replace("POLICY", "Never"))?;
    cluster.apply(&AGAIN.replace("POLICY", "Always").replace("again", "lost"))?;
    ran("again", "abm")?;
    cluster.wait_ready("again", 30)?;
    let address = cluster.jsonpath(&["pod", "again"], "{.status.podIP}")?;
    // It may end before the runtime has told that `touch` did.
    _ = cluster.kubectl(&["exec", "again", "-c", "main", "--", "touch", "/log/end"]);
    ran("again", "abmabm")?;
    let facts = "{.status.phase} {.status.podIP} {.status.containerStatuses[*].restartCount}";
    cluster.wait_value(&["pod", "again"], facts, &format!("Running {address} 1 1"), 10)?;

    ran("lost", "abm")?;
    let ctr = |arguments: &[&str]| {
        let mut command = cluster.host.command("ctr");
        command.arg("--address").arg(cluster.host.path("run").join("containerd.sock")).args(["--namespace", "k8s.io"]);
        testkit::host::output(command.args(arguments))
    };
    let sandbox = ctr(&["containers", "list", "-q", r#"labels."io.kubernetes.pod.name"==lost,labels."io.cri-containerd.kind"==sandbox"#])?;
    ctr(&["tasks", "kill", "--signal=KILL", sandbox.lines().next().context("the pod has a sandbox")?])?;
    ran("lost", "abmabm")?;
    cluster.kubectl(&["delete", "pod", "again", "lost", "--now", "--wait=false"]).map(drop)
}

const JOB: &str = r#"
apiVersion: batch/v1
kind: Job
metadata: {name: never}
spec:
  podReplacementPolicy: Failed
  backoffLimit: 0
  template:
    spec:
      restartPolicy: Never
      containers: [{name: c, image: "nobody/has:this", imagePullPolicy: Never}]
"#;

fn never_started(cluster: &Cluster) -> Result<()> {
    cluster.apply(JOB)?;
    let pods = ["pods", "--selector=job-name=never"];
    cluster.wait_value(&pods, "{.items[*].status.containerStatuses[0].state.waiting.reason}", "ErrImageNeverPull", 30)?;
    cluster.kubectl(&["delete", pods[0], pods[1], "--wait=false"])?;
    cluster.wait_value(&["job", "never"], "{.status.failed}", "1", 30)?;
    cluster.kubectl(&["delete", "job", "never"]).map(drop)
}
